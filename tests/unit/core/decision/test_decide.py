"""`decide()` gives a reason for each decision and never starts a step that violates an
invariant."""

import pytest
from msgspec.structs import replace

from pawl.core.decision.completion import Completion
from pawl.core.decision.decide import MAX_ATTEMPTS, Decision, Done, Halt, Start, Wait, decide
from pawl.core.model.events import (
    Aborted,
    AnyEvent,
    Approved,
    Paused,
    Resumed,
    RunStarted,
    StepDone,
    StepFailed,
    StepStarted,
    Waiting,
)
from pawl.core.model.facts.cluster import ClusterState, Unread
from pawl.core.model.plan import Target
from pawl.core.model.replay import fold
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.planning.planner import plan
from support.cluster_states import TAKEN_AT, cluster, config

STATE = cluster()
PLAN = plan(STATE, Target(kubernetes="1.37.0", etcd="3.6.14"), config(STATE))
NOW = TAKEN_AT
POLICY = PolicyConfig()
LAST = "etcd/3.6.14/upgrade/etcd-1"
FIRST = "etcd/3.6.14/upgrade/etcd-2"
SECOND = "etcd/3.6.14/upgrade/etcd-3"


def approved(*names: str) -> list[AnyEvent]:
    return [Approved(at=NOW, run="r", digest=PLAN.digest, name=n, by="me") for n in names]


def done(*steps: str) -> list[AnyEvent]:
    return [StepDone(at=NOW, run="r", step=s) for s in steps]


def failed(step: str, at: float = NOW) -> AnyEvent:
    return StepFailed(at=at, run="r", step=step, why="the disk is full.")


def before(step_id: str) -> tuple[list[AnyEvent], ClusterState]:
    """Return the journal and cluster state of an approved run just before the given step."""
    events, state = approved("plan"), STATE
    for step in PLAN.steps:
        if step.id == step_id:
            return events, state
        events += done(step.id)
        state = step.action.after(state)
    raise KeyError(step_id)


def next_decision(events: list[AnyEvent], state: ClusterState, now: float = NOW) -> Decision:
    return decide(PLAN, fold(events), state, now, POLICY)


def started(decision: Decision) -> str:
    assert isinstance(decision, Start), decision
    return decision.step.id


def test_nothing_starts_until_this_exact_plan_is_approved() -> None:
    other = [Approved(at=NOW, run="r", digest="other", name="plan", by="me")]
    for events in ([], other):
        decision = next_decision(events, STATE)
        assert isinstance(decision, Wait)
        assert f"pawl approve {PLAN.digest[:12]}" in decision.why
    assert started(next_decision(approved("plan"), STATE)) == "preflight"


def test_point_of_no_return_needs_its_own_approval() -> None:
    events, state = before("etcd/3.6.14/point-of-no-return")
    staging_steps = [s for s in PLAN.steps if s.id.startswith("control-plane/1.37.0/stage/")]
    assert started(next_decision(events, state)) in {s.id for s in staging_steps}, (
        "staging must continue while waiting for approval"
    )
    for step in staging_steps:
        events += done(step.id)
        state = step.action.after(state)
    decision = next_decision(events, state)
    assert isinstance(decision, Wait)
    assert decision.until is None
    assert "etcd-last-member" in decision.why
    assert started(next_decision(events + approved("etcd-last-member"), state)).endswith(
        "no-return"
    )


def test_step_completed_externally_is_skipped() -> None:
    events, state = before(FIRST)
    by_hand = PLAN.step(FIRST).action.after(state)
    assert started(next_decision(events, by_hand)) == SECOND


def test_unexpected_version_halts_with_its_reason() -> None:
    events, state = before(FIRST)
    members = tuple(
        replace(m, version="3.5.30") if m.host == "etcd-3" else m for m in state.members
    )
    decision = next_decision(events, replace(state, members=members))
    assert isinstance(decision, Halt)
    assert "etcd on etcd-3 runs 3.5.30" in decision.why
    assert "new plan" in decision.why


