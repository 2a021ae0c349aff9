"""A snapshot of a host's configuration: its systemd units, static pods and the files they name.

`pawl init` (`survey`), the preflight checks (`inuse`, `etcd_settings`) and the startup checks
(`startup`) are functions of a `HostSnapshot`, and perform no I/O. `evaluate` reads the files that
such a function requests with `scripts/snapshot.sh`, which redacts secrets on the host.
"""

import asyncio
import base64
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import cached_property
from typing import Literal

from pawl.core.adapters.hosts import scripts, unit_reader
from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.hosts.credential_cache import CredentialCache
from pawl.core.adapters.hosts.responses import parsing_output_of
from pawl.core.documents.trees import Unparsable, from_yaml
from pawl.core.formats.host_config.units import Unit
from pawl.core.formats.yaml_node import Node, size_limit_error
from pawl.core.model.errors import Unreachable
from pawl.core.model.text import single_line

SCRIPT = scripts.load("unit", "snapshot")
DEFAULT_MANIFESTS = "/etc/kubernetes/manifests"
EMPTY = Node(None, 0)
_MAX_REQUESTS = 300
"""The maximum number of files to read per command. A control plane node needs about 40."""

_MAX_ROUNDS = 8
"""The maximum number of commands per snapshot. The longest chain of references has six links: the
kubelet's unit, process and configuration, a static pod, an admission configuration and a plugin."""
_MAX_OUTPUT = 8 << 20

Mode = Literal[
    "path", "text", "yaml", "pem", "drop-ins", "manifests", "unit", "kinds", "haproxy", "system",
    "process", "survey",
]  # fmt: skip
Request = tuple[Mode, str]


@dataclass(frozen=True)
class File:
    """The result of one request to `snapshot.sh`, whose header describes the fields.

    `error` is the reason why the host could not read the file, or "" if it has reported none.
    """

    path: str
    status: str = "unknown"
    data: bytes = b""
    key: str = ""
    error: str = ""

    @property
    def ok(self) -> bool:
        return self.status == "ok"

    @property
    def text(self) -> str:
        return self.data.decode("utf-8", "replace")

    @property
    def rows(self) -> list[list[str]]:
        """The tab-separated fields of each line."""
        return [line.split("\t") for line in self.text.split("\n")]

    @cached_property
    def documents(self) -> tuple[list[Node], str]:
        """All YAML documents in the file and "", or no documents and the parse error."""
        try:
            trees = list(from_yaml(self.data))
        except Unparsable as error:
            return [], f"line {error.line}: {error}"
        why = next(filter(None, map(size_limit_error, trees)), "")
        return [] if why else trees, why

    @cached_property
    def _parsed(self) -> Node | Unparsable:
        try:
            return next(from_yaml(self.data), EMPTY)
        except Unparsable as error:
            return error

    @property
    def document(self) -> Node:
        """The first YAML document in the file, or `EMPTY` if there is none."""
        return self._parsed if self.ok and isinstance(self._parsed, Node) else EMPTY

    @property
    def yaml_error(self) -> str | None:
        """Why the file is not a YAML mapping; None if it is one or was not read."""
        if not self.ok:
            return None
        if isinstance(self._parsed, Unparsable):
            return f"is not valid YAML (line {self._parsed.line})"
        if self._parsed is EMPTY:
            return "is empty"
        return None if isinstance(self._parsed.value, dict) else "is not a YAML mapping"


