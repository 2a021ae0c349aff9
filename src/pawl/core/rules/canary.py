"""Identifies the canary API server, which is upgraded ahead of the others in a minor version
upgrade that cannot use `--emulated-version`.

One API server runs the new minor version during a soak, while the others and all controllers stay
old. The canary can write fields and storage versions that the old release does not know, and
Kubernetes does not support downgrades. A rollback to the old binary is therefore only best effort.
"""

from pawl.core.model.actions.controllers import CORE_CONTROLLERS
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.version import Minor
from pawl.core.rules.versions import version_of


def canary_host(state: ClusterState, minor: Minor) -> str | None:
    """Return the host of the canary API server for this minor version, or None if there is none.

    An API server is the canary if no other API server and no controller has a binary of `minor` or
    later. A stopped component counts with the binary that it would start.
    """
    servers = [(a.host, version_of("kube-apiserver", a, state)) for a in state.api_servers]
    upgraded = [(host, v.minor_line) for host, v in servers if v and v.minor_line >= minor]
    controllers = (
        version_of(c.component, c, state)
        for c in state.controllers
        if c.component in CORE_CONTROLLERS
    )
    if len(upgraded) != 1 or any(v and v.minor_line >= minor for v in controllers):
        return None
    host, running = upgraded[0]
    return host if running == minor else None
