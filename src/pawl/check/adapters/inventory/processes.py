"""Find the client-go version of running pods by inspecting their binaries on the nodes.

This needs no access to an image registry. One command per host lists the processes whose cgroup
belongs to a selected pod. pawl then reads the few kilobytes of /proc/PID/exe that contain the Go
build information. It inspects at most one pod per workload and `MAX_PROCESSES` processes per host,
and never reads process memory or environment variables.
"""

import asyncio
import base64
from collections import defaultdict
from collections.abc import Mapping, Sequence
from importlib import resources

import asyncssh

from pawl.check.inventory.facts import WorkloadFact
from pawl.core.adapters.go_binary import binary_fact
from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.hosts.responses import parsing_output_of
from pawl.core.formats import go_build_info
from pawl.core.formats.go_build_info import Binary
from pawl.core.model.errors import PawlError, Unreachable
from pawl.core.model.facts.cluster import Unread

SCRIPT = resources.files("pawl.check.adapters.inventory").joinpath("processes.sh").read_text()
RANGES = resources.files("pawl.check.adapters.inventory").joinpath("ranges.sh").read_text()
MAX_PROCESSES = 400
TIMEOUT_SECONDS = 60.0
BinariesResult = tuple[tuple[Binary, ...], tuple[Unread, ...]]
IGNORED_BINARIES = ("/pause", "/sh", "/bash", "/busybox", "/tini", "/dumb-init", "/catatonit")


async def read(
    connections: Connections,
    hosts: Mapping[str, str],
    workloads: Sequence[WorkloadFact],
    *,
    proc: str = "/proc",
) -> BinariesResult:
    """Return the main Go binary of each workload, and the sources that could not be read.

    Args:
        hosts: Host names by node name. Pods on other nodes are skipped because pawl cannot connect
            to those nodes, so their client-go version remains unknown.
    """
    pods_by_host: dict[str, dict[str, str]] = defaultdict(dict)
    for workload in workloads:
        for uid, node in workload.pods:
            if node in hosts:
                pods_by_host[hosts[node]][uid] = workload.ref
                break
    results = await asyncio.gather(
        *(
            _inspect_host(connections, host, pods, proc)
            for host, pods in sorted(pods_by_host.items())
        )
    )
    found: dict[str, Binary] = {}
    for binaries, _ in results:
        for binary in binaries:
            previous = found.get(binary.workload)
            if previous is None or (binary.client_go and not previous.client_go):
                found[binary.workload] = binary
    return tuple(found.values()), tuple(u for _, unread in results for u in unread)


async def _inspect_host(
    connections: Connections, host: str, pods: Mapping[str, str], proc: str
) -> tuple[list[Binary], list[Unread]]:
    source = f"binaries of pods on {host}"
    argv = ["/bin/sh", "-s", "--", proc, str(MAX_PROCESSES), *pods]
    try:
        result = await connections.run(host, argv, timeout=TIMEOUT_SECONDS, stdin=SCRIPT)
        if result.code != 0:
            reason = (
                result.error_line or f"listing the processes failed with exit code {result.code}"
            )
            return [], [Unread(source=source, why=reason)]
        lines = [line.split("\t") for line in result.out.split("\n")]
        rows = [(p, u, x) for p, u, x in (li for li in lines if len(li) == 3)]
        processes = [(p, u, x) for p, u, x in rows if p.isdecimal() and u in pods]
        with parsing_output_of(host):
            return await _read_binaries(connections, host, pods, processes, proc)
    except PawlError as error:
        return [], [Unread(source=source, why=str(error))]


async def _read_binaries(
    connections: Connections,
    host: str,
    pods: Mapping[str, str],
    processes: Sequence[tuple[str, str, str]],
    proc: str,
) -> tuple[list[Binary], list[Unread]]:
    found: list[Binary] = []
    denied = 0
    argv = ["/bin/sh", "-c", RANGES, "sh", proc]
    async with connections.process(host, argv, timeout=TIMEOUT_SECONDS) as reader:
        for pid, uid, executable in processes:
            if executable.removesuffix(" (deleted)").endswith(IGNORED_BINARIES):
                continue
            try:
                info = await _read_build_info(reader, pid)
            except go_build_info.NotGo, ProcessLookupError:  # the process may have exited
                continue
            except PermissionError:
                denied += 1
                continue
            found.append(binary_fact(info, executable, workload=pods[uid], where=host))
    if denied:
        why = f"{denied} binaries are not readable, even as root"
        return found, [Unread(source=f"binaries of pods on {host}", why=why)]
    return found, []


async def _read_build_info(
    reader: asyncssh.SSHClientProcess[bytes], pid: str
) -> go_build_info.BuildInfo:
    """Read the Go build information of a process on a node, by requesting byte ranges of its binary
    over SSH.

    Raises:
        ProcessLookupError: The process has exited.
        PermissionError: The binary is not readable.
        NotGo: The binary has no Go build information.
    """
    parser = go_build_info.read()
    byte_range = next(parser)
    while True:
        offset, length = byte_range
        reader.stdin.write(f"{pid} {offset} {length}\n".encode())
        response = (await reader.stdout.readline()).strip()
        if not response:
            raise Unreachable("the command that reads pod binaries exited unexpectedly")
        if response == b"gone":
            raise ProcessLookupError(pid)
        if not response.startswith(b"+"):
            raise PermissionError(pid)
        try:
            byte_range = parser.send(base64.b64decode(response[1:]))
        except StopIteration as done:
            info: go_build_info.BuildInfo = done.value
            return info
