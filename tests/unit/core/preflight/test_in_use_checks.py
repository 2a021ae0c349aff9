"""Checking host configuration against release data. Each finding has a file and line."""

import re
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from pawl.check.scan import plan_checks
from pawl.core.model.facts import kubeadm_flags
from pawl.core.model.facts.cluster import ClusterState, Unread
from pawl.core.model.facts.host_config import Document, FlagUse, HostUse, Setting, Variable
from pawl.core.model.findings import Code, Finding, Location, Severity
from pawl.core.model.plan import Target
from pawl.core.model.release_notes import EvaluatedNote, ReleaseNote
from pawl.core.preflight import checks
from pawl.core.preflight.checks import Facts
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.release_data.store import default_release_data
from support.cluster_states import cluster, config

TARGET = Target(kubernetes="1.37.0")
B, W = Severity.BLOCKER, Severity.WARNING


def flag(text: str, component: str = "kube-apiserver", host: str = "cp-1") -> HostUse:
    path = f"/etc/kubernetes/{component}.env"
    return HostUse(host=host, flags=(FlagUse(component=component, flag=text, path=path, line=3),))


def kubelet(text: str) -> HostUse:
    return flag(text, "kubelet", "worker-1")


def document(
    api_version: str,
    kind: str,
    *settings: tuple[str, str],
    component: str = "kubelet",
    role: str = "config",
    host: str = "worker-1",
) -> HostUse:
    made = Document(
        component=component,
        role=role,
        path="/etc/x.yaml",
        api_version=api_version,
        kind=kind,
        line=1,
        settings=tuple(Setting(key=k, value=v, line=7) for k, v in settings),
    )
    return HostUse(host=host, documents=(made,))


def config_of_kubelet(*settings: tuple[str, str]) -> HostUse:
    return document("kubelet.config.k8s.io/v1beta1", "KubeletConfiguration", *settings)


def proxy(**changes: str) -> HostUse:
    return document(
        "kubeproxy.config.k8s.io/v1alpha1",
        "KubeProxyConfiguration",
        *changes.items(),
        component="kube-proxy",
    )


def variable(name: str, value: str) -> HostUse:
    made = Variable(component="kube-apiserver", name=name, value=value, path="/etc/x.conf", line=2)
    base = flag("--v=2")
    return replace(base, variables=(made,))


def nodes(**changes: object) -> Callable[[], ClusterState]:
    def make() -> ClusterState:
        s = cluster()
        first, *rest = s.nodes
        return replace(s, nodes=(replace(first, **changes), *rest))

    return make


def hosts(**changes: object) -> Callable[[], ClusterState]:
    def make() -> ClusterState:
        s = cluster()
        return replace(s, hosts=tuple(replace(h, **changes) for h in s.hosts))

    return make


def found(
    use: HostUse | None,
    make: Callable[[], ClusterState] = cluster,
    target: Target = TARGET,
    **more: object,
) -> tuple[Finding, ...]:
    state = make()
    known = PlanEvidence(uses=(use,) if use else (), **more)  # type: ignore[arg-type]
    facts = Facts(state=state, target=target, config=config(state), evidence=known)
    return checks.run(facts)


OLD = "1.23.0"

