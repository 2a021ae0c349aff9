"""Types for fleet.yaml, which configures upgrades of many clusters and their shared web UI."""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import Annotated

from msgspec import Meta, field
from msgspec.structs import asdict, replace

from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.model.settings.schedule import Freeze, Schedule, Window
from pawl.core.model.settings.section import Duration, Section
from pawl.core.model.settings.web_ui import WebUiConfig


class Wave(Section, frozen=True, kw_only=True):
    """A group of clusters that are upgraded together. A wave starts after the previous wave has
    completed and soaked with no problems in its reports, health checks or probe results."""

    name: str
    """Name of the wave, such as dev, staging or prod."""
    clusters: tuple[str, ...]
    """Cluster names or glob patterns, such as `prod-*`. A cluster belongs to the first wave that
    matches it."""
    max_concurrent: Annotated[int, Meta(ge=1)] = 1
    """Maximum number of clusters that are upgraded concurrently."""
    canaries: Annotated[int, Meta(ge=0)] = 0
    """Maximum number of canary clusters to upgrade before the rest of the wave. pawl picks the
    clusters that together give the widest coverage."""
    soak: Annotated[Duration, Meta(ge=0)] = 0.0
    """Time to monitor this wave before the next wave starts."""
    max_failures: Annotated[int, Meta(ge=0)] = 0
    """Number of failed clusters that the wave tolerates."""
    after: str = ""
    """Name of the wave that must complete first. Defaults to the previous wave in the list."""
    approve: tuple[str, ...] = ()
    """Groups from `web_ui.approve` that may approve this wave's plans. If empty, all of those
    groups may."""

    def has(self, cluster: str) -> bool:
        """Return whether a cluster belongs to this upgrade wave, by matching it against the wave's
        cluster names and glob patterns."""
        return any(fnmatchcase(cluster, pattern) for pattern in self.clusters)


class Skip(Section, frozen=True, kw_only=True):
    """A cluster that is excluded from the waves. No run starts on it, and no wave waits for it."""

    cluster: str
    """Name of the cluster to skip."""
    reason: str
    """Reason for skipping the cluster, shown by `pawl fleet status` and in the web UI."""


class FleetPolicy(PolicyConfig, frozen=True, kw_only=True):
    """A cluster's policy from pawl.yaml, combined with the maintenance windows of its fleet."""

    outer: tuple[Window, ...] = ()

    @property
    def schedule(self) -> Schedule:
        """Return the cluster's and the fleet's maintenance windows, with all change freezes."""
        return Schedule(windows=self.window, outer=self.outer, freezes=self.freeze)


class Fleet(Section, frozen=True, kw_only=True):
    """The top level of fleet.yaml."""

    clusters: tuple[str, ...]
    """Paths or glob patterns of the cluster configuration files, relative to fleet.yaml, such as
    `clusters/*/pawl.yaml`."""
    waves: tuple[Wave, ...] = ()
    """The waves, in upgrade order."""
    window: tuple[Window, ...] = ()
    """Maintenance windows for all clusters, in the format of `policy.window`. A cluster with its
    own windows is changed only while both a fleet window and a cluster window are open."""
    freeze: tuple[Freeze, ...] = ()
    """Change freezes for all clusters, in the format of `policy.freeze`."""
    skip: tuple[Skip, ...] = ()
    """Clusters to exclude from upgrades for now. Remove an entry to include the cluster again. A
    run that has already started on a skipped cluster continues."""
    web_ui: WebUiConfig = field(default_factory=WebUiConfig)

    def wave_of(self, cluster: str) -> Wave | None:
        """Return the first upgrade wave whose names or patterns match the cluster, or None."""
        return next((w for w in self.waves if w.has(cluster)), None)

    def skip_reason(self, cluster: str) -> str:
        """Return the reason why the cluster is skipped, or "" if it is not."""
        reasons = (s.reason for s in self.skip if s.cluster == cluster)
        return next((f"fleet.yaml skips it: {reason}" for reason in reasons), "")

    def effective_policy(self, policy: PolicyConfig) -> PolicyConfig:
        """Return a cluster's policy with the fleet's windows and freezes applied.

        If the fleet has waves, plan approval is always required: waves start runs automatically,
        and some plans are created only for review.
        """
        zone = self.window[0].zone if self.window else ""
        freezes = (*policy.freeze, *(replace(f, zone=f.zone or zone) for f in self.freeze))
        approvals = dict.fromkeys((*(["plan"] if self.waves else []), *policy.approvals))
        fields = asdict(policy) | {"freeze": freezes, "approvals": tuple(approvals)}
        return FleetPolicy(**fields, outer=self.window)
