"""What every kind of step says of itself, with the answers of a step that changes nothing.

`reached` is the one predicate that the planner (to leave out what is done), the decision (to go on)
and the executors (to verify) share. It is monotone over a plan: a step that is finished later never
makes an earlier one unreached. So an upgrade to 1.37.0 stays reached at 1.38.0.

`during` and `after` are a model, not the truth: after every real step the cluster is read again.
"""

from __future__ import annotations

from typing import ClassVar

import msgspec

from pawl.model.binaries import Place
from pawl.model.facts import marks
from pawl.model.facts.cluster import ClusterState
from pawl.model.names import Name, OptionalName, OptionalVersion, VersionText
from pawl.model.version import Minor, Version, arrived


class Action(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, tag_field="do"):
    """Base of all kinds; `do` is the tag in JSON."""

    SECONDS: ClassVar[float]
    """How long it takes: a median measured in the lab (3 + 3 + 3 machines on two cores) or, where
    it mostly waits, what it waits for."""
    BESIDE_PODS: ClassVar[float] = 0.0
    """Seconds that it takes beside the time until the last pod has left the node."""
    LASTS: ClassVar[bool] = False
    """Whether its end state must still be there when the plan has landed."""
    ALWAYS: ClassVar[bool] = False
    """Whether it may begin whatever is unwell, as it takes nothing out of service."""
    ON_CONTROL_PLANE: ClassVar[bool] = False
    """Whether it takes an etcd member or a control-plane machine out: one machine at a time."""
    REMOVES_MACHINE: ClassVar[bool] = False
    """Whether it removes a machine from its pool; the final step then checks the pool sizes."""

    @property
    def kind(self) -> str:
        """Its tag in JSON."""
        return str(self.__struct_config__.tag)

    @property
    def timed_as(self) -> str:
        """The name of the steps that take about as long, and so teach its prediction."""
        return self.kind

    @property
    def host(self) -> str:
        """Return the host that the step works on, "" for none."""
        return ""

    @property
    def node(self) -> str:
        """Return the node that the step drains, "" for none."""
        return ""

    @property
    def source(self) -> str:
        """Return the version that ran before; "" if the step changes none or it is unknown."""
        return ""

    @property
    def fixed_seconds(self) -> float | None:
        """Return how long it lets time pass; None if it works, and takes what its work takes."""
        return None

    @property
    def place(self) -> str:
        """Return the machine or node that may stop answering during the step, "" for none."""
        return self.host or self.node

    @property
    def touches(self) -> tuple[str, ...]:
        """Return the machines to read again around the step; alerts about them are expected."""
        return (self.place,) if self.place else ()

    def reached(self, state: ClusterState) -> bool | None:
        """Return whether its end state stands; None where the cluster cannot tell (not read, or
        known to the journal alone): then it is done once more after it was cut off."""
        return None

    def during(self, state: ClusterState) -> ClusterState:
        """Return the facts at its worst moment, when whatever it stops is stopped."""
        return state

    def after(self, state: ClusterState) -> ClusterState:
        """Return the facts once it is done."""
        return state

    def installs(self, state: ClusterState) -> tuple[Place, ...]:
        """Return the releases that run once it is done, where it changes them."""
        return ()

    def leaves_balancer(self, state: ClusterState) -> bool:
        """Return whether an API server leaves the load balancer for it."""
        return False

    def enters_balancer(self, state: ClusterState) -> bool:
        """Return whether an API server is in the load balancer again when it is done, or anew."""
        return self.leaves_balancer(state)

    def rolls(self, state: ClusterState) -> float:
        """Return the seconds for which it waits for the cluster's own: rolling updates, or a
        kubelet that starts a static pod."""
        return 0.0

    def half_done(self, state: ClusterState) -> bool:
        """Return whether it has stopped something and not brought it back up."""
        return False


class AddMachine(Action, frozen=True, kw_only=True):
    """A new machine from the new image, which takes the place of `replaces`; that runs `source`."""

    machine: Name
    pool: Name
    target: VersionText
    replaces: OptionalName = ""
    source: OptionalVersion = ""

    @property
    def place(self) -> str:
        return self.machine

    def predecessor_id(self, state: ClusterState) -> str:
        """Return the value that the provider records in `Machine.replaces`."""
        node = state.node(self.replaces)
        return marks.identity(state, (node.host if node else "") or self.replaces)

    def during(self, state: ClusterState) -> ClusterState:
        return self.made(state, ready=False)

    def after(self, state: ClusterState) -> ClusterState:
        return self.made(state, ready=True)

    def made(self, state: ClusterState, *, ready: bool) -> ClusterState:
        """Return the facts with the new machine, ready or still booting."""
        raise NotImplementedError


class Swap(Action, frozen=True, kw_only=True):
    """Base of the kinds that change the version of one `component` on one host."""

    LASTS = True
    STATIC_POD: ClassVar[float] = 10.0
    """Seconds that it takes longer by a kubelet. Measured with three control planes on two cores:
    23 to 26 s for an etcd member, 21 to 24 s for an API server."""

    @property
    def component(self) -> str:
        raise NotImplementedError

    @property
    def target(self) -> str:
        raise NotImplementedError

    @property
    def emulate(self) -> str:
        """Return the minor that the component is to emulate, "" for its own."""
        return ""

    def runs(self, state: ClusterState) -> str | None:
        """Return the version that runs now; None where it does not answer."""
        raise NotImplementedError

    def on(self, state: ClusterState) -> str:
        """Return the name of the host."""
        return self.host

    def rolls(self, state: ClusterState) -> float:
        pod = state.installed(self.on(state), self.component).pod
        return self.STATIC_POD if pod else 0.0

    def there(self, state: ClusterState) -> bool | None:
        """Return whether the version that runs is the target, or further that way."""
        return arrived(self.runs(state), self.source, self.target)

    def speaks(self, minor: Minor | None) -> bool:
        """Return whether a component that acts as `minor` acts as planned. On the way up it may
        have gone on since; on the way down its version tells."""
        down = bool(self.source) and Version.parse(self.source) > Version.parse(self.target)
        return down or (minor is not None and minor >= Minor.parse(self.emulate or self.target))

    def installs(self, state: ClusterState) -> tuple[Place, ...]:
        return places(self.on(state), self.target, self.component)

    def half_done(self, state: ClusterState) -> bool:
        host = state.host(self.on(state))
        return host is None or not host.reachable or not host.of(self.component).up


def places(host: str, version: str, *components: str) -> tuple[Place, ...]:
    return tuple(Place(host=host, component=c, version=version) for c in components)


def every(*answers: bool | None) -> bool | None:
    """Return False if any is False, else None if any is None, else True."""
    if any(a is False for a in answers):
        return False
    return None if any(a is None for a in answers) else True


def unread(state: ClusterState, *sources: str) -> bool:
    """Return whether one of these lists could not be read: then what is not in it may be there."""
    return any(u.source in sources for u in state.unread)
