"""List the chart versions for the upgrades of Helm releases, and check the chosen ones."""

from collections.abc import Sequence
from contextlib import suppress

from msgspec.structs import replace

from pawl.check.inventory.constraint import Constraint
from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.model.actions import InstallAddOn
from pawl.core.model.errors import Refused, StepFailed
from pawl.core.model.facts.add_ons import name_of, with_add_on
from pawl.core.model.facts.charts import ChartPreview, PlannedChart
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.plan import Plan, SkippedCheck
from pawl.core.model.version import Minor, Version
from pawl.core.release_data.add_on_path import Install
from pawl.core.release_data.store import ReleaseData
from pawl.core.rules.add_ons import Schedule

_MINORS = tuple(Minor(1, minor) for minor in range(24, 60))
"""The Kubernetes versions for which a chart's `kubeVersion` is evaluated in advance."""


async def with_charts(
    cluster: ClusterPorts, state: ClusterState, as_of: Plan | None
) -> ClusterState:
    """Return the cluster state with the available charts of each Helm release in pawl.yaml.

    `as_of` is a stored plan that is being verified. If it upgrades a release, only its charts are
    considered, so that a chart that was published later does not invalidate it.

    Raises:
        Refused: Helm could not list the versions of a chart.
    """
    steps = as_of.steps if as_of else ()
    installs = [s.action for s in steps if isinstance(s.action, InstallAddOn)]
    for add_on in cluster.config.add_ons:
        found = state.add_on(add_on.workload)
        if found is None or found.helm is None or not found.helm.version:
            continue
        try:
            listed = await cluster.add_ons.charts(add_on, found.helm.version)
        except StepFailed as error:
            raise Refused(
                [f"{Code.INVALID_TARGET} Cannot list the versions of {add_on.chart}: {error}"]
            ) from error
        planned = {c for a in installs if a.workload == add_on.workload for c in a.charts.items()}
        charts = dict(chart for chart in listed if not planned or chart in planned)
        helm = replace(found.helm, charts=charts)
        # Each query downloads a chart, so only the newest patch of each line is queried.
        running, goal = (
            Version.parse(helm.version),
            add_on.version and Version.parse(add_on.version),
        )
        newer = (v for v in charts if running < Version.parse(v) <= (goal or Version.parse(v)))
        for version in {Minor.parse(v): v for v in sorted(newer, key=Version.parse)}.values():
            with suppress(
                StepFailed
            ):  # `planned_chart_findings` fails if the plan needs the chart.
                fields = await cluster.add_ons.chart_metadata(add_on, charts[version])
                pairs = ((version, str(m)) for m in _MINORS if _excludes(fields, m))
                helm = replace(helm, excluded=(*helm.excluded, *pairs))
        state = with_add_on(state, replace(found, helm=helm))
    return state


def _excludes(chart: dict[str, str], minor: Minor) -> bool:
    """Return whether a chart's `kubeVersion` excludes a Kubernetes minor version."""
    with suppress(ValueError):  # Without a valid constraint, the step's dry run decides.
        required = Constraint(chart.get("kubeVersion", ""))
        return not any(required.admits(Version.parse(f"{minor}.{p}")) for p in (0, 99))
    return False


async def planned_chart_findings(
    cluster: ClusterPorts, state: ClusterState, upgrades: Sequence[Schedule], start: Minor
) -> list[Finding]:
    """Return a blocker for each planned chart whose `kubeVersion` excludes the Kubernetes version
    at its installation. `start` is the version before the first hop.

    Raises:
        StepFailed: Helm could not download a chart.
    """
    found = []
    for upgrade in upgrades:
        add_on, installed = upgrade.config, state.add_on(upgrade.config.workload)
        charts = (installed.helm.charts if installed and installed.helm else None) or {}
        for install in (i for i in upgrade.installs if i.version in charts):
            version, minor = install.version, _minor_at(install, start)
            fields = await cluster.add_ons.chart_metadata(add_on, charts[version])
            if _excludes(fields, minor):
                message = (
                    f"would get chart {charts[version]} on Kubernetes {minor}, but that chart "
                    f"requires kubeVersion {fields['kubeVersion']!r}."
                )
                remedy = "Set another `version` for it, or upgrade it in a separate plan."
                found.append(
                    finding(
                        Code.CHART_EXCLUDES,
                        Subject.of("Helm release", add_on.release),
                        message,
                        remedy,
                    )
                )
    return found


def _minor_at(install: Install, start: Minor) -> Minor:
    """Return the Kubernetes minor version during an installation."""
    return max(start, install.minor if install.when == "after" else install.minor + -1)


async def preview_charts(
    cluster: ClusterPorts,
    upgrades: Sequence[Schedule],
    start: Minor,
    releases: Sequence[str],
    release_data: ReleaseData,
) -> tuple[dict[tuple[str, str], ChartPreview], list[SkippedCheck]]:
    """Render every planned chart for the Kubernetes version at its installation.

    Args:
        start: The minor version before the first hop.
        releases: The releases of the API servers, from the current ones to the target.

    Returns:
        The value of `PlanEvidence.charts`, and the releases that cannot be rendered.
    """
    by_minor = {Minor.parse(release): release for release in reversed(releases)}
    found, skipped = [], []
    for upgrade in upgrades:
        add_on, helm = upgrade.config, upgrade.installed and upgrade.installed.helm
        if not helm or not helm.charts or helm.is_pending or helm.chart != name_of(add_on.chart):
            continue  # The planner or PAWL-A013 reports these.
        installs = [install for install in upgrade.installs if install.version in helm.charts]
        if installs and helm.owner:
            name = f"values and CRDs of Helm release {add_on.release}"
            skipped.append(SkippedCheck(name=name, why=f"{helm.owner} renders its chart"))
        elif installs:
            charts = []
            for install in installs:
                minor = _minor_at(install, start)
                chart = PlannedChart(
                    version=helm.charts[install.version],
                    kubernetes=by_minor.get(minor, f"{minor}.0"),
                )
                charts.append(with_api_changes(chart, start, release_data))
            rendered = await cluster.add_ons.preview(add_on, charts)
            pairs = list(zip(installs, rendered, strict=True))
            known = upgrade.with_previews({(add_on.workload, i.version): p for i, p in pairs})
            found += [(known, *pair) for pair in pairs]
    # A vendor can ship its CRDs in a separate chart. This is the order of the plan's steps.
    found.sort(key=lambda f: (f[1].minor, f[1].when == "after", f[0].goes_last))
    previews, provided = {}, set[str]()
    for upgrade, install, preview in found:
        missing = preview.missing_apis - provided
        previews[upgrade.config.workload, install.version] = replace(preview, missing_apis=missing)
        provided |= preview.provided_apis
    return previews, skipped


def with_api_changes(chart: PlannedChart, start: Minor, release_data: ReleaseData) -> PlannedChart:
    """Return a chart with the built-in APIs that differ from those of the minor version `start`."""
    is_downgrade = Minor.parse(chart.kubernetes) < start
    start, end = sorted((start, Minor.parse(chart.kubernetes)))
    added, removed = set(), set()
    for api in release_data.apis if start < end else ():
        name, since = f"{api.api_version}/{api.kind}", api.served_from or api.introduced
        if api.removed and start < Minor.parse(api.removed) <= end:
            removed.add(name)
        elif api.default_served and since and start < Minor.parse(since) <= end:
            added.add(name)
    if is_downgrade:
        added, removed = removed, added
    return replace(chart, added_apis=frozenset(added), removed_apis=frozenset(removed))
