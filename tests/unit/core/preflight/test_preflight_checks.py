"""Preflight checks detect each risk and pass a healthy cluster. Every code is tested and
documented."""

import re
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.drain.planning.forecast import DrainForecast, forecast_drains
from pawl.core.model.binaries import Binaries
from pawl.core.model.errors import Refused
from pawl.core.model.facts import edits
from pawl.core.model.facts.charts import ChartPreview, PlannedChart
from pawl.core.model.facts.cluster import (
    BalancerMember,
    Certificate,
    ClusterState,
    Installed,
    Node,
    Taint,
    Unread,
)
from pawl.core.model.facts.etcd_settings import EtcdSettings, Setting
from pawl.core.model.facts.host_config import FlagRejection
from pawl.core.model.facts.markers import DELETION_TAINT
from pawl.core.model.facts.startup import (
    ApiServerTrust,
    BootProblem,
    KubeletIdentity,
    ProblemKind,
    StartupProblem,
)
from pawl.core.model.facts.workloads import AddOn, Workload
from pawl.core.model.findings import Code, Severity
from pawl.core.model.kube import facts as drain_facts
from pawl.core.model.plan import Target
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.settings.policy import BackupConfig, LimitConfig, PoolLimits, SoakConfig
from pawl.core.planning import api_server_stops
from pawl.core.planning.planner import plan
from pawl.core.preflight import checks
from pawl.core.preflight.checks import Facts
from pawl.core.preflight.checks.add_ons import chart_findings
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.rules.kubeadm_manifests import KubeadmConfig
from pawl.simulator.machine import release_checksums
from support.cluster_states import TAKEN_AT, cluster, config
from support.groups import in_groups, replacing, resolved

TARGET = Target(kubernetes="1.37.0", etcd="3.6.14")

MASKED = BootProblem("unit-file", "kubelet.service", "is masked", component="kubelet")
CNI = "kube-system/DaemonSet/cni"


def cni(tag: str, rolling: str = "") -> AddOn:
    return AddOn(workload=CNI, images=(("agent", f"example.org/cni:{tag}"),), rolling=rolling)


def member(index: int = 1, **changes: object) -> Callable[[], ClusterState]:
    def make() -> ClusterState:
        s = cluster()
        members = list(s.members)
        members[index] = replace(members[index], **changes)
        return replace(s, members=tuple(members))

    return make


def server(**changes: object) -> Callable[[], ClusterState]:
    def make() -> ClusterState:
        s = cluster()
        first, *rest = s.api_servers
        return replace(s, api_servers=(replace(first, **changes), *rest))

    return make


def startup_problem(kind: ProblemKind, component: str = "kubelet") -> Callable[[], ClusterState]:
    problem = StartupProblem(component=component, kind=kind, path="/a", detail="is broken")
    return host("worker-1" if component == "kubelet" else "cp-1", startup_problems=(problem,))


def host(name: str, **changes: object) -> Callable[[], ClusterState]:
    def make() -> ClusterState:
        s = cluster()
        return replace(
            s, hosts=tuple(replace(h, **changes) if h.name == name else h for h in s.hosts)
        )

    return make


def node(**changes: object) -> Callable[[], ClusterState]:
    def make() -> ClusterState:
        s = cluster()
        first, *rest = s.nodes
        return replace(s, nodes=(replace(first, **changes), *rest))

    return make


def cluster_with(**changes: object) -> Callable[[], ClusterState]:
    return lambda: replace(cluster(), **changes)


def with_component(name: str, component: str, **changes: object) -> Callable[[], ClusterState]:
    return lambda: edits.installed(cluster(), name, component, **changes)


FROZEN_PROXY = AddOn(
    workload="kube-system/DaemonSet/kube-proxy",
    images=(("kube-proxy", "k8s.gcr.io/kube-proxy:v1.36.0"),),
)
NEWER_COREDNS = AddOn(
    workload="kube-system/Deployment/coredns", images=(("coredns", "coredns/coredns:1.15.0"),)
)


def sized(**sizes: object) -> Callable[[], ClusterState]:
    return lambda: cluster(**sizes)  # type: ignore[arg-type]


def drained() -> ClusterState:
    s = cluster()
    first, *rest = s.balancer
    return replace(s, balancer=(replace(first, admin="maint"), *rest))


def stopped_mid_upgrade(
    component: str, name: str, versions: tuple[str, ...], *, by_pawl: bool = True
) -> ClusterState:
    s = edits.installed(cluster(), name, component, running_version="", state="down")
    s = edits.installed(
        s, name, component, staged={v: {} for v in versions}, stopped_by_pawl=by_pawl
    )
    return replace(
        s,
        members=tuple(
            replace(m, healthy=False, version=None) if component == "etcd" and m.host == name else m
            for m in s.members
        ),
        api_servers=tuple(
            replace(a, ready=False, version=None)
            if component == "kube-apiserver" and a.host == name
            else a
            for a in s.api_servers
        ),
    )


def skew_violation() -> ClusterState:
    s = cluster()
    first, *rest = s.controllers
    return replace(s, controllers=(replace(first, version="1.37.0"), *rest))


