"""Parses responses of HAProxy's runtime API (management guide, "show servers state")."""

import csv
import io
import re
from collections.abc import Sequence
from typing import Literal

from pawl.core.model.endpoints import with_port
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import BalancerMember
from pawl.core.model.settings.machines import HostConfig

# Bits of srv_admin_state. Maintenance is forced, inherited, configured, or caused by DNS. Drain is
# forced or inherited.
MAINTENANCE = 0x01 | 0x02 | 0x04 | 0x20
DRAIN = 0x08 | 0x10
DYNAMIC_SERVERS_SINCE = (2, 6)
"""The first HAProxy version whose "add server" is stable and supports health checks (see the
management guide)."""
HASHES = ("source", "uri", "url_param", "hdr", "rdp-cookie", "hash")
"""Balancing algorithms that are static with `hash-type map-based` (the default), and dynamic with
other hash types."""
STATIC_ALGORITHM_ERROR = "dynamic load balancing"
"""Text in the error that every HAProxy version returns when a server is added to a backend with a
static algorithm."""
_VERSION = re.compile(r"^Version: (\d+)\.(\d+)", re.MULTILINE)
STOPPED = 0  # srv_op_state; 1 to 3 (starting, running, stopping) all receive traffic


def set_state(server: str, state: str) -> str:
    return f"set server {server} state {state}"


def enable_health(server: str) -> str:
    return f"enable health {server}"


def read_commands(backend: str) -> str:
    """Return one command line that queries a backend's server state, statistics and version.

    In `show stat`, type 6 selects the backend and its servers, and -1 selects all servers.
    """
    return f"show servers state {backend}; show stat {backend} 6 -1; show info"


def algorithm_probe_command(backend: str) -> str:
    """Return an invalid `add server` command whose error shows whether the algorithm is static."""
    return f"add server {backend}/pawl-probe 127.0.0.1:1 pawl-invalid-option"


def algorithm(text: str) -> str:
    """Return the backend's `balance` algorithm, or "" if HAProxy does not report it."""
    rows = _table(text, "# pxname,", ",")
    return next((row.get("algo") or "" for row in rows if row["svname"] == "BACKEND"), "")


def parse(text: str, backend: str, hosts: Sequence[HostConfig]) -> tuple[BalancerMember, ...]:
    """Return the servers of a backend, in the order in which HAProxy lists them.

    Raises:
        Unreachable: The response cannot be parsed.
    """
    try:
        return _members(text, backend, hosts)
    except (KeyError, ValueError, TypeError, csv.Error) as error:  # short rows hold None
        raise Unreachable(f"cannot parse HAProxy's response: {text.strip()[:200]}") from error


def total_sessions(text: str, name: str) -> int | None:
    """Return a server's cumulative session count, or None if HAProxy does not report it."""
    row = next((r for r in _table(text, "# pxname,", ",") if r["svname"] == name), {})
    total = row.get("stot") or ""
    return int(total) if total.isdecimal() else None


def _members(text: str, backend: str, hosts: Sequence[HostConfig]) -> tuple[BalancerMember, ...]:
    states = _table(text, "# be_id ", " ")
    stats = {row["svname"]: row for row in _table(text, "# pxname,", ",")}
    by_name = {h.name: h.name for h in hosts}
    by_address = {h.address: h.name for h in hosts}
    version = _VERSION.search(text)
    old = version is not None and (int(version[1]), int(version[2])) < DYNAMIC_SERVERS_SINCE
    fixed = old or algorithm(text) == "static-rr"
    return tuple(
        BalancerMember(
            name=row["srv_name"],
            address=with_port(row["srv_addr"], int(row["srv_port"])),
            host=by_name.get(row["srv_name"]) or by_address.get(row["srv_addr"], ""),
            admin=_admin(int(row["srv_admin_state"])),
            check=_check(int(row["srv_admin_state"]), int(row["srv_op_state"])),
            sessions=int(stats.get(row["srv_name"], {}).get("scur") or 0),
            fixed=fixed,
        )
        for row in states
        if row["be_name"] == backend
    )


def _table(text: str, header: str, separator: str) -> list[dict[str, str]]:
    """Return the rows after the line that starts with `header`, up to an empty line."""
    lines = text.splitlines()
    start = next((i for i, line in enumerate(lines) if line.startswith(header)), None)
    if start is None:
        raise Unreachable(f"cannot parse HAProxy's response: {text.strip()[:200]}")
    block: list[str] = [lines[start].removeprefix("# ")]
    for line in lines[start + 1 :]:
        if not line.strip():
            break
        block.append(line)
    return list(csv.DictReader(io.StringIO("\n".join(block)), delimiter=separator))


def _admin(bits: int) -> Literal["ready", "drain", "maint"]:
    if bits & MAINTENANCE:
        return "maint"
    return "drain" if bits & DRAIN else "ready"


def _check(bits: int, operational: int) -> Literal["up", "down", "unknown"]:
    if bits & MAINTENANCE:
        return "unknown"  # health checks are suspended during maintenance
    return "down" if operational == STOPPED else "up"
