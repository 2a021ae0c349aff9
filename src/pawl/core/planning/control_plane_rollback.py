"""Plans the return of API servers and controllers to an older release."""

from msgspec.structs import replace

from pawl.core.model.actions import BackupEtcd
from pawl.core.model.actions.controllers import CORE_CONTROLLERS
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ApiServer, ClusterState, Controller
from pawl.core.model.version import Version
from pawl.core.planning.api_server_stops import API_SERVER, in_upgrade_order
from pawl.core.planning.backups import back_up
from pawl.core.planning.control_plane_steps import (
    api_server_change,
    change_api_server,
    change_controller,
    controller_change,
    emulate_release,
)
from pawl.core.planning.draft import Draft
from pawl.core.planning.etcd import hosts_ahead, needs_downgrade
from pawl.core.planning.etcd_sharing import stops_with_api_server
from pawl.core.rules import skew
from pawl.core.rules.rollback_limits import served_minors
from pawl.core.rules.rollback_restarts import restarts_workloads
from pawl.core.rules.versions import version_of


def controllers(state: ClusterState) -> list[Controller]:
    """Return the controllers that are part of a Kubernetes release and change in place."""
    return [
        c
        for c in state.controllers
        if c.component in CORE_CONTROLLERS and not machines.group_of(state, c.host)
    ]


def roll_back_controllers(draft: Draft, release: Version, *, defer_restarts: bool = False) -> None:
    """Add a step for each controller that runs another release of the same or a later minor
    version. Those that are down go first, and leaders go last. With `defer_restarts`, a controller
    whose old binary would restart workloads only emulates that binary's version."""
    ordered = sorted(controllers(draft.state), key=lambda c: (c.healthy, c.component, c.leader))
    for c in ordered:
        current = version_of(c.component, c, draft.state)
        if current is None or current == release or current.minor_line < release.minor_line:
            continue
        action, old = controller_change(draft.state, c, release), release.minor_line
        if defer_restarts and restarts_workloads(action):
            draft.add(
                f"control-plane/{release}/emulate-{c.component}/{c.host}",
                replace(action, target=action.source, emulate=str(old)),
                phase="control-plane",
                why=f"Emulates {old} for now, because the old binary restarts StatefulSets.",
            )
            continue
        draft.stage("control-plane", c.host, c.component, release)
        why = "Rolls back the controller, which must not be newer than any API server."
        change_controller(draft, c, release, why)


def revert_finalization(draft: Draft, release: Version) -> None:
    """Add the steps that test the minor version of `release` on a finalized control plane.

    This mirrors the upgrade. The API servers emulate the old version and soak before they return
    to the old binary. Without emulation, one canary soaks with the old binary instead.
    """
    old = release.minor_line
    roll_back_controllers(draft, release)
    newer = [
        (server, version)
        for server in in_upgrade_order(draft.state)
        if (version := version_of(API_SERVER, server, draft.state)) and version.minor_line > old
    ]
    if draft.target.two_step and all(skew.can_emulate(version, old) for _, version in newer):
        situation = f"the new binaries emulate {old}"
        for server, _ in newer:
            emulate_release(draft, server, release)
    else:
        canary, _ = newer[0]
        situation = f"the canary API server on {canary.host} runs {old}"
        _roll_back_api_server(draft, canary, release)
    why, seconds = (
        f"Monitors the cluster while {situation}.",
        draft.config.policy.soak.control_plane,
    )
    draft.soak(f"control-plane/{release}/soak", "control-plane", why, seconds=seconds)


def roll_back_api_servers(draft: Draft, release: Version) -> None:
    """Add a step for each API server that does not serve with the binary of `release`, except
    those of an older minor version."""
    state = draft.state
    ahead = hosts_ahead(state, Version.parse(draft.target.etcd)) if draft.target.etcd else []

    def can_wait(server: ApiServer) -> tuple[bool, bool]:
        return server.ready and state.in_balancer(server.host), server.host not in ahead

    for server in sorted(in_upgrade_order(state), key=can_wait):
        _roll_back_api_server(draft, server, release)


def _roll_back_api_server(draft: Draft, server: ApiServer, release: Version) -> None:
    state, host = draft.state, server.host
    current = version_of(API_SERVER, server, state)
    if current is None or current.minor_line < release.minor_line:
        return
    served = served_minors(state)[host]
    # Ending the emulation would finalize an upgrade without its approval.
    emulate = str(served) if served < release.minor_line else ""
    action = api_server_change(state, server, release, emulate)
    if current == release and action.is_complete(state):
        return
    draft.stage("control-plane", host, API_SERVER, release)
    if etcd := _local_etcd_release(draft, host):
        has_backup = any(isinstance(step.action, BackupEtcd) for step in draft.steps)
        # A snapshot would wait for a broken host. The upgrade's snapshots cover that case.
        if not has_backup and all(a.ready for a in state.api_servers):
            why = "Takes an etcd snapshot before any member changes."
            back_up(draft, f"control-plane/{release}/backup", why)
        draft.stage("control-plane", host, "etcd", etcd)
    change_api_server(
        draft, action, "Restarts the API server with the old binary.", [etcd] if etcd else []
    )


def _local_etcd_release(draft: Draft, host: str) -> Version | None:
    """Return the release to which the host's etcd member returns while its API server is stopped.

    This saves a restart, and works whichever of the two components is broken. The members of a
    newer minor version return first.
    """
    state, member = draft.state, draft.state.member(host)
    current = version_of("etcd", member, state) if member else None
    if member is None or current is None or not draft.target.etcd:
        return None
    release = Version.parse(draft.target.etcd)
    can_share = (
        current > release
        and not needs_downgrade(state, release)
        and not any(m.downgrade_target for m in state.members)
        and len(state.voters) > 2
        and stops_with_api_server(host, state)
    )
    if not can_share:
        return None
    if (ahead := hosts_ahead(state, release)) and host not in ahead:
        # This member keeps its patch release for now. If it is stopped, the quorum needs it.
        return None if member.healthy else current
    return release