def unhealthy_controller() -> ClusterState:
    s = cluster()
    first, *rest = s.controllers
    return replace(s, controllers=(replace(first, healthy=False), *rest))


def two_clusters() -> ClusterState:
    return member(cluster_id="c2")()


def pods_in(runtime: str) -> Callable[[], ClusterState]:
    def make() -> ClusterState:
        s = edits.installed(cluster(), "worker-1", "kube-apiserver", pod=True)
        nodes = (replace(n, runtime=runtime, host="worker-1") for n in s.nodes)
        return replace(s, nodes=tuple(nodes))

    return make


def only_one_untainted() -> ClusterState:
    first, *rest = cluster().nodes
    tainted = (replace(n, taints=(Taint(key="node-role.kubernetes.io/x"),)) for n in rest)
    return replace(cluster(), nodes=(first, *tainted))


def with_stray_manifest() -> ClusterState:
    s = edits.installed(cluster(), "cp-1", "kube-apiserver", pod=True)
    files = ("/m/kube-apiserver.yaml", "/m/kube-apiserver.yaml.bak")
    return edits.host(s, "cp-1", manifests={"kube-apiserver": files, "kube-vip": ("/m/vip.yaml",)})


def etcd_servers(*hosts: str) -> Callable[[], ClusterState]:
    urls = ",".join(f"https://{name}:2379" for name in hosts)
    return with_component("cp-1", "kube-apiserver", flags=(f"--etcd-servers={urls}",))


def etcd_variable(flag: str) -> Callable[[], ClusterState]:
    return with_component(
        "etcd-1", "etcd", flags=(flag,), by_environment=True, read_only_flags=True
    )


def pending_reboot(daemonset: str, node: str = "worker-1") -> Callable[[], ClusterState]:
    daemon = Workload(
        kind="DaemonSet", namespace="a", name=daemonset, desired=1, ready=1, nodes=(node,)
    )
    return lambda: replace(host("worker-1", awaits_reboot=True)(), workloads=(daemon,))


ETCD_REPLACE = replacing(TARGET, "etcd")
CP_REPLACE = replacing(TARGET, "control-plane")


