"""Extends a rollback to the changes that were made outside the upgrade run.

Nodes join the cluster after an upgrade, and one upgrade can take several runs. No component may be
newer than the API servers, so these changes are rolled back together with the run's own.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pawl.core.model.actions import (
    AnyAction,
    FinalizeApiServer,
    PublishTemplate,
    UpgradeAddOns,
    UpgradeApiServer,
    UpgradeController,
    UpgradeKubeProxy,
    UpgradeNode,
)
from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.facts import machines
from pawl.core.model.facts.add_ons import KUBE_PROXY, at_release, release_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.model.settings.layout import CLOUD_CONTROLLER
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.preflight.versions import version_of


def previous_release(plan: Plan, actions: Sequence[AnyAction]) -> Version | None:
    """Return the release to which a rollback of these actions returns the control plane, or None
    if they did not change an API server."""
    sources = [
        Version.parse(a.source)
        for a in actions
        if isinstance(a, UpgradeApiServer)
        or (isinstance(a, GroupAction) and a.role == "control-plane")
    ]
    known = {s.action.source for s in plan.steps if isinstance(s.action, UpgradeApiServer)}
    known |= set(plan.source.versions.get("kube-controller-manager", ()))
    for minor in {Minor.parse(a.target) for a in actions if isinstance(a, FinalizeApiServer)}:
        if all(source.minor_line >= minor for source in sources):
            sources += sorted(Version.parse(v) for v in known if minor_of(v) == minor + -1)[-1:]
    return min(sources, default=None)


def other_upgrades(
    plan: Plan, actions: Sequence[AnyAction], state: ClusterState, release: Version
) -> Iterator[AnyAction]:
    """Yield an upgrade from `release` for each component that runs a later minor version.

    These actions count as newer than the run's `actions`, whose versions take precedence.
    """

    def newer(version: Version | None) -> str:
        return str(version) if version and version.minor_line > release.minor_line else ""

    source = str(release)
    for group in (g for g in state.groups if g.role != "etcd"):
        running = (machines.running_version(state, group.role, m.name) for m in group.active)
        # An empty group can scale up from a newer template.
        versions = [v for v in running if v] or [plan.target.kubernetes]
        if target := newer(max(map(Version.parse, versions))):
            yield PublishTemplate(group=group.name, role=group.role, source=source, target=target)
    for node in (n for n in state.nodes if not machines.is_in_group(state, n)):
        if target := newer(version_of("kubelet", node, state)):
            yield UpgradeNode(node=node.name, source=source, target=target)
        if target := newer(version_of("kube-proxy", node, state)):
            yield UpgradeKubeProxy(host=node.host or node.name, source=source, target=target)
    for c in (c for c in state.controllers if not machines.group_of(state, c.host)):
        if c.component != CLOUD_CONTROLLER and (target := newer(version_of(c.component, c, state))):
            yield UpgradeController(
                component=c.component, host=c.host, source=source, target=target
            )
    servers = [a for a in state.api_servers if not machines.group_of(state, a.host)]
    # `--to-step` can keep the new binaries and revert only the finalization.
    kept = {
        a.host
        for a in (s.action for s in plan.steps)
        if isinstance(a, UpgradeApiServer) and a.emulate == str(release.minor_line)
    } - {a.host for a in actions if isinstance(a, UpgradeApiServer)}
    if not kept or any(isinstance(a, UpgradeApiServer) for a in actions):
        for server in servers:
            if target := newer(version_of("kube-apiserver", server, state)):
                yield UpgradeApiServer(host=server.host, source=source, target=target)
    proxy = state.add_on(KUBE_PROXY)
    is_covered = any(
        (isinstance(a, UpgradeAddOns) and KUBE_PROXY in a.old)
        or getattr(a, "workload", "") == KUBE_PROXY
        for a in actions
    )
    if proxy and release_of(proxy) and servers and not (is_covered or proxy.externally_managed):
        old = {KUBE_PROXY: at_release(proxy.images, source)}
        if target := newer(Version.parse(release_of(proxy))):
            yield UpgradeAddOns(host=servers[0].host, target=target, old=old)
