"""Tests that hosts run exactly the approved binaries, even if their files were tampered with."""

from collections.abc import Sequence

import pytest

from pawl.core.engine.checksums import collect_checksums
from pawl.core.model.binaries import HostComponent, approved_checksums
from pawl.core.model.errors import ArtifactError, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Target, decode, encode
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.planning import render
from pawl.core.planning.planner import plan as make_plan
from pawl.core.ports.hosts import Delivery, StagedFile
from pawl.simulator.cluster import SimCluster
from pawl.simulator.dry_run import simulate_run
from pawl.simulator.hosts import SimRuntime
from pawl.simulator.machine import release_checksums
from pawl.simulator.world import World
from support.sim.harness import build_plan, run_plan, virtual

ETCD = Target(etcd="3.6.14", only=("etcd",))
FAST_POLICY = PolicyConfig(approvals=(), soak=SoakConfig(etcd=1.0, control_plane=1.0, node=1.0))
OTHER_CHECKSUMS = {"etcd": "f" * 64}
RELEASE_CHECKSUMS = release_checksums("etcd", "3.6.14")


def running_checksums(world: World) -> set[str]:
    return {world.hosts[name].units["etcd"].checksum for name in ("etcd-1", "etcd-2", "etcd-3")}


@pytest.mark.parametrize("when", ["before the plan", "after the plan", "stopped"])
def test_tampered_binary_in_the_versions_directory_is_replaced(when: str) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(policy=FAST_POLICY)
        world = cluster.world

        def tamper(world: World) -> None:
            world.hosts["etcd-3"].staged["etcd"]["3.6.14"] = OTHER_CHECKSUMS

        if when == "before the plan":
            tamper(world)
        plan = build_plan(cluster, ETCD)
        if when == "after the plan":
            world.on("after", "stage", "etcd-3/etcd 3.6.14", tamper)
        if when == "stopped":
            world.on("after", "stop", "etcd-3/etcd", tamper)
        result = await run_plan(cluster, plan)
        assert (result.outcome, world.violations) == ("done", []), result.why
        assert running_checksums(world) == {RELEASE_CHECKSUMS["etcd"]}

    scenario()


@pytest.mark.parametrize("verb", ["stage", "stop"])
def test_deleted_image_is_staged_again_before_its_pod_starts(
    verb: str,
) -> None:
    """The extracted binaries still match their checksums, but the pod starts from the image."""

    @virtual
    async def scenario() -> None:
        cluster = SimCluster(policy=FAST_POLICY)
        world = cluster.world
        target = "etcd-3/etcd" + (" 3.6.14" if verb == "stage" else "")
        world.on("after", verb, target, lambda w: w.lost_images.add(("etcd-3", "etcd", "3.6.14")))
        result = await run_plan(cluster, build_plan(cluster, ETCD))
        assert (result.outcome, world.violations) == ("done", []), result.why
        done = [c.verb for c in world.changes if c.target.startswith("etcd-3/etcd")]
        again = ["stage", "stage", "stop"] if verb == "stage" else ["stage", "stop", "stage"]
        assert done == [*again, "switch", "start"]

    scenario()


@virtual
async def test_running_binary_with_a_wrong_checksum_fails_the_run() -> None:
    cluster = SimCluster(policy=FAST_POLICY)

    def tamper(world: World) -> None:
        world.hosts["etcd-2"].units["etcd"].checksum = OTHER_CHECKSUMS["etcd"]

    for _ in range(5):
        cluster.world.on("after", "start", "etcd-2/etcd", tamper)
    result = await run_plan(cluster, build_plan(cluster, ETCD))
    assert result.outcome == "failed"
    assert "etcd on etcd-2 runs a binary that differs from the 3.6.14 in the plan" in result.why


@virtual
async def test_binary_that_changes_later_is_detected_by_the_final_verification() -> None:
    cluster = SimCluster(policy=FAST_POLICY)

    def tamper(world: World) -> None:
        world.hosts["etcd-2"].units["etcd"].checksum = OTHER_CHECKSUMS["etcd"]

    cluster.world.on("after", "start", "etcd-1/etcd", tamper)
    result = await run_plan(cluster, build_plan(cluster, ETCD))
    assert result.outcome == "failed"
    assert "etcd on etcd-2 runs a binary that differs" in result.why