B, W, INFO = Severity.BLOCKER, Severity.WARNING, Severity.INFO
NAME = Setting(name="--name", value="a")
MOVED_ETCD = Installed(component="etcd", settings=EtcdSettings(member_dir="/new/member"))
NAME_VARIABLE = replace(NAME, source="environment")
CASES: list[tuple[str, Severity | None, Callable[[], ClusterState], Target]] = [
    ("H050", B, host("cp-1", ssh=False, reachable=False), TARGET),
    ("H050", B, cluster_with(etcd_access=False, members=()), TARGET),
    ("H051", B, host("etcd-1", installed=()), TARGET),
    (
        "H051",
        B,
        with_component("worker-1", "kubelet", running_version="", selected_version="", staged={}),
        TARGET,
    ),
    ("H052", B, cluster_with(etcd_access=False, members=()), replace(TARGET, etcd="")),
    ("E001", B, member(healthy=False), TARGET),
    ("E001", B, member(version=None), TARGET),
    ("E003", B, member(alarms=("NOSPACE",)), TARGET),
    ("E003", B, member(alarms=("CORRUPT",)), TARGET),
    ("E004", B, member(learner=True), TARGET),
    ("E005", B, member(leader=True), TARGET),
    ("E005", B, member(term=9), TARGET),
    ("E005", B, member(raft_index=9000, applied_index=1), TARGET),
    ("E007", B, member(db_size=2_000_000_000), TARGET),
    ("E009", W, sized(members=2), TARGET),
    ("E025", W, sized(etcd="3.5.9"), replace(TARGET, etcd="")),
    (
        "E028",
        B,
        with_component("etcd-1", "etcd", settings=EtcdSettings(given=(NAME, NAME_VARIABLE))),
        TARGET,
    ),
    (
        "E028",
        B,
        with_component("etcd-1", "etcd", settings=EtcdSettings(error="it is missing")),
        TARGET,
    ),
    (
        "E028",
        B,
        with_component("etcd-1", "etcd", pod=True, settings=EtcdSettings(given=(NAME,))),
        TARGET,
    ),
    ("E028", B, host("etcd-1", etcd_data="", installed=(MOVED_ETCD,)), TARGET),
    ("E009", W, sized(members=1), TARGET),
    ("E011", W, sized(etcd="3.5.25"), TARGET),
    ("E011", B, sized(), replace(TARGET, etcd="3.6.4")),
    ("E011", B, sized(etcd="3.6.14"), Target(etcd="3.6.4")),
    ("E011", W, sized(etcd="3.6.4"), replace(TARGET, etcd="3.6.4")),
    *(
        ("E022", severity, etcd_variable(f"--experimental-{flag}"), Target(etcd="3.7.1"))
        for severity, flag in (
            (B, "initial-corrupt-check=true"),
            (B, "corrupt-check-time=1h"),
            (B, "compact-hash-check-enabled=true"),
            (B, "peer-skip-client-san-verification=true"),
            (None, "initial-corrupt-check=false"),
            (W, "watch-progress-notify-interval=5s"),
        )
    ),
    ("E012", B, with_component("etcd-1", "etcd", flags=("--enable-v2=true",)), TARGET),
    (
        "E012",
        B,
        with_component("etcd-1", "etcd", flags=("--logger=capnslog",), by_environment=True),
        TARGET,
    ),
    (
        "E022",
        W,
        with_component("etcd-1", "etcd", flags=("--proxy=on",), by_environment=True),
        TARGET,
    ),
    (
        "E012",
        W,
        with_component("etcd-1", "etcd", flags=("--experimental-memory-mlock",)),
        replace(TARGET, etcd="3.7.1"),
    ),
    (
        "E024",
        W,
        with_component(
            "etcd-1", "etcd", flags=("--initial-cluster=etcd-1=https://198.18.0.1:2380",)
        ),
        replace(TARGET, etcd=""),
    ),
    ("E012", W, member(version="3.5.33"), Target(etcd="3.4.45")),
    ("E013", B, member(downgrade_target="3.4.0"), Target(kubernetes="1.37.0")),
    ("E014", B, sized(), TARGET),
    ("N017", B, two_clusters, TARGET),
    ("N009", B, member(host="stranger"), TARGET),
    ("C008", W, lambda: stopped_mid_upgrade("etcd", "etcd-2", ("3.5.33", "3.6.14")), TARGET),
    ("E020", B, member(version="3.3.27"), TARGET),
    ("E020", W, member(version="3.6.14"), Target(kubernetes="1.37.0")),
    ("G007", B, sized(members=1), ETCD_REPLACE),
    ("C001", B, server(ready=False), TARGET),
    ("C002", B, drained, TARGET),
    ("C002", W, sized(control_planes=2), TARGET),
    ("C003", W, sized(control_planes=1), TARGET),
    ("C004", INFO, skew_violation, TARGET),
    ("C004", INFO, node(kube_proxy="1.32.0"), TARGET),
    ("C004", B, skew_violation, replace(TARGET, only=("nodes",))),
    ("C005", W, sized(), replace(TARGET, two_step=False)),
    ("C005", W, sized(kubernetes="1.29.0"), Target(kubernetes="1.30.0")),
    ("C007", B, unhealthy_controller, TARGET),
    (
        "C008",
        W,
        lambda: stopped_mid_upgrade("kube-apiserver", "cp-1", ("1.36.0", "1.37.0")),
        replace(TARGET, only=("control-plane",)),
    ),
    (
        "C008",
        B,
        lambda: stopped_mid_upgrade("kube-apiserver", "cp-1", ("1.36.0", "1.37.0")),
        TARGET,
    ),
    ("C028", W, cluster_with(balancer=()), TARGET),
    ("C010", B, sized(), TARGET),
    ("C011", B, etcd_servers("198.18.0.2"), TARGET),
    ("C011", B, etcd_servers("198.18.0.2"), Target(defragment_etcd=True)),
    ("C011", B, etcd_servers("198.18.0.2"), Target(reboot="always")),
    ("C011", None, etcd_servers("198.18.0.2"), Target(etcd="3.5.33")),
    ("C011", None, etcd_servers("198.18.0.2", "198.18.0.3"), TARGET),
    ("C011", None, etcd_servers("etcd-balancer"), TARGET),
    ("C011", None, etcd_servers("127.0.0.1"), TARGET),
    ("C012", W, with_component("cp-1", "kube-apiserver", flags=("--v=2",)), TARGET),
    ("G007", B, sized(stacked=True), CP_REPLACE),
    (
        "G007",
        B,
        cluster_with(
            balancer=(BalancerMember(name="cp-1", address="198.18.0.4:6443", fixed=True),)
        ),
        CP_REPLACE,
    ),
    (
        "C027",
        B,
        cluster_with(
            balancer=(BalancerMember(name="cp-1", address="a:6443", rewrite_blocker="has `id`"),)
        ),
        CP_REPLACE,
    ),
    ("C028", W, sized(), TARGET),
    ("C014", W, with_component("cp-1", "kubectl", selected_version="1.34.0"), TARGET),
    (
        "C005",
        W,
        with_component("cp-1", "kube-apiserver", flags=("--runtime-config=api/alpha=true",)),
        TARGET,
    ),
    (
        "C005",
        W,
        with_component("cp-1", "kube-apiserver", flags=("--feature-gates=A=true,AllAlpha=true",)),
        TARGET,
    ),
    ("C017", B, host("worker-1", api_server_urls={"kubelet": "https://198.18.0.4:6443"}), TARGET),
    ("C017", W, cluster, TARGET),
    ("H014", W, host("cp-1", missing={"/etc/kubernetes/admin.conf": "kubeadm"}), TARGET),
    ("H014", B, host("cp-1", missing={"/pki/sa.key": "kube-apiserver"}), Target(etcd="3.6.14")),
    ("H051", B, pods_in("isulad://2.1.5"), TARGET),
    ("C020", B, with_stray_manifest, TARGET),
    ("H051", B, with_component("cp-1", "kube-apiserver", read_only_flags=True), TARGET),
    (
        "H001",
        B,
        cluster_with(unread=(Unread(source="kube-apiserver cp-1", why="timed out"),)),
        TARGET,
    ),
    ("H002", B, host("worker-1", reachable=False), TARGET),
    (
        "H003",
        B,
        host(
            "cp-1",
            certificates=(Certificate(where="/x.crt", subject="x", not_after=TAKEN_AT + 86400),),
        ),
        TARGET,
    ),
    ("H014", B, startup_problem("invalid"), TARGET),
    ("H021", B, host("worker-1", kubelet_identity=KubeletIdentity(node_name="other")), TARGET),
    ("H021", B, startup_problem("swap"), TARGET),
    ("H021", W, startup_problem("swap"), replace(TARGET, only=("etcd",))),
    ("H023", B, startup_problem("checkpoint"), TARGET),
    ("H024", B, startup_problem("manifest", "kube-apiserver"), TARGET),
    (
        "H025",
        B,
        lambda: replace(
            cluster(),
            hosts=tuple(
                replace(
                    h,
                    kubelet_identity=KubeletIdentity(server_cas=("a",))
                    if h.name == "worker-1"
                    else None,
                    api_server_trust=ApiServerTrust(serving_anchors=("b",)),
                )
                for h in cluster().hosts
            ),
        ),
        TARGET,
    ),
    ("H004", B, host("etcd-1", disk_free={"/": 1_000_000}), TARGET),
    ("H005", B, host("cp-1", clock_offset=-4.0), TARGET),
    ("H005", W, host("cp-1", clock_offset=None), TARGET),
    ("H007", W, with_component("etcd-1", "etcd", selected_version="3.6.14"), TARGET),
    ("H010", W, host("worker-1", epoch=3_000_000_000), TARGET),
    ("H017", W, with_component("cp-1", "kube-scheduler", pod=True, flags=("--v=4",)), TARGET),
    ("H018", B, with_component("cp-1", "kube-scheduler", pod=True, selected_version=""), TARGET),
    ("H019", B, with_component("cp-1", "kube-scheduler", pod=True, pulls="tag"), TARGET),
    ("H034", B, host("worker-1", noexec=("/var/lib/dpkg",)), TARGET),
    ("H031", B, host("worker-1", missing_tools=("flock",)), TARGET),
    ("H032", B, lambda: cluster(kubernetes="1.23.17"), TARGET),
    ("H033", W, cluster_with(add_ons=(FROZEN_PROXY,)), TARGET),
    ("H031", W, host("worker-1", missing_tools=("crictl",)), TARGET),
    ("C022", INFO, cluster_with(add_ons=(NEWER_COREDNS,)), TARGET),
    ("H060", B, host("worker-1", boot_problems=(MASKED,)), TARGET),
    ("H061", B, host("worker-1", awaits_reboot=None), Target(reboot="if-required")),
    ("H061", W, host("worker-1", awaits_reboot=None), replace(TARGET, reboot="if-required")),
    ("H062", W, host("cp-1", can_run_watchdog=False), TARGET),
    ("E040", B, host("etcd-1", has_v2_data=True), TARGET),
    ("E041", B, cluster_with(unread=(Unread(source="etcd", why="", cause="etcd-auth"),)), TARGET),
    ("H015", W, host("worker-1", awaits_reboot=True), TARGET),
    ("H015", B, host("etcd-1", awaits_reboot=True, reboots_itself=True), TARGET),
    ("H015", None, host("etcd-1", reboots_itself=True), TARGET),
    ("H015", B, pending_reboot("kured"), TARGET),
    ("H015", B, pending_reboot("ops-kured"), replace(TARGET, reboot="if-required")),
    ("H015", B, pending_reboot("flatcar-linux-update-agent"), TARGET),
    ("H015", W, pending_reboot("kured", node="worker-2"), TARGET),
    ("H015", W, pending_reboot("node-exporter"), TARGET),
    ("H009", B, with_component("etcd-1", "etcd", state="failed"), TARGET),
    ("H011", B, with_component("etcd-1", "etcd", binary_sha256="f" * 64), TARGET),
    ("H007", W, with_component("etcd-1", "etcd", binary_sha256="f" * 64), TARGET),
    ("N001", B, node(ready=False), TARGET),
    ("N001", W, node(ready=False), replace(TARGET, only=("etcd",))),
    ("C008", W, node(unschedulable=True, cordoned_by="pawl:r1", ready=False), TARGET),
    ("N001", W, node(conditions=("DiskPressure",)), TARGET),
    ("N001", B, node(kubelet=None), TARGET),
    ("N007", W, sized(workers=1), TARGET),
    ("N007", W, only_one_untainted, TARGET),
    ("N008", W, cluster, TARGET),
    ("N013", B, cluster, TARGET),
    ("N013", W, cluster, Target(etcd="3.6.14")),
    ("N009", B, node(name="joined-since", host=""), TARGET),
    (
        "N010",
        W,
        cluster_with(unmanaged_nodes=(Node(name="w", kubelet="1.35.9", unmanaged_kind="Windows"),)),
        TARGET,
    ),
    (
        "N010",
        B,
        cluster_with(unmanaged_nodes=(Node(name="w", kubelet="1.33.9", unmanaged_kind="Windows"),)),
        TARGET,
    ),
    (
        "N010",
        W,
        cluster_with(
            unmanaged_nodes=(Node(name="v", kubelet="1.19.10", unmanaged_kind="virtual"),)
        ),
        TARGET,
    ),
    ("N011", B, sized(), TARGET),
    ("N011", B, cluster_with(add_ons=(cni("latest"),)), TARGET),
    (
        "N012",
        B,
        cluster_with(add_ons=(cni("v1.0.0", f"{CNI}: 2 of 3 pods are updated"),)),
        TARGET,
    ),
    (
        "N012",
        W,
        cluster_with(add_ons=(cni("v2.0.0", f"{CNI}: 2 of 3 pods are updated"),)),
        TARGET,
    ),
    ("W000", B, cluster_with(), TARGET),
]


