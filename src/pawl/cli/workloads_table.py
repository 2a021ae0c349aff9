"""The table of `pawl workloads`, for a person."""

from __future__ import annotations

import sys

from rich.console import Console

from pawl.app.output import terminal
from pawl.cli.tabular import lines
from pawl.model.similar_findings import merge_unread
from pawl.moves import views
from pawl.moves.moves import MovePlan
from pawl.workloads.facts import Workloads

STYLES = {"x": "red", "!": "yellow", "-": "dim"}


def show(facts: Workloads, made: MovePlan) -> None:
    """Print what would block forever, the order of moves, the other findings and the graph."""
    console = terminal.console(soft_wrap=True)
    console.print(views.summary(facts, made) if made.workloads else "No workload was found.")
    for source, why in merge_unread(facts.unread):
        console.print(f"not read: {source}: {why}", style="yellow")
    if not made.workloads:
        return
    none = "nothing" if facts.complete else "nothing in what was read"
    _section(console, "What blocks for ever", list(views.told(made.forever)) or [none])
    print("\nWorkloads, in the order of moving")
    sys.stdout.flush()
    lines(views.rows(made), views.COLUMNS)
    for cycle in views.cycles(made.workloads):
        print(f"one tier, because they depend on one another: {', '.join(cycle)}")
    if rest := list(views.told(o for o in made.obstacles if not o.forever)):
        _section(console, "What else to know", rest)
    if made.graph.edges:
        _section(console, "Who depends on whom (strength, evidence)", list(views.edges(made)))


def _section(console: Console, title: str, said: list[str]) -> None:
    console.print(f"\n{title}", style="bold" if console.is_terminal else "")
    for line in said:
        console.print(line, style=STYLES.get(line[:1], ""))
