"""Render a report as a self-contained HTML page without scripts or external resources."""

from __future__ import annotations

from pawl.measure import picture
from pawl.measure.reading import WORST_FIRST
from pawl.model.page import STYLE, card, page, table
from pawl.model.plural import counted
from pawl.model.text import html as escape
from pawl.report.report import Report
from pawl.report.svg import timeline
from pawl.report.tables import TOLD, incident_heading, notes, tables, took


def _tone(good: bool | None) -> str:
    return {True: "good", False: "bad", None: "open"}[good]


PICTURES = 24


def _pictures(r: Report) -> str:
    """Return the charts of the metric checks, failed checks first."""
    if r.gates is None:
        return ""
    drawn = [x for x in r.gates.readings if x.new and (x.verdict != "absent" or x.known)]
    drawn.sort(key=lambda x: (WORST_FIRST.index(x.verdict), not x.known, x.gate))
    figures = "".join(
        f"<figure>{picture.svg(x)}<figcaption>{escape(x.verdict)}: {escape(x.why)}</figcaption>"
        "</figure>"
        for x in drawn[:PICTURES]
    )
    return card(
        f"Metric checks: {r.gates.verdict}, upgraded nodes compared with the control group",
        f'<p class="meta">{escape(r.gates.why)}</p><div class="pics">{figures}</div>',
    )


def svg(r: Report) -> str:
    """Return the timeline of a run as a standalone SVG document."""
    opening, _, rest = timeline(r).partition(">")
    namespaced = opening.replace("<svg", '<svg xmlns="http://www.w3.org/2000/svg"', 1)
    ground = '<rect width="100%" height="100%" fill="var(--card)"/>'
    return f"{namespaced}><style>{escape(STYLE)}</style>{ground}{rest}\n"


def _about(r: Report) -> str:
    plan, effects = (
        (
            f" · plan {escape(r.plan[:12])}",
            f" · {r.effects} effects · resumed {counted(r.resumed, 'time')}",
        )
        if r.plan
        else ("", "")
    )
    return f"Run {escape(r.run)}{plan} · {escape(r.operator)} · {took(r)}{effects}"


def _incidents(r: Report) -> str:
    if r.redundancy is None:
        return ""
    items = "".join(
        f"<li><b>{escape(incident_heading(incident, r.start))}</b>"
        + "".join(f"<br>{escape(line)}" for line in incident.detail.splitlines())
        + "</li>"
        for incident in r.incidents
    )
    listed = f"<ul>{items}</ul>" if items else "<p>None.</p>"
    return card("Incidents", f"{listed}<p>{escape(r.redundancy.sentence())}</p>")


def _follow_ups(r: Report) -> str:
    items = "".join(f"<li>{escape(task)}</li>" for task in r.follow_ups)
    return card("What you still have to do", f"<ul>{items}</ul>") if items else ""


def render(r: Report) -> str:
    tiles = "".join(
        f'<div class="tile {_tone(f.ok)}"><b>{escape(f.value)}</b>{escape(f.name)}<br>'
        f"<span>{TOLD[f.ok]}; target {escape(f.target)}</span></div>"
        for f in r.figures
    )
    drawn = [card(t.title, table(t.head, t.rows)) for t in tables(r) if t.title != "Indicators"]
    said = "".join(f"<li>{escape(n)}</li>" for n in notes(r))
    return page(
        f"{r.cluster}: {r.goal}",
        f'<p class="meta">{_about(r)}</p>'
        f'<div class="card verdict {_tone(r.verdict.good)}">{escape(r.verdict.sentence)}</div>'
        f'{_incidents(r)}<div class="tiles">{tiles}</div>'
        f"{card('Timeline', timeline(r))}"
        f"{_pictures(r)}{''.join(drawn)}{card('Notes', f'<ul>{said}</ul>')}{_follow_ups(r)}",
    )
