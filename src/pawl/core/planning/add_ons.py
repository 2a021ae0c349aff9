"""Plans add-on upgrades and their rollbacks.

The add-ons that kubeadm manages are upgraded after the last API server. Add-ons that are configured
in pawl.yaml are upgraded at the start of the plan, after the last node, or in each hop.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Literal

from msgspec.structs import replace

from pawl.core.model.actions import InstallAddOn, SetAddOnImages, Soak, UpgradeAddOns
from pawl.core.model.facts.add_ons import KUBE_PROXY, KUBEADM_ADD_ONS, name_of, release_of, workers
from pawl.core.model.redaction import format_command
from pawl.core.model.settings.add_ons import AddOnConfig, with_version
from pawl.core.model.version import Version
from pawl.core.planning.draft import Draft
from pawl.core.preflight import coredns
from pawl.core.preflight.add_ons import (
    add_ons_in_scope,
    is_outdated,
    pending_releases,
    releases_before_hop,
)

_ROLLING_UPDATE_RISK = "A rolling update replaces the add-on's pods on all nodes."


def plan_kubeadm_add_ons(draft: Draft, target: Version, *, nodes_change: bool) -> None:
    """Add the step in which kubeadm upgrades kube-proxy and CoreDNS.

    The step is needed if nodes are upgraded to `target` or if kube-proxy is older than `target`.
    kubeadm calls the API through the load balancer, so the step follows the last API server.
    """
    configured = {a.workload for a in draft.config.add_ons}
    earlier_images = [s.action.old for s in draft.steps if isinstance(s.action, UpgradeAddOns)]
    old = {
        a.workload: a.images
        or earlier_images[0][a.workload]  # An earlier hop's images are unknown.
        for a in draft.state.add_ons
        if a.workload in KUBEADM_ADD_ONS
        and a.workload not in configured
        and not a.externally_managed
    }
    if coredns.migration_obstacle(draft.state, target.minor_line):
        old.pop(coredns.WORKLOAD, None)
    proxy = release_of(draft.state.add_on(KUBE_PROXY)) if KUBE_PROXY in old else ""
    if old and (nodes_change or (proxy and Version.parse(proxy) < target)):
        host = min(a.host for a in draft.state.api_servers)
        draft.add(
            f"add-ons/{target}/kubeadm",
            UpgradeAddOns(host=host, target=str(target), old=old),
            why=f"Upgrades {' and '.join(map(name_of, old))} with kubeadm, now that all API "
            "servers are upgraded.",
            risk="Rolling updates replace the add-ons' pods on all nodes.",
            disruption=_disruption(draft, old),
        )


def _disruption(draft: Draft, workloads: Collection[str]) -> str:
    """Describe the user impact of replacing the pods of these add-ons.

    On a test cluster with a single worker, requests through the load balancer failed for 6 s.
    """
    nodes = workers(draft.state)
    if KUBE_PROXY not in workloads or len(nodes) != 1:
        return "none"
    return (
        f"{nodes[0]} is the only worker: a load balancer that health-checks its kube-proxy (port "
        "10256) has no healthy backend for a few seconds"
    )


def roll_back_kubeadm_add_ons(draft: Draft, action: UpgradeAddOns) -> None:
    """Add a rollback step for each add-on whose images kubeadm changed."""
    for workload, images in action.changed(draft.state).items():
        draft.add(
            f"add-ons/{action.target}/images/{name_of(workload)}",
            SetAddOnImages(workload=workload, images=images),
            why=f"Reverts the add-on's images to {', '.join(image for _, image in images)}.",
            risk=_ROLLING_UPDATE_RISK,
            disruption=_disruption(draft, (workload,)),
        )


def plan_configured_add_ons(draft: Draft, when: Literal["before", "after"]) -> None:
    """Add an install step and a soak step to the plan for each add-on in pawl.yaml that is upgraded
    at this stage. `when` is "before" or "after" the rest of the upgrade."""
    for add_on in add_ons_in_scope(draft.target, draft.config):
        if (
            add_on.version
            and add_on.when == when
            and is_outdated(add_on, draft.state, draft.target)
        ):
            _upgrade(draft, add_on, [add_on.release])


def plan_hop_add_ons(draft: Draft, hop: Version, when: Literal["before", "after"]) -> None:
    """Add the upgrades of the add-ons with `versions` that are due before or after the control
    plane reaches `hop`. This includes the releases that an interrupted upgrade did not install."""
    due = releases_before_hop if when == "before" else pending_releases
    for add_on in draft.config.add_ons:
        if add_on.versions:
            running = release_of(draft.state.add_on(add_on.workload))
            _upgrade(draft, add_on, due(add_on, running, hop.minor_line))


def _upgrade(draft: Draft, add_on: AddOnConfig, releases: list[str]) -> None:
    for release in releases:
        found = draft.state.add_on(add_on.workload)
        action = InstallAddOn(
            workload=add_on.workload,
            old=release_of(found),
            new=release,
            install=add_on.install,
            when=add_on.when,
            instances=found.instances if found else 0,
        )
        _install(draft, action)
        draft.add(
            f"{_step_id_prefix(action)}/soak",
            Soak(scope="add-on", seconds=draft.config.policy.soak.node),
            why=f"Monitors the cluster with the new version of {name_of(add_on.workload)}.",
        )


def roll_back_configured_add_on(draft: Draft, action: InstallAddOn) -> None:
    """Add the step that reinstalls the previous release of an add-on configured in pawl.yaml."""
    _install(draft, replace(action, old=action.new, new=action.old, later=()))


def _step_id_prefix(action: InstallAddOn) -> str:
    return f"add-ons/{name_of(action.workload)}-{action.new}"


def _install(draft: Draft, action: InstallAddOn) -> None:
    for index, step in enumerate(draft.steps):
        if isinstance(step.action, InstallAddOn) and step.action.workload == action.workload:
            superseded = replace(step.action, later=(*step.action.later, action.new))
            draft.steps[index] = replace(step, action=superseded)
    command = format_command(with_version(action.install, action.new))
    dry_runs = "" if action.is_rollback else f", after dry runs with {action.old} and {action.new}"
    draft.add(
        f"{_step_id_prefix(action)}/install",
        action,
        why=f"Runs this command on the runner{dry_runs}: {command}",
        risk=_ROLLING_UPDATE_RISK,
    )