def test_changed_membership_halts() -> None:
    events, state = before(FIRST)
    gone = replace(state, members=state.members[:-1])
    assert isinstance(next_decision(events, gone), Halt)
    replaced = tuple(
        replace(m, member_id="ffff") if m.host == "etcd-3" else m for m in state.members
    )
    decision = next_decision(events, replace(state, members=replaced))
    assert isinstance(decision, Halt)
    assert "ffff" in decision.why


def test_completed_step_that_was_reverted_manually_is_repeated() -> None:
    events, state = before(SECOND)
    reverted = tuple(
        replace(m, version="3.5.33") if m.host == "etcd-2" else m for m in state.members
    )
    decision = next_decision(events, replace(state, members=reverted))
    assert started(decision) == FIRST  # back at the plan's source version, so the step is repeated


def test_no_second_member_stops_while_one_is_unhealthy() -> None:
    events, state = before(SECOND)
    unhealthy = tuple(replace(m, healthy=m.host != "etcd-1") for m in state.members)
    decision = next_decision(events, replace(state, members=unhealthy))
    assert isinstance(decision, Wait)
    assert "etcd-1" in decision.why
    assert decision.until is not None


def test_interrupted_upgrade_finishes_even_if_another_member_has_failed() -> None:
    """Starting the stopped member is what restores quorum."""
    events, state = before(SECOND)
    events += [
        StepStarted(at=NOW, run="r", step=SECOND, attempt=1),
        RunStarted(at=NOW, run="r", plan=PLAN.digest, operator="o", resumed=True),
    ]
    state = PLAN.step(SECOND).action.during(state)
    unhealthy = tuple(replace(m, healthy=False) if m.host == "etcd-1" else m for m in state.members)
    decision = next_decision(events, replace(state, members=unhealthy))
    assert started(decision) == SECOND
    assert "Resuming this unfinished step" in decision.why


def test_no_api_server_is_removed_while_another_is_out_of_rotation() -> None:
    events, state = before("control-plane/1.37.0/upgrade/cp-2")
    balancer = tuple(replace(b, admin="maint") if b.host == "cp-3" else b for b in state.balancer)
    decision = next_decision(events, replace(state, balancer=balancer))
    assert isinstance(decision, Wait)
    assert "cp-3" in decision.why


def test_api_server_waits_for_etcd_and_etcd_for_api_servers() -> None:
    events, state = before("control-plane/1.37.0/upgrade/cp-2")
    unhealthy = tuple(replace(m, healthy=m.host != "etcd-3") for m in state.members)
    assert isinstance(next_decision(events, replace(state, members=unhealthy)), Wait)
    events, state = before(SECOND)
    servers = tuple(replace(a, ready=a.host != "cp-1") for a in state.api_servers)
    decision = next_decision(events, replace(state, api_servers=servers))
    assert isinstance(decision, Wait)
    assert "cp-1 is not ready" in decision.why


def test_node_that_stays_not_ready_stops_the_rolling_upgrade() -> None:
    events, state = before("nodes/1.37.0/upgrade/worker-2")
    nodes = tuple(replace(n, ready=n.name != "worker-1") for n in state.nodes)
    decision = next_decision(events, replace(state, nodes=nodes))
    assert isinstance(decision, Wait)
    assert "worker-1 is not Ready" in decision.why


def test_unread_source_is_not_treated_as_healthy() -> None:
    events, state = before(SECOND)
    incomplete = replace(state, unread=(Unread(source="etcd member etcd-1", why="timed out"),))
    decision = next_decision(events, incomplete)
    assert isinstance(decision, Wait)
    assert "etcd member etcd-1 could not be read (timed out)" in decision.why
    own = replace(state, unread=(Unread(source="etcd member etcd-3", why="refused"),))
    assert started(next_decision(events, own)) == SECOND