def found(code: str, state: ClusterState, target: Target) -> dict[str, Severity]:
    state, target = resolved(state, target)
    conf = config(state)
    if code == "E014":
        conf = replace(conf, backup=BackupConfig())
    if code in ("H031", "H033"):
        conf = replace(conf, layout=LayoutConfig(kind="kubeadm"))
    if code == "C017" and not any(h.api_server_urls for h in state.hosts):
        conf = replace(conf, api=replace(conf.api, endpoint="https://198.18.0.4:6443"))
    if code == "C028":
        conf = replace(conf, load_balancer=LoadBalancerConfig(kind="health", health_check="tcp"))
    if code in ("N011", "N012"):
        own = AddOnConfig(workload=CNI, version="2.0.0", install=("x",), dry_run=("-n",))
        conf = replace(conf, add_ons=(own,))
    if code == "N013":
        limits = LimitConfig(pools={"stroage": PoolLimits(max_unavailable=1)})
        conf = replace(conf, policy=replace(conf.policy, limits=limits))
    if code == "N008":
        policy = replace(conf.policy, soak=SoakConfig(node=224.0))
        conf = replace(conf, policy=policy, metrics=MetricsConfig(url="http://m"))
    complaints = (
        (FlagRejection("cp-1", "kubelet", "1.37.0", "unknown flag --x"),) if code == "C010" else ()
    )
    released = Binaries(
        component="etcd", version="3.5.33", files=release_checksums("etcd", "3.5.33")
    )
    evidence = PlanEvidence(kubeadm=KubeadmConfig()) if code in ("H017", "N009") else None
    if code == "W000":
        evidence = PlanEvidence(moves=DrainForecast(unread=(Unread(source="Pod", why="no"),)))
    facts = Facts(
        state=state,
        target=target,
        config=conf,
        complaints=complaints,
        binaries=(released,) if code == "H007" else (),
        evidence=evidence,
    )
    return {f.code: f.severity for f in checks.run(facts)}


