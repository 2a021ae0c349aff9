"""Contract tests for the `Machines` port, run against every provider.

To test a new provider, add a harness. The end-to-end runs in tests/lab cover the lab provider.
"""

from __future__ import annotations

import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path

import anyio
import pytest

from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import Machine
from pawl.core.ports.machines import MachineImage, Machines
from pawl.infra.aws.api import BotoClient
from pawl.infra.aws.machines import AwsMachines
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual
from support.moto_server import GROUPS, REGION, Account, StubHosts, moto
from support.sim.aws import AwsCluster
from support.terraform_module import TerraformEnvironment

OLD, NEW = "3.5.33", "3.6.14"
WORKER = MachineImage(versions={"kubernetes": "1.37.0"}, epoch=7)
Test = Callable[[Machines], Awaitable[None]]


def simulated(test: Test) -> None:
    """Run a test against a simulated provider with all roles. etcd-1 runs `OLD` and is stopped."""

    async def run() -> None:
        cluster = SimCluster(etcd_version=OLD)
        session = cluster.session("me")
        cluster.world.stop(cluster.world.hosts["etcd-1"], "etcd")
        assert session.machines is not None
        await test(session.machines)
        assert cluster.world.violations == []

    run_virtual(run())


def on_terraform(test: Test) -> None:
    """Run a test against the real Terraform core with fake machines, which are all etcd members."""
    with tempfile.TemporaryDirectory() as directory:
        rig = TerraformEnvironment(Path(directory))
        rig.create_members(OLD)
        anyio.run(test, rig.machines())


def on_simulated_aws(test: Test) -> None:
    """Run a test against simulated Auto Scaling groups with realistic delays."""

    async def run() -> None:
        cluster = AwsCluster()
        cluster.aws.groups["web"].least = 0
        machines = cluster.session("me").machines
        assert machines is not None
        await test(machines)
        assert cluster.world.violations == []

    run_virtual(run())


def on_moto(test: Test) -> None:
    """Run a test against the same Auto Scaling groups through boto3."""
    with moto() as url:
        account = Account(url)
        anyio.run(test, AwsMachines(BotoClient(REGION, url), GROUPS, StubHosts(), 5.0))
        assert len(account.group("api")["Instances"]) == 3


HARNESSES = {"simulated": simulated, "simulated AWS": on_simulated_aws, "moto": on_moto}
REPLACING = {"simulated": simulated, "terraform": on_terraform}
"""Providers that recreate a machine with its existing disk and address. Machines that are declared
in Git are never added or removed."""


@pytest.fixture(params=HARNESSES)
def provided(request: pytest.FixtureRequest) -> Callable[[Test], None]:
    return HARNESSES[request.param]


@pytest.fixture(params=REPLACING)
def replacing(request: pytest.FixtureRequest) -> Callable[[Test], None]:
    return REPLACING[request.param]


async def named(machines: Machines, name: str) -> list[Machine]:
    return [m for m in await machines.list() if m.name == name]


def test_machine_exists_when_add_returns(provided: Callable[[Test], None]) -> None:
    async def test(machines: Machines) -> None:
        created = await machines.add("worker-9", "worker", "default", WORKER)
        assert (created.name, created.pool, created.roles) == ("worker-9", "default", ("worker",))
        assert created.running
        assert created.address
        assert created.versions["kubelet"] == "1.37.0"
        assert await named(machines, "worker-9") == [created]

    provided(test)


def test_add_is_idempotent(provided: Callable[[Test], None]) -> None:
    """After a crash, pawl does not know whether the machine was created."""

    async def test(machines: Machines) -> None:
        created = await machines.add("worker-9", "worker", "default", WORKER)
        assert await machines.add("worker-9", "worker", "default", WORKER) == created
        assert len(await named(machines, "worker-9")) == 1

    provided(test)


def test_replaced_machine_keeps_its_name_and_address(replacing: Callable[[Test], None]) -> None:
    async def test(machines: Machines) -> None:
        (before,) = await named(machines, "etcd-1")
        created = await machines.replace("etcd-1", MachineImage(versions={"etcd": NEW}, epoch=7))
        assert (created.name, created.address, created.roles) == (
            before.name,
            before.address,
            before.roles,
        )
        assert created.identity != before.identity
        assert created.versions["etcd"] == NEW

    replacing(test)


def test_remove_is_idempotent(
    provided: Callable[[Test], None],
) -> None:
    async def test(machines: Machines) -> None:
        await machines.remove("worker-1")
        assert await named(machines, "worker-1") == []
        await machines.remove("worker-1")
        assert await named(machines, "worker-2")

    provided(test)


def test_new_machine_reports_what_it_replaces(provided: Callable[[Test], None]) -> None:
    async def test(machines: Machines) -> None:
        image = MachineImage(versions=WORKER.versions, epoch=7, replaces="old-id")
        await machines.add("worker-9", "worker", "default", image)
        recorded = {m.name: m.replaces for m in await machines.list() if m.replaces}
        assert recorded == {"worker-9": "old-id"}

    provided(test)


def test_cleanup_is_idempotent(provided: Callable[[Test], None]) -> None:
    async def test(machines: Machines) -> None:
        await machines.add("worker-9", "worker", "default", WORKER)
        await machines.clean_up({})
        assert await machines.pending_cleanup({}) == ()
        await machines.clean_up({})

    provided(test)


def test_auto_scaling_group_rejects_replace_and_suggests_terraform() -> None:
    async def test(machines: Machines) -> None:
        with pytest.raises(Refused, match="provider: terraform"):
            await machines.replace("worker-1", WORKER)

    on_simulated_aws(test)
