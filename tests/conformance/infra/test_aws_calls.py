"""The requests that the AWS adapters send through boto3, checked against a moto server."""

from collections.abc import Iterator

import anyio
import pytest

from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.machines import GroupHost, HostConfig
from pawl.infra.aws.api import AwsError, BotoClient
from pawl.infra.aws.balancer import AwsBalancer
from pawl.infra.aws.targets import ClassicBalancer, TargetGroup, Targets
from support.moto_server import REGION, Account, StubHosts, moto


@pytest.fixture(scope="module")
def account() -> Iterator[Account]:
    with moto() as url:
        yield Account(url)


@pytest.mark.parametrize("kind", ["aws-nlb", "aws-elb"])
def test_api_server_is_drained_and_enabled_again(account: Account, kind: str) -> None:
    async def run() -> None:
        aws = BotoClient(REGION, account.url)
        records = StubHosts()
        machines = (await account.driver("api").describe()).machines
        hosts = [
            HostConfig(name=f"cp-{number}", address=m.address, roles=("control-plane",))
            for number, m in enumerate(machines, 1)
        ]
        targets: Targets = (
            TargetGroup(aws, account.target_group)
            if kind == "aws-nlb"
            else ClassicBalancer(aws, "api")
        )
        balancer = AwsBalancer(targets, records, lambda: hosts, 6443)
        assert {m.admin for m in await balancer.members()} == {"maint"}
        for host in hosts:
            await balancer.enable(host.name, 7)
        assert {(m.admin, m.check) for m in await balancer.members()} == {("ready", "up")}
        await balancer.drain("cp-2", 7)
        out = {m.name for m in await balancer.members() if m.admin != "ready"}
        assert out == {"cp-2"}
        assert records.kept[-1] == ("cp-2", 7, "drain")
        assert await balancer.connection_count("cp-2") == 0
        await balancer.remove("cp-1", 7)
        assert {m.name for m in await balancer.members() if m.admin == "ready"} == {"cp-3"}

        # A machine of a group joins and leaves without any access to its host.
        records.kept.clear()
        new = machines[0]
        hosts[0] = GroupHost(
            name=new.id, address=new.address, roles=("control-plane",), group="api", machine=new.id
        )
        await balancer.enable(new.id, 7)
        assert (await balancer.members())[0].admin == "ready"
        await balancer.drain(new.id, 7)
        assert (await balancer.members())[0].admin != "ready"
        assert await balancer.connection_count(new.id) == (None if kind == "aws-nlb" else 0)
        assert records.kept == []

    anyio.run(run)


def test_aws_errors_are_distinguished_from_an_unreachable_endpoint(account: Account) -> None:
    async def run() -> None:
        with pytest.raises(AwsError) as refused:
            await BotoClient(REGION, account.url)("ec2", "get_console_output", InstanceId="i-1")
        assert refused.value.code.startswith("InvalidInstanceID")
        with pytest.raises(Unreachable, match="cannot call AWS"):
            await BotoClient(REGION, "http://127.0.0.1:1")("ec2", "describe_instances")

    anyio.run(run)