@pytest.mark.parametrize(
    ("code", "severity", "make", "target"),
    CASES,
    ids=[f"{c}-{i}" for i, (c, *_) in enumerate(CASES)],
)
def test_risk_is_detected(
    code: str, severity: Severity | None, make: Callable[[], ClusterState], target: Target
) -> None:
    assert found(code, make(), target).get(f"PAWL-{code}") is severity


def test_setting_without_effect_is_not_reported() -> None:
    for flag, version in (("--proxy=off", "3.5.33"), ("--proxy=on", "3.6.14")):
        state = with_component(
            "etcd-1", "etcd", flags=(flag,), by_environment=True, selected_version=version
        )()
        state = edits.installed(state, "etcd-1", "etcd", running_version=version)
        assert "PAWL-E022" not in found("E022", state, TARGET)


def test_custom_build_is_reported_on_mixed_architecture_hosts() -> None:
    """Regression test: the plan was rejected as if the running binary were not on disk."""
    state = with_component("etcd-1", "etcd", binary_sha256="f" * 64)()
    files = release_checksums("etcd", "3.5.33")
    rows = [
        Binaries(component="etcd", version="3.5.33", files=files, hosts=hosts, architecture=kind)
        for hosts, kind in ((("etcd-2", "etcd-3"), "amd64"), (("etcd-1",), "arm64"))
    ]
    facts = Facts(state=state, target=TARGET, config=config(state), binaries=rows)
    codes = {f.code for f in checks.run(facts)}
    assert codes & {"PAWL-H011", "PAWL-H007"} == {"PAWL-H007"}


