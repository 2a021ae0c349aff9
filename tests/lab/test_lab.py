"""Creating, repairing and destroying a lab, and replacing and breaking its machines."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import httpx2
import pytest

from lab.cluster import Lab
from lab.machines import cgroups, network
from lab.probe import NotReady, Prober, wait
from lab.roles.load_balancer import NODE_PORTS
from pawl.core.model.errors import Refused
from support.lab.machines import LabMaker, ssh, wait_until_serving

ETCDCTL = (
    "etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/etcd/pki/ca.crt "
    "--cert=/etc/etcd/pki/member.crt --key=/etc/etcd/pki/member.key"
)


def serves(lab: Lab, machine: str) -> None:
    """Wait until the machine serves its role."""
    prober = Prober(lab.spec, lab.pki)
    try:
        spec = lab.machine(machine).dir.read()
        wait(f"{machine} serving", lambda: prober.serves(spec))
    finally:
        prober.close()


def page(url: str) -> dict[str, str]:
    """Return a workload's response once the load balancer has a backend for it."""
    found: list[dict[str, str]] = []

    def responded() -> bool:
        try:
            found.append(httpx2.get(url, timeout=30).raise_for_status().json())
        except (httpx2.HTTPError, ValueError) as error:
            raise NotReady(str(error)) from error
        return True

    wait(f"an answer at {url}", responded)
    return found[0]


def traces(name: str) -> list[str]:
    """Return the resources on this host that still belong to the lab."""
    found = [f"namespace {n}" for n in network.netns_of(name)]
    found += [f"process {pid}" for pid in cgroups.pids(name)]
    found += [str(g) for h in cgroups.hierarchies() if (g := h / "pawl" / name).exists()]
    found += [str(p) for p in Path("/dev/shm").glob(f"pawl-lab-{name}-*")]
    alias = f"pawl-lab:{name}"
    if alias in subprocess.run(["ip", "link"], capture_output=True, text=True, check=True).stdout:
        found.append("a bridge")
    for process in Path("/proc").glob("[0-9]*"):
        try:
            if f"/{name}/" in (process / "mountinfo").read_text():
                found.append(f"a mount in process {process.name}")
        except OSError:
            continue
    return found


def test_every_machine_and_workload_serves(small_lab: Lab) -> None:
    wait_until_serving(small_lab)
    for port in NODE_PORTS.values():
        assert page(f"http://{small_lab.spec.network.load_balancer}:{port}/")["pod"]


def test_machine_cannot_see_the_lab_keys_or_the_host_home_directory(small_lab: Lab) -> None:
    assert ssh(small_lab, "worker-1", "find", "/root", "-type", "f") == ""
    # Ignore the lock, guard and epoch files that other tests have created.
    own = "! -name lock ! -name 'guard-*' ! -name '*.epoch'"
    assert ssh(small_lab, "worker-1", "find /var/lib/pawl -type f", own) == ""
    modes = ssh(small_lab, "cp-1", "stat", "-c", "%a", "/etc/kubernetes/pki/ca.key")
    assert modes == "600"


def test_replaced_machine_keeps_its_disk_and_address(small_lab: Lab) -> None:
    before = small_lab.machine("etcd-1")
    old_identity, old_address = before.dir.read().identity, before.address()
    member = ssh(small_lab, "etcd-1", *ETCDCTL.split(), "member", "list")
    ssh(small_lab, "etcd-1", *ETCDCTL.split(), "put", "kept", "yes")
    ssh(small_lab, "etcd-1", "touch", "/etc/only-on-the-old-machine")

    small_lab.replace("etcd-1")
    serves(small_lab, "etcd-1")

    after = small_lab.machine("etcd-1")
    assert after.address() == old_address
    assert ssh(small_lab, "etcd-1", "cat", "/etc/machine-id") == after.dir.read().identity
    assert after.dir.read().identity != old_identity
    assert ssh(small_lab, "etcd-1", *ETCDCTL.split(), "member", "list") == member
    assert ssh(small_lab, "etcd-1", *ETCDCTL.split(), "get", "kept") == "kept\nyes"
    assert ssh(small_lab, "etcd-1", "ls", "/etc/only-on-the-old-machine", check=False) == ""


