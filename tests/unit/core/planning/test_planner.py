"""The steps that the planner produces for common clusters, their order, and rejected targets."""

import pytest
from msgspec.structs import replace

from pawl.core.model.actions import (
    BackupEtcd,
    Finalization,
    MoveEtcdLeader,
    ReplaceMachine,
    Soak,
    UpgradeApiServer,
    UpgradeController,
)
from pawl.core.model.errors import Refused
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.policy import BackupConfig, LimitConfig, PolicyConfig
from pawl.core.planning import api_server_stops
from pawl.core.planning.planner import plan
from support.cluster_states import cluster, config
from support.groups import replacing, resolved

FULL_UPGRADE = Target(kubernetes="1.37.0", etcd="3.6.14")
INTERMEDIATE_RELEASES = {"1.37": "1.37.0", "3.5": "3.5.33", "3.6": "3.6.14"}
"""The release that each intermediate minor version resolves to."""


def make_plan(state: ClusterState, target: Target, **more: object) -> Plan:
    state, target = resolved(state, target)
    return plan(state, target, config(state), **more)  # type: ignore[arg-type]


def ids(upgrade_plan: Plan, part: str = "") -> list[str]:
    return [s.id for s in upgrade_plan.steps if part in s.id]


def rejection_message(state: ClusterState, target: Target, **more: object) -> str:
    with pytest.raises(Refused) as caught:
        make_plan(state, target, **more)
    return str(caught.value)


def state_before(state: ClusterState, upgrade_plan: Plan, step_id: str) -> ClusterState:
    """Return the cluster state just before the given step."""
    for step in upgrade_plan.steps:
        if step.id == step_id:
            return state
        state = step.action.after(state)
    raise KeyError(step_id)


def test_phases_are_in_the_standard_order() -> None:
    phases = list(dict.fromkeys(s.phase for s in make_plan(cluster(), FULL_UPGRADE).steps))
    assert phases == ["preflight", "etcd", "control-plane", "nodes", "add-ons", "verify"]


def test_etcd_upgrades_followers_first_and_the_leader_after_approval() -> None:
    state = cluster()  # etcd-1 leads
    upgrade_plan = make_plan(state, FULL_UPGRADE)
    order = [i.split("/", 2)[2] for i in ids(upgrade_plan, "etcd/3.6.14/") if "stage" not in i]
    assert order == [
        "backup",
        "upgrade/etcd-2",
        "upgrade/etcd-3",
        "move-leader/etcd-1",
        "soak",
        "backup-before-etcd-last-member",
        "point-of-no-return",
        "upgrade/etcd-1",
        "converge",
    ]
    assert upgrade_plan.step("etcd/3.6.14/point-of-no-return").approval == "etcd-last-member"


def test_leadership_moves_to_upgraded_members_only() -> None:
    moves = [s.action for s in make_plan(cluster(members=5), FULL_UPGRADE).steps]
    (move,) = [a for a in moves if isinstance(a, MoveEtcdLeader)]
    assert move == MoveEtcdLeader(
        away_from="etcd-1", prefer=("etcd-2", "etcd-3", "etcd-4", "etcd-5")
    )


def test_binary_rollback_is_available_until_the_last_member() -> None:
    upgrade_plan = make_plan(cluster(), FULL_UPGRADE)
    assert upgrade_plan.step("etcd/3.6.14/soak").rollback.name == "old-binary"
    assert upgrade_plan.step("etcd/3.6.14/upgrade/etcd-1").rollback.name == "downgrade"


