"""Implements the `Hosts` interface over SSH, with the host operations that are the same for systemd
units and static pods.

Changes to a host go through the guard, including those from other adapters such as `Units`. The
guard is a static script that is installed once per host. Its file name includes its checksum, so
different pawl versions never run each other's guard. It maintains the fencing epoch and holds a
lock, which makes the epoch check and the change atomic (see guard.sh).
"""

import hashlib
import logging
import math
import posixpath
import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from importlib import resources
from pathlib import Path

import anyio

from pawl.core.adapters.hosts import crash_evidence, hashing, operations, scripts, v2_store
from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.hosts.remote_output import RemoteResult
from pawl.core.adapters.hosts.responses import parsing_output_of
from pawl.core.model.changes import UnannouncedChange
from pawl.core.model.errors import (
    ChangedOutside,
    CheckExpired,
    Fenced,
    PawlError,
    StepFailed,
    Temporary,
    Unreachable,
)
from pawl.core.model.facts.cluster import Installed
from pawl.core.model.facts.etcd_settings import EtcdSettings
from pawl.core.model.json_input import decode_json
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.model.text import single_line
from pawl.core.ports.hosts import CHECK_TTL_SECONDS, NoteName, OutOfServiceRecord, PlanStatus

GUARD = resources.files("pawl.core.adapters.hosts").joinpath("guard.sh").read_text()

INSTALL = scripts.load("install_guard")
"""A script that atomically installs pawl's fencing script (guard.sh) on a host and verifies its
checksum.

A truncated guard would exit with status 0 and appear to succeed. The upload is therefore verified
and synced to disk before it is renamed. An existing copy is verified too.
"""
_FIND_ETCDUTL = scripts.load("digest", "find_etcdutl")
RECEIVE = scripts.load("write", "receive")
"""A script that saves an uploaded file so that only root can read it, because etcd snapshots
contain Secrets."""
CONNECTED = scripts.load("connected_clients")
SOCKET_SAMPLES = 20
"""The number of times to list a host's TCP connections, at intervals of 0.1 s."""
_PEER = re.compile(r"^[0-9a-fA-F.:%\w]{3,64}:\d{1,5}$", re.MULTILINE)
_QUERY_SOCKET = scripts.load("query_socket")
_READ = 'for file; do [ ! -e "$file" ] || { printf +; exec cat -- "$file"; }; done'
"""A script that prints "+" and the content of the first file that exists, or else nothing."""
_PENDING_CHANGE = re.compile(
    r"^(stopped|drained) ([\w.:@-]+) (\d{1,10}) ?([\w.+-]*)$", re.MULTILINE
)
_FILE_OUTCOMES = {
    "restored": "~ its content",
    "changed": "~ its content; the original is beside it, with the suffix .pawl-original",
    "unsaved": "~ unknown, because pawl could not save a copy",
}
_CHANGED_FILE = re.compile(rf"^pawl-file ({'|'.join(_FILE_OUTCOMES)}) (/.{{1,500}})$", re.MULTILINE)
_FOREIGN = re.compile(r"^pawl-foreign (\d{1,11}) (/.{1,500})$", re.MULTILINE)
_UPTIME = re.compile(r"(\d{1,12}\.\d\d) ")
_EPOCH = re.compile(r"\d{1,10}\n")
"""Strict patterns for the output of guard.sh, because output from a host is not trusted."""
EXIT_SILENT, EXIT_AGAIN, EXIT_LATE, EXIT_FENCED = 69, 75, 76, 77
_ARMING_VERBS = ("stop", "stop-pod", "record", "socket", "cordon")
"""The subcommands of guard.sh that can start a host's watchdog."""
POSTPONE_TIMEOUT_SECONDS = 30.0
"""The longest time for which an unresponsive host delays the next renewal on the other hosts."""
RENEW_SECONDS = 300.0
"""The timeout for renewing a host's certificates, which normally takes a few seconds."""
_KUBEADM_VERSION = "PATH=$PATH:/usr/local/bin:/opt/bin; kubeadm version -o short"
MAX_TTL_FACTOR = 4.0
"""The maximum factor by which pawl extends the time for which a safety check stays valid
(`CHECK_TTL_SECONDS`) on a host with high latency."""


class SocketUnavailable(Unreachable):
    """The host is reachable, but nothing is listening on the requested Unix socket."""


