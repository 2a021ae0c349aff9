"""A tenant's objects cannot affect other tenants or stall pawl."""

import pytest

from pawl.check.adapters.scan import helm
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.notifications import contacts_for
from pawl.check.ownership import Ownership
from pawl.core.drain.inventory import dependency_graph
from pawl.core.drain.inventory.constraints import Method
from pawl.core.drain.inventory.dependency_graph import DEPENDS_ON, SYNC_WAVE, TRACKING
from pawl.core.drain.planning.planner import plan_pod_moves
from pawl.core.drain.planning.predicted_times import predict_move_times
from pawl.core.drain.planning.scenario import Scenario
from pawl.core.formats import go_build_info
from pawl.core.model.kube.facts import (
    Controller,
    NetworkPolicy,
    Peer,
    PodShape,
    Selector,
    Service,
    Workloads,
)
from pawl.core.release_data.store import default_release_data
from pawl.core.scheduling.windows import format_local_time
from pawl.core.verify.analysis.series import finite
from support.hostile_input import cpu_time_limit


@pytest.mark.parametrize(
    "owner",
    [
        "eve@elsewhere.org,lea@shop.example",
        "<eve@elsewhere.org>,lea@shop.example",
        "eve@elsewhere.org;lea@shop.example",
        "lea@shop.example\n",
        '"eve@elsewhere.org,"@shop.example',
    ],
)
def test_owner_must_be_one_address_in_an_allowed_domain(owner: str) -> None:
    """A mail server treated the first case as two addresses and sent to both."""
    mail = {"mail": ("shop.example",)}
    assert contacts_for("lea@shop.example", Ownership(), mail)[0].to == ("lea@shop.example",)
    assert contacts_for(owner, Ownership(), mail) == ()


@pytest.mark.parametrize("method", ["evict", "restart"])
def test_huge_grace_period_gives_a_bounded_prediction(method: Method) -> None:
    """Otherwise neither the plan nor the web UI could format the completion date."""
    shape = PodShape(grace=2.0**63, pre_stop=2.0**63, probe_delay_seconds=2.0**31)
    pod = Controller(kind="Deployment", namespace="ns", name="web", shape=shape, min_ready=2.0**31)
    times = predict_move_times(pod, method, (), 0)
    assert "1970-01" in format_local_time(times.seconds + times.gone, "UTC")


NO_NODES = Scenario(old=(), new=())


def deployment(namespace: str, name: str, notes: dict[str, str], app: str = "a") -> Controller:
    return Controller(
        kind="Deployment",
        namespace=namespace,
        name=name,
        pod_labels={"app": app},
        annotations=notes,
    )


def test_fully_connected_dependency_graph_is_ordered_quickly() -> None:
    """A run orders the workloads again for each node, and does not renew its Lease during that
    time."""
    mesh = tuple(deployment("eve", f"d{i}", {DEPENDS_ON: "service/all"}) for i in range(100))
    front = Service(namespace="eve", name="all", selector=(("app", "a"),))
    with cpu_time_limit():
        plan = plan_pod_moves(Workloads(controllers=mesh, services=(front,)), NO_NODES)
    assert {len(w.cycle) for w in plan.workloads} == {100}


def test_long_dependency_list_is_resolved_quickly_in_a_large_cluster() -> None:
    others = (deployment("shop", f"d{i}", {}) for i in range(2000))
    names = ",".join(f"shop/{i}" for i in range(20_000))
    with cpu_time_limit():
        dependency_graph.build_graph(
            Workloads(controllers=(deployment("eve", "e", {DEPENDS_ON: names}), *others))
        )


@pytest.mark.parametrize("claim", ["policy", "sync wave"])
@pytest.mark.parametrize(("namespace", "waits"), [("eve", False), ("shop", True)])
def test_workload_does_not_wait_for_a_self_declared_provider_in_another_namespace(
    claim: str, namespace: str, waits: bool
) -> None:
    """While a provider has a pod that is not Ready, none of its clients move on any node."""
    web = deployment("shop", "web", {TRACKING: "shop:web"})
    first = {TRACKING: "shop:x", SYNC_WAVE: "-1"} if claim == "sync wave" else {}
    unhealthy = deployment(namespace, "unhealthy", first, app="unhealthy")
    from_all = NetworkPolicy(
        namespace=namespace,
        name="p",
        subject=Selector(labels=(("app", "unhealthy"),)),
        ingress=(Peer(pods=Selector(labels=(("app", "a"),)), namespaces=Selector()),),
    )
    facts = Workloads(
        controllers=(unhealthy, web),
        policies=(from_all,) if claim == "policy" else (),
        namespaces={"eve": {}, "shop": {}},
    )
    before, after = plan_pod_moves(facts, NO_NODES).workloads
    assert (before.key, after.key, after.tier) == (unhealthy.key, web.key, before.tier + 1)
    assert after.dependencies == ((unhealthy.key,) if waits else ())


def test_oversized_helm_release_is_rejected_quickly() -> None:
    """The 60 MB manifest compresses to 100 kB in the Secret."""
    head = "apiVersion: policy/v1beta1\nkind: PodSecurityPolicy\nmetadata: {name: a}\nspec: "
    with cpu_time_limit():
        found, unread = helm._lint_manifest(
            ManifestChecker(default_release_data(), "1.37"), f"{head}[{'a,' * 30_000_000}]", "x"
        )
    assert found == ()
    assert [n.why for n in unread] == ["contains an object too large for the API server"]


def test_sample_whose_square_overflows_is_dropped() -> None:
    """Such a sample once aborted the evaluation of all metric checks."""
    assert finite((1.0, 2.0), (1e200, 3.0)) == ((2.0,), (3.0,))


def test_oversized_go_build_info_is_rejected() -> None:
    assert go_build_info.client_go_minor(f"v{'9' * 5000}.0.0") == ""
    reader = go_build_info.read()
    next(reader)
    with pytest.raises(go_build_info.NotGo, match="tables exceed the size limit"):
        reader.send(b"\x7fELF\x02\x01" + b"\xff" * 58)
