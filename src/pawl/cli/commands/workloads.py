"""`pawl workloads`: what runs on the nodes, what depends on what, and how each pod would move."""

from __future__ import annotations

import sys
from typing import Annotated, Literal

import anyio
from cyclopts import Parameter

from pawl.cli import exit_codes
from pawl.cli.options import OUTPUT, ConfigFile
from pawl.cli.tabular import document

Output = Literal["table", "json", "yaml"]


def workloads(
    *,
    to: str = "",
    node: Annotated[tuple[str, ...], Parameter(negative=())] = (),
    surge: str = "",
    output: Annotated[Output, OUTPUT] = "table",
    config: ConfigFile = None,
) -> int:
    """Show how each pod will leave the old nodes, and what is in the way.

    Reads only. Says for each workload how it moves and what that costs, in which order, what would
    block a drain for ever, and what does not fit on the new nodes.

    Exit codes: 0 nothing in the way, 1 warnings, 2 something needs a person, 3 something was not
    read, 4 an error. When several are true, 2 comes before 3, and 3 before 1.

    For example:

        pawl workloads
        pawl workloads --to 1.37.0 --surge all -o json

    Parameters
    ----------
    to
        The Kubernetes version that new nodes run, a minor or a release; nodes that run it already
        stay.
    node
        Replace only this node; repeatable. Default: every worker.
    surge
        New nodes at a time, or `all`. Default: policy.limits.max_surge.
    """
    from pawl.app.workloads import live, plan_moves
    from pawl.model.errors import ConfigError

    if surge and surge != "all" and not (surge.isdecimal() and int(surge) > 0):
        raise ConfigError("--surge", [f"{surge} is neither a number of nodes nor `all`"])
    to = _release(to)
    seen = anyio.run(live, config)
    at_once = (0 if surge == "all" else int(surge)) if surge else None
    facts, made = seen.facts, plan_moves(seen, to, nodes=node, surge=at_once)
    match output:
        case "json" | "yaml":
            from pawl.moves import views

            sys.stdout.write(document(views.document(facts, made), output))
        case "table":
            from pawl.cli.workloads_table import show

            show(facts, made)
    if made.blockers:
        return exit_codes.REFUSED
    if not facts.complete:
        return exit_codes.INCOMPLETE
    warned = any(o.severity == "warning" for o in made.obstacles)
    return exit_codes.FINDINGS if warned else exit_codes.DONE


def _release(text: str) -> str:
    """Return a release as it is, and for a minor its newest known release."""
    from pawl.app.releases import known
    from pawl.compat.knowledge.rows import newest
    from pawl.compat.knowledge.store import shipped
    from pawl.model.errors import ConfigError
    from pawl.model.version import Minor, Version

    if not text:
        return ""
    try:
        return str(Version.parse(text))
    except ValueError:
        pass
    try:
        releases = (r for r in known(shipped())[0] if r.project == "kubernetes")
        return str(newest(releases)[Minor.parse(text)])
    except (ValueError, KeyError):
        raise ConfigError(
            "--to", [f"{text} is neither a release (1.37.0) nor a minor that pawl knows (1.37)"]
        ) from None
