"""The kOps publisher with the real `kops` command and an emulated AWS API. No machine boots.

Each test continues with the cluster of the previous one.
"""

import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
import pytest
from anyio.lowlevel import checkpoint

from lab.immutable import kops_patches
from lab.immutable.kops import BUCKET, CLUSTER, STATE_STORE, KopsCluster, boot_version
from pawl.core.model.actions import PublishTemplate
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupProblem
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.settings.kops import KopsConfig
from pawl.infra.aws.api import BotoClient
from pawl.infra.aws.driver import AsgDriver
from pawl.infra.kops.command import Kops
from pawl.infra.kops.publisher import KopsPublisher
from support.moto_server import REGION, moto

pytestmark = [pytest.mark.full, pytest.mark.anyio]
OLD, NEW = "1.33.4", "1.34.3"
"""Without a pinned version, kOps selects etcd 3.5 for the first and 3.6 for the second."""
KOPS = KopsConfig(cluster=CLUSTER, state_store=STATE_STORE)
MASTER, WEB, BATCH = GROUPS = (
    GroupConfig(
        name="master",
        role="control-plane",
        asg=f"control-plane-{REGION}a.masters.{CLUSTER}",
        surge=False,
        kops=KOPS,
    ),
    GroupConfig(name="web", role="worker", asg=f"nodes-{REGION}a.{CLUSTER}", kops=KOPS),
    GroupConfig(name="batch", role="worker", asg=f"nodes-{REGION}b.{CLUSTER}", kops=KOPS),
)
SCHEDULER = {
    "apiVersion": "kubescheduler.config.k8s.io/v1",
    "kind": "KubeSchedulerConfiguration",
    "percentageOfNodesToScore": 42,
}


class Account:
    """A kOps cluster, its publishers, and a view of AWS that does not depend on them."""

    def __init__(self, directory: Path, url: str) -> None:
        self.url, self.kops = url, KopsCluster(directory, url, REGION)
        self.environment = {"PATH": f"{directory}:/usr/bin:/bin"}
        self.s3, self.ec2, self.scaling = (
            boto3.client(name, endpoint_url=url) for name in ("s3", "ec2", "autoscaling")
        )

    def publisher(self, group: GroupConfig) -> KopsPublisher:
        kops = Kops(KOPS, self.kops.directory / "work", self.environment, group.timeout)
        return KopsPublisher(group, KOPS, GROUPS, kops, BotoClient(REGION, self.url))

    async def problems(self, source: str, target: str, *groups: GroupConfig) -> list[GroupProblem]:
        actions = [
            PublishTemplate(group=g.name, role=g.role, source=source, target=target) for g in groups
        ]
        state = ClusterState(cluster="shop", taken_at=0.0)
        found = await self.publisher(groups[0]).problems(actions, state)
        return [problem for problem in found if problem.kind != "interference"]

    def file(self, path: str) -> str:
        key = f"state/{CLUSTER}/{path}"
        return str(self.s3.get_object(Bucket=BUCKET, Key=key)["Body"].read().decode())

    def files(self) -> dict[str, str]:
        listed = self.s3.list_objects_v2(Bucket=BUCKET, Prefix="state/")["Contents"]
        return {item["Key"]: item["ETag"] for item in listed}

    def versions(self) -> list[str | None]:
        """Return the spec's version, and the version that each group would boot."""
        found: list[str | None] = re.findall(r"kubernetesVersion: (\S+)", self.file("config"))
        for group in GROUPS:
            (template,) = self.ec2.describe_launch_template_versions(
                LaunchTemplateName=group.asg, Versions=["$Latest"]
            )["LaunchTemplateVersions"]
            found.append(boot_version(self.s3, template["LaunchTemplateData"]["UserData"]))
        return found

    def autoscaled_groups(self) -> set[str]:
        manifest = self.file("addons/cluster-autoscaler.addons.k8s.io/k8s-1.15.yaml")
        return set(re.findall(r"--nodes=\d+:\d+:(\S+)", manifest))

    def etcd_version(self) -> str:
        spec = json.loads(self.file("backups/etcd/main/control/etcd-cluster-spec"))
        return str(spec["etcdVersion"])

    def group(self, config: GroupConfig) -> Any:
        found = self.scaling.describe_auto_scaling_groups(AutoScalingGroupNames=[config.asg])
        return found["AutoScalingGroups"][0]


@pytest.fixture(scope="module")
def account(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Account]:
    kops_patches.apply()
    directory = tmp_path_factory.mktemp("kops")
    (directory / "scheduler.json").write_text(json.dumps(SCHEDULER))
    with moto() as url:
        account = Account(directory, url)
        account.kops.define(
            OLD,
            *(f"--zones={REGION}b", f"--control-plane-zones={REGION}a", "--node-count=2"),
            "--set=spec.clusterAutoscaler.enabled=true",
            f"--add={directory}/scheduler.json",
        )
        account.kops.apply()
        yield account


