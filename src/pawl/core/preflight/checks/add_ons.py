"""Checks that the add-ons in pawl.yaml can be upgraded and rolled back."""

from __future__ import annotations

from collections.abc import Iterator

from pawl.core.model.facts.add_ons import release_of
from pawl.core.model.findings import Finding, Subject, finding
from pawl.core.preflight.add_ons import add_ons_in_scope, is_outdated
from pawl.core.preflight.checks.facts import Facts, check


@check(N011="an add-on's version is unknown", N012="an add-on is not rolled out")
def upgradable(facts: Facts) -> Iterator[Finding]:
    """Report add-ons whose current version is unknown or whose rollout is incomplete."""
    for add_on in add_ons_in_scope(facts.target, facts.config):
        installed = facts.state.add_on(add_on.workload)
        subject = Subject("add-on", add_on.workload, part=add_on.workload)
        if installed is None:
            if facts.state.complete:
                remedy = "Correct its `workload` in pawl.yaml, or remove it from `add_ons`."
                yield finding("N011", subject, "is not in the cluster.", remedy)
        elif not release_of(installed):
            yield finding(
                "N011",
                subject,
                "has an image tag that is not a version, so pawl could not roll it back.",
                "Use the running version as the image tag. A digest may follow the tag.",
            )
        elif installed.rolling:
            yield finding(
                "N012",
                subject,
                f"is not rolled out ({installed.rolling.partition(': ')[2]}).",
                "Wait for the rollout or fix its pods. Otherwise pawl cannot verify the upgrade.",
                warn=not is_outdated(add_on, facts.state, facts.target),
            )
