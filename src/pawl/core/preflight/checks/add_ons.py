"""Checks that the add-ons in pawl.yaml can be upgraded and rolled back."""

from collections.abc import Iterator
from itertools import pairwise

from pawl.core.formats.chart_diffs import fields_of
from pawl.core.model.facts.add_ons import attempted_release, release_of
from pawl.core.model.facts.charts import ChartPreview
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.plural import abbreviate
from pawl.core.model.version import Minor, Version
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.rules.add_ons import Schedule, served_minors, unfinished_remedy


@check(Exempt.SYMPTOM)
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
                yield finding(
                    Code.ADD_ON_VERSION_UNKNOWN, subject, "is not in the cluster.", remedy
                )
        elif not release_of(installed):
            yield finding(
                Code.ADD_ON_VERSION_UNKNOWN,
                subject,
                "has an image tag that is not a version, so pawl could not roll it back.",
            )
        elif installed.rolling and not attempted_release(installed):  # PAWL-A013 reports that.
            yield finding(
                Code.ADD_ON_NOT_ROLLED_OUT,
                subject,
                f"is not rolled out ({installed.rolling.partition(': ')[2]}).",
                warn=not _pending(schedule, facts),
            )


def _pending(schedule: Schedule, facts: Facts) -> list[str]:
    running = release_of(facts.state.add_on(schedule.config.workload))
    return schedule.pending(running, "after", Minor.parse(facts.target.kubernetes))


@check(Exempt.NEW_VERSION)
def supported_path(facts: Facts) -> Iterator[Finding]:
    """Report the combinations of add-on and Kubernetes versions that the plan creates and that the
    vendor does not list."""
    for schedule in facts.add_on_schedules():
        known, workload = schedule.known, schedule.config.workload
        found, subject = facts.state.add_on(workload), Subject("add-on", workload, part=workload)
        if found is None or not release_of(found) or (found.helm and found.helm.charts is None):
            continue
        if facts.evidence and facts.evidence.add_on_matrix:  # A run lacks the user's `max_step`.
            yield from _skipped_versions(schedule, [release_of(found), *_pending(schedule, facts)])
        if not known.rows:
            if (
                found.helm
                and not schedule.config.version
                and not known.row(Version.parse(found.helm.version))
            ):
                message = "has no compatibility data, so the plan does not upgrade it."
                yield finding(Code.NO_ADD_ON_PATH, subject, message, warn=True)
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
                Code.NO_ADD_ON_PATH,
                subject,
                f"has no known supported upgrade path. The plan runs {known.name} "
                f"{abbreviate(gaps)}, which the compatibility data does not list.",
                f"{remedy}, choose an earlier Kubernetes version, or test these versions first.",
                warn=True,
            )


