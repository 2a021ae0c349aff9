"""Configure, boot, inspect and stop one lab machine.

A machine is `systemd-nspawn --boot` on overlayfs, in a persistent network namespace and its own
cgroup. Its supervisor is detached from the process that started it. The supervisor is identified by
its PID and start time, and all other processes by the cgroup.
"""

import contextlib
import os
import secrets
import signal
import socket
import subprocess
import time
from importlib import resources
from pathlib import Path

import msgspec

from lab.machines import cgroups, network
from lab.machines.cloudinit import LINK, Files
from lab.monitoring import TARGETS
from lab.probe import NotReady
from lab.spec import LabSpec, Layout, MachineSpec
from lab.store import MachineDir, write
from pawl.core.verify.prober.process import start_time

SSH_TIMEOUT = 300.0
"""Seconds to wait for SSH on a booting machine. One machine usually takes 1 s, and nine in parallel
took 7 s on an idle host."""

SHARES = {"etcd": 4, "control-plane": 4, "load-balancer": 4}
"""CPU weights relative to a worker. In a real cluster the control plane has its own CPUs, so busy
workers must not slow it down."""

_SCRATCH = ("var/lib/containerd", "var/lib/containers", "var/lib/kubelet")
"""Node directories that cannot be on overlayfs."""


class BootFailed(NotReady):
    """A lab machine failed to boot."""


class Runtime(msgspec.Struct, frozen=True, kw_only=True):
    """The supervisor's PID and its start time in clock ticks, which guards against PID reuse."""

    pid: int
    started: int
    image: str


def forget(lab: str, machine: str) -> None:
    """Remove the directories under /run that nspawn leaves behind when it is killed."""
    for parent in ("propagate", "unix-export"):
        with contextlib.suppress(OSError):
            Path(f"/run/systemd/nspawn/{parent}/{lab}.{machine}").rmdir()


def new_identity() -> str:
    return secrets.token_hex(16)


