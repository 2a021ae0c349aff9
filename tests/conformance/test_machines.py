"""The `Machines` port: what pawl relies on, asked of each provider in the same words.

A new provider adds its harness. The lab's own is used by whole runs in tests/lab.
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
from support.terraform_module import Rig

OLD, NEW = "3.5.33", "3.6.14"
WORKER = MachineImage(versions={"kubernetes": "1.37.0"}, epoch=7)
Test = Callable[[Machines], Awaitable[None]]


def simulated(test: Test) -> None:
    """A provider with machines in all roles, of which etcd-1 is at OLD and off duty."""

    async def run() -> None:
        cluster = SimCluster(etcd_version=OLD)
        session = cluster.session("me")
        cluster.world.stop(cluster.world.hosts["etcd-1"], "etcd")
        assert session.machines is not None
        await test(session.machines)
        assert cluster.world.violations == []

    run_virtual(run())


def declared(test: Test) -> None:
    """Terraform's real core over pretended machines: etcd members alone."""
    with tempfile.TemporaryDirectory() as place:
        rig = Rig(Path(place))
        rig.create_members(OLD)
        anyio.run(test, rig.machines())


def on_simulated_aws(test: Test) -> None:
    """Auto Scaling groups, with the delays of AWS."""

    async def run() -> None:
        cluster = AwsCluster()
        cluster.aws.groups["web"].least = 0
        machines = cluster.session("me").machines
        assert machines is not None
        await test(machines)
        assert cluster.world.violations == []

    run_virtual(run())


def on_moto(test: Test) -> None:
    """The same groups through boto3."""
    with moto() as url:
        account = Account(url)
        anyio.run(test, AwsMachines(BotoClient(REGION, url), GROUPS, StubHosts(), 5.0))
        assert len(account.group("api")["Instances"]) == 3


HARNESSES = {"simulated": simulated, "simulated AWS": on_simulated_aws, "moto": on_moto}
REPLACING = {"simulated": simulated, "terraform": declared}
"""Those that make machines anew, with the disk and address that they have. What is declared in git
is neither added nor removed."""


@pytest.fixture(params=HARNESSES)
def provided(request: pytest.FixtureRequest) -> Callable[[Test], None]:
    return HARNESSES[request.param]


@pytest.fixture(params=REPLACING)
def replacing(request: pytest.FixtureRequest) -> Callable[[Test], None]:
    return REPLACING[request.param]


async def named(machines: Machines, name: str) -> list[Machine]:
    return [m for m in await machines.list() if m.name == name]


def test_a_machine_is_there_when_add_returns(provided: Callable[[Test], None]) -> None:
    async def test(machines: Machines) -> None:
        made = await machines.add("worker-9", "worker", "default", WORKER)
        assert (made.name, made.pool, made.roles) == ("worker-9", "default", ("worker",))
        assert made.running
        assert made.address
        assert made.versions["kubelet"] == "1.37.0"
        assert await named(machines, "worker-9") == [made]

    provided(test)


def test_adding_it_again_makes_no_second_one(provided: Callable[[Test], None]) -> None:
    """As after a crash, when nobody knows any more whether it was made."""

    async def test(machines: Machines) -> None:
        made = await machines.add("worker-9", "worker", "default", WORKER)
        assert await machines.add("worker-9", "worker", "default", WORKER) == made
        assert len(await named(machines, "worker-9")) == 1

    provided(test)


def test_a_replaced_machine_keeps_its_name_and_address(replacing: Callable[[Test], None]) -> None:
    async def test(machines: Machines) -> None:
        (before,) = await named(machines, "etcd-1")
        made = await machines.replace("etcd-1", MachineImage(versions={"etcd": NEW}, epoch=7))
        assert (made.name, made.address, made.roles) == (before.name, before.address, before.roles)
        assert made.identity != before.identity
        assert made.versions["etcd"] == NEW

    replacing(test)


def test_a_removed_machine_is_not_listed_and_may_be_removed_again(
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


def test_what_was_held_is_given_back_and_may_be_again(provided: Callable[[Test], None]) -> None:
    async def test(machines: Machines) -> None:
        await machines.add("worker-9", "worker", "default", WORKER)
        await machines.clean_up({})
        assert await machines.pending_cleanup({}) == ()
        await machines.clean_up({})

    provided(test)


def test_a_group_makes_no_machine_anew_and_names_who_can() -> None:
    async def test(machines: Machines) -> None:
        with pytest.raises(Refused, match="provider: terraform"):
            await machines.replace("worker-1", WORKER)

    on_simulated_aws(test)
