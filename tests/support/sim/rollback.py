"""Interrupts simulated upgrades and rolls them back."""

from typing import Any

import pytest
from msgspec.structs import asdict

from pawl.app import rollback_selection
from pawl.app.rollback_selection import RollbackSelection
from pawl.app.rollbacks.history import read_history
from pawl.app.rollbacks.restore import Restore
from pawl.core.engine.effects import Effect
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.machines import running_version
from pawl.core.model.plan import Origin, Plan, Target
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.planning.planner import plan_rollback
from pawl.core.planning.rollback import restore
from pawl.core.planning.rollback.records import records_of
from pawl.core.planning.rollback.target import RollbackRequest, choose_target
from pawl.simulator.cluster import SimCluster, SimSession
from support.sim.harness import RUN, Crash, EffectRecorder, build_plan, run_plan

FAST_POLICY = PolicyConfig(approvals=(), soak=SoakConfig(etcd=20.0, control_plane=20.0, node=10.0))


class KillAt(EffectRecorder):
    """Simulates SIGKILL after the named effect of a step whose ID starts with `step`."""

    def __init__(self, step: str, name: str) -> None:
        super().__init__()
        self._step = step
        self._name = name

    async def after(self, effect: Effect) -> None:
        if effect.step.startswith(self._step) and effect.name == self._name:
            raise Crash


async def crash_upgrade(
    cluster: SimCluster, target: Target, step: str, effect: str, **options: Any
) -> Plan:
    """Plan and run an upgrade, crash it after the given effect, and return the plan."""
    plan = build_plan(cluster, target, **options)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=KillAt(step, effect), holder="killed")
    return plan


def rollback_plan_for(cluster: SimCluster, plan: Plan, **options: Any) -> Plan:
    """Plan the rollback of the run with the pure planner. `options` are those of a request."""
    state, records = cluster.state(), records_of(plan, RUN, read_run_state(cluster.journal, RUN))
    target, _ = choose_target(RollbackRequest(run=RUN, **options), records[::-1], state, {})
    origin = Origin(run=RUN, plan=plan.digest)
    back = plan_rollback(state, target, cluster.config, origin, binaries=plan.binaries)
    assert back is not None
    return back.with_digest()


async def select_rollback(session: SimSession, run: str = RUN, **options: Any) -> RollbackSelection:
    """Return what `pawl rollback RUN` selects with these options."""
    request = RollbackRequest(run=run, **options)
    return await rollback_selection.select_rollback(
        session, await read_history(session, run), request
    )


async def planned_rollback(session: SimSession, run: str = RUN, **options: Any) -> Plan:
    plan = (await select_rollback(session, run, **options)).plan
    assert plan is not None
    return plan


async def roll_back(cluster: SimCluster, **options: Any) -> Plan:
    """Roll the run back, assert that this completes safely, and return the rollback's plan."""
    back = await planned_rollback(cluster.session("back"), **options)
    if back.is_repair:
        repaired = await run_plan(cluster, back, holder="repair", run="run-repair")
        assert repaired.outcome == "done", repaired.why
        back = await planned_rollback(cluster.session("back"), **options)
    result = await run_plan(cluster, back, holder="back", run="run-back")
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    return back


Components = set[tuple[str, str, str]]
"""The running components, as (component, machine, version)."""


def running_components(state: ClusterState) -> Components:
    """Return the running components. The machines of a group are numbered by version."""
    numbered = {
        host: f"{g.name} {number}"
        for g in state.groups
        for number, (_, host) in enumerate(
            sorted((running_version(state, g.role, m.name), m.name) for m in g.machines)
        )
    }

    def name(host: str) -> str:
        return numbered.get(host, host)

    return {
        *(("etcd", m.host, f"{m.version} in {m.cluster_version}") for m in state.members),
        *(
            ("kube-apiserver", name(a.host), f"{a.version} as {a.emulation_version}")
            for a in state.api_servers
        ),
        *((c.component, name(c.host), str(c.version)) for c in state.controllers),
        *(("kubelet", name(n.name), str(n.kubelet)) for n in state.nodes),
        *(("kube-proxy", name(n.name), str(n.kube_proxy)) for n in state.nodes),
        *(("add-on", a.workload, str(a.images)) for a in state.add_ons),
        *(
            ("closed", n.name, "")
            for n in state.nodes
            if markers.is_tainted_or_cordoned(n) or n.unschedulable
        ),
    }


async def offered_rollbacks(cluster: SimCluster) -> list[RollbackRequest]:
    """Return the default rollback of the run, followed by its alternatives within the skew
    policy. test_early_emulation.py covers the other one."""
    found = await select_rollback(cluster.session())
    return [
        found.request,
        *(each.request for each in found.alternatives if not each.request.emulate),
    ]


async def follow_rollback(cluster: SimCluster, request: RollbackRequest) -> Components:
    """Run a rollback, assert that repeating it plans nothing, and return the running components."""
    session = cluster.session("back")
    found = await select_rollback(session, **asdict(request))
    if found.plan is not None:
        result = await run_plan(cluster, found.plan, holder="back", run="run-back")
        assert (result.outcome, cluster.world.violations) == ("done", []), (
            f"{request}: {result.why}"
        )
        # pawl refuses if both its read and its retry coincide with an election.
        settled = cluster.copy(elections=None)
        found = await select_rollback(settled.session("back"), **asdict(request))
        assert found.plan is None, f"{request}: {[step.id for step in found.plan.steps]}"
    if found.restore and not found.restore.manual_steps:
        restore_snapshot(cluster, found.restore)
    await session.clock.sleep(60.0)
    return running_components(cluster.state())


def restore_snapshot(cluster: SimCluster, found: Restore) -> None:
    """Apply the steps of a snapshot restore to the simulated cluster."""
    record, world, state = found.snapshot, cluster.world, cluster.state()
    for step in restore.restore_steps(state, found.versions):
        host = world.host(step.host)
        match step.operation:
            case "prepare":
                assert step.version in host.staged["etcd"]
            case "stop":
                world.stop(host, step.component)
            case "activate":
                assert not host.units["etcd"].up
                world.etcd.restore(record.backup.path)
            case "select":
                assert step.version in host.staged[step.component]
                host.current[step.component] = step.version
            case "verify":
                assert not any(
                    world.host(a.host).units["kube-apiserver"].up for a in state.api_servers
                )
            case "start":
                world.stop(host, step.component)
                world.start(host, step.component)
    world.violations.clear()  # a restore stops all members and API servers by design
