"""A retried job neither hides the problems of earlier runs nor repeats a canceled upgrade."""

import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.app.operator_commands import accept
from pawl.app.planning.goal import Goal
from pawl.app.reporting.report import promotion_blocker
from pawl.app.runs.earlier_runs import require_not_canceled, unaccepted_failure, unaccepted_problems
from pawl.app.session.complete import Session
from pawl.app.wiring import open_session
from pawl.core.model.errors import Refused
from pawl.core.model.events import PackResults, RunEnded, RunStarted
from pawl.core.model.plan import Origin
from pawl.core.model.verification import Outcome
from support.sites import TARGET, Site, healthy_cluster_plan

pytestmark = pytest.mark.anyio
GOAL = Goal(kubernetes="1.37")


@pytest.fixture
async def session(tmp_path: Path) -> AsyncIterator[Session]:
    async with open_session(Site(tmp_path, "dev").file, offline=True) as opened:
        yield opened


def record_run(session: Session, run: str, outcome: str = "done", **changes: Any) -> None:
    plan, now = replace(healthy_cluster_plan(), **changes).with_digest(), time.time()
    session.journal.save_plan(plan)
    session.journal.append(
        RunStarted(at=now, run=run, plan=plan.digest, operator="", is_rollback=plan.is_rollback)
    )
    session.journal.append(RunEnded(at=now, run=run, outcome=outcome))


def fail_check(session: Session, run: str) -> None:
    check = Outcome(check="smoke", phase="after", verdict="fail", why="smoke failed.")
    session.journal.append(PackResults(at=time.time(), run=run, outcomes=(check,)))


def accept_run(session: Session, run: str) -> None:
    blocker = promotion_blocker(session, run)
    assert blocker
    accept(session, blocker, by="ana", why="INC-1")


def blocking_runs(session: Session, goal: Goal = GOAL) -> list[str]:
    return [problem.message.split()[1] for problem in unaccepted_problems(session, goal)]


@pytest.mark.parametrize("outcome", ["aborted", "failed"])
async def test_incomplete_run_blocks_until_a_later_run_completes(
    session: Session, outcome: str
) -> None:
    record_run(session, "a", outcome)
    assert blocking_runs(session) == ["a"]
    record_run(session, "b")
    assert blocking_runs(session) == []
    require_not_canceled(session.journal, GOAL)


async def test_later_run_with_other_options_does_not_hide_a_failed_check(session: Session) -> None:
    record_run(session, "a", target=replace(TARGET, pool="gpu"))
    fail_check(session, "a")
    record_run(session, "b")
    assert blocking_runs(session) == ["a"]
    assert blocking_runs(session, Goal(kubernetes="1.38")) == []
    assert blocking_runs(session, Goal(reboot="always")) == []
    accept_run(session, "a")
    assert blocking_runs(session) == []


async def test_aborted_upgrade_is_not_repeated_until_it_is_accepted(session: Session) -> None:
    record_run(session, "a", "aborted")
    with pytest.raises(Refused, match="pawl approve a "):
        require_not_canceled(session.journal, GOAL)
    require_not_canceled(session.journal, Goal(kubernetes="1.37.1"))
    accept_run(session, "a")
    require_not_canceled(session.journal, GOAL)
    assert blocking_runs(session) == []


async def test_rolled_back_upgrade_is_not_repeated_until_it_is_accepted(session: Session) -> None:
    record_run(session, "a")
    fail_check(session, "a")
    record_run(session, "b", kind="rollback", origin=Origin(run="a"))
    with pytest.raises(Refused, match="pawl approve b "):
        require_not_canceled(session.journal, GOAL)
    accept_run(session, "b")
    require_not_canceled(session.journal, GOAL)
    record_run(session, "c")
    assert blocking_runs(session) == []


async def test_failed_post_run_check_fails_a_gitops_rerun(session: Session) -> None:
    record_run(session, "a")
    assert unaccepted_failure(session) is None
    fail_check(session, "a")
    assert "smoke failed" in str(unaccepted_failure(session))
    accept_run(session, "a")
    assert unaccepted_failure(session) is None


async def test_run_is_found_if_another_event_precedes_its_start(session: Session) -> None:
    fail_check(session, "a")
    record_run(session, "a")
    assert blocking_runs(session) == ["a"]
