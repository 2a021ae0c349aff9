"""The CloudFormation publisher and its discovery, against the lab's emulator and moto."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import anyio
import msgspec
import pytest
from anyio.lowlevel import checkpoint
from msgspec.structs import replace

from lab.immutable.cloudformation.resources import LAUNCH_CONFIGURATION
from lab.immutable.cloudformation.stack import Stack
from pawl import open_session
from pawl.core.model.actions import PublishTemplate
from pawl.core.model.errors import CheckExpired, StepFailed, Temporary
from pawl.core.model.facts.groups import GroupProgress, GroupRole, Machine, Replacement
from pawl.core.model.settings.cloudformation import CloudFormationConfig
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.ports.groups import Gate
from pawl.infra.aws.driver import AsgDriver
from pawl.infra.aws.stack_discovery import add_stack_settings
from pawl.infra.aws.stack_publisher import StackPublisher
from support.cluster_states import cluster
from support.moto_server import REGION
from support.stacks import NEW, OLD, VERSION, StackAccount, stack_account

pytestmark = pytest.mark.anyio
SIZE, LIMIT = {"Ref": "Size"}, {"Ref": "Limit"}
MAPPED = {"Fn::FindInMap": ["Sizes", "Web", "Desired"]}
MAPPINGS = {"Mappings": {"Sizes": {"Web": {"Desired": "2"}}}}
SSM_IMAGE = {"Type": "AWS::SSM::Parameter::Value<AWS::EC2::Image::Id>", "Default": "/latest"}


@pytest.fixture(scope="module")
def shared_account() -> Iterator[StackAccount]:
    with stack_account() as account:
        yield account


@pytest.fixture
def account(shared_account: StackAccount) -> Iterator[StackAccount]:
    emulator = shared_account.emulator
    emulator.parameter_store["/latest"] = shared_account.image
    yield shared_account
    emulator.denied.clear()
    left, emulator.change_sets = emulator.change_sets, {}
    assert not left, "a change set was not deleted"


def config(stack: Stack, name: str = "Web", role: GroupRole = "worker", **settings: str) -> Any:
    section = CloudFormationConfig(**{"parameter": "Version", **settings})
    return GroupConfig(name=name, role=role, asg=stack.resources[name].id, cloudformation=section)


class Web:
    """The publisher and the driver of the first of the groups in pawl.yaml."""

    def __init__(self, account: StackAccount, *groups: GroupConfig, aws: Any = None) -> None:
        self.publisher = StackPublisher(groups[0], groups, aws or account.aws, poll_seconds=0)
        self.driver = AsgDriver(groups[0], account.aws, self.publisher.publish)

    async def problems(self, *versions: str, state: Any = None) -> list[str]:
        actions = [
            PublishTemplate(group="Web", role="worker", source=OLD, target=version)
            for version in versions or (NEW,)
        ]
        found = await self.publisher.problems(actions, state or cluster())
        return [f"{problem.message} {problem.remedy}" for problem in found]

    async def publish(self, version: str, gate: Gate = checkpoint) -> None:
        await self.driver.publish(version, gate)

    async def outdated(self) -> set[bool]:
        return {machine.outdated for machine in (await self.driver.describe(fresh=True)).machines}


async def assert_publishes(account: StackAccount, stack: Stack, *groups: GroupConfig) -> None:
    """Check the plan, the upgrade and the rollback. None may change a size or an instance."""
    groups = groups or (config(stack),)
    web, parameters = Web(account, *groups), dict(stack.inputs.parameters)
    names = [group.name for group in groups if group.name in stack.resources]
    before = [account.live(stack, name) for name in names]
    assert await web.problems() == []
    assert (stack.updated, stack.inputs.parameters) == (None, parameters)
    assert not account.emulator.change_sets
    revision = (await web.driver.describe()).revision
    await web.publish(NEW)
    assert (await web.driver.describe()).revision != revision
    updated = stack.updated
    await web.driver.publish(NEW, checkpoint)
    assert stack.updated == updated
    assert await web.problems(OLD) == []
    await web.driver.publish(OLD, checkpoint)
    assert stack.inputs.parameters["Version"] == parameters["Version"]
    assert [account.live(stack, name) for name in names] == before


async def assert_refuses(account: StackAccount, stack: Stack, text: str, *groups: Any) -> None:
    """Check that the plan and the run both give the reason, and change nothing."""
    web, before = Web(account, *(groups or (config(stack),))), account.live(stack)
    (problem,) = await web.problems()
    assert text in problem
    with pytest.raises(StepFailed) as failure:
        await web.driver.publish(NEW, checkpoint)
    assert text in str(failure.value)
    assert (stack.updated, account.live(stack)) == (None, before)


async def test_rollback_restores_the_template_and_other_parameters_are_kept(
    account: StackAccount,
) -> None:
    text = {"Fn::Sub": "${Version} ${Token}"}
    resources = account.group(version=text) | {"Role": {"Type": "AWS::IAM::Role"}}
    stack = account.create(resources, Version=f"v{OLD}", Token={"Default": "x", "NoEcho": True})
    await assert_publishes(account, stack, config(stack, value="v{version}"))
    assert await Web(account, config(stack)).outdated() == {False}
    assert stack.inputs.parameters == {"Version": f"v{OLD}", "Token": "x"}


KEPT_SIZES = pytest.mark.parametrize(
    ("declared", "live"),
    [
        ({}, (1, 4, 4)),
        ({"DesiredCapacity": {"Ref": "AWS::NoValue"}}, (1, 4, 3)),
        ({"DesiredCapacity": "2"}, (1, 4, 2)),
        ({"DesiredCapacity": MAPPED}, (1, 4, 2)),
        ({"DesiredCapacity": SIZE}, (1, 4, 4)),
        ({"DesiredCapacity": SIZE}, (1, 4, 1)),
        ({"DesiredCapacity": SIZE, "MaxSize": LIMIT}, (1, 9, 4)),
        ({"DesiredCapacity": SIZE, "MinSize": SIZE, "MaxSize": SIZE}, (1, 5, 3)),
        ({"MinSize": SIZE}, (0, 4, 1)),
        ({}, (2, 9, 3)),
    ],
)


@KEPT_SIZES
async def test_live_size_and_limits_are_kept(
    account: StackAccount, declared: dict[str, Any], live: tuple[int, int, int]
) -> None:
    stack = account.create(account.group(**declared), MAPPINGS, Size="2", Limit="3")
    account.resize(stack, MinSize=live[0], MaxSize=live[1], DesiredCapacity=live[2])
    await assert_publishes(account, stack)


@KEPT_SIZES
async def test_version_that_cloudformation_rolls_back_keeps_the_instances(
    account: StackAccount, declared: dict[str, Any], live: tuple[int, int, int]
) -> None:
    async def gate() -> None:
        (change_set,) = account.emulator.change_sets.values()
        if change_set.inputs.parameters["Version"] == NEW:
            account.emulator.failures["UPDATE_IN_PROGRESS"] = "The image does not exist."

    stack = account.create(account.group(**declared), MAPPINGS, Size="2", Limit="3")
    account.resize(stack, MinSize=live[0], MaxSize=live[1], DesiredCapacity=live[2])
    web, before = Web(account, config(stack)), account.live(stack)
    with pytest.raises(StepFailed, match="UPDATE_ROLLBACK_COMPLETE"):
        await web.publish(NEW, gate)
    assert (stack.inputs.parameters["Version"], account.live(stack)) == (OLD, before)


@pytest.mark.parametrize(
    ("declared", "live", "text"),
    [
        ({"DesiredCapacity": "2"}, 4, "from 4 to 2, and terminate nodes"),
        ({"DesiredCapacity": MAPPED}, 4, "from 4 to 2"),
        ({"DesiredCapacity": "2"}, 1, "from 1 to 2."),
        ({"MaxSize": "2"}, 4, "from 4 to 2"),
        ({"MinSize": "2"}, 1, "from 1 to 2"),
    ],
)
async def test_update_that_would_resize_the_group_is_refused(
    account: StackAccount, declared: dict[str, Any], live: int, text: str
) -> None:
    resources = account.group(**declared)
    ignoring = {"AutoScalingScheduledAction": {"IgnoreUnmodifiedGroupSizeProperties": True}}
    resources["Web"]["UpdatePolicy"] = ignoring
    stack = account.create(resources, MAPPINGS)
    account.resize(stack, MinSize=1, MaxSize=4, DesiredCapacity=live)
    await assert_refuses(account, stack, text)


@pytest.mark.parametrize("desired", ["2", SIZE])
async def test_size_is_also_checked_for_a_publish_command(
    account: StackAccount, desired: Any
) -> None:
    stack = account.create(account.group(DesiredCapacity=desired), Size="2")
    group = GroupConfig(name="web", role="worker", asg=stack.resources["Web"].id, publish=("a",))
    driver = AsgDriver(group, account.aws, Web(account, config(stack)).publisher.publish)
    assert (await driver.describe(fresh=True)).problems == ()
    account.resize(stack, DesiredCapacity=4)
    assert [p.kind for p in (await driver.describe(fresh=True)).problems] == ["resizing-publish"]
    assert (await Web(account, config(stack)).driver.describe()).problems == ()
    account.emulator.denied.add("DescribeStacks")  # as with the policies of pawl 0.5
    (problem,) = (await driver.describe(fresh=True)).problems
    assert problem.kind == "resizing-publish"


async def test_unfinished_surge_does_not_block_a_rollback(account: StackAccount) -> None:
    stack = account.create(account.group(DesiredCapacity="2"))
    account.resize(stack, DesiredCapacity=3)
    record = Replacement(step="a", machine=Machine(id="i-1", name="i-1"), surge=True)
    progress = GroupProgress(group="Web", size=2, replacements=(record,))
    web = Web(account, config(stack))
    assert await web.problems(state=replace(cluster(), progress=(progress,))) == []
    assert await web.problems() != []


@pytest.mark.parametrize("resizes", [0, 1, 2])
async def test_sizes_and_version_are_separate_updates_that_each_pass_the_gate(
    account: StackAccount, resizes: int
) -> None:
    versions: list[str] = []

    async def gate() -> None:
        (change_set,) = account.emulator.change_sets.values()
        versions.append(change_set.inputs.parameters["Version"])

    async def aws(service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        answer: dict[str, Any] = await account.aws(service, operation, **arguments)
        if operation == "describe_stacks" and 0 < len(versions) <= resizes:
            account.resize(stack, DesiredCapacity=3 - len(versions) % 2)
        return answer

    stack = account.create(account.group(DesiredCapacity=SIZE), Size="2")
    account.resize(stack, DesiredCapacity=3)
    web = Web(account, config(stack), aws=aws)
    if resizes == 2:
        with pytest.raises(StepFailed, match="Stop their autoscaler, then run `pawl run`"):
            await web.publish(NEW, gate)
    await web.publish(NEW, gate)
    assert versions == [OLD] * (resizes + 1) + [NEW]
    assert stack.inputs.parameters["Version"] == NEW


async def test_resize_while_the_change_set_is_computed_is_noticed(account: StackAccount) -> None:
    async def aws(service: str, operation: str, /, **arguments: Any) -> Any:
        if operation == "create_change_set":
            account.resize(stack, DesiredCapacity=4)
        return await account.aws(service, operation, **arguments)

    stack = account.create(account.group(DesiredCapacity=SIZE), Size="2")
    web = Web(account, config(stack), aws=aws)
    with pytest.raises(Temporary, match="has just been resized"):
        await web.driver.publish(NEW, checkpoint)
    await web.publish(NEW)
    assert (stack.inputs.parameters["Version"], account.live(stack)[2]) == (NEW, 4)


async def test_resources_that_only_refer_to_the_group_are_no_change(account: StackAccount) -> None:
    policy = {"AutoScalingGroupName": {"Ref": "Web"}}
    alarm = {"AlarmActions": [{"Ref": "Policy"}]}
    tags = [{"Key": "version", "Value": VERSION}]
    resources = account.group(Tags=tags) | {
        "Policy": {"Type": "AWS::AutoScaling::ScalingPolicy", "Properties": policy},
        "Alarm": {"Type": "AWS::CloudWatch::Alarm", "Properties": alarm},
    }
    await assert_publishes(account, account.create(resources))


async def test_launch_configuration_is_replaced(account: StackAccount) -> None:
    no_value = {"Ref": "AWS::NoValue"}
    resources = account.group(LaunchTemplate=no_value, LaunchConfigurationName={"Ref": "Launch"})
    data = resources.pop("WebTemplate")["Properties"]["LaunchTemplateData"]
    resources["Launch"] = {"Type": LAUNCH_CONFIGURATION, "Properties": data}
    await assert_publishes(account, account.create(resources))


async def test_language_extensions_get_the_original_template(account: StackAccount) -> None:
    transform = {"Transform": ["AWS::LanguageExtensions"]}
    stack = account.create(account.group(DesiredCapacity=SIZE), transform, Size="2")
    account.resize(stack, DesiredCapacity=3)
    await assert_publishes(account, stack)


@pytest.mark.parametrize(
    ("kind", "properties", "text"),
    [
        ("AWS::EC2::Instance", {"UserData": {"Fn::Base64": VERSION}}, "change Other (AWS::EC2"),
        ("AWS::SSM::Parameter", {"Value": VERSION}, "change Other (AWS::SSM::Parameter, Value)"),
        ("Custom::Roll", {"V": {"Fn::GetAtt": "WebTemplate.LatestVersionNumber"}}, "Custom::Roll"),
        ("Custom::Roll", {"Group": {"Ref": "Web"}, "V": VERSION}, "Custom::Roll"),
        ("Custom::Quota", {"Nodes": SIZE}, "Custom::Quota"),
        ("AWS::CloudFormation::Stack", {}, "AWS::CloudFormation::Stack"),
    ],
)
async def test_change_of_another_resource_is_refused(
    account: StackAccount, kind: str, properties: dict[str, Any], text: str
) -> None:
    image = {"ImageId": account.image} if kind == "AWS::EC2::Instance" else {}
    other = {"Other": {"Type": kind, "Properties": properties | image}}
    stack = account.create(account.group(DesiredCapacity=SIZE) | other, Size="1")
    account.resize(stack, DesiredCapacity=2)
    await assert_refuses(account, stack, text)


@pytest.mark.parametrize(
    ("path", "value", "text"),
    [
        ("Web.Properties.AutoScalingGroupName", VERSION, "replace Web ("),
        ("Web.Properties.MaxInstanceLifetime", VERSION, "MaxInstanceLifetime"),
        ("Web.UpdatePolicy", {"AutoScalingRollingUpdate": {}}, "has an UpdatePolicy"),
        ("Web.Properties.LaunchTemplate.Version", "1", "would not change the template"),
        ("WebTemplate.Properties.LaunchTemplateData.UserData", "", "would not change the template"),
        ("WebTemplate.Properties.LaunchTemplateName", VERSION, "replace WebTemplate ("),
        ("WebTemplate.Metadata", {"AWS::CloudFormation::Init": VERSION}, "Metadata"),
    ],
)
async def test_template_that_does_more_or_less_than_publish_is_refused(
    account: StackAccount, path: str, value: Any, text: str
) -> None:
    *parents, key = path.split(".")
    resources = section = account.group()
    for parent in parents:
        section = section[parent]
    section[key] = value
    await assert_refuses(account, account.create(resources), text)


async def test_image_that_changes_after_the_plan_stops_the_run(account: StackAccount) -> None:
    resources = account.group()
    resources["WebTemplate"]["Properties"]["LaunchTemplateData"]["ImageId"] = {"Ref": "Image"}
    stack = account.create(resources, Image=SSM_IMAGE)
    assert await Web(account, config(stack)).problems() == []
    account.emulator.parameter_store["/latest"] = "ami-0123456789abcdef0"
    await assert_refuses(account, stack, "a new Systems Manager value of Image")


async def test_version_can_select_a_systems_manager_parameter(account: StackAccount) -> None:
    account.emulator.parameter_store |= {f"/k8s/{OLD}": "old", f"/k8s/{NEW}": "new"}
    stack = account.create(account.group(), Version=SSM_IMAGE | {"Default": f"/k8s/{OLD}"})
    group = config(stack, value="/k8s/{version}")
    await assert_publishes(account, stack, group)
    (problem,) = await Web(account, group).problems(NEW, "1.35.0")
    assert "/k8s/1.35.0" in problem


async def test_only_groups_of_one_role_may_share_the_parameter(account: StackAccount) -> None:
    other = account.group("Other", DesiredCapacity=SIZE)
    stack = account.create(account.group() | other, Size="1")
    account.resize(stack, "Other", DesiredCapacity=3)
    web = config(stack)
    await assert_refuses(account, stack, "change OtherTemplate (")
    control_plane = config(stack, "Other", "control-plane")
    await assert_refuses(account, stack, "separate parameters", web, control_plane)
    elsewhere = config(account.create(account.group("Api")), "Api", "control-plane")
    await assert_publishes(account, stack, web, config(stack, "Other"), elsewhere)


@pytest.mark.parametrize(
    ("field", "value", "text"),
    [
        ("status", "UPDATE_ROLLBACK_FAILED", "continue-update-rollback --stack-name shop-"),
        ("status", "UPDATE_FAILED", "rollback-stack"),
        ("parent", "root", "is nested"),
    ],
)
async def test_unusable_stack_is_refused_even_if_it_has_the_version(
    account: StackAccount, field: str, value: str, text: str
) -> None:
    stack = account.create(account.group(), Version=NEW)
    setattr(stack, field, value)
    await assert_refuses(account, stack, text)


async def test_wrong_settings_are_refused(account: StackAccount) -> None:
    stack = account.create(
        account.group(),
        Version={"Default": OLD, "AllowedValues": [OLD]},
        Hidden={"Default": OLD, "NoEcho": True},
    )
    await assert_refuses(account, stack, "AllowedValues")
    await assert_refuses(account, stack, "has Hidden, Version", config(stack, parameter="V"))
    await assert_refuses(account, stack, "Remove `NoEcho`", config(stack, parameter="Hidden"))
    tag = {"ResourceId": stack.resources["Web"].id, "Key": "aws:cloudformation:stack-name"}
    account.scaling.delete_tags(Tags=[tag])
    await assert_refuses(account, stack, "belongs to no CloudFormation stack")


@pytest.mark.parametrize("operation", ["DescribeStacks", "CreateChangeSet"])
async def test_missing_permission_is_found_before_the_approval(
    account: StackAccount, operation: str
) -> None:
    stack = account.create(account.group())
    account.emulator.denied.add(operation)
    await assert_refuses(account, stack, f"cloudformation:{operation}")


async def test_session_uses_the_region_of_pawl_yaml_and_tests_its_access(
    account: StackAccount, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stack = account.create(account.group())
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
    kubeconfig = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1"}}],
        "users": [{"name": "u", "user": {"token": "example"}}],
    }
    settings = {
        "cluster": "shop",
        "api": {"endpoint": "https://127.0.0.1:1", "kubeconfig": "admin.conf"},
        "aws": {"region": REGION},
        "state": "state",
        "groups": [msgspec.to_builtins(config(stack))],
    }
    for name, content in (("admin.conf", kubeconfig), ("pawl.yaml", settings)):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_text(json.dumps(content))
    async with open_session(tmp_path / "pawl.yaml") as session:
        group = await session.groups["Web"].describe()
        assert await session.cloud.denials([group], drains_api=False) == []
        account.emulator.denied |= {"CreateChangeSet", "ExecuteChangeSet"}
        (denial,) = await session.cloud.denials([group], drains_api=False)
        assert stack.name in denial
        action = PublishTemplate(group="Web", role="worker", source=OLD, target=NEW)
        (problem,) = (await session.templates.preview([action], cluster()))["Web"]
        assert "CreateChangeSet" in problem.message
        account.emulator.denied.clear()
        await session.groups["Web"].publish(NEW, checkpoint)
    assert stack.inputs.parameters == {"Version": NEW}


async def test_closed_gate_leaves_the_stack_unchanged(account: StackAccount) -> None:
    async def gate() -> None:
        raise CheckExpired("too old", 1.0)

    stack = account.create(account.group())
    with pytest.raises(CheckExpired):
        await Web(account, config(stack)).driver.publish(NEW, gate)
    assert stack.updated is None


@pytest.mark.parametrize("interrupted", ["describe_change_set", "execute_change_set"])
async def test_interrupted_publish_is_completed_by_the_next_one(
    account: StackAccount, interrupted: str
) -> None:
    async def aws(service: str, operation: str, /, **arguments: Any) -> Any:
        response = await account.aws(service, operation, **arguments)
        if operation == interrupted:
            scope.cancel()
            await checkpoint()
        return response

    stack = account.create(account.group())
    with anyio.CancelScope() as scope:
        await Web(account, config(stack), aws=aws).driver.publish(NEW, checkpoint)
    assert scope.cancelled_caught
    assert not account.emulator.change_sets
    web = Web(account, config(stack))
    await web.driver.publish(NEW, checkpoint)
    assert await web.outdated() == {True}
    assert stack.resources["WebTemplate"].attributes["LatestVersionNumber"] == "2"


async def test_failed_update_stops_the_run_and_can_be_repeated(account: StackAccount) -> None:
    stack = account.create(account.group())
    account.emulator.failures["UPDATE_IN_PROGRESS"] = "Not authorized to pass the role."
    web = Web(account, config(stack))
    with pytest.raises(StepFailed, match=r"UPDATE_ROLLBACK_COMPLETE \(Not .* describe-stack-ev"):
        await web.driver.publish(NEW, checkpoint)
    await web.driver.publish(NEW, checkpoint)
    assert await web.outdated() == {True}


@pytest.mark.parametrize(
    ("parameters", "expected"),
    [
        ({}, {"parameter": "Version"}),
        ({"Version": f"v{OLD}-1"}, {"parameter": "Version", "value": "v{version}-1"}),
        ({"Runtime": f"{OLD}0"}, {"parameter": "Version"}),
        ({"Runtime": OLD}, "appears in Runtime and Version"),
        ({"Version": "stable"}, "appears in no parameter"),
    ],
)
async def test_init_finds_the_version_parameter(
    account: StackAccount, parameters: dict[str, str], expected: Any
) -> None:
    resources = account.group(version={"Fn::Sub": "${Version} ${Runtime}"})
    resources |= account.group("Api", version={"Ref": "ApiVersion"})
    stack = account.create(resources, **{"Runtime": "1.7.27", "ApiVersion": OLD, **parameters})
    entry = {"asg": stack.resources["Web"].id}
    versions = dict.fromkeys(account.live(stack)[3], OLD)
    notes = await add_stack_settings(account.aws, [entry], versions)
    if isinstance(expected, dict):
        assert (entry["cloudformation"], notes) == (expected, [])
    else:
        assert "cloudformation" not in entry
        assert expected in notes[0]


async def test_group_that_has_outlived_its_stack_has_no_problem(account: StackAccount) -> None:
    stack = account.create(account.group())
    stack.status = "DELETE_COMPLETE"
    group = replace(config(stack), cloudformation=None)
    driver = AsgDriver(group, account.aws, Web(account, config(stack)).publisher.publish)
    assert (await driver.describe()).problems == ()
