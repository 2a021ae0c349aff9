"""Runs the recipes in deploy/ with the real tools against moto. CI does not install these tools.

    tools/setup python sh -c "PYTHONPATH=.:src:tests python -m support.recipes RECIPE"

`cloudformation` needs the AWS CLI and `moto[cloudformation]`. No machine boots.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from typing import Any

import anyio
from anyio.lowlevel import checkpoint

from pawl.core.model.settings.groups import GroupConfig
from pawl.infra.aws.driver import AsgDriver
from pawl.infra.aws.problems import LOGICAL_ID_TAG, STACK_TAG
from support.moto_server import Account, moto
from support.paths import ROOT

OLD, NEW = "1.33.4", "1.34.3"


def run(*argv: object) -> str:
    print("+", *argv, flush=True)
    return subprocess.run([*map(str, argv)], check=True, stdout=subprocess.PIPE, text=True).stdout


def driver_of(account: Account, config: GroupConfig, recipe: str, *arguments: str) -> AsgDriver:
    async def publish(version: str) -> None:
        run(ROOT / "deploy" / recipe / "publish", *arguments, version)

    return AsgDriver(config, account.aws, publish)


async def roll_out(driver: AsgDriver) -> None:
    """Publish the new version, replace every instance, and publish again without effect."""
    before = await driver.describe(fresh=True)
    assert before.active
    assert {p.kind for p in before.problems} <= {"interference"}, before.problems
    await driver.publish(NEW)
    published = await driver.describe()
    assert [(m.id, m.outdated) for m in published.active] == [(m.id, True) for m in before.active]
    await driver.hold()
    for machine in before.active:
        if before.surges:
            await driver.surge(before.size + 1, checkpoint)
        await driver.retire(machine.id, machine.name, shrink=before.surges)
    await driver.restore(before.settings)
    await driver.publish(NEW)
    after = await driver.describe()
    assert [m.outdated for m in after.active] == [False] * before.size
    assert (after.revision, after.settings) == (published.revision, before.settings)


def stack_template(account: Account, name: str, **attributes: Any) -> str:
    data = {
        "ImageId": account.image,
        "InstanceType": {"Ref": "Type"},
        "UserData": {"Fn::Base64": {"Ref": "Version"}},
    }
    group = {
        "AutoScalingGroupName": name,
        **dict.fromkeys(("MinSize", "MaxSize", "DesiredCapacity"), 2),
        "VPCZoneIdentifier": [account.subnet],
        # Unlike AWS, moto neither adds these tags nor reevaluates `LatestVersionNumber`.
        "Tags": [{"Key": STACK_TAG, "Value": name}, {"Key": LOGICAL_ID_TAG, "Value": "Group"}],
        "LaunchTemplate": {
            "LaunchTemplateId": {"Ref": "Template"},
            "Version": "$Latest",
        },
    }
    resources = {
        "Template": {
            "Type": "AWS::EC2::LaunchTemplate",
            "Properties": {"LaunchTemplateName": name, "LaunchTemplateData": data},
        },
        "Group": {"Type": "AWS::AutoScaling::AutoScalingGroup", "Properties": group, **attributes},
    }
    parameters = {key: {"Type": "String"} for key in ("Version", "Type")}
    return json.dumps({"Parameters": parameters, "Resources": resources})


async def cloudformation(account: Account) -> None:
    client = account.client("cloudformation")

    def create(name: str, **attributes: Any) -> AsgDriver:
        values = {"Version": OLD, "Type": "t3.small"}
        client.create_stack(
            StackName=name,
            TemplateBody=stack_template(account, name, **attributes),
            Parameters=[{"ParameterKey": k, "ParameterValue": v} for k, v in values.items()],
        )
        config = GroupConfig(name=name, role="worker", asg=name)
        return driver_of(account, config, "cloudformation", name, "Version")

    rolling = create("rolling", UpdatePolicy={"AutoScalingRollingUpdate": {"MaxBatchSize": 1}})
    assert [p.kind for p in (await rolling.describe()).problems] == ["rollout-on-publish"]
    await roll_out(create("shop"))
    (stack,) = client.describe_stacks(StackName="shop")["Stacks"]
    assert {p["ParameterValue"] for p in stack["Parameters"]} == {NEW, "t3.small"}


if __name__ == "__main__":
    with moto() as url:
        os.environ["AWS_ENDPOINT_URL"] = url
        anyio.run({"cloudformation": cloudformation}[sys.argv[1]], Account(url))
    print("passed")
