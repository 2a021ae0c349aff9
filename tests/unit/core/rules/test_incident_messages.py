"""The wording of findings that an operator reads during an incident."""

import pytest
from msgspec.structs import replace

from pawl.core.drain.planning.forecast import DrainForecast
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.model.facts.workloads import Workload
from pawl.core.model.findings import Code, Subject, finding
from pawl.core.model.plan import Target
from pawl.core.planning import render
from pawl.core.preflight.checks import Facts, workloads
from pawl.core.rules.removed import security_remedy
from pawl.core.rules.root_causes import fold_unready_nodes
from pawl.simulator.cluster import SimCluster
from support.sim.harness import virtual


@pytest.mark.parametrize(
    "setting",
    [
        "--authorization-mode", "--authentication-config", "--anonymous-auth", "--audit-log-path",
        "--encryption-provider-config", "--oidc-issuer-url", "--client-ca-file", "--tls-cert-file",
        "--service-account-key-file", "--token-auth-file", "KMSv1=true",
    ],
)  # fmt: skip
def test_remedy_never_removes_a_setting_that_protects_the_cluster(setting: str) -> None:
    assert "replace it" in str(security_remedy(setting))
    assert security_remedy("--logtostderr") is None


def test_grouped_findings_have_their_prefix_once() -> None:
    message = "could not be read: timeout."
    found = [finding(Code.READINESS_UNREAD, f"resource {name}", message) for name in "abc"]
    assert render.findings(found)[0] == (
        f"blocker  PAWL-B006  resource a and 2 more (resource b, resource c): {message}"
    )


def test_unready_node_replaces_the_warnings_about_its_pods() -> None:
    apps = [
        Workload(kind="Deployment", namespace="a", name=node, desired=1, ready=0, nodes=(node,))
        for node in ("lost", "fine")
    ]
    nodes = (Node(name="lost"), Node(name="fine", ready=True))
    state = ClusterState(cluster="c", taken_at=0.0, nodes=nodes, workloads=tuple(apps))
    budget = Subject("PodDisruptionBudget", "b", "a", part="a/Deployment/lost")
    found = [
        finding(Code.PDB_EXHAUSTED, budget, "", warn=True),
        finding(Code.WORKLOAD_DEGRADED, Subject("Deployment", "lost", "a"), "", warn=True),
        finding(Code.WORKLOAD_DEGRADED, Subject("Deployment", "fine", "a"), "", warn=True),
    ]
    summary, other = fold_unready_nodes(found, state)
    assert (summary.code, summary.subject, other) == (Code.NODE_NOT_READY, "node lost", found[2])


@virtual
async def test_failing_kube_proxy_names_the_skew_and_a_plan_that_avoids_it() -> None:
    cluster = SimCluster(kubeadm=True, kubernetes="1.33.4", workers=1)
    state = cluster.state()
    state = replace(state, nodes=(replace(state.nodes[0], kubelet="1.34.2"), *state.nodes[1:]))
    key = "kube-system/DaemonSet/kube-proxy"
    degraded = finding(Code.WORKLOAD_DEGRADED, key, "", warn=True)
    obstacle = Obstacle(
        code=degraded.code, severity=degraded.severity, workload=key, message="", remedy=""
    )

    def blockers(target: Target) -> list[str]:
        facts = Facts(state, target, cluster.config, moves=DrainForecast(obstacles=(obstacle,)))
        return [f.sentence() for f in workloads.obstacles(facts) if f.is_blocking]

    (blocker,) = blockers(Target(kubernetes="1.34.2"))
    assert "kubelet of cp-1 is newer than an API server" in blocker
    assert "`--only control-plane`" in blocker
    assert blockers(Target(kubernetes="1.34.2", only=("control-plane",))) == []
