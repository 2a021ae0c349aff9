"""Plans the rollback of API servers and controllers to their previous versions."""

from __future__ import annotations

from collections.abc import Mapping

from pawl.core.model.actions import (
    EmulateApiServer,
    Soak,
    UpgradeApiServer,
    UpgradeController,
)
from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.facts.cluster import ClusterState, Controller
from pawl.core.model.facts.effective_version import effective_api_server_minor
from pawl.core.model.version import Version
from pawl.core.planning.api_server_stops import API_SERVER, disruption, in_upgrade_order
from pawl.core.planning.draft import Draft
from pawl.core.planning.etcd import add_api_server_upgrade
from pawl.core.planning.kubeadm import plan_kubeadm_config
from pawl.core.preflight import skew
from pawl.core.preflight.versions import version_of

Versions = Mapping[tuple[str, str], Version]
"""Maps each (component, host) pair to the version to roll that component back to."""


def roll_back_control_plane(draft: Draft, to: Versions, *, best_effort: bool = False) -> None:
    """Add the steps that roll API servers and controllers back to their previous versions. `to`
    gives the version for each (component, host) pair.

    Args:
        draft: The plan to extend. It is refused if an API server already serves a newer minor
            version.
        to: The old version for each (component, host).
        best_effort: Roll back a canary API server although it serves a newer minor version.
    """
    state = draft.state
    too_new = [
        a.host
        for a in state.api_servers
        if (target := to.get((API_SERVER, a.host))) is not None
        and (m := effective_api_server_minor(a, state)) is not None
        and m > target.minor_line
    ]
    if too_new and not best_effort:
        draft.refuse(
            f"API server {', '.join(too_new)} already serves the APIs of a minor version newer "
            f"than {min(to.values()).minor_line}, so the old binary might not be able to read all "
            "stored data. Run `pawl rollback`, which checks that first.",
            "P005",
        )
        return
    # Controllers must not be newer than an API server, so they normally roll back first. A canary
    # is a minor ahead of them already, and would be two ahead after their rollback.
    parts = (_roll_back_controllers, _roll_back_api_servers)
    for roll_back in reversed(parts) if best_effort else parts:
        roll_back(draft, state, to)


def revert_finalization(draft: Draft, to: Versions, release: Version) -> None:
    """Add the steps that return a finalized control plane to the minor version of `release`.

    This mirrors the upgrade. The API servers emulate the old version and soak before they return
    to the old binary. Without emulation, one canary soaks with the old binary instead.
    """
    base, old = f"control-plane/{release}", release.minor_line
    if not draft.state.groups:  # Otherwise, this step precedes the workers.
        plan_kubeadm_config(draft, release)
    _roll_back_controllers(draft, draft.state, to)
    newer = {
        a.host: version
        for a in in_upgrade_order(draft.state)
        if (version := version_of(API_SERVER, a, draft.state)) and version.minor_line > old
    }
    if draft.target.two_step and all(skew.can_emulate(v, old) for v in newer.values()):
        situation = f"the new binaries emulate {old}"
        for host, version in newer.items():
            draft.add(
                f"{base}/emulate/{host}",
                EmulateApiServer(host=host, target=str(version), emulate=str(old)),
                why=f"Restarts the API server with the APIs and defaults of {old}.",
                disruption=disruption(host, draft.state, draft.config),
            )
    else:
        host = in_upgrade_order(draft.state)[0].host
        situation = f"the canary API server on {host} runs {old}"
        canary = API_SERVER, host
        _roll_back_api_servers(draft, draft.state, {canary: to.get(canary, release)})
    draft.add(
        f"{base}/soak",
        Soak(scope="control-plane", seconds=draft.config.policy.soak.control_plane),
        why=f"Monitors the cluster while {situation}.",
    )
    _roll_back_api_servers(draft, draft.state, to)


def _roll_back_controllers(draft: Draft, state: ClusterState, to: Versions) -> None:
    for component in CONTROLLERS:
        for c in state.controllers:
            current, target = version_of(c.component, c, state), to.get((component, c.host))
            if c.component == component and current and target and current > target:
                _roll_back_controller(draft, c, current, target)


def _roll_back_api_servers(draft: Draft, state: ClusterState, to: Versions) -> None:
    for server in in_upgrade_order(state):
        current, target = version_of(API_SERVER, server, state), to.get((API_SERVER, server.host))
        if target is None:
            continue
        action = UpgradeApiServer(host=server.host, source=str(current or ""), target=str(target))
        if current == target and action.is_complete(draft.state):
            continue
        draft.stage("control-plane", server.host, API_SERVER, target)
        if etcd := to.get(("etcd", server.host)):
            draft.stage("control-plane", server.host, "etcd", etcd)
        add_api_server_upgrade(draft, action, "Restarts the API server with the old binary.", etcd)


def _roll_back_controller(
    draft: Draft, controller: Controller, current: Version, target: Version
) -> None:
    draft.stage("control-plane", controller.host, controller.component, target)
    draft.add(
        f"control-plane/{target}/{controller.component}/{controller.host}",
        UpgradeController(
            component=controller.component,
            host=controller.host,
            source=str(current),
            target=str(target),
        ),
        why="Rolls back the controller, which must not be newer than any API server.",
    )
