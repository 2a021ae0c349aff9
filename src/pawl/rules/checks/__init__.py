"""One pure function per risk: facts in, findings with stable codes out.

A new risk is one function in the module of its subject, with `@check(CODE="meaning")`, and one
section in docs/findings.md.
"""

from __future__ import annotations

from pawl.model.findings import Finding
from pawl.rules.checks import (
    add_ons,
    api_server_stops,
    control_plane,
    demands,
    etcd,
    etcd_version,
    hosts,
    in_use,
    nodes,
    notes,
    prerequisites,
    release_data,
    startup,
    static_pods,
    workloads,
)
from pawl.rules.checks.facts import REGISTRY, Facts, FlagComplaint

__all__ = ["CODES", "Facts", "FlagComplaint", "run"]

SUBJECTS = (
    hosts,
    startup,
    prerequisites,
    static_pods,
    etcd,
    etcd_version,
    control_plane,
    api_server_stops,
    nodes,
    add_ons,
    workloads,
    in_use,
    demands,
    notes,
    release_data,
)
"""The modules whose import has registered their checks."""

CODES: dict[str, str] = {
    **REGISTRY.codes,
    "PAWL-C029": "the rollback is best effort",
    "PAWL-P001": "the target cannot be reached as requested",
    "PAWL-P002": "the planner needs a component that is down",
    "PAWL-P003": "the strategy cannot be used on this cluster",
    "PAWL-P004": "a step would violate a safety invariant",
    "PAWL-P005": "a downgrade is not possible",
    "PAWL-P006": "a stored plan cannot be verified",
    "PAWL-P007": "the name of a replacement machine is taken",
    "PAWL-P008": "a run cannot be rolled back as requested",
    "PAWL-P009": "an etcd member cannot be restored",
    "PAWL-K004": "a waiver covers nothing",
    "PAWL-K005": "a waiver is over",
    "PAWL-K009": "a release data bundle is older than the data in use",
    "PAWL-K010": "the plan was made with other release data",
}
"""Every code with its meaning in a few words. The planner raises the P codes, and
`pawl.model.accept` K004 and K005."""


def run(facts: Facts) -> tuple[Finding, ...]:
    """Run all checks; return their findings, blockers first and without duplicates.

    Findings about pods that must move (PAWL-W103 and on, docs/workloads.md) are included.
    """
    found = {f for check in REGISTRY.checks for f in check(facts)}
    found.update(facts.moves.findings() if facts.moves else ())
    return tuple(sorted(found, key=lambda f: (f.severity.rank, f)))
