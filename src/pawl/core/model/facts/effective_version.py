"""A component's effective minor version: the emulated one if set, otherwise its own (KEP-4330)."""

from pawl.core.model.facts import flags
from pawl.core.model.facts.cluster import ApiServer, ClusterState, Controller
from pawl.core.model.version import Minor, minor_of
from pawl.core.model.version_table import EMULATION_FLOOR


def effective_api_server_minor(server: ApiServer, state: ClusterState) -> Minor | None:
    """Return the effective minor version of an API server, or None if it does not respond.

    Before 1.33, /version does not report the emulated version, so pawl reads the flag on the host.
    """
    if server.version is not None and server.emulation_version:
        return minor_of(server.emulation_version)
    return _by_flag(server.version, server.host, "kube-apiserver", state)


def effective_controller_minor(controller: Controller, state: ClusterState) -> Minor | None:
    """Return the effective minor version of a controller manager or scheduler, from its flags."""
    return _by_flag(controller.version, controller.host, controller.component, state)


def _by_flag(version: str | None, host: str, component: str, state: ClusterState) -> Minor | None:
    if version is None:
        return None
    own = minor_of(version)
    if own is not None and own >= EMULATION_FLOOR:
        emulated = flags.emulated_minor(state.installed(host, component).flags)
        return minor_of(emulated) if emulated else own
    return own
