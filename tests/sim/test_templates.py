"""Plans, rollbacks and runs use the results of the Terraform checks."""

import pytest

from pawl.app.operator_commands import approve
from pawl.app.planning import own_plans
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.app.planning.template_preview import with_version_files
from pawl.app.reporting.report import report_on
from pawl.app.runs.execution import execute_plan
from pawl.core.model.errors import Refused
from pawl.core.model.facts.groups import GroupProblem
from pawl.simulator.cluster import SimCluster
from support.sim.group_runs import target_for
from support.sim.groups import grouped
from support.sim.harness import RUN, build_plan, run_plan, virtual
from support.sim.rollback import planned_rollback

pytestmark = pytest.mark.system


class UnsafeModule:
    def __init__(self) -> None:
        self.selected: dict[str, str] = {}
        self.select = self.selected.__setitem__
        self.reverted: dict[str, str] = {}
        self.revert = self.reverted.__setitem__
        self.file: str | None = "dev.tfvars"
        self.stored = "1.20.0"
        self.problems = [GroupProblem(kind="unsafe-publish", message="No.", remedy="Fix it.")]

    def version_file(self, *_: str) -> str | None:
        return self.file

    def keep_files(self) -> None:
        self.file = None

    def stored_version(self, _: str) -> str:
        return self.stored

    async def preview(self, *_: object) -> dict[str, list[GroupProblem]]:
        return {"default": self.problems}

    async def pending_changes(self) -> list[str]:
        return ["Review aws_lb.api."]


@virtual
async def test_problems_precede_the_approval_and_remaining_changes_are_reported() -> None:
    cluster, target = grouped("worker", workers=2), target_for("worker")
    session = cluster.session()
    session.templates = module = UnsafeModule()
    with pytest.raises(Refused, match="PAWL-G030 group default"):
        await plan(session, Goal.from_target(target))

    upgrade = with_version_files(build_plan(cluster, target), module)
    ended = await run_plan(cluster, upgrade, session=session)
    assert (ended.outcome, module.selected) == ("done", {"default": target.kubernetes})
    assert "Review aws_lb.api." in report_on(session, RUN).follow_ups
    with pytest.raises(Refused, match="PAWL-G030 group default"):
        await planned_rollback(session)
    module.problems = [GroupProblem(kind="unassigned-change", message="No.", remedy="Fix it.")]
    back = await planned_rollback(session)
    assert ("Writes the version to dev.tfvars." in str(back), module.reverted) == (True, {})
    await run_plan(cluster, back, session=session, run="run-back")
    assert module.reverted == {"default": target.kubernetes}


@virtual
async def test_first_refusal_includes_the_terraform_blockers() -> None:
    cluster, goal = grouped("worker", workers=2), Goal.from_target(target_for("worker"))
    session, group = cluster.session(), cluster.world.groups["default"]
    session.templates = module = UnsafeModule()
    group.problems = (GroupProblem(kind="cannot-replace", message="No.", remedy="Fix it."),)
    with pytest.raises(Refused) as refused:
        await plan(session, goal)
    assert {blocker.code for blocker in refused.value.blockers} == {"PAWL-G003", "PAWL-G030"}
    group.problems, module.problems = (), []
    edit = "to dev.tfvars. It replaces '1.20.0'."
    assert any(step.why.endswith(edit) for step in (await plan(session, goal)).steps)


@pytest.mark.parametrize(
    ("field", "value", "reason"),
    [("file", "prod.tfvars", "does not name prod.tfvars"), ("stored", "1.21.0", "to '1.21.0'")],
)
@virtual
async def test_unannounced_edit_is_left_to_the_operator(
    field: str, value: str, reason: str
) -> None:
    cluster = grouped("worker", workers=2)
    session = cluster.session()
    session.templates = module = UnsafeModule()
    upgrade = with_version_files(build_plan(cluster, target_for("worker")), module)
    setattr(module, field, value)
    ended = await run_plan(cluster, upgrade, session=session)
    assert (ended.outcome, reason in repr(cluster.journal.entries)) == ("failed", True)
    assert not any(m.outdated for m in (await session.groups["default"].describe()).machines)
    module.file = None  # The operator has set the version.
    assert (await run_plan(cluster, upgrade, session=session)).outcome == "done"


@pytest.mark.parametrize("commit", ["abc123", ""])
@virtual
async def test_plan_of_a_merge_needs_no_edit_in_a_plain_run(commit: str) -> None:
    cluster = grouped("worker", workers=2)
    session = cluster.session()
    session.templates = UnsafeModule()
    upgrade = build_plan(cluster, target_for("worker"))
    own_plans.remember(session, upgrade)
    session.journal.save_plan(upgrade)
    approve(session, upgrade, by="test", commit=commit)
    ended = await execute_plan(session, upgrade, RUN)
    assert ended.done == bool(commit)


@virtual
async def test_api_downtime_covers_the_replacement_of_the_only_control_plane_machine() -> None:
    cluster = SimCluster(control_planes=1)
    cluster.add_group("control-plane", surge=False)
    planned = build_plan(cluster, target_for("control-plane"))
    (step,) = [step for step in planned.steps if "/replace/" in step.id]
    assert planned.api_downtime == {step.id: step.seconds}
