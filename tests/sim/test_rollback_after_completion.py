"""Rolls completed upgrades back to the previous minor version, without a snapshot restore."""

import re
from contextlib import suppress
from typing import Any

import pytest
from msgspec.structs import asdict, replace

from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan_with_state
from pawl.app.rollback_selection import find_rollback
from pawl.check.changelog.facts import ApiFacts
from pawl.core.model.errors import Refused, Unreachable
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.facts.host_config import Document, HostUse, Setting
from pawl.core.model.findings import Code, finding
from pawl.core.model.kube.facts import PodShape, Workloads
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.config import KubesprayConfig
from pawl.core.model.version import Minor
from pawl.core.model.version_table import EMULATION_FLOOR, KUBEADM_COREDNS
from pawl.core.planning import overview
from pawl.core.planning.rollback.target import RollbackRequest
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.ports import SimWorkloads
from support.sampling import sampled
from support.sim.harness import (
    RUN,
    Crash,
    CrashAtEachEffect,
    build_plan,
    run_plan,
    versions,
    virtual,
)
from support.sim.rollback import (
    FAST_POLICY,
    offered_rollbacks,
    planned_rollback,
    running_components,
)

HOPS = {
    f"{layout} {minor}": (layout == "kubeadm", minor)
    for layout in ("kubeadm", "units")
    for minor in sorted(KUBEADM_COREDNS)[:-1]
}


def small_cluster(**shape: Any) -> SimCluster:
    shape = {"etcd": 1, "control_planes": 1, "workers": 2, "workloads": False} | shape
    return SimCluster(policy=FAST_POLICY, elections=None, **shape)


async def complete(cluster: SimCluster, plan: Plan, run: str) -> None:
    result = await run_plan(cluster, plan, run=run)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why


async def upgrade(cluster: SimCluster, to: str = "1.37.0", run: str = RUN, **more: Any) -> None:
    await complete(cluster, build_plan(cluster, Target(kubernetes=to, **more)), run)


async def rollback_plan(cluster: SimCluster, run: str = RUN, **options: Any) -> Plan:
    return await planned_rollback(cluster.session(), run, **options)


@pytest.mark.parametrize("hop", sampled(HOPS, "kubeadm 1.33", "units 1.30"))
@virtual
async def test_every_hop_is_rolled_back_and_upgraded_again(hop: str) -> None:
    kubeadm, old = HOPS[hop]
    cluster = small_cluster(kubeadm=kubeadm, kubernetes=f"{old}.0", etcd=3, control_planes=3)
    before = running_components(cluster.state())
    await upgrade(cluster, f"{old + 1}.0")
    plan = await rollback_plan(cluster)
    kinds = [s.action.kind for s in plan.steps]
    order = [k.partition("-")[0] for k in kinds if k.endswith(("api-server", "soak"))]
    assert order == (
        [*["emulate"] * 3, "soak", *["upgrade"] * 3]
        if old >= EMULATION_FLOOR
        else ["upgrade", "soak", "upgrade", "upgrade"]
    )
    assert plan.api_outages == 0
    assert "does not support downgrades" in plan.findings[0].message
    await complete(cluster, plan, "back")
    assert running_components(cluster.state()) == before
    assert cluster.world.kubeadm_config == (f"{old}.0" if kubeadm else "")
    assert ("cp-1 cri-socket" in cluster.world.configured) == (kubeadm and old == Minor(1, 33))
    await upgrade(cluster, f"{old + 1}.0", "again")


@pytest.mark.full
@pytest.mark.parametrize("two_step", [True, False])
@virtual
async def test_rollback_survives_a_crash_at_each_effect(two_step: bool) -> None:
    cluster = small_cluster(kubeadm=True, etcd=3, control_planes=3)
    before = running_components(cluster.state())
    await upgrade(cluster, two_step=two_step)
    plan, hook, result = await rollback_plan(cluster), CrashAtEachEffect(), None
    while result is None:
        with suppress(Crash):
            result = await run_plan(cluster, plan, run="back", hook=hook)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert running_components(cluster.state()) == before


@pytest.mark.parametrize("kubeadm", [True, False])
@virtual
async def test_rollback_needs_no_journal_old_binaries_or_original_nodes(kubeadm: bool) -> None:
    cluster = small_cluster(kubeadm=kubeadm)
    before, world = versions(cluster), cluster.world
    await upgrade(cluster)
    await upgrade(cluster, "1.37.1", "patch")
    cluster.journal = type(cluster.journal)()
    for host in world.hosts.values():
        for staged in host.staged.values():
            staged.pop("1.36.0", None)
    host, node = world.hosts.pop("worker-2"), world.nodes.pop("worker-2")
    host.name = node.name = node.host = "worker-9"
    world.hosts[host.name], world.nodes[node.name] = host, node
    hosts = (
        replace(h, name=host.name) if h.name == "worker-2" else h for h in cluster.config.hosts
    )
    cluster.config = replace(cluster.config, hosts=tuple(hosts))
    assert (await rollback_plan(cluster, "")).target.kubernetes == "1.37.0"
    plan = await rollback_plan(cluster, "", kubernetes="1.36")
    kinds = [s.action.kind for s in plan.steps]
    assert set(kinds[: kinds.count("stage-binaries")]) == {"stage-binaries"}
    await complete(cluster, plan, "back")
    assert versions(cluster) == before


