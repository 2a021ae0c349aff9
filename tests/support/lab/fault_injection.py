"""Shared helpers for the fault injection tests, which repeatedly break one lab.

`Cluster` creates pawl instances (on the same or a simulated second workstation), runs commands on
hosts, and reads the actual state of etcd. The helpers poll with `eventually` instead of sleeping
for a fixed time.
"""

import json
import shlex
import signal
import ssl
import subprocess
import threading
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Collection, Mapping
from hashlib import sha256
from pathlib import Path
from typing import Any

import anyio
import httpx2
import msgspec
import yaml

from lab.cluster import Lab
from lab.config import HIGH_PROBE_RATES
from pawl import open_session
from pawl.core.adapters.etcd import EtcdReader
from support.lab.api_user import ApiUser
from support.lab.fake_artifacts import build_fake_artifact
from support.lab.pawl_process import RECOVERY_TIMEOUT_SECONDS, Event, Pawl, PawlRun

OLD, NEW = "3.5.33", "3.6.14"
QUICK: dict[str, Any] = {
    "retry_delay": 1,
    "soak": {"etcd": 1, "control_plane": 1, "node": 1},
    "limits": {"min_api_servers": 1},
}
"""A policy with short soaks. Tests that expect a timeout set their own."""
SHORT_RECOVERY_POLICY = {"recovery_timeout": 40}
"""Policy for a run that must fail because the cluster never recovers; outlasts transient errors."""
SSH_ERROR_EXIT_CODE = 255
"""The exit code that ssh returns for its own errors, as opposed to the remote command's."""


def eventually(
    what: str, holds: Callable[[], bool], seconds: float = RECOVERY_TIMEOUT_SECONDS
) -> None:
    end = time.monotonic() + seconds
    while not holds():
        assert time.monotonic() < end, f"{what}: not within {seconds:.0f} s"
        time.sleep(0.5)


def write_checksums(directory: Path) -> None:
    """Write SHA256SUMS for the artifacts in a directory. pawl rejects artifacts without
    checksums."""
    checksums = directory / "SHA256SUMS"
    files = sorted(p for p in directory.iterdir() if p != checksums)
    checksums.write_text(
        "".join(f"{sha256(p.read_bytes()).hexdigest()}  {p.name}\n" for p in files)
    )


def merged(base: Mapping[str, Any], over: Mapping[str, Any]) -> dict[str, Any]:
    """Return `base` with the values of `over` merged in recursively."""
    found = dict(base)
    for key, value in over.items():
        inner = found.get(key)
        if isinstance(inner, Mapping) and isinstance(value, Mapping):
            found[key] = merged(inner, value)
        else:
            found[key] = value
    return found


