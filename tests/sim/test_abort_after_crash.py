"""Tests that a single `pawl abort` restores service, wherever the previous run was killed."""

from __future__ import annotations

import pytest

from pawl.simulator.cluster import SimCluster
from support.sim.faults import aborts
from support.sim.harness import Crash, EffectRecorder, drive, planned, virtual
from support.sim.outcomes import running


@pytest.mark.parametrize(("kubeadm", "planes"), [(True, 1), (False, 1), (True, 3)])
def test_single_abort_returns_every_component_to_service(kubeadm: bool, planes: int) -> None:
    """Kill the run after each effect on the first control plane node and its etcd member."""

    def new() -> SimCluster:
        return SimCluster(
            kubeadm=kubeadm, elections=None, etcd=planes, control_planes=planes, workers=2
        )

    @virtual
    async def go() -> None:
        smooth, watch = new(), EffectRecorder()
        assert (await drive(smooth, planned(smooth), hook=watch)).outcome == "done"
        instants = [
            (number, effect)
            for number, effect in enumerate(watch.effects)
            if effect.target.startswith(("cp-1", "etcd-1")) and effect.name != "stage"
        ]
        assert len(instants) > 10
        wrong = []
        for number, effect in instants:
            cluster = new()
            plan = planned(cluster)
            with pytest.raises(Crash):
                await drive(cluster, plan, hook=EffectRecorder(number, "after"), holder="killed")
            aborts(cluster)
            ended = await drive(cluster, plan, holder="aborting")
            closed = [n.name for n in cluster.state().nodes if n.unschedulable]
            found = (ended.outcome, running(cluster), closed, cluster.world.violations)
            if found != ("aborted", True, [], []):
                wrong.append(f"{effect}: {found}: {ended.why}")
        assert not wrong, "\n".join(wrong)

    go()