@pytest.mark.parametrize(("version", "first"), [("3.5.33", True), ("3.6.14", False)])
def test_flag_rename_is_advised_once_the_new_name_is_supported(version: str, first: bool) -> None:
    """This applies when machines are replaced, because their flags are part of the image."""
    flags = ("--experimental-initial-corrupt-check=true",)
    state = with_component(
        "etcd-1", "etcd", flags=flags, selected_version=version, running_version=version
    )()
    state, target = in_groups(state, "etcd"), Target(etcd="3.7.1")
    facts = Facts(state=state, target=target, config=config(state))
    (findings,) = [f for f in checks.run(facts) if f.code == "PAWL-E012"]
    new = "se --feature-gates=InitialCorruptCheck=true, in "
    assert findings.remedy.startswith(
        f"Upgrade etcd to 3.6 first. Then u{new}" if first else f"U{new}"
    )


def test_control_plane_kubelet_may_use_the_local_api_server() -> None:
    for address, findings in (("198.18.0.4", False), ("198.18.0.5", True), ("127.0.0.1", False)):
        state = host("cp-1", api_server_urls={"kubelet": f"https://{address}:6443"})()
        assert ("PAWL-C017" in found("C017", state, TARGET)) is findings


def test_kubelet_that_uses_the_endpoint_shares_its_announced_downtime() -> None:
    url = "https://198.18.0.4:6443"
    state = host("worker-1", api_server_urls={"kubelet": url})()
    conf = replace(config(state), load_balancer=None)
    conf = replace(conf, api=replace(conf.api, endpoint=url))
    made = plan(replace(state, balancer=()), TARGET, conf)
    assert [f.severity for f in made.findings if f.code == "PAWL-C017"] == [W, W]
    assert made.api_outages


@pytest.mark.parametrize(
    ("key", "is_rollback", "severity"),
    [
        ("encryption.enabled", False, B),
        ("encryption.enabled", True, W),
        ("networkPolicy.enabled", False, B),
    ],
)
def test_removed_chart_value_blocks_only_an_upgrade(
    key: str, is_rollback: bool, severity: Severity
) -> None:
    chart = PlannedChart(version="2.0.0", kubernetes="1.37.0", is_rollback=is_rollback)
    (removed,) = chart_findings(CNI, ChartPreview(chart=chart, removed_values=(key,)))
    assert (removed.code, removed.severity) == (Code.CHART_VALUE_REMOVED, severity)


def test_static_pods_may_run_in_containerd_and_in_cri_o() -> None:
    for runtime in ("containerd://2.1.4", "cri-o://1.34.2", "docker://28.5.1"):
        assert "PAWL-H051" not in found("H051", pods_in(runtime)(), TARGET)


@pytest.mark.parametrize(
    ("pulls", "chosen", "target", "refused"),
    [
        ("tag", TARGET.etcd, TARGET, True),
        ("digest", TARGET.etcd, TARGET, False),
        ("digest", "3.5.33", TARGET, True),  # the next image is named without a digest
        ("tag", "3.5.33", replace(TARGET, etcd=""), False),
    ],
)
def test_pod_may_always_pull_if_its_digest_does_not_change(
    pulls: str, chosen: str, target: Target, refused: bool
) -> None:
    state = with_component(
        "etcd-1", "etcd", pod=True, pulls=pulls, running_version=chosen, selected_version=chosen
    )()
    assert ("PAWL-H019" in found("H019", state, target)) is refused


def test_flags_that_no_step_writes_may_contain_any_value() -> None:
    odd = with_component("cp-1", "kube-apiserver", read_only_flags=True)()
    kubelet = with_component("cp-1", "kubelet", read_only_flags=True)()
    single, patch = replace(TARGET, two_step=False), replace(TARGET, kubernetes="1.36.9")
    quoted = with_component("cp-1", "kube-apiserver", flags=("--a=b c",))()
    for state, target in ((odd, single), (odd, patch), (kubelet, TARGET), (quoted, TARGET)):
        assert "PAWL-H051" not in found("H051", state, target)


def test_healthy_cluster_has_no_findings() -> None:
    state = cluster()
    assert checks.run(Facts(state=state, target=TARGET, config=config(state))) == ()


def test_soak_must_be_long_enough_for_metric_checks() -> None:
    state = cluster()
    conf = replace(config(state), metrics=MetricsConfig(url="http://m"))
    assert checks.run(Facts(state=state, target=TARGET, config=conf)) == ()
    for soak, named in ((SoakConfig(node=0.0), ["policy.soak.node"]), (SoakConfig(node=225.0), [])):
        short = replace(conf, policy=replace(conf.policy, soak=soak))
        findings = checks.run(Facts(state=state, target=TARGET, config=short))
        assert sorted(f.subject for f in findings) == named


@pytest.mark.parametrize(("delay", "reported"), [("5s", True), ("30s", False)])
def test_shutdown_delay_must_exceed_load_balancer_detection_time(
    delay: str, reported: bool
) -> None:
    state = with_component(
        "cp-1", "kube-apiserver", flags=(f"--shutdown-delay-duration={delay}",)
    )()
    conf = replace(
        config(state), load_balancer=LoadBalancerConfig(kind="health", detection_time=20.0)
    )
    for kind, file in (
        ("units", "kube-apiserver.service"),
        ("kubeadm", "/etc/kubernetes/manifests/kube-apiserver.yaml"),
    ):
        conf = replace(conf, layout=LayoutConfig(kind=kind))
        found = checks.run(Facts(state=state, target=TARGET, config=conf))
        where = [f.where for f in found if f.code == "PAWL-C012" and "cp-1" in f.subject]
        assert where == [f"cp-1:{file}"] * reported


