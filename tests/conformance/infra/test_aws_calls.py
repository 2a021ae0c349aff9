"""The requests that the AWS adapters send through boto3, checked against a moto server."""

from __future__ import annotations

from collections.abc import Iterator

import anyio
import pytest

from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.machines import HostConfig
from pawl.core.ports.machines import MachineImage
from pawl.infra.aws.api import AwsError, BotoClient
from pawl.infra.aws.balancer import AwsBalancer
from pawl.infra.aws.groups import INTERFERING_PROCESSES
from pawl.infra.aws.machines import AwsMachines
from pawl.infra.aws.targets import ClassicBalancer, TargetGroup, Targets
from support.moto_server import GROUPS, REGION, Account, StubHosts, moto


@pytest.fixture(scope="module")
def account() -> Iterator[Account]:
    with moto() as url:
        yield Account(url)


@pytest.mark.parametrize("kind", ["aws-nlb", "aws-elb"])
def test_api_server_is_drained_and_enabled_again(account: Account, kind: str) -> None:
    async def run() -> None:
        aws = BotoClient(REGION, account.url)
        records = StubHosts()
        machines = await AwsMachines(aws, GROUPS, records, 5.0).list()
        hosts = [
            HostConfig(name=m.name, address=m.address, roles=("control-plane",))
            for m in machines
            if m.roles == ("control-plane",)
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

    anyio.run(run)


def test_cleanup_restores_the_auto_scaling_group(account: Account) -> None:
    async def run() -> None:
        machines = AwsMachines(BotoClient(REGION, account.url), GROUPS, StubHosts(), 5.0)
        image = MachineImage(versions={"kubernetes": "1.37.0"}, epoch=7)
        await machines.add("worker-9", "worker", "default", image)
        assert await machines.pending_cleanup({}) == (
            f"The group web resumes {', '.join(INTERFERING_PROCESSES)}.",
        )
        held = {p["ProcessName"] for p in account.group("web")["SuspendedProcesses"]}
        assert held == {*INTERFERING_PROCESSES}
        await machines.remove("worker-9")
        await machines.clean_up({})
        await machines.clean_up({})
        assert await machines.pending_cleanup({}) == ()
        group = account.group("web")
        assert group["SuspendedProcesses"] == []
        assert {t["Key"]: t["Value"] for t in group["Tags"]} == {
            "pawl:kubernetes": "1.36.0",
            "pawl:epoch": "7",
        }
        upgraded = {f"worker-{n}": "1.36.4" for n in (1, 2, 3)}  # in place
        assert await machines.pending_cleanup(upgraded) == (
            "The group web now launches machines with 1.36.4.",
        )
        await machines.clean_up(upgraded)
        assert await machines.pending_cleanup(upgraded) == ()
        assert await machines.pending_cleanup({"worker-1": "1.36.4"}) == (), (
            "the versions of the other nodes are unknown"
        )

    anyio.run(run)


def test_aws_errors_are_distinguished_from_an_unreachable_endpoint(account: Account) -> None:
    async def run() -> None:
        with pytest.raises(AwsError) as refused:
            await BotoClient(REGION, account.url)("ec2", "get_console_output", InstanceId="i-1")
        assert refused.value.code.startswith("InvalidInstanceID")
        with pytest.raises(Unreachable, match="cannot call AWS"):
            await BotoClient(REGION, "http://127.0.0.1:1")("ec2", "describe_instances")

    anyio.run(run)