def test_waiting_ends_after_the_recovery_timeout() -> None:
    events, state = before(SECOND)
    unhealthy = replace(
        state, members=tuple(replace(m, healthy=m.host != "etcd-1") for m in state.members)
    )
    events.append(Waiting(at=NOW, run="r", step=SECOND, why="x", unhealthy=True))
    assert isinstance(next_decision(events, unhealthy, NOW + POLICY.recovery_timeout - 1), Wait)
    decision = next_decision(events, unhealthy, NOW + POLICY.recovery_timeout)
    assert isinstance(decision, Halt)
    assert decision.outcome == "failed"
    assert "pawl run" in decision.why


def test_failures_are_retried_up_to_a_limit_that_resume_resets() -> None:
    events, state = before(FIRST)
    once = [*events, failed(FIRST)]
    waiting = next_decision(once, state)
    assert isinstance(waiting, Wait)
    assert waiting.until == NOW + POLICY.retry_delay
    assert started(next_decision(once, state, NOW + POLICY.retry_delay)) == FIRST
    assert started(next_decision(once, state, NOW - 3600)) == FIRST, (
        "the clock was set back after the failure"
    )
    spent = events + [failed(FIRST)] * MAX_ATTEMPTS
    halted = next_decision(spent, state, NOW + 60)
    assert isinstance(halted, Halt)
    assert "the disk is full" in halted.why
    again = [*spent, Resumed(at=NOW, run="r", by="me")]
    assert started(next_decision(again, state, NOW + 60)) == FIRST


def test_pause_resume_abort() -> None:
    events, state = before(FIRST)
    paused = [*events, Paused(at=NOW, run="r", why="tea.", by="ann")]
    decision = next_decision(paused, state)
    assert isinstance(decision, Halt)
    assert "ann" in decision.why
    assert started(next_decision([*paused, Resumed(at=NOW, run="r", by="ann")], state)) == FIRST
    aborted = next_decision([*events, Aborted(at=NOW, run="r", why="enough.", by="ann")], state)
    assert isinstance(aborted, Halt)
    assert aborted.outcome == "aborted"


def test_staging_steps_run_in_parallel() -> None:
    first, second = (f"control-plane/1.37.0/stage/kube-apiserver/cp-{n}" for n in (1, 2))
    events, state = before(first)
    events.append(StepStarted(at=NOW, run="r", step=first, attempt=1))
    events += done(*(s.id for s in PLAN.steps if "/stage/" in s.id and "/worker-" in s.id))
    assert started(next_decision(events, state)) == second


def test_etcd_hosts_are_staged_one_at_a_time() -> None:
    events = approved("plan") + done("preflight")
    events.append(StepStarted(at=NOW, run="r", step="etcd/3.6.14/stage/etcd-1", attempt=1))
    decision = next_decision(events, STATE)
    assert isinstance(decision, Wait)
    assert decision.limit == "pawl stages 1 release at once on etcd hosts"


def test_background_staging_does_not_delay_the_retry_of_a_restart() -> None:
    restart = "control-plane/1.37.0/upgrade/cp-1"
    events, state = before(restart)
    events = [e for e in events if "/stage/kubelet/" not in getattr(e, "step", "")]
    assert started(next_decision(events, state)) == restart
    events.append(StepStarted(at=NOW, run="r", step=restart, attempt=1))
    assert "/stage/kubelet/" in started(next_decision(events, state))
    events.append(StepFailed(at=NOW, run="r", step=restart, why="timed out."))
    decision = next_decision(events, state)
    assert isinstance(decision, Wait)
    assert decision.step == restart


def test_wait_names_the_running_step() -> None:
    events, state = before(FIRST)
    events.append(StepStarted(at=NOW, run="r", step=FIRST, attempt=1))
    decision = next_decision(events, state)
    assert isinstance(decision, Wait)
    assert decision.step == FIRST


def test_verification_step_runs_even_if_its_end_state_is_reached() -> None:
    """The converge step also compares hashes, so a new cluster version alone is not enough."""
    events, state = before("etcd/3.6.14/converge")
    events += approved("etcd-last-member")
    converged = PLAN.step("etcd/3.6.14/converge").action.after(state)
    assert started(next_decision(events, converged)) == "etcd/3.6.14/converge"


