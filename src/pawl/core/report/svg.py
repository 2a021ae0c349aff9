"""Lay out the report's timeline as SVG elements, which templates/timeline.svg renders.

Steps, versions, probes and etcd share one time axis. Colors are set through CSS classes, so
that the page's light and dark themes apply.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from pawl.core.model.probe_records import STALL_MS
from pawl.core.report.applications import Downtime
from pawl.core.report.probe_stats import BUCKETS, Bucket
from pawl.core.report.report import Report
from pawl.core.report.tables import MAX_SIMILAR_ROWS, format_time
from pawl.core.report.tracks import Track
from pawl.core.report.verdict import format_observed

LEFT, RIGHT, WIDTH = 190.0, 30.0, 1100.0
ROW, PROBE = 18.0, 54.0
FLOOR_MS, CEILING_MS = 1.0, 10_000.0
MAX_LABEL = 28
"""The number of characters that fit to the left of a row."""
MAX_STEPS_WITH_WAITS = 100
"""A row with more steps than this omits their waits, which would be too narrow to see."""


class Element(NamedTuple):
    """One SVG element. Its values are unescaped; the template escapes them."""

    tag: str
    attributes: dict[str, str]
    text: str = ""
    tooltip: str = ""


class Canvas:
    """An SVG drawing area to which the rows of a timeline are added from top to bottom. `x`
    converts a time to a horizontal position."""

    def __init__(self, start: float, end: float) -> None:
        self.start, self.end = start, max(end, start + 1e-3)
        self.y = 22.0
        self.parts: list[Element] = []

    def x(self, at: float) -> float:
        share = (at - self.start) / (self.end - self.start)
        return LEFT + min(max(share, 0.0), 1.0) * (WIDTH - LEFT - RIGHT)

    def text(self, css: str, x: float, y: float, text: str) -> None:
        self.parts.append(Element("text", {"class": css, "x": f"{x:.1f}", "y": f"{y:.1f}"}, text))

    def path(self, css: str, commands: str, tooltip: str = "") -> None:
        self.parts.append(Element("path", {"class": css, "d": commands}, tooltip=tooltip))

    def rect(self, css: str, tooltip: str, **geometry: float) -> None:
        attributes = {name: f"{value:.1f}" for name, value in geometry.items()}
        self.parts.append(Element("rect", {"class": css, **attributes}, tooltip=tooltip))

    def label(self, text: str, height: float) -> None:
        self.text("l", LEFT - 8, self.y + height / 2 + 4, text)

    def bar(self, a: float, b: float, y: float, height: float, css: str, title: str) -> None:
        x = self.x(a)
        self.rect(css, title, x=x, y=y, width=max(self.x(b) - x, 1.5), height=height, rx=2)

    def title(self, text: str) -> None:
        self.y += 14
        self.text("h", 0, self.y, text)
        self.y += 8


def level(ms: float) -> float:
    """Map a latency to a bar height from 0 (1 ms) to 1 (10 s) on a logarithmic scale."""
    clipped = min(max(ms, FLOOR_MS), CEILING_MS)
    return math.log(clipped / FLOOR_MS) / math.log(CEILING_MS / FLOOR_MS)


def timeline(r: Report) -> dict[str, object]:
    """Return the `width`, `height` and `elements` of the timeline, as template values."""
    c = Canvas(r.start, r.end)
    c.title("Steps; thin bars are waits; times are UTC")
    groups: dict[tuple[str, str], list[int]] = {}
    for i, s in enumerate(r.steps):
        if s.start is not None:
            kind = "approval" if s.kind == "point-of-no-return" else s.kind
            groups.setdefault((s.phase, kind), []).append(i)
    for (phase, kind), indexes in groups.items():
        c.label(f"{kind}" + (f" ×{len(indexes)}" if len(indexes) > 1 else ""), ROW)
        for i in indexes:
            s = r.steps[i]
            end = s.end or r.end
            css = "bad" if s.state == "failed" else f"p-{phase}"
            c.bar(s.start or r.start, end, c.y + 3, ROW - 6, css, f"{s.id}: {s.state}. {s.why}")
            for w in s.waits if len(indexes) <= MAX_STEPS_WITH_WAITS else ():
                c.bar(w.start, w.end, c.y + 7, ROW - 14, "wait", f"{s.id} waits: {w.why}")
        c.y += ROW
    for a in r.approvals:
        if a.at >= r.start:
            line = f"M{c.x(a.at):.1f} 30v{c.y - 30:.1f}"
            c.path("ap", line, f"{a.name} approved by {a.by}")
    _applications(c, r.applications)
    if r.tracks:
        tracks = _sample(r.tracks)
        shown = (
            f", a sample of {len(tracks)} of {len(r.tracks)}" if len(tracks) < len(r.tracks) else ""
        )
        c.title(f"Versions{shown}")
        old = {t.changes[0].version for t in r.tracks}
        for t in tracks:
            c.label(f"{t.component} {t.host}", ROW)
            for i, change in enumerate(t.changes):
                if change.version == "gone":
                    continue
                end = t.changes[i + 1].at if i + 1 < len(t.changes) else r.end
                css = (
                    "v0" if change.version in old else ("v1" if " as " in change.version else "v2")
                )
                c.bar(change.at, end, c.y + 3, ROW - 6, css, f"{t.component} {change.version}")
                if c.x(end) - c.x(change.at) > 60:
                    c.text("v", c.x(change.at) + 4, c.y + 13, change.version)
            c.y += ROW
    if r.measured:
        c.title(
            "Maximum latency, 1 ms to 10 s; the dashed line is 100 ms; full-height bars are errors"
        )
        for probe in r.measured.probes:
            _probe(c, probe.name, probe.buckets)
        _probe(c, "control (the prober)", r.measured.control_buckets)
        if e := r.measured.etcd:
            c.title("etcd as seen by clients; red bars are incidents")
            c.label("write gaps", PROBE)
            for gap in e.gaps:
                height = level(gap.ms) * (PROBE - 8)
                css = "slow" if gap.ms > STALL_MS else "ok"
                end = gap.at + gap.ms / 1000
                c.bar(gap.at, end, c.y + PROBE - 4 - height, height, css, f"{gap.ms:.0f} ms")
            c.y += PROBE
            c.label("leader", ROW)
            for i, leader in enumerate(e.leaders):
                end = e.leaders[i + 1].at if i + 1 < len(e.leaders) else r.end
                name = f"{leader.host or leader.member_id}, term {leader.term}"
                c.bar(leader.at, end, c.y + 3, ROW - 6, "v1" if i % 2 else "v0", name)
                if c.x(end) - c.x(leader.at) > 90:
                    c.text("v", c.x(leader.at) + 4, c.y + 13, name)
            c.y += ROW
            unplanned = {(i.subject, i.at) for i in r.incidents if i.kind == "etcd member outage"}
            for host in sorted({*e.ids_before, *e.ids_after}):
                c.label(f"{host} down", ROW)
                for d in e.down:
                    if d.host == host:
                        tooltip = f"{host} down for {d.seconds:.2f} s"
                        css = "bad" if (host, d.at) in unplanned else "slow"
                        c.bar(d.at, d.at + d.seconds, c.y + 3, ROW - 6, css, tooltip)
                c.y += ROW
        for hole in r.measured.gaps:
            c.bar(hole.start, hole.end, 30, c.y - 30, "hole", "not measured")
            middle = (c.x(hole.start) + c.x(hole.end)) / 2
            c.text("t", middle, 28, "not measured")
    return {"width": f"{WIDTH:.0f}", "height": f"{c.y + 8:.0f}", "elements": _axis(c) + c.parts}


def _applications(c: Canvas, rows: Sequence[Downtime]) -> None:
    """Draw a row of outages for each of the most affected applications."""
    names = list(dict.fromkeys(row.application for row in rows if row.at is not None))
    if names:
        c.title("Application downtime; red bars are incidents")
    for name in names[:MAX_SIMILAR_ROWS]:
        c.label(name if len(name) <= MAX_LABEL else f"…{name[1 - MAX_LABEL :]}", ROW)
        for row in rows:
            if row.application == name and row.at is not None:
                tooltip = f"{name}: {format_observed([row])}, {row.result}"
                css = "bad" if row.is_incident else "slow"
                c.bar(row.at, row.at + row.observed, c.y + 3, ROW - 6, css, tooltip)
        c.y += ROW


def _sample(tracks: Sequence[Track]) -> list[Track]:
    """Return the version histories to draw, by component. If many hosts run a component, return an
    evenly spaced sample in the order of their last change."""
    shown: list[Track] = []
    for component in sorted({t.component for t in tracks}):
        hosts = sorted((t for t in tracks if t.component == component), key=lambda t: t.host)
        if len(hosts) > MAX_SIMILAR_ROWS:
            hosts.sort(key=lambda t: t.changes[-1].at)
            last = MAX_SIMILAR_ROWS - 1
            hosts = [hosts[i * (len(hosts) - 1) // last] for i in range(MAX_SIMILAR_ROWS)]
        shown += hosts
    return shown


def _probe(c: Canvas, name: str, buckets: Sequence[Bucket]) -> None:
    c.label(name if buckets else f"{name}: not measured", PROBE)
    base = c.y + PROBE - 4
    line = base - level(STALL_MS) * (PROBE - 8)
    c.path("ref", f"M{LEFT} {line:.1f}H{WIDTH - RIGHT}")
    width = max((WIDTH - LEFT - RIGHT) / BUCKETS - 0.6, 1.0)
    for b in buckets:
        height = max((1.0 if b.failed else level(b.worst_ms)) * (PROBE - 8), 1.0)
        css = "bad" if b.failed else ("slow" if b.worst_ms > STALL_MS else "ok")
        tooltip = (
            f"{format_time(b.at, c.start)} {name}: {b.requests} requests, slowest "
            f"{b.worst_ms:.0f} ms, " + (f"{b.failed} failed" if b.failed else "none failed")
        )
        c.rect(css, tooltip, x=c.x(b.at), y=base - height, width=width, height=height)
    c.y += PROBE


def _axis(c: Canvas) -> list[Element]:
    """Return the grid lines and time labels, which are drawn behind the rows of the canvas."""
    axis = Canvas(c.start, c.end)
    for i in range(7):
        at = c.start + (c.end - c.start) * i / 6
        axis.path("g", f"M{c.x(at):.1f} 22V{c.y:.1f}")
        axis.text("t", c.x(at), 14, format_time(at, c.start))
    return axis.parts
