"""Actions that change nothing: preflight, soak, point of no return and final verification."""

import msgspec

from pawl.core.model.actions.action import Action
from pawl.core.model.names import Name, OptionalVersion, VersionText

FINAL_SOAK = "final"
"""The name of the final soak, which monitors the cluster after the last nodes are upgraded. No
further upgrade step waits for it."""


class Preflight(Action, frozen=True, kw_only=True, tag="preflight"):
    """Repeat all preflight checks against the live cluster, immediately before the first change."""

    SECONDS = 14.0
    NON_DISRUPTIVE = True


class CheckRollbackReadiness(Action, frozen=True, kw_only=True, tag="check-rollback-readiness"):
    """Check that no object has started to need the new version since a rollback was planned.

    With `rehearse`, also run the rehearsal, so that it does not delay the earlier steps.
    """

    SECONDS = 5.0
    NON_DISRUPTIVE = True

    rehearse: bool = False

    @property
    def timing_key(self) -> str:
        return f"{self.kind} with a rehearsal" if self.rehearse else self.kind


class CheckNodeHealth(Action, frozen=True, kw_only=True, tag="check-node-health"):
    """Check that `nodes` are still Ready, and that at most `unready_proxies` pods of kube-proxy are
    not. That number is None if kube-proxy is not a DaemonSet."""

    SECONDS = 0.5
    NON_DISRUPTIVE = True

    nodes: tuple[Name, ...]
    unready_proxies: int | None


class CheckpointCondition(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A condition on the running component versions that must hold when a soak or approval step
    starts and when it ends.

    `component` must run `version` or later on every host in `new`, and on no host in `held_back`.
    If `emulated_version` is set, the API servers in `new` must still emulate that minor version.
    """

    component: Name
    version: VersionText
    new: tuple[Name, ...] = ()
    held_back: tuple[Name, ...] = ()
    emulated_version: OptionalVersion = ""


class Gate(Action, frozen=True, kw_only=True):
    """The base class of soak and approval steps. Later steps of the plan cannot start until such a
    step completes."""

    SECONDS = 0.0
    NON_DISRUPTIVE = True

    condition: CheckpointCondition | None = None


class Soak(Gate, frozen=True, kw_only=True, tag="soak"):
    """Monitor the cluster for `seconds`, and pause the run if its health degrades.

    The last soak has no condition, because the final verification checks every object.
    """

    scope: str
    seconds: float

    @property
    def fixed_seconds(self) -> float:
        return self.seconds


class Finalization(Gate, frozen=True, kw_only=True, tag="point-of-no-return"):
    """Wait for an operator to approve a finalization or a point of no return. `consequence`
    describes the rollback option that is lost after this step.

    Stored plans and step IDs use the tag "point-of-no-return" for both. Messages use `label`.
    """

    SECONDS = 11.0  # For its checks, without the wait for the approval.

    approval: str
    consequence: str

    @property
    def label(self) -> str:
        """The name for users. A finalization can be rolled back, but an add-on upgrade that needs
        an approval cannot."""
        return "Point of no return" if self.approval.startswith("add-on-") else "Finalization"


class VerifyUpgrade(Action, frozen=True, kw_only=True, tag="verify"):
    """Verify that every component runs its target version and all temporary changes are
    reverted."""

    SECONDS = 5.0
    NON_DISRUPTIVE = True
