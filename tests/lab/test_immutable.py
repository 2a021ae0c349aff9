"""Upgrade a cluster of immutable machines through Auto Scaling groups and OpenTofu, without SSH.

The AWS cloud controller manager initializes and deletes the Nodes. The second test continues with
the cluster of the first.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.immutable.account import REGION
from lab.immutable.cloud_controller import RELEASES
from support.lab import cloud_controller
from support.lab.aws_account import denied_calls, lifecycle_handler, logged_calls
from support.lab.fault_injection import Cluster, Writer, eventually
from support.lab.immutable import NEW, NEW_ETCD, OLD, OLD_ETCD, ImmutableCluster
from support.lab.machines import LabMaker
from support.lab.pawl_process import Event, Pawl, PawlRun
from support.lab.service_user import ServiceUser
from support.lab.version_results import record

pytestmark = pytest.mark.conda


@pytest.fixture(scope="module")
def aws(lab_maker: LabMaker) -> Iterator[ImmutableCluster]:
    sizes = {"control_planes": 2, "etcd_members": 3, "workers": 2}
    software = {"real_provider": True, "cloud_controller": True}
    lab = lab_maker("aws", layout="immutable", kubernetes=OLD, etcd=OLD_ETCD, **sizes, **software)
    aws = ImmutableCluster(lab)
    with pytest.MonkeyPatch.context() as patch:
        for name, value in aws.account.environment.items():
            patch.setenv(name, value)
        yield aws


@pytest.fixture(scope="module")
def pawl(aws: ImmutableCluster, tmp_path_factory: pytest.TempPathFactory) -> Pawl:
    directory = tmp_path_factory.mktemp("pawl")
    add_on = cloud_controller.add_on_settings(aws, directory)
    return aws.initialized_pawl(directory, add_ons=[add_on])


def replacements_and_installs(run: PawlRun) -> list[str]:
    """Return the phase of each completed surge and add-on installation, in order."""
    effects = [e for e in run.seen if e["event"] == "effect-done"]
    chosen = [e for e in effects if e["effect"] in ("surge", "install-add-on")]
    return [e["step"].removeprefix("rollback/").partition("/")[0] for e in chosen]


def run_until_killed(run: PawlRun, effect: str) -> None:
    """Kill the run after the next such effect on the control plane."""

    def is_done(event: Event) -> bool:
        found = (event["event"], event.get("effect")) == ("effect-done", effect)
        return found and event["step"].startswith("control-plane/")

    assert run.kill_at(is_done), run.diagnostics()


def test_killed_upgrade_replaces_every_machine_without_user_impact(
    aws: ImmutableCluster, pawl: Pawl, tmp_path: Path
) -> None:
    cluster = Cluster(aws.lab, tmp_path)
    before, member_ids = pawl.complete_status(), cluster.member_ids()
    instances, settings = aws.instances(), aws.group_settings()

    pawl.plan("--to", NEW, "--etcd", NEW_ETCD)
    with (
        cluster.api_user(),
        Writer(cluster) as writer,
        ServiceUser(aws.lab) as services,
        lifecycle_handler(aws) as hooks,
    ):
        run_until_killed(PawlRun(pawl), "surge")
        run_until_killed(PawlRun(pawl), "retire-machine")
        # The controller deletes this Node. For the other Nodes, it competes with pawl.
        eventually("a Node is deleted", lambda: bool(cloud_controller.deleted_nodes(aws)))
        run = PawlRun(pawl)
        run.assert_completes()
        aws.assert_settled(NEW)

    assert replacements_and_installs(run) == ["control-plane", "add-ons", "nodes", "nodes"]
    assert cloud_controller.running_releases(aws) == {RELEASES["1.31"]}
    for node in aws.nodes().values():  # Only the controller sets this label.
        assert node["metadata"]["labels"]["topology.kubernetes.io/region"] == REGION
    assert writer.acknowledged
    assert writer.lost() == set()
    assert services.failures["web"] == []
    assert not instances.keys() & aws.instances().keys()
    launched = sum(len(r["Instances"]) for r in aws.ec2.describe_instances()["Reservations"])
    assert launched == 2 * len(instances), "each machine was replaced exactly once"
    assert aws.group_settings() == settings
    aws.account.tofu("plan", "-detailed-exitcode")  # fails unless the plan is empty
    calls = logged_calls(aws)
    stops = [call for call in calls if call["Action"] == "StopInstances"]
    assert sum("DryRun" not in call for call in stops) == 3
    assert hooks == ["join", "leave"] * 4, "each successor was InService first"
    assert denied_calls(aws, calls) == []
    assert cluster.member_ids() == member_ids
    after = pawl.complete_status()
    assert {(m["version"], m["cluster_version"]) for m in after["members"]} == {(NEW_ETCD, "3.5.0")}
    assert {c["version"] for c in after["api_servers"] + after["controllers"]} == {NEW}

    failed, sent = len(services.failures["in-cluster"]), services.requests["in-cluster"]
    note = "real AWS provider and cloud controller manager, emulated AWS, no SSH, killed twice; "
    note += f"{failed} of {sent} in-cluster requests failed"
    record("immutable", "immutable", before, after, pawl.measured(), note)


def test_rollback_reverts_the_cloud_controller_manager_before_the_api_servers(
    aws: ImmutableCluster, pawl: Pawl, tmp_path: Path
) -> None:
    aws.assert_settled(NEW)
    cluster = Cluster(aws.lab, tmp_path)
    pawl.digest = pawl.json("rollback", f"--to={OLD}")["digest"]
    pawl("approve", pawl.digest)
    with (
        cluster.api_user(),
        Writer(cluster) as writer,
        ServiceUser(aws.lab) as services,
        lifecycle_handler(aws),
    ):
        run = PawlRun(pawl)
        run.assert_completes()
        aws.assert_settled(OLD)

    order = replacements_and_installs(run)
    assert sorted(order[:3]) == ["add-ons", "nodes", "nodes"]
    assert order[3:] == ["control-plane"] * 2
    assert cloud_controller.running_releases(aws) == {RELEASES["1.30"]}
    assert writer.acknowledged
    assert writer.lost() == set()
    assert services.failures["web"] == []
    aws.account.tofu("plan", "-detailed-exitcode")