class Cluster:
    def __init__(self, lab: Lab, directory: Path) -> None:
        self.lab = lab
        self._directory = directory
        self._state = directory / "state"
        self._made = 0

    # -- operators

    def operator(
        self, state: Path | None = None, environment: Mapping[str, str] | None = None, **over: Any
    ) -> Pawl:
        """Return a pawl instance for this cluster, with `over` merged into its pawl.yaml.

        By default, all instances share a journal and a lock, so one can resume immediately after
        another is killed. With its own `state` directory, an instance behaves like pawl on another
        workstation and must wait for the Lease.
        """
        self._made += 1
        directory = self._directory / f"operator-{self._made}"
        directory.mkdir()
        data = yaml.safe_load(self.lab.dir.config.read_text())
        usual = {"policy": QUICK, "probes": HIGH_PROBE_RATES, "state": str(state or self._state)}
        path = directory / "pawl.yaml"
        path.write_text(yaml.safe_dump(merged(data, merged(usual, over))))
        path.chmod(0o600)
        return Pawl(self.lab, path, isolated=state is not None, **(environment or {}))

    def elsewhere(self) -> Pawl:
        """Return a pawl instance that behaves as if it ran on another workstation."""
        return self.operator(state=self._directory / f"elsewhere-{self._made}")

    def operator_with_fake_artifact(
        self, release: str, *components: str, when_run: str, **over: Any
    ) -> Pawl:
        """Return a pawl instance whose artifacts for `release` are fakes that only run `when_run`.

        `over` is merged into the instance's pawl.yaml.
        """
        local = self._directory / f"counterfeit-{release}"
        for component in components:
            directory = local / component / release
            build_fake_artifact(component, release, directory, when_run)
            write_checksums(directory)
        # Use a separate cache so that no other test can receive the fake artifacts.
        return self.operator(
            environment={"PAWL_CACHE": str(local / "cache")},
            artifacts={"local": str(local), "sources": ["local"]},
            **over,
        )

    def status(self) -> Any:
        """Return the current cluster state, which may be incomplete because of an injected
        fault."""
        return Pawl(self.lab).status()

    def complete_status(self) -> Any:
        """Wait until the entire cluster state can be read, and return it."""
        return Pawl(self.lab).complete_status()

    # -- machines

    def ran(self, machine: str, line: str) -> subprocess.CompletedProcess[str]:
        """Run a shell command on a host over SSH, without checking its exit code."""
        ssh = self.lab.dir.ssh
        argv = ["ssh", "-i", str(ssh / "id_ed25519"), "-o", "BatchMode=yes"]
        argv += ["-o", f"UserKnownHostsFile={ssh / 'known_hosts'}", "-o", "LogLevel=ERROR"]
        argv += ["-o", "StrictHostKeyChecking=yes", "-o", "ConnectTimeout=30"]
        argv += [f"root@{self.lab.machine(machine).address()}", line]
        return subprocess.run(argv, capture_output=True, text=True, check=False)

    def ssh(self, machine: str, *command: str) -> str:
        """Run a command on a host, assert that it succeeds, and return its output.

        A single argument is treated as a shell command line. SSH connection failures are retried.
        """
        line = command[0] if len(command) == 1 else shlex.join(command)
        end = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
        while (
            done := self.ran(machine, line)
        ).returncode == SSH_ERROR_EXIT_CODE and time.monotonic() < end:
            time.sleep(1)
        assert done.returncode == 0, f"{line} on {machine}: {done.stdout}{done.stderr}"
        return done.stdout.strip()

    def api_user(self) -> ApiUser:
        """Return a context manager that fails if a client of the load balancer sees an error."""
        return ApiUser(str(self.lab.spec.network.load_balancer), self.lab.dir.pki)

    def write(self, machine: str, path: str, text: str, mode: str = "644") -> None:
        self.ssh(
            machine,
            f"mkdir -p $(dirname {path}) && printf %s {shlex.quote(text)} >{path} && "
            f"chmod {mode} {path}",
        )

    def since(self, machine: str, unit: str) -> str:
        """Return the start timestamp of the systemd unit's current process."""
        return self.ssh(
            machine, "systemctl", "show", "--value", "-p", "ExecMainStartTimestampMonotonic", unit
        )

    def active(self, machine: str, unit: str) -> str:
        return self.ssh(machine, "systemctl", "show", "--value", "-p", "ActiveState", unit)

    # -- etcd

    def hosts(self) -> list[str]:
        """Return the names of the hosts that run an etcd member."""
        return [m.name for m in self.lab.dir.machines() if m.has_etcd]

    def etcdctl(self, machine: str, *words: str) -> str:
        """Run etcdctl against the host's own member, retrying on failure. Commands must be
        idempotent."""
        line = f". /etc/profile.d/pawl.sh; etcdctl {shlex.join(words)}"
        end = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
        while (done := self.ran(machine, line)).returncode != 0:
            assert time.monotonic() < end, f"{line} on {machine}: {done.stdout}{done.stderr}"
            time.sleep(1)
        return done.stdout.strip()

    def _read_members(self) -> dict[str, dict[str, Any]]:
        """Return the reachable etcd members by host, in the format of `pawl status`.

        This queries only etcd, because a full status takes ten times as long and tests poll
        hundreds of times.
        """

        async def read() -> Any:
            async with open_session(self.lab.dir.config) as session:
                reader = EtcdReader(session.gateway, session.config.etcd_port)
                members, _ = await reader.read(session.inventory.with_role("etcd"))
                return msgspec.to_builtins(members)

        return {m["host"]: m for m in anyio.run(read) if m["version"]}

    def reachable_versions(self) -> dict[str, str]:
        """Return the version of each currently reachable etcd member, by host."""
        return {host: str(m["version"]) for host, m in self._read_members().items()}

    def members(self, down: Collection[str] = ()) -> dict[str, dict[str, Any]]:
        """Wait until all etcd members except those in `down` respond, and return them by host."""
        found: dict[str, dict[str, Any]] = {}

        def read_statuses() -> bool:
            found.clear()
            found.update(self._read_members())
            return set(found) == set(self.hosts()) - set(down)

        eventually(f"all members except {sorted(down)} respond", read_statuses)
        return found

    def etcd_versions(self, down: Collection[str] = ()) -> dict[str, str]:
        """Wait until all etcd members except those in `down` respond; return their versions by
        host."""
        return {host: str(m["version"]) for host, m in self.members(down).items()}

    def leader(self) -> str:
        """Wait until etcd has a leader, and return its host."""
        found: list[str] = []

        def one() -> bool:
            found[:] = [host for host, m in self._read_members().items() if m["leader"]]
            return len(found) == 1

        eventually("etcd has exactly one leader", one)
        return found[0]

    def member_ids(self) -> dict[str, int]:
        """Return each host's etcd member ID as a decimal number, as the JSON gateway expects."""
        listed = json.loads(self.etcdctl("etcd-1", "member", "list", "-w", "json"))
        return {m["name"]: m["ID"] for m in listed["members"]}

    def lead(self, host: str) -> None:
        """Transfer etcd leadership to `host` with `etcdctl move-leader`."""

        def leads() -> bool:
            leader = self.leader()
            if leader != host:
                member = f"{self.member_ids()[host]:x}"
                self.ran(leader, f". /etc/profile.d/pawl.sh; etcdctl move-leader {member}")
            return leader == host

        eventually(f"{host} leads", leads)

    def raise_alarm(self, host: str, alarm: str) -> None:
        """Raise an alarm through the etcd API, as a member does when it exceeds its storage
        quota."""
        pki, member = "/etc/etcd/pki", self.member_ids()[host]
        body = json.dumps({"action": "ACTIVATE", "memberID": str(member), "alarm": alarm})
        command = (
            f"curl -s --cacert {pki}/ca.crt --cert {pki}/member.crt --key {pki}/member.key "
            f"https://127.0.0.1:2379/v3/maintenance/alarm -d {shlex.quote(body)}"
        )
        eventually(f"{alarm} is raised", lambda: alarm in self.ran(host, command).stdout)

    def old_members(self, at_least: int) -> list[str]:
        """Return the hosts whose etcd member still runs OLD.

        The lab is recreated first if fewer than `at_least` members run OLD, or if a failed test
        left a member unreachable.
        """
        versions = self.reachable_versions()
        if len(versions) < len(self.hosts()) or [*versions.values()].count(OLD) < at_least:
            self.etcd_all(OLD)
            versions = self.etcd_versions()
        return sorted(h for h, v in versions.items() if v == OLD)

    def operator_with_plan(self, old: int, **over: Any) -> Pawl:
        """Return a pawl instance with an approved plan to upgrade etcd to NEW.

        At least `old` members still run OLD. `over` is merged into the instance's pawl.yaml.
        """
        self.old_members(old)
        pawl = self.operator(**over)
        pawl.plan("--only", "etcd", "--etcd", NEW)
        return pawl

    def etcd_all(self, version: str) -> None:
        """Ensure that every etcd member runs `version`, recreating the lab if necessary.

        Recreating the lab takes a quarter of the time of a rolling upgrade. Callers must create new
        pawl instances afterward.
        """
        if self.reachable_versions() != dict.fromkeys(self.hosts(), version):
            spec = self.lab.spec
            self.lab.down()
            self.lab.up(msgspec.structs.replace(spec, versions={**spec.versions, "etcd": version}))
            self._made += 1
            self._state = self._directory / f"state-{self._made}"
        assert self.etcd_versions() == dict.fromkeys(self.hosts(), version)


