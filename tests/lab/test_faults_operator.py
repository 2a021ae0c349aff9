"""Faults on the runner: configuration, artifacts, the journal, clocks and concurrent runs.

Each fault must end in a safe state with a clear message, because the next test uses the same
cluster. Most tests upgrade one old member, so they are ordered to minimize resets.
"""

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

from lab.artifacts import FETCH
from pawl.cli.exit_codes import BUSY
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
ETCD_UPGRADE = ("--only", "etcd", "--etcd", NEW)


def start_times(cluster: Cluster) -> dict[str, str]:
    """Return the start time of each member's process, which changes only on a restart."""
    return {m: cluster.since(m, "etcd") for m in MEMBERS}


def test_all_configuration_errors_are_reported_together(
    etcd_cluster: Cluster, tmp_path: Path
) -> None:
    before = start_times(etcd_cluster)
    data = yaml.safe_load(etcd_cluster.lab.dir.config.read_text())
    data["ssh"]["prot"] = 22
    data["ssh"]["key"] = str(tmp_path / "no-such-key")
    data["api"]["endpoint"] = data["api"]["endpoint"].replace("https", "http")
    data["hosts"][1]["address"] = data["hosts"][0]["address"]
    data["policy"]["reboot"] = "sometimes"
    path = tmp_path / "pawl.yaml"
    path.write_text(yaml.safe_dump(data))
    for command in (("run",), ("plan", "--etcd", "3.6"), ("status",)):
        argv = Pawl(etcd_cluster.lab, path).argv(*command)
        done = subprocess.run(argv, capture_output=True, text=True, check=False)
        assert done.returncode == 4
        for sentence in (
            "ssh.prot: unknown key; did you mean `port`?",
            "no-such-key",
            "is not https; pawl requires TLS for the API",
            "have the same address",
            "policy.reboot:",
        ):
            assert sentence in done.stderr, f"{sentence!r} not in\n{done.stderr}"
    assert start_times(etcd_cluster) == before


def test_checksum_mismatch_of_one_binary_installs_nothing(
    etcd_cluster: Cluster, tmp_path: Path
) -> None:
    cluster = etcd_cluster
    cluster.etcd_all(OLD)  # Make sure that no member runs the release that is removed below.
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
    before = start_times(cluster)
    planned = pawl.when_healthy("plan", *ETCD_UPGRADE)
    assert planned.returncode == 4, "it must fail before the approval"
    assert "etcdutl has SHA-256" in planned.stderr
    assert "No files were imported" in planned.stderr
    for member in MEMBERS:
        assert NEW not in cluster.ssh(member, "ls -A /opt/pawl/etcd")
    assert start_times(cluster) == before


def test_second_concurrent_run_is_rejected_on_any_runner(etcd_cluster: Cluster) -> None:
    first = etcd_cluster.operator_with_plan(1)
    run = PawlRun(first, hold=["before snapshot"])
    run.until_held()
    concurrent = PawlRun(first, "--no-probe")
    assert concurrent.finish() == BUSY
    assert "is running for this cluster" in concurrent.why()
    elsewhere = etcd_cluster.elsewhere()
    elsewhere.plan(*ETCD_UPGRADE)
    before = start_times(etcd_cluster)
    assert "is working on this cluster" in elsewhere.run(ok=(BUSY,))
    run.kill()
    assert run.done("snapshot", "stop", "switch", "start") == []
    assert start_times(etcd_cluster) == before
    first("runs", "abort")  # releases the Lease for the next test


def test_upgrade_works_with_a_root_login(etcd_cluster: Cluster) -> None:
    """All other lab tests log in as a user with sudo."""
    data = yaml.safe_load(etcd_cluster.lab.dir.config.read_text())
    assert data["ssh"]["user"] != "root"
    etcd_cluster.operator_with_plan(1, ssh={"user": "root"}).run()
    assert set(etcd_cluster.etcd_versions().values()) == {NEW}


@contextlib.contextmanager
def disk(kind: str, directory: Path) -> Iterator[tuple[Path, Callable[[], None]]]:
    """Mount a new file system at `directory`, and yield its path and a function that repairs it."""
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
            # A lab machine that started since may keep the old file system mounted read-only in its
            # own namespace, so copy the blocks to a new image.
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


def break_disk(kind: str, directory: Path) -> None:
    """Fill the file system or make it read-only."""
    if kind == "full":
        with contextlib.suppress(OSError), (directory / "filler").open("wb", buffering=0) as filler:
            while True:
                filler.write(bytes(4096))
        return
    # A metadata error makes ext4 remount itself read-only, even for open files.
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
def test_run_recovers_from_a_journal_disk_failure(
    etcd_cluster: Cluster, tmp_path: Path, kind: str, sentence: str
) -> None:
    """The disk fails while a member is stopped. pawl restarts the member, and resumes the run once
    the disk is repaired."""
    cluster = etcd_cluster
    cluster.old_members(1)
    with disk(kind, tmp_path / "disk") as (where, fix):
        pawl = cluster.operator_with_plan(1, state=where / "state")
        host = upgrade_order(pawl)[0]
        run = PawlRun(pawl, hold=[f"after stop {host}/"])
        run.until_held()
        break_disk(kind, where)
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
        assert run.done("recover") == []
    assert cluster.etcd_versions()[host] == NEW


