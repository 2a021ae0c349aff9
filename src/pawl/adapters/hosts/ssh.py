"""The `Hosts` port over SSH: what is the same for every host, however components run there.

Everything that changes a host runs behind the guard, also what other adapters do here (`Units`).
The guard is a static script, installed once per host under a name that holds its checksum, so an
older pawl and a newer one never run each other's. It keeps the epoch file and takes one lock, so
that the comparison of the epoch and the effect are one (see guard.sh).
"""

from __future__ import annotations

import hashlib
import json
import math
import posixpath
import re
from collections.abc import Collection, Sequence
from importlib import resources
from pathlib import Path

import anyio

from pawl.adapters.hosts import hashing
from pawl.adapters.hosts.connection import Connections, Ran
from pawl.model.errors import Fenced, Outdated, StepFailed, Temporary, Unreachable
from pawl.model.settings.layout import LayoutConfig
from pawl.model.settings.policy import TimeoutConfig
from pawl.model.text import line
from pawl.ports.hosts import Left, PlanStatus

GUARD = resources.files("pawl.adapters.hosts").joinpath("guard.sh").read_text()
COMPONENT_LOG = resources.files("pawl.adapters.hosts").joinpath("component_log.sh").read_text()
RESTORES = "/var/tmp/pawl-restore-"
INSTALL = """\
set -eu
umask 077
[ ! -e "$1" ] || [ "$(sha256sum <"$1" | cut -d' ' -f1)" != "$2" ] || exit 0
mkdir -p -- "$(dirname -- "$1")"
cat >"$1.$$"
if [ "$(sha256sum <"$1.$$" | cut -d' ' -f1)" != "$2" ]; then
	rm -f -- "$1.$$"
	echo "it did not arrive as a whole" >&2
	exit 75
fi
sync -- "$1.$$" 2>/dev/null || sync
mv -f -- "$1.$$" "$1"
sync -- "$(dirname -- "$1")" 2>/dev/null || sync
"""
"""Half a guard would let everything pass: a shell that finds its script at an end says 0. So what
arrived is compared, and on disk before it has its name. One that lies there is compared too."""
_FIND_ETCDUTL = """\
for file in "$1"/current/etcdutl "$1"/*/etcdutl "$1"/current/etcdctl "$1"/*/etcdctl; do
	[ -x "$file" ] || continue
	case " $2 " in *" $(sha256sum <"$file" | cut -d' ' -f1) "*) echo "$file"; exit ;; esac
done
"""
RECEIVE = f"""\
{hashing.WRITE}set -eu
(umask 022 && mkdir -p -- "${{1%/*}}")
umask 077
write "$1"
"""
"""What arrives is readable by root alone: a snapshot holds every Secret of the cluster."""
CONNECTED = """\
command -v ss >/dev/null || { echo "ss is not installed there" >&2; exit 78; }
i=0
while [ "$i" -lt "$2" ]; do
	ss -Htn state connected "( sport = :$1 )"
	sleep 0.1
	i=$((i + 1))
done | awk -v asks="$3" -v through="${SSH_CONNECTION%% *}" '{
	here = $(NF - 1)
	peer = $NF
	gsub(/[][]|::ffff:/, "", here)
	gsub(/[][]|::ffff:/, "", peer)
	from = peer
	sub(/:[0-9]+$/, "", here)
	sub(/:[0-9]+$/, "", from)
	if (from == here || from == asks || from == through || peer in seen) next
	seen[peer] = 1
	print peer
}'
"""
INSTALLING = """\
me=$(id -u)
for pid in $(sed -n 's/^[0-9]*: POSIX .* WRITE \\([0-9]*\\) .*/\\1/p' /proc/locks); do
	[ "/proc/$pid/root" -ef / ] && grep -q "^Uid:.$me[^0-9]" "/proc/$pid/status" || continue
	! ls -l "/proc/$pid/fd" | grep -Eq '/(dpkg/lock(-frontend)?|\\.rpm\\.lock)$' ||
		cat "/proc/$pid/comm" || : # it has ended
done 2>/dev/null
"""
"""dpkg and rpm lock these files for as long as they install, and so do apt and dnf for them. Those
that work in a container have another root directory, and are in nobody's way. Who is not root may
lock a file of his own that is called so."""
LISTINGS = 20
"""Of sockets, a tenth of a second apart."""
_PEER = re.compile(r"^[0-9a-fA-F.:%\w]{3,64}:\d{1,5}$", re.MULTILINE)
_ASK = """\
command -v socat >/dev/null || { echo "socat is not installed there" >&2; exit 78; }
socat -t 5 - "UNIX-CONNECT:$1" 2>/dev/null || { echo "nobody listens there" >&2; exit 69; }
"""
_READ = '[ ! -e "$1" ] || cat -- "$1"'
_LEFT = re.compile(r"^(stopped|drained) ([\w.:@-]+) (\d{1,10}) ?([\w.+-]*)$", re.MULTILINE)
_UPTIME = re.compile(r"(\d{1,12}\.\d\d) ")
_EPOCH = re.compile(r"\d{1,10}\n")
"""As guard.sh prints them; a host may say anything."""
EXIT_SILENT, EXIT_AGAIN, EXIT_LATE, EXIT_FENCED = 69, 75, 76, 77
SLOWEST = 4.0
"""How many times `timeouts.check_ttl` an order may take to a host where earlier ones came late."""


