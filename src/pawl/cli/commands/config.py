"""`pawl config`: check pawl.yaml and print its schema."""

import json
from pathlib import Path
from typing import Annotated

from cyclopts import App

from pawl.app import wiring
from pawl.cli.command_list import add_subcommands
from pawl.cli.options import SWITCH, ConfigFile
from pawl.core.adapters.config import find_config, load_config
from pawl.core.adapters.config.schema import json_schema
from pawl.core.adapters.user_classes import load_class
from pawl.core.model.errors import ConfigError
from pawl.core.model.plural import counted
from pawl.core.model.settings.artifacts import SOURCES
from pawl.core.model.settings.config import Config
from pawl.output.wrapping import print_error
lazy from pawl.app.check.references import local_findings
lazy from pawl.core.preflight.checks.references import cluster_rules, unmatched

app = App(name="config", help="Validate pawl.yaml, or print its schema.")
add_subcommands(app)


@app.command
async def check(*, hosts: Annotated[bool, SWITCH] = False, config: ConfigFile = None) -> int:
    """Validate pawl.yaml and list every error, with instructions for fixing it.

    No host is contacted unless you pass --hosts. The exit code is 4 if there are errors.

    For example:

        pawl config check
        pawl config check --hosts
        pawl config check -c clusters/shop/pawl.yaml

    Parameters
    ----------
    hosts
        Also check that pawl can log in to every host and become root.
    """
    path = find_config(config)
    loaded = load_config(path)
    for name in sorted(set(loaded.artifacts.sources) - set(SOURCES)):
        load_class("artifacts.sources", name)
    _print_unmatched_names(loaded, path)
    groups = counted(len(loaded.groups), "machine group")
    if not loaded.hosts:
        print(f"{path}: valid; cluster {loaded.cluster}, no hosts, {groups}")
        print("`pawl status` tests the access to the cluster")
        return 0
    roles = sorted({role for host in loaded.hosts for role in host.roles})
    parts = ", ".join(f"{len(loaded.with_role(role))} {role}" for role in roles)
    if hosts:
        async with wiring.open_session(path) as session:
            if errors := await session.host_access_errors():
                raise ConfigError(str(path), errors)
    count = counted(len(loaded.hosts), "host")
    print(
        f"{path}: valid; cluster {loaded.cluster}, {count} ({parts})"
        + f", {groups}" * bool(loaded.groups)
    )
    print("pawl has root access to every host" if hosts else "pass --hosts to also test SSH access")
    if loaded.workers.from_api:
        print("the workers from the API are not included; `pawl status` connects to them")
    return 0


def _print_unmatched_names(config: Config, path: Path) -> None:
    found = list(local_findings(config, path))
    if not config.workers.from_api:  # Otherwise, only the cluster has the names of the pools.
        found += unmatched(config, cluster_rules(config, ()))
    for each in dict.fromkeys(found):
        print_error(f"Warning: {each.sentence()}")


@app.command
def schema() -> int:
    """Print the JSON Schema of pawl.yaml, for editors and CI.

    For example:

        pawl config schema > pawl.schema.json
    """
    print(json.dumps(json_schema(), indent=2))
    return 0