CASES: list[tuple[str, Severity, HostUse | None, Callable[[], ClusterState], Target, str]] = [
    ("U001", B, flag("--feature-gates=A=true,SidecarContainers=true"), cluster, TARGET, "1.37"),
    ("U001", B, flag("--feature-gates=kube:SidecarContainers=true"), cluster, TARGET, "1.37"),
    ("U001", B, config_of_kubelet(("featureGates.SidecarContainers", "true")), cluster, TARGET,
     "1.37"),
    ("U001", B, flag("--feature-gates=StreamingProxyRedirects=false"),
     lambda: cluster(kubernetes=OLD), Target(kubernetes="1.24.0"), "1.24"),
    ("U002", B, kubelet("--feature-gates=HostnameOverride=false"), cluster, TARGET, "1.37"),
    ("U003", B, kubelet("--containerd=/run/x.sock"), cluster, TARGET, "1.37"),
    ("U003", B, flag("--concurrent-service-syncs=2", "kube-controller-manager"), cluster, TARGET,
     "1.37"),
    ("U003", B, kubelet("--pod_infra_container_image=x"), cluster, TARGET, "1.35"),
    ("U004", B, flag("--enable-admission-plugins=NodeRestriction,JobValidation"), cluster, TARGET,
     "1.37"),
    ("U004", B, flag("--disable-admission-plugins=PodSecurityPolicy"), cluster, TARGET, "1.25"),
    ("U005", B, document("audit.k8s.io/v1beta1", "Policy", component="kube-apiserver",
                         role="audit policy", host="cp-1"), cluster, TARGET, "1.24"),
    ("U005", B, document("kubescheduler.config.k8s.io/v1beta3", "KubeSchedulerConfiguration",
                         component="kube-scheduler", host="cp-1"), cluster, TARGET, "1.29"),
    ("U005", B, document("apiserver.config.k8s.io/v1", "AdmissionConfiguration",
                         ("plugins[0].configuration.apiVersion",
                          "apiserver.config.k8s.io/v1alpha1"),
                         ("plugins[0].configuration.kind", "WebhookAdmission"),
                         component="kube-apiserver", role="admission", host="cp-1"),
     cluster, TARGET, "1.36"),
    ("U005", B, document("v1", "Config",
                         ("exec.apiVersion", "client.authentication.k8s.io/v1alpha1"),
                         role="exec plugin"), cluster, TARGET, "1.24"),
    ("U006", B, flag("--runtime-config=api/all=false,storage.k8s.io/v1beta1=true"), cluster, TARGET,
     "1.37"),
    ("U006", B, flag("--runtime-config=networking.k8s.io/v1beta1/ipaddresses"), cluster, TARGET,
     "1.37"),
    ("U007", B, variable("KUBE_APISERVER_SERVE_REMOVED_APIS_FOR_ONE_RELEASE", "true"), cluster,
     TARGET, "1.37"),
    ("U008", B, None, nodes(runtime="docker://20.10.7", kubelet=OLD), TARGET, "1.24"),
    ("U008", B, None, nodes(runtime="containerd://1.5.18"), TARGET, "1.26"),
    ("U008", W, None, nodes(runtime="containerd://1.6.20"), TARGET, "1.36"),
    ("U008", W, None, nodes(runtime="containerd://1.7.28"), TARGET, "1.36"),
    ("U008", W, None, nodes(runtime="containerd://2.1.9"), TARGET, "1.36"),
    ("U009", B, config_of_kubelet(("maxPods", "10")), hosts(cgroup_version=1), TARGET, "1.35"),
    ("U009", W, config_of_kubelet(("failCgroupV1", "false")), hosts(cgroup_version=1), TARGET,
     ""),
    ("U014", W, proxy(mode="nftables"), hosts(kernel="5.10.0-30-amd64"), TARGET, "1.31"),
    ("U014", W, None, nodes(kernel="4.18.0-553.el8_10.x86_64"), Target(kubernetes="1.32.0"),
     "1.32"),
    ("U014", W, None, nodes(kernel="4.19.0-27-amd64"), TARGET, "1.34"),
    ("U015", W, proxy(mode="ipvs"), cluster, TARGET, "1.35"),
    ("U015", W, flag("--proxy-mode=ipvs", "kube-proxy", "worker-1"), cluster, TARGET, "1.35"),
    ("U015", W, proxy(), cluster, TARGET, "1.37"),
    ("U011", B, kubelet("--cloud-provider=gce"), cluster, TARGET, "1.31"),
    ("U012", B, HostUse(host="cp-1", unread=(Unread(source="/etc/x", why="permission denied"),)),
     cluster, TARGET, ""),
]  # fmt: skip


@pytest.mark.parametrize(
    ("code", "severity", "use", "make", "target", "minor"),
    CASES,
    ids=[f"{c[0]}-{i}" for i, c in enumerate(CASES)],
)
def test_risk_is_reported_with_its_minor_and_location(
    code: str,
    severity: Severity,
    use: HostUse | None,
    make: Callable[[], ClusterState],
    target: Target,
    minor: str,
) -> None:
    (finding,) = [f for f in found(use, make, target) if f.code == f"PAWL-{code}"]
    assert (finding.severity, finding.minor) == (severity, minor)
    assert finding.where
    assert finding.remedy
    if use is not None and not use.unread:
        assert finding.where.startswith(f"{use.host}:/etc/")
        assert int(finding.where.rsplit(":", 1)[1])


