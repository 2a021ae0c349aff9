"""Check whether the runs in one environment justify promoting its versions to the next.

A report metric that missed its target blocks the promotion. An operator who knows that the new
versions are not the cause can accept the metric by name, with a reason. Both are recorded in the
commit message, which becomes the pull request description. Data loss can never be accepted.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence

from pawl.app.cluster import Cluster
from pawl.app.factories.store import shared_database
from pawl.app.gitops import history, versions_file
from pawl.app.gitops.versions_file import DesiredVersions
from pawl.app.reporting.report import installing_runs, report_on
from pawl.core.model.durations import format_duration
from pawl.core.model.errors import Refused
from pawl.core.model.text import markdown
from pawl.core.report.report import Report

AcceptedFailures = Mapping[str, str]
"""Maps the name of a metric that missed its target to the operator's reason for accepting it."""


def require_promotable(
    source: Cluster,
    versions: DesiredVersions,
    name: str,
    accepted: AcceptedFailures,
    new: Collection[str],
) -> tuple[Report, ...]:
    """Check that an environment's versions can be promoted, and return the supporting reports.

    The reports cover the latest run in `source` and the runs that installed the products in `new`,
    which are the products whose version will change in the next environment.

    Raises:
        Refused: The versions cannot be promoted yet. The error lists every reason.
    """
    if run := history.unfinished_run(source.journal):
        raise Refused([f"run {run} in {name} has not finished yet"])
    if not source.journal.runs():
        raise Refused(
            [f"{name} has no runs, or its journal is not available; see docs/how-to/gitops.md"]
        )
    report = report_on(source)
    run_versions = source.journal.plan(report.plan, past=True).releases
    runs = {run for product, run in installing_runs(source.journal).items() if product in new}
    reports = (report, *(report_on(source, run) for run in sorted(runs - {report.run})))
    reasons = []
    if not versions_file.pinned_releases(versions).items() <= run_versions.items():
        reasons.append(
            f"the last run in {name} installed "
            f"{versions_file.format_versions(run_versions) or 'nothing'}, but its "
            f"versions file specifies {versions_file.format_versions(versions)}"
        )
    if report.outcome != "done":
        reasons.append(f"run {report.run} in {name}: {report.verdict.text()}")
    reasons += _promotion_blockers(reports, accepted)
    if source.config.store and (
        clock_error := shared_database(source.config.store).clock_skew_error()
    ):
        reasons.append(clock_error)
    soaked_seconds = source.clock.now() - report.end
    if soaked_seconds < source.config.gitops.soak:
        remaining = format_duration(source.config.gitops.soak - soaked_seconds)
        reasons.append(
            f"{name} has run these versions for {format_duration(soaked_seconds)}, and "
            f"gitops.soak requires {remaining} more before they can be promoted"
        )
    if reasons:
        raise Refused(reasons)
    return reports


def _promotion_blockers(reports: Sequence[Report], accepted: AcceptedFailures) -> Iterator[str]:
    """Yield an error for each failed metric or check that the operator has not accepted, and for
    each `--accept` option that matches no failure."""
    missed = [(f.name, f"{f.description} (target: {f.target})")
              for report in reports for f in report.indicators if f.is_problem]  # fmt: skip
    unacceptable = {f.name for r in reports for f in r.indicators if f.data_integrity}
    for name, description in missed:
        if name in unacceptable:
            yield f"{description}. Data loss cannot be accepted"
        elif name not in accepted:
            yield f"{description}. If the upgrade is not the cause, pass --accept '{name}=WHY'"
    for name in accepted:
        if name not in dict(missed):
            yield f"--accept {name!r}: no metric or check with that name has failed"


def format_evidence(report: Report, name: str, accepted: AcceptedFailures) -> str:
    """Format a run's results as Markdown for the promotion's commit message."""
    checks = {check.check for check in report.packs}  # A failed check is also an indicator.
    indicators = [f for f in report.indicators if f.name not in checks]
    results = [(f.name, f"{f.value} (target: {f.target})") for f in indicators]
    results += [(check.check, check.verdict) for check in report.packs]
    items = [
        f"{label}: {result}. Accepted by the author of this commit: {accepted[label]}"
        if label in accepted and result != "pass"
        else f"{label}: {result}"
        for label, result in results
    ]
    items += [f"{g.verdict}: measurements of {name}" for g in [report.metric_checks] if g]
    headline, *statements = report.verdict.lines
    return "\n".join(
        [
            markdown(f"Runs in {name}: {headline}"),
            "",
            *(f"- {markdown(item)}" for item in (*statements, *items)),
            "",
            markdown(f"Run {report.run}, {format_duration(report.seconds)}."),
        ]
    )
