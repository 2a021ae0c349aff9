"""Interrupts simulated upgrades and rolls them back."""

from __future__ import annotations

import pytest

from pawl.app.rollback_paths import RollbackOptions, find_rollback_options, prepare_rollback
from pawl.core.engine.effects import Effect
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.machines import running_version
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.planning.rollback import restore
from pawl.core.planning.rollback.paths import RollbackOption
from pawl.core.planning.rollback.steps import plan_rollback
from pawl.simulator.cluster import SimCluster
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


async def crash_upgrade(cluster: SimCluster, target: Target, step: str, effect: str) -> Plan:
    """Plan and run an upgrade, crash it after the given effect, and return the plan."""
    plan = build_plan(cluster, target)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=KillAt(step, effect), holder="killed")
    return plan


def rollback_plan_for(cluster: SimCluster, plan: Plan, to_step: str = "") -> Plan:
    view = read_run_state(cluster.journal, RUN)
    return plan_rollback(plan, view, cluster.state(), cluster.config, to_step)


async def roll_back(cluster: SimCluster, plan: Plan, to_step: str = "") -> None:
    """Roll the run back to `to_step`, and assert that the rollback completes safely."""
    result = await run_plan(
        cluster, rollback_plan_for(cluster, plan, to_step), holder="back", run="run-back"
    )
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why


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


async def follow_rollback_path(
    cluster: SimCluster, found: RollbackOptions, way: RollbackOption
) -> Components:
    """Follow a rollback path as `pawl rollback` does, and return the running components."""
    session = cluster.session("back")
    prepared = await prepare_rollback(found, session, way.to_step)
    if prepared.plan is not None:
        result = await run_plan(cluster, prepared.plan, holder="back", run="run-back")
        assert (result.outcome, cluster.world.violations) == ("done", []), f"{way}: {result.why}"
    if way.restores:
        again = await find_rollback_options(session, RUN)
        if prepared.restore_follows:
            prepared = await prepare_rollback(again, session, way.to_step)
        assert prepared.plan is None, f"{way}: a second plan was needed before the restore"
        if "etcd" not in cluster.world.groups:  # Without SSH, the operator restores etcd.
            restore_snapshot(cluster, again, way)
    await session.clock.sleep(60.0)
    return running_components(cluster.state())


def restore_snapshot(cluster: SimCluster, found: RollbackOptions, way: RollbackOption) -> None:
    """Apply the steps of a snapshot restore to the simulated cluster."""
    record, world = found.snapshots[way.to_step], cluster.world
    versions = restore.versions_after_restore(found.plan, found.state, record)
    for step in restore.restore_steps(found.state, versions):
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
                    world.host(a.host).units["kube-apiserver"].up for a in found.state.api_servers
                )
            case "start":
                world.stop(host, step.component)
                world.start(host, step.component)
    world.violations.clear()  # a restore stops all members and API servers by design
