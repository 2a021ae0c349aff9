"""Add-ons in whole runs: kubeadm's, and those that a command of pawl.yaml installs."""

from __future__ import annotations

from contextlib import suppress
from itertools import count

import pytest
from msgspec.structs import replace

from pawl.app.plan import Goal
from pawl.app.plan import plan as compute_plan
from pawl.app.rollback_paths import find_rollback_options, plan_node_rollback, prepare_rollback
from pawl.core.model.errors import Refused
from pawl.core.model.facts.add_ons import KUBE_PROXY, at_release, name_of, release_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.settings.config import Config
from pawl.core.planning import render
from pawl.simulator import dry_run
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual
from support.sim.add_ons import CILIUM, INGRESS, OLD, with_add_ons
from support.sim.harness import (
    RUN,
    Crash,
    CrashAtEachEffect,
    drive,
    planned,
    resume,
    versions,
    virtual,
)

UP = Target(kubernetes="1.37.0")


def small(*own: AddOnConfig) -> SimCluster:
    cluster = SimCluster(kubeadm=True, elections=None, etcd=1, control_planes=1, workers=2)
    return with_add_ons(cluster, *own)


def releases(cluster: SimCluster) -> dict[str, str]:
    return {name_of(a.workload): release_of(a) for a in cluster.state().add_ons}


def installed(plan: Plan) -> list[str]:
    return [s.id for s in plan.steps if s.action.kind == "install-add-on"]


async def rolled_back(cluster: SimCluster) -> Plan:
    session = cluster.session("back")
    back = (await prepare_rollback(await find_rollback_options(session, RUN), session)).plan
    assert back is not None
    ended = await drive(cluster, back, holder="back", run="run-back")
    assert ended.outcome == "done", ended.why
    return back


@virtual
async def test_each_is_installed_once_in_its_turn_wherever_the_run_is_killed() -> None:
    cluster, cut = small(CILIUM, INGRESS), CrashAtEachEffect()
    plan = planned(cluster, UP)
    ids = [s.id for s in plan.steps]
    assert ids[1] == "images/1.37.0/stage"
    assert ids[2:4] == ["add-ons/cilium-1.18.3/install", "add-ons/cilium-1.18.3/soak"]
    assert ids[-3:-1] == ["add-ons/ingress-2.0.0/install", "add-ons/ingress-2.0.0/soak"]
    for process in count():
        with suppress(Crash):
            ended = await drive(cluster, plan, hook=cut, holder=f"process-{process}")
            break
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert [c.target for c in cluster.world.changes if c.verb == "install-add-on"] == [
        f"{CILIUM.workload} 1.18.3",
        f"{INGRESS.workload} 2.0.0",
    ]
    assert installed(planned(cluster, UP)) == []


@virtual
async def test_the_plan_shows_the_command_and_its_steps_in_their_order() -> None:
    plan = planned(small(CILIUM, INGRESS), UP)
    text = render.text(plan)
    assert "cilium 1.17.9 -> 1.18.3, ingress 1.17.9 -> 2.0.0" in text
    assert "helm upgrade cilium cilium/cilium --version=1.18.3" in text
    for number, step in enumerate(plan.steps, 1):
        assert f"{number:>4}. {step.id}" in text


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        (replace(UP, only=("control-plane",)), ["cilium-1.18.3"]),
        (replace(UP, only=("control-plane", "nodes"), pool="default"), ["cilium-1.18.3"]),
        (Target(kubernetes="1.36.0", only=("nodes",)), ["ingress-2.0.0"]),
        (Target(kubernetes="1.36.0"), ["cilium-1.18.3", "ingress-2.0.0"]),
        (Target(etcd="3.6.14"), []),
    ],
)
def test_a_part_of_the_upgrade_takes_its_own_along(target: Target, expected: list[str]) -> None:
    async def go() -> Plan:
        return planned(small(CILIUM, INGRESS), target)

    assert [step.split("/")[1] for step in installed(run_virtual(go()))] == expected


@virtual
async def test_one_that_somebody_took_further_never_goes_back() -> None:
    assert installed(planned(small(replace(CILIUM, version="1.16.0")), UP)) == []
    cluster = small(CILIUM)
    plan, cilium = planned(cluster, UP), cluster.world.add_ons[CILIUM.workload]
    cilium.images = at_release(cilium.images, "1.19.0")
    ended = await drive(cluster, plan)
    assert "cilium runs 1.19.0, but the plan changes it from 1.17.9 to 1.18.3" in ended.why
    assert (ended.outcome, releases(cluster)["cilium"]) == ("failed", "1.19.0")


@pytest.mark.parametrize("unknown", [OLD, "1.18.3"])
def test_nothing_changes_unless_the_command_knows_both_releases(unknown: str) -> None:
    @virtual
    async def go() -> None:
        cluster = small(CILIUM)
        cluster.world.add_ons[CILIUM.workload].unknown.add(unknown)
        plan = planned(cluster, UP)
        assert (await drive(cluster, plan)).outcome == "failed"
        assert releases(cluster)["cilium"] == OLD
        cluster.world.add_ons[CILIUM.workload].unknown.clear()
        resume(cluster)
        assert (await drive(cluster, plan)).outcome == "done"

    go()


