"""Runs a moto server that contains a cluster's Auto Scaling groups and load balancers.

moto stores the requested changes but does not simulate delays. It can only verify that API calls
are well-formed and reach the server.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import boto3
import httpx2
from moto.autoscaling.responses import AutoScalingResponse
from moto.core.responses import ActionResult
from moto.server import ThreadedMotoServer

from pawl.core.model.settings.aws import AwsGroupConfig

REGION = "eu-central-1"
FAKE_AWS_ENV = {
    "AWS_ACCESS_KEY_ID": "nobody",
    "AWS_SECRET_ACCESS_KEY": "nothing",
    "AWS_DEFAULT_REGION": REGION,
    "AWS_EC2_METADATA_DISABLED": "true",
    "MOTO_EC2_LOAD_DEFAULT_AMIS": "false",  # every image query would read thousands of AMIs
}

GROUPS = (
    AwsGroupConfig(name="api", role="control-plane"),
    AwsGroupConfig(name="web", role="worker"),
)

# moto 5 does not implement instance refreshes, so return an empty list.
AutoScalingResponse.describe_instance_refreshes = lambda _: ActionResult({"InstanceRefreshes": []})


class StubHosts:
    """A stub implementation of `Records` and `HostAccess` for hosts that exist only in moto."""

    def __init__(self) -> None:
        self.kept: list[tuple[str, int, str]] = []

    async def record_drain_state(
        self, host: str, epoch: int, state: str, server: str, since: float | None = None
    ) -> None:
        self.kept.append((host, epoch, state))

    async def connected_peers(self, host: str, port: int) -> frozenset[str]:
        return frozenset()

    def has_host_key(self, instance: str, address: str) -> bool:
        return True

    async def verify_login(self, instance: str, name: str, address: str) -> None:
        return


@contextmanager
def moto() -> Iterator[str]:
    """Yield the URL of an empty moto server, with fake AWS credentials set in the environment."""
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
    balancer for the API servers.
    """

    def __init__(self, url: str) -> None:
        self.url = url
        self.ec2 = self._client("ec2")
        self.scaling = self._client("autoscaling")
        vpc = self.ec2.create_vpc(CidrBlock="198.18.0.0/16")["Vpc"]["VpcId"]
        subnet = self.ec2.create_subnet(
            VpcId=vpc, CidrBlock="198.18.1.0/24", AvailabilityZone=f"{REGION}a"
        )["Subnet"]["SubnetId"]
        image = self.ec2.register_image(Name="machine")["ImageId"]
        self.ec2.create_launch_template(
            LaunchTemplateName="machine",
            LaunchTemplateData={"ImageId": image, "InstanceType": "t3.small"},
        )
        self.target_group = self._client("elbv2").create_target_group(
            Name="api", Protocol="TCP", Port=6443, VpcId=vpc, TargetType="instance"
        )["TargetGroups"][0]["TargetGroupArn"]
        listener = {"Protocol": "TCP", "LoadBalancerPort": 6443, "InstancePort": 6443}
        self._client("elb").create_load_balancer(
            LoadBalancerName="api", Listeners=[listener], Subnets=[subnet]
        )
        self._group("api", "cp", subnet)
        self._group("web", "worker", subnet)

    def _client(self, service: str) -> Any:
        return boto3.client(service, region_name=REGION, endpoint_url=self.url)

    def _group(self, name: str, machine: str, subnet: str) -> None:
        """Create an Auto Scaling group of three instances, tagged with their pawl host names."""
        self.scaling.create_auto_scaling_group(
            AutoScalingGroupName=name,
            LaunchTemplate={"LaunchTemplateName": "machine", "Version": "1"},
            MinSize=0,
            MaxSize=4,
            DesiredCapacity=3,
            VPCZoneIdentifier=subnet,
        )
        for number, each in enumerate(self.group(name)["Instances"], 1):
            tags = {"pawl:name": f"{machine}-{number}", "pawl:kubernetes": "1.36.0"}
            self.ec2.create_tags(
                Resources=[each["InstanceId"]],
                Tags=[{"Key": k, "Value": v} for k, v in tags.items()],
            )

    def group(self, name: str) -> dict[str, Any]:
        response = self.scaling.describe_auto_scaling_groups(AutoScalingGroupNames=[name])
        return dict(response["AutoScalingGroups"][0])
