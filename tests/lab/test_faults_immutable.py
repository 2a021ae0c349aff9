"""Faults during the replacement of machines in Auto Scaling groups and Terraform, without SSH.

The tests share one lab, and each leaves it healthy and on the old Kubernetes release.
"""

import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from pawl.cli.exit_codes import BUSY
from support.lab.fault_injection import Cluster, Writer, eventually
from support.lab.immutable import NEW, NEW_ETCD, OLD, OLD_ETCD, ImmutableCluster
from support.lab.journal_checks import may_fail
from support.lab.machines import LabMaker
from support.lab.pawl_process import Pawl, PawlRun

pytestmark = pytest.mark.conda
SHORT_BOOT = {"timeouts": {"machine_ready": 30}}
WORKERS = ("--to", OLD, "--only", "nodes")


@pytest.fixture
def aws(reused_lab: LabMaker, monkeypatch: pytest.MonkeyPatch) -> Iterator[ImmutableCluster]:
    """Yield the cluster, and check afterward that it is healthy and its settings are restored."""
    sizes = {"control_planes": 2, "etcd_members": 3, "workers": 1}
    aws = ImmutableCluster(
        reused_lab("aws", layout="immutable", kubernetes=OLD, etcd=OLD_ETCD, **sizes)
    )
    for name, value in aws.account.environment.items():
        monkeypatch.setenv(name, value)
    settings = aws.group_settings()
    yield aws
    aws.assert_settled(OLD)
    assert aws.group_settings() == settings


def publish_new_image(aws: ImmutableCluster, group: str) -> list[str]:
    """Publish a template with a new OS image and the old release, and return the command.

    The command ignores the version that pawl passes to it.
    """
    image = f"ami-{time.time_ns():017x}"
    command = [str(aws.account.module / "publish"), group, "{version}"]
    command += [f"-var=image={image}", f"-var=kubernetes_version={OLD}"]
    subprocess.run(command, check=True, capture_output=True)
    return command


def set_publish_command(pawl: Pawl, role: str, command: list[str]) -> None:
    settings = yaml.safe_load(pawl.config.read_text())
    group = next(group for group in settings["groups"] if group["role"] == role)
    group["publish"] = command
    pawl.config.write_text(yaml.safe_dump(settings))
    pawl("check", "waive", "PAWL-G032", f"group {group['name']}", "--reason", "it has a target")


def test_template_that_does_not_boot_stops_at_the_canary(
    aws: ImmutableCluster, tmp_path: Path
) -> None:
    """The boot configuration in S3 no longer matches the hash in the user data."""
    nodes = set(aws.nodes())
    pawl = aws.initialized_pawl(tmp_path, policy=SHORT_BOOT)
    pawl.plan("--to", NEW, "--only", "control-plane")
    may_fail("/replace/")
    with Cluster(aws.lab, tmp_path).api_user():
        run = PawlRun(pawl, hold=["before surge"])
        run.until_held()
        name = aws.lab.name
        aws.account.client("s3").put_object(Bucket=f"{name}-boot", Key=f"{name}-api.json", Body="")
        run.go()
        assert run.finish() == 4, run.diagnostics()
        assert "pawl reverted the surge, and the old machines keep serving." in run.why()
        assert "Fix the template, then run `pawl run`." in run.why()
        assert f"pawl has published the template for {OLD} again" in run.why()
        aws.assert_settled(OLD)
        aws.account.tofu("plan", "-detailed-exitcode", "-target=module.api")
        pawl("rollback", "--yes", "--no-probe")
    assert set(aws.nodes()) == nodes
    aws.account.tofu("plan", "-detailed-exitcode", "-target=module.api")


