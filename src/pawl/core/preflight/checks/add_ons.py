"""Checks that the add-ons in pawl.yaml can be upgraded and rolled back."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

from pawl.core.model.facts.add_ons import release_of
from pawl.core.model.findings import Finding, Subject, finding
from pawl.core.model.plural import abbreviate
from pawl.core.model.version import Minor, Version
from pawl.core.preflight.add_ons import Schedule, served_minors
from pawl.core.preflight.checks.facts import Facts, check


@check(N011="an add-on's version is unknown", N012="an add-on is not rolled out")
def upgradable(facts: Facts) -> Iterator[Finding]:
    """Report add-ons whose current version is unknown or whose rollout is incomplete."""
    for schedule in facts.add_on_schedules():
        add_on = schedule.config
        installed = facts.state.add_on(add_on.workload)
        subject = Subject("add-on", add_on.workload, part=add_on.workload)
        if installed is None:
            if facts.state.complete:
                key = "release" if add_on.release else "workload"
                remedy = f"Correct its `{key}` in pawl.yaml, or remove it from `add_ons`."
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
                warn=not _pending(schedule, facts),
            )


def _pending(schedule: Schedule, facts: Facts) -> list[str]:
    running = release_of(facts.state.add_on(schedule.config.workload))
    return schedule.pending(running, "after", Minor.parse(facts.target.kubernetes))


@check(A012="an add-on has no supported upgrade path")
def supported_path(facts: Facts) -> Iterator[Finding]:
    """Report the combinations of add-on and Kubernetes versions that the plan creates and that the
    vendor does not list."""
    for schedule in facts.add_on_schedules():
        known, workload = schedule.known, schedule.config.workload
        found, subject = facts.state.add_on(workload), Subject("add-on", workload, part=workload)
        if found is None or not release_of(found) or (found.helm and found.helm.charts is None):
            continue
        if not known.rows:
            if (
                found.helm
                and not schedule.config.version
                and not known.row(Version.parse(found.helm.version))
            ):
                message = "has no compatibility data, so the plan does not upgrade it."
                yield finding(
                    "A012", subject, message, "Set its `version` in pawl.yaml.", warn=True
                )
            continue
        minors = served_minors(facts.state, facts.target)
        gaps = [
            f"{version} on Kubernetes {minor}"
            for version, minor in _combinations(schedule, release_of(found), minors)
            if not ((row := known.row(Version.parse(version))) and row.supports(minor))
        ]
        if gaps:
            remedy = (
                "Check for newer charts with `helm repo update`"
                if found.helm
                else "Use the versions that `pawl check inventory` recommends"
            )
            yield finding(
                "A012",
                subject,
                f"has no known supported upgrade path. The plan runs {known.name} "
                f"{abbreviate(gaps)}, which the compatibility data does not list.",
                f"{remedy}, choose an earlier Kubernetes version, or test these versions first.",
                warn=True,
            )


def _combinations(
    schedule: Schedule, running: str, minors: list[Minor]
) -> Iterator[tuple[str, Minor]]:
    """Yield the add-on and Kubernetes versions after each change to either of them."""
    for start, minor in list(pairwise(minors)) or [(minors[0], minors[0])]:
        before = schedule.pending(running, "before", minor)
        during = [running, *before][-1]
        after = schedule.pending(during, "after", minor)
        yield from ((version, start) for version in before)
        yield from ((version, minor) for version in ([during, *after] if start < minor else after))
        running = [during, *after][-1]


@check(A013="an add-on upgrade needs preparation")
def prepared(facts: Facts) -> Iterator[Finding]:
    """Report the parts of an add-on's upgrade or rollback that pawl cannot perform."""
    for schedule in facts.add_on_schedules():
        workload, rules = schedule.config.workload, schedule.known.upgrades
        found, subject = facts.state.add_on(workload), Subject("add-on", workload, part=workload)
        if found is None or not _pending(schedule, facts):
            continue
        if not rules.downgrade:
            message = f"cannot be downgraded ({rules.source}), so a rollback keeps its new version."
            yield finding("A013", subject, message, "Back up its data before the run.", warn=True)
        if found.helm and found.helm.is_pending:
            remedy = "Wait for Helm to finish. If it was killed, run `helm rollback`."
            yield finding("A013", subject, f"has the Helm status {found.helm.status}.", remedy)
        if found.helm and found.helm.pins_image:
            message = (
                "has its image tag in its Helm values, so a new chart would run the old image."
            )
            remedy = "Remove the tag from the values, and apply them with `helm upgrade`."
            yield finding("A013", subject, message, remedy)
        if found.helm and found.helm.has_crds:
            message = "has CRDs in its chart's crds/ directory, which Helm does not upgrade."
            remedy = "Apply the new CRDs first if the vendor's upgrade guide requires it."
            yield finding("A013", subject, message, remedy, warn=True)
