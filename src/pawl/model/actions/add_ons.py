"""Add-ons of the whole cluster: kubeadm's kube-proxy and CoreDNS, and those of pawl.yaml."""

from __future__ import annotations

from typing import Literal

from msgspec.structs import replace

from pawl.model.actions.action import Action
from pawl.model.facts import add_ons
from pawl.model.facts.cluster import AddOn, ClusterState, Images
from pawl.model.names import Name, VersionText, WorkloadName
from pawl.model.version import Version

EACH_NODE = 12.0
"""Seconds for a DaemonSet's pod: kube-proxy's minReadySeconds (guard.sh, kubeadm), and its
start."""


def _rolls(workload: str, state: ClusterState) -> float:
    """Return the seconds of a rolling update; a DaemonSet's takes one node after the other."""
    return EACH_NODE * (len(state.nodes) if workload.split("/")[1] == "DaemonSet" else 1)


class UpgradeAddOns(Action, frozen=True, kw_only=True, tag="upgrade-add-ons"):
    """Have kubeadm of `target`, on one control plane, write kube-proxy and CoreDNS of that release.
    Their own controllers then replace the pods, and that is waited for. `old`: the workloads that
    it writes, each with the images that it has until then."""

    SECONDS = 3.0

    host: Name
    target: VersionText
    old: dict[WorkloadName, Images]

    @property
    def touches(self) -> tuple[str, ...]:
        """Return (): it mostly waits for the cluster, and binaries may be laid meanwhile."""
        return ()

    def after(self, state: ClusterState) -> ClusterState:
        """Return the facts with kube-proxy at `target`, and CoreDNS without images: kubeadm alone
        knows its release."""
        for workload, old in self.old.items():
            new = add_ons.at_release(old, self.target) if workload == add_ons.KUBE_PROXY else ()
            state = add_ons.replaced(state, AddOn(workload=workload, images=new))
        return state

    def changed(self, state: ClusterState) -> dict[str, Images]:
        """Return those of `old` that have other images now."""
        now = {a.workload: a.images for a in state.add_ons}
        return {w: was for w, was in self.old.items() if now.get(w, was) != was}

    def rolls(self, state: ClusterState) -> float:
        """Return how long kube-proxy's pods take: of all control planes at once, then of one node
        after the other."""
        others = len(add_ons.workers(state))
        return EACH_NODE * (1 + (others if add_ons.KUBE_PROXY in self.old else 0))


class SetAddOnImages(Action, frozen=True, kw_only=True, tag="set-add-on-images"):
    """Give an add-on of kubeadm the images that it had, and wait for its rolling update. The old
    kubeadm cannot do that: it refuses a cluster that is newer than itself."""

    SECONDS = 1.0
    LASTS = True

    workload: WorkloadName
    images: Images

    def reached(self, state: ClusterState) -> bool | None:
        found = state.add_on(self.workload)
        return found.images == self.images and not found.rolling if found else None

    def after(self, state: ClusterState) -> ClusterState:
        return add_ons.replaced(state, AddOn(workload=self.workload, images=self.images))

    def rolls(self, state: ClusterState) -> float:
        return _rolls(self.workload, state)


class InstallAddOn(Action, frozen=True, kw_only=True, tag="install-add-on"):
    """Run the command of pawl.yaml that takes an add-on from the release `old` to `new`, and wait
    for its rolling update. `install` is that command as it was approved, with `{version}`."""

    SECONDS = 10.0
    LASTS = True

    workload: WorkloadName
    old: VersionText
    new: VersionText
    install: tuple[str, ...]
    when: Literal["before", "after"]

    @property
    def goes_back(self) -> bool:
        return Version.parse(self.new) < Version.parse(self.old)

    def reached(self, state: ClusterState) -> bool | None:
        """Return False while another release runs, else None: whether the command has written its
        other objects too, the journal alone knows."""
        runs = add_ons.release_of(state.add_on(self.workload))
        return False if runs and runs != self.new else None

    def after(self, state: ClusterState) -> ClusterState:
        found = state.add_on(self.workload)
        if found is None:
            return state
        new = add_ons.at_release(found.images, self.new)
        return add_ons.replaced(state, replace(found, images=new, rolling=""))

    def rolls(self, state: ClusterState) -> float:
        return _rolls(self.workload, state)
