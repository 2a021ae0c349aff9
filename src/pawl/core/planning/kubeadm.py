"""Plan the steps that pre-pull container images and update kubeadm-config in clusters that kubeadm
created."""

from msgspec.structs import replace

from pawl.core.model.actions import (
    MigrateKubeletConfig,
    StageImages,
    SyncKubeadmConfig,
    UpgradeAddOns,
    UpgradeNode,
)
from pawl.core.model.facts import flags
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Phase
from pawl.core.model.version import Minor, Version
from pawl.core.planning.api_server_stops import API_SERVER
from pawl.core.planning.draft import Draft
from pawl.core.rules import graceful_stop, interrupted
from pawl.core.rules.versions import version_of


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
        if node.ready and (host := state.host(node.host))
        if host.ssh and "crictl" not in host.missing_tools
    ]
    kubeadm_hosts: dict[str, str] = {}
    needed: dict[str, dict[str, tuple[str, ...]]] = {}
    for action in (step.action for step in draft.steps):
        if isinstance(action, UpgradeAddOns) and action.host:
            kubeadm_hosts.setdefault(action.target, action.host)
            names = {str(KUBEADM_ADD_ONS[w]): tuple(h.name for h in pullers) for w in action.old}
            needed.setdefault(action.target, {}).update(names)
        elif isinstance(action, SyncKubeadmConfig) and action.host:
            kubeadm_hosts.setdefault(action.target, action.host)
        elif isinstance(action, UpgradeNode) and action.kubeadm:
            kubeadm_hosts.setdefault(action.target, action.on(state))
    steps, draft.steps, draft.frontier = draft.steps, [], ()
    for version, lister in kubeadm_hosts.items():
        # Like kubeadm, pull its pause image on control planes only: pods use the runtime's own.
        hosts = {"pause": tuple(h.name for h in pullers if state.api_server(h.name))}
        hosts |= needed.get(version, {})
        draft.add(
            f"images/{version}/stage",
            StageImages(host=lister, target=version, hosts=hosts),
            phase="preflight",
            why=f"Pulls static pod images and the {', '.join(sorted(hosts))} images that "
            f"kubeadm {version} lists. A failed pull stops the run before anything changes.",
        )
    draft.steps += [s if s.after else replace(s, after=draft.frontier) for s in steps]


def kubeadm_host(state: ClusterState) -> str:
    """Return a control plane host on which pawl can run kubeadm, or "" if it has SSH to none."""
    return min(control_plane_hosts(state), default="")


def control_plane_hosts(state: ClusterState) -> list[str]:
    """Return the control plane hosts to which pawl has SSH access."""
    return [h.name for h in state.hosts if h.ssh and state.api_server(h.name)]


def plan_kubeadm_config(
    draft: Draft, release: Version | None, phase: Phase = "control-plane", host: str = ""
) -> None:
    """Add the step that brings kubeadm's cluster-wide state to a release, if it differs.

    An unknown version counts as different. A downgrade needs only the API.

    Args:
        draft: The plan to extend.
        release: The release, or None to record only the API server flags that pawl has set.
        phase: The phase of the step.
        host: The control plane host on which kubeadm renders the objects of an upgrade. It should
            be the next one whose kubelet is upgraded, because kubeadm is staged with the kubelet.
    """
    state = draft.state
    is_missing = state.kubeadm is not None and not state.kubeadm.exists  # PAWL-H014 reports this.
    if is_missing or not draft.config.layout.supports.kubeadm_phases:
        return
    source = state.kubeadm_version
    if release is None:
        if missing := _missing_flags(draft):
            draft.add(
                "kubeadm-config/add-flags",
                SyncKubeadmConfig(flags=missing),
                phase=phase,
                why=f"Adds {', '.join(missing)} to apiServer.extraArgs in the kubeadm-config "
                "ConfigMap, so that kubeadm keeps them. A rollback keeps them there and in the "
                "manifests.",
            )
        return
    if source and Version.parse(source) == release:
        return
    is_new_minor = bool(source) and Minor.parse(source) < release.minor_line
    is_upgrade = not draft.is_rollback and (not source or Version.parse(source) < release)
    if is_new_minor and not is_upgrade:
        return  # A rollback keeps an older minor version, whose migrations have not run.
    host = (host or kubeadm_host(state)) if is_upgrade else ""
    why = f"Sets the version in the kubeadm-config ConfigMap to {release}."
    if is_upgrade:
        why += " Also updates kubeadm's other ConfigMaps and RBAC rules, and keeps your changes."
    action = SyncKubeadmConfig(source=source, target=str(release), host=host)
    draft.add(f"{phase}/{release}/kubeadm-config", action, phase=phase, why=why)
    if is_new_minor:
        _migrate_upgraded_kubelets(draft, release, phase)


def _migrate_upgraded_kubelets(draft: Draft, release: Version, phase: Phase) -> None:
    """Add kubeadm's migrations for the kubelets that reached a minor version before
    kubeadm-config did, as after an OS update. Later kubeadm releases rely on them."""
    state = draft.state
    for node in state.nodes:
        host, kubelet = state.host(node.host), version_of("kubelet", node, state)
        if not (host and host.ssh and kubelet and draft.target.selects_node(node, state)):
            continue
        if kubelet >= release and kubelet.minor_line == release.minor_line:
            draft.add(
                f"{phase}/{release}/kubelet-config/{host.name}",
                MigrateKubeletConfig(host=host.name, target=str(release)),
                phase=phase,
                why="Migrates the kubelet's files, because this kubelet was upgraded before "
                "kubeadm's configuration. Nothing restarts.",
            )


def _missing_flags(draft: Draft) -> tuple[str, ...]:
    """Return pawl's API server flags that neither kubeadm-config nor an earlier step has."""
    servers = [draft.state.installed(a.host, API_SERVER) for a in draft.state.api_servers]
    planned = any(isinstance(s.action, SyncKubeadmConfig) and s.action.flags for s in draft.steps)
    if planned or not servers or (draft.kubeadm_flags is None and not draft.graceful_stops):
        return ()
    return tuple(
        flag
        for flag in graceful_stop.managed_flags(servers[0], draft.config.load_balancer)
        if all(flag in server.flags for server in servers)
        and flags.value_of(draft.kubeadm_flags or (), flags.name_of(flag)) is None
    )