def _skipped_versions(schedule: Schedule, versions: list[str]) -> Iterator[Finding]:
    """Report an install command that skips a minor version without the vendor's permission. The
    planner enforces the documented limits, and chooses the versions of a Helm release itself."""
    rules, workload = schedule.known.upgrades, schedule.config.workload
    if schedule.config.release or rules.max_step is not None:
        return
    for old, new in pairwise(map(Version.parse, versions)):
        if skipped := rules.skipped(old, new):
            yield finding(
                Code.NO_ADD_ON_PATH,
                Subject("add-on", workload, part=workload),
                f"would skip {abbreviate([str(minor) for minor in skipped])} in its upgrade from "
                f"{old} to {new}, and pawl does not know whether the vendor supports that.",
                f"Upgrade it to {skipped[0]} first, or list each release in its `versions`.",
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


@check(Exempt.LATER_ROLLBACK)
def prepared(facts: Facts) -> Iterator[Finding]:
    """Report the parts of an add-on's upgrade or rollback that pawl cannot perform."""
    for schedule in facts.add_on_schedules():
        workload, rules = schedule.config.workload, schedule.known.upgrades
        found, subject = facts.state.add_on(workload), Subject("add-on", workload, part=workload)
        if found and (helm := found.helm) and helm.status != "deployed":
            message = (
                f"has an unfinished Helm revision for version {helm.attempted}, with the "
                f"status {helm.status}."
            )
            revision = helm.revision if rules.downgrade or helm.attempted == helm.version else 0
            remedy = unfinished_remedy(
                schedule.config.release, revision, is_pending=helm.is_pending
            )
            yield finding(Code.ADD_ON_UNPREPARED, subject, message, remedy)
        if found is None or not _pending(schedule, facts):
            continue
        if not rules.downgrade:
            message = f"cannot be downgraded ({rules.source}), so a rollback keeps its new version."
            yield finding(Code.ADD_ON_UNPREPARED, subject, message, warn=True)
        for version, preview in schedule.previews.items() if rules.downgrade else ():
            if stored := preview.new_stored_versions:
                names = abbreviate([f"{crd} ({', '.join(stored[crd])})" for crd in stored])
                message = (
                    f"cannot be downgraded from {version}, so a rollback keeps that version. An "
                    f"earlier chart lacks the new storage version of {names}."
                )
                yield finding(Code.ADD_ON_UNPREPARED, subject, message, warn=True)
        if found.helm and found.helm.pins_image:
            message = (
                "has its image tag in its Helm values, so a new chart would run the old image."
            )
            remedy = "Remove the tag from the values, and apply them with `helm upgrade`."
            yield finding(Code.ADD_ON_UNPREPARED, subject, message, remedy)


@check(Exempt.NEW_VERSION)
def rendered_charts(facts: Facts) -> Iterator[Finding]:
    """Report the problems that pawl found when it rendered the planned charts."""
    previews = facts.evidence.charts if facts.evidence else {}
    for (workload, _), preview in previews.items():
        yield from chart_findings(workload, preview)


def chart_findings(workload: str, preview: ChartPreview) -> Iterator[Finding]:
    """Report the problems of one rendered chart, in an upgrade or a rollback."""
    subject, chart = Subject("add-on", workload, part=workload), preview.chart
    verb = "rolled back" if chart.is_rollback else "upgraded"
    failure = f"cannot be {verb} to chart {chart.version} on Kubernetes {chart.kubernetes}"
    if preview.error:
        remedy = (
            "Fix the cause, for example by changing the values with `helm upgrade` and the "
            "current chart. If no values suit both charts, install that chart yourself."
        )
        yield finding(Code.HELM_WOULD_FAIL, subject, f"{failure}: {preview.error}.", remedy)
    if preview.missing_apis:
        apis = abbreviate(sorted(preview.missing_apis), 5)
        remedy = "Install the missing CRDs, or disable these objects in the release's values."
        yield finding(
            Code.HELM_WOULD_FAIL,
            subject,
            f"{failure}: the cluster will not serve {apis}.",
            remedy,
        )
    if preview.removed_values:
        keys = ", ".join(preview.removed_values)
        message = f"sets values that chart {chart.version} no longer has: {keys}."
        remedy = "Add their replacements from the vendor's upgrade notes to the release's values."
        yield finding(Code.CHART_VALUE_REMOVED, subject, message, remedy, warn=chart.is_rollback)
    yield from _edit_findings(subject, preview)
    yield from _crd_findings(subject, preview)


def _edit_findings(subject: Subject, preview: ChartPreview) -> Iterator[Finding]:
    """Report the edits that Helm would revert. A controller repeats its own, and a rollback is
    meant to revert the attempts to fix the new version."""
    for is_manual in (True, False):
        edits = [
            f"{edit.subject} ({abbreviate(fields_of(edit.diff), 5)})"
            for edit in preview.reverted_edits
            if edit.is_manual == is_manual
        ]
        if edits:
            message = (
                f"was changed {'with kubectl' if is_manual else 'outside Helm'}, and chart "
                f"{preview.chart.version} would overwrite {abbreviate(edits, 10)}."
            )
            warn = preview.chart.is_rollback or not is_manual
            yield finding(Code.HELM_REVERTS_EDIT, subject, message, warn=warn)


def _crd_findings(subject: Subject, preview: ChartPreview) -> Iterator[Finding]:
    chart = f"chart {preview.chart.version}"
    for versions in dict.fromkeys(preview.lost_versions.values()):
        names = [name for name, lost in preview.lost_versions.items() if lost == versions]
        yield finding(
            Code.CRD_NOT_UPDATED,
            subject,
            f"may have objects stored as {', '.join(versions)}, which {chart} removes from these "
            f"CRDs: {', '.join(names)}.",
        )
    for name, fields in preview.pruned.items():
        message = f"would lose data, because the CRD {name} of {chart} deletes {fields}."
        remedy = (
            "Migrate or remove these fields as the vendor describes. If the vendor has made them "
            "obsolete, save the objects and install that chart and its CRDs yourself."
        )
        yield finding(Code.CRD_NOT_UPDATED, subject, message, remedy)
    for reason in dict.fromkeys(preview.skipped_crds.values()):
        names = [name for name, why in preview.skipped_crds.items() if why == reason]
        message = f"keeps the cluster's CRD for {abbreviate(names, 5)}, because {reason}."
        remedy = f"Check that {chart} works with it, or update it yourself."
        yield finding(Code.CRD_NOT_UPDATED, subject, message, remedy, warn=True)
