"""`pawl check workloads`: show the workloads, their dependencies, and how each pod would be
moved."""

import sys
from collections.abc import Callable
from typing import Annotated, Literal

import anyio
from cyclopts import Parameter

from pawl.cli import exit_codes
from pawl.cli.options import OUTPUT, ConfigFile
from pawl.cli.tabular import document
from pawl.core.model.errors import ConfigError
lazy from pawl.app.planning.releases import known_releases
lazy from pawl.app.planning.workloads import WorkloadSnapshot, plan_moves, read_workloads
lazy from pawl.cli.workloads_table import show
lazy from pawl.core.drain.planning import output as drain_output
lazy from pawl.core.model.version import Minor, Version
lazy from pawl.core.release_data.rows import latest_patches_by_minor
lazy from pawl.core.release_data.store import default_release_data

Output = Literal["table", "json", "yaml"]


def workloads(
    *,
    to: str = "",
    node: Annotated[tuple[str, ...], Parameter(negative=())] = (),
    surge: str = "",
    output: Annotated[Output, OUTPUT] = "table",
    config: ConfigFile = None,
) -> int:
    """Show how each pod will be moved off the old nodes, and what would block the move.

    This command is read-only. For each workload, pawl shows the method, cost and order of the move.
    pawl also lists anything that would block a drain indefinitely, and the pods that do not fit on
    the new nodes. If pawl.yaml has no group of workers, pawl simulates an in-place upgrade of all
    nodes instead, unless you pass `--surge`.

    Exit codes: 0 no problems, 1 warnings, 2 blockers that need manual action, 3 some data could not
    be read, 4 error. If several exit codes apply, 2 takes precedence over 3, and 3 over 1.

    For example:

        pawl check workloads
        pawl check workloads --to 1.37.0 --surge all -o json

    Parameters
    ----------
    to
        The Kubernetes minor version or release for the new nodes. Nodes that already run that
        version are not replaced.
    node
        Replace only this node; repeatable. Default: every worker.
    surge
        The number of new nodes to add at a time, or `all`. Default: policy.limits.max_surge.
    """
    return preview(
        lambda: anyio.run(read_workloads, config), to=to, node=node, surge=surge, output=output
    )


def preview(
    read: Callable[[], WorkloadSnapshot],
    *,
    to: str = "",
    node: tuple[str, ...] = (),
    surge: str = "",
    output: Output = "table",
) -> int:
    """Validate the options, call `read` to load the cluster's workloads, print how their pods would
    be moved off the nodes, and return the exit code."""
    if surge and surge != "all" and not (surge.isdecimal() and int(surge) > 0):
        raise ConfigError("--surge", [f"{surge} is neither a number of nodes nor `all`"])
    to = _resolve_release(to)
    snapshot = read()
    surge_size = (0 if surge == "all" else int(surge)) if surge else None
    facts, move_plan = snapshot.facts, plan_moves(snapshot, to, nodes=node, surge=surge_size)
    match output:
        case "json" | "yaml":
            sys.stdout.write(document(drain_output.document(facts, move_plan), output))
        case "table":
            show(facts, move_plan)
    if move_plan.blockers:
        return exit_codes.REFUSED
    if not facts.complete:
        return exit_codes.INCOMPLETE
    # Even if pawl resolves a permanent obstacle, it stalls the drains of other tools.
    has_findings = any(o.severity == "warning" or o.blocks_forever for o in move_plan.obstacles)
    return exit_codes.FINDINGS if has_findings else exit_codes.DONE


def _resolve_release(text: str) -> str:
    """Resolve a minor version to its newest known release. Exact releases are returned as is."""
    if not text:
        return ""
    try:
        return str(Version.parse(text))
    except ValueError:
        pass
    try:
        releases = (
            r for r in known_releases(default_release_data())[0] if r.project == "kubernetes"
        )
        return str(latest_patches_by_minor(releases)[Minor.parse(text)])
    except ValueError, KeyError:
        raise ConfigError(
            "--to", [f"{text} is neither a release (1.37.0) nor a known minor version (1.37)"]
        ) from None