class HostSnapshot:
    """A cache of a host's files that also records which files were requested but not read yet.

    Files refer to other files, so the inspection is repeated until it requests nothing new.
    """

    def __init__(self, expected: Iterable[Request] = ()) -> None:
        self.used: set[Request] = set()
        self._files: dict[tuple[str, str], File] = {}
        self._pending = dict.fromkeys(expected)
        self.requested: list[Request] = []
        self._unit_rows: dict[str, list[str]] = {}
        self._units: dict[tuple[str, str], Unit] = {}

    def get(self, mode: Mode, path: str) -> File:
        """Return a host's file from the cache, or queue it to be read. Its status is "unknown" if
        it has not been read yet or cannot be read."""
        self.used.add((mode, path))
        if (mode, path) in self._files:
            return self._files[mode, path]
        if path.isprintable() and (mode in ("unit", "process") or path.startswith("/")):
            self._pending[mode, path] = None
        return File(path)

    def unit(self, name: str, component: str) -> Unit | None:
        """Return a component's systemd unit, or queue it to be read and return None."""
        self.get("unit", name)
        rows = self._unit_rows.get(name)
        if rows and (name, component) not in self._units:
            self._units[name, component] = unit_reader.parse("\n".join(rows), name, component)
        return self._units.get((name, component))

    def take_requests(self) -> list[Request]:
        """Return the queued files, and mark them as requested."""
        requests = list(self._pending)[:_MAX_REQUESTS]
        self._pending.clear()
        self.requested += requests
        self._files |= {(mode, path): File(path) for mode, path in requests}
        return requests

    def add(self, output: str) -> None:
        """Parse the output of `snapshot.sh` and cache the files that it reports."""
        for row in output.split("\n"):
            match row.split("\t"):
                case ["unit-part", name, *_]:
                    self._unit_rows.setdefault(name, []).append(row)
                case [mode, path, "ok", data, key]:
                    self._files[mode, path] = File(path, "ok", base64.b64decode(data), key)
                case [mode, path, status, reason, _]:
                    # systemd and the kubelet expand $ and %, so the real path may exist.
                    status = "unknown" if {"$", "%"} & set(path) else status
                    error = single_line(decode(reason)[:300])
                    self._files[mode, path] = File(path, status, error=error)


def decode(data: str) -> str:
    """Decode a base64 field of the script's output as text."""
    return base64.b64decode(data).decode("utf-8", "replace")


async def evaluate[T](
    connections: Connections,
    host: str,
    inspect: Callable[[HostSnapshot], T],
    timeout: float,
    expected: list[Request] | None = None,
    cache: CredentialCache | None = None,
) -> T:
    """Call `inspect` on a new snapshot of a host, and again after reading the files it requested.

    Args:
        timeout: The timeout of each remote command, in seconds.
        expected: The files that the previous evaluation needed, which the first command reads
            again. The list is updated for the next evaluation.
        cache: The earlier results for this host, if it is inspected repeatedly.

    Returns:
        The result of the first call that requests nothing new.

    Raises:
        Unreachable: The host did not respond, or its output is malformed.
    """
    snapshot, output = HostSnapshot(expected or ()), ""
    for _ in range(_MAX_ROUNDS):
        with parsing_output_of(host):
            snapshot.add(output)
            result = await asyncio.to_thread(inspect, snapshot)
        if not (requests := snapshot.take_requests()):
            if expected is not None:
                expected[:] = [each for each in snapshot.requested if each in snapshot.used]
            return result
        if cache is None:
            output = await _read(connections, host, requests, timeout)
            continue
        stamps = await cache.stamps(connections, host, requests, timeout)
        known = {request: cache.get(*request, stamps) for request in requests}
        changed = [request for request in requests if not known[request]]
        output = await _read(connections, host, changed, timeout)
        cache.add(changed, stamps, output)
        output = "".join(known.values()) + output
    raise Unreachable(f"The configuration of {host} refers to too many files.")


async def _read(
    connections: Connections, host: str, requests: list[Request], timeout: float
) -> str:
    """Return the complete output of `snapshot.sh`, or raise `Unreachable`."""
    argv = ["/bin/sh", "-s", "--", *(word for request in requests for word in request)]
    response, _, _ = await connections.query_timed(
        host, argv, timeout=timeout, stdin=SCRIPT, max_bytes=_MAX_OUTPUT
    )
    if not f"\n{response.out}".rstrip().endswith("\nend"):
        raise Unreachable(
            f"Reading the configuration of {host} failed with exit code {response.code}: "
            f"{response.error_line[-300:]}"
        )
    return response.out
