"""What a merge will do to an environment, as Markdown for its pull request."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from pawl.model import similar_findings
from pawl.model.actions import PointOfNoReturn
from pawl.model.durations import duration
from pawl.model.plan import Plan
from pawl.model.plural import counted
from pawl.model.text import code, markdown
from pawl.planning import render
from pawl.rules import predict

LONG = 40
"""Steps that are shown at once; a longer table is folded."""
MOST = 300
"""Steps that are shown at all: GitHub takes no comment of more than 65,536 letters."""


class Proposal(msgspec.Struct, frozen=True, kw_only=True):
    """`commit`: whose files were read, "" where they lie in none. `wanted`: versions by product.
    `plan` is None where pawl refuses, with every reason in `refused`. `applied`: what Terraform
    changes beside the machines, before pawl begins; `touched`: violations of the Terraform policy,
    which forbid the merge."""

    environment: str
    commit: str = ""
    wanted: dict[str, str]
    plan: Plan | None = None
    refused: tuple[str, ...] = ()
    applied: tuple[str, ...] = ()
    touched: tuple[str, ...] = ()

    @property
    def nothing(self) -> bool:
        """Whether the cluster runs these versions already."""
        return self.plan is not None and len(self.plan.steps) <= 1


def text(proposal: Proposal) -> str:
    """Return the whole comment."""
    return "\n".join(_lines(proposal))


def _lines(p: Proposal) -> Iterator[str]:
    versions = ", ".join(f"{product} {version}" for product, version in sorted(p.wanted.items()))
    yield f"### {markdown(p.environment)}: {markdown(versions)}"
    yield ""
    if p.touched:
        yield "**Do not merge.** pawl would refuse to apply this Terraform plan:"
        yield ""
        yield from (f"- {markdown(t)}" for t in p.touched)
        yield ""
        yield "pawl's docs/terraform.md describes the policy and how to acknowledge a change."
        yield ""
    if p.refused:
        yield "**Do not merge.** pawl refuses to run this:"
        yield ""
        yield from (f"- {markdown(r)}" for r in similar_findings.reasons(p.refused))
        yield ""
    elif p.nothing:
        yield "The cluster runs these versions already: a merge rolls nothing."
        yield ""
    elif p.plan is not None:
        yield from _planned(p.plan)
    if p.applied:
        yield "Terraform applies these changes before the upgrade starts:"
        yield ""
        yield from (f"- {markdown(a)}" for a in p.applied)
        yield ""
    if p.commit:
        yield f"Read from {markdown(p.commit)}. What is pushed later has a plan of its own."
        yield ""


def _planned(plan: Plan) -> Iterator[str]:
    wall = duration(predict.wall_seconds(plan.steps))
    steps = counted(len(plan.steps), "step")
    yield f"A merge rolls **{markdown(render.what(plan))}**: {steps}, about {wall}."
    yield ""
    gates = [s.action for s in plan.steps if isinstance(s.action, PointOfNoReturn)]
    if gates:
        yield "Points of no return, which the merge approves too:"
        yield ""
        yield from (f"- {markdown(g.loses)}" for g in gates)
        yield ""
    felt = dict.fromkeys(s.disruption for s in plan.steps if s.disruption not in ("", "none"))
    yield (
        "What users notice: "
        + (markdown("; ".join(felt)) if felt else "nothing that is known")
        + "."
    )
    yield ""
    if plan.findings:
        yield "```"
        yield from (line.replace("```", "'''") for line in render.findings(plan.findings))
        yield "```"
        yield ""
    rows = render.columns(plan)
    if len(rows) > LONG:
        yield f"<details><summary>{len(rows)} steps</summary>"
        yield ""
    yield "| # | step | time | way back afterwards |"
    yield "| --- | --- | --- | --- |"
    yield from (
        f"| {n} | {code(step)} | {time} | {markdown(back)} |"
        for n, step, time, back, _ in rows[:MOST]
    )
    yield ""
    if len(rows) > MOST:
        yield f"{len(rows) - MOST} more steps are not shown here; `pawl plan` prints all of them."
        yield ""
    if len(rows) > LONG:
        yield "</details>"
        yield ""
    yield (
        f"Computed from the cluster as it is now, as plan {code(plan.digest[:12])}. After the "
        "merge it is made again, with what has changed meanwhile."
    )
    yield ""