CLEAN = [
    flag("--feature-gates=AllAlpha=false,AllBeta=true,NoSuchGate=true"),
    kubelet("--feature-gates=HostnameOverride=true"),  # set to its locked value
    flag("--feature-gates=MemoryQoS=true"),
    kubelet("--v=2"),
    flag("--runtime-config=api/all=true,storage.k8s.io/v1beta1=false,resource.k8s.io/v1beta2"),
    flag("--enable-admission-plugins=NodeRestriction"),
    variable("KUBE_APISERVER_SERVE_REMOVED_APIS_FOR_ONE_RELEASE", "false"),
    document("audit.k8s.io/v1", "Policy", component="kube-apiserver", role="audit policy"),
    kubelet("--cloud-provider=external"),
    proxy(mode="iptables"),
    flag("--config=/etc/unread.yaml", "kube-proxy"),
    replace(proxy(mode="iptables"), flags=flag("--proxy-mode=ipvs", "kube-proxy").flags),
    proxy(mode="iptables", udpIdleTimeout="0s"),  # written by kubeadm until 1.25, and ignored
]


@pytest.mark.parametrize("use", CLEAN, ids=range(len(CLEAN)))
def test_supported_settings_produce_no_finding(use: HostUse) -> None:
    assert found(use, hosts(kernel="5.10.0")) == ()


@pytest.mark.parametrize("version", ["2.2.0", "2.3.1", "2.4.0", "3.0.0"])
def test_supported_runtime_produces_no_finding(version: str) -> None:
    assert found(None, nodes(runtime=f"containerd://{version}")) == ()


def test_docker_with_a_current_kubelet_implies_cri_dockerd() -> None:
    assert found(None, nodes(runtime="docker://28.5.1")) == ()


def test_only_components_that_the_plan_restarts_are_checked() -> None:
    gate = kubelet("--feature-gates=SidecarContainers=true")
    assert found(gate, target=replace(TARGET, only=("control-plane",))) == ()
    assert found(gate, target=Target(etcd="3.6.14")) == ()
    assert found(gate, target=replace(TARGET, only=("nodes",), pool="gpu")) == ()
    assert found(gate, target=replace(TARGET, only=("nodes",), pool="default"))


def test_gate_removed_after_the_target_is_not_reported() -> None:
    use = flag("--feature-gates=SidecarContainers=true")
    assert found(use, lambda: cluster(kubernetes="1.35.0"), Target(kubernetes="1.36.0")) == ()


def test_flag_that_the_upgrade_removes_is_reported_only_in_other_files() -> None:
    (original,) = kubelet("--pod-infra-container-image=pause:3.10").flags
    by_kubeadm = replace(original, path="/var/lib/kubelet/kubeadm-flags.env")

    def codes(use: FlagUse, to: str) -> set[str]:
        findings = found(HostUse(host="worker-1", flags=(use,)), target=Target(kubernetes=to))
        return {f.code for f in findings if f.code == "PAWL-U003"}

    assert codes(by_kubeadm, "1.35.0") == codes(by_kubeadm, "1.36.0") == set()
    assert codes(original, "1.35.0") == {"PAWL-U003"}, "the upgrade does not edit other files"
    flags = ("--node-ip=10.0.0.1", "--pod-infra-container-image=pause:3.10")
    assert kubeadm_flags.left(flags, "1.35.2") == flags[:1]
    assert kubeadm_flags.left(flags, "1.34.9") == flags


def test_each_finding_names_the_hop_where_it_applies() -> None:
    use = flag("--feature-gates=SidecarContainers=true,StructuredAuthorizationConfiguration=true")
    findings = found(use, lambda: cluster(kubernetes="1.35.0"), TARGET)
    assert {f.minor for f in findings} == {"1.36", "1.37"}


def test_remedy_states_whether_the_default_matches() -> None:
    (same,) = found(flag("--feature-gates=SidecarContainers=true"))
    assert "already the default" in same.remedy
    (other,) = found(flag("--feature-gates=GangScheduling=true"))
    assert "changes the component's behavior" in other.remedy


URGENT = EvaluatedNote(
    item=ReleaseNote(
        id="1-a", version="1.37.0", section="Urgent", category="urgent", text="Mind this."
    ),
    verdict="needs review",
    evidence=("not known",),
)


def test_urgent_note_blocks_until_acknowledged() -> None:
    (note,) = found(None, notes=(URGENT,))
    assert (note.code, note.severity) == ("PAWL-K001", B)
    assert "pawl check changelog" in note.remedy
    assert found(None, notes=(replace(URGENT, acknowledged="Ada on 2026-11-24"),)) == ()
    assert found(None, notes=(replace(URGENT, verdict="does not apply"),)) == ()


