"""Builds the steps that restart an API server or a controller with another version.

Upgrades and rollbacks call the same functions in a different order. A step therefore has the same
user impact in both directions.
"""

from __future__ import annotations

from pawl.core.model.actions import (
    EmulateApiServer,
    UpgradeApiServer,
    UpgradeController,
    UpgradeEtcdMember,
)
from pawl.core.model.facts.cluster import ApiServer, ClusterState, Controller
from pawl.core.model.version import Version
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
    draft: Draft, action: UpgradeApiServer, why: str, etcd: Version | None
) -> None:
    """Add the step that changes an API server's binary. If `etcd` is set, the step also moves the
    etcd member on that host to this version."""
    risk = ""
    member = member_change(draft.state, action.host, etcd) if etcd else None
    if member and member.source not in ("", member.target):
        action, risk = action.with_member(member), REDUCED_TOLERANCE_RISK
        why += f" While it is stopped, the local etcd member restarts with {etcd}."
    draft.add(
        f"control-plane/{action.target}/upgrade/{action.host}",
        action,
        phase="control-plane",
        why=why,
        risk=risk,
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
