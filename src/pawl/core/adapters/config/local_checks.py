"""Checks that the machine that runs pawl has the credential files that pawl.yaml refers to, and can
resolve the host names in it.

Only commands that read or change a cluster need these checks. Planning from a saved state,
generating a report, listing runs and pausing a run do not.
"""

import socket
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from pawl.core.adapters.config import credentials
from pawl.core.adapters.config.semantics import REMOTE_PATH, as_list, resolve_path, section
from pawl.core.adapters.config.structure import local_paths
from pawl.core.model.commands import suggestion
from pawl.core.model.endpoints import is_ip
from pawl.core.model.settings.config import Config

_OTHERS = stat.S_IRWXG | stat.S_IRWXO


def problems_of(data: Mapping[str, Any], base: Path) -> list[str]:
    """Return an error for each missing or unusable credential file and unresolvable host name."""
    return [*_file_problems(data, base), *_dns_problems(data), *credentials.problems_of(data, base)]


def _file_problems(data: Mapping[str, Any], base: Path) -> Iterator[str]:
    for where, given, kind in local_paths(data, Config):
        if kind not in ("access", "secret") or REMOTE_PATH.match(given):
            continue
        path = resolve_path(base, given)
        try:
            mode = path.stat().st_mode
        except OSError:
            yield f"{where}: no file at {path}; correct the path (relative to pawl.yaml)"
            continue
        if not stat.S_ISREG(mode):
            yield f"{where}: {path} is not a regular file; specify the path of a file"
        elif kind == "secret" and mode & _OTHERS:
            yield (
                suggestion(
                    t"{where}: {path} contains a secret but is accessible to other users (mode "
                    t"{stat.S_IMODE(mode):04o}); run `chmod 600 {path}`"
                )
            )


def _dns_problems(data: Mapping[str, Any]) -> Iterator[str]:
    if section(data, "ssh").get("forward"):  # The far end of the tunnel resolves the names.
        return
    for index, host in enumerate(as_list(data.get("hosts"))):
        address = host.get("address") if isinstance(host, Mapping) else None
        if isinstance(address, str) and not _is_resolvable(address):
            yield (
                f"hosts[{index}].address: `{address}` is not an IP address and does not resolve "
                "on this machine; use the host's IP address"
            )
    endpoint = section(data, "api").get("endpoint")
    try:
        name = urlsplit(endpoint).hostname if isinstance(endpoint, str) else None
    except ValueError:
        return
    if name and not _is_resolvable(name):
        yield (
            f"api.endpoint: `{name}` does not resolve on this machine; correct it or use an IP "
            "address"
        )


def _is_resolvable(name: str) -> bool:
    if is_ip(name):
        return True
    try:
        socket.getaddrinfo(name, None)
        return True
    except OSError:
        return False
