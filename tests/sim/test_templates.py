"""Plans, rollbacks and runs use the results of the Terraform checks."""

from __future__ import annotations

import pytest

from pawl.app.plan import Goal, plan
from pawl.app.report import report_on
from pawl.core.model.errors import Refused
from pawl.core.model.facts.groups import GroupProblem
from support.sim.group_runs import target_for
from support.sim.groups import grouped
from support.sim.harness import RUN, build_plan, run_plan, virtual
from support.sim.rollback import planned_rollback

pytestmark = pytest.mark.system


class UnsafeModule:
    def __init__(self) -> None:
        self.selected: dict[str, str] = {}
        self.select = self.selected.__setitem__

    async def preview(self, *_: object) -> dict[str, list[GroupProblem]]:
        return {"default": [GroupProblem(kind="unsafe-publish", message="No.", remedy="Fix it.")]}

    async def pending_changes(self) -> list[str]:
        return ["Review aws_lb.api."]


@virtual
async def test_problems_precede_the_approval_and_remaining_changes_are_reported() -> None:
    cluster, target = grouped("worker", workers=2), target_for("worker")
    session = cluster.session()
    session.templates = module = UnsafeModule()
    with pytest.raises(Refused, match="PAWL-G030 group default"):
        await plan(session, Goal.from_target(target))

    ended = await run_plan(cluster, build_plan(cluster, target), session=session)
    assert (ended.outcome, module.selected) == ("done", {"default": target.kubernetes})
    assert "Review aws_lb.api." in report_on(session, RUN).follow_ups
    with pytest.raises(Refused, match="PAWL-G030 group default"):
        await planned_rollback(session)