LONG = "--shutdown-delay-duration=40s"


@pytest.mark.parametrize(
    ("has", "kind", "message", "remedy"),
    [
        (
            {},
            "haproxy",
            "has no --shutdown-delay",
            "load balancer and set these beforehand: --shutdown-delay-duration=5s, ",
        ),
        ({}, "health", "has no --shutdown-delay", "=40s, .*, terminationGracePeriodSeconds: 70"),
        ({"grace": 30.0}, "health", "has no --shutdown-delay", "^Set --shutdown-delay-duration=40"),
        ({"flags": (LONG,)}, "health", "is killed 30 s after", "The plan sets it"),
        ({"flags": (LONG,), "grace": 41.0}, "health", "is killed 41 s", "^Set termination.*: 70"),
        ({"flags": (LONG,), "grace": 45.0}, "health", "", ""),
        ({"flags": (LONG,), "pod": False}, "health", "", ""),
        ({"pod": False}, "health", "has no --shutdown-delay", "^Set --shutdown-delay-duration=40"),
    ],
)
def test_api_server_shutdown_remedy_is_complete(
    has: dict[str, Any], kind: Any, message: str, remedy: str
) -> None:
    """Applying the remedy must not lead to another finding."""
    state = with_component("cp-1", "kube-apiserver", **{"flags": ("--v=2",), "pod": True, **has})()
    balancer = LoadBalancerConfig(kind=kind, detection_time=40.0)
    conf = replace(config(state), load_balancer=balancer, layout=LayoutConfig(kind="kubeadm"))
    found = checks.run(Facts(state=state, target=TARGET, config=conf))
    findings = [f for f in found if f.code == "PAWL-C012" and "cp-1" in f.subject]
    assert len(findings) == bool(message)
    for f in findings:
        assert message in f.message
        assert re.search(remedy, f.remedy)


@pytest.mark.parametrize(("version", "recommended"), [("1.26.0", False), ("1.27.0", True)])
def test_shutdown_remedy_names_only_flags_that_the_running_release_accepts(
    version: str, recommended: bool
) -> None:
    state = edits.installed(cluster(kubernetes=version), "cp-1", "kube-apiserver", flags=("--v=2",))
    found = checks.run(Facts(state=state, target=TARGET, config=config(state)))
    (remedy,) = (f.remedy for f in found if f.code == "PAWL-C012" and "cp-1" in f.subject)
    assert ("--shutdown-watch-termination-grace-period" in remedy) is recommended


def test_plan_does_not_rely_on_a_delay_that_the_load_balancer_cannot_detect() -> None:
    state = with_component("cp-1", "kube-apiserver", flags=("--shutdown-delay-duration=30s",))()
    balancer = LoadBalancerConfig(kind="health", detection_time=6.0)
    conf = replace(config(state), load_balancer=balancer)
    assert api_server_stops.disruption("cp-1", state, conf).startswith("the load balancer removes")
    conf = replace(conf, load_balancer=replace(balancer, health_check="/healthz"))
    assert "refused for up to 6 s after it exits" in api_server_stops.disruption(
        "cp-1", state, conf
    )


def test_every_code_has_a_test_case() -> None:
    """Codes based on plan evidence are tested with the in-use checks and the waivers."""
    assert {f"PAWL-{c}" for c, *_ in CASES if c[0] != "G"} == {
        c for c in Code if c.startswith(("PAWL-E", "PAWL-C", "PAWL-H", "PAWL-N", "PAWL-W0"))
    } - {
        *("PAWL-H044", "PAWL-H046"),  # tests/sim/test_staged_files.py
        "PAWL-E043",  # test_etcd_clusters.py
        "PAWL-C029",  # only in rollback plans: tests/sim/test_canary.py
        "PAWL-N016",  # tests/sim/test_changing_workers.py
        *("PAWL-H040", "PAWL-H041", "PAWL-H045"),  # test_containerd_checks.py
        "PAWL-E033",  # tests/sim/test_default_etcd.py
        "PAWL-H070",  # tests/sim/test_installer_settings.py
        "PAWL-C040",  # tests/sim/test_object_changes.py
    }


def test_rejection_lists_every_reason_with_its_remedy() -> None:
    s = cluster()
    state = replace(
        s,
        members=(s.members[0], replace(s.members[1], alarms=("NOSPACE",)), s.members[2]),
        balancer=s.balancer[:2],
        hosts=(replace(s.hosts[0], clock_offset=9.0), *s.hosts[1:]),
    )
    with pytest.raises(Refused) as caught:
        plan(state, TARGET, config(state))
    text = str(caught.value)
    for code in ("E003", "C002", "H005"):
        assert f"PAWL-{code}" in text
    assert "etcdctl alarm disarm" in text