def test_advisory_note_is_a_warning() -> None:
    (note,) = found(None, notes=(replace(URGENT, advisory="dashboards"),))
    assert (note.code, note.severity) == ("PAWL-K006", "info")


def test_note_is_not_reported_when_a_check_reports_the_same_cause() -> None:
    assert found(None, notes=(replace(URGENT, verdict="applies", enforced_by="PAWL-U009"),)) == ()


def test_missing_information_is_reported() -> None:
    (unread,) = found(None, notes_unread=("The notes of 1.37.3 were not read.",))
    assert (unread.code, unread.severity) == ("PAWL-K002", B)
    (requests,) = found(None, not_validated=(Unread(source="kubelet 1.37.0", why="nowhere"),))
    assert (requests.code, requests.severity) == ("PAWL-U013", W)
    assert "`pawl artifact fetch kubernetes 1.37.0`" in requests.remedy
    unknown = [f for f in found(None, target=Target(kubernetes="1.44.0")) if "-K" in f.code]
    assert [f.code for f in unknown] == ["PAWL-K003"]


def test_every_in_use_code_has_a_test_case() -> None:
    proven = {f"PAWL-{c}" for c, *_ in CASES} | {"PAWL-U013"}
    proven |= {"PAWL-U020", "PAWL-U021"}  # tests/unit/app/test_kubespray_plans.py
    assert proven == {c for c in Code if c.startswith("PAWL-U")}


def test_no_findings_without_evidence() -> None:
    state = cluster()
    assert checks.run(Facts(state=state, target=TARGET, config=config(state))) == ()


@pytest.mark.parametrize(
    ("value", "severity"),
    [("=0", W), ("=f", W), ("=F", W), ("=False", W), ("", B), ("=1", B), ("=T", B), ("=maybe", B)],
)
def test_boolean_flag_accepts_every_spelling_of_go(value: str, severity: Severity) -> None:
    (cgroup,) = found(kubelet(f"--fail-cgroupv1{value}"), hosts(cgroup_version=1))
    assert cgroup.severity is severity
    assert cgroup.location == Location("worker-1", "/etc/kubernetes/kubelet.env", 3)


@pytest.mark.parametrize("value", ["no", "off", "False"])
def test_boolean_field_accepts_every_spelling_of_yaml(value: str) -> None:
    (gate,) = found(config_of_kubelet(("featureGates.SidecarContainers", value)))
    assert "SidecarContainers=false" in gate.message


@pytest.mark.parametrize("version", ["1.5.18", "1.7.20", "1.7.28"])
def test_every_suggested_containerd_version_passes_the_next_plan(version: str) -> None:
    def remedies(version: str) -> list[str]:
        state = nodes(runtime=f"containerd://{version}", kubelet="1.34.0")
        return [f.remedy for f in found(None, state) if f.code == "PAWL-U008"]

    (remedy,) = remedies(version)
    suggested = re.findall(r"([\d.]+)\+", remedy)
    assert suggested
    assert not [each for each in suggested if remedies(each)]


def test_scan_locates_a_file_whose_name_ends_like_a_line_number() -> None:
    gate = FlagUse(component="kubelet", flag="--feature-gates=SidecarContainers=true", path="/a:7")
    state, use = cluster(), HostUse(host="worker-1", flags=(gate,))
    (result,) = plan_checks.findings(state, [use], "1.37", config(state), default_release_data())
    assert (result.path, result.line, result.name) == ("hosts/worker-1/a:7", 0, "worker-1")


@pytest.mark.parametrize(("mode", "code"), [("ipvs", "PAWL-U015"), ("nftables", "PAWL-U014")])
def test_mode_of_a_kube_proxy_daemonset_is_checked(mode: str, code: str) -> None:
    daemon = replace(proxy(mode=mode), host="DaemonSet kube-system/kube-proxy")
    assert {f.code for f in found(None, hosts(kernel="5.10.0"), proxies=(daemon,))} == {code}


@pytest.mark.parametrize("kernel", ["5.4.0-216-generic", "5.14.0-503.el9", "10.0.20348.2031", ""])
def test_supported_kernel_produces_no_finding(kernel: str) -> None:
    assert found(None, nodes(kernel=kernel)) == ()