async def test_advice_pins_the_etcd_version_that_runs(account: Account) -> None:
    (problem,) = await account.problems(OLD, NEW, *GROUPS)
    assert "without a pinned etcd version (main, events)" in problem.message
    with pytest.raises(StepFailed, match="without a pinned etcd version"):
        await account.publisher(MASTER).publish(NEW, checkpoint)

    subprocess.run(shlex.split(problem.remedy.split("`")[1]), env=account.environment, check=True)

    files = account.files()
    assert await account.problems(OLD, NEW, *GROUPS) == []
    assert account.files() == files
    assert account.versions() == [OLD, OLD, OLD, OLD]


async def test_upgrade_publishes_one_group_at_a_time(account: Account) -> None:
    etcd = account.etcd_version()
    for group, versions in (
        (MASTER, [NEW, NEW, OLD, OLD]),
        (WEB, [NEW, NEW, NEW, OLD]),
        (BATCH, [NEW, NEW, NEW, NEW]),
    ):
        await account.publisher(group).publish(NEW, checkpoint)
        assert account.versions() == versions

    assert account.etcd_version() == etcd
    assert account.autoscaled_groups() == {WEB.asg, BATCH.asg}
    assert "No changes need to be applied" in account.kops.run("update", "cluster")


async def test_pawl_and_kops_agree_on_the_outdated_instances(account: Account) -> None:
    account.scaling.terminate_instance_in_auto_scaling_group(
        InstanceId=account.group(WEB)["Instances"][0]["InstanceId"],
        ShouldDecrementDesiredCapacity=False,
    )
    outdated = {}
    for group in GROUPS:
        driver = AsgDriver(group, BotoClient(REGION, account.url), account.publisher(group).publish)
        outdated |= {m.id: m.outdated for m in (await driver.describe()).active}

    # kOps lists the instances even if it finds no Kubernetes API at this address.
    listed = account.kops.run("get", "instances", "--output=json", f"--api-server={account.url}")

    assert outdated == {i["id"]: i["status"] == "NeedsUpdate" for i in json.loads(listed)}
    assert sorted(outdated.values()) == [False, True, True]


async def test_pending_etcd_change_is_refused(account: Account) -> None:
    etcd = account.etcd_version()
    account.kops.run("edit", "cluster", "--set=spec.etcdClusters[*].version=3.6.0")

    with pytest.raises(
        StepFailed, match=r"pending change to the version .* of etcd \(events, main\)"
    ):
        await account.publisher(WEB).publish(OLD, checkpoint)

    account.kops.run("edit", "cluster", f"--set=spec.etcdClusters[*].version={etcd}")
    assert account.versions() == [NEW, NEW, NEW, NEW]


async def test_version_that_kops_rejects_is_reported_with_its_reason(account: Account) -> None:
    (problem,) = await account.problems(NEW, "1.30.3", WEB)
    assert "cannot be previewed: `kops update cluster` failed: " in problem.message
    assert "no reason given" not in problem.message


async def test_rollback_starts_with_the_workers_and_keeps_manual_changes(account: Account) -> None:
    account.scaling.update_auto_scaling_group(
        AutoScalingGroupName=WEB.asg, MaxSize=3, DesiredCapacity=3
    )
    (vpc,) = account.ec2.describe_vpcs(Filters=[{"Name": "tag:Name", "Values": [CLUSTER]}])["Vpcs"]
    account.ec2.modify_vpc_attribute(VpcId=vpc["VpcId"], EnableDnsHostnames={"Value": False})
    (problem,) = await account.problems(NEW, OLD, WEB, BATCH, MASTER)
    assert problem.kind == "unchanged-template"  # which does not block a rollback
    assert "modify VPC/" in problem.message

    for group, versions in (
        (WEB, [NEW, NEW, OLD, NEW]),
        (BATCH, [NEW, NEW, OLD, OLD]),
        (MASTER, [OLD, OLD, OLD, OLD]),
    ):
        await account.publisher(group).publish(OLD, checkpoint)
        assert account.versions() == versions

    assert account.autoscaled_groups() == {WEB.asg, BATCH.asg}
    assert len(account.group(WEB)["Instances"]) == account.group(WEB)["MaxSize"] == 3
    pending = re.findall(r"^  (\w+)/", account.kops.run("update", "cluster"), re.MULTILINE)
    assert pending == ["AutoscalingGroup", "VPC"]