@pytest.mark.parametrize(
    "target",
    [
        Target(kubernetes="1.37.0"),
        Target(kubernetes="1.37.0", two_step=False),
        Target(kubernetes="1.36.4"),
        Target(kubernetes="1.36.0", only=("nodes",)),
        Target(etcd="3.5.34"),
        Target(kubernetes="1.36.0", etcd="3.6.14", only=("nodes",)),
    ],
)
def test_backup_location_is_required_only_if_a_backup_is_taken(target: Target) -> None:
    state = cluster(kubelet="1.35.0")
    backups = [s for s in make_plan(state, target).steps if isinstance(s.action, BackupEtcd)]
    nowhere = replace(config(state), backup=BackupConfig())
    if backups:
        with pytest.raises(Refused, match="PAWL-E014"):
            plan(state, target, nowhere)
    else:
        assert plan(state, target, nowhere)


def test_etcd_patch_upgrade_needs_no_soak_or_approval() -> None:
    steps = ids(make_plan(cluster(etcd="3.5.32"), Target(etcd="3.5.33")), "etcd/")
    assert not [i for i in steps if "soak" in i or "point-of-no-return" in i]


def test_minimum_patch_version_adds_a_hop() -> None:
    """3.5.30 cannot upgrade directly to 3.6, so every member goes through 3.5.33 first."""
    steps = ids(
        make_plan(cluster(etcd="3.5.30"), FULL_UPGRADE, releases=INTERMEDIATE_RELEASES), "etcd/"
    )
    first_new = steps.index("etcd/3.6.14/backup")
    assert "etcd/3.5.33/converge" in steps[:first_new]
    assert {f"etcd/3.5.33/upgrade/etcd-{n}" for n in (1, 2, 3)} <= set(steps[:first_new])


def test_several_etcd_minors_are_passed_one_by_one() -> None:
    target = Target(etcd="3.7.1")
    steps = ids(
        make_plan(cluster(etcd="3.4.45"), target, releases=INTERMEDIATE_RELEASES), "/converge"
    )
    assert steps == ["etcd/3.5.33/converge", "etcd/3.6.14/converge", "etcd/3.7.1/converge"]


def test_online_downgrade_lowers_the_storage_version_first() -> None:
    upgrade_plan = make_plan(cluster(etcd="3.6.14"), Target(etcd="3.5.33"))
    steps = [i for i in ids(upgrade_plan) if "stage" not in i]
    assert steps.index("etcd/3.5.33/enable-downgrade") < steps.index("etcd/3.5.33/upgrade/etcd-2")
    assert steps[-2:] == ["etcd/3.5.33/converge", "verify"]
    assert upgrade_plan.step("etcd/3.5.33/upgrade/etcd-2").rollback.name == "downgrade-cancel"


@pytest.mark.parametrize(
    ("state", "target", "why"),
    [
        (cluster(etcd="3.5.33"), "3.4.31", "Downgrade to 3.4.32 or newer"),
        (cluster(etcd="3.7.1"), "3.5.33", "no online downgrade from 3.7 to 3.5"),
        (cluster(etcd="3.6.14"), "3.5.30", "Downgrade to 3.5.32 or newer"),
    ],
)
def test_unsupported_etcd_downgrade_is_rejected(state: ClusterState, target: str, why: str) -> None:
    assert why in rejection_message(state, Target(etcd=target))


def test_etcd_template_is_published_after_the_downgrade_is_enabled() -> None:
    plan = make_plan(cluster(etcd="3.6.14"), replacing(Target(etcd="3.5.33"), "etcd"))
    kinds = [step.action.kind for step in plan.steps]
    assert kinds.index("enable-etcd-downgrade") < kinds.index("publish-template")


def test_interrupted_downgrade_can_be_continued_or_canceled() -> None:
    initial = cluster(etcd="3.6.14")
    half = state_before(
        initial, make_plan(initial, Target(etcd="3.5.33")), "etcd/3.5.33/upgrade/etcd-3"
    )
    assert "etcd/3.5.33/enable-downgrade" not in ids(make_plan(half, Target(etcd="3.5.33")))
    rollback = ids(make_plan(half, Target(etcd="3.6.14")))
    assert rollback[1] == "etcd/cancel-downgrade"
    assert "etcd/3.6.14/upgrade/etcd-2" in rollback


