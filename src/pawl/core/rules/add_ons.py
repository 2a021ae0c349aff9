"""Selects the add-ons in pawl.yaml that a plan upgrades, and schedules their versions."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from pawl.core.model.commands import suggestion
from pawl.core.model.facts.add_ons import name_of, workloads_of
from pawl.core.model.facts.charts import ChartPreview
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.workloads import AddOn, HelmRelease
from pawl.core.model.plan import Target
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Minor, Version, has_reached
from pawl.core.release_data.add_on_matrix import Addon, identify, shipped
from pawl.core.release_data.add_on_path import Install, When, find_path
from pawl.core.rules import skew


def add_ons_in_scope(target: Target, config: Config) -> list[AddOnConfig]:
    """Return the add-ons in pawl.yaml that are part of the requested upgrade.

    Add-ons with `when: before` or `versions` are included if the control plane is upgraded. The
    others are included if the nodes of all pools are upgraded.
    """

    def in_scope(add_on: AddOnConfig) -> bool:
        part = "control-plane" if add_on.when == "before" or add_on.versions else "nodes"
        included = not target.only or part in target.only
        return bool(target.kubernetes) and included and not (part == "nodes" and target.selection)

    return [add_on for add_on in config.add_ons if in_scope(add_on)]


@dataclass(frozen=True, slots=True)
class Schedule:
    """The versions of one add-on in pawl.yaml, and when each is due.

    Attributes:
        known: The add-on's entry in the compatibility matrix.
        workloads: The workloads that the installations change.
        installed: The add-on before the plan, if it exists.
        previews: The rendered chart of each version, as far as it is known.
    """

    config: AddOnConfig
    known: Addon
    workloads: Collection[str]
    installs: Sequence[Install]
    installed: AddOn | None = None
    previews: Mapping[str, ChartPreview] = field(default_factory=dict)

    def with_previews(self, charts: Mapping[tuple[str, str], ChartPreview]) -> Schedule:
        """Return the schedule with its part of `PlanEvidence.charts`."""
        own = {v: chart for (name, v), chart in charts.items() if name == self.config.workload}
        return replace(self, previews=own)

    def is_irreversible(self, version: str) -> bool:
        """Return whether no rollback can revert the upgrade to a version."""
        preview = self.previews.get(version)
        return not self.known.upgrades.downgrade or bool(preview and preview.new_stored_versions)

    @property
    def goes_last(self) -> bool:
        """Whether the add-on follows the reversible ones that are due at the same time. A release
        without workloads keeps its position, because the next one may need its CRDs."""
        helm = self.installed.helm if self.installed else None
        if helm and helm.workloads and any(map(self.is_irreversible, self.previews)):
            return True
        return not self.known.upgrades.downgrade

    def pending(self, running: str, when: When, minor: Minor) -> list[str]:
        """Return the versions newer than `running` that are due by the time just before or just
        after the control plane's upgrade to `minor`, in order."""
        now = (minor, when == "after")
        due = dict.fromkeys(i.version for i in self.installs if (i.minor, i.when == "after") <= now)
        return [version for version in due if has_reached(running, "", version) is False]


def served_minors(state: ClusterState, target: Target) -> list[Minor]:
    """Return the Kubernetes minor versions from the one that is served now through the target."""
    end, span = Minor.parse(target.kubernetes), skew.api_range(state)
    start = min(span[0], end) if span else end
    return [Minor(end.major, n) for n in range(start.minor, end.minor)] + [end]


def schedules(
    state: ClusterState, target: Target, config: Config, matrix: Sequence[Addon] = ()
) -> Iterator[Schedule]:
    """Yield the schedule of each add-on in the upgrade. `matrix` defaults to the built-in one."""
    for add_on in add_ons_in_scope(target, config):
        found, minors = state.add_on(add_on.workload), served_minors(state, target)
        known = (found and identify(matrix or shipped(), found)) or Addon(
            name=name_of(add_on.workload), description="", images=()
        )
        if add_on.release:
            installs = _helm_installs(add_on, found.helm if found else None, known, minors)
        elif add_on.version:
            minor = minors[0 if add_on.when == "before" else -1]
            installs = [Install(add_on.target_version, add_on.when, minor)]
        else:
            entries = sorted((Minor.parse(key), value) for key, value in add_on.versions.items())
            installs = [Install(v.removeprefix("v"), add_on.when, minor) for minor, v in entries]
        yield Schedule(add_on, known, workloads_of([add_on], state), installs, found)


def _helm_installs(
    add_on: AddOnConfig, helm: HelmRelease | None, known: Addon, minors: list[Minor]
) -> list[Install]:
    if helm is None or helm.charts is None or not helm.version:
        return []
    running = Version.parse(helm.version)
    goal = Version.parse(add_on.version) if add_on.version else None
    if goal and goal <= running:
        return []
    path = find_path(known, running, minors, map(Version.parse, helm.charts), goal, helm.excluded)
    # The planner refuses a direct upgrade to an unreachable goal, and names the missing versions.
    return [Install(str(goal), "before", minors[0])] if path is None else path


def unfinished_remedy(release: str, revision: int, *, is_pending: bool) -> str:
    """Describe how to end a failed or pending Helm operation. `revision` is the one to return to,
    or 0 if the operation must be completed instead."""
    namespace, name = release.split("/")
    start = "If Helm is no longer running," if is_pending else "Fix the cause, and"
    warning = "Do not run `helm rollback`, which could delete data."
    if revision:
        return suggestion(t"{start} run `helm rollback -n {namespace} {name} {revision}`.")
    if not is_pending:
        return f"{start} repeat the `helm upgrade`. {warning}"
    pending = "status in (pending-install,pending-upgrade,pending-rollback)"
    selector = f"owner=helm,name={name},{pending}"
    return suggestion(
        t"{start} delete the pending revision with `kubectl -n {namespace} delete "
        t"secret,configmap -l {selector}`, and repeat the Helm "
        t"command. {warning}"
    )