@virtual
async def test_only_the_command_of_both_the_plan_and_pawl_yaml_is_run() -> None:
    cluster = small(CILIUM)
    plan = planned(cluster, UP)
    other = replace(CILIUM, install=("./other", "{version}"))
    cluster.config = replace(cluster.config, add_ons=(other,))
    ended = await drive(cluster, plan)
    assert "differs from the approved one" in ended.why
    assert releases(cluster)["cilium"] == OLD


@virtual
async def test_a_cni_that_does_not_come_up_stops_the_run_and_goes_back() -> None:
    cluster = small(CILIUM)
    cluster.world.add_ons[CILIUM.workload].broken.add("1.18.3")
    ended = await drive(cluster, planned(cluster, UP))
    assert ended.outcome == "failed"
    assert "A rollback is available: cilium is rolled back to 1.17.9" in ended.why
    assert versions(cluster)["kube-apiserver"] == {"1.36.0"}
    assert "PAWL-N012" in {f.code for f in planned(cluster, UP).findings}
    await rolled_back(cluster)
    assert releases(cluster)["cilium"] == OLD


@virtual
async def test_kubeadms_go_back_to_their_images_and_forward_again() -> None:
    cluster = small()
    before = releases(cluster)
    cluster.world.add_ons[KUBE_PROXY].broken.add("1.37.0")
    assert (await drive(cluster, planned(cluster, UP))).outcome == "failed"
    back = await rolled_back(cluster)
    assert render.describe_target(back) == "kube-proxy -> previous image, coredns -> previous image"
    assert releases(cluster) == before
    cluster.world.add_ons[KUBE_PROXY].broken.clear()
    assert (await drive(cluster, planned(cluster, UP), run="run-2")).outcome == "done"
    assert releases(cluster)["kube-proxy"] == "1.37.0"


@virtual
async def test_a_kube_proxy_that_stayed_behind_is_upgraded_alone() -> None:
    cluster = small()
    proxy = cluster.world.add_ons[KUBE_PROXY]
    proxy.images = at_release(proxy.images, "1.35.0")
    plan = await compute_plan(cluster.session(), Goal(kubernetes="1.36.0"))
    ended = await drive(cluster, plan)
    assert ended.outcome == "done", ended.why
    assert releases(cluster)["kube-proxy"] == "1.36.0"


@virtual
async def test_after_two_rounds_of_nodes_kube_proxy_goes_back_by_one() -> None:
    """Nodes of 1.33 follow at 1.36 already. Which CoreDNS that kubeadm has, no plan knows."""
    cluster = SimCluster(kubeadm=True, elections=None, workers=1, kubernetes="1.33.0")
    between = {f"1.{minor}": f"1.{minor}.0" for minor in (34, 35, 36)}
    before = releases(cluster)
    assert (await drive(cluster, planned(cluster, UP, releases=between))).outcome == "done"
    await rolled_back(cluster)
    assert releases(cluster) == {**before, "kube-proxy": "1.36.0"}


@virtual
async def test_a_failed_gate_can_take_the_workers_of_kubeadm_back() -> None:
    """Their part of the plan begins with the add-ons."""
    cluster = small()
    assert (await drive(cluster, planned(cluster, UP))).outcome == "done"
    session = cluster.session("back")
    back = await plan_node_rollback(await find_rollback_options(session, RUN), session)
    assert {s.action.node for s in back.steps} == {"", "worker-1", "worker-2"}


@virtual
async def test_a_failed_gate_takes_back_the_add_on_that_came_last_and_no_node() -> None:
    cluster = small(INGRESS)
    assert (await drive(cluster, planned(cluster, UP))).outcome == "done"
    session = cluster.session("back")
    back = await plan_node_rollback(await find_rollback_options(session, RUN), session)
    assert [s.id for s in back.steps] == [f"back/add-ons/ingress-{OLD}/install", "back/landed"]


@virtual
async def test_what_cannot_be_upgraded_refuses_the_plan() -> None:
    cluster = small(CILIUM, INGRESS, replace(CILIUM, workload="dns/DaemonSet/cache"))
    add_ons = cluster.world.add_ons
    add_ons[CILIUM.workload].complete_at = float("inf")
    add_ons[INGRESS.workload].images = (("main", "example.org/ingress:latest"),)
    del add_ons["dns/DaemonSet/cache"]
    with pytest.raises(Refused) as refused:
        planned(cluster, UP)
    for said in ("is not rolled out (0 of 3", "tag that is not a version", "is not in the cluster"):
        assert said in str(refused.value)


def test_a_dry_run_lists_the_installation() -> None:
    async def seen() -> tuple[Plan, ClusterState, Config]:
        cluster = small(CILIUM)
        return planned(cluster, UP), cluster.state(), cluster.config

    ended, changes, _ = dry_run.simulate_run(*run_virtual(seen()))
    assert ended.outcome == "done", ended.why
    first = next(change for change in changes if change.verb != "stage")
    assert first.identity == ("install-add-on", f"{CILIUM.workload} 1.18.3")


@pytest.mark.parametrize(("workers", "said"), [(1, "worker-1 is the only worker"), (2, "none")])
def test_the_plan_says_when_a_new_kube_proxy_leaves_no_node(workers: int, said: str) -> None:
    async def go() -> Plan:
        return planned(SimCluster(kubeadm=True, workers=workers), UP)

    (step,) = [s for s in run_virtual(go()).steps if s.id == "add-ons/1.37.0/kubeadm"]
    assert step.disruption.startswith(said)
