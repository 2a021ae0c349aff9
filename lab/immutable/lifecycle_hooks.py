"""Makes moto's Auto Scaling groups wait for their lifecycle hooks, which moto only stores.

An instance stays in `Pending:Wait` or `Terminating:Wait` until CompleteLifecycleAction is called.
"""

from typing import Any

from moto.autoscaling import models
from moto.autoscaling.responses import AutoScalingResponse
from moto.core.responses import EmptyResult

PENDING, TERMINATING = "Pending:Wait", "Terminating:Wait"


def apply() -> None:
    """Patch moto's classes in this process. Call this once."""
    initialize = models.InstanceState.__init__
    terminate = models.AutoScalingBackend.terminate_instance

    def launch(state: Any, *args: Any, **kwargs: Any) -> None:
        initialize(state, *args, **kwargs)
        if _has_hook(state.auto_scaling_group, "LAUNCHING"):
            state.lifecycle_state = PENDING

    def begin_termination(backend: Any, instance_id: str, should_decrement: bool) -> Any:
        (state,) = backend.describe_auto_scaling_instances([instance_id])
        group, size = state.auto_scaling_group, state.auto_scaling_group.desired_capacity
        if not _has_hook(group, "TERMINATING"):
            return terminate(backend, instance_id, should_decrement)
        state.lifecycle_state = TERMINATING
        group.set_desired_capacity(size - should_decrement)
        return models.TerminateInstanceActivity(state.instance, size)

    def complete(response: Any) -> Any:
        backend = response.autoscaling_backend
        (state,) = backend.describe_auto_scaling_instances([response._get_param("InstanceId")])
        if state.lifecycle_state == TERMINATING:
            terminate(backend, state.instance_id, False)
        else:
            state.lifecycle_state = "InService"
            backend.update_attached_elbs(state.auto_scaling_group_name)
        return EmptyResult()

    for owner, name, value in (
        (models.InstanceState, "__init__", launch),
        (models.FakeAutoScalingGroup, "active_instances", _counted_instances),
        (models.AutoScalingBackend, "terminate_instance", begin_termination),
        (AutoScalingResponse, "complete_lifecycle_action", complete),
    ):
        setattr(owner, name, value)


def _has_hook(group: Any, transition: str) -> bool:
    hooks = group.autoscaling_backend.describe_lifecycle_hooks(group.name)
    return any(hook.lifecycle_transition.endswith(transition) for hook in hooks)


def _counted_instances(group: Any) -> list[Any]:
    return [s for s in group.instance_states if s.lifecycle_state in ("InService", PENDING)]
