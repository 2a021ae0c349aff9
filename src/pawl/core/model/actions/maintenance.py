"""The work that pawl does on a drained node in addition to a kubelet upgrade."""

import msgspec

from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.names import Name, OptionalVersion
from pawl.core.model.settings.hooks import RebootPolicy

RESTART_SECONDS = 60.0
"""The estimated seconds for restarting containerd and a host's control plane, or for a reboot. This
is an assumption. Later plans use the durations of earlier runs."""
BOOT_ID = "boot ID"
"""The milestone of a step that has begun to reboot its host. Its value is the previous boot ID."""


class Maintenance(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True
):
    """The hooks, runtime upgrade and reboot of one node step. An instance without any is false.

    Attributes:
        hooks: The names of the hooks to run, which `Plan.hooks` defines.
        reboot: Whether the host reboots.
        containerd: The containerd version to install, or "" to leave the runtime unchanged.
        previous_containerd: The containerd version before the step.
        restart: Whether `components` restart in any case, to load renewed certificates.
        components: The control plane components that are down while the host restarts.
    """

    hooks: tuple[Name, ...] = ()
    reboot: RebootPolicy = "never"
    containerd: OptionalVersion = ""
    previous_containerd: OptionalVersion = ""
    restart: bool = False
    components: tuple[Name, ...] = ()

    def __bool__(self) -> bool:
        return self != NO_MAINTENANCE

    @property
    def seconds(self) -> float:
        """Return the estimated duration in seconds. The duration of hooks is unknown."""
        return RESTART_SECONDS * (
            (self.reboot != "never") + bool(self.components or self.containerd)
        )

    def during(self, state: ClusterState, host: str) -> ClusterState:
        """Predict the cluster state while the control plane components on `host` are down."""
        if "etcd" in self.components:
            state = edits.etcd_down(state, host)
        if "kube-apiserver" in self.components:
            state = edits.api_server_down(state, host)
        return state


NO_MAINTENANCE = Maintenance()
