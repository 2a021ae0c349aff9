"""The Auto Scaling features that moto does not implement."""

from typing import Any

import pytest

from pawl.core.model.facts.groups import Group
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.ports.groups import Gate
from pawl.infra.aws.driver import AsgDriver
from pawl.infra.aws.problems import LOGICAL_ID_TAG, STACK_TAG

pytestmark = pytest.mark.anyio


def template(name: str, version: str) -> dict[str, str]:
    return {"LaunchTemplateId": name, "Version": version}


def instance(name: str = "i-1", **fields: Any) -> dict[str, Any]:
    return {"InstanceId": name, "LifecycleState": "InService", **fields}


async def describe(fields: dict[str, Any], **responses: Any) -> Group:
    group = {"AutoScalingGroupName": "web", "DesiredCapacity": 2, "MaxSize": 2, **fields}

    async def aws(service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        return {"AutoScalingGroups": [group], **responses}

    async def publish(version: str, gate: Gate) -> None:
        await gate()
        raise AssertionError

    config = GroupConfig(name="web", role="worker", asg="web")
    return await AsgDriver(config, aws, publish).describe()


@pytest.mark.parametrize(
    ("fields", "kind"),
    [
        ({"Instances": [instance(LifecycleState="Standby")]}, "cannot-replace"),
        ({"Instances": [instance(WeightedCapacity="2")]}, "cannot-replace"),
        ({"MaxInstanceLifetime": 86400}, "disruption"),
    ],
)
async def test_group_setting_is_reported(fields: dict[str, Any], kind: str) -> None:
    assert [p.kind for p in (await describe(fields)).problems] == [kind]


@pytest.mark.parametrize(
    ("status", "kind"), [("Baking", "rollout-active"), ("Successful", "disruption")]
)
async def test_instance_refresh_is_reported(status: str, kind: str) -> None:
    group = await describe({}, InstanceRefreshes=[{"Status": status}])
    assert [p.kind for p in group.problems] == [kind]


@pytest.mark.parametrize(
    ("policy", "is_refused"),
    [
        ("{AutoScalingRollingUpdate: {MaxBatchSize: !Ref Batch}}", True),
        ("{AutoScalingReplacingUpdate: {WillReplace: true}}", True),
        ("!If [Roll, {AutoScalingRollingUpdate: {}}, {}]", True),
        ("{AutoScalingReplacingUpdate: {WillReplace: false}}", False),
        ("{AutoScalingScheduledAction: {IgnoreUnmodifiedGroupSizeProperties: true}}", False),
        ("", False),
    ],
)
async def test_update_policy_that_replaces_instances_is_refused(
    policy: str, is_refused: bool
) -> None:
    tags = [{"Key": STACK_TAG, "Value": "shop"}, {"Key": LOGICAL_ID_TAG, "Value": "Web"}]
    body = f"Resources:\n  Web:\n    UpdatePolicy: {policy}\n"
    group = await describe({"Tags": tags}, TemplateBody=body)
    assert [p.kind for p in group.problems] == ["rollout-on-publish"] * is_refused


async def test_instances_are_compared_with_every_template_of_a_mixed_group() -> None:
    mixed = {
        "LaunchTemplateSpecification": template("amd", "$Default"),
        "Overrides": [{}, {"LaunchTemplateSpecification": template("arm", "7")}],
    }
    instances = [
        instance("i-1", LaunchTemplate=template("amd", "2")),
        instance("i-2", LaunchTemplate=template("arm", "7")),
        instance("i-3", LaunchTemplate=template("amd", "7")),
        instance("i-4", LaunchConfigurationName="old", LifecycleState="Terminating:Wait"),
        instance("i-5", LifecycleState="Warmed:Stopped"),
    ]
    group = await describe(
        {"MixedInstancesPolicy": {"LaunchTemplate": mixed}, "Instances": instances},
        LaunchTemplates=[
            {"LaunchTemplateId": "amd", "DefaultVersionNumber": 2, "LatestVersionNumber": 7}
        ],
    )
    assert [m.outdated for m in group.machines] == [False, False, True, True]
    assert (group.revision, len(group.active)) == ("amd:2 arm:7", 3)
