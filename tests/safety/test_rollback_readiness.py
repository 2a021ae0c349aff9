"""A rollback to the previous minor version waits for its findings to be fixed or waived."""

import re
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.app.check import waivers
from pawl.app.rollback_selection import find_rollback
from pawl.app.rollbacks.planning import plan_for_target
from pawl.app.rollbacks.rehearsal import RollbackRehearsal
from pawl.check.adapters.rollback import check_objects
from pawl.check.inventory.facts import Container, InventoryFacts, WorkloadFact
from pawl.check.rollback.objects import ObjectCheck
from pawl.check.rollback.versions import Downgrade
from pawl.core.model.errors import ConfigError, Refused, Unreachable
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plan import Origin, Plan, Target
from pawl.core.model.rehearsal import Rehearsal, Verdict
from pawl.core.model.upgrade_record import AddOnChange, PreviousVersions
from pawl.core.model.waivers import Waiver
from pawl.core.planning import overview, render
from pawl.core.planning.rollback.target import RollbackRequest
from pawl.core.release_data.store import default_release_data
from pawl.simulator.cluster import SimCluster
from pawl.simulator.compat_sources import FixedObjects
from support.sim.add_ons import CILIUM, with_add_ons
from support.sim.drill import API, NEW, OLD, Drill
from support.sim.harness import RUN, build_plan, run_plan, virtual
from support.sim.rollback import FAST_POLICY

WAIVER = Waiver(
    code="PAWL-B002", subject="DeviceClass gpu*", owner="ada", expires="2999-01-01", reason="unused"
)


def device_class(name: str) -> dict[str, Any]:
    metadata = {"name": name, "labels": {"team": "ml"}}
    return {"apiVersion": "resource.k8s.io/v1", "kind": "DeviceClass", "metadata": metadata}


@virtual
async def test_findings_block_the_plan_and_later_ones_stop_the_run(tmp_path: Path) -> None:
    cluster = SimCluster(
        policy=FAST_POLICY, elections=None, kubernetes="1.33.0", workloads=False,
        etcd=1, control_planes=1, workers=2,
    )  # fmt: skip
    file, config = tmp_path / "waivers.yaml", cluster.config
    cluster.config = replace(config, findings=replace(config.findings, waivers=str(file)))
    await run_plan(cluster, build_plan(cluster, Target(kubernetes="1.34.0")))

    async def rollback_plan() -> Plan:
        plan = (await find_rollback(cluster.session(), RollbackRequest(run=RUN))).plan
        assert plan is not None
        return plan

    clean = await rollback_plan()
    assert [f.code for f in clean.findings] == ["PAWL-C029"]
    assert [check.name for check in clean.skipped_checks] == ["rehearsal of the rollback"]
    assert render.rollback_readiness(clean) == "0 findings, but some checks did not run"
    assert "Readiness check  passed" in overview.text(replace(clean, skipped_checks=()))

    def fail() -> None:
        raise Unreachable("timeout")

    session: Any = cluster.session()
    session.sandbox_blocker = fail
    with pytest.raises(Refused, match=r"B006 rehearsal result: .*timeout"):
        await find_rollback(session, RollbackRequest(run=RUN))

    cluster.world.manifests += [device_class(f"gpu{number}") for number in range(6)]
    with pytest.raises(
        Refused, match=r"(?s)B002 DeviceClass gpu5: .* Owner: ml\..*pawl check waive"
    ):
        await rollback_plan()
    waivers.add(file, [WAIVER], "2000-01-01")
    plan = await rollback_plan()
    assert plan.waivers == (WAIVER,)
    assert render.rollback_readiness(replace(plan, skipped_checks=())) == "6 findings"

    cluster.world.manifests.append(device_class("late"))
    result = await run_plan(cluster, plan, run="back")
    assert "DeviceClass late" in result.why
    assert "gpu" not in result.why
    assert {a.emulation_version for a in cluster.state().api_servers} == {"1.34"}
    cluster.world.manifests.pop()
    assert (await run_plan(cluster, plan, run="back")).outcome == "done"