def test_etcd_rollback_can_be_planned_during_the_soak() -> None:
    state = cluster()
    soaking = state_before(state, make_plan(state, FULL_UPGRADE), "etcd/3.6.14/soak")
    rollback = make_plan(soaking, Target(etcd="3.5.33", only=("etcd",)))
    assert "enable-downgrade" not in " ".join(ids(rollback))
    assert set(ids(rollback, "/upgrade/")) == {
        "etcd/3.5.33/upgrade/etcd-2",
        "etcd/3.5.33/upgrade/etcd-3",
    }


def test_replaced_etcd_machine_stages_nothing() -> None:
    upgrade_plan = make_plan(cluster(), replacing(Target(etcd="3.6.14"), "etcd"))
    assert not ids(upgrade_plan, "/stage/")
    assert sum(isinstance(s.action, ReplaceMachine) for s in upgrade_plan.steps) == 3


# -- control plane ---------------------------------------------------------------------------------


def test_every_api_server_emulates_before_any_is_finalized() -> None:
    upgrade_plan = make_plan(cluster(), Target(kubernetes="1.37.0"))
    upgrades = [s.action for s in upgrade_plan.steps if isinstance(s.action, UpgradeApiServer)]
    assert [a.emulate for a in upgrades] == ["1.36"] * 3
    order = ids(upgrade_plan, "control-plane/1.37.0/")
    last_upgrade = order.index("control-plane/1.37.0/upgrade/cp-3")
    soak = order.index("control-plane/1.37.0/soak")
    gate = order.index("control-plane/1.37.0/point-of-no-return")
    first_finalize = order.index("control-plane/1.37.0/finalize/cp-3")
    assert last_upgrade < soak < gate < first_finalize
    assert upgrade_plan.step("control-plane/1.37.0/soak").rollback.name == "old-binary"


def test_last_restarted_api_server_is_finalized_first() -> None:
    upgrade_plan = make_plan(cluster(), Target(kubernetes="1.37.0"))
    upgrades = [i.rsplit("/", 1)[1] for i in ids(upgrade_plan, "control-plane/1.37.0/upgrade/")]
    assert [i.rsplit("/", 1)[1] for i in ids(upgrade_plan, "/finalize/")] == upgrades[::-1]


@pytest.mark.parametrize("holder", ["cp-1", "cp-2", "cp-3"])
def test_original_virtual_ip_holder_is_upgraded_last_and_finalized_first(holder: str) -> None:
    state = edits.balancer(cluster(), holder, has_virtual_ip=True)
    upgrade_plan = make_plan(state, Target(kubernetes="1.37.0"))
    assert ids(upgrade_plan, "control-plane/1.37.0/upgrade/")[-1].endswith(holder)
    assert ids(upgrade_plan, "/finalize/")[0].endswith(holder)


def test_current_virtual_ip_holder_is_finalized_last() -> None:
    target = Target(kubernetes="1.37.0")
    upgraded = state_before(cluster(), make_plan(cluster(), target), "control-plane/1.37.0/soak")
    upgrade_plan = make_plan(edits.balancer(upgraded, "cp-3", has_virtual_ip=True), target)
    assert ids(upgrade_plan, "/finalize/")[-1].endswith("cp-3")


def test_api_server_restart_describes_the_virtual_ip_impact() -> None:
    state = cluster()
    balancer = LoadBalancerConfig(kind="virtual-ip", address="198.18.0.10")
    moving = replace(config(state), load_balancer=balancer)
    alone = api_server_stops.disruption("cp-1", state, moving)
    assert "in-flight writes fail" in alone
    assert alone in api_server_stops.with_api_server_impact(
        "it restarts with the kubelet", "cp-1", state, moving
    )


