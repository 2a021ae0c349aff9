"""Render a pull request comment that previews the upgrade that a merge would trigger."""

from collections.abc import Iterator

import msgspec

from pawl.core.model import similar_findings
from pawl.core.model.actions import Finalization
from pawl.core.model.findings import Code, Finding
from pawl.core.model.plan import KEEP, Plan
from pawl.core.model.plural import counted
from pawl.core.model.rehearsal import Rehearsal, Verdict
from pawl.core.model.text import code, markdown, markdown_table
from pawl.core.planning import render
from pawl.core.planning.rollback.paths import without_failed_rollbacks
from pawl.core.report.rehearsal import rows as rehearsal_rows
from pawl.core.scheduling import predict

COLLAPSE_ABOVE_STEPS = 40
"""Number of steps above which the step table in a pull request comment is collapsed."""
MAX_STEPS = 300
"""Maximum number of steps in a pull request comment. GitHub limits comments to 65,536
characters."""


class Proposal(msgspec.Struct, frozen=True, kw_only=True):
    """The upgrade that merging a pull request would trigger in one environment.

    Attributes:
        environment: The name of the environment.
        commit: The commit from which the files were read, or "" if they are not in a commit.
        desired_versions: The desired version of each component.
        plan: The upgrade plan, or None if pawl rejects the upgrade.
        reverted_run: The run that the merge reverts, if any. `plan` is then its rollback.
        irreversible: The changes of that run that cannot be rolled back.
        refused: The reasons why pawl rejects the upgrade.
        blockers: The findings behind those reasons.
        applied: The changes in the Terraform plan.
        affects_groups: Whether those changes can alter the template of a machine group.
        policy_violations: Violations of the Terraform policy, which block the merge.
        rehearsal: The result of rehearsing the plan, or None if no rehearsal was requested.
    """

    environment: str
    commit: str = ""
    desired_versions: dict[str, str]
    plan: Plan | None = None
    reverted_run: str = ""
    irreversible: tuple[str, ...] = ()
    refused: tuple[str, ...] = ()
    blockers: tuple[Finding, ...] = ()
    applied: tuple[str, ...] = ()
    affects_groups: bool = False
    policy_violations: tuple[str, ...] = ()
    rehearsal: Rehearsal | None = None

    @property
    def nothing(self) -> bool:
        """Whether the cluster already runs the desired versions."""
        return self.plan is not None and len(self.plan.steps) <= 1


def render_comment(proposal: Proposal) -> str:
    """Return the pull request comment as Markdown."""
    return "\n".join(_lines(proposal))


def _lines(p: Proposal) -> Iterator[str]:
    versions = ", ".join(
        f"{product} {version}" for product, version in sorted(p.desired_versions.items())
    )
    yield f"### {markdown(p.environment)}: {markdown(versions)}"
    yield ""
    if p.policy_violations:
        yield "**Do not merge.** pawl would refuse to apply this Terraform plan:"
        yield ""
        yield from (f"- {markdown(t)}" for t in p.policy_violations)
        yield ""
        yield "See docs/reference/terraform.md for the policy and how to acknowledge a change."
        yield ""
    if p.reverted_run and not p.refused:
        verb = "rolls back" if p.plan else "aborts"
        yield f"Merging **{verb}** run {code(p.reverted_run)}."
        yield ""
        yield from (f"**Warning:** {markdown(reason)}\n" for reason in p.irreversible)
    if p.refused:
        yield "**Do not merge.** pawl refuses to run this:"
        yield ""
        yield from (f"- {markdown(r)}" for r in similar_findings.merge_reasons(p.refused))
        yield ""
        if any(blocker.code == Code.URGENT_NOTE for blocker in p.blockers):
            yield (
                "Acknowledge the release notes in your checkout, and add the changed waivers file "
                "to this pull request."
            )
            yield ""
        if any("pawl check waive" in reason for reason in p.refused):
            yield "If you waive a finding, add the changed waivers file to this pull request."
            yield ""
    elif p.nothing:
        yield "The cluster already runs these versions, so merging does not start an upgrade."
        yield ""
    elif p.plan is not None and p.rehearsal is not None:
        yield from _rehearsal_lines(p.rehearsal)
        yield from _plan_lines(without_failed_rollbacks(p.plan, p.rehearsal.failed_rollbacks))
    elif p.plan is not None:
        yield from _plan_lines(p.plan)
        etcd = p.desired_versions.get("etcd", KEEP)
        planned = p.plan.target.etcd or p.plan.source.releases.get("etcd")
        if p.reverted_run and not p.irreversible and etcd not in (KEEP, planned):
            yield f"After the rollback, a second plan changes etcd to {markdown(etcd)}."
            yield ""
    if p.applied:
        yield (
            "Terraform makes these changes. pawl publishes new versions one group at a time, "
            "applies the rest afterward, and **replaces every machine whose template changes**:"
            if p.affects_groups
            else "Terraform applies these changes before the upgrade starts:"
        )
        yield ""
        yield from (f"- {markdown(a)}" for a in p.applied)
        yield ""
    if p.commit:
        yield f"Planned from {markdown(p.commit)}. Each later push gets a new plan."
        yield ""


def _rehearsal_lines(rehearsal: Rehearsal) -> Iterator[str]:
    if rehearsal.verdict is Verdict.FAILED:
        yield "**Do not merge.** The upgrade failed on a copy of the cluster's data."
        yield ""
    yield from markdown_table(("rehearsal", "details"), rehearsal_rows(rehearsal))
    yield ""


def _plan_lines(plan: Plan) -> Iterator[str]:
    wall = predict.describe_duration(plan.steps)
    steps = counted(len(plan.steps), "step")
    yield f"Merging rolls out **{markdown(render.describe_target(plan))}**: {steps}, {wall}."
    yield ""
    approved = [s.action for s in plan.steps if isinstance(s.action, Finalization)]
    if approved:
        yield "Merging also approves these steps:"
        yield ""
        yield from (f"- {a.label}: {markdown(a.consequence)}" for a in approved)
        yield ""
    impacts = dict.fromkeys(s.disruption for s in plan.steps if s.disruption not in ("", "none"))
    yield f"User impact: {markdown('; '.join(impacts)) if impacts else 'none expected'}."
    yield ""
    if readiness := render.rollback_readiness(plan):
        yield f"Rollback readiness: {readiness}."
        yield ""
        yield from (f"{markdown(str(check))}\n" for check in plan.skipped_checks)
    if plan.findings:
        yield "```"
        yield from (line.replace("```", "'''") for line in render.findings(plan.findings))
        yield "```"
        yield ""
    rows = render.columns(plan)
    if len(rows) > COLLAPSE_ABOVE_STEPS:
        yield f"<details><summary>{len(rows)} steps</summary>"
        yield ""
    head = ("#", "step", "time", "rollback after this step")
    yield from markdown_table(head, (row[:4] for row in rows[:MAX_STEPS]), code_column=1)
    yield ""
    if len(rows) > MAX_STEPS:
        yield f"{len(rows) - MAX_STEPS} more steps are not shown; `pawl plan` prints them all."
        yield ""
    if len(rows) > COLLAPSE_ABOVE_STEPS:
        yield "</details>"
        yield ""
    yield (
        f"Plan {code(plan.digest[:12])} is based on the current cluster state. After the merge, "
        "pawl plans again to include any changes made in the meantime."
    )
    yield ""
