"""Tests that a single `pawl runs abort` restores service, wherever the previous run was killed."""

import pytest

from pawl.simulator.cluster import SimCluster
from support.sampling import full, strided
from support.sim.faults import request_abort
from support.sim.harness import Crash, EffectRecorder, build_plan, run_plan, virtual
from support.sim.outcomes import is_in_service


@strided(7)
@pytest.mark.parametrize(("kubeadm", "planes"), [(True, 1), (False, 1), full(True, 3)])
def test_single_abort_returns_every_component_to_service(
    kubeadm: bool, planes: int, stride: int
) -> None:
    """Kill the run after each effect on the first control plane node and its etcd member."""

    def new_cluster() -> SimCluster:
        return SimCluster(
            kubeadm=kubeadm, elections=None, etcd=planes, control_planes=planes, workers=2
        )

    @virtual
    async def scenario() -> None:
        baseline, recorder = new_cluster(), EffectRecorder()
        assert (await run_plan(baseline, build_plan(baseline), hook=recorder)).outcome == "done"
        crash_points = [
            (number, effect)
            for number, effect in enumerate(recorder.effects)
            if effect.target.startswith(("cp-1", "etcd-1")) and effect.name != "stage"
        ]
        assert len(crash_points) > 10
        failures = []
        for number, effect in crash_points[::stride]:
            cluster = new_cluster()
            plan = build_plan(cluster)
            with pytest.raises(Crash):
                await run_plan(cluster, plan, hook=EffectRecorder(number, "after"), holder="killed")
            request_abort(cluster)
            result = await run_plan(cluster, plan, holder="aborting")
            cordoned = [n.name for n in cluster.state().nodes if n.unschedulable]
            found = (result.outcome, is_in_service(cluster), cordoned, cluster.world.violations)
            if found != ("aborted", True, [], []):
                failures.append(f"{effect}: {found}: {result.why}")
        assert not failures, "\n".join(failures)

    scenario()
