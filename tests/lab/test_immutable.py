"""Upgrade a cluster of immutable machines through Auto Scaling groups and OpenTofu, without SSH."""

from __future__ import annotations

from pathlib import Path

import pytest

from support.lab.aws_account import denied_calls, lifecycle_handler, logged_calls
from support.lab.fault_injection import Cluster, Writer
from support.lab.immutable import NEW, NEW_ETCD, OLD, OLD_ETCD, ImmutableCluster
from support.lab.machines import LabMaker
from support.lab.pawl_process import Event, PawlRun
from support.lab.service_user import ServiceUser
from support.lab.version_results import record

pytestmark = pytest.mark.conda


def run_until_killed(run: PawlRun, effect: str) -> None:
    """Kill the run after the next such effect on the control plane."""

    def is_done(event: Event) -> bool:
        found = (event["event"], event.get("effect")) == ("effect-done", effect)
        return found and event["step"].startswith("control-plane/")

    assert run.kill_at(is_done), run.diagnostics()


def test_killed_upgrade_replaces_every_machine_without_user_impact(
    lab_maker: LabMaker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sizes = {"control_planes": 2, "etcd_members": 3, "workers": 2, "real_provider": True}
    lab = lab_maker("aws", layout="immutable", kubernetes=OLD, etcd=OLD_ETCD, **sizes)
    aws, cluster = ImmutableCluster(lab), Cluster(lab, tmp_path)
    for name, value in aws.account.environment.items():
        monkeypatch.setenv(name, value)
    pawl = aws.initialized_pawl(tmp_path)
    before, member_ids = pawl.complete_status(), cluster.member_ids()
    instances, settings = aws.instances(), aws.group_settings()

    pawl.plan("--to", NEW, "--etcd", NEW_ETCD)
    with (
        cluster.api_user(),
        Writer(cluster) as writer,
        ServiceUser(lab) as services,
        lifecycle_handler(aws) as hooks,
    ):
        run_until_killed(PawlRun(pawl), "surge")
        run_until_killed(PawlRun(pawl), "retire-machine")
        run = PawlRun(pawl)
        run.assert_completes()
        aws.assert_settled(NEW)

    assert writer.acknowledged
    assert writer.lost() == set()
    assert services.failures["web"] == []
    assert not instances.keys() & aws.instances().keys()
    launched = sum(len(r["Instances"]) for r in aws.ec2.describe_instances()["Reservations"])
    assert launched == 2 * len(instances), "each machine was replaced exactly once"
    assert aws.group_settings() == settings
    aws.account.tofu("plan", "-detailed-exitcode")  # fails unless the plan is empty
    calls = logged_calls(aws)
    assert sum(call["Action"] == "StopInstances" for call in calls) == 3
    assert hooks == ["join", "leave"] * 4, "each successor was InService first"
    assert denied_calls(aws, calls) == []
    assert cluster.member_ids() == member_ids
    after = pawl.complete_status()
    assert {(m["version"], m["cluster_version"]) for m in after["members"]} == {(NEW_ETCD, "3.5.0")}
    assert {c["version"] for c in after["api_servers"] + after["controllers"]} == {NEW}

    failed, sent = len(services.failures["in-cluster"]), services.requests["in-cluster"]
    note = "real AWS provider, emulated AWS, no SSH, killed twice; "
    note += f"{failed} of {sent} in-cluster requests failed"
    record("immutable", "immutable", before, after, pawl.measured(), note)
