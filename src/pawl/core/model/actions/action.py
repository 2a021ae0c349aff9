"""The base classes of actions, which describe what a step does to the cluster state.

`is_complete` is the single definition of "this step is complete". The planner uses it to omit
steps, `decide` to advance, and executors to verify their work. It is monotonic within a plan: a
later step never makes an earlier one incomplete, so an upgrade to 1.37.0 is still complete at
1.38.0.

`during` and `after` only predict the state. pawl observes the cluster again after every real step.
"""

from typing import ClassVar

import msgspec

from pawl.core.model.actions.maintenance import NO_MAINTENANCE, Maintenance
from pawl.core.model.binaries import HostComponent
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.version import Minor, Version, has_reached


class Action(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, tag_field="kind"
):
    """The base class of actions, which describe what a plan step does. The default implementations
    describe a step that changes nothing.

    The JSON field `kind` holds the tag.
    """

    SECONDS: ClassVar[float]
    """The step's expected duration in seconds. It lies between the times on an idle and on a busy
    test cluster (nine machines on two cores), because real hosts have a slower network and more
    data. For a step that mostly waits, it is the length of that wait."""
    SECONDS_WITHOUT_DRAIN: ClassVar[float] = 0.0
    """The expected duration in seconds, excluding the time to drain the node's pods."""
    ENDS_WITH_CHECKS: ClassVar[bool] = False
    """Whether an interrupted step runs again even if the cluster already shows its result."""
    MUST_PERSIST: ClassVar[bool] = False
    """Whether the step's end state must still hold when the whole plan is complete."""
    NON_DISRUPTIVE: ClassVar[bool] = False
    """Whether the step takes nothing out of service, and can start while the cluster is
    unhealthy."""
    ON_CONTROL_PLANE: ClassVar[bool] = False
    """Whether the step disrupts an etcd member or control plane node. Such steps never overlap."""
    REMOVES_MACHINE: ClassVar[bool] = False
    """Whether the step deletes a machine."""

    @property
    def on_control_plane(self) -> bool:
        """Return `ON_CONTROL_PLANE`, unless the answer depends on the action's fields."""
        return self.ON_CONTROL_PLANE

    @property
    def can_cause_regression(self) -> bool:
        """Return whether the step changes something that applications depend on."""
        return not self.NON_DISRUPTIVE

    @property
    def changed_add_ons(self) -> tuple[str, ...]:
        """The add-ons that get another version in this step, by `AddOn.workload`."""
        return ()

    @property
    def kind(self) -> str:
        """The name that identifies this type of action in a plan's JSON."""
        return str(self.__struct_config__.tag)

    @property
    def upgraded_member(self) -> str:
        """The host of the etcd member whose version or machine this action changes, or ""."""
        return ""

    @property
    def timing_key(self) -> str:
        """The key under which the durations of similar steps are grouped for time estimates."""
        return self.kind

    @property
    def host(self) -> str:
        """Return the name of the host that the step changes, or "" if it changes no host."""
        return ""

    @property
    def node(self) -> str:
        """Return the name of the node that the step drains, or "" if it drains no node."""
        return ""

    @property
    def source(self) -> str:
        """Return the component's version before the step, or "" if that version is unknown or the
        step changes no version."""
        return ""

    @property
    def maintenance(self) -> Maintenance:
        """Return the hooks and host restarts that the step includes."""
        return NO_MAINTENANCE

    @property
    def fixed_seconds(self) -> float | None:
        """Return the duration of a step that waits for a fixed time, or None for other steps."""
        return None

    @property
    def location(self) -> str:
        """Return the host or node that may become unavailable during the step, or ""."""
        return self.host or self.node

    @property
    def affected_hosts(self) -> tuple[str, ...]:
        """Return the hosts that the step affects. pawl reads their state again before and after the
        step, and treats alerts about them as expected."""
        return (self.location,) if self.location else ()

    def is_complete(self, state: ClusterState) -> bool | None:
        """Return whether the cluster is already in the state that the step is meant to produce.

        Returns None if the cluster state does not show this, because a source was unavailable or
        only the journal records the step. Such a step is repeated after an interruption.

        For a step on a worker, the result must depend only on the node, host and machine of its
        `affected_hosts`, because a run repeats the check only if those change.
        """
        return None

    def during(self, state: ClusterState) -> ClusterState:
        """Predict the cluster state at the step's most disruptive point, when its components are
        stopped."""
        return state

    def after(self, state: ClusterState) -> ClusterState:
        """Predict the cluster state after the step has completed."""
        return state

    def installs(self, state: ClusterState) -> tuple[HostComponent, ...]:
        """Return the releases that the step installs."""
        return ()

    @property
    def controller_manager_version(self) -> str:
        """The version of the controller manager that the step starts, or "" if it starts none."""
        return ""

    def leaves_balancer(self, state: ClusterState) -> bool:
        """Return whether the step takes an API server out of the load balancer."""
        return False

    def enters_balancer(self, state: ClusterState) -> bool:
        """Return whether the step adds or returns an API server to the load balancer."""
        return self.leaves_balancer(state)

    def rollout_seconds(self, state: ClusterState) -> float:
        """Return the estimated seconds of waiting for a rolling update or a static pod to start."""
        return 0.0

    def is_half_complete(self, state: ClusterState) -> bool:
        """Return whether the step has stopped a component and not yet restarted it."""
        return False


