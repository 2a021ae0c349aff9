"""Whether the run of one environment proves its versions for the next, and what a person accepts.

A figure that missed its target holds a promotion. A person who knows that it says nothing against
the versions accepts it by its name, with a reason; both stand in the commit, which becomes the text
of the pull request. Lost data is never accepted.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from pawl.app.cluster import Cluster
from pawl.app.gitops import begun, bundle
from pawl.app.gitops.bundle import Bundle
from pawl.app.report import brought, report_on
from pawl.app.wired.store import shared
from pawl.measure.pack import not_passed
from pawl.model.durations import duration
from pawl.model.errors import Refused
from pawl.model.text import markdown
from pawl.report.figures import DATA
from pawl.report.report import Report

Accepted = Mapping[str, str]
"""Name of a figure that missed its target -> why that says nothing against the versions."""


def proof(
    source: Cluster, versions: Bundle, name: str, accepted: Accepted, new: Collection[str]
) -> tuple[Report, ...]:
    """Return the reports on the newest run there, and on those that brought the products that are
    `new` to the next environment. Raises `Refused` with every reason why they do not prove these
    versions."""
    if run := begun.unfinished(source.journal):
        raise Refused([f"run {run} in {name} is not over yet"])
    if not source.journal.runs():
        raise Refused([f"nothing has run in {name}, or its state is not here: see docs/gitops.md"])
    report = report_on(source)
    ran = source.journal.plan(report.plan, past=True).releases if report.plan else {}
    runs = {run for product, run in brought(source.journal).items() if product in new}
    reports = (report, *(report_on(source, run) for run in sorted(runs - {report.run})))
    reasons = []
    if not bundle.exact(versions).items() <= ran.items():
        reasons.append(
            f"the last run in {name} went to {bundle.told(ran) or 'nothing'}, and its file says "
            f"{bundle.told(versions)}"
        )
    if report.outcome != "done":
        reasons.append(f"run {report.run} in {name}: {report.verdict.sentence}")
    reasons += _held(reports, accepted)
    if source.config.store and (off := shared(source.config.store).clock_off()):
        reasons.append(off)
    soaked = source.clock.now() - report.end
    if soaked < source.config.gitops.soak:
        left = duration(source.config.gitops.soak - soaked)
        reasons.append(f"{name} has run them for {duration(soaked)}: {left} more (gitops.soak)")
    if reasons:
        raise Refused(reasons)
    return reports


def _held(reports: Sequence[Report], accepted: Accepted) -> Iterator[str]:
    """Yield why figures and checks hold the promotion, and which were accepted in vain."""
    missed = [(f.name, f"{f.said} (target: {f.target})")
              for report in reports for f in report.figures if f.ok is False]  # fmt: skip
    missed += [(check.check, check.why) for r in reports for check in not_passed(r.packs)]
    for name, said in missed:
        if name in DATA:
            yield f"{said}. Nobody can accept that"
        elif name not in accepted:
            yield f"{said}. Where that says nothing against the versions: --accept '{name}=WHY'"
    for name in accepted:
        if name not in dict(missed):
            yield f"--accept {name!r}: no figure of that name has missed its target, nor a check"


def evidence(report: Report, name: str, accepted: Accepted) -> str:
    """Return what the run has proven, as Markdown for the commit."""
    said = [(f.name, f"{f.value} (target: {f.target})") for f in report.figures]
    said += [(check.check, check.verdict) for check in report.packs]
    items = [
        f"{what}: {how}. Accepted by the author of this commit: {accepted[what]}"
        if what in accepted and how != "pass"
        else f"{what}: {how}"
        for what, how in said
    ]
    items += [f"{g.verdict}: measurements of {name}" for g in [report.gates] if g]
    return "\n".join(
        [
            markdown(f"Runs in {name}: {report.verdict.sentence}"),
            "",
            *(f"- {markdown(item)}" for item in items),
            "",
            markdown(f"Run {report.run}, {duration(report.seconds)}."),
        ]
    )
