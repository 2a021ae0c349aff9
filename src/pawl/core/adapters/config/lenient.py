"""Loads an invalid pawl.yaml far enough to find the cluster's name and journal.

The web UI can then still read the cluster's status, and the error blocks only that cluster.
"""

import re
from pathlib import Path

from msgspec.structs import replace

from pawl.core import user_files
from pawl.core.adapters.config.load import load_config
from pawl.core.adapters.config.renamed import ClusterRenamed
from pawl.core.adapters.config.semantics import resolve_path
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.access import ApiConfig, EtcdConfig, SshConfig
from pawl.core.model.settings.config import CLUSTER_NAME, Config

_LINE = re.compile(
    r"^(cluster|state|store):[ \t]+([\"']?)(.+?)\2[ \t\r]*(?:[ \t]#.*)?$", re.MULTILINE
)


def load_config_leniently(path: Path) -> tuple[Config, str]:
    """Load a pawl.yaml that may be invalid.

    Returns:
        The configuration and an error message, which is "" for a valid file. For an invalid file,
            the configuration contains only the cluster name and the journal location.

    Raises:
        ConfigError: Not even the cluster name can be read.
    """
    try:
        return load_config(path, offline=True), ""
    except ConfigError as error:
        if (
            config := _journal_only_config(
                path, error.previous_name if isinstance(error, ClusterRenamed) else ""
            )
        ) is None:
            raise
        more = f" (and {len(error.problems) - 1} more)" if error.problems[1:] else ""
        return config, f"{path} is invalid: {error.problems[0]}{more}."


def _journal_only_config(path: Path, previous_name: str) -> Config | None:
    """Return a configuration with only the cluster name and journal location, or None.

    The file is scanned line by line, because it may not be valid YAML, for example after a bad
    merge. `previous_name` is the old name of a cluster that was renamed during an unfinished run.
    """
    try:
        lines = _LINE.findall(user_files.read_text(path, errors="replace"))
    except OSError:
        return None
    settings = {key: value for key, _, value in lines}
    settings["cluster"] = name = previous_name or settings.get("cluster", "")
    if not CLUSTER_NAME.fullmatch(name):
        return None
    empty = Config(
        cluster=name,
        hosts=(),
        ssh=SshConfig(known_hosts=""),
        etcd=EtcdConfig(ca="", cert="", key=""),
        api=ApiConfig(endpoint="", kubeconfig=""),
    )
    config = replace(empty, **settings)
    state = resolve_path(path.parent.resolve(), config.state.replace("{cluster}", name))
    return replace(config, state=str(state))
