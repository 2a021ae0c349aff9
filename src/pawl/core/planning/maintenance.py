"""Decides which hooks, reboot and runtime upgrade each node step includes.

Hooks run at every drain. The work that is needed only once (on-demand hooks, the runtime upgrade
and the reboot) joins the node's first drain, because a later kubelet may depend on it.
"""

from collections.abc import Iterable

from pawl.core.model.actions import RenewCertificates
from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.actions.maintenance import Maintenance
from pawl.core.model.facts import stacked
from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.model.plan import Phase, Step
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.hooks import HookConfig
from pawl.core.model.settings.layout import CONTAINERD
from pawl.core.planning.draft import Draft
from pawl.core.rules import renewal
from pawl.core.rules.container_runtime import planned_version

CONTROL_PLANE_COMPONENTS = ("etcd", "kube-apiserver", *CONTROLLERS)


def for_node(draft: Draft, node: Node) -> Maintenance:
    """Return the maintenance for a step that drains the node and returns it to service."""
    return for_host(draft, node.host or node.name, node)


def for_host(draft: Draft, host: str, node: Node | None) -> Maintenance:
    """Return the maintenance for the host's next step, and record that its one-time work is
    planned. `node` is None if the host runs no kubelet."""
    target, is_first = draft.target, host not in draft.maintained
    draft.maintained.add(host)
    hooks = tuple(
        hook.name
        for hook in hooks_for(draft, host, node)
        if not hook.on_demand or (is_first and hook.name in target.hooks)
    )
    reboot = (target.reboot or draft.config.policy.reboot) if is_first else "never"
    containerd = containerd_for(draft, node) if node else ""
    components = stacked.static_pods_of(host, draft.state) if containerd else ()
    return Maintenance(
        hooks=hooks,
        reboot=reboot,
        containerd=containerd,
        previous_containerd=draft.state.installed(host, CONTAINERD).version if containerd else "",
        components=components if reboot == "never" else components_of(host, draft.state),
    )


def containerd_for(draft: Draft, node: Node) -> str:
    """Return the containerd version that the plan still has to install on a node, or ""."""
    host = node.host or node.name
    change, installed = draft.previous.containerd.get(host), draft.state.installed(host, CONTAINERD)
    # Any third version is a later change, which a rollback keeps.
    if change and draft.selects(node) and installed.version in (change.previous, change.installed):
        return "" if installed.running_version == change.previous else change.previous
    return planned_version(node, draft.state, draft.target)


def stage_containerd(draft: Draft) -> None:
    """Add the steps that stage containerd and validate each node's configuration with it.

    They are added even if the binaries are already staged, because the configuration can change.
    """
    why = (
        "Stages containerd and checks that it accepts the host's configuration and keeps its "
        "registry settings, before any component is stopped."
    )
    with draft.parallel():
        for node in draft.state.nodes:
            if version := containerd_for(draft, node):
                host = node.host or node.name
                step = f"containerd/{version}/stage/{host}"
                draft.stage("preflight", host, CONTAINERD, version, why, step_id=step, keep=True)


def renew_certificates(
    draft: Draft, name: str, step_id: str, phase: Phase = "control-plane"
) -> bool:
    """Add the step that renews a host's certificates if any is due, and return whether one is."""
    host = draft.state.host(name)
    if not (host and renewal.due(host, draft.state, draft.target, draft.config)):
        return False
    draft.add(
        step_id,
        RenewCertificates(host=name),
        phase=phase,
        why="Renews the certificates that the host's CAs have issued. The API server's next "
        "restart installs them, and the host keeps the previous ones.",
    )
    return True


def for_retirement(draft: Draft, node: Node) -> Maintenance:
    """Return the maintenance for a node that is drained and deleted: only its drain hooks."""
    hooks = hooks_for(draft, node.host or node.name, node)
    return Maintenance(
        hooks=tuple(
            h.name for h in hooks if h.when in ("before_drain", "after_drain") and not h.on_demand
        )
    )


def hooks_for(draft: Draft, host: str, node: Node | None) -> list[HookConfig]:
    """Return the hooks whose `pools` select the host."""
    found = draft.state.host(host)
    pool = found.maintenance_pool if found else "default"
    return [h for h in draft.config.hooks if h.applies_to(pool, has_node=node is not None)]


def components_of(host: str, state: ClusterState) -> tuple[str, ...]:
    """Return the control plane components on a host, whether they are static pods or units."""
    installed = (state.installed(host, name) for name in CONTROL_PLANE_COMPONENTS)
    return tuple(it.component for it in installed if it.pod or it.version)


def used_hooks(steps: Iterable[Step], config: Config) -> tuple[HookConfig, ...]:
    """Return the definitions of the hooks that these steps run, in the order of pawl.yaml."""
    names = {name for step in steps for name in step.action.maintenance.hooks}
    return tuple(hook for hook in config.hooks if hook.name in names)
