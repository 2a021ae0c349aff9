"""A simulated add-on, with a rolling update that replaces one pod at a time."""

from dataclasses import dataclass, field
from math import ceil, inf

from msgspec.structs import replace

from pawl.core.model.facts.charts import RevertedEdit
from pawl.core.model.facts.images import version_of
from pawl.core.model.facts.workloads import AddOn, HelmRelease, Images, describe_rollout

SECONDS_PER_POD = 12.0
"""The time to replace one pod, as measured for kube-proxy in the lab."""


@dataclass
class SimAddOn:
    workload: str
    images: Images
    externally_managed: bool = False
    complete_at: float = 0.0
    """The time at which the current rollout completes."""
    broken: set[str] = field(default_factory=set)
    """The versions of the simulated add-on whose pods never become Ready."""
    unknown: set[str] = field(default_factory=set)
    """The versions of the simulated add-on for which the install command fails."""
    instances: int = 0
    helm: HelmRelease | None = None
    """The Helm release with its available charts. The first image determines the version of its
    latest revision, and `helm.version` is the deployed version while that one is unfinished."""
    chart_crds: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """The CRDs that each chart version needs, and that Helm does not install."""
    new_stored_versions: dict[str, dict[str, tuple[str, ...]]] = field(default_factory=dict)
    """The value of `ChartPreview.new_stored_versions` for each chart version that has one."""
    chart_diffs: dict[str, dict[str, tuple[str, ...]]] = field(default_factory=dict)
    """The diffs of the objects that each chart version changes."""
    edits: tuple[RevertedEdit, ...] = ()
    """The changes to the release's objects that Helm would revert."""
    crds: set[str] = field(default_factory=set)
    """The add-on's CRDs that exist in the cluster."""
    kube_versions: dict[str, str] = field(default_factory=dict)
    """The `kubeVersion` of each chart version that has one."""
    max_unavailable: int = 1
    """The number of dead nodes that stall a DaemonSet's rollout."""
    deleted: dict[str, float] = field(default_factory=dict)
    """The nodes whose pods pawl has deleted, and the time at which each new pod is available."""

    def old_nodes(self, now: float, nodes: list[str]) -> list[str]:
        """Return the nodes whose pods neither the controller nor pawl has begun to replace."""
        queue = [node for node in nodes if node not in self.deleted]
        return queue[len(queue) + 1 - self.observe(now, len(queue)).outdated :]

    def roll(self, images: Images, now: float, batches: int) -> bool:
        """Start a simulated rolling update of the add-on that replaces `batches` pods one after
        another. Returns False if the images are unchanged."""
        if images == self.images:
            return False
        self.images, self.deleted = images, {}
        broken = version_of(images[0][1]) in self.broken
        self.complete_at = inf if broken else now + SECONDS_PER_POD * self._pods(batches)
        return True

    def observe(self, now: float, nodes: int, dead: int = 0) -> AddOn:
        """Return the add-on's status in a cluster of `nodes` nodes, of which `dead` are off."""
        is_daemonset = self.workload.split("/")[1] == "DaemonSet"
        pods, dead = self._pods(nodes), dead if is_daemonset else 0
        outdated = ceil(min(pods, max(0.0, self.complete_at - now) / SECONDS_PER_POD))
        if self.complete_at and dead >= self.max_unavailable:
            outdated = pods - sum(at <= now for at in self.deleted.values())
        remaining = max(outdated, dead)
        unready = dead + (self.complete_at == inf)
        status = describe_rollout(self.workload, pods - outdated, pods, unready)
        return AddOn(
            workload=self.workload,
            images=self.images,
            rolling=status if remaining else "",
            externally_managed=self.externally_managed,
            unready=unready if is_daemonset else 0,
            outdated=outdated if is_daemonset else 0,
            instances=self.instances,
            helm=self.helm and self._observe_release(self.helm),
        )

    def _observe_release(self, helm: HelmRelease) -> HelmRelease:
        latest = version_of(self.images[0][1])
        if helm.status == "deployed":
            return replace(helm, version=latest, attempted="", charts=None)
        return replace(helm, version=helm.version or latest, attempted=latest, charts=None)

    def _pods(self, nodes: int) -> int:
        return nodes if self.workload.split("/")[1] == "DaemonSet" else 1
