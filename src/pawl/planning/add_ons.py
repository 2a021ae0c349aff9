"""The add-ons' part of a plan: kubeadm's after the last API server, those of pawl.yaml before all
else or after the last node; and their ways back."""

from __future__ import annotations

import shlex
from collections.abc import Collection
from typing import Literal

from msgspec.structs import replace

from pawl.model.actions import InstallAddOn, SetAddOnImages, Soak, UpgradeAddOns
from pawl.model.facts.add_ons import KUBE_PROXY, OF_KUBEADM, name_of, release_of, workers
from pawl.model.settings.add_ons import with_version
from pawl.model.version import Version
from pawl.planning.draft import Draft
from pawl.rules import coredns
from pawl.rules.add_ons import behind, going_along

_ROLLING = "Its pods are replaced on all nodes, by its own rolling update."


def plan_kubeadms(draft: Draft, target: Version, *, nodes_change: bool) -> None:
    """Add the step in which kubeadm writes its add-ons: where nodes go to `target`, or kube-proxy
    is older. That asks the API through the load balancer, so it waits for the last API server."""
    own = {a.workload for a in draft.config.add_ons}
    earlier = [s.action.old for s in draft.steps if isinstance(s.action, UpgradeAddOns)]
    old = {
        a.workload: a.images or earlier[0][a.workload]  # what an earlier hop writes is not known
        for a in draft.state.add_ons
        if a.workload in OF_KUBEADM and a.workload not in own and not a.kept_by_others
    }
    if coredns.migration_obstacle(draft.state, target.minor_line):
        old.pop(coredns.WORKLOAD, None)
    proxy = release_of(draft.state.add_on(KUBE_PROXY)) if KUBE_PROXY in old else ""
    if old and (nodes_change or (proxy and Version.parse(proxy) < target)):
        host = min(a.host for a in draft.state.api_servers)
        draft.add(
            f"add-ons/{target}/kubeadm",
            UpgradeAddOns(host=host, target=str(target), old=old),
            why=f"Has kubeadm upgrade {' and '.join(map(name_of, old))}, as no API server is "
            "older now.",
            risk="Their pods are replaced on all nodes, by their own rolling updates.",
            disruption=_disruption(draft, old),
        )


def _disruption(draft: Draft, workloads: Collection[str]) -> str:
    """Return who notices that the pods of these add-ons are replaced. With one worker in the lab,
    requests through the load balancer failed for 6 s."""
    nodes = workers(draft.state)
    if KUBE_PROXY not in workloads or len(nodes) != 1:
        return "none"
    return (
        f"{nodes[0]} is the only worker: a load balancer that asks its kube-proxy (port 10256) "
        "has no node for some seconds"
    )


def kubeadms_back(draft: Draft, action: UpgradeAddOns) -> None:
    """Add a step for each add-on that kubeadm has given other images."""
    for workload, images in action.changed(draft.state).items():
        draft.add(
            f"add-ons/{action.target}/images/{name_of(workload)}",
            SetAddOnImages(workload=workload, images=images),
            why=f"Gives it {', '.join(image for _, image in images)} again.",
            risk=_ROLLING,
            disruption=_disruption(draft, (workload,)),
        )


def plan_own(draft: Draft, when: Literal["before", "after"]) -> None:
    """Add the steps for the add-ons of pawl.yaml whose turn it is, each with a soak."""
    for own in going_along(draft.target, draft.config):
        if own.when != when or not behind(own, draft.state):
            continue
        old = release_of(draft.state.add_on(own.workload))
        action = InstallAddOn(
            workload=own.workload, old=old, new=own.release, install=own.install, when=when
        )
        _install(draft, action)
        draft.add(
            f"{_part(action)}/soak",
            Soak(gate="add-on", seconds=draft.config.policy.soak.add_on),
            why=f"Watches the cluster with the new {name_of(own.workload)}.",
        )


def own_back(draft: Draft, action: InstallAddOn) -> None:
    """Add the step that installs the old release of an add-on of pawl.yaml."""
    _install(draft, replace(action, old=action.new, new=action.old))


def _part(action: InstallAddOn) -> str:
    return f"add-ons/{name_of(action.workload)}-{action.new}"


def _install(draft: Draft, action: InstallAddOn) -> None:
    command = shlex.join(with_version(action.install, action.new))
    tried = "" if action.goes_back else f", after dry runs with {action.old} and {action.new}"
    draft.add(
        f"{_part(action)}/install",
        action,
        why=f"Runs on this machine{tried}: {command}",
        risk=_ROLLING,
    )
