"""The Auto Scaling driver's temporary changes, plan-time problems and discovery, against moto."""

import json
from collections.abc import Iterator
from typing import Any

import pytest
from anyio.lowlevel import checkpoint
from msgspec.structs import replace

from pawl.app.discovery.terraform import with_groups_by_address
from pawl.app.discovery.without_ssh import ApiDraft
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.settings.groups import GroupConfig, TerraformGroupConfig
from pawl.core.model.settings.kops import KopsConfig
from pawl.infra.aws.access import AwsAccess
from pawl.infra.aws.api import classify_error
from pawl.infra.aws.discovery import Discovery, discover
from pawl.infra.aws.driver import INTERFERING_PROCESSES
from pawl.infra.aws.instances import instance_state
from pawl.infra.terraform.discovery import GroupFinder, Member
from pawl.infra.terraform.plan import parse_plan
from pawl.simulator.cluster import SimCluster
from support.moto_server import REGION, Account, moto

pytestmark = pytest.mark.anyio
API = {"AutoScalingGroupName": "api"}


@pytest.fixture
def account() -> Iterator[Account]:
    with moto() as url:
        yield Account(url)


def suspended(account: Account) -> set[str]:
    return {p["ProcessName"] for p in account.group("api")["SuspendedProcesses"]}


async def problem_kinds(account: Account) -> list[str]:
    return [p.kind for p in (await account.driver("api").describe()).problems]


async def test_restore_resumes_only_the_processes_that_pawl_suspended(account: Account) -> None:
    account.scaling.suspend_processes(**API, ScalingProcesses=["AZRebalance"])
    account.scaling.update_auto_scaling_group(**API, HealthCheckType="ELB")
    account.scaling.attach_load_balancers(**API, LoadBalancerNames=["api"])
    driver = account.driver("api", "control-plane")
    settings = (await driver.describe()).settings
    await driver.hold()
    assert suspended(account) == {*INTERFERING_PROCESSES, "HealthCheck"}
    account.scaling.suspend_processes(**API, ScalingProcesses=["Launch"])
    account.scaling.suspend_processes(**API, ScalingProcesses=["AddToLoadBalancer"])  # as 0.5 did
    await driver.restore(settings, 4)
    assert suspended(account) == {"AZRebalance", "Launch"}
    assert account.group("api")["Tags"] == []


@pytest.mark.parametrize("kind", ["aws-elb", "aws-nlb"])
async def test_instance_leaves_and_rejoins_a_load_balancer(account: Account, kind: str) -> None:
    name, driver = attach(account, kind), account.driver("api")
    group = await driver.describe()
    assert [(b.name, b.kind) for b in group.balancers] == [(name, kind)]
    assert {m.zone for m in group.machines} == {f"{REGION}a"}
    first, *others = (m.id for m in group.machines)
    await driver.deregister(name, first, checkpoint)
    assert {i for i, state in (await driver.targets(name)).items() if state == "up"} == {*others}
    await driver.register(name, first)
    assert await driver.targets(name) == dict.fromkeys((first, *others), "up")


async def test_target_group_without_a_load_balancer_is_ignored(account: Account) -> None:
    arns = [account.target_group]
    account.scaling.attach_load_balancer_target_groups(**API, TargetGroupARNs=arns)
    assert (await account.driver("api").describe()).balancers == ()


async def test_write_access_test_changes_nothing(account: Account) -> None:
    attach(account, "aws-elb"), attach(account, "aws-nlb")
    account.scaling.suspend_processes(**API, ScalingProcesses=["AZRebalance"])
    driver, before = account.driver("api"), account.group("api")
    group = await driver.describe()
    targets = [await driver.targets(balancer.name) for balancer in group.balancers]
    terraform = TerraformGroupConfig(directory=".", resource="aws_instance.etcd")
    configs = (
        GroupConfig(name="api", role="worker", asg="api"),
        GroupConfig(name="etcd", role="etcd", terraform=terraform),
    )
    access = AwsAccess(account.aws, replace(SimCluster().config, groups=configs))
    members = replace(group, name="etcd", role="etcd", can_stop=True)
    assert await access.denials([group, members], drains_api=True) == []
    assert account.group("api") == before
    assert [await driver.targets(balancer.name) for balancer in group.balancers] == targets
    assert await instance_state(account.aws, group.machines[0].id) == "running"