def test_etcd_never_starts_on_a_blank_disk(small_lab: Lab) -> None:
    small_lab.add("etcd-blank", "etcd")
    try:
        small_lab.replace("etcd-blank", blank_disk=True)
        state = ssh(small_lab, "etcd-blank", "systemctl", "show", "etcd", "-p", "AssertResult")
        assert state == "AssertResult=no"
        assert ssh(small_lab, "etcd-blank", "ls", "-A", "/var/lib/etcd") == ""
    finally:
        small_lab.remove("etcd-blank")


def test_machine_recovers_from_a_reboot(small_lab: Lab) -> None:
    identity = small_lab.machine("etcd-1").dir.read().identity
    leader = small_lab.machine("etcd-1").leader()
    boot_id = ssh(small_lab, "etcd-1", "cat", "/proc/sys/kernel/random/boot_id")
    ssh(small_lab, "etcd-1", "systemctl", "reboot", check=False)
    machine = small_lab.machine("etcd-1")
    wait("another PID 1", lambda: machine.leader() not in (None, leader))
    machine.wait_ssh()
    serves(small_lab, "etcd-1")
    assert machine.dir.read().identity == identity
    assert ssh(small_lab, "etcd-1", "cat", "/proc/sys/kernel/random/boot_id") != boot_id


def test_up_repairs_a_powered_off_machine(small_lab: Lab) -> None:
    small_lab.power_off("worker-1")
    assert not cgroups.pids(small_lab.name, "worker-1")
    off = {m.name for m in small_lab.status() if not m.running}
    assert off == {"worker-1"}
    small_lab.up()
    wait_until_serving(small_lab)


@pytest.mark.parametrize("victim", ["supervisor", "nspawn"])
def test_up_repairs_a_partly_killed_machine(small_lab: Lab, victim: str) -> None:
    machine = small_lab.machine("cp-1")
    supervisor, leader = machine.supervisor(), machine.leader()
    assert supervisor is not None
    assert leader is not None
    pid = supervisor
    if victim == "nspawn":
        pid = int(Path(f"/proc/{leader}/stat").read_text().rpartition(") ")[2].split()[1])
    os.kill(pid, signal.SIGKILL)
    wait("the death seen", lambda: not machine.running())
    small_lab.up()
    assert machine.running()
    wait_until_serving(small_lab)


def test_unknown_machine_name_is_rejected(small_lab: Lab) -> None:
    with pytest.raises(Refused, match="has no machine 'missing'"):
        small_lab.machine("missing")


def test_interrupted_up_is_repaired_and_down_leaves_nothing(lab_maker: LabMaker) -> None:
    lab = lab_maker("cut", start=False)
    command = [sys.executable, "-m", "lab", "up", "--name", lab.name, "--workers", "0"]
    command += ["--control-planes", "1", "--etcd-members", "1"]
    for moment in ("before the first machine", "while booting"):
        up = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        enough = 0 if moment == "before the first machine" else 3
        while up.poll() is None and len(cgroups.pids(lab.name)) < enough:
            time.sleep(0.02)
        while up.poll() is None and not lab.dir.exists():
            time.sleep(0.02)
        up.kill()
        up.wait()

    def is_up() -> bool:
        try:
            lab.up()
        except Refused as refused:  # A child of the killed process still holds the lock.
            raise NotReady(str(refused)) from refused
        return True

    wait("the lab to start", is_up)
    wait_until_serving(lab)

    # Kill all supervisors at once, which leaves the machines running as orphans.
    for spec in lab.dir.machines():
        machine = lab.machine(spec.name)
        leader = machine.leader()
        nspawn = int(Path(f"/proc/{leader}/stat").read_text().rpartition(") ")[2].split()[1])
        for pid in (machine.supervisor(), nspawn):
            assert pid is not None
            os.kill(pid, signal.SIGKILL)
    assert traces(lab.name)
    lab.down()

    def is_clean() -> bool:
        if left := traces(lab.name):  # The kernel releases resources asynchronously.
            raise NotReady(", ".join(left))
        return True

    wait("nothing to be left", is_clean, 60)
    assert not lab.dir.path.exists()
    lab.down()  # Idempotent.
