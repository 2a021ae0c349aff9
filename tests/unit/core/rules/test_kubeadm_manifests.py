"""Detecting manifest flags that are missing from the kubeadm configuration."""

import pytest

from pawl.app.check.kubeadm_config import parse_config
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Finding
from pawl.core.model.plan import Target
from pawl.core.preflight import checks
from pawl.core.preflight.checks import Facts
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.rules.kubeadm_manifests import KubeadmConfig, manual_flags
from support.cluster_states import cluster, config

EXTRA = {
    "v1beta3": "{apiServer: {extraArgs: {audit-log-path: '-'}}, kind: ClusterConfiguration}",
    "v1beta4": """\
kind: ClusterConfiguration
apiServer:
  extraArgs:
  - {name: audit-log-path, value: "-"}
  - {name: enable-admission-plugins, value: X, mergeMethod: append}
""",
}


@pytest.mark.parametrize("text", EXTRA.values(), ids=EXTRA)
def test_extra_args_are_known(text: str) -> None:
    stored = parse_config(text)
    assert stored
    assert manual_flags("kube-apiserver", ("--audit-log-path=-",), stored) == ()
    assert manual_flags("kube-apiserver", ("--audit-log-path=/x",), stored) == ("--audit-log-path",)


def test_merged_value_is_attributed_to_kubeadm() -> None:
    stored = parse_config(EXTRA["v1beta4"])
    assert stored
    merged = ("--enable-admission-plugins=NodeRestriction,X",)
    assert manual_flags("kube-apiserver", merged, stored) == ()
    assert manual_flags("kube-apiserver", merged, KubeadmConfig()) == (
        "--enable-admission-plugins",
    )


@pytest.mark.parametrize(
    ("component", "flag"),
    [
        ("kube-controller-manager", "--bind-address=0.0.0.0"),
        ("kube-controller-manager", "--cluster-cidr=10.9.0.0/16"),
        ("kube-apiserver", "--service-account-issuer=https://shop.example"),
        ("kube-apiserver", "--etcd-servers=https://198.18.0.1:2379,https://198.18.0.2:2379"),
        ("etcd", "--listen-metrics-urls=http://0.0.0.0:2381"),
    ],
)
def test_manually_changed_kubeadm_value_is_reported(component: str, flag: str) -> None:
    assert manual_flags(component, (flag,), KubeadmConfig()) == (flag.partition("=")[0],)


def test_cluster_name_may_have_a_space() -> None:
    stored = KubeadmConfig(cluster_name="my shop")
    assert manual_flags("kube-controller-manager", ("--cluster-name=my shop",), stored) == ()


def test_feature_gates_that_kubeadm_merges_are_known() -> None:
    stored = KubeadmConfig(extra_args={"kube-apiserver": ("--feature-gates",)})
    assert manual_flags("kube-apiserver", ("--feature-gates=A=true,B=false",), stored) == ()


@pytest.mark.parametrize(
    "flag",
    [
        "--corrupt-check-time=1h",
        "--experimental-corrupt-check-time=1h",
        "--feature-gates=InitialCorruptCheck=true,LeaseCheckpoint=true",
    ],
)
def test_etcd_flag_is_known_by_its_old_name_and_by_its_new_one(flag: str) -> None:
    """pawl writes the name that the release accepts, regardless of the kubeadm configuration."""
    old = ("--experimental-corrupt-check-time=1h", "--experimental-enable-lease-checkpoint=true")
    for extra in (old, ("--corrupt-check-time=1h", "--feature-gates=LeaseCheckpoint=true")):
        assert manual_flags("etcd", (flag,), KubeadmConfig(extra_args={"etcd": extra})) == ()


def drift_findings(state: ClusterState, target: Target, stored: KubeadmConfig) -> list[Finding]:
    """Return the findings about the kubeadm configuration."""
    evidence = PlanEvidence(kubeadm=stored)
    facts = Facts(state=state, target=target, config=config(state), evidence=evidence)
    return [f for f in checks.run(facts) if f.code == "PAWL-H017"]


def test_flags_that_the_plan_rewrites_are_not_reported() -> None:
    written = ("--shutdown-delay-duration=5s", "--shutdown-watch-termination-grace-period=2s")
    goal = Target(kubernetes="1.37.0")
    for flags, findings in ((written, 0), (("--shutdown-delay-duration=60s",), 1)):
        mine = ("--secure-port=6443", *flags)
        state = edits.installed(cluster(), "cp-1", "kube-apiserver", pod=True, flags=mine)
        assert len(drift_findings(state, goal, KubeadmConfig())) == findings


def test_one_finding_covers_all_control_plane_nodes() -> None:
    state = cluster()
    for host in ("cp-1", "cp-2"):
        flags = ("--leader-elect=true", "--v=4")
        state = edits.installed(state, host, "kube-scheduler", pod=True, flags=flags)
    state = edits.installed(state, "cp-2", "kube-apiserver", pod=True, flags=("--profiling=false",))
    (found,) = drift_findings(state, Target(kubernetes="1.37.0"), KubeadmConfig())
    assert "kube-scheduler on cp-1, cp-2 --v; kube-apiserver on cp-2 --profiling" in found.message
