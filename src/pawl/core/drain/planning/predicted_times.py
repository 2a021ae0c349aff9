"""Predicts how long it takes to move one pod.

    restart   |-- replacement starts --|-- old pod terminates --|
    eviction  |-- old pod terminates --|-- volumes move --|-- replacement starts --|

The startup time is the lower quartile of the startup times of the workload's current pods.
"""

from collections.abc import Sequence

from pawl.core.drain.inventory.constraints import Method
from pawl.core.model.kube.facts import Controller, FrozenStruct, Pod

MAX_STARTUP_SECONDS = 600.0
"""The longest measured pod startup, in seconds, that predictions use. Longer times are ignored,
because a Ready condition that flapped later inflates them."""
MAX_SPEC_SECONDS = 86_400.0
"""The cap on durations from a pod spec. The API accepts up to 292 billion years, which would
overflow the predicted end date of the run."""
# Assumed durations, for the phases that pawl cannot measure from the cluster's pods.
SCHEDULE_SECONDS = 1.0
"""The estimated seconds to schedule a pod."""
PULL_SECONDS = 5.0
"""The estimated seconds to pull one image."""
READY_SECONDS = 10.0
"""The estimated seconds from pod start to Ready, if no existing pod of the workload provides a
measurement."""
STOP_SECONDS = 5.0
"""The estimated seconds for a pod to terminate."""
DETACH_SECONDS = 10.0
"""The estimated seconds to detach a volume from its node."""
ATTACH_SECONDS = 15.0
"""The estimated seconds to attach a volume to the new node."""
SWITCHOVER_SECONDS = 15.0
"""The estimated write outage of a database switchover. CloudNativePG 1.27 needed 9 to 13 s."""
ELECTION_SECONDS = 30.0
"""The estimated seconds for a leader to stop, its Lease (15 s) to expire, and a probe to pass."""
BOOT_SECONDS = 60.0
"""The estimated seconds for a new machine to become a Ready node."""
MACHINE_REMOVAL_SECONDS = 15.0
"""The estimated seconds to delete an old machine after its last pod is relocated."""


class MoveTimes(FrozenStruct, frozen=True, kw_only=True):
    """The predicted durations of one pod move, in seconds.

    Attributes:
        seconds: From the start of the move until the replacement pod is Ready.
        gone: From the start of the move until the old pod has terminated.
    """

    seconds: float
    gone: float = 0.0


def predict_move_times(
    controller: Controller, method: Method, all_pods: Sequence[Pod], claims: int
) -> MoveTimes:
    """Predict the durations of moving one pod of a workload.

    `all_pods` is all pods of the workload, and `claims` is the number of volumes that move with one
    pod.
    """
    observed = _observed_startup_seconds(all_pods)
    # An observed startup time already includes any image pulls.
    start = observed[len(observed) // 4] if observed else _assumed_startup_seconds(controller)
    startup = SCHEDULE_SECONDS + start + min(controller.min_ready, MAX_SPEC_SECONDS)
    termination = _termination_seconds(controller)
    if method == "restart":
        # The controller may replace the pod on the drained node last.
        seconds = min(MAX_SPEC_SECONDS, startup * max(1, controller.replicas))
        return MoveTimes(seconds=seconds, gone=seconds + termination)
    before_startup = termination + claims * (DETACH_SECONDS + ATTACH_SECONDS)
    return MoveTimes(seconds=before_startup + startup, gone=termination)


def _observed_startup_seconds(all_pods: Sequence[Pod]) -> list[float]:
    return sorted(
        p.startup_seconds
        for p in all_pods
        if p.startup_seconds is not None and p.startup_seconds <= MAX_STARTUP_SECONDS
    )


def _assumed_startup_seconds(controller: Controller) -> float:
    return (
        PULL_SECONDS + READY_SECONDS + min(controller.shape.probe_delay_seconds, MAX_SPEC_SECONDS)
    )


def _termination_seconds(controller: Controller) -> float:
    """Return the seconds that a pod takes to terminate, at most its grace period."""
    return min(
        controller.shape.grace, MAX_SPEC_SECONDS, max(controller.shape.pre_stop, STOP_SECONDS)
    )
