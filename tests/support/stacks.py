"""CloudFormation stacks with Auto Scaling groups, in the lab's emulator and moto."""

import json
import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import boto3

from lab.immutable.cloudformation import server
from lab.immutable.cloudformation.api import CloudFormation
from lab.immutable.cloudformation.resources import GROUP, LAUNCH_TEMPLATE
from lab.immutable.cloudformation.stack import Stack
from pawl.infra.aws.api import BotoClient
from support.moto_server import REGION, moto

OLD, NEW = "1.33.4", "1.34.3"
VERSION = {"Ref": "Version"}


class StackAccount:
    """An account with one subnet and one image. `emulator` is its CloudFormation."""

    def __init__(self, emulator: CloudFormation) -> None:
        self.emulator, self.aws = emulator, BotoClient(REGION)
        self.session = boto3.Session(region_name=REGION)
        self.ec2, self.scaling, self.client = map(
            self.session.client, ("ec2", "autoscaling", "cloudformation")
        )
        vpc = self.ec2.create_vpc(CidrBlock="198.18.0.0/16")["Vpc"]["VpcId"]
        subnet = self.ec2.create_subnet(VpcId=vpc, CidrBlock="198.18.0.0/20")
        self.subnet = subnet["Subnet"]["SubnetId"]
        self.image = self.ec2.register_image(Name="machine")["ImageId"]

    def group(self, name: str = "Web", version: Any = VERSION, **given: Any) -> dict[str, Any]:
        """Return a group and its launch template. `given` adds or replaces the group's
        properties."""
        data = {"ImageId": self.image, "UserData": {"Fn::Base64": version}}
        template = {
            "LaunchTemplateId": {"Ref": f"{name}Template"},
            "Version": {"Fn::GetAtt": [f"{name}Template", "LatestVersionNumber"]},
        }
        properties = {"MinSize": "1", "MaxSize": "4", "LaunchTemplate": template, **given}
        properties["VPCZoneIdentifier"] = [self.subnet]
        return {
            f"{name}Template": {
                "Type": LAUNCH_TEMPLATE,
                "Properties": {"LaunchTemplateData": data | {"InstanceType": "t3.small"}},
            },
            name: {"Type": GROUP, "Properties": properties},
        }

    def create(
        self, resources: dict[str, Any], sections: dict[str, Any] | None = None, **parameters: Any
    ) -> Stack:
        """Create a stack. A parameter is given by its value, or by a definition with a default."""
        declared = {
            key: {"Type": "String", **(p if isinstance(p, dict) else {"Default": p})}
            for key, p in {"Version": OLD, **parameters}.items()
        }
        values = [{"ParameterKey": k, "ParameterValue": p["Default"]} for k, p in declared.items()]
        for definition in declared.values():  # An update must then pass each value.
            del definition["Default"]
        template = {"Parameters": declared, "Resources": resources, **(sections or {})}
        created = self.client.create_stack(
            StackName=f"shop-{secrets.token_hex(3)}",
            TemplateBody=json.dumps(template),
            Parameters=values,
        )
        stack = self.emulator.stacks[created["StackId"]]
        while stack.status == "CREATE_IN_PROGRESS":
            self.client.describe_stacks(StackName=stack.id)
        assert stack.status == "CREATE_COMPLETE", stack.reason
        return stack

    def resize(self, stack: Stack, group: str = "Web", **sizes: int) -> None:
        name = stack.resources[group].id
        self.scaling.update_auto_scaling_group(AutoScalingGroupName=name, **sizes)

    def live(self, stack: Stack, group: str = "Web") -> tuple[int, int, int, set[str]]:
        """Return a group's minimum, maximum and desired size, and its instances."""
        names = [stack.resources[group].id]
        (found,) = self.scaling.describe_auto_scaling_groups(AutoScalingGroupNames=names)[
            "AutoScalingGroups"
        ]
        instances = {instance["InstanceId"] for instance in found["Instances"]}
        return found["MinSize"], found["MaxSize"], found["DesiredCapacity"], instances


@contextmanager
def stack_account() -> Iterator[StackAccount]:
    """Yield an account at which every AWS client of this process arrives."""
    with moto() as url:  # It also restores the environment.
        os.environ["AWS_ENDPOINT_URL"] = url
        emulator = CloudFormation(REGION)
        running, environment = server.serve(emulator)
        os.environ.update(environment)
        try:
            yield StackAccount(emulator)
        finally:
            running.shutdown()
            running.server_close()