def test_interrupted_upgrade_is_planned_first() -> None:
    """A member that was stopped mid-upgrade does not block the plan and is upgraded first."""
    state = stopped_mid_upgrade("etcd", "etcd-3", ("3.5.33", "3.6.14"))
    upgrades = [s.id for s in plan(state, TARGET, config(state)).steps if "/upgrade/etcd" in s.id]
    assert upgrades[0] == "etcd/3.6.14/upgrade/etcd-3"


def test_old_staged_version_does_not_indicate_an_interrupted_upgrade() -> None:
    """The member was stopped manually, and 3.5.32 is left over from the last patch upgrade."""
    state = stopped_mid_upgrade("etcd", "etcd-3", ("3.5.32", "3.5.33"), by_pawl=False)
    assert found("", state, TARGET)["PAWL-E001"] is B


@pytest.mark.parametrize("process", ["down", "starting"])
@pytest.mark.parametrize(
    ("component", "host", "versions", "failure", "interruption"),
    [
        ("etcd", "etcd-3", ("3.5.33", "3.6.14"), "PAWL-E001", "PAWL-C008"),
        ("kube-apiserver", "cp-1", ("1.36.0", "1.37.0"), "PAWL-C001", "PAWL-C008"),
    ],
)
def test_prepared_binaries_do_not_indicate_an_interrupted_upgrade(
    component: str,
    host: str,
    versions: tuple[str, str],
    failure: str,
    interruption: str,
    process: str,
) -> None:
    """An operator stopped the component after `pawl run --prepare`, or it is in a crash loop."""
    state = stopped_mid_upgrade(component, host, versions, by_pawl=False)
    codes = found("", edits.installed(state, host, component, state=process), TARGET)
    assert (codes[failure], interruption in codes) == (B, False)
    switched = edits.installed(
        state, host, component, state="starting", since=state.taken_at, selected_version=versions[1]
    )
    assert interruption in found("", switched, TARGET)


def test_failed_member_is_a_fault_not_an_interrupted_upgrade() -> None:
    s = stopped_mid_upgrade("etcd", "etcd-3", ("3.5.33", "3.6.14"), by_pawl=False)
    state = edits.installed(s, "etcd-3", "etcd", state="failed")
    codes = found("", state, TARGET)
    assert codes["PAWL-E001"] is B
    assert codes["PAWL-H009"] is B


def degraded_coredns_severity(state: ClusterState, *, externally_managed: bool = False) -> Severity:
    coredns = drain_facts.Controller(kind="Deployment", namespace="kube-system", name="coredns")
    state = replace(
        state, add_ons=(AddOn(workload=coredns.key, externally_managed=externally_managed),)
    )
    moves = forecast_drains(
        drain_facts.Workloads(controllers=(coredns,)), state, TARGET, eviction_timeout=900.0
    )
    findings = checks.run(Facts(state=state, target=TARGET, config=config(state), moves=moves))
    return next(f.severity for f in findings if f.code == "PAWL-W117")


def test_workload_degraded_by_pawls_drain_does_not_block_the_plan() -> None:
    state = edits.node(cluster(), "worker-1", taints=(DELETION_TAINT,))
    assert degraded_coredns_severity(state) is W


def test_unhealthy_coredns_blocks_a_plan_that_upgrades_it() -> None:
    assert degraded_coredns_severity(cluster()) is B
    assert degraded_coredns_severity(edits.node(cluster(), "worker-1", ready=False)) is W
    assert degraded_coredns_severity(cluster(), externally_managed=True) is W


@pytest.mark.parametrize(
    ("issuer", "issued", "expected"),
    [("ca", 0.0, []), ("ca", 1.0, [False]), ("staging", 0.0, [True])],
)
def test_etcd_host_must_have_the_certificate_of_its_member(
    issuer: str, issued: float, expected: list[bool]
) -> None:
    served = Certificate(where="url", subject="CN=etcd", not_after=1e10, issuer="ca")
    stored = replace(served, component="etcd", issuer=issuer, not_before=issued)
    state = edits.host(cluster(), "etcd-1", certificates=(stored,))
    state = edits.member(state, "etcd-1", certificate=served)
    found = checks.run(checks.Facts(state=state, target=TARGET, config=config(state)))
    assert [f.is_blocking for f in found if f.code == "PAWL-N017"] == expected


def test_host_whose_inspection_fails_is_not_reported_as_unreachable() -> None:
    unread = (Unread(source="host worker-1", why="any text", cause="inspection"),)
    codes = found("", replace(host("worker-1", reachable=False)(), unread=unread), TARGET)
    assert ("PAWL-H001" in codes, "PAWL-H002" in codes) == (True, False)


@pytest.mark.parametrize(("boot_id", "expected"), [("other", [True]), ("same", [])])
def test_listed_host_must_be_the_machine_of_its_node(boot_id: str, expected: list[bool]) -> None:
    state = edits.host(cluster(), "worker-1", boot_id="same")
    state = edits.node(state, "worker-1", machine_id="other", boot_id=boot_id)
    target = replace(TARGET, only=("control-plane",))
    found = checks.run(checks.Facts(state=state, target=target, config=config(state)))
    assert [f.is_blocking for f in found if f.code == "PAWL-N017"] == expected
