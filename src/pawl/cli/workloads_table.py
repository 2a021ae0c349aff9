"""Render the human-readable output of `pawl check workloads`."""

import sys

from rich.console import Console

from pawl.cli.tabular import print_table
from pawl.core.drain.planning import output
from pawl.core.drain.planning.move_plan import MovePlan
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.similar_findings import merge_unread
from pawl.output import terminal

STYLES = {"x": "red", "!": "yellow", "-": "dim"}


def show(facts: Workloads, move_plan: MovePlan) -> None:
    """Print the problems that permanently block a drain, the order in which workloads move off the
    nodes, other findings, and the workloads' dependency graph."""
    console = terminal.console(soft_wrap=True)
    console.print(
        output.summary(facts, move_plan) if move_plan.workloads else "No workload was found."
    )
    for source, why in merge_unread(facts.unread):
        console.print(f"could not read {source}: {why}", style="yellow")
    if not move_plan.workloads:
        return
    empty = "none" if facts.complete else "none in the data that could be read"
    _section(
        console,
        "Permanent blockers",
        list(output.obstacle_lines(move_plan.permanent_obstacles)) or [empty],
    )
    print("\nWorkloads, in move order")
    sys.stdout.flush()
    print_table(output.rows(move_plan), output.COLUMNS)
    for cycle in output.cycles(move_plan.workloads):
        print(f"in one tier because of a dependency cycle: {', '.join(cycle)}")
    if rest := list(output.obstacle_lines(o for o in move_plan.obstacles if not o.blocks_forever)):
        _section(console, "Other findings", rest)
    if move_plan.graph.edges:
        _section(
            console, "Dependencies (strength, evidence)", list(output.dependency_lines(move_plan))
        )


def _section(console: Console, title: str, entries: list[str]) -> None:
    console.print(f"\n{title}", style="bold" if console.is_terminal else "")
    for line in entries:
        console.print(line, style=STYLES.get(line[:1], ""))