def steps_started_until(events: list[AnyEvent], state: ClusterState, until: str) -> list[str]:
    """Return the IDs of the steps that start in sequence, up to and including `until`."""
    step_ids: list[str] = []
    while until not in step_ids:
        step_ids.append(started(next_decision(events, state)))
        events = events + done(step_ids[-1])
        state = PLAN.step(step_ids[-1]).action.after(state)
    return step_ids


def test_run_resumes_safely_without_its_journal() -> None:
    """Steps that the cluster state shows as complete are not repeated, nor are earlier
    approvals."""
    _, state = before("control-plane/1.37.0/upgrade/cp-2")
    step_ids = steps_started_until(approved("plan"), state, "control-plane/1.37.0/upgrade/cp-2")
    again = ("preflight", "/stage/", "/backup", "/converge")
    assert [step for step in step_ids[:-1] if not any(part in step for part in again)] == []


def test_step_is_not_counted_as_complete_before_its_dependencies() -> None:
    """The first member is still upgraded first.

    Here an election has moved leadership off the last member, and the second member was upgraded
    manually.
    """
    events, state = before(FIRST)
    move = PLAN.step("etcd/3.6.14/move-leader/etcd-1").action
    state = PLAN.step(SECOND).action.after(move.after(state))
    assert started(next_decision(events, state)) == FIRST
    assert Completion(PLAN).update(fold(events), state).done == fold(events).steps.keys()


def test_soak_is_repeated_after_a_member_is_upgraded_again() -> None:
    events, state = before("etcd/3.6.14/point-of-no-return")
    reverted = tuple(
        replace(m, version="3.5.33") if m.host == "etcd-2" else m for m in state.members
    )
    assert started(next_decision(events, replace(state, members=reverted))) == FIRST
    assert started(next_decision(events + done(FIRST), state)) == "etcd/3.6.14/soak"


@pytest.mark.parametrize(("ahead", "passed_again"), [(0.0, False), (3600.0, True), (-3600.0, True)])
def test_resumed_run_needs_a_recent_snapshot_to_skip_the_point_of_no_return(
    ahead: float, passed_again: bool
) -> None:
    """A timestamp in the future is not trusted: the previous runner's clock was ahead."""
    events, state = before(LAST)
    events = [replace(e, at=NOW + ahead) for e in events]
    events.append(RunStarted(at=NOW + 1, run="r", plan=PLAN.digest, operator="o", resumed=True))
    done = Completion(PLAN).update(fold(events), replace(state, taken_at=NOW + 2)).done
    assert ("etcd/3.6.14/point-of-no-return" not in done) is passed_again


def test_interrupted_step_finishes_before_a_reverted_step_is_repeated() -> None:
    """The last member is stopped and the first was downgraded. This must not deadlock."""
    events, state = before(LAST)
    events.append(StepStarted(at=NOW, run="r", step=LAST, attempt=1))
    events.append(RunStarted(at=NOW, run="r", plan=PLAN.digest, operator="o", resumed=True))
    state = PLAN.step(LAST).action.during(state)
    reverted = tuple(
        replace(m, version="3.5.33") if m.host == "etcd-2" else m for m in state.members
    )
    assert started(next_decision(events, replace(state, members=reverted))) == LAST


def test_run_is_done_after_the_final_verification() -> None:
    events, state = before("verify")
    assert started(next_decision(events, state)) == "verify"
    assert isinstance(next_decision(events + done("verify"), state), Done)


# -- folding events into the run state --


def test_new_process_finds_interrupted_steps() -> None:
    events: list[AnyEvent] = [
        RunStarted(at=NOW, run="r", plan="p", operator="one"),
        StepStarted(at=NOW, run="r", step=FIRST, attempt=1),
        RunStarted(at=NOW + 5, run="r", plan="p", operator="two", resumed=True),
    ]
    run_state = fold(events)
    assert run_state.interrupted == (FIRST,)
    assert run_state.running == ()
    assert run_state.started_at == NOW
    again = fold([*events, StepStarted(at=NOW + 6, run="r", step=FIRST, attempt=2)])
    assert again.interrupted == ()
    assert again.step(FIRST).attempts == 2
