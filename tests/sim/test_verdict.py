"""Every command reports the same verdict, and that of a rollback states whether it helped."""

import json
import re
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import pytest

from pawl.app.reporting.cluster_facts import read_status
from pawl.app.runs.earlier_runs import unaccepted_failure
from pawl.app.simulated.simulation import IN_MEMORY_WORLD
from pawl.app.wiring import open_session
from pawl.core.decision.run_notifications import alert_for
from pawl.core.engine.run_journal import read_run_state
from pawl.simulator.kubernetes.pods import Deployment
from support.sampling import sampled
from support.sim.drill import API, NEW, Drill
from support.sim.harness import virtual

UPGRADE = f"upgrade --to {NEW} --etcd keep"
ORDERS, METRICS = "shop/Deployment/orders", "v1beta1.metrics.k8s.io"
ALWAYS = "1."
"""A value of `Deployment.breaks_on` that matches every version."""


class Case(NamedTuple):
    """A cluster before its last run, with the expected exit code and start of the verdict."""

    drill: Drill
    command: str
    code: int
    verdict: str
    workstation: str = "first"


def with_orders(breaks_on: str, workers: int = 2) -> tuple[Drill, Deployment]:
    drill = Drill(workers=workers, workloads=False)
    orders = Deployment("shop", "orders", 2, service=True, breaks_on=breaks_on)
    drill.deploy(orders)
    return drill, orders


async def upgrade(drill: Drill, code: int = 0) -> str:
    """Run an upgrade, and return the command that rolls it back."""
    assert await drill.pawl(f"{UPGRADE} --yes") == code
    await drill.pawl("runs -o json")
    return f"rollback {json.loads(drill.out)[0]['run']}"


async def clean_upgrade() -> Case:
    return Case(with_orders("")[0], UPGRADE, 0, "The upgrade completed without incidents")


async def paused_upgrade() -> Case:
    return Case(with_orders("1.34")[0], UPGRADE, 1, "The run is waiting")


async def failed_upgrade() -> Case:
    drill, _ = with_orders("")
    drill.world.crashing.add((f"{API}@cp-2", NEW))
    return Case(drill, UPGRADE, 4, "The run stopped")


async def skipped_node() -> Case:
    drill = Drill(workers=10, workloads=False)
    drill.once(
        lambda: set(drill.versions(API)) == {NEW}, lambda: drill.world.power_off("worker-7"), 130
    )
    return Case(drill, UPGRADE, 1, "The upgrade completed.* Skipped nodes: worker-7")


async def node_down_before_the_upgrade() -> Case:
    drill = Drill(workers=10, workloads=False)
    drill.world.power_off("worker-7")
    await drill.wait(600)
    return Case(drill, UPGRADE, 1, "The upgrade completed.* Skipped nodes: worker-7")


async def rollback_repairs() -> Case:
    drill, _ = with_orders("1.34")
    return Case(drill, await upgrade(drill, 1), 0, rf"{ORDERS} recovered after [1-9][^.]+\. The")


async def rollback_repairs_nothing() -> Case:
    drill, orders = with_orders("1.34")
    command = await upgrade(drill, 1)
    orders.breaks_on = ALWAYS
    return Case(drill, command, 1, rf"{ORDERS} is still down\. The rollback completed")


async def rollback_breaks_an_application() -> Case:
    drill = Drill(workers=2, workloads=False)
    command = await upgrade(drill)
    drill.deploy(Deployment("shop", "orders", 2, service=True, breaks_on="1.33"))
    await drill.wait(600)
    return Case(drill, command, 1, f"The rollback completed.*{ORDERS} .*not recovered")


async def broken_before_the_upgrade() -> Case:
    drill, _ = with_orders(ALWAYS)
    return Case(drill, await upgrade(drill), 0, f"{ORDERS} is still down, as it was before")


async def unknown_baseline() -> Case:
    case = await broken_before_the_upgrade()
    return case._replace(code=1, verdict=f"{ORDERS} is still down.* unknown", workstation="second")


async def aggregated_api_stays_down() -> Case:
    drill, _ = with_orders("")
    drill.world.api_services[METRICS] = ""
    command = await upgrade(drill)
    drill.world.api_services[METRICS] = "MissingEndpoints"
    return Case(drill, command, 1, rf"APIService/{METRICS} is still down\.")


CASES: dict[str, Callable[[], Awaitable[Case]]] = {
    prepare.__name__: prepare
    for prepare in (
        clean_upgrade,
        paused_upgrade,
        failed_upgrade,
        skipped_node,
        node_down_before_the_upgrade,
        rollback_repairs,
        rollback_repairs_nothing,
        rollback_breaks_an_application,
        broken_before_the_upgrade,
        unknown_baseline,
        aggregated_api_stays_down,
    )
}
SAMPLE = ("skipped_node", "rollback_repairs_nothing", "rollback_breaks_an_application")


async def assert_all_agree(case: Case) -> None:
    drill = case.drill
    assert await drill.pawl("report -o json", case.workstation) == case.code
    report = json.loads(drill.out)
    summary = report["verdict"]["summary"]
    assert re.match(case.verdict, summary), summary
    if report["outcome"] == "done":
        assert [line for line in report["verdict"]["lines"] if ". " in line] == []
    if report["outcome"] != "done":
        return
    config = drill.workstation(case.workstation) / "pawl.yaml"
    IN_MEMORY_WORLD.set(drill.world)
    async with open_session(config, offline=True) as session:
        assert bool(unaccepted_failure(session)) == bool(case.code)  # A repeated GitOps job.
        status = read_status(session)
        alert = alert_for(status, read_run_state(session.journal, status.run))
    assert alert
    assert status.why.replace("\n", " ").startswith(summary)
    assert (status.kind == "problems") == ("problems" in alert.status) == bool(case.code)
    assert await drill.pawl(f"{case.command} --yes", case.workstation) == case.code
    if case.command == UPGRADE:  # The recheck in deploy/argo/upgrade.yaml.
        await drill.wait(86400)
        assert await drill.pawl(f"{UPGRADE} --yes=false") == case.code


@pytest.mark.parametrize("name", sampled(CASES, *SAMPLE))
@virtual
async def test_all_commands_agree_after_a_run_with_yes(name: str) -> None:
    case = await CASES[name]()
    assert await case.drill.pawl(f"{case.command} --yes", case.workstation) == case.code
    await assert_all_agree(case)


@pytest.mark.parametrize("name", sampled(CASES, "rollback_repairs"))
@virtual
async def test_all_commands_agree_after_an_approved_plan(name: str) -> None:
    case = await CASES[name]()
    drill, at = case.drill, case.workstation
    await drill.pawl(f"{case.command.replace('upgrade', 'plan')} -o json", at)
    plan, _ = json.JSONDecoder().raw_decode(drill.out, drill.out.index("{"))
    names = " ".join({step["approval"] for step in plan["steps"]})
    assert await drill.pawl(f"approve {plan['digest']} plan {names}", at) == 0
    assert await drill.pawl(f"run {plan['digest']}", at) == case.code
    await assert_all_agree(case)


@pytest.mark.full
@virtual
async def test_skipped_node_stops_counting_once_it_is_upgraded() -> None:
    drill = (await skipped_node()).drill
    await upgrade(drill, 1)
    assert await drill.pawl(f"{UPGRADE} --yes=false", "second") == 1
    drill.world.boot("worker-7")
    await drill.wait(600)
    await upgrade(drill)
    assert set(drill.versions("kubelet")) == {NEW}
    assert await drill.pawl(f"{UPGRADE} --yes=false") == 0