class ComponentAction(Action, frozen=True, kw_only=True):
    """The base class of actions that change the version of one component on one host."""

    MUST_PERSIST = True
    STATIC_POD_SECONDS: ClassVar[float] = 10.0
    """The additional seconds that the step takes if the component runs as a static pod."""

    @property
    def component(self) -> str:
        raise NotImplementedError

    @property
    def target(self) -> str:
        raise NotImplementedError

    @property
    def emulate(self) -> str:
        """Return the minor version that the component should emulate, or "" for none."""
        return ""

    @property
    def controller_manager_version(self) -> str:
        return self.target if self.component == "kube-controller-manager" else ""

    def runs(self, state: ClusterState) -> str | None:
        """Return the version that the component is running, or None if the component does not
        respond."""
        raise NotImplementedError

    def reports_other_version(self, state: ClusterState) -> bool:
        """Return whether the running component reports a version other than the planned one."""
        return self.runs(state) not in (None, self.target)

    def on(self, state: ClusterState) -> str:
        """Return the name of the host that runs the component."""
        return self.host

    def rollout_seconds(self, state: ClusterState) -> float:
        pod = state.installed(self.on(state), self.component).pod
        return self.STATIC_POD_SECONDS if pod else 0.0

    def is_at_target(self, state: ClusterState) -> bool | None:
        """Return whether the component's running version has reached or passed the step's target
        version."""
        return has_reached(self.runs(state), self.source, self.target)

    def has_planned_emulation(self, minor: Minor | None) -> bool:
        """Return whether the minor version that a component serves or emulates (`minor`) is at
        least the one that the step plans for it.

        For a rollback this is always true, because the binary version decides.
        """
        is_downgrade = bool(self.source) and Version.parse(self.source) > Version.parse(self.target)
        return is_downgrade or (
            minor is not None and minor >= Minor.parse(self.emulate or self.target)
        )

    def installs(self, state: ClusterState) -> tuple[HostComponent, ...]:
        return host_components(self.on(state), self.target, self.component)

    def is_half_complete(self, state: ClusterState) -> bool:
        host = state.host(self.on(state))
        return host is None or not host.reachable or not host.component(self.component).up


def host_components(host: str, version: str, *components: str) -> tuple[HostComponent, ...]:
    return tuple(HostComponent(host=host, component=c, version=version) for c in components)


def all_of(*results: bool | None) -> bool | None:
    """Combine results with a three-valued AND, in which None means unknown. Return False if any
    result is False, otherwise None if any is None, and otherwise True."""
    if any(a is False for a in results):
        return False
    return None if any(a is None for a in results) else True


def is_unread(state: ClusterState, *sources: str) -> bool:
    """Return whether any of these data sources could not be read. If so, an object that is missing
    from the cluster state may still exist."""
    return any(u.source in sources for u in state.unread)