def test_controllers_follow_finalization_and_the_lease_holder_is_last() -> None:
    upgrade_plan = make_plan(cluster(), Target(kubernetes="1.37.0"))
    order = ids(upgrade_plan)
    managers = [i for i in order if "kube-controller-manager/cp" in i and "stage" not in i]
    assert managers[-1].endswith("/cp-1")
    assert order.index("control-plane/1.37.0/finalize/cp-1") < order.index(managers[0])


def test_no_controller_is_newer_than_what_an_api_server_emulates() -> None:
    state = cluster()
    for step in make_plan(state, FULL_UPGRADE).steps:
        if isinstance(step.action, UpgradeController):
            assert {a.emulation_version for a in state.api_servers} == {"1.37"}
        state = step.action.after(state)


@pytest.mark.parametrize(("kubernetes", "two_step"), [("1.29.0", True), ("1.36.0", False)])
def test_without_emulation_a_canary_soaks_before_the_point_of_no_return(
    kubernetes: str, two_step: bool
) -> None:
    state, minor = cluster(kubernetes=kubernetes), int(kubernetes.split(".")[1]) + 1
    target = Target(kubernetes=f"1.{minor}.0", two_step=two_step)
    upgrade_plan = make_plan(state, target)
    steps = [s for s in upgrade_plan.steps if s.phase == "control-plane" and "stage" not in s.id]
    assert [(s.id.split("/", 2)[2], s.rollback.name) for s in steps[:7]] == [
        ("backup-before-canary", "none"),
        ("upgrade/cp-1", "best-effort"),
        ("soak", "best-effort"),
        ("backup-before-control-plane-finalize", "best-effort"),
        ("point-of-no-return", "best-effort"),
        ("upgrade/cp-2", "previous-minor"),
        ("upgrade/cp-3", "previous-minor"),
    ]
    assert not [s for s in steps if "/finalize/" in s.id]

    with_canary = steps[1].action.after(state)
    remaining = [
        i for i in ids(make_plan(with_canary, target), "control-plane/") if "stage" not in i
    ]
    assert remaining == [s.id for s in steps[2:]], "a new plan must keep the soak and the approval"
    past_canary = make_plan(steps[5].action.after(with_canary), target)
    assert not [s for s in past_canary.steps if isinstance(s.action, Finalization)]


def test_patch_upgrade_has_no_point_of_no_return() -> None:
    upgrade_plan = make_plan(cluster(), Target(kubernetes="1.36.4"))
    assert not [s for s in upgrade_plan.steps if isinstance(s.action, Finalization)]


def test_api_server_rollback_can_be_planned_until_finalization() -> None:
    state = cluster()
    upgrade_plan = make_plan(state, Target(kubernetes="1.37.0"))
    soaking = state_before(state, upgrade_plan, "control-plane/1.37.0/soak")
    rollback = make_plan(soaking, Target(kubernetes="1.36.0", only=("control-plane",)))
    assert ids(rollback, "/upgrade/") == [f"control-plane/1.36.0/upgrade/cp-{n}" for n in (1, 2, 3)]
    finished = state_before(state, upgrade_plan, "control-plane/1.37.0/finalize/cp-2")
    text = rejection_message(finished, Target(kubernetes="1.36.0", only=("control-plane",)))
    assert "already serves a minor version newer than 1.36" in text


def test_replacing_the_control_plane_needs_a_skew_waiver() -> None:
    target = replacing(Target(kubernetes="1.37.0"), "control-plane")
    assert "pawl check waive PAWL-G008" in rejection_message(cluster(), target)


def test_multi_hop_plan_upgrades_workers_only_when_skew_requires_it() -> None:
    releases = {"1.37": "1.37.3", "1.38": "1.38.2", "1.39": "1.39.1"}
    three = make_plan(cluster(), Target(kubernetes="1.39.0"), releases=releases)
    assert {i.split("/")[1] for i in ids(three, "nodes/")} == {"1.39.0"}
    four = make_plan(cluster(), Target(kubernetes="1.40.0"), releases=releases)
    assert list(dict.fromkeys(i.split("/")[1] for i in ids(four, "nodes/"))) == [
        "1.39.1",
        "1.40.0",
    ]
    assert list(dict.fromkeys(i.split("/")[1] for i in ids(four, "control-plane/"))) == [
        "1.37.3",
        "1.38.2",
        "1.39.1",
        "1.40.0",
    ]


