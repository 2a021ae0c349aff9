"""Plans the return of the control plane to emulation before any node is drained.

This restores the old APIs, defaults and controllers in a time that does not depend on the number of
workers. The nodes are then newer than the emulated version, which the version skew policy does not
allow (KEP-4330), so the operator must choose it with `pawl rollback --emulate`.
"""

from collections.abc import Iterator

from pawl.core.model.actions import CheckNodeHealth
from pawl.core.model.commands import command, suggestion
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plan import Target
from pawl.core.model.version import Version
from pawl.core.planning.api_server_stops import in_upgrade_order
from pawl.core.planning.backups import back_up
from pawl.core.planning.control_plane_rollback import roll_back_controllers
from pawl.core.planning.control_plane_steps import emulate_release
from pawl.core.planning.draft import Draft
from pawl.core.rules import rollback_limits, skew

SOAK_SECONDS = 60.0
"""Longer than the 50 s after which a silent kubelet is NotReady (--node-monitor-grace-period)."""
PURPOSE = "To restore the old behavior without a drain, outside the version skew policy"


def _obstacle(state: ClusterState, release: Version) -> str | None:
    old = release.minor_line
    newer = [v for v in rollback_limits.api_server_versions(state) if v > release]
    if any(group.role == "control-plane" for group in state.groups):
        return "pawl cannot set the flags of the API servers in a machine group."
    if unable := [version for version in newer if not skew.can_emulate(version, old)]:
        return f"kube-apiserver {unable[0]} cannot emulate {release}."
    return rollback_limits.downgrade_blocker(state, old)


def is_available(state: ClusterState, target: Target) -> bool:
    """Return whether `--emulate` would change the API servers of a rollback to `target`."""
    if target.emulate or not (target.kubernetes and target.previous):
        return False
    release = Version.parse(target.kubernetes)
    return rollback_limits.serves_newer(state, release.minor_line) and not _obstacle(state, release)


def emulate_command(target: Target) -> str:
    return command(t"pawl rollback --to {target.kubernetes} --emulate")


def plan_early_emulation(draft: Draft, release: Version) -> None:
    """Add the steps that revert the controllers and let each API server emulate `release`."""
    state, base, old = draft.state, f"control-plane/{release}", release.minor_line
    if obstacle := _obstacle(state, release):
        draft.refuse(f"{obstacle} Run the rollback without --emulate.", Code.NO_ROLLBACK)
        return
    served = rollback_limits.served_minors(state)
    servers = [a for a in in_upgrade_order(state) if served.get(a.host, old) > old]
    if servers:
        why = "Takes a snapshot before the old version changes any object."
        back_up(draft, f"{base}/backup", why)
    # The emulation may repair a webhook that would reject the pods of restarted StatefulSets.
    has_stateful_sets = any(workload.kind == "StatefulSet" for workload in state.workloads)
    roll_back_controllers(draft, release, defer_restarts=bool(servers) and has_stateful_sets)
    proxy = state.add_on(KUBE_PROXY)
    check = CheckNodeHealth(
        nodes=tuple(node.name for node in state.nodes if node.ready),
        unready_proxies=proxy.unready if proxy else None,
    )
    checks = "Checks that the newer kubelets and kube-proxy are still healthy."
    for server in servers:
        emulate_release(draft, server, release, before_nodes=True)
        if server is servers[-1]:
            why = f"Monitors the cluster while the new binaries emulate {old}."
            draft.soak(f"{base}/soak", "control-plane", why, seconds=SOAK_SECONDS)
        draft.add(f"{base}/check-nodes/{server.host}", check, phase="control-plane", why=checks)
    roll_back_controllers(draft, release)


def warnings(draft: Draft, state: ClusterState) -> Iterator[Finding]:
    """Yield the risk of this stage, or recommend it if the drains of a rollback may not work."""
    target = draft.target
    if target.emulate and (names := skew.nodes_ahead_of_emulation(draft.state)):
        yield finding(
            Code.NODES_STAY_NEWER,
            "nodes",
            f"{len(names)} will be newer than the emulated version, which the version skew policy "
            "does not allow. A kubelet or kube-proxy that needs a new API can fail. The versions "
            "with which this state was tested are listed in docs/reference/support.md.",
            next_steps(draft.state),
        )
    obstacles = draft.moves.obstacles if draft.moves else ()
    codes = sorted({obstacle.code for obstacle in obstacles if obstacle.is_blocking})
    if codes and is_available(state, target):
        message = f"may not work before the control plane is rolled back ({', '.join(codes)})."
        yield finding(
            Code.DRAINS_MAY_FAIL, "drains", message, f"Run `{emulate_command(target)}` first."
        )


def next_steps(state: ClusterState) -> str:
    """Name the two commands that end the state after this stage."""
    old = min(rollback_limits.served_minors(state).values())
    new = max(rollback_limits.api_server_versions(state))
    return suggestion(
        t"Complete the rollback with `pawl rollback --to {old}`, or end the emulation without "
        t"a drain with `pawl upgrade --to {new}`."
    )
