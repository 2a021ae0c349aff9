"""Tests that a tenant who forges pawl's labels with the current run ID cannot affect the run."""

from msgspec.structs import replace

from pawl.core.model.findings import Finding, Severity
from pawl.core.model.plan import Plan
from pawl.core.ports.temporary_changes import TemporaryChange
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.kubernetes.objects import SimPod
from pawl.simulator.kubernetes.temporary_changes import SimTemporaryChanges
from pawl.simulator.world import World
from support.groups import replacing
from support.sim.clusters import fast_cluster, prepare_node_upgrade
from support.sim.group_runs import At
from support.sim.harness import RUN, build_plan, run_plan, virtual

OWNER = f"pawl:{RUN}"


class ForgedChanges(SimTemporaryChanges):
    async def active(self) -> tuple[TemporaryChange, ...]:
        mark = TemporaryChange(
            kind="always-allow",
            namespace="x",
            object="PodDisruptionBudget/mine",
            previous="9" * 60,
            owner=OWNER,
        )
        return (*await super().active(), mark)


def forged_session(cluster: SimCluster) -> SimSession:
    session = cluster.session()
    session.temporary_changes = ForgedChanges(session.process)
    return session


@virtual
async def test_run_completes_despite_forged_labels() -> None:
    cluster = fast_cluster()
    result = await run_plan(
        cluster, build_plan(cluster, prepare_node_upgrade(cluster)), session=forged_session(cluster)
    )
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why


BARE = "uid-bare"


def with_bare_pod(cluster: SimCluster) -> None:
    """Create a bare pod after preflight, which would have rejected it."""

    def create_pod(world: World) -> None:
        world.pods.pods[BARE] = SimPod("shop", "import-1", BARE, "worker-1", "", ready_at=0.0)

    cluster.world.on("after", "stage", "worker-1/kubelet 1.37.0", create_pod)


def with_waiver(plan: Plan, **fields: str) -> Plan:
    about = Finding(
        code="PAWL-W105",
        severity=Severity.BLOCKER,
        subject="pod shop/import-1",
        message="has no controller.",
        remedy="",
        uid=BARE,
        waived="waived by Ada",
    )
    return replace(plan, findings=(replace(about, **fields),)).with_digest()


@virtual
async def test_bare_pod_is_not_deleted_without_a_waiver() -> None:
    cluster = fast_cluster()
    with_bare_pod(cluster)
    result = await run_plan(
        cluster, build_plan(cluster, prepare_node_upgrade(cluster)), session=forged_session(cluster)
    )
    assert result.outcome == "failed", result.why
    assert "shop/import-1 on worker-1 has no controller" in result.why
    assert BARE in cluster.world.pods.pods


@virtual
async def test_only_the_waived_bare_pod_is_deleted() -> None:
    for fields in (
        {"subject": "pod shop/import-10"},
        {"subject": "pod shop/import-10", "message": "stands beside shop/import-1"},
        {"waived": ""},
        {"code": "PAWL-W106"},
        {"uid": "uid-of-an-earlier-one"},
    ):
        cluster = fast_cluster()
        with_bare_pod(cluster)
        plan = with_waiver(build_plan(cluster, prepare_node_upgrade(cluster)), **fields)
        result = await run_plan(cluster, plan)
        assert result.outcome == "failed", (fields, result.why)
        assert BARE in cluster.world.pods.pods
    cluster = fast_cluster()
    with_bare_pod(cluster)
    plan = with_waiver(build_plan(cluster, prepare_node_upgrade(cluster)))
    assert (await run_plan(cluster, plan)).outcome == "done"
    assert BARE not in cluster.world.pods.pods


@virtual
async def test_unready_node_with_a_bare_pod_is_not_removed() -> None:
    """An unready node is not drained. Its other pods were deleted and run on other nodes."""
    cluster = fast_cluster()
    pods = cluster.world.pods.pods

    def fail_node() -> None:
        for uid in [p.uid for p in pods.values() if p.node == "worker-3" and p.owner]:
            del pods[uid]
        cluster.world.hosts["worker-3"].units["kubelet"].state = "down"
        cluster.world.nodes["worker-3"].last_report = 0.0

    bare = SimPod("shop", "import-1", BARE, "worker-3", "", ready_at=0.0)
    cluster.world.on("after", "publish", "default", lambda _: pods.update({BARE: bare}))
    plan = build_plan(cluster, replacing(prepare_node_upgrade(cluster)))
    result = await run_plan(cluster, plan, hook=At("after", "surge", fail_node, nth=3))
    assert "node worker-3 is not Ready and still has 1 pod" in result.why
    assert BARE in pods