@virtual
async def test_rollback_includes_the_changes_of_other_runs() -> None:
    cluster = small_cluster(kubeadm=True)
    before = versions(cluster)
    await upgrade(cluster, only=("control-plane",))
    await upgrade(cluster, run="nodes")
    await complete(cluster, await rollback_plan(cluster), "back")
    assert versions(cluster) == before
    assert "1.37" not in str(cluster.state().add_ons)


@virtual
async def test_two_minor_versions_are_refused_at_once_and_in_sequence() -> None:
    cluster = small_cluster(kubernetes="1.35.0")
    await upgrade(cluster, "1.36.0")
    await upgrade(cluster, "1.37.0", "second")
    with pytest.raises(Refused, match="only one minor version"):
        await rollback_plan(cluster)
    await complete(cluster, await rollback_plan(cluster, "second"), "back")
    with pytest.raises(Refused, match=r"minimum compatibility version is 1\.36"):
        await rollback_plan(cluster)


@virtual
async def test_raised_compatibility_version_is_refused() -> None:
    cluster = small_cluster()
    await upgrade(cluster)
    host = cluster.world.hosts["cp-1"]
    host.flags["kube-apiserver"] += ("--min-compatibility-version=kube=1.37",)
    with pytest.raises(Refused, match=r"minimum compatibility version is 1\.37"):
        await rollback_plan(cluster)


@virtual
async def test_rollback_drains_the_pods_of_the_application_that_the_upgrade_broke() -> None:
    cluster = small_cluster(kubeadm=True)
    await upgrade(cluster)
    orders = Deployment(namespace="shop", name="orders", replicas=2, minimum=1, breaks_on="1.37")
    cluster.world.pods.deployments.append(orders)
    cluster.world.settle()
    assert cluster.world.pods.serving(orders) == 0
    result = await run_plan(cluster, await rollback_plan(cluster), run="back")
    assert (result.outcome, cluster.world.pods.serving(orders)) == ("done", 2), result.why


@virtual
async def test_kubespray_inventory_lines_keep_the_format_of_the_upgrade() -> None:
    cluster = small_cluster(kubeadm=True, kubernetes="1.31.0")
    cluster.config = replace(cluster.config, kubespray=KubesprayConfig())
    await upgrade(cluster, "1.32.0")
    assert "kube_version: 1.31.0" in ((await rollback_plan(cluster)).kubespray_inventory or ())


@virtual
async def test_rollback_repairs_the_workers_that_the_new_kubelet_broke() -> None:
    cluster = small_cluster(kubeadm=True, workers=3)
    before = running_components(cluster.state())
    await upgrade(cluster)
    for name in ("worker-2", "worker-3"):
        cluster.world.hosts[name].units["kubelet"].state = "failed"
    await cluster.session().clock.sleep(120)
    assert sum(not node.ready for node in cluster.state().nodes) == 2
    await complete(cluster, await rollback_plan(cluster), "back")
    assert running_components(cluster.state()) == before


@virtual
async def test_rollback_lists_current_drain_blockers_and_drops_old_waivers() -> None:
    cluster = small_cluster()
    waived = replace(
        finding(Code.UNMANAGED_POD, "pod shop/debug", "", ""), waived="only for this upgrade"
    )
    plan = replace(build_plan(cluster, Target(kubernetes="1.37.0")), findings=(waived,))
    await complete(cluster, plan.with_digest(), RUN)
    database = Deployment(namespace="shop", name="db", replicas=2, minimum=2, kind="StatefulSet")
    cluster.world.pods.deployments.append(database)
    cluster.world.settle()
    await cluster.session().clock.sleep(60)
    rollback = await rollback_plan(cluster)
    assert not rollback.accepts(waived.code, waived.subject)
    assert any("db" in f.subject and not f.is_blocking for f in rollback.findings)


@virtual
async def test_every_rollback_that_drains_nodes_announces_its_downtime_and_data_loss() -> None:
    cluster = small_cluster()
    redis = Deployment(namespace="shop", name="redis", replicas=1, kind="StatefulSet", service=True)
    redis.shape, redis.empty_dir_bytes = PodShape(has_empty_dir=True), 0
    cluster.world.pods.deployments.append(redis)
    cluster.world.settle()
    session = cluster.session()
    await session.clock.sleep(60)
    upgrade, _ = await plan_with_state(session, Goal(kubernetes="1.37.0"))
    await complete(cluster, upgrade, RUN)
    redis.empty_dir_bytes = 1 << 30
    requests = await offered_rollbacks(cluster)
    assert len(requests) == 3
    for request in requests:
        plan = await planned_rollback(session, **asdict(request))
        text = overview.text(plan)
        assert re.search(r"App downtime +shop/StatefulSet/redis \(about", text)
        (warning,) = (f for f in plan.findings if f.code == "PAWL-W113")
        assert warning.message.count("Predicted downtime") == 1
        assert warning.message in text
        assert "stores data in an emptyDir" in text
        assert ("only nodes" in text) == (request is not requests[0])
        assert ("Readiness check" in text) == (request is requests[0])