async def plan_from_live_checksums(cluster: SimCluster, target: Target) -> Plan:
    """Create a plan as `pawl plan` does, with checksums collected through the ports."""
    session, state = cluster.session(), cluster.state()
    first = make_plan(state, target, cluster.config)
    state, binaries = await collect_checksums(first, state, session.artifacts, session.runtime)
    return make_plan(state, target, cluster.config, binaries=binaries)


@virtual
async def test_plan_records_the_checksums_of_new_and_installed_binaries() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    custom = {"etcd": "a" * 64}
    host = cluster.world.hosts["etcd-2"]
    host.staged["etcd"]["3.5.33"], host.units["etcd"].checksum = custom, custom["etcd"]
    plan = await plan_from_live_checksums(cluster, ETCD)
    assert [(b.version, b.hosts) for b in plan.binaries] == [
        ("3.6.14", ()),
        ("3.5.33", ("etcd-2",)),
        ("3.5.33", ("etcd-1", "etcd-3")),
    ]
    old = HostComponent(host="etcd-2", component="etcd", version="3.5.33")
    assert approved_checksums(plan.binaries, old) == custom, "rollback must use the custom build"
    cluster.world.crashing.add(("etcd", "3.6.14"))
    result = await run_plan(cluster, plan)
    assert "etcd 3.5.33 is running again with the same data and is healthy" in result.why
    assert host.units["etcd"].checksum == custom["etcd"]


class ImageRuntime(SimRuntime):
    """Delivers etcd as an image. Images up to etcd 3.6.5 do not contain etcdutl."""

    def delivery(self, component: str) -> Delivery:
        return "image" if component == "etcd" else super().delivery(component)

    async def stage(
        self, host: str, component: str, version: str, files: Sequence[StagedFile], epoch: int
    ) -> None:
        assert all(f.path for f in files if f.name == "etcdutl"), (
            "etcdutl has no local file to upload"
        )
        await super().stage(host, component, version, files, epoch)


@virtual
async def test_etcd_3_5_image_with_etcdctl_needs_no_etcdutl_download() -> None:
    cluster = SimCluster(policy=FAST_POLICY, kubeadm=True, etcd_version="3.5.3")
    image = release_checksums("etcd", "3.5.3") | {"etcdctl": "c" * 64}
    cluster.world.releases["etcd", "3.5.3", ""] = image | {"etcdutl": "b" * 64}
    for member in cluster.state().members:
        cluster.world.hosts[member.host].staged["etcd"]["3.5.3"] = image
    session, state = cluster.session(), cluster.state()
    plan = make_plan(state, Target(kubernetes="1.37.0"), cluster.config)
    session.runtime = ImageRuntime(session.process, session.hosts, packages=True)
    _, binaries = await collect_checksums(plan, state, session.artifacts, session.runtime)
    assert [b.files for b in binaries if b.component == "etcd"] == [image]


@virtual
async def test_etcdutl_missing_from_the_image_is_taken_from_the_same_release() -> None:
    """etcdutl verifies each snapshot, even when the runner has no cached copy yet."""
    cluster = SimCluster(policy=FAST_POLICY, kubeadm=True)
    complete = release_checksums("etcd", "3.5.33") | {"etcdutl": "b" * 64}
    cluster.world.releases["etcd", "3.5.33", ""] = complete
    session, state = cluster.session(), cluster.state()
    plan = make_plan(state, Target(kubernetes="1.37.0"), cluster.config)
    session.runtime = ImageRuntime(session.process, session.hosts, packages=True)
    _, binaries = await collect_checksums(plan, state, session.artifacts, session.runtime)
    assert [b.files for b in binaries if b.component == "etcd"] == [complete]
    plan = make_plan(state, Target(kubernetes="1.37.0"), cluster.config, binaries=binaries)
    result = await run_plan(cluster, plan, session=session)
    assert result.outcome == "done", result.why
    assert cluster.world.hosts["cp-1"].staged["etcd"]["3.5.33"] == complete