class SshHosts:
    """Performs operations on hosts, over SSH connections that it shares with `HostReader`.
    Implements the `Hosts` interface."""

    def __init__(
        self,
        connections: Connections,
        layout: LayoutConfig,
        timeouts: TimeoutConfig,
        *,
        restores: str = operations.RESTORES,
        pod_logs: str = crash_evidence.POD_LOGS,
    ) -> None:
        """Create a client that performs operations on hosts over SSH.

        Args:
            restores: The path prefix of the temporary directories for test restores of snapshots.
            pod_logs: The directory in which the kubelet stores container logs.
        """
        self._pod_logs = pod_logs
        self.connections = connections
        self._layout = layout
        self._timeouts = timeouts
        self._digest = hashlib.sha256(GUARD.encode()).hexdigest()
        name = f"guard-{self._digest[:12]}"
        self._guard = posixpath.join(posixpath.dirname(layout.epoch_file), name)
        self._installed: set[str] = set()
        """The hosts on which this process has verified that pawl's fencing script (guard.sh) is
        installed."""
        self._extended_ttl: dict[str, float] = {}
        """The extended time in seconds for which a safety check stays valid, for each
        host on which a command arrived after its check had expired."""
        self._armed: set[str] = set()
        """The hosts on which a watchdog may be running."""
        self.call_seconds = timeouts.ssh
        self._restores = restores

    # -- the guard ---------------------------------------------------------------------------

    async def guarded(
        self,
        host: str,
        epoch: int,
        verb: str,
        *args: str,
        stdin: str = "",
        timeout: float | None = None,
        since: float | None = None,
    ) -> str:
        """Run a subcommand of pawl's fencing script (guard.sh) on a host, and return its output.
        The script rejects commands from an outdated pawl process.

        See `Runtime.stop` for the meaning of `since`.

        Raises:
            Fenced: A newer pawl process has taken over the host.
            Temporary: Another process holds the lock or has modified the file.
            StepFailed: The subcommand failed.
            Unreachable: The host did not respond.
        """
        deadline = timeout or self.call_seconds
        if host not in self._installed:
            await self._install(host)
        ttl = self._extended_ttl.get(host, CHECK_TTL_SECONDS)
        window = None if since is None else (since, since + ttl)
        argv = self._argv(epoch, deadline, verb, *args, window=window)
        try:
            result = await self.connections.run(host, argv, timeout=deadline, stdin=stdin)
        finally:
            if verb in _ARMING_VERBS:
                self._armed.add(host)
        if result.code in (2, 127) and self._guard in result.err:  # the guard script is missing
            await self._install(host)
            result = await self.connections.run(host, argv, timeout=deadline, stdin=stdin)
        if "cannot start pawl-watchdog" in result.err:
            logging.getLogger("pawl.ssh").warning(
                "%s cannot start the watchdog, so its components stay stopped if pawl dies.", host
            )
        if verb == "recover" and "restored without its packages" in result.err:
            logging.getLogger("pawl.ssh").warning("On %s, %s", host, result.error_line)
        for change in foreign_changes(host, result.out) if verb == "recover" else ():
            logging.getLogger("pawl.ssh").warning("%s It was kept.", change.foreign_sentence())
        if result.code == EXIT_LATE:
            self._extended_ttl[host] = min(2 * ttl, MAX_TTL_FACTOR * CHECK_TTL_SECONDS)
        return self._output_or_raise(host, verb, result)

    def _argv(
        self,
        epoch: int,
        deadline: float,
        verb: str,
        *args: str,
        window: tuple[float, float] | None = None,
    ) -> list[str]:
        lock_seconds, when = int(deadline / 2), ""
        if window is not None:
            begin, end = window
            lock_seconds = min(lock_seconds, math.ceil(end - begin))
            when = f"{round(begin * 100)}-{round(end * 100)}"
        script = [
            "/bin/sh",
            self._guard,
            self._layout.epoch_file,
            str(epoch),
            str(lock_seconds),
            when,
        ]
        return [*script, verb, *args]

    def _output_or_raise(self, host: str, verb: str, result: RemoteResult) -> str:
        reason = result.error_line or f"exit code {result.code}"
        if result.code == 0:
            return result.out
        if result.code == EXIT_FENCED:
            raise Fenced(
                f"{host} refused {verb}: {reason}; a newer pawl process has taken over this "
                "cluster, so this process must stop",
                host=host,
                epoch=int(result.out) if _EPOCH.fullmatch(result.out) else 0,
                file=self._layout.epoch_file,
            )
        if result.code == EXIT_AGAIN and (changes := foreign_changes(host, result.out)):
            raise ChangedOutside(changes[0])
        if result.code in (EXIT_AGAIN, EXIT_LATE):
            kind = CheckExpired if result.code == EXIT_LATE else Temporary
            raise kind(f"{host} has not run `{verb}` yet: {reason}.", delay=1.0)
        if result.code == EXIT_SILENT:
            raise SocketUnavailable(reason)
        raise StepFailed(f"`{verb}` failed on {host}: {reason}")

    async def _install(self, host: str) -> None:
        argv = ["/bin/sh", "-c", INSTALL, "sh", self._guard, self._digest]
        result = await self.connections.run(host, argv, timeout=self.call_seconds, stdin=GUARD)
        if result.code != 0:
            raise StepFailed(
                f"cannot install pawl's guard script as {self._guard} on {host}: "
                f"{result.error_line}; check that root can write to that directory "
                "(`layout.epoch_file`)"
            )
        self._installed.add(host)

    # -- verbs -------------------------------------------------------------------------------

    async def claim(self, host: str, epoch: int) -> tuple[OutOfServiceRecord, ...]:
        rows = _PENDING_CHANGE.findall(await self.guarded(host, epoch, "claim"))
        if rows:
            self._armed.add(host)
        return tuple(
            OutOfServiceRecord(what=kind, name=name, epoch=int(owner), version=version)
            for kind, name, owner, version in rows
        )

    async def postpone_recovery(self, epoch: int) -> None:
        async def postpone(host: str) -> None:
            with suppress(PawlError), anyio.move_on_after(POSTPONE_TIMEOUT_SECONDS):
                if not await self.guarded(host, epoch, "postpone"):
                    return
            self._armed.add(host)

        hosts, self._armed = self._armed, set()
        async with anyio.create_task_group() as group:
            for host in hosts:
                group.start_soon(postpone, host)

    async def watch_cordon(self, host: str, node: str, owner: str, epoch: int) -> None:
        await self.guarded(host, epoch, "cordon", node, owner, self._layout.unit_of("kubelet"))

    async def record_plan(self, host: str, digest: str, status: PlanStatus, epoch: int) -> None:
        await self.guarded(host, epoch, "plan", digest, status)

    async def plan_status(self, host: str, digest: str) -> PlanStatus | None:
        path = f"{self._layout.epoch_file}.plans/{digest}"
        text = (await self.query(host, ["/bin/sh", "-c", _READ, "sh", path]))[1:].strip()
        return "running" if text == "running" else "ended" if text == "ended" else None

    async def write_note(self, host: str, name: NoteName, text: str, epoch: int) -> None:
        await self.guarded(host, epoch, "note", name, text)

    async def uptime(self, host: str) -> float:
        result = await self.connections.query(
            host, ["cat", "/proc/uptime"], timeout=self.call_seconds
        )
        match = _UPTIME.match(result.out)
        if match is None:
            raise Unreachable(f"cannot read the uptime of {host}: {result.error_line}")
        return float(match[1])

    async def reboot(
        self, host: str, boot_id: str, epoch: int, *, checked_at_uptime: float | None = None
    ) -> None:
        await self.guarded(
            host, epoch, *operations.reboot().words, boot_id, since=checked_at_uptime
        )

    async def component_log(self, host: str, component: str) -> str:
        node = (await self.connections.inventory.find(host)).node_name
        argv = crash_evidence.log_command(self._layout, node, component, self._pod_logs)
        return (await self.connections.query(host, argv, timeout=self.call_seconds)).out

    async def has_program(self, host: str, name: str) -> bool:
        script = 'if [ -x "$(command -v -- "$1")" ] || [ -x "/bin/$1" ]; then echo found; fi'
        # For a builtin such as `test`, the shell prints no path, so /bin is tried too.
        return bool(await self.query(host, ["/bin/sh", "-c", script, "sh", name]))

    async def file_identity(self, host: str, path: str) -> str:
        script = '[ ! -e "$1" ] || stat -c %i.%W -- "$1"'
        return single_line((await self.query(host, ["/bin/sh", "-c", script, "sh", path])).strip())[
            :64
        ]

    async def change_times(self, host: str, installed: Installed) -> dict[str, float]:
        name = installed.component
        files = {self._layout.manifest_of(name), installed.flags_file}
        argv = crash_evidence.times_command(self._layout, name, files)
        return crash_evidence.parse_times(await self.query(host, argv), argv)

    async def active_package_manager(self, host: str) -> str:
        output = await self.guarded(host, 0, "package-managers")  # It ignores the epoch.
        return single_line(output.partition("\n")[0])

    async def remove_staged(self, host: str, component: str, version: str, epoch: int) -> None:
        removal = operations.remove_staged(self._layout, component, version)
        await self.guarded(host, epoch, *removal.words)

    async def renew_certificates(
        self, host: str, directory: str, files: Sequence[str], epoch: int
    ) -> str:
        renewal = operations.renew(directory, files)
        await self.guarded(host, epoch, *renewal.words, timeout=RENEW_SECONDS)
        return (await self.query(host, ["/bin/sh", "-c", _KUBEADM_VERSION])).strip()

    async def install_certificates(self, host: str, epoch: int) -> list[UnannouncedChange]:
        words = operations.install_renewed().words
        output = await self.guarded(host, epoch, *words, timeout=RENEW_SECONDS)
        return foreign_changes(host, output)

    async def has_v2_data(
        self, host: str, etcd: EtcdSettings, etcdutl_checksums: Collection[str]
    ) -> bool:
        if not (etcd.snap_dir and etcd.wal_dir):
            return False  # PAWL-E028 reports the unknown data directory.
        argv = v2_store.command(posixpath.join(self._layout.root, "etcd"), etcdutl_checksums, etcd)
        return v2_store.reports_data(await self.run(host, argv, seconds=self._timeouts.stage), etcd)

    async def restore_snapshot(
        self,
        host: str,
        snapshot: Path,
        expected_revision: int,
        epoch: int,
        etcdutl_checksums: Collection[str],
    ) -> str:
        await self.guarded(host, epoch, *operations.trial_restore(self._restores).words)
        tool = ["env", "ETCDCTL_API=3", await self._snapshot_tool(host, etcdutl_checksums)]
        created = await self.run(host, ["mktemp", "-d", f"{self._restores}XXXXXXXX"])
        directory = created.strip()
        file = posixpath.join(directory, "snapshot.db")
        try:
            await self.send(host, snapshot, file)
            restored = posixpath.join(directory, "restored")
            await self.run(
                host,
                [*tool, "snapshot", "restore", file, "--data-dir", restored],
                seconds=self._timeouts.stage,
            )
            database = posixpath.join(restored, "member", "snap", "db")
            output = await self.run(
                host,
                [*tool, "snapshot", "status", database, "-w", "json"],
                seconds=self._timeouts.stage,
            )
        finally:
            with anyio.CancelScope(shield=True):  # clean up even on cancellation
                await self.guarded(host, epoch, "remove", directory)
        with parsing_output_of(host):
            status = decode_json(output)
            revision, keys = int(status["revision"]), int(status["totalKey"])
        if revision < expected_revision or keys == 0:
            raise StepFailed(
                f"the snapshot restored on {host} contains {keys} keys at revision {revision}, "
                f"but revision {expected_revision} was expected; take a new snapshot"
            )
        return f"Test restore on {host}: {keys} keys at revision {revision}"

    async def _snapshot_tool(self, host: str, tools: Collection[str]) -> str:
        """Return the path of an etcdutl binary on the host, or else of an etcdctl binary, whose
        SHA-256 is one of the approved checksums in `tools`."""
        directory = posixpath.join(self._layout.root, "etcd")
        argv = ["/bin/sh", "-c", _FIND_ETCDUTL, "sh", directory, " ".join(tools)]
        found = (await self.run(host, argv, seconds=hashing.TIMEOUT_SECONDS)).strip()
        if not found:
            raise StepFailed(
                f"Cannot verify the snapshot: {directory}/*/ on {host} has no etcdutl (or etcdctl "
                "before etcd 3.6) that the plan lists. Install one next to etcd, and plan again."
            )
        return found

    # -- for load balancers that are not on a host -------------------------------------------

    async def record_drain_state(
        self, host: str, epoch: int, state: str, server: str, since: float | None = None
    ) -> None:
        """Store a record on a host of whether its API server has been drained from a cloud load
        balancer.

        `state` is "drain" or "ready". Any other state only checks the fencing epoch.
        """
        await self.guarded(host, epoch, "balancer", state, server, since=since)

    async def connected_peers(self, host: str, port: int) -> frozenset[str]:
        """Return the clients that are connected to a TCP port on a host, as ADDRESS:PORT.

        Connections from the host itself and from pawl are excluded. The sockets are sampled
        repeatedly for a few seconds, which also detects most short-lived connections.
        """
        local_address = await self.connections.local_address(host, port, self.call_seconds)
        argv = ["/bin/sh", "-c", CONNECTED, "sh", str(port), str(SOCKET_SAMPLES), local_address]
        out = await self.run(host, argv, seconds=self.call_seconds + SOCKET_SAMPLES)
        return frozenset(_PEER.findall(out))

    # -- commands, sockets and files, for other adapters -------------------------------------

    async def run(self, host: str, argv: Sequence[str], *, seconds: float = 0.0) -> str:
        """Run a command on a host directly, without the fencing check. Return its stdout, or raise
        `StepFailed`."""
        result = await self.connections.run(host, argv, timeout=seconds or self.call_seconds)
        return _stdout_or_raise(host, argv, result)

    async def query(self, host: str, argv: Sequence[str], *, seconds: float = 0.0) -> str:
        """Run a read-only command in the persistent shell; return stdout or raise `StepFailed`."""
        result = await self.connections.query(host, argv, timeout=seconds or self.call_seconds)
        return _stdout_or_raise(host, argv, result)

    async def send(self, host: str, local: Path, remote: str) -> None:
        """Upload a local file to a new path on a host, readable only by root."""
        try:
            with local.open("rb") as file:
                argv = ["/bin/sh", "-c", RECEIVE, "sh", remote]
                result = await self.connections.run(
                    host, argv, timeout=self._timeouts.stage, stdin=file
                )
        except OSError as error:
            raise StepFailed(f"{local} on this machine cannot be read: {error.strerror}") from error
        if result.code != 0:
            raise StepFailed(
                f"the upload of {local.name} to {remote} on {host} failed: {result.error_line}; "
                "check "
                "the free disk space"
            )

    async def query_socket(self, host: str, socket: str, query: str, timeout: float) -> str:
        """Send a read-only query to a Unix socket on a host, and return the response."""
        argv = ["/bin/sh", "-c", _QUERY_SOCKET, "sh", socket]
        result = await self.connections.query(host, argv, timeout=timeout, stdin=f"{query}\n")
        return self._output_or_raise(host, f"query {socket}", result)

    async def read_file(self, host: str, *paths: str) -> str | None:
        """Return the text of the first of these files that exists on a host, or None.

        Raises:
            StepFailed: The file cannot be read, or is not UTF-8 and could not be written back
                intact.
        """
        argv, path = ["/bin/sh", "-c", _READ, "sh", *paths], " or ".join(paths)
        result = await self.connections.query(host, argv, timeout=self.call_seconds)
        if result.code != 0:
            raise StepFailed(f"{path} on {host} cannot be read: {result.error_line}")
        if not result.out:
            return None
        if "\ufffd" in result.out:
            raise StepFailed(
                f"{path} on {host} is not valid UTF-8, so editing it would corrupt it. Convert "
                "the file to UTF-8."
            )
        return result.out[1:]

    async def write_file(
        self, host: str, path: str, before: str | None, after: str, epoch: int
    ) -> None:
        """Replace a file on a host atomically. Raise the retryable error `ChangedOutside` if its
        current content differs from the expected content, `before`."""
        old = "absent" if before is None else hashlib.sha256(before.encode()).hexdigest()
        new = hashlib.sha256(after.encode()).hexdigest()
        await self.guarded(host, epoch, *operations.write(path).words, old, new, stdin=after)


def changed_files(host: str, output: str) -> list[UnannouncedChange]:
    """Return the files that the guard reports after a package installation. Their content stays on
    the host, because units can contain credentials."""
    return [
        UnannouncedChange(
            subject=f"{host}:{single_line(path)}",
            diff=(_FILE_OUTCOMES[outcome],),
            is_restored=outcome == "restored",
        )
        for outcome, path in _CHANGED_FILE.findall(output)
    ]


def foreign_changes(host: str, output: str) -> list[UnannouncedChange]:
    """Return the files in which the guard has found another process's change."""
    return [
        UnannouncedChange(subject=f"{host}:{single_line(path)}", diff=(), foreign_at=float(at))
        for at, path in _FOREIGN.findall(output)
    ]


def _stdout_or_raise(host: str, argv: Sequence[str], result: RemoteResult) -> str:
    """Return a command's standard output; raise `StepFailed` if it failed."""
    if result.code != 0:
        raise StepFailed(
            f"{argv[0]} failed on {host}: {result.error_line or single_line(result.out[-2000:])}"
        )
    return result.out