@pytest.mark.parametrize(
    ("denied", "environment", "expected"),
    [
        ("nothing", {}, []),
        ("create_launch_template_version", {}, ["launch template api"]),
        ("create_launch_template_version", {"KOPS_AWS_ROLE_ARN": "arn:aws:iam::1:role/kops"}, []),
        ("create_multipart_upload", {}, ["state store s3://kops/prod/"]),
        ("create_multipart_upload", {"S3_ENDPOINT": "https://minio.example"}, []),
        ("unencrypted", {}, []),
    ],
)
async def test_write_access_of_kops_is_tested_without_a_change(
    account: Account, denied: str, environment: dict[str, str], expected: list[str]
) -> None:
    async def aws(service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        is_plain = (
            operation == "create_multipart_upload" and "ServerSideEncryption" not in arguments
        )
        if operation == denied or (is_plain and denied == "unencrypted"):
            raise classify_error(service, operation, "AccessDenied", "Not authorized.")
        return await account.aws(service, operation, **arguments)

    s3, spec = account.client("s3"), {"Bucket": "kops", "Key": "prod/shop/config"}
    s3.create_bucket(Bucket="kops", CreateBucketConfiguration={"LocationConstraint": REGION})
    s3.put_object(**spec, Body=b"spec")
    template = {"LaunchTemplateName": "api"}
    account.ec2.create_launch_template(**template, LaunchTemplateData={"ImageId": account.image})
    kops = KopsConfig(cluster="shop", state_store="s3://kops/prod/")
    groups = (GroupConfig(name="api", role="worker", asg="api", kops=kops),)
    client: Any = aws
    access = AwsAccess(client, replace(SimCluster().config, groups=groups), environment)

    denials = await access.denials([await account.driver("api").describe()], drains_api=False)

    assert all(text in denial for text, denial in zip(expected, denials, strict=True))
    assert s3.get_object(**spec)["Body"].read() == b"spec"
    assert not s3.list_multipart_uploads(Bucket="kops").get("Uploads")
    versions = account.ec2.describe_launch_template_versions(**template)["LaunchTemplateVersions"]
    assert len(versions) == 1


async def test_forged_input_cannot_terminate_other_instances(account: Account) -> None:
    driver, before = account.driver("api"), [account.group("api"), account.group("web")]
    other = before[1]["Instances"][0]["InstanceId"]
    await driver.retire(other, other, checkpoint, shrink=True)
    await driver.restore({"max_size": "0", "suspended": ""}, 4)
    await driver.restore({"max_size": "99", "suspended": "Launch"}, 4)
    with pytest.raises(StepFailed, match="are invalid"):
        await driver.restore({"max_size": "-1"}, 4)
    with pytest.raises(Temporary):
        await driver.surge(2, checkpoint)
    assert [account.group("api"), account.group("web")] == before


@pytest.mark.parametrize(
    ("operation", "arguments", "kinds"),
    [
        ("suspend_processes", {"ScalingProcesses": ["Launch"]}, ["cannot-replace"]),
        ("suspend_processes", {"ScalingProcesses": ["AZRebalance"]}, []),
        ("put_warm_pool", {"MinSize": 1}, ["interference"]),
        ("put_lifecycle_hook", {"LifecycleHookName": "drain"}, ["interference"]),
    ],
)
async def test_group_settings_are_reported(
    account: Account, operation: str, arguments: dict[str, Any], kinds: list[str]
) -> None:
    getattr(account.scaling, operation)(**API, **arguments)
    assert await problem_kinds(account) == kinds


def attach(account: Account, kind: str) -> str:
    """Attach the group `api` to a load balancer of this kind, and return its name."""
    name = "api" if kind == "aws-elb" else account.target_group
    if kind == "aws-elb":
        account.scaling.attach_load_balancers(**API, LoadBalancerNames=[name])
    else:
        elb = account.client("elbv2")
        created = elb.create_load_balancer(Name="api", Type="network", Subnets=[account.subnet])
        elb.create_listener(
            LoadBalancerArn=created["LoadBalancers"][0]["LoadBalancerArn"],
            Protocol="TCP",
            Port=443,
            DefaultActions=[{"Type": "forward", "TargetGroupArn": name}],
        )
        account.scaling.attach_load_balancer_target_groups(**API, TargetGroupARNs=[name])
    return str(name)


@pytest.mark.parametrize("kind", ["aws-elb", "aws-nlb"])
async def test_groups_and_load_balancer_are_discovered(account: Account, kind: str) -> None:
    name = attach(account, kind)
    nodes: dict[str, Any] = {
        f"aws:///{REGION}a/{instance['InstanceId']}": role
        for group, role in (("api", "control-plane"), ("web", "worker"))
        for instance in account.group(group)["Instances"]
    } | {f"aws:///{REGION}b/i-0123": "worker"}
    found = await discover({REGION: account.aws}.__getitem__, nodes, "api.example", 6443)
    assert found.sections == {
        "aws": {"region": REGION},
        "groups": [
            {"name": "api", "role": "control-plane", "asg": "api"},
            {"name": "web", "role": "worker", "asg": "web"},
        ],
        "load_balancer": {"kind": kind, "name": name},
    }
    assert "contains i-0123" in found.notes[0]
    other_port = await discover(lambda _: account.aws, nodes, "api.example", 8443)
    assert "load_balancer" not in other_port.sections

    tag = {"ResourceId": "api", "Key": "kops.k8s.io/instancegroup", "Value": "control-plane-a"}
    cluster = {"ResourceId": "api", "Key": "KubernetesCluster", "Value": "shop"}
    account.scaling.create_or_update_tags(Tags=[tag, cluster])
    kops = (await discover(lambda _: account.aws, nodes, "", 6443)).sections["groups"][0]
    assert (kops["name"], kops["kops"]["cluster"]) == ("control-plane-a", "shop")


async def test_nodes_without_provider_ids_must_match_whole_groups(account: Account) -> None:
    attach(account, "aws-elb")
    roles: dict[str, GroupRole] = {"api": "control-plane", "web": "worker"}
    states = [{"name": name, "arn": account.group(name)["AutoScalingGroupARN"]} for name in roles]
    changes = [
        {"address": f"aws_autoscaling_group.{state['name']}", "type": "aws_autoscaling_group"}
        | {"name": state["name"], "change": {"actions": ["no-op"], "before": state}}
        for state in states
    ]
    plan = parse_plan(json.dumps({"format_version": "1.2", "resource_changes": changes}))
    nodes = [
        Member(role, frozenset({machine.address}))
        for name, role in roles.items()
        for machine in (await account.driver(name).describe()).machines
    ]

    async def discovered(members: list[Member]) -> ApiDraft:
        config = {"cluster": "shop", "api": {"endpoint": "https://api.example"}}
        draft = ApiDraft(config=config, hosts=(), notes=(), nodes=members)
        return await with_groups_by_address(draft, plan, {REGION: account.aws}.__getitem__)

    config = (await discovered(nodes)).config
    assert (config["aws"], config["load_balancer"]["name"]) == ({"region": REGION}, "api")
    groups = GroupFinder(plan, nodes, lambda *_: "").groups(config["groups"])
    assert [(g["role"], g["terraform"]["resource"]) for g in groups] == [
        (role, f"aws_autoscaling_group.{name}") for name, role in roles.items()
    ]
    stranger = Member("worker", frozenset({"198.18.9.9"}))
    for inexact in (nodes[:-1], [*nodes, stranger], [*nodes[:-1], stranger], [*nodes, nodes[-1]]):
        draft = await discovered(inexact)
        assert [group["asg"] for group in draft.config["groups"]] == ["api"]
        assert "add any group of worker nodes" in draft.notes[0]


async def test_discovery_is_optional() -> None:
    async def aws(service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        raise Unreachable("no credentials")

    foreign: dict[str, Any] = {"": "worker", "aws:///evil.example#-a-1a/i-1": "worker"}
    assert await discover(lambda _: aws, foreign, "", 6443) == Discovery()
    found = await discover(lambda _: aws, {"aws:///us-gov-west-1a/i-1": "worker"}, "", 6443)
    assert found.sections == {}
    assert "no credentials" in found.notes[0]
