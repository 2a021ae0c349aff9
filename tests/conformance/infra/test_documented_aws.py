"""The lab's AWS behaves as documented where moto is kinder."""

from collections import Counter
from collections.abc import Iterator

import pytest
from botocore.exceptions import ClientError
from moto.core.models import DEFAULT_ACCOUNT_ID
from moto.ec2.models import ec2_backends
from moto.ec2.models.instances import InstanceState

from support.moto_server import REGION, Account, moto

WEB = {"AutoScalingGroupName": "web"}


@pytest.fixture(scope="module")
def account() -> Iterator[Account]:
    with moto() as url:
        yield Account(url)


def test_size_stays_within_the_limits(account: Account) -> None:
    instance = account.group("api")["Instances"][0]["InstanceId"]
    with pytest.raises(ClientError, match="outside the limits"):
        account.scaling.set_desired_capacity(AutoScalingGroupName="api", DesiredCapacity=4)
    with pytest.raises(ClientError, match="minimum size"):
        account.scaling.terminate_instance_in_auto_scaling_group(
            InstanceId=instance, ShouldDecrementDesiredCapacity=True
        )


def test_page_is_shorter_than_requested(account: Account) -> None:
    page = account.scaling.describe_auto_scaling_groups(MaxRecords=100)
    assert (len(page["AutoScalingGroups"]), "NextToken" in page) == (1, True)


def test_instance_is_listed_until_its_machine_is_off(account: Account) -> None:
    def states() -> dict[str, str]:
        return {i["InstanceId"]: i["LifecycleState"] for i in account.group("api")["Instances"]}

    name = next(iter(states()))
    account.scaling.terminate_instance_in_auto_scaling_group(
        InstanceId=name, ShouldDecrementDesiredCapacity=False
    )
    instance = ec2_backends[DEFAULT_ACCOUNT_ID][REGION].get_instance(name)
    instance._state = InstanceState("shutting-down", 32)  # as the lab does while it runs
    assert (states()[name], len(states())) == ("Terminating", 4)
    instance._state = InstanceState("terminated", 48)
    assert name not in states()


def test_instances_launch_in_the_emptiest_zone(account: Account) -> None:
    vpc = account.ec2.describe_subnets(SubnetIds=[account.subnet])["Subnets"][0]["VpcId"]
    other = account.ec2.create_subnet(
        VpcId=vpc, CidrBlock="198.18.2.0/24", AvailabilityZone=f"{REGION}b"
    )["Subnet"]["SubnetId"]
    subnets = f"{account.subnet},{other}"
    account.scaling.update_auto_scaling_group(**WEB, VPCZoneIdentifier=subnets, MaxSize=6)
    account.scaling.set_desired_capacity(**WEB, DesiredCapacity=6)
    group = account.group("web")
    assert list(Counter(i["AvailabilityZone"] for i in group["Instances"]).values()) == [3, 3]
    assert group["VPCZoneIdentifier"] == subnets