def upgrade_order(pawl: Pawl) -> list[str]:
    """Return the hosts of the most recent plan in upgrade order."""
    return [s["action"]["host"] for s in pawl.steps if "/upgrade/" in s["id"]]


def stop_after_upgrade_of(run: PawlRun, host: str) -> None:
    """Wait until the etcd member on `host` is upgraded, then stop the run at its next safe point.

    The run may also complete before the signal arrives. Other tests cover the later steps.
    """

    def done(event: Event) -> bool:
        return event["event"] == "step-done" and str(event["step"]).endswith(f"/upgrade/{host}")

    run.until(done)
    run.process.send_signal(signal.SIGINT)
    assert run.finish() in (0, 130), run.diagnostics()


def stopped(run: PawlRun, host: str) -> list[str]:
    """Return the targets of the stop effects that the run performed on `host`."""
    return [t for t in run.done("stop") if t.startswith(f"{host}/")]


def start_when_lease_is_free(pawl: Pawl) -> PawlRun:
    """Start a run, retrying until it acquires the Lease.

    If the lock file of a killed pawl process was lost with its disk, that process's Lease must
    expire first.
    """
    end = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
    while True:
        run = PawlRun(pawl, "--no-probe")
        if next(run.events(), None) is not None:
            return run
        assert "is working on this cluster" in run.why(), run.diagnostics()
        assert time.monotonic() < end, run.why()
        time.sleep(1)


