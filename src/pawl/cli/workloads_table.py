"""Render the human-readable output of `pawl workloads`."""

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
    """Print the permanent blockers, the order of moves, other findings and the dependency graph."""
    console = terminal.console(soft_wrap=True)
    console.print(views.summary(facts, made) if made.workloads else "No workload was found.")
    for source, why in merge_unread(facts.unread):
        console.print(f"could not read {source}: {why}", style="yellow")
    if not made.workloads:
        return
    empty = "none" if facts.complete else "none in the data that could be read"
    _section(console, "Permanent blockers", list(views.told(made.forever)) or [empty])
    print("\nWorkloads, in move order")
    sys.stdout.flush()
    lines(views.rows(made), views.COLUMNS)
    for cycle in views.cycles(made.workloads):
        print(f"in one tier because of a dependency cycle: {', '.join(cycle)}")
    if rest := list(views.told(o for o in made.obstacles if not o.forever)):
        _section(console, "Other findings", rest)
    if made.graph.edges:
        _section(console, "Dependencies (strength, evidence)", list(views.edges(made)))


def _section(console: Console, title: str, said: list[str]) -> None:
    console.print(f"\n{title}", style="bold" if console.is_terminal else "")
    for line in said:
        console.print(line, style=STYLES.get(line[:1], ""))
