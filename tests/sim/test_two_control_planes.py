"""Two control planes with stacked etcd: each restart of a member causes announced downtime."""

import pytest
from msgspec.structs import replace

from pawl.core.model.errors import Refused
from pawl.core.model.plan import Target
from pawl.simulator.cluster import SimCluster
from pawl.simulator.world import World
from support.sim.faults import CrashAfterEffect
from support.sim.harness import FULL_UPGRADE, Crash, build_plan, run_plan, versions, virtual
from support.sim.outcomes import is_in_service

KUBERNETES = replace(FULL_UPGRADE, etcd="")


def two_control_planes() -> SimCluster:
    return SimCluster(kubeadm=True, elections=None, etcd=2, control_planes=2, workers=2)


@pytest.mark.parametrize(
    ("target", "outages"),
    [(KUBERNETES, 2), (replace(KUBERNETES, two_step=False), 2), (FULL_UPGRADE, 4)],
    ids=["kubernetes", "single-step", "with-etcd"],
)
def test_plan_announces_downtime_and_run_completes(target: Target, outages: int) -> None:
    @virtual
    async def scenario() -> None:
        cluster = two_control_planes()
        plan = build_plan(cluster, target)
        assert plan.api_outages == outages
        assert sum("the API is down" in step.disruption for step in plan.steps) == outages
        assert "PAWL-E009" in {f.code for f in plan.findings}
        result = await run_plan(cluster, plan)
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        assert versions(cluster)["kubelet"] == {"1.37.0"}

    scenario()


@pytest.mark.parametrize(
    ("target", "component"),
    [(KUBERNETES, "etcd"), (KUBERNETES, "kubelet"), (FULL_UPGRADE, "etcd")],
    ids=["etcd-stopped", "kubelet-stopped", "etcd-upgrade"],
)
def test_run_resumes_after_a_crash_without_quorum(target: Target, component: str) -> None:
    """Without quorum, neither the member list nor the nodes can be read."""

    @virtual
    async def scenario() -> None:
        cluster = two_control_planes()
        plan = build_plan(cluster, target)
        with pytest.raises(Crash):
            await run_plan(cluster, plan, hook=CrashAfterEffect("stop", f"cp-2/{component}"))
        assert not cluster.world.etcd.has_quorum()
        cluster.world.silent.update({"etcd member list", "nodes"})

        def restore_quorum(world: World) -> None:
            world.silent.clear()

        cluster.world.on("after", "start", "cp-2/etcd", restore_quorum)
        result = await run_plan(cluster, plan, holder="again")
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        assert is_in_service(cluster)

    scenario()


@virtual
async def test_failed_kubelet_is_rolled_back_and_quorum_returns() -> None:
    cluster = two_control_planes()
    cluster.world.never_ready.add(("kubelet", "1.37.0"))
    result = await run_plan(cluster, build_plan(cluster, KUBERNETES))
    assert (result.outcome, cluster.world.violations) == ("failed", [])
    assert is_in_service(cluster)
    assert versions(cluster)["kubelet"] == {"1.36.0"}


@virtual
async def test_plan_is_refused_while_one_of_the_two_members_is_down() -> None:
    cluster = two_control_planes()
    cluster.world.power_off("cp-2")
    with pytest.raises(Refused, match="PAWL-E001"):
        build_plan(cluster, KUBERNETES)
