"""Runs a moto server that contains a cluster's Auto Scaling groups and load balancers.

moto stores the requested changes but does not simulate delays. It verifies that API calls are
well-formed, and `lab.immutable.documented` adds short pages and the limits of a group.
"""

import os
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import boto3
import httpx2
from moto.server import ThreadedMotoServer

from lab.immutable import moto_patches
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.ports.groups import Gate
from pawl.infra.aws.api import BotoClient
from pawl.infra.aws.driver import AsgDriver
from support.terraform_module import OLD

REGION = "eu-central-1"
FAKE_AWS_ENV = {
    "AWS_ACCESS_KEY_ID": "nobody",
    "AWS_SECRET_ACCESS_KEY": "nothing",
    "AWS_DEFAULT_REGION": REGION,
    "AWS_EC2_METADATA_DISABLED": "true",
    "MOTO_EC2_LOAD_DEFAULT_AMIS": "false",  # every image query would read thousands of AMIs
}


class StubHosts:
    """A stub implementation of `DrainRecords` for hosts that exist only in moto."""

    def __init__(self) -> None:
        self.kept: list[tuple[str, int, str]] = []

    async def record_drain_state(
        self, host: str, epoch: int, state: str, server: str, since: float | None = None
    ) -> None:
        self.kept.append((host, epoch, state))

    async def connected_peers(self, host: str, port: int) -> frozenset[str]:
        return frozenset()


@contextmanager
def moto() -> Iterator[str]:
    """Yield the URL of an empty moto server, with fake AWS credentials set in the environment."""
    moto_patches.apply()
    before = dict(os.environ)
    os.environ.update(FAKE_AWS_ENV)
    server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
    server.start()
    host, port = server.get_host_and_port()
    url = f"http://{host}:{port}"
    try:
        # All moto servers in a process share their state.
        httpx2.post(f"{url}/moto-api/reset", timeout=60.0).raise_for_status()
        yield url
    finally:
        server.stop()
        os.environ.clear()
        os.environ.update(before)


class Account:
    """The AWS resources that Terraform would create for a cluster.

    These are the Auto Scaling groups `api` and `web`, and a target group and a classic load
    balancer for the API servers. `style` selects how the groups refer to their launch template:
    "numbered", "latest" or "mixed".
    """

    def __init__(self, url: str, style: str = "numbered") -> None:
        self.url, self._style = url, style
        self.aws = BotoClient(REGION, url)
        self.ec2 = self.client("ec2")
        self.scaling = self.client("autoscaling")
        vpc = self.ec2.create_vpc(CidrBlock="198.18.0.0/16")["Vpc"]["VpcId"]
        subnet = self.ec2.create_subnet(
            VpcId=vpc, CidrBlock="198.18.1.0/24", AvailabilityZone=f"{REGION}a"
        )["Subnet"]["SubnetId"]
        image = self.ec2.register_image(Name="machine")["ImageId"]
        self.subnet, self.image = subnet, image
        self._template = self.ec2.create_launch_template(
            LaunchTemplateName="machine",
            LaunchTemplateData=self._template_data(OLD),
        )["LaunchTemplate"]["LaunchTemplateId"]
        self.target_group = self.client("elbv2").create_target_group(
            Name="api", Protocol="TCP", Port=6443, VpcId=vpc, TargetType="instance"
        )["TargetGroups"][0]["TargetGroupArn"]
        listener = {"Protocol": "TCP", "LoadBalancerPort": 6443, "InstancePort": 6443}
        self.client("elb").create_load_balancer(
            LoadBalancerName="api", Listeners=[listener], Subnets=[subnet]
        )
        for name in ("api", "web"):
            self.scaling.create_auto_scaling_group(
                AutoScalingGroupName=name,
                MinSize=3,
                MaxSize=3,
                DesiredCapacity=3,
                VPCZoneIdentifier=subnet,
                **self._launch_arguments(1),
            )

    def client(self, service: str) -> Any:
        return boto3.client(service, region_name=REGION, endpoint_url=self.url)

    def _template_data(self, version: str) -> dict[str, str]:
        user_data = b64encode(version.encode()).decode()
        return {"ImageId": self.image, "InstanceType": "t3.small", "UserData": user_data}

    def _launch_arguments(self, number: int) -> dict[str, Any]:
        version = str(number) if self._style == "numbered" else "$Latest"
        template = {"LaunchTemplateId": self._template, "Version": version}
        if self._style != "mixed":
            return {"LaunchTemplate": template}
        mixed = {
            "LaunchTemplateSpecification": template,
            "Overrides": [{"InstanceType": "t3.small"}],
        }
        return {"MixedInstancesPolicy": {"LaunchTemplate": mixed}}

    def driver(self, name: str, role: GroupRole = "worker") -> AsgDriver:
        async def publish(version: str, gate: Gate) -> None:
            await gate()
            number = self.ec2.create_launch_template_version(
                LaunchTemplateId=self._template,
                LaunchTemplateData=self._template_data(version),
            )["LaunchTemplateVersion"]["VersionNumber"]
            if self._style == "numbered":
                arguments = self._launch_arguments(number)
                self.scaling.update_auto_scaling_group(AutoScalingGroupName=name, **arguments)

        config = GroupConfig(name=name, role=role, asg=name)
        return AsgDriver(config, self.aws, publish)

    def group(self, name: str) -> dict[str, Any]:
        response = self.scaling.describe_auto_scaling_groups(AutoScalingGroupNames=[name])
        return dict(response["AutoScalingGroups"][0])