@virtual
async def test_rollback_preview_names_the_workloads_that_it_could_not_read() -> None:
    class DeniedWorkloads(SimWorkloads):
        async def read(self) -> Workloads:
            return replace(await super().read(), unread=(Unread(source="pods", why="denied"),))

    cluster = small_cluster()
    await upgrade(cluster)
    session = cluster.session()
    session.workloads = DeniedWorkloads(session.process)
    plan = await planned_rollback(session)
    assert "Not checked: drains (pods could not be read: denied)" in overview.text(plan)


@virtual
async def test_rollback_does_not_start_without_its_record(monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(*_: object) -> None:
        raise Unreachable("denied")

    cluster = small_cluster()
    await upgrade(cluster)
    plan, upgraded = await rollback_plan(cluster), versions(cluster)
    with monkeypatch.context() as patch:
        patch.setattr(type(cluster.session().kube), "write_record", fail)
        with pytest.raises(Unreachable, match="denied"):
            await run_plan(cluster, plan, run="back")
    assert versions(cluster) == upgraded
    with pytest.raises(Crash):
        await run_plan(cluster, plan, run="back", hook=CrashAtEachEffect())
    record = cluster.world.records["pawl-upgrade-1.37"]
    del record["rolled-back-by"]  # as if the API had been down at the start
    await complete(cluster, plan, "back")
    assert "rolled-back-by" in record


@virtual
async def test_lost_plan_record_can_be_restored() -> None:
    cluster = small_cluster()
    await upgrade(cluster)
    for host in cluster.world.hosts.values():
        host.plans.clear()
    snapshot = (await offered_rollbacks(cluster))[-1].snapshot
    with pytest.raises(Refused) as refused:
        await rollback_plan(cluster, snapshot=snapshot)
    pattern = r"echo (\w+) > \S+\.plans'?/(\w+)` as root on ([\w-]+)"
    ((status, digest, name),) = re.findall(pattern, str(refused.value))
    cluster.world.hosts[name].plans[cluster.world.epoch_file, digest] = status
    await rollback_plan(cluster, snapshot=snapshot)


@virtual
async def test_host_problems_block_only_an_unsafe_restart_after_finalization() -> None:
    cluster = small_cluster()
    await upgrade(cluster)
    await upgrade(cluster, "1.37.1", "patch")
    cluster.world.hosts["worker-1"].disk_free = 0
    with pytest.raises(Refused, match="PAWL-H004"):
        await rollback_plan(cluster)
    cluster.world.hosts["cp-1"].certificates = {"/pki/apiserver.crt": cluster.world.now - 1}
    with pytest.raises(Refused, match=r"(?s)has expired.*pawl check waive PAWL-B008"):
        await rollback_plan(cluster)
    patch = await rollback_plan(cluster, "patch")
    assert {f.code for f in patch.findings if not f.is_blocking} == {"PAWL-H003", "PAWL-H004"}
    assert any("The run will stop" in f.message for f in patch.findings)


@virtual
async def test_settings_of_the_kube_proxy_daemonset_are_checked() -> None:
    cluster = small_cluster(kubeadm=True, kubernetes="1.30.0")
    await upgrade(cluster, "1.31.0")

    async def check(values: dict[str, str] | None) -> None:
        settings = tuple(Setting(key=key, value=value) for key, value in (values or {}).items())
        config = Document(component="kube-proxy", role="config", path="f", settings=settings)

        async def api_facts() -> ApiFacts:
            return ApiFacts(proxies=(HostUse(host="ds", documents=(config,)),) if values else None)

        session: Any = cluster.session()
        session.api_facts = api_facts
        await find_rollback(session, RollbackRequest(run=RUN))

    await check({"mode": "nftables", "featureGates.NFTablesProxyMode": "true"})
    with pytest.raises(Refused, match=r"(?s)B004.*gate ImageVolume.*B004.*nftables mode"):
        await check({"mode": "nftables", "featureGates.ImageVolume": "true"})
    with pytest.raises(Refused, match="B006 kube-proxy configuration"):
        await check(None)


@virtual
async def test_new_feature_gate_in_the_kubelet_config_map_blocks_the_rollback() -> None:
    cluster = small_cluster(kubeadm=True, kubernetes="1.30.0")
    await upgrade(cluster, "1.31.0")
    gate = Setting(key="featureGates.ImageVolume", value="true")
    config = Document(component="kubelet", role="config", path="f", settings=(gate,))

    async def api_facts() -> ApiFacts:
        return ApiFacts(proxies=(), kubelet_config=HostUse(host="map", documents=(config,)))

    session: Any = cluster.session()
    session.api_facts = api_facts
    with pytest.raises(Refused, match=r"(?s)B004.*gate ImageVolume.*new nodes will fail to join"):
        await find_rollback(session, RollbackRequest(run=RUN))
