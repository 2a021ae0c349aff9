"""Generates an initial pawl.yaml from a kubeconfig and a host list, with TODOs for the rest."""

import csv
import io
import textwrap
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, cast, get_args

from pawl.core import user_files
from pawl.core.adapters.config.structure import spelling_hint
from pawl.core.documents.writing import dump
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import sanitize_cluster_name
from pawl.core.model.settings.machines import HostConfig, Role

ROLES = get_args(Role)


def parse_hosts_csv(data: bytes, where: str) -> tuple[HostConfig, ...]:
    """Parse a host list with lines of the form "name,address,role+role[,pool]".

    Lines that start with `#` are comments. `where` names the file in error messages.

    Raises:
        ConfigError: The list is empty or invalid. All invalid lines are reported together.
    """
    hosts: list[HostConfig] = []
    problems: list[str] = []
    try:
        rows = list(csv.reader(io.StringIO(user_files.decode(data, where), newline="")))
    except OSError as error:
        raise ConfigError(where, [f"cannot be read: {error.strerror}"]) from error
    except csv.Error as error:
        raise ConfigError(where, [f"is not a CSV file: {error}"]) from error
    for number, row in enumerate(rows, start=1):
        cells = [c.strip() for c in row]
        while cells and not cells[-1]:  # Spreadsheets export empty columns.
            cells.pop()
        if not cells or cells[0].startswith("#"):
            continue
        if len(cells) not in (3, 4) or not all(cells[:3]):
            problems.append(f"line {number}: expected name,address,role+role[,pool]")
            continue
        roles = tuple(cells[2].split("+"))
        problems += [
            f"line {number}: unknown role `{r}`; {spelling_hint(r, ROLES)}"
            for r in roles
            if r not in ROLES
        ]
        hosts.append(
            HostConfig(
                name=cells[0],
                address=cells[1],
                roles=cast(tuple[Role, ...], roles),
                pool=cells[3] if len(cells) == 4 else "default",
            )
        )
    if problems and b"current-context:" in data:
        problems = [f"is a kubeconfig, not a host list; run pawl init --kubeconfig {where}"]
    if not hosts and not problems:
        problems.append("contains no hosts; add one name,address,role+role[,pool] per line")
    if problems:
        raise ConfigError(where, problems)
    return tuple(hosts)


def render_config(data: Mapping[str, Any], notes: Sequence[str]) -> str:
    """Return the text of a pawl.yaml with the given sections, preceded by `notes` as comments."""
    comments = "".join(
        textwrap.fill(note, 98, initial_indent="# - ", subsequent_indent="#   ") + "\n"
        for note in notes
    )
    hosts = "".join(f"- {_line(host)}\n" for host in data.get("hosts", ()))
    hosts = hosts and f"hosts:\n{hosts}"
    head = dump({"cluster": data["cluster"]})
    rest = {key: value for key, value in data.items() if key not in ("cluster", "hosts")}
    sections = dump(rest, width=1 << 20)
    return f"# Written by `pawl init`.\n{comments}{head}{hosts}{sections}"


def _line(host: Mapping[str, Any]) -> str:
    """Return a host as YAML on one line."""
    return dump(dict(host), default_flow_style=True, width=1 << 20).strip()


TODO = (
    "TODO ssh: set `user` and `key`, unless `ssh HOST` works without options",
    "TODO etcd: provide a client certificate signed by the etcd CA",
    "backup: plans that change etcd need a directory for snapshots",
)
BALANCER = "TODO load_balancer: {host: NAME}, the HAProxy host, with the role load-balancer above"


def draft(kubeconfig: Path, hosts: Sequence[HostConfig], cluster: str, endpoint: str) -> str:
    """Return an initial pawl.yaml, with TODO comments for the settings that the user must add."""
    balancers = [h.name for h in hosts if "load-balancer" in h.roles]
    pki = {"ca": "pki/etcd-ca.crt", "cert": "pki/etcd-client.crt", "key": "pki/etcd-client.key"}
    data = {
        "cluster": sanitize_cluster_name(cluster),
        "hosts": [
            {"name": h.name, "address": h.address, "roles": list(h.roles)}
            | ({"pool": h.pool} if h.pool != "default" else {})
            for h in hosts
        ],
        "ssh": {},
        "etcd": pki,
        "api": {"endpoint": endpoint, "kubeconfig": str(kubeconfig)},
        **({"load_balancer": {"host": balancers[0]}} if balancers else {}),
        "backup": {"directory": "backups"},
    }
    return render_config(data, TODO if balancers else (*TODO, BALANCER))
