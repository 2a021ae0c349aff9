"""Actions that upgrade add-ons: kubeadm's kube-proxy and CoreDNS, and those in pawl.yaml."""

from collections import Counter
from typing import Annotated, Literal

from msgspec import UNSET, Meta, UnsetType, field
from msgspec.structs import replace

from pawl.core.model.actions.action import Action, host_components
from pawl.core.model.binaries import HostComponent
from pawl.core.model.facts import add_ons
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.workloads import AddOn, Images
from pawl.core.model.names import Name, OptionalName, OptionalVersion, VersionText, WorkloadName
from pawl.core.model.version import Version

SECONDS_PER_POD = 12.0
"""The time to replace one pod: kube-proxy's minReadySeconds plus its startup."""
ProxyLimits = dict[str, Annotated[int, Meta(ge=2)]] | UnsetType
"""The number of kube-proxy pods that are replaced at once, for each pool that allows several."""


def _rollout_seconds(workload: str, state: ClusterState, limits: ProxyLimits = UNSET) -> float:
    """Estimate the seconds of a rolling update. A DaemonSet is updated one node at a time, except
    in the pools in `limits`, whose batches double after a canary."""
    found = state.add_on(workload)
    names = found.workloads if found else (workload,)
    sizes = Counter(map(state.pool_of, state.nodes))
    batches = [sizes.pop(pool, 0) // n + n.bit_length() for pool, n in (limits or {}).items()]
    rounds = sizes.total() + max(batches, default=0)
    return SECONDS_PER_POD * (rounds if any("/DaemonSet/" in n for n in names) else 1)


class UpgradeAddOns(Action, frozen=True, kw_only=True, tag="upgrade-add-ons"):
    """Upgrade kube-proxy and CoreDNS with the target version of kubeadm, and wait for their
    rollouts.

    kubeadm runs on the control plane `host` or, if that is "", on the runner. `old` maps each
    workload that it updates to the workload's previous images.
    """

    SECONDS = 3.0

    host: OptionalName
    target: VersionText
    old: dict[WorkloadName, Images]
    limits: ProxyLimits = UNSET

    @property
    def affected_hosts(self) -> tuple[str, ...]:
        """Return the hosts that this step affects, which is an empty tuple. The step mostly waits
        for add-on rollouts, so other steps may upload binaries to any host at the same time."""
        return ()

    def after(self, state: ClusterState) -> ClusterState:
        """Predict the cluster state after the add-on upgrade, with kube-proxy at the target
        version. The CoreDNS images are left empty, because kubeadm chooses the CoreDNS version."""
        for workload, old in self.old.items():
            new = add_ons.at_release(old, self.target) if workload == add_ons.KUBE_PROXY else ()
            new = add_ons.as_kubeadm_names(new, self.target)
            state = add_ons.with_add_on(state, AddOn(workload=workload, images=new))
        return state

    def installs(self, state: ClusterState) -> tuple[HostComponent, ...]:
        """Return the kubelet's release, which contains kubeadm."""
        return host_components(self.host, self.target, "kubelet") if self.host else ()

    @property
    def changed_add_ons(self) -> tuple[str, ...]:
        return tuple(self.old)

    def rollout_seconds(self, state: ClusterState) -> float:
        """Estimate the rollout's seconds. All control plane nodes get kube-proxy at once."""
        if add_ons.KUBE_PROXY not in self.old:
            return SECONDS_PER_POD
        saved = len(state.nodes) - len(add_ons.workers(state)) - 1
        return _rollout_seconds(add_ons.KUBE_PROXY, state, self.limits) - saved * SECONDS_PER_POD


class SetAddOnImages(Action, frozen=True, kw_only=True, tag="set-add-on-images"):
    """Restore the previous images of a kubeadm add-on, and wait for its rollout.

    The old kubeadm cannot do this, because it rejects a cluster that is newer than itself.
    """

    SECONDS = 1.0
    MUST_PERSIST = True

    workload: WorkloadName
    images: Images
    limits: ProxyLimits = UNSET

    def is_complete(self, state: ClusterState) -> bool | None:
        """Return None during the rollout, which never ends if a skipped node is not Ready."""
        found = state.add_on(self.workload)
        if found is None or (found.images == self.images and found.rolling):
            return None
        return found.images == self.images

    def after(self, state: ClusterState) -> ClusterState:
        return add_ons.with_add_on(state, AddOn(workload=self.workload, images=self.images))

    @property
    def changed_add_ons(self) -> tuple[str, ...]:
        return (self.workload,)

    def rollout_seconds(self, state: ClusterState) -> float:
        return _rollout_seconds(self.workload, state, self.limits)


class ApplyCrds(Action, frozen=True, kw_only=True, tag="apply-crds"):
    """Create or update the CRDs `names` from version `chart` of a Helm release's chart, before the
    release is upgraded. The other fields are those of `InstallAddOn`."""

    SECONDS = 10.0

    workload: WorkloadName
    old: VersionText
    new: VersionText
    install: tuple[str, ...]
    chart: VersionText
    names: tuple[Name, ...]

    @property
    def can_cause_regression(self) -> bool:
        """Return False, because no pod restarts, and no rollback reverts this step."""
        return False


class InstallAddOn(Action, frozen=True, kw_only=True, tag="install-add-on"):
    """Run an add-on's install command to change the add-on from version `old` to version `new`, and
    wait for its rollout.

    `install` is the approved command from pawl.yaml, with the placeholder `{version}`. `later`
    lists the versions that later steps of the plan install. `instances` is `AddOn.instances` at
    planning time. `hop` is the Kubernetes minor version that `when` refers to, if any. For a Helm
    release, `charts` maps `old` and `new` to chart versions.
    """

    SECONDS = 10.0
    MUST_PERSIST = True

    workload: WorkloadName
    old: VersionText
    new: VersionText
    install: tuple[str, ...]
    when: Literal["before", "after"]
    later: tuple[VersionText, ...] = ()
    instances: int = 0
    hop: OptionalVersion = ""
    charts: dict[VersionText, VersionText] = field(default_factory=dict)
    is_irreversible: bool = False

    def describe_chart(self) -> str:
        """Name the chart version that installs `new`."""
        chart = self.charts.get(self.new)
        return f"chart version {chart}" if chart else f"the chart for version {self.new}"

    def is_applied(self, state: ClusterState) -> bool:
        """Return whether the add-on runs the version of this step or of a later step."""
        return add_ons.release_of(state.add_on(self.workload)) in (self.new, *self.later)

    @property
    def is_rollback(self) -> bool:
        return Version.parse(self.new) < Version.parse(self.old)

    def is_complete(self, state: ClusterState) -> bool | None:
        """Return whether the add-on installation is complete: False if the add-on runs a version
        other than the new one, and otherwise None, which means unknown.

        Only the journal shows whether the command has also updated the add-on's other objects.
        """
        running = add_ons.release_of(state.add_on(self.workload))
        return False if running and not self.is_applied(state) else None

    def after(self, state: ClusterState) -> ClusterState:
        found = state.add_on(self.workload)
        if found is None:
            return state
        if found.helm:
            helm = replace(found.helm, version=self.new, status="deployed", attempted="")
            return add_ons.with_add_on(state, replace(found, helm=helm, rolling=""))
        new = add_ons.at_release(found.images, self.new)
        return add_ons.with_add_on(state, replace(found, images=new, rolling=""))

    @property
    def changed_add_ons(self) -> tuple[str, ...]:
        return (self.workload,)

    def rollout_seconds(self, state: ClusterState) -> float:
        return _rollout_seconds(self.workload, state)