def test_template_with_the_wrong_version_stops_at_the_canary(
    aws: ImmutableCluster, tmp_path: Path
) -> None:
    nodes = set(aws.nodes())
    pawl = aws.initialized_pawl(tmp_path)
    set_publish_command(pawl, "control-plane", publish_new_image(aws, "api"))
    pawl("check", "waive", "PAWL-G011", "group *", "--reason", "only the image has changed")
    pawl.plan("--to", NEW, "--only", "control-plane")
    may_fail("/replace/")
    with Cluster(aws.lab, tmp_path).api_user():
        why = pawl.run(ok=(4,))
        assert f"runs {OLD}, not {NEW}" in why
        assert "Fix the template, then run `pawl run`." in why
        aws.assert_settled(OLD)
    assert set(aws.nodes()) == nodes
    pawl("runs", "abort")


def test_template_change_during_the_run_keeps_the_old_machine(
    aws: ImmutableCluster, tmp_path: Path
) -> None:
    """The group refers to `$Latest`, so the change is not visible in the group itself."""
    nodes = set(aws.nodes())
    pawl = aws.initialized_pawl(tmp_path)
    set_publish_command(pawl, "worker", publish_new_image(aws, "web"))
    pawl.plan(*WORKERS)
    may_fail("/replace/")
    run = PawlRun(pawl, hold=["before surge"])
    run.until_held()
    publish_new_image(aws, "web")
    run.go()
    assert run.finish() == 4, run.diagnostics()
    assert "changed from revision" in run.why()
    assert "run `pawl runs abort` and create a new plan" in run.why()
    pawl("runs", "abort")
    assert set(aws.nodes()) == nodes


def test_suspended_runner_changes_nothing_after_a_takeover(
    aws: ImmutableCluster, tmp_path: Path
) -> None:
    """The runner is suspended just before a termination, while it rolls out a new OS image."""
    command = publish_new_image(aws, "web")
    suspended, other = (aws.initialized_pawl(tmp_path / name) for name in ("first", "second"))
    for pawl in (suspended, other):
        set_publish_command(pawl, "worker", command)
    suspended.plan(*WORKERS)
    run = PawlRun(suspended, hold=["before retire-machine"])
    old = run.until_held()["target"]
    run.process.send_signal(signal.SIGSTOP)
    expected = aws.instances().keys() - {old}

    # `Pawl.plan` would wait for the drained node to serve traffic.
    other.digest = other.json("plan", *WORKERS)["digest"]
    other("approve", other.digest)
    eventually("the Lease expires", lambda: "is working on" not in other.run(ok=(0, BUSY)))
    aws.assert_settled(OLD)
    assert aws.instances().keys() == expected

    run.process.send_signal(signal.SIGCONT)
    run.go()
    assert run.finish() == BUSY, run.diagnostics()
    aws.assert_settled(OLD)
    assert aws.instances().keys() == expected


@pytest.mark.irreversible
def test_empty_etcd_disk_stops_the_run_and_quorum_holds(
    aws: ImmutableCluster, tmp_path: Path
) -> None:
    cluster = Cluster(aws.lab, tmp_path)
    member_ids = cluster.member_ids()
    pawl = aws.initialized_pawl(tmp_path, policy={"timeouts": {"member_healthy": 40}})
    aws.account.set_versions(OLD, NEW_ETCD)
    pawl.plan("--only", "etcd", "--etcd", NEW_ETCD)
    with Writer(cluster) as writer:
        run = PawlRun(pawl, hold=["before retire-machine"])
        host = run.until_held()["target"]
        may_fail(f"/upgrade/{host}")
        machine = aws.lab.machine(cluster.hosts()[int(host.rpartition("-")[2])])
        disk = machine.dir.disks / "etcd"
        original = disk.rename(disk.with_name("original"))
        machine.attach_new_disk("pawl")
        run.go()
        assert run.finish() == 4, run.diagnostics()
        assert "attach the member's original data disk, then run `pawl run`." in run.why()
        assert run.done("retire-machine") == [host]
        writer.has_written(10)

        aws.lab.power_off(machine.name)
        shutil.rmtree(disk)
        original.rename(disk)
        aws.lab.power_on(machine.name)
        pawl.run()
    assert writer.lost() == set()
    assert set(cluster.etcd_versions().values()) == {NEW_ETCD}
    assert cluster.member_ids() == member_ids