def test_multi_hop_plan_requires_unknown_intermediate_releases() -> None:
    assert "--release 1.37=" in rejection_message(cluster(), Target(kubernetes="1.38.0"))


def test_newer_patch_release_does_not_remove_the_approval_for_the_other_hosts() -> None:
    """Regression test: such a plan moved the others to the new minor with no soak or approval."""
    ahead = edits.member(cluster(), "etcd-2", version="3.6.15")
    ahead = edits.api_server(ahead, "cp-2", version="1.37.1", emulation_version="1.37")
    order = ids(make_plan(ahead, FULL_UPGRADE))
    for base, role in (("etcd/3.6.14", "etcd"), ("control-plane/1.37.0", "cp")):
        steps = (f"upgrade/{role}-2", "soak", "point-of-no-return", f"upgrade/{role}-1")
        positions = [order.index(f"{base}/{step}") for step in steps]
        assert positions == sorted(positions)


# -- nodes -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("strategy", ["in-place", "replace"])
def test_older_and_newer_nodes_all_reach_the_target(strategy: str) -> None:
    """Regression test: the newer node was downgraded and the others were not upgraded."""
    state = cluster(kubernetes="1.37.0", kubelet="1.36.0")
    state = edits.node(state, "worker-2", kubelet="1.37.1", kube_proxy="1.37.1")
    target = replacing(Target(kubernetes="1.37.0"), method=strategy)
    changed = {s.action.source for s in make_plan(state, target).steps if s.action.node}
    assert changed == {"1.36.0", "1.37.1"}


def test_nodes_that_would_violate_skew_are_upgraded_first_without_downgrades() -> None:
    state = cluster(kubelet="1.33.4")
    state = edits.node(state, "worker-1", kubelet="1.36.2", kube_proxy="1.36.2")
    first = ids(make_plan(state, Target(kubernetes="1.37.0")), "nodes/1.36.0/upgrade/")
    assert first == [f"nodes/1.36.0/upgrade/worker-{i}" for i in (2, 3)]


def test_manually_cordoned_node_is_not_the_canary() -> None:
    """No pods return to it, so its soak would prove nothing."""
    cordoned = edits.node(cluster(), "worker-1", unschedulable=True, cordoned_by="kubectl")
    for strategy, step in (
        ("in-place", "upgrade/worker-2"),
        ("replace", "default/replace/worker-2"),
    ):
        target = replacing(Target(kubernetes="1.36.1"), method=strategy)
        soak = make_plan(cordoned, target).step("nodes/1.36.1/default/soak")
        assert soak.after == (f"nodes/1.36.1/{step}",)


def test_canary_soaks_before_the_other_nodes() -> None:
    state = cluster(workers=6)
    policy = PolicyConfig(limits=LimitConfig(max_unavailable=2))
    upgrade_plan = plan(state, Target(kubernetes="1.36.1"), config(state, policy=policy))
    upgrades = ids(upgrade_plan, "nodes/1.36.1/upgrade/")
    soak = upgrade_plan.step("nodes/1.36.1/default/soak")
    assert isinstance(soak.action, Soak)
    assert soak.after == (upgrades[0],)
    assert upgrade_plan.step(upgrades[1]).after == (soak.id,)
    assert {upgrade_plan.step(later).after for later in upgrades[2:]} == {(upgrades[1],)}


def test_group_is_published_before_its_canary_and_verified_last() -> None:
    upgrade_plan = make_plan(cluster(workers=2), replacing(Target(kubernetes="1.36.1")))
    assert [i.split("/", 2)[2] for i in ids(upgrade_plan, "nodes/")] == [
        "default/publish",
        "default/replace/worker-1",
        "default/soak",
        "default/replace/worker-2",
        "default/verify",
    ]


