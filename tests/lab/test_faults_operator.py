"""Faults of pawl's own side: its configuration, artefacts, journal, clock, twins. On real machines.

Each ends safe, with the sentence that explains it, and the same cluster is used by the next. They
stand in an order in which few members must be rolled: most tests need one that is old, and swap it.
"""

from __future__ import annotations

import contextlib
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import yaml

from pawl.cli.exit_codes import BUSY
from pawl.lab.versions import FETCH
from support.lab.fault_injection import (
    NEW,
    OLD,
    Cluster,
    eventually,
    start_when_lease_is_free,
    stop_after_upgrade_of,
    stopped,
    upgrade_order,
    write_checksums,
)
from support.lab.pawl_process import Pawl, PawlRun

MEMBERS = ("etcd-1", "etcd-2", "etcd-3")
WAY_THERE = ("--only", "etcd", "--etcd", NEW)


def started(cluster: Cluster) -> dict[str, str]:
    """When each member's process began: the same as long as nobody restarts it."""
    return {m: cluster.since(m, "etcd") for m in MEMBERS}


def test_five_errors_in_the_configuration_are_told_at_once(
    etcd_cluster: Cluster, tmp_path: Path
) -> None:
    before = started(etcd_cluster)
    data = yaml.safe_load(etcd_cluster.lab.dir.config.read_text())
    data["ssh"]["prot"] = 22
    data["ssh"]["key"] = str(tmp_path / "no-such-key")
    data["api"]["endpoint"] = data["api"]["endpoint"].replace("https", "http")
    data["hosts"][1]["address"] = data["hosts"][0]["address"]
    data["policy"]["attempts"] = 0
    path = tmp_path / "pawl.yaml"
    path.write_text(yaml.safe_dump(data))
    for command in (("run",), ("plan", "--etcd", "3.6"), ("status",)):
        argv = Pawl(path).argv(*command)
        done = subprocess.run(argv, capture_output=True, text=True, check=False)
        assert done.returncode == 4
        for sentence in (
            "ssh.prot: unknown key; did you mean `port`?",
            "no-such-key",
            "is not https; pawl requires TLS for the API",
            "have the same address",
            "policy.attempts:",
        ):
            assert sentence in done.stderr, f"{sentence!r} not in\n{done.stderr}"
    assert started(etcd_cluster) == before


