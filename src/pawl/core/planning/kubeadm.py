"""Plan the steps that pre-pull container images and update kubeadm-config in clusters that kubeadm
created."""

from __future__ import annotations

from msgspec.structs import replace

from pawl.core.model.actions import (
    RevertKubeadmConfig,
    StageImages,
    UpdateKubeadmConfig,
    UpgradeAddOns,
    UpgradeNode,
)
from pawl.core.model.facts import flags
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Phase
from pawl.core.model.version import Version
from pawl.core.planning.api_server_stops import API_SERVER
from pawl.core.planning.draft import Draft
from pawl.core.preflight import graceful_stop, interrupted


def prepend_image_staging(draft: Draft, state: ClusterState) -> None:
    """Insert steps at the start of the plan that pre-pull container images, one step for each
    kubeadm version that the plan uses.

    Args:
        draft: The finished draft.
        state: The cluster before the first step.
    """
    if interrupted.out_of_service(state, draft.target):
        return  # the interrupted run staged the images, and its stopped components come first
    pullers = [
        host
        for node in state.nodes
        if node.ready and (host := state.host(node.host)) and "crictl" not in host.missing_tools
    ]
    kubeadm_hosts: dict[str, str] = {}
    needed: dict[str, dict[str, tuple[str, ...]]] = {}
    for action in (step.action for step in draft.steps):
        if isinstance(action, UpgradeAddOns):
            kubeadm_hosts.setdefault(action.target, action.host)
            names = {str(KUBEADM_ADD_ONS[w]): tuple(h.name for h in pullers) for w in action.old}
            needed.setdefault(action.target, {}).update(names)
        elif isinstance(action, UpgradeNode) and action.kubeadm:
            kubeadm_hosts.setdefault(action.target, action.on(state))
    steps, draft.steps, draft.frontier = draft.steps, [], ()
    for version, kubeadm_host in kubeadm_hosts.items():
        # Like kubeadm, pull its pause image on control planes only: pods use the runtime's own.
        hosts = {"pause": tuple(h.name for h in pullers if state.api_server(h.name))}
        hosts |= needed.get(version, {})
        draft.add(
            f"images/{version}/stage",
            StageImages(host=kubeadm_host, target=version, hosts=hosts),
            phase="preflight",
            why=f"Pulls the static pod images and the {', '.join(sorted(hosts))} images that "
            f"kubeadm {version} lists. A missing image stops the run before anything changes.",
        )
    draft.steps += [s if s.after else replace(s, after=draft.frontier) for s in steps]


def plan_config_update(draft: Draft, phase: Phase) -> None:
    """Add the step that records pawl's API server flags in kubeadm-config, if any are missing."""
    servers = [draft.state.installed(a.host, API_SERVER) for a in draft.state.api_servers]
    planned = any(isinstance(step.action, UpdateKubeadmConfig) for step in draft.steps)
    if planned or not servers or (draft.kubeadm_flags is None and not draft.graceful_stops):
        return
    missing = tuple(
        flag
        for flag in graceful_stop.managed_flags(servers[0], draft.config.load_balancer)
        if all(flag in server.flags for server in servers)
        and flags.value_of(draft.kubeadm_flags or (), flags.name_of(flag)) is None
    )
    if missing:
        draft.add(
            "kubeadm-config/add-flags",
            UpdateKubeadmConfig(flags=missing),
            phase=phase,
            why=f"Adds {', '.join(missing)} to apiServer.extraArgs in the kubeadm-config "
            "ConfigMap, so that kubeadm keeps them. A rollback keeps them there and in the "
            "manifests.",
        )


def plan_config_revert(draft: Draft, release: Version) -> None:
    """Add the step that returns kubeadm-config to an older release, if kubeadm is in use."""
    if draft.config.layout.supports.kubeadm_phases:
        draft.add(
            f"control-plane/{release}/kubeadm-config",
            RevertKubeadmConfig(version=str(release)),
            why=f"Reverts the kubeadm-config ConfigMap, so that kubeadm {release} can join nodes.",
        )
