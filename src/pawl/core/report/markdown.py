"""Render a report as Markdown, for use in a ticket, a pull request or a terminal."""

import re

from pawl.core.model.plural import counted
from pawl.core.model.text import code, markdown, markdown_table, single_line
from pawl.core.report.report import Report
from pawl.core.report.tables import (
    MAX_ROWS,
    MAX_SIMILAR_ROWS,
    Table,
    application_table,
    format_run_time,
    incident_heading,
    notes,
    tables,
)


def table(t: Table) -> list[str]:
    return [*markdown_table(t.head, t.rows), ""]


def with_commands(text: str) -> str:
    """Return escaped Markdown in which the parts between backticks are code spans."""
    parts = enumerate(re.split(r"(?<!`)`([^`]+)`(?!`)", text))
    return "".join(code(part) if index % 2 else markdown(part) for index, part in parts)


def _incidents(report: Report) -> list[str]:
    lines = ["## Incidents", ""]
    for incident in report.incidents:
        lines.append(f"- **{markdown(incident_heading(incident, report.start))}**")
        details = (line.strip() for line in incident.detail.splitlines() if line.strip())
        lines += [f"  - {with_commands(line)}" for line in details]
    return [
        *lines,
        *([] if report.incidents else ["None."]),
        "",
        markdown(report.redundancy.sentence()),
        "",
    ]


def _verdict(report: Report) -> list[str]:
    first, *others = map(markdown, report.verdict.lines)
    return [f"**{first}**", "", *(f"- {line}" for line in others), ""]


def _story(report: Report) -> list[str]:
    if not report.story:
        return []
    lines = [f"- **{label}:** {markdown(text)}" for label, text in report.story.rows()]
    for relation, link in report.story.other_runs(report.run):
        lines.append(f"- **{relation}:** {markdown(link.goal)} ({code(f'pawl report {link.run}')})")
    return [*lines, ""]


def _tasks(report: Report) -> list[str]:
    tasks = [f"- [ ] {with_commands(task)}" for task in report.follow_ups]
    return ["## Follow-up tasks", "", *tasks, ""] if tasks else []


def render(report: Report, *, summary: bool = False, verdict: bool = True) -> str:
    """Return the report of a run as Markdown. With `summary`, it has only the verdict, affected
    applications, incidents, missed targets and follow-up tasks. `verdict` is false if the reader
    has just seen it."""
    lines = [f"# {markdown(f'{report.cluster}: {report.goal}')}", ""]
    if verdict:
        lines += _verdict(report)
    lines += [
        f"Run `{report.run}`, plan `{report.plan[:12]}`, by {markdown(report.operator)}; "
        f"{format_run_time(report)}, {report.effects} changes, "
        f"resumed {counted(report.resumed, 'time')}.",
        "",
    ]
    lines += _story(report)
    indicators, *other_tables = tables(report)
    if not summary:
        lines += _tasks(report)
        lines += [f"## {indicators.title}", "", *table(indicators)]
    if report.applications:
        limit = MAX_SIMILAR_ROWS if summary else MAX_ROWS
        affected = application_table(report.applications, report.start, limit)
        lines += [f"## {affected.title}", "", *table(affected)]
    lines += _incidents(report)
    if summary and len(report.verdict.failed) > 1:
        lines += ["## Missed targets", "", *(f"- {markdown(f)}" for f in report.verdict.failed), ""]
    if not summary:
        for t in other_tables:
            lines += [f"## {t.title}", "", *table(t)]
        if remarks := notes(report):
            lines += ["## Notes", "", *(f"- {markdown(n)}" for n in remarks), ""]
    else:  # A terminal shows the end of the summary.
        lines += _tasks(report)
    if report.kubespray_inventory:
        block = (single_line(line).replace("`", "'") for line in report.kubespray_inventory)
        lines += ["## Kubespray inventory", "", "```yaml", *block, "```", ""]
    return "\n".join(lines)