def with_arm(arm_host: str) -> SimCluster:
    """Return a cluster in which the given host is arm64 and all others are amd64."""
    cluster = SimCluster(policy=FAST_POLICY)
    for name, host in cluster.world.hosts.items():
        host.architecture = "arm64" if name == arm_host else "amd64"
    return cluster


def test_hosts_get_binaries_for_their_cpu_architecture() -> None:
    """This applies to both the run and the dry run."""
    found: list[tuple[Plan, ClusterState, Config]] = []

    @virtual
    async def scenario() -> None:
        cluster = with_arm("etcd-2")
        world = cluster.world
        world.releases["etcd", "3.6.14", "arm64"] = OTHER_CHECKSUMS
        plan = await plan_from_live_checksums(cluster, ETCD)
        found.append((plan, cluster.state(), cluster.config))
        result = await run_plan(cluster, plan)
        assert (result.outcome, world.violations) == ("done", []), result.why
        runs = {name: world.hosts[name].units["etcd"].checksum for name in ("etcd-1", "etcd-2")}
        assert runs == {"etcd-1": RELEASE_CHECKSUMS["etcd"], "etcd-2": OTHER_CHECKSUMS["etcd"]}

    scenario()
    plan, state, config = found[0]
    assert [(b.hosts, b.files) for b in plan.binaries if b.released] == [
        (("etcd-1", "etcd-3"), RELEASE_CHECKSUMS),
        (("etcd-2",), OTHER_CHECKSUMS),
    ]
    labels = [line.partition(":")[0] for line in render.installs(plan)]
    assert labels == ["etcd 3.6.14 for amd64", "etcd 3.6.14 for arm64"]
    assert decode(encode(plan)) == plan
    dry_run, _, violations = simulate_run(plan, state, config)
    assert (dry_run.outcome, violations) == ("done", ()), dry_run.why


@virtual
async def test_each_host_gets_the_binary_of_its_architecture() -> None:
    cluster = with_arm("worker-2")
    world = cluster.world
    world.releases["kubelet", "1.37.0", "arm64"] = {"kubelet": "a" * 64}
    target = Target(kubernetes="1.37.0")
    plan = await plan_from_live_checksums(cluster, target)
    result = await run_plan(cluster, plan)
    assert (result.outcome, world.violations) == ("done", []), result.why
    assert world.hosts["worker-2"].units["kubelet"].checksum == "a" * 64
    world.hosts["cp-1"].architecture = ""
    with pytest.raises(
        ArtifactError, match=r"\(amd64, arm64\), and the architecture of cp-1 is unknown"
    ):
        await plan_from_live_checksums(cluster, Target(kubernetes="1.38.0"))


@virtual
async def test_plan_from_a_saved_state_cannot_be_run() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    result = await run_plan(cluster, make_plan(cluster.state(), ETCD, cluster.config))
    assert result.outcome == "failed"
    assert "was created from a saved state" in result.why
    assert cluster.world.changes == []


@virtual
async def test_planning_fails_while_a_static_pod_has_no_container() -> None:
    """The controller manager exits when its only API server is down and restarts later."""

    class RestartingRuntime(ImageRuntime):
        async def checksums(self, host: str, component: str, version: str) -> dict[str, str]:
            gone = component == "kube-controller-manager"
            return {} if gone else await super().checksums(host, component, version)

        def delivery(self, component: str) -> Delivery:
            return "packages" if component == "kubelet" else "image"

    cluster = SimCluster(policy=FAST_POLICY, kubeadm=True)
    session, state = cluster.session(), cluster.state()
    plan = make_plan(state, Target(kubernetes="1.37.0"), cluster.config)
    runtime = RestartingRuntime(session.process, session.hosts, packages=True)
    with pytest.raises(Unreachable, match=r"binaries of kube-controller-manager 1\.36\.0 on cp-1"):
        await collect_checksums(plan, state, session.artifacts, runtime)
