"""The parts of `kubeadm upgrade` that pawl performs itself: images, CoreDNS and kubeadm-config."""

from typing import Any

import pytest
from msgspec.structs import replace

from pawl.app.check.kubeadm_config import parse_config
from pawl.core.model.actions import StageImages, SyncKubeadmConfig, UpgradeAddOns
from pawl.core.model.errors import Temporary
from pawl.core.model.events import EffectDone, EffectIntended
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.plan import Plan, Target
from pawl.core.preflight import checks
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.rules.coredns import WORKLOAD as COREDNS
from pawl.simulator.cluster import SimCluster
from pawl.simulator.hosts import SimRuntime
from pawl.simulator.world import World
from support.sim.harness import FULL_UPGRADE, build_plan, resume, run_plan, virtual

FLAGS = ("--shutdown-delay-duration=5s", "--shutdown-watch-termination-grace-period=2s")


def staged_images(plan: Plan) -> dict[str, tuple[str, ...]]:
    (action,) = [s.action for s in plan.steps if isinstance(s.action, StageImages)]
    return action.hosts


@pytest.mark.parametrize("image", ["coredns", "kube-proxy", "pause"])
def test_missing_image_stops_the_run_before_anything_changes(image: str) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(kubeadm=True, elections=None, etcd=1, control_planes=1, workers=1)
        cluster.world.unpullable_images = frozenset({image})
        plan = build_plan(cluster, FULL_UPGRADE)
        result = await run_plan(cluster, plan)
        assert (result.outcome, f"/{image}:" in result.why) == ("failed", True), result.why
        assert {change.verb for change in cluster.world.changes} <= {"stage"}
        cluster.world.unpullable_images = frozenset()
        resume(cluster)
        assert (await run_plan(cluster, plan, holder="again")).outcome == "done"

    scenario()


@virtual
async def test_images_are_pulled_only_where_they_are_needed() -> None:
    cluster = SimCluster(kubeadm=True, elections=None, etcd=1, control_planes=1, workers=1)
    del cluster.world.add_ons[KUBE_PROXY]
    assert staged_images(build_plan(cluster, FULL_UPGRADE)) == {
        "pause": ("cp-1",),
        "coredns": ("cp-1", "worker-1"),
    }


@pytest.mark.parametrize("tag", ["v1.15.0", "v1.12.99", "v1.6.7"], ids=["newer", "unknown", "old"])
def test_coredns_that_kubeadm_cannot_migrate_is_left_unchanged(tag: str) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(kubeadm=True, elections=None)
        cluster.world.add_ons[COREDNS].images = (("coredns", f"mirror.example/coredns:{tag}"),)
        plan = build_plan(cluster, FULL_UPGRADE)
        assert "PAWL-C022" in {f.code for f in plan.findings}
        (step,) = [s.action for s in plan.steps if isinstance(s.action, UpgradeAddOns)]
        assert list(step.old) == [KUBE_PROXY]
        assert "coredns" not in staged_images(plan)

    scenario()


@virtual
async def test_flags_that_pawl_sets_are_added_to_kubeadm_config_once() -> None:
    cluster = SimCluster(kubeadm=True, elections=None, workers=2)
    target = replace(FULL_UPGRADE, etcd="", only=("control-plane",))
    assert (await run_plan(cluster, build_plan(cluster, target))).outcome == "done"
    assert cluster.world.kubeadm_flags == FLAGS

    async def updates() -> list[SyncKubeadmConfig]:
        evidence = PlanEvidence(kubeadm=parse_config(await cluster.session().kube.kubeadm_config()))
        steps = build_plan(cluster, replace(target, only=()), evidence=evidence).steps
        return [
            s.action for s in steps if isinstance(s.action, SyncKubeadmConfig) and s.action.flags
        ]

    assert await updates() == []
    cluster.world.kubeadm_flags = FLAGS[:1]
    assert await updates() == [SyncKubeadmConfig(flags=FLAGS[1:])]


@pytest.mark.parametrize(
    ("host", "runtime", "blocks"),
    [
        ("cp-1", "cri-o://1.36", True),
        ("worker-1", "cri-o://1.36", False),
        ("cp-1", "containerd://2", False),
    ],
)
def test_missing_crictl_blocks_only_control_planes_with_cri_o(
    host: str, runtime: str, blocks: bool
) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(kubeadm=True, elections=None)
        state = cluster.state()
        hosts = (
            replace(h, missing_tools=("crictl",)) if h.name == host else h for h in state.hosts
        )
        nodes = (replace(node, runtime=runtime) for node in state.nodes)
        state = replace(state, hosts=tuple(hosts), nodes=tuple(nodes))
        findings = checks.run(checks.Facts(state=state, target=FULL_UPGRADE, config=cluster.config))
        assert [f.is_blocking for f in findings if f.code == "PAWL-H031"] == [blocks]

    scenario()


@virtual
async def test_node_is_uncordoned_when_its_step_runs_out_of_retries() -> None:
    cluster = SimCluster(kubeadm=True, elections=None, workers=2)

    def time_out(world: World) -> None:
        world.on("before", "kubeadm-upgrade", "cp-3 node 1.37.0", time_out)
        raise Temporary("kubeadm timed out.", delay=1.0)

    cluster.world.on("before", "kubeadm-upgrade", "cp-3 node 1.37.0", time_out)
    result = await run_plan(cluster, build_plan(cluster, replace(FULL_UPGRADE, etcd="")))
    assert (result.outcome, "kubeadm timed out" in result.why) == ("failed", True), result.why
    assert not any(node.unschedulable for node in cluster.state().nodes)


@pytest.mark.parametrize(("version", "components"), [("1.37.0", 2), ("1.36.1", 4)])
@virtual
async def test_image_step_is_serial_on_etcd_hosts_and_defers_controllers_if_a_rollback_is_simple(
    version: str, components: int
) -> None:
    class ImageRuntime(SimRuntime):
        def delivery(self, component: str) -> Any:
            return "packages" if component == "kubelet" else "image"

    cluster = SimCluster(kubeadm=True, elections=None, etcd_version="3.6.14", workers=1)
    cluster.world.unpullable_images = frozenset({"pause"})  # This ends the run after the staging.
    session = cluster.session()
    session.runtime = ImageRuntime(session.process, session.hosts, packages=True)
    await run_plan(cluster, build_plan(cluster, Target(kubernetes=version)), session=session)
    effects = (e for e in cluster.journal.entries if isinstance(e, EffectIntended | EffectDone))
    targets = [e.target for e in effects if e.effect == "stage"]
    assert targets[::2] == targets[1::2]
    assert len({target.partition("/")[2] for target in targets}) == components