class Writer:
    """Writes unique keys to each etcd endpoint in turn during a fault, and records
    acknowledgments."""

    def __init__(self, cluster: Cluster) -> None:
        lab = cluster.lab
        context = ssl.create_default_context(cafile=str(lab.dir.pki / "etcd-ca.crt"))
        pair = (lab.dir.pki / "pawl-etcd-client.crt", lab.dir.pki / "pawl-etcd-client.key")
        context.load_cert_chain(*map(str, pair))
        self._urls = [
            f"https://{lab.machine(m.name).address()}:2379"
            for m in lab.dir.machines()
            if m.has_etcd
        ]
        self._client = httpx2.Client(verify=context, timeout=8)
        self._prefix = f"/faults/{time.monotonic_ns()}/"
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._write, daemon=True)
        self.acknowledged: list[str] = []

    def __enter__(self) -> Writer:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join()

    def has_written(self, count: int) -> None:
        """Wait until etcd has acknowledged `count` more writes."""
        target = len(self.acknowledged) + count
        eventually("etcd accepts writes", lambda: len(self.acknowledged) >= target)

    def _call(self, url: str, path: str, body: Mapping[str, str | bool]) -> Any:
        answer = self._client.post(f"{url}/v3/kv/{path}", json=body)
        answer.raise_for_status()
        return answer.json()

    def _write(self) -> None:
        number = 0
        while not self._over.is_set():
            number += 1
            key = f"{self._prefix}{number:06d}"
            text = b64encode(key.encode()).decode()
            for turn in range(len(self._urls)):
                url = self._urls[(number + turn) % len(self._urls)]
                try:
                    self._call(url, "put", {"key": text, "value": text})
                except httpx2.HTTPError:
                    continue
                self.acknowledged.append(key)
                break
            self._over.wait(0.02)

    def lost(self) -> set[str]:
        """Return the acknowledged keys that are missing from a linearizable read."""
        end = self._prefix[:-1] + chr(ord(self._prefix[-1]) + 1)
        encoded = [b64encode(t.encode()).decode() for t in (self._prefix, end)]
        body: dict[str, str | bool] = {
            "key": encoded[0],
            "range_end": encoded[1],
            "keys_only": True,
        }
        found: list[Any] = []

        def read() -> bool:
            try:
                found[:] = self._call(self._urls[0], "range", body).get("kvs", [])
            except httpx2.HTTPError:
                return False
            return True

        acknowledged = set(self.acknowledged)  # The writer may continue during the read.
        eventually("etcd is read", read)
        return acknowledged - {b64decode(kv["key"]).decode() for kv in found}
