"""Builds the steps that restart an API server or a controller with another version.

Upgrades and rollbacks call the same functions in a different order. A step therefore has the same
user impact in both directions.
"""

from collections.abc import Sequence

from pawl.core.model.actions import (
    EmulateApiServer,
    FinalizeApiServer,
    FinalizeControlPlane,
    UpgradeApiServer,
    UpgradeController,
    UpgradeEtcdMember,
)
from pawl.core.model.facts.cluster import ApiServer, ClusterState, Controller
from pawl.core.model.version import Minor, Version
from pawl.core.planning.api_server_stops import API_SERVER, disruption
from pawl.core.planning.draft import Draft
from pawl.core.rules.versions import version_of

REDUCED_TOLERANCE_RISK = "etcd tolerates one fewer member failure until this member has caught up."


def controller_change(state: ClusterState, it: Controller, release: Version) -> UpgradeController:
    source = str(version_of(it.component, it, state) or "")
    return UpgradeController(
        component=it.component, host=it.host, source=source, target=str(release)
    )


def member_change(state: ClusterState, host: str, release: Version) -> UpgradeEtcdMember:
    member = state.member(host)
    source = version_of("etcd", member, state) if member else None
    return UpgradeEtcdMember(host=host, source=str(source or ""), target=str(release))


def api_server_change(
    state: ClusterState, server: ApiServer, release: Version, emulate: str
) -> UpgradeApiServer:
    source = str(version_of(API_SERVER, server, state) or "")
    return UpgradeApiServer(host=server.host, source=source, target=str(release), emulate=emulate)


def change_controller(draft: Draft, controller: Controller, release: Version, why: str) -> None:
    """Add the step that restarts a controller with the binary of `release`."""
    draft.add(
        f"control-plane/{release}/{controller.component}/{controller.host}",
        controller_change(draft.state, controller, release),
        phase="control-plane",
        why=why,
        disruption="control loops pause for a few seconds, until a new leader is elected",
    )


def change_api_server(
    draft: Draft, action: UpgradeApiServer, why: str, etcd: Sequence[Version] = ()
) -> None:
    """Add the step that changes an API server's binary. The etcd member on its host restarts with
    each of the releases in `etcd` in the meantime."""
    state, members = draft.state, []
    for release in etcd:
        members.append(member_change(state, action.host, release))
        state = members[-1].after(state)
    _restart_api_server(draft, "upgrade", action.with_members(members), why)


def finalize_api_server(
    draft: Draft,
    action: FinalizeApiServer,
    changes: Sequence[UpgradeEtcdMember | UpgradeController],
) -> None:
    """Add the step that ends an API server's emulation, and makes other `changes` on its host."""
    why = f"Restarts the API server without emulation, so it serves {Minor.parse(action.target)}."
    if changes:
        action = FinalizeControlPlane(host=action.host, target=action.target, changes=(*changes,))
    _restart_api_server(draft, "finalize", action, why)


def _restart_api_server(
    draft: Draft, verb: str, action: UpgradeApiServer | FinalizeApiServer, why: str
) -> None:
    if releases := " and then with ".join(member.target for member in action.members):
        why += f" While it is stopped, the local etcd member restarts with {releases}."
    if action.controllers:
        why += " The controllers that use only this server are upgraded once it is ready."
    draft.add(
        f"control-plane/{action.target}/{verb}/{action.host}",
        action,
        phase="control-plane",
        why=why,
        risk=REDUCED_TOLERANCE_RISK if action.members else "",
        disruption=disruption(action.host, draft.state, draft.config),
    )


def emulate_release(
    draft: Draft, server: ApiServer, release: Version, *, before_nodes: bool = False
) -> None:
    """Add the step after which an API server's binary emulates the minor version of `release`."""
    host, old = server.host, release.minor_line
    binary = str(version_of(API_SERVER, server, draft.state))
    draft.add(
        f"control-plane/{release}/emulate/{host}",
        EmulateApiServer(host=host, target=binary, emulate=str(old), before_nodes=before_nodes),
        phase="control-plane",
        why=f"Restarts the API server with the APIs and defaults of {old}.",
        disruption=disruption(host, draft.state, draft.config),
    )
