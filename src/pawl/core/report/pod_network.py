"""Describe the parts of the pod network check that did not run."""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from pawl.core.model.events import (
    AnyEvent,
    NetworkBaseline,
    NetworkTested,
    of_type,
)
from pawl.core.model.plural import abbreviate
from pawl.core.model.pod_network import PATH_NAMES, NodeResult


def pod_network_notes(events: Sequence[AnyEvent]) -> list[str]:
    """Return the report's sentences about gaps in the pod network check of a run."""
    baselines = of_type(events, NetworkBaseline)
    later = (r for event in of_type(events, NetworkTested) for r in event.results)
    return describe_gaps(baselines[-1].results, later) if baselines else []


def untested_nodes(events: Sequence[AnyEvent]) -> list[str]:
    """Return a sentence for the verdict if the last test after a change did not run on a node."""
    last = {r.node: r for event in of_type(events, NetworkTested) for r in event.results}
    nodes = sorted(node for node, result in last.items() if result.not_run)
    return [f"The pod network test could not run on {abbreviate(nodes)}."] if nodes else []


def describe_gaps(baseline: Sequence[NodeResult], later: Iterable[NodeResult] = ()) -> list[str]:
    """Return one sentence for each reason why a node or a path was not checked."""
    gaps: dict[tuple[str, str], set[str]] = defaultdict(set)
    for result in (*baseline, *later):
        if result.not_run:
            gaps["the pod network", result.not_run.rstrip(".")].add(result.node)
    has_peers = any("pod" in (*r.passed, *r.failed) for r in baseline)
    for result in baseline:
        if result.failed:
            paths = ", ".join(name for path, name in PATH_NAMES.items() if path in result.failed)
            gaps[paths, "the test already failed before the first change"].add(result.node)
        if result.passed and not has_peers:
            gaps[PATH_NAMES["pod"], "no other node runs a DNS pod"].add(result.node)
    return [
        f"Not checked on {abbreviate(sorted(nodes))}: {subject} ({reason})."
        for (subject, reason), nodes in gaps.items()
    ]
