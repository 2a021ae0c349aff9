"""What a tenant writes about itself reaches as far as its own things."""

from __future__ import annotations

import pytest

from pawl.check.adapters.scan import helm
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.ownership import Ownership
from pawl.check.watch.notifications import contacts_for
from pawl.core.drain.inventory import dependency_graph
from pawl.core.drain.inventory.constraints import Method
from pawl.core.drain.inventory.dependency_graph import DEPENDS_ON, SYNC_WAVE, TRACKING
from pawl.core.drain.inventory.facts import (
    Controller,
    NetworkPolicy,
    Peer,
    PodShape,
    Selector,
    Service,
    Workloads,
)
from pawl.core.drain.planning.planner import plan_pod_moves
from pawl.core.drain.planning.predicted_times import predict_move_times
from pawl.core.drain.planning.scenario import Scenario
from pawl.core.model import go_build_info
from pawl.core.model.settings.pace import Pace
from pawl.core.release_data.store import default_release_data
from pawl.core.scheduling.windows import format_local_time
from pawl.core.verify.analysis.series import finite
from support.hostile_input import soon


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
def test_an_owner_is_one_address_of_an_allowed_domain(owner: str) -> None:
    """A mail server took the first of these for two, and wrote to both."""
    mail = {"mail": ("shop.example",)}
    assert contacts_for("lea@shop.example", Ownership(), mail)[0].to == ("lea@shop.example",)
    assert contacts_for(owner, Ownership(), mail) == ()


@pytest.mark.parametrize("method", ["evict", "surge"])
def test_a_pod_that_ends_after_all_calendars_leaves_the_plan_an_end(method: Method) -> None:
    """Else neither the plan nor the page of all clusters can name the day on which it is done."""
    shape = PodShape(grace=2.0**63, pre_stop=2.0**63, probe_delay_seconds=2.0**31)
    pod = Controller(kind="Deployment", namespace="ns", name="web", shape=shape, min_ready=2.0**31)
    times = predict_move_times(pod, method, (), 0, Pace())
    assert "1970-01" in format_local_time(times.seconds + times.gone, "UTC")


NOTHING_GOES = Scenario(old=(), new=())


def deployment(namespace: str, name: str, notes: dict[str, str], app: str = "a") -> Controller:
    return Controller(
        kind="Deployment",
        namespace=namespace,
        name=name,
        pod_labels={"app": app},
        annotations=notes,
    )


def test_workloads_that_all_depend_on_each_other_are_soon_in_order() -> None:
    """A run orders them anew for each node, and renews no Lease meanwhile."""
    mesh = tuple(deployment("eve", f"d{i}", {DEPENDS_ON: "service/all"}) for i in range(100))
    front = Service(namespace="eve", name="all", selector=(("app", "a"),))
    with soon():
        made = plan_pod_moves(Workloads(controllers=mesh, services=(front,)), NOTHING_GOES)
    assert {len(w.cycle) for w in made.workloads} == {100}


def test_a_long_list_of_dependencies_costs_no_more_in_a_large_cluster() -> None:
    others = (deployment("shop", f"d{i}", {}) for i in range(2000))
    names = ",".join(f"shop/{i}" for i in range(20_000))
    with soon():
        dependency_graph.build_graph(
            Workloads(controllers=(deployment("eve", "e", {DEPENDS_ON: names}), *others))
        )


@pytest.mark.parametrize("claim", ["policy", "sync wave"])
@pytest.mark.parametrize(("namespace", "waits"), [("eve", False), ("shop", True)])
def test_nobody_waits_for_a_stranger_who_says_that_he_is_needed(
    claim: str, namespace: str, waits: bool
) -> None:
    """No client moves, on any node, while a pod of its provider is not Ready."""
    web = deployment("shop", "web", {TRACKING: "shop:web"})
    first = {TRACKING: "shop:x", SYNC_WAVE: "-1"} if claim == "sync wave" else {}
    sick = deployment(namespace, "sick", first, app="sick")
    from_all = NetworkPolicy(
        namespace=namespace,
        name="p",
        subject=Selector(labels=(("app", "sick"),)),
        ingress=(Peer(pods=Selector(labels=(("app", "a"),)), namespaces=Selector()),),
    )
    facts = Workloads(
        controllers=(sick, web),
        policies=(from_all,) if claim == "policy" else (),
        namespaces={"eve": {}, "shop": {}},
    )
    before, after = plan_pod_moves(facts, NOTHING_GOES).workloads
    assert (before.key, after.key, after.tier) == (sick.key, web.key, before.tier + 1)
    assert after.providers == ((sick.key,) if waits else ())


def test_a_release_of_a_tenants_own_making_takes_no_gigabytes() -> None:
    """60 MB of it are 100 kB in the Secret."""
    head = "apiVersion: policy/v1beta1\nkind: PodSecurityPolicy\nmetadata: {name: a}\nspec: "
    with soon():
        found, unread = helm._lint_manifest(
            ManifestChecker(default_release_data(), "1.37"), f"{head}[{'a,' * 30_000_000}]", "x"
        )
    assert found == ()
    assert [n.why for n in unread] == ["contains an object too large for the API server"]


def test_a_sample_whose_square_is_infinite_is_none() -> None:
    """It had ended the judging of all gates."""
    assert finite((1.0, 2.0), (1e200, 3.0)) == ((2.0,), (3.0,))


def test_a_program_that_is_made_to_be_read_for_ever() -> None:
    assert go_build_info.client_go_minor(f"v{'9' * 5000}.0.0") == ""
    reading = go_build_info.read()
    next(reading)
    with pytest.raises(go_build_info.NotGo, match="tables exceed the size limit"):
        reading.send(b"\x7fELF\x02\x01" + b"\xff" * 58)