def test_suspended_runner_is_fenced_after_a_takeover(etcd_cluster: Cluster) -> None:
    """The runner gets SIGSTOP just before it stops a member, and SIGCONT after another runner has
    completed the upgrade."""
    cluster = etcd_cluster
    suspended, before = cluster.operator_with_plan(1), start_times(cluster)
    run = PawlRun(suspended, hold=["before stop etcd-"])
    held = run.until_held()
    run.process.send_signal(signal.SIGSTOP)
    slept = time.monotonic()
    assert start_times(cluster) == before, "nothing is stopped yet"

    other = cluster.elsewhere()
    other.plan(*ETCD_UPGRADE)
    eventually("the Lease expires", lambda: "is working on" not in other.run(ok=(0, BUSY)))
    assert set(cluster.etcd_versions().values()) == {NEW}
    time.sleep(max(0.0, slept + 60 - time.monotonic()))

    before, done = start_times(cluster), len(run.done("stop", "switch", "start"))
    epochs = {m: cluster.ssh(m, "cat /var/lib/pawl/*.epoch") for m in MEMBERS}
    run.process.send_signal(signal.SIGCONT)
    run.go()
    assert run.finish() == BUSY, run.diagnostics()
    # The message depends on whether the runner contacts the host or the Lease first.
    fenced = r"a newer pawl process has taken over this cluster|[Tt]his process must stop"
    assert re.search(fenced, run.why()), (held, run.why())
    assert len(run.done("stop", "switch", "start")) == done
    assert start_times(cluster) == before
    assert {m: cluster.ssh(m, "cat /var/lib/pawl/*.epoch") for m in MEMBERS} == epochs


def test_deleted_journal_fails_the_run_and_restarts_the_member(
    etcd_cluster: Cluster, tmp_path: Path
) -> None:
    """The journal is deleted while a member is stopped. The next run needs a new plan."""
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
    pawl.plan(*ETCD_UPGRADE)
    assert upgrade_order(pawl)[0] == host
    run = start_when_lease_is_free(pawl)
    stop_after_upgrade_of(run, host)
    assert run.done("recover") == []
    assert stopped(run, host) == [f"{host}/etcd"]
    assert cluster.etcd_versions()[host] == NEW


def test_modified_binary_of_the_same_version_never_runs(etcd_cluster: Cluster) -> None:
    """The binary is in the version's directory, reports the right version and would work."""
    cluster = etcd_cluster
    run = PawlRun(cluster.operator_with_plan(1), hold=["before snapshot"])
    run.until_held()  # The release is now staged on all members.
    run.kill()
    host = cluster.old_members(1)[-1]
    cluster.ssh(host, f"printf more >>/opt/pawl/etcd/{NEW}/etcd")
    cluster.operator_with_plan(1).run()
    assert set(cluster.etcd_versions().values()) == {NEW}
    assert len({cluster.ssh(m, "sha256sum </proc/$(pidof etcd)/exe") for m in MEMBERS}) == 1


def test_plan_rejects_a_host_whose_clock_is_an_hour_off(etcd_cluster: Cluster) -> None:
    """The lab machines share one kernel clock, so the test replaces the host's `date` command."""
    cluster = etcd_cluster
    fake = "/usr/local/bin/date"  # On every user's PATH.
    script = "#!/bin/sh\nexec /usr/bin/date -d '+3600 seconds' \"$@\"\n"
    cluster.write("etcd-2", fake, script, "755")
    try:
        refused = cluster.operator().when_healthy("plan", *ETCD_UPGRADE)
        assert refused.returncode == 2, refused.stderr
        match = re.search(
            r"PAWL-H005 host etcd-2: has a clock offset of \+(\d+\.\d) s \(limit 1\.0 s\)\.",
            refused.stderr,
        )
        assert match, refused.stderr
        # The offset is accurate to within the round-trip time.
        assert float(match[1]) == pytest.approx(3600, abs=30)
        assert "Set up time synchronization" in refused.stderr
    finally:
        cluster.ssh("etcd-2", f"rm {fake}")


def test_runner_clock_jumps_forward_and_back_during_an_upgrade(
    etcd_cluster: Cluster,
) -> None:
    """Only the runner's clock changes. The hosts' clocks stay correct."""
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
    assert max(stamps) - min(stamps) > 7000, "the clock jumped"
    assert cluster.etcd_versions()[host] == NEW