def test_a_wrong_checksum_of_one_binary_installs_nothing(
    etcd_cluster: Cluster, tmp_path: Path
) -> None:
    cluster = etcd_cluster
    cluster.etcd_all(OLD)  # whatever ran before: what is in use must not be taken away
    for member in MEMBERS:
        cluster.ssh(member, f"rm -rf /opt/pawl/etcd/{NEW}")
    local = tmp_path / "etcd" / NEW
    fetch = [sys.executable, "-m", "pawl", *FETCH, "etcd", NEW, "--into", str(local)]
    subprocess.run(fetch, check=True, capture_output=True)
    write_checksums(local)
    broken = local / "etcdutl"
    data = bytearray(broken.read_bytes())
    data[len(data) // 2] ^= 1
    broken.unlink()
    broken.write_bytes(data)
    broken.chmod(0o755)
    pawl = cluster.operator(artifacts={"local": str(tmp_path), "sources": ["local"]})
    before = started(cluster)
    planned = pawl.ended("plan", *WAY_THERE)
    assert planned.returncode == 4, "before anybody is asked for an approval"
    assert "etcdutl has SHA-256" in planned.stderr
    assert "No files were imported" in planned.stderr
    for member in MEMBERS:
        assert NEW not in cluster.ssh(member, "ls -A /opt/pawl/etcd")
    assert started(cluster) == before


def test_of_two_pawls_at_once_one_is_refused_wherever_it_runs(etcd_cluster: Cluster) -> None:
    first = etcd_cluster.operator_with_plan(1)
    run = PawlRun(first, hold=["before snapshot"])
    run.until_held()
    twin = PawlRun(first, "--no-probe")
    assert twin.finish() == BUSY
    assert "is running for this cluster" in twin.why()
    elsewhere = etcd_cluster.elsewhere()
    elsewhere.plan(*WAY_THERE)
    before = started(etcd_cluster)
    assert "is working on this cluster" in elsewhere.run(ok=(BUSY,))
    run.kill()
    assert run.done("snapshot", "stop", "switch", "start") == []
    assert started(etcd_cluster) == before


def test_root_may_log_in_as_well(etcd_cluster: Cluster) -> None:
    """All other tests of the lab log in as a user with sudo."""
    data = yaml.safe_load(etcd_cluster.lab.dir.config.read_text())
    assert data["ssh"]["user"] != "root"
    etcd_cluster.operator_with_plan(1, ssh={"user": "root"}).run()
    assert set(etcd_cluster.etcd_versions().values()) == {NEW}


@contextlib.contextmanager
def disk(kind: str, directory: Path) -> Iterator[tuple[Path, Callable[[], None]]]:
    """A file system of its own at `directory`: (where it is, how to fix it after the fault)."""
    image = directory.with_suffix(".image")
    directory.mkdir()

    def mount() -> None:
        if kind == "full":
            command = ["mount", "-t", "tmpfs", "-o", "size=1M,mode=700", "tmpfs"]
        else:
            command = ["mount", "-o", "loop,errors=remount-ro", str(image)]
        subprocess.run([*command, str(directory)], check=True)

    def unmount() -> None:
        subprocess.run(["umount", str(directory)], check=True)

    def fix() -> None:
        if kind == "full":
            (directory / "filler").unlink()
        else:
            # A machine that was raised meanwhile may hold the old file system in its own namespace,
            # where it stays read-only: so its blocks go to another disk.
            unmount()
            shutil.copyfile(image.rename(image.with_suffix(".broken")), image)
            subprocess.run(["e2fsck", "-fy", str(image)], check=False, capture_output=True)
            mount()

    if kind == "read-only":
        with image.open("wb") as blank:
            blank.truncate(24 * 1024 * 1024)
        subprocess.run(["mkfs.ext4", "-q", str(image)], check=True)
    mount()
    try:
        yield directory, fix
    finally:
        unmount()


def fail(kind: str, directory: Path) -> None:
    """Make the disk fail as disks do."""
    if kind == "full":
        with contextlib.suppress(OSError), (directory / "filler").open("wb", buffering=0) as filler:
            while True:
                filler.write(bytes(4096))
        return
    # An error in its metadata makes ext4 read-only under everybody who writes.
    argv = ["findmnt", "-no", "SOURCE", str(directory)]
    device = subprocess.run(argv, check=True, capture_output=True, text=True).stdout.strip()
    Path("/sys/fs/ext4", Path(device).name, "trigger_fs_error").write_text("test")


@pytest.mark.parametrize(
    ("kind", "sentence"),
    [
        ("full", "cannot be written: the disk is full. Free some space and run again."),
        ("read-only", "cannot be written: its disk has an I/O error, or was remounted read-only"),
    ],
    ids=["full", "read-only"],
)
def test_the_disk_of_the_journal_is(
    etcd_cluster: Cluster, tmp_path: Path, kind: str, sentence: str
) -> None:
    """While a member is stopped: pawl starts it again, and goes on once the disk is fixed."""
    cluster = etcd_cluster
    cluster.old_members(1)
    with disk(kind, tmp_path / "disk") as (where, fix):
        pawl = cluster.operator_with_plan(1, state=where / "state")
        host = upgrade_order(pawl)[0]
        run = PawlRun(pawl, hold=[f"after stop {host}/"])
        run.until_held()
        fail(kind, where)
        run.go()
        assert run.finish() == 4, run.diagnostics()
        assert sentence in run.why(), run.why()
        assert "The cluster is not affected" in run.why()
        assert run.done("switch") == []
        assert f"etcd on {host} was left out of service by this run, and runs" in run.why()
        assert cluster.active(host, "etcd") == "active"
        again = PawlRun(pawl, "--no-probe")
        assert again.finish() == 4, again.diagnostics()
        assert "The cluster is not affected" in again.why() or "lock file" in again.why()
        fix()
        run = start_when_lease_is_free(pawl)
        stop_after_upgrade_of(run, host)
        assert run.done("revive") == []
    assert cluster.etcd_versions()[host] == NEW


def test_a_pawl_that_slept_for_a_minute_does_nothing_more(etcd_cluster: Cluster) -> None:
    """SIGSTOP right before it stops a member; another takes over and lands; then SIGCONT."""
    cluster = etcd_cluster
    sleeper, before = cluster.operator_with_plan(1), started(cluster)
    run = PawlRun(sleeper, hold=["before stop etcd-"])
    held = run.until_held()
    run.process.send_signal(signal.SIGSTOP)
    slept = time.monotonic()
    assert started(cluster) == before, "nothing is stopped yet"

    other = cluster.elsewhere()
    other.plan(*WAY_THERE)
    eventually("the Lease expires", lambda: "is working on" not in other.run(ok=(0, 2)))
    assert set(cluster.etcd_versions().values()) == {NEW}
    time.sleep(max(0.0, slept + 60 - time.monotonic()))

    before, done = started(cluster), len(run.done("stop", "switch", "start"))
    epochs = {m: cluster.ssh(m, "cat /var/lib/pawl/*.epoch") for m in MEMBERS}
    run.process.send_signal(signal.SIGCONT)
    run.go()
    assert run.finish() == BUSY, run.diagnostics()
    # It is told by whom it asks first: the host, or the Lease.
    fenced = r"a newer pawl process has taken over this cluster|[Tt]his process must stop"
    assert re.search(fenced, run.why()), (held, run.why())
    assert len(run.done("stop", "switch", "start")) == done
    assert started(cluster) == before
    assert {m: cluster.ssh(m, "cat /var/lib/pawl/*.epoch") for m in MEMBERS} == epochs


def test_the_journal_is_deleted(etcd_cluster: Cluster, tmp_path: Path) -> None:
    """While a member is stopped: it is started as it was; whoever comes next makes a new plan."""
    cluster = etcd_cluster
    pawl = cluster.operator_with_plan(1, state=tmp_path / "state")
    host = upgrade_order(pawl)[0]
    run = PawlRun(pawl, hold=[f"after stop {host}/"])
    run.until_held()
    for file in (tmp_path / "state").glob("journal.db*"):
        file.unlink()
    run.go()
    assert run.finish() == 4, run.diagnostics()
    assert "was deleted or replaced while in use. Restart pawl" in run.why()
    assert "The cluster is not affected" in run.why()
    assert cluster.active(host, "etcd") == "active"
    pawl.digest = ""
    assert "nothing to run: no run is unfinished and no new plan is approved" in pawl.run(ok=(4,))
    pawl.plan(*WAY_THERE)
    assert upgrade_order(pawl)[0] == host
    run = start_when_lease_is_free(pawl)
    stop_after_upgrade_of(run, host)
    assert run.done("revive") == []
    assert stopped(run, host) == [f"{host}/etcd"]
    assert cluster.etcd_versions()[host] == NEW


def test_another_program_of_the_same_version_never_runs(etcd_cluster: Cluster) -> None:
    """It lies in the version's directory, says the right version, and would work."""
    cluster = etcd_cluster
    run = PawlRun(cluster.operator_with_plan(1), hold=["before snapshot"])
    run.until_held()  # the release lies on all members by now
    run.kill()
    host = cluster.old_members(1)[-1]
    cluster.ssh(host, f"printf more >>/opt/pawl/etcd/{NEW}/etcd")
    cluster.operator_with_plan(1).run()
    assert set(cluster.etcd_versions().values()) == {NEW}
    assert len({cluster.ssh(m, "sha256sum </proc/$(pidof etcd)/exe") for m in MEMBERS}) == 1


def test_a_host_that_tells_a_clock_an_hour_off_is_refused(etcd_cluster: Cluster) -> None:
    """The machines share this kernel's clock, so the host's `date` is made to tell another."""
    cluster = etcd_cluster
    fake = "/usr/local/bin/date"  # stands in the path of every user
    script = "#!/bin/sh\nexec /usr/bin/date -d '+3600 seconds' \"$@\"\n"
    cluster.write("etcd-2", fake, script, "755")
    try:
        refused = cluster.operator().retry_until(lambda d: d.returncode == 2, "plan", *WAY_THERE)
        told = re.search(
            r"PAWL-H005 host etcd-2: has a clock offset of \+(\d+\.\d) s \(limit 1\.0 s\)\.",
            refused.stderr,
        )
        assert told, refused.stderr
        # Exact to half of what the answer took.
        assert float(told[1]) == pytest.approx(3600, abs=30)
        assert "Set up time synchronization" in refused.stderr
    finally:
        cluster.ssh("etcd-2", f"rm {fake}")


def test_pawls_own_clock_jumps_forth_and_back_in_the_middle_of_a_swap(
    etcd_cluster: Cluster,
) -> None:
    """The machines' clocks stay; it is the operator's that is set."""
    cluster = etcd_cluster
    pawl = cluster.operator_with_plan(1)
    host = upgrade_order(pawl)[0]
    run = PawlRun(pawl, hold=[f"before stop {host}/", f"after switch {host}/"])
    run.until_held()
    run.go("clock 3600")
    run.go()
    run.until_held()
    run.go("clock -7200")
    run.go()
    stop_after_upgrade_of(run, host)
    stamps = [e["at"] for e in run.seen if "at" in e]
    assert max(stamps) - min(stamps) > 7000, "the clock was set"
    assert cluster.etcd_versions()[host] == NEW
