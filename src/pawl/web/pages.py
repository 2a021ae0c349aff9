"""Render the three pages of the web UI: the fleet overview, a cluster's run, and a plan to approve.

Each page consists of fragments with an ID. The browser first receives all fragments and later only
those that changed, which preserves text that the user is typing. Jinja escapes HTML, and `plain`
escapes control characters that could mislead the reader.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from urllib.parse import quote

import msgspec
from jinja2 import Environment, FileSystemLoader, StrictUndefined, pass_context
from jinja2.runtime import Context
from markupsafe import Markup
from msgspec.structs import replace

from pawl.app.output.suggested import completed
from pawl.fleet.decide import Wait
from pawl.model.actions import PointOfNoReturn
from pawl.model.durations import duration
from pawl.model.findings import Finding
from pawl.model.plan import Plan, Step
from pawl.model.plural import counted
from pawl.model.similar_findings import merge_similar
from pawl.model.text import plain
from pawl.planning.render import what
from pawl.report.likeness import compare
from pawl.rules import approvals
from pawl.rules.predict import wall_seconds
from pawl.rules.run_notifications import news
from pawl.rules.standing import KINDS, NEEDS_YOU, Kind, Standing
from pawl.rules.windows import near
from pawl.web.access import Rights
from pawl.web.board import Board
from pawl.web.offers import Situation, after_approval, after_start, offers
from pawl.web.watched import Watched

ROWS = 50
"""Number of clusters per page of the overview. A thousand rows would be half a megabyte."""
NEXT = 4
WORDS: dict[Kind, tuple[str, str]] = {
    "failed": ("✗", "failed"),
    "stopped": ("!", "stopped"),
    "paused": ("‖", "paused"),
    "approval": ("?", "needs approval"),
    "running": ("▶", "running"),
    "waiting": ("◦", "waiting"),
    "idle": ("·", "nothing planned"),
    "done": ("✓", "done"),
}
"""A symbol and a label for each cluster status, so that the status is not conveyed by color
alone."""


class Page(msgspec.Struct, frozen=True, kw_only=True):
    """A page of the web UI: its rendered HTML fragments by ID, and the template that arranges
    them."""

    title: str
    template: str
    parts: dict[str, str]


class Choice(msgspec.Struct, frozen=True, kw_only=True):
    """The filter and pagination settings of the fleet overview.

    Attributes:
        only: "needs" to show only clusters that need operator action.
        wave: The name of the wave to show, or "" for all.
        named: A substring of the cluster name.
        first: The index of the first cluster to show.
    """

    only: str = ""
    wave: str = ""
    named: str = ""
    first: int = 0


@pass_context
def _shown(context: Context, value: object) -> object:
    """Escape the control characters in a template value, and add the cluster's options, such as
    --config, to each pawl command in it."""
    if not isinstance(value, str) or isinstance(value, Markup):
        return value
    return plain(completed(value, context.get("given", {})))


_TEMPLATES = Environment(
    loader=FileSystemLoader(Path(__file__).parent / "templates"),
    autoescape=True,
    undefined=StrictUndefined,
    finalize=_shown,
    trim_blocks=True,
    lstrip_blocks=True,
)
_TEMPLATES.filters["duration"] = duration
_TEMPLATES.filters["path"] = lambda text: quote(text, safe="")
_TEMPLATES.globals.update(words=WORDS, needs_you=NEEDS_YOU)


def render(template: str, /, **values: object) -> str:
    """Render a template from the templates directory with the given values."""
    return _TEMPLATES.get_template(template).render(values)


def fleet(board: Board, choice: Choice) -> Page:
    """Render the fleet overview, listing the clusters that need attention first."""
    rows = board.rows(choice.only, choice.named, choice.wave)
    counts = Counter(c.standing.kind for c in board.clusters.values())
    needs = sum(counts[k] for k in NEEDS_YOU)
    title = f"{counted(needs, 'cluster', 'need')} attention" if needs else "No action needed"
    now = time.time()
    visible = rows[choice.first : choice.first + ROWS]
    lines = [_row(c.name, c.standing, board.why(c.name), _when(board, c, now)) for c in visible]
    return Page(
        title=f"{title} - pawl",
        template="fleet.html",
        parts={
            "totals": render(
                "totals.html",
                title=title,
                totals=[(WORDS[k], counts[k]) for k in KINDS if counts[k]],
                waves=board.progress(),
                choice=choice,
                mistake=board.mistake,
            ),
            **{f"row-{n}": lines[n] if n < len(lines) else "" for n in range(ROWS)},
            "more": render(
                "pagination.html",
                choice=choice,
                found=len(rows),
                size=ROWS,
                rest=max(0, len(rows) - choice.first - ROWS),
            ),
        },
    )


@lru_cache(maxsize=4096)
def _row(name: str, standing: Standing, why: str, when: str) -> str:
    return render("row.html", name=name, s=standing, why=why, when=when)


def situation(board: Board, seen: Watched, *, launched: bool) -> Situation | None:
    """Return the state that determines a cluster's available actions, or None if it has no pending
    plan."""
    now, workers = time.time(), bool(seen.session.config.store)
    pending = seen.to_do(now)
    if pending is None or seen.mistake:
        return None
    plan, view = pending
    return Situation(
        plan=plan,
        view=view,
        standing=seen.standing,
        now=now,
        zone=seen.zone,
        when=seen.forecast(now),
        alive=seen.alive,
        launched=launched,
        campaign=board.answer(seen.name),
        starts=board.starts or workers,
        workers=workers,
    )


def cluster(board: Board, seen: Watched, rights: Rights, *, launched: bool) -> Page:
    """Render a cluster's page: the current and upcoming steps, the user impact and the rollback
    path."""
    view = seen.whole_view()
    plan = seen.told.plan(view.plan) if view.plan else None
    steps: tuple[Step, ...] = plan.steps if plan else ()
    done = [s for s in steps if view.step(s.id).done]
    running = [s for s in steps if view.step(s.id).running]
    context, lanes = situation(board, seen, launched=launched), seen.noticed.lanes
    update, is_finished = news(seen.standing, view), not seen.standing.steps
    planned = context.plan if context else plan
    values = {
        "given": {"--config": str(seen.path)},
        "name": seen.name,
        "standing": seen.standing,
        "resumes": view.resumes,
        "why": board.why(seen.name),
        "when": _when(board, seen, time.time()),
        "goal": what(planned) if planned else "",
        "running": running,
        "coming": [s for s in steps if s not in done and s not in running][:NEXT],
        "back": done[-1].exit if done and not is_finished else None,
        "over": is_finished,
        "newer": seen.newer if context else "",
        "lanes": sorted(lanes.items()),
        "sent": sum(lane.requests for lane in lanes.values()),
        "failed": sum(lane.failed for lane in lanes.values()),
        "slowest": max((lane.worst_ms for lane in lanes.values()), default=0.0),
        "offers": offers(context) if context and rights.operate else (),
        "launched": launched,
        "alive": seen.alive,
        "command": update.command if update else "",
    }
    return Page(
        title=f"{seen.name}: {WORDS[seen.standing.kind][1]} - pawl",
        template="cluster.html",
        parts={
            "now": render("status.html", **values),
            "orders": render("actions.html", **values),
            "steps": render("steps.html", **values),
            "noticed": render("user_impact.html", **values),
            "lines": render(
                "run_log.html", lines=seen.lines(), zone=seen.zone, given=values["given"]
            ),
        },
    )


def plan(board: Board, seen: Watched, made: Plan, rights: Rights, *, launched: bool) -> Page:
    """Render a plan for approval, with its timing, user impact and points of no return."""
    context = situation(board, seen, launched=launched)
    if context is not None and context.plan.digest != made.digest:
        context = None
    impacts = Counter(s.disruption for s in made.steps if s.disruption not in ("", "none"))
    comparison, doubt = compare(made, board.landed(made)), seen.doubted()
    times = context.times if context else ""
    if context and not times:  # The scheduler is delaying the run.
        scheduled = replace(context, when=board.turn(seen.name), campaign=None).times
        times = scheduled and f"{scheduled}, if the preceding upgrades finish as predicted"
    approval_effect = after_approval(context) if context else ""
    if replaces := made.digest == seen.newer:
        approved = seen.standing.plan[:8]
        approval_effect = f"Once approved, this plan replaces the approved plan {approved}."
    startable = context and not (launched or context.alive or isinstance(context.campaign, Wait))
    irreversible = [
        (number, s.action)
        for number, s in enumerate(made.steps, 1)
        if isinstance(s.action, PointOfNoReturn)
    ]
    values = {
        "given": {"--config": str(seen.path)},
        "name": seen.name,
        "plan": made,
        "goal": what(made),
        "seconds": wall_seconds(made.steps),
        "times": times,
        "current": replaces or made.digest == seen.standing.plan,
        "asks": ("plan",) if replaces else seen.standing.asks if context else (),
        "doubt": doubt if doubt and doubt.plan == made.digest and not context else None,
        "disruptions": sorted(impacts.items(), key=lambda d: d[0].startswith("none")),
        "final": irreversible,
        "stops": approvals.asked(made)[1:],
        "loses": {action.approval: action.loses for _, action in irreversible},
        "findings": _merged(made.findings),
        "likeness": comparison,
        "new": _merged(comparison.findings),
        "rights": rights,
        "follows": approval_effect,
        "starts": after_start(context) if context and startable else "",
    }
    return Page(
        title=f"Plan {made.digest[:8]} for {seen.name} - pawl",
        template="plan.html",
        parts={
            "plan": render("plan_details.html", **values),
            "answer": render("approval.html", **values),
        },
    )


def _merged(findings: Sequence[Finding]) -> list[tuple[str, str]]:
    """Return findings as (subject, text), merging those that have the same message for several
    objects."""
    return merge_similar(
        (f"{f.code} {f.subject}", f"{f.message} {f.waived or f.remedy}") for f in findings
    )


def _when(board: Board, seen: Watched, now: float) -> str:
    """Return a sentence with the predicted end of a cluster's run, or "" if it is unknown."""
    stopped = seen.standing.kind == "stopped"
    if stopped or board.held(seen.name) or (times := seen.forecast(now)) is None:
        return ""
    condition = "If approved now, done by" if seen.standing.kind == "approval" else "Done by"
    return f"{condition} about {near(times.ends, now, seen.zone)}."
