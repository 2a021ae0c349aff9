"""Render a report as Markdown, for use in a ticket, a pull request or a terminal."""

from __future__ import annotations

import re

from pawl.model.plural import counted
from pawl.model.text import code, markdown
from pawl.report.report import Report
from pawl.report.tables import Table, incident_heading, notes, tables, took


def table(t: Table) -> list[str]:
    clean = [[markdown(c) for c in row] for row in t.rows]
    lines = ["| " + " | ".join(t.head) + " |", "|" + " --- |" * len(t.head)]
    return [*lines, *("| " + " | ".join(row) + " |" for row in clean), ""]


def _with_commands(text: str) -> str:
    """Return escaped Markdown in which the parts between backticks are code spans."""
    parts = enumerate(re.split(r"(?<!`)`([^`]+)`(?!`)", text))
    return "".join(code(part) if index % 2 else markdown(part) for index, part in parts)


def _incidents(r: Report) -> list[str]:
    if r.redundancy is None:
        return []
    lines = ["## Incidents", ""]
    for incident in r.incidents:
        lines.append(f"- **{markdown(incident_heading(incident, r.start))}**")
        details = (line.strip() for line in incident.detail.splitlines() if line.strip())
        lines += [f"  - {_with_commands(line)}" for line in details]
    return [*lines, *([] if r.incidents else ["None."]), "", markdown(r.redundancy.sentence()), ""]


def render(r: Report) -> str:
    lines = [
        f"# {markdown(f'{r.cluster}: {r.goal}')}",
        "",
        f"**{markdown(r.verdict.sentence)}**",
        "",
    ]
    plan, effects = (
        (f", plan `{r.plan[:12]}`", f", {r.effects} effects, resumed {counted(r.resumed, 'time')}")
        if r.plan
        else ("", "")
    )
    by = f"by {markdown(r.operator)}; {took(r)}"
    lines += [f"Run `{r.run}`{plan}, {by}{effects}.", ""]
    lines += _incidents(r)
    for t in tables(r):
        lines += [f"## {t.title}", "", *table(t)]
    lines += ["## Notes", "", *(f"- {markdown(n)}" for n in notes(r)), ""]
    if r.follow_ups:
        lines += ["## What you still have to do", ""]
        lines += [*(f"- [ ] {_with_commands(task)}" for task in r.follow_ups), ""]
    return "\n".join(lines)