class LabMachine:
    """Handle of one machine of one lab."""

    def __init__(self, lab: LabSpec, directory: MachineDir) -> None:
        self.lab = lab
        self.dir = directory
        self.name = directory.name

    def runtime(self) -> Runtime | None:
        try:
            return msgspec.json.decode(self.dir.runtime_file.read_bytes(), type=Runtime)
        except OSError, msgspec.DecodeError:
            return None

    def supervisor(self) -> int | None:
        """Return the supervisor's PID, or None if it is not running."""
        known = self.runtime()
        if known and start_time(known.pid) == known.started:
            return known.pid
        return None

    def leader(self) -> int | None:
        """Pid, on the host, of the machine's own PID 1."""
        for pid in cgroups.each_pid(self.lab.name, self.name):
            try:
                status = Path(f"/proc/{pid}/status").read_text()
            except OSError:
                continue
            for line in status.splitlines():
                if line.startswith("NSpid:"):
                    inner = line.split()[1:]
                    if len(inner) == 2 and inner[1] == "1":
                        return pid
        return None

    def running(self) -> bool:
        """Return whether both the supervisor and the machine's init process are running."""
        return self.supervisor() is not None and self.leader() is not None

    def address(self) -> str:
        spec = self.dir.read()
        return str(self.lab.network.address(spec.role, spec.slot))

    def write(self, files: Files) -> None:
        """Put the first-boot configuration into the machine's own layer, before it boots."""
        for path, file in files.items():
            target = self.dir.upper / path.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            if file.mode == LINK:
                target.unlink(missing_ok=True)
                target.symlink_to(file.content.decode())
            else:
                write(target, file.content, file.mode)

    def _binds(self, spec: MachineSpec) -> list[str]:
        binds = []
        for path in _SCRATCH if spec.has_kubelet else ():
            source = self.dir.scratch / Path(path).name
            source.mkdir(parents=True, exist_ok=True, mode=0o700)
            binds.append(f"--bind={source}:/{path}")
        if spec.has_etcd:
            disk = self.dir.disks / "etcd"
            disk.mkdir(parents=True, exist_ok=True, mode=0o700)
            binds.append(f"--bind={disk.resolve()}:/var/lib/etcd")
        if spec.has_kubelet:
            binds.append("--bind=/dev/kmsg")
        if spec.role == "monitoring":
            targets = self.dir.path.parents[1] / "targets"
            binds.append(f"--bind-ro={targets}:{TARGETS}")
        return binds

    def attach_new_disk(self, layout: Layout) -> None:
        """Create an etcd data disk and mark it as initialized (see etcd.service).

        kubeadm needs an empty disk, so only the `pawl` layout gets the marker. Call this before
        saving the machine's spec, so that a saved machine always has its disk.
        """
        disk = self.dir.disks / "etcd"
        disk.mkdir(parents=True, exist_ok=True, mode=0o700)
        if layout == "pawl":
            (disk / ".disk").touch()

    def _command(self, image: Path, spec: MachineSpec) -> list[str]:
        """Prepare the machine's network, cgroup and disks, and return its supervisor's command."""
        netns = network.ensure_interface(self.lab.name, self.lab.network, spec)
        procs = cgroups.create(self.lab.name, self.name, SHARES.get(spec.role, 1))
        nspawn = [
            "systemd-nspawn",
            f"--directory={self.dir.mount}",
            "--boot",
            "--quiet",
            "--keep-unit",
            "--register=no",
            "--link-journal=no",
            "--resolv-conf=off",
            "--timezone=off",
            "--console=pipe",
            f"--network-namespace-path={netns}",
            f"--machine={self.lab.name}.{self.name}",
            f"--hostname={self.name}",
            "--capability=all",
            "--system-call-filter=add_key keyctl bpf perf_event_open request_key seccomp",
            *self._binds(spec),
        ]
        script = Path(str(resources.files("lab.machines") / "supervise.sh"))
        # "slave" propagates the host's unmounts, so that one lab never keeps another's mounts busy.
        argv = ["unshare", "--mount", "--propagation", "slave", "sh", str(script)]
        return [*argv, str(image), str(self.dir.path), *map(str, procs), "--", *nspawn]

    def boot(self, image: Path) -> None:
        """Start the supervisor unless the machine runs. Returns when it has forked."""
        if self.running():
            return
        self.kill()
        spec = self.dir.read()
        argv = self._command(image, spec)
        environment = {"PATH": os.environ.get("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")}
        if spec.has_kubelet:
            environment["SYSTEMD_NSPAWN_API_VFS_WRITABLE"] = "yes"
        with self.dir.console.open("ab") as console:
            supervisor = subprocess.Popen(
                argv,
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=subprocess.STDOUT,
                start_new_session=True,
                env=environment,
                cwd="/",
            )
        started = start_time(supervisor.pid)
        if started is None:
            raise BootFailed(f"{self.name} exited immediately: {self.console_tail()}", self.name)
        known = Runtime(pid=supervisor.pid, started=started, image=image.name)
        write(self.dir.runtime_file, msgspec.json.encode(known))

    def console_tail(self) -> str:
        try:
            lines = self.dir.console.read_text(errors="replace").strip().splitlines()
        except OSError:
            return "no console output"
        return " / ".join(lines[-3:]) or "no console output"

    def wait_ssh(self) -> None:
        """Wait for the machine's SSH banner. Raises `BootFailed` on timeout or if the machine
        exits."""
        address, deadline = self.address(), time.monotonic() + SSH_TIMEOUT
        while time.monotonic() < deadline:
            if self.supervisor() is None:
                raise BootFailed(
                    f"{self.name} ended while booting: {self.console_tail()}", self.name
                )
            try:
                with socket.create_connection((address, 22), timeout=1) as connection:
                    connection.settimeout(30)
                    if connection.recv(4) == b"SSH-":
                        return
            except OSError:
                pass
            time.sleep(2 if self.lab.slow_host else 0.1)
        raise BootFailed(
            f"{self.name} ({address}) does not answer on SSH after {SSH_TIMEOUT:.0f} s: "
            f"{self.console_tail()}",
            self.name,
        )

    def _request_shutdown(self) -> bool:
        """Start a clean shutdown, and return whether the machine was running."""
        leader = self.leader()
        if leader is not None:
            # SIGRTMIN+4 starts poweroff.target (systemd(1), "Signals").
            os.kill(leader, signal.SIGRTMIN + 4)
        return leader is not None

    def shutdown(self) -> None:
        """Request a clean shutdown from systemd, then kill the machine after at most 60 seconds."""
        if self._request_shutdown():
            deadline = time.monotonic() + 60
            while cgroups.pids(self.lab.name, self.name) and time.monotonic() < deadline:
                time.sleep(0.1)
        self.kill()

    def kill(self) -> None:
        """Simulate a power loss by sending SIGKILL to every process in the machine's cgroup."""
        cgroups.kill(self.lab.name, self.name)
        cgroups.remove(self.lab.name, self.name)
        self.dir.runtime_file.unlink(missing_ok=True)
        forget(self.lab.name, self.name)