def test_kubelets_are_never_newer_than_the_api_servers() -> None:
    text = rejection_message(cluster(), Target(kubernetes="1.37.0", only=("nodes",)))
    assert "Upgrade the control plane first" in text


def test_plan_can_be_limited_to_one_pool() -> None:
    state = cluster()
    gpu = tuple(replace(h, pool="gpu") if h.name == "worker-3" else h for h in state.hosts)
    state = replace(state, hosts=gpu)
    upgrade_plan = make_plan(state, Target(kubernetes="1.36.1", only=("nodes",), pool="gpu"))
    assert ids(upgrade_plan, "/upgrade/") == ["nodes/1.36.1/upgrade/worker-3"]
    assert "Pool tpu does not exist" in rejection_message(
        state, Target(kubernetes="1.36.1", only=("nodes",), pool="tpu")
    )


def test_control_plane_kubelets_come_first_and_in_place() -> None:
    state = cluster(control_plane_nodes=True)
    upgrade_plan = make_plan(state, replacing(Target(kubernetes="1.36.1")))
    order = ids(upgrade_plan, "nodes/")
    assert order.index("nodes/1.36.1/upgrade/cp-3") < order.index("nodes/1.36.1/default/publish")


# -- the whole plan --


def test_up_to_date_cluster_gets_only_the_verification_step() -> None:
    assert ids(make_plan(cluster(), Target(kubernetes="1.36.0", etcd="3.5.33"))) == ["verify"]


def test_plan_records_its_source_state() -> None:
    state = cluster()
    upgrade_plan = make_plan(state, FULL_UPGRADE)
    assert upgrade_plan.source.taken_at == state.taken_at
    assert upgrade_plan.source.members == {m.host: m.member_id for m in state.members}
    later = replace(state, taken_at=state.taken_at + 60)
    assert make_plan(later, FULL_UPGRADE).source.fingerprint == upgrade_plan.source.fingerprint
    moved = replace(
        state, members=tuple(replace(m, leader=m.host == "etcd-2") for m in state.members)
    )
    assert make_plan(moved, FULL_UPGRADE).source.fingerprint != upgrade_plan.source.fingerprint


def test_approvals_not_required_by_policy_are_omitted() -> None:
    state = cluster()
    upgrade_plan = plan(
        state, FULL_UPGRADE, config(state, policy=PolicyConfig(approvals=("plan",)))
    )
    assert not [s for s in upgrade_plan.steps if s.approval]


def test_each_point_of_no_return_in_a_multi_hop_plan_has_its_own_approval() -> None:
    """Approving the first finalization does not approve the second."""
    upgrade_plan = make_plan(
        cluster(), Target(kubernetes="1.38.0", etcd="3.7.1"), releases=INTERMEDIATE_RELEASES
    )
    approval_steps = [s for s in upgrade_plan.steps if s.approval]
    assert [s.approval for s in approval_steps] == [
        "etcd-last-member-3.6.14",
        "etcd-last-member-3.7.1",
        "control-plane-finalize-1.37.0",
        "control-plane-finalize-1.38.0",
    ]
    assert [s.approval for s in approval_steps] == [s.action.approval for s in approval_steps]  # type: ignore[union-attr]


def test_downgrade_can_be_canceled_until_its_last_member() -> None:
    state = cluster(etcd="3.6.14")
    upgrade_plan = make_plan(state, Target(etcd="3.5.33", only=("etcd",)))
    rollback_paths = [
        s.rollback.name for s in upgrade_plan.steps if "/upgrade/" in s.id or "converge" in s.id
    ]
    assert rollback_paths == ["downgrade-cancel", "downgrade-cancel", "upgrade", "upgrade"]
    assert "upgraded to 3.6.14 again" in upgrade_plan.steps[-1].rollback.description
