"""Preflight checks: pure functions that turn cluster facts into findings with stable codes.

docs/project/extending.md explains how to add one.
"""

from pawl.core.model.findings import Finding
from pawl.core.preflight.checks import (
    access,
    add_ons,
    api_server_stops,
    boot,
    container_runtime,
    control_plane,
    etcd,
    etcd_clusters,
    etcd_store,
    etcd_version,
    groups,
    hosts,
    in_use,
    joining_node,
    nodes,
    notes,
    packages,
    prerequisites,
    references,
    release_data,
    requirements,
    startup,
    static_pods,
    workloads,
)
from pawl.core.preflight.checks.facts import CHECKS, Exempt, Facts

__all__ = ["Facts", "current_problems", "run"]

SUBJECTS = (
    access,
    groups,
    hosts,
    startup,
    boot,
    prerequisites,
    static_pods,
    joining_node,
    etcd,
    etcd_clusters,
    etcd_store,
    etcd_version,
    control_plane,
    api_server_stops,
    nodes,
    references,
    container_runtime,
    packages,
    add_ons,
    workloads,
    in_use,
    requirements,
    notes,
    release_data,
)
"""The modules that register their preflight checks when they are imported."""


def run(facts: Facts) -> tuple[Finding, ...]:
    """Return the findings of the checks for the kind of plan, deduplicated and blockers first."""
    found: set[Finding] = set()
    for check, exempt in CHECKS.items():
        if exempt is None or facts.kind not in exempt.kinds:
            found.update(check(facts))
    return _ordered(found)


def current_problems(facts: Facts) -> tuple[Finding, ...]:
    """Return the blockers of every check, and the other findings about the present state."""
    found: set[Finding] = set()
    for check, exempt in CHECKS.items():
        is_current = exempt in (None, Exempt.SYMPTOM, Exempt.RUNNING_CLUSTER)
        found.update(f for f in check(facts) if is_current or f.is_blocking)
    return _ordered(found)


def _ordered(found: set[Finding]) -> tuple[Finding, ...]:
    return tuple(sorted(found, key=lambda f: (f.severity.rank, f)))