class SocketSilent(Unreachable):
    """Nobody answers at a local socket of the host, though the host itself does."""


class SshHosts:
    """`Hosts` over SSH connections that the reader shares."""

    def __init__(
        self,
        connections: Connections,
        layout: LayoutConfig,
        timeouts: TimeoutConfig,
        *,
        call_seconds: float = 10.0,
        restores: str = RESTORES,
        pod_logs: str = "/var/log/pods",
    ) -> None:
        """`call_seconds` is the least deadline of a short command; a snapshot is restored in a
        directory whose path begins with `restores`. The kubelet stores logs in `pod_logs`."""
        self._pod_logs = pod_logs
        self.connections = connections
        self._layout = layout
        self._timeouts = timeouts
        self._digest = hashlib.sha256(GUARD.encode()).hexdigest()
        name = f"guard-{self._digest[:12]}"
        self._guard = posixpath.join(posixpath.dirname(layout.epoch), name)
        self._installed: set[str] = set()
        """Hosts whose guard was compared by this process."""
        self._fresh: dict[str, float] = {}
        """Seconds within which an order must come, where `check_ttl` was too short for the link."""
        self.call_seconds = max(call_seconds, 2 * timeouts.read)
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
        """Run one verb of the guard and return its output. `since` as in `Runtime.stop`.

        Raises `Fenced`, `Temporary` (somebody else's lock or edit), `StepFailed`, `Unreachable`.
        """
        deadline = timeout or self.call_seconds
        if host not in self._installed:
            await self._install(host)
        fresh = self._fresh.get(host, self._timeouts.check_ttl)
        window = None if since is None else (since, since + fresh)
        argv = self._argv(epoch, deadline, verb, *args, window=window)
        ran = await self.connections.run(host, argv, timeout=deadline, stdin=stdin)
        if ran.code in (2, 127) and self._guard in ran.err:  # the shell: no such file
            await self._install(host)
            ran = await self.connections.run(host, argv, timeout=deadline, stdin=stdin)
        if ran.code == EXIT_LATE:
            self._fresh[host] = min(2 * fresh, SLOWEST * self._timeouts.check_ttl)
        return self._judge(host, verb, ran)

    def _argv(
        self,
        epoch: int,
        deadline: float,
        verb: str,
        *args: str,
        window: tuple[float, float] | None = None,
    ) -> list[str]:
        waits, when = int(deadline / 2), ""
        if window is not None:
            begin, end = window
            waits = min(waits, math.ceil(end - begin))
            when = f"{round(begin * 100)}-{round(end * 100)}"
        script = ["/bin/sh", self._guard, self._layout.epoch, str(epoch), str(waits), when]
        return [*script, verb, *args]

    def _judge(self, host: str, verb: str, ran: Ran) -> str:
        why = ran.said or f"exit code {ran.code}"
        if ran.code == 0:
            return ran.out
        if ran.code == EXIT_FENCED:
            raise Fenced(
                f"{host} refuses {verb}: {why}; a newer pawl process has this "
                "cluster, this one must stop",
                host=host,
                epoch=int(ran.out) if _EPOCH.fullmatch(ran.out) else 0,
                file=self._layout.epoch,
            )
        if ran.code in (EXIT_AGAIN, EXIT_LATE):
            kind = Outdated if ran.code == EXIT_LATE else Temporary
            raise kind(f"{host} has not done `{verb}` yet: {why}.", delay=1.0)
        if ran.code == EXIT_SILENT:
            raise SocketSilent(why)
        raise StepFailed(f"{host} could not {verb}: {why}")

    async def _install(self, host: str) -> None:
        argv = ["/bin/sh", "-c", INSTALL, "sh", self._guard, self._digest]
        ran = await self.connections.run(host, argv, timeout=self.call_seconds, stdin=GUARD)
        if ran.code != 0:
            raise StepFailed(
                f"pawl's guard could not be installed as {self._guard} on {host}: "
                f"{ran.said}; may root write there (`layout.epoch`)?"
            )
        self._installed.add(host)

    # -- verbs -------------------------------------------------------------------------------

    async def claim(self, host: str, epoch: int) -> tuple[Left, ...]:
        told = _LEFT.findall(await self.guarded(host, epoch, "claim"))
        return tuple(
            Left(what=what, name=name, epoch=int(by), version=ran) for what, name, by, ran in told
        )

    async def record_plan(self, host: str, digest: str, status: PlanStatus, epoch: int) -> None:
        await self.guarded(host, epoch, "plan", digest, status)

    async def plan_status(self, host: str, digest: str) -> PlanStatus | None:
        path = f"{self._layout.epoch}.plans/{digest}"
        text = (await self.ask(host, ["/bin/sh", "-c", _READ, "sh", path])).strip()
        return "running" if text == "running" else "ended" if text == "ended" else None

    async def listens(self, host: str, port: int) -> bool | None:
        argv = ["ss", "-Hltn", "sport", "=", f":{port}"]
        ran = await self.connections.ask(host, argv, timeout=self.call_seconds)
        return bool(ran.out.strip()) if ran.code == 0 else None

    async def uptime(self, host: str) -> float:
        ran = await self.connections.ask(host, ["cat", "/proc/uptime"], timeout=self.call_seconds)
        told = _UPTIME.match(ran.out)
        if told is None:
            raise Unreachable(f"{host} does not tell its uptime: {ran.said}")
        return float(told[1])

    async def component_log(self, host: str, component: str) -> str:
        if self._layout.is_pod(component):
            node = (await self.connections.inventory.find(host)).node_name
            source = ["pod", f"{self._pod_logs}/kube-system_{component}-{node}_", component]
        else:
            source = ["unit", self._layout.unit_of(component)]
        argv = ["/bin/sh", "-c", COMPONENT_LOG, "sh", *source]
        return (await self.connections.ask(host, argv, timeout=self.call_seconds)).out

    async def installing(self, host: str) -> str:
        told = await self.ask(host, ["/bin/sh", "-c", INSTALLING])
        return line(told.partition("\n")[0])

    async def restore_snapshot(
        self,
        host: str,
        snapshot: Path,
        expected_revision: int,
        epoch: int,
        tools: Collection[str],
    ) -> str:
        await self.guarded(host, epoch, "sweep", self._restores)
        tool = ["env", "ETCDCTL_API=3", await self._snapshot_tool(host, tools)]
        made = await self.run(host, ["mktemp", "-d", f"{self._restores}XXXXXXXX"])
        directory = made.strip()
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
            said = await self.run(
                host,
                [*tool, "snapshot", "status", database, "-w", "json"],
                seconds=self._timeouts.stage,
            )
        finally:
            with anyio.CancelScope(shield=True):  # also when pawl is told to stop at once
                await self.guarded(host, epoch, "remove", directory)
        status = json.loads(said)
        revision, keys = int(status["revision"]), int(status["totalKey"])
        if revision < expected_revision or keys == 0:
            raise StepFailed(
                f"the snapshot restored on {host} holds {keys} keys at revision {revision}, "
                f"but revision {expected_revision} was expected; take a new snapshot"
            )
        return f"Restored on {host}: {keys} keys at revision {revision}"

    async def _snapshot_tool(self, host: str, tools: Collection[str]) -> str:
        """Return the path of an etcdutl, or else an etcdctl, whose SHA-256 is in `tools`."""
        directory = posixpath.join(self._layout.root, "etcd")
        argv = ["/bin/sh", "-c", _FIND_ETCDUTL, "sh", directory, " ".join(tools)]
        found = (await self.run(host, argv, seconds=hashing.SECONDS)).strip()
        if not found:
            raise StepFailed(
                f"Cannot verify the snapshot: {directory}/*/ on {host} has no etcdutl (or etcdctl "
                "before etcd 3.6) that the plan lists. Install one next to etcd, and plan again."
            )
        return found

    # -- for load balancers that are not on a host -------------------------------------------

    async def put_on_record(
        self, host: str, epoch: int, state: str, server: str, since: float | None = None
    ) -> None:
        """Keep on the host that its server was drained ("drain") in a cloud's load balancer, or is
        in use again ("ready"); any other state compares the epoch alone."""
        await self.guarded(host, epoch, "balancer", state, server, since=since)

    async def connected(self, host: str, port: int) -> frozenset[str]:
        """Return who is connected to a port there, as ADDRESS:PORT, but the host itself and who
        asks. It takes some seconds, in which the sockets are listed often: most connections that
        come and go meanwhile are seen."""
        asks = await self.connections.own_address(host, self.call_seconds)
        argv = ["/bin/sh", "-c", CONNECTED, "sh", str(port), str(LISTINGS), asks]
        out = await self.run(host, argv, seconds=self.call_seconds + LISTINGS)
        return frozenset(_PEER.findall(out))

    # -- commands, sockets and files, for other adapters -------------------------------------

    async def run(self, host: str, argv: Sequence[str], *, seconds: float = 0.0) -> str:
        """Run a command that needs no guard; return what it prints, or raise `StepFailed`."""
        ran = await self.connections.run(host, argv, timeout=seconds or self.call_seconds)
        return _printed(host, argv, ran)

    async def ask(self, host: str, argv: Sequence[str], *, seconds: float = 0.0) -> str:
        """As `run`, for a command that only reads (`Connections.ask`)."""
        ran = await self.connections.ask(host, argv, timeout=seconds or self.call_seconds)
        return _printed(host, argv, ran)

    async def send(self, host: str, local: Path, remote: str) -> None:
        """Write a file of this machine to a new path there, for root alone to read."""
        try:
            with local.open("rb") as file:
                argv = ["/bin/sh", "-c", RECEIVE, "sh", remote]
                ran = await self.connections.run(
                    host, argv, timeout=self._timeouts.stage, stdin=file
                )
        except OSError as error:
            raise StepFailed(f"{local} on this machine cannot be read: {error.strerror}") from error
        if ran.code != 0:
            raise StepFailed(
                f"the upload of {local.name} to {remote} on {host} failed: {ran.said}; is "
                "there space?"
            )

    async def ask_socket(self, host: str, socket: str, question: str, timeout: float) -> str:
        """Send a read-only question to a unix socket on the host; return the answer."""
        argv = ["/bin/sh", "-c", _ASK, "sh", socket]
        ran = await self.connections.ask(host, argv, timeout=timeout, stdin=f"{question}\n")
        return self._judge(host, f"ask {socket}", ran)

    async def read_file(self, host: str, path: str) -> str | None:
        """Return the file's text, None if there is no file. Raises `StepFailed` where it cannot be
        read, or could not be written back as it was."""
        argv = ["/bin/sh", "-c", _READ, "sh", path]
        ran = await self.connections.ask(host, argv, timeout=self.call_seconds)
        if ran.code != 0:
            raise StepFailed(f"{path} on {host} cannot be read: {ran.said}")
        if not ran.out:
            exists = await self.connections.ask(
                host, ["test", "-e", path], timeout=self.call_seconds
            )
            return "" if exists.code == 0 else None
        if "\ufffd" in ran.out:
            raise StepFailed(
                f"{path} on {host} is not in UTF-8, so pawl would damage it: convert it."
            )
        return ran.out

    async def write_file(
        self, host: str, path: str, before: str | None, after: str, epoch: int
    ) -> None:
        """Replace the file atomically if it still holds `before`; else raises `Temporary`."""
        old = "absent" if before is None else hashlib.sha256(before.encode()).hexdigest()
        new = hashlib.sha256(after.encode()).hexdigest()
        await self.guarded(host, epoch, "write", path, old, new, stdin=after)


def _printed(host: str, argv: Sequence[str], ran: Ran) -> str:
    """Return a command's standard output; raise `StepFailed` if it failed."""
    if ran.code != 0:
        raise StepFailed(f"{argv[0]} failed on {host}: {ran.said or line(ran.out[-2000:])}")
    return ran.out
