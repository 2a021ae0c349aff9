"""Render a report as a self-contained HTML page without scripts or external resources."""

from collections.abc import Callable
from pathlib import Path

from pawl.core.model.page import render_template
from pawl.core.model.plural import counted
from pawl.core.report.report import Report
from pawl.core.report.svg import timeline
from pawl.core.report.tables import (
    RESULT_LABELS,
    application_table,
    format_run_time,
    incident_heading,
    notes,
    tables,
)
from pawl.core.verify.analysis import charts
from pawl.core.verify.analysis.results import WORST_FIRST

MAX_CHARTS = 24
"""Maximum number of metric check charts in a report."""
_TEMPLATES = Path(__file__).parent / "templates"
_RESULT_CLASSES = {True: "good", False: "bad", None: "open"}


def render(report: Report, cluster_url: str = "", with_options: Callable[[str], str] = str) -> str:
    """Return the report as an HTML document.

    Args:
        report: The report.
        cluster_url: The cluster's page, if the web UI serves the report. It then links to other
            pages, and has no inline styles, which the content security policy forbids.
        with_options: Completes the pawl commands in a text.
    """
    checks, story = report.metric_checks, report.story
    return render_template(
        _TEMPLATES / "report.html",
        title=f"{report.cluster}: {report.goal}",
        stylesheet="/static/page.css" if cluster_url else "",
        cluster=report.cluster,
        cluster_url=cluster_url,
        with_options=with_options,
        quoted=report.quoted,
        story=story.rows() if story else (),
        other_runs=story.other_runs(report.run) if story else (),
        byline=_byline(report),
        verdict=report.verdict.lines,
        verdict_class=_RESULT_CLASSES[report.verdict.ok],
        applications=application_table(report.applications, report.start),
        redundancy=report.redundancy.sentence(),
        incidents=[
            (incident_heading(incident, report.start), incident.detail.splitlines())
            for incident in report.incidents
        ],
        indicators=[
            (f.name, f.value, f.target, RESULT_LABELS[f.ok], _RESULT_CLASSES[f.ok])
            for f in report.indicators
            if f.is_measured
        ],
        unmeasured=[f.name for f in report.indicators if not f.is_measured],
        **timeline(report),
        checks_verdict=checks.verdict if checks else None,
        checks_summary=checks.why if checks else "",
        charts=_charts(report),
        tables=tables(report)[1:],  # The first table holds the indicators, which are tiles here.
        notes=notes(report),
        follow_ups=report.follow_ups,
        kubespray_inventory=report.kubespray_inventory or (),
    )


def svg(report: Report) -> str:
    """Return the timeline of a run as a standalone SVG document."""
    return render_template(_TEMPLATES / "timeline.svg", standalone=True, **timeline(report))


def _byline(report: Report) -> str:
    """Return the line below the title: the run, its plan, its operator and its duration."""
    return (
        f"Run {report.run} · plan {report.plan[:12]} · {report.operator} · "
        f"{format_run_time(report)} · "
        f"{report.effects} changes · resumed {counted(report.resumed, 'time')}"
    )


def _charts(report: Report) -> list[tuple[str, str]]:
    """Return (SVG markup, caption) for each metric check, failed checks first."""
    if report.metric_checks is None:
        return []
    results = [
        x
        for x in report.metric_checks.results
        if x.new and (x.verdict != "absent" or x.preexisting)
    ]
    results.sort(key=lambda x: (WORST_FIRST.index(x.verdict), not x.preexisting, x.check))
    return [(charts.svg(x), f"{x.verdict}: {x.why}") for x in results[:MAX_CHARTS]]