def test_data_loss_cannot_be_waived(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="cannot be waived"):
        waivers.add(tmp_path / "waivers.yaml", [replace(WAIVER, code="PAWL-B001")], "2000-01-01")


@virtual
async def test_unreadable_resource_blocks_the_rollback() -> None:
    class Unavailable(FixedObjects):
        def objects(self, versions: Any) -> Any:
            if versions[0].kind == "Pod":
                raise Unreachable("timeout")
            return super().objects(versions)

    check = ObjectCheck(Downgrade(default_release_data(), "1.34", "1.33"))
    (found,) = await check_objects(Unavailable(), check)
    assert (found.code, found.subject, found.is_blocking) == ("PAWL-B006", "resource pods", True)


@virtual
async def test_one_command_accepts_the_listed_findings_and_no_others() -> None:
    drill = Drill(kubernetes=NEW, etcd=1, control_planes=1, workers=1, workloads=False)
    drill.world.manifests += [device_class(name) for name in ("gpu", "nic*", "fpga")]
    assert await drill.pawl(f"rollback --to {OLD}") == 2
    assert drill.out.count("Check that nothing depends on the object") == 1
    (command,) = re.findall(r"pawl (check waive .*)", drill.out)
    assert await drill.pawl(f"{command} --expires 2999-01-01") == 0
    assert await drill.pawl(f"rollback --to {OLD}") == 0
    drill.world.manifests.append(device_class("nic2"))
    assert await drill.pawl(f"rollback --to {OLD}") == 2


@virtual
async def test_rehearsal_is_reused_only_locally_and_for_unchanged_objects() -> None:
    cluster = SimCluster(kubernetes=NEW, workers=1, workloads=False)
    session, request = cluster.session(), RollbackRequest(kubernetes=OLD)
    plan = (await find_rollback(session, request)).plan
    assert plan is not None
    assert plan.skipped_checks

    async def rehearsal(at: Any) -> RollbackRehearsal:
        state, readings = cluster.state(), await at.read_host_usage()
        objects = ObjectCheck(Downgrade(default_release_data(), "1.34", "1.33", []))
        await check_objects(at.object_source(state, "cp-1"), objects)
        return RollbackRehearsal(at, plan, state, readings, objects)

    (await rehearsal(session)).store(Rehearsal(verdict=Verdict.PASSED))
    again = (await find_rollback(session, request, is_preview=False)).plan
    assert again is not None
    assert again.skipped_checks == ()
    assert (await rehearsal(cluster.session("other"))).earlier_result() is None
    cluster.world.manifests.append(device_class("new"))
    assert (await rehearsal(session)).earlier_result() is None
    cluster.world.manifests.pop()
    await session.clock.sleep(3601)
    assert (await rehearsal(session)).earlier_result() is None


@virtual
async def test_immediate_rollback_rehearses_just_before_the_api_servers() -> None:
    cluster = SimCluster(kubernetes=NEW, workers=1, workloads=False)
    session: Any = cluster.session()
    session.sandbox_blocker = lambda: None
    plan = (await find_rollback(session, RollbackRequest(kubernetes=OLD), is_preview=False)).plan
    assert plan is not None
    assert plan.step(f"rollback/control-plane/{OLD}/readiness").action.rehearse

    async def fail(_: object, rollback: Plan, *, rehearse: bool) -> tuple[list[Finding], str]:
        return [
            finding(Code.OLD_VERSION_FAILS, "Deployment shop/web", "cannot create pods.", "")
        ] * rehearse, ""

    session.rollback_findings = fail
    assert "PAWL-B007" in (await run_plan(cluster, plan, session=session)).why
    state = cluster.state()
    assert {c.version for c in state.controllers} == {OLD}
    assert {a.emulation_version for a in state.api_servers} == {"1.34"}


@virtual
async def test_immediate_rollback_promises_no_rehearsal_without_access_to_etcd() -> None:
    cluster = SimCluster(kubernetes=NEW, workers=1, workloads=False)
    cluster.config = replace(cluster.config, etcd=None)
    session: Any = cluster.session()
    session.sandbox_blocker = lambda: None
    plan = (await find_rollback(session, RollbackRequest(kubernetes=OLD), is_preview=False)).plan
    assert plan is not None
    assert render.rollback_readiness(plan) == "0 findings, but some checks did not run"


@virtual
async def test_repair_is_not_refused_for_the_crashed_server_or_for_kube_proxy() -> None:
    drill = Drill(kubernetes=NEW, workers=1, workloads=False)
    drill.crash("kube-apiserver", "cp-1")
    await drill.wait(120)
    crashed, healthy, _ = drill.cluster.state().api_servers
    image = Container(name="proxy", image=f"registry.k8s.io/kube-proxy:v{NEW}")
    proxy = WorkloadFact(
        kind="DaemonSet", namespace="kube-system", name="kube-proxy", containers=(image,)
    )

    async def plan_without(url: str) -> Plan | None:
        async def read() -> InventoryFacts:
            unread = Unread(source=f"the API server at {url}", why="refused")
            return InventoryFacts(workloads=(proxy,), unread=(unread,))

        session: Any = drill.cluster.session()
        session.inventory_source = lambda *_, **__: SimpleNamespace(read=read)
        return (await find_rollback(session, RollbackRequest(kubernetes=OLD))).plan

    plan = await plan_without(crashed.url)
    assert plan is not None
    assert plan.is_repair
    assert "PAWL-B006" not in [each.code for each in plan.findings]
    plan = await plan_without(healthy.url)
    assert plan is not None
    (unread,) = (each for each in plan.findings if each.code == "PAWL-B006")
    assert (healthy.url in unread.subject, unread.is_blocking) == (True, False)


@pytest.mark.parametrize("was_upgraded", [False, True])
@virtual
async def test_repair_reports_an_add_on_unless_the_rollback_reverts_it(was_upgraded: bool) -> None:
    drill = Drill(kubernetes=NEW, workers=1, workloads=False)
    with_add_ons(drill.cluster, CILIUM)
    drill.crash("kube-apiserver", "cp-1")
    await drill.wait(120)
    image = Container(name="proxy", image=f"registry.k8s.io/kube-proxy:v{NEW}")
    agent = WorkloadFact(
        kind="DaemonSet", namespace="kube-system", name="cilium", containers=(image,)
    )

    async def read() -> InventoryFacts:
        return InventoryFacts(workloads=(agent,))

    session: Any = drill.cluster.session()
    session.inventory_source = lambda *_, **__: SimpleNamespace(read=read)
    change = AddOnChange(workload=CILIUM.workload, previous="1.16.5", installed="1.17.9")
    target = Target(kubernetes=OLD, previous=PreviousVersions(add_ons=(change,) * was_upgraded))
    planning = plan_for_target(session, drill.cluster.state(), target, Origin(run="", plan=""))
    if was_upgraded:
        assert await planning
    else:
        with pytest.raises(Refused, match="B005"):
            await planning


@virtual
async def test_api_that_fails_during_the_checks_is_one_finding() -> None:
    drill = Drill(kubernetes=NEW, workers=1, workloads=False)

    async def read() -> InventoryFacts:
        drill.crash(API, "cp-1", "cp-2", "cp-3")
        return InventoryFacts(unread=tuple(Unread(source=name, why="refused") for name in "abc"))

    session: Any = drill.cluster.session()
    session.inventory_source = lambda *_, **__: SimpleNamespace(read=read)
    with pytest.raises(Refused, match="an API server failed during the checks") as refusal:
        await find_rollback(session, RollbackRequest(kubernetes=OLD))
    assert [each.code for each in refusal.value.blockers] == ["PAWL-B006"]
