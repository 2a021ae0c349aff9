"""The steps that a run is currently executing."""

from collections import defaultdict
from dataclasses import dataclass, field

import anyio

from pawl.core.model.plan import Step
from pawl.core.ports.artifacts import Artifact
from pawl.core.ports.shared_call import SharedCall


@dataclass
class ActiveSteps:
    """The steps of the plan that are currently running, and their outcome so far.

    `over` is set when a step ends, and is replaced when the next observation starts. While it is
    set, the cluster state does not yet reflect that step's result.
    """

    steps: dict[str, Step] = field(default_factory=dict)
    cancelable: dict[str, anyio.CancelScope] = field(default_factory=dict)
    window_bound: set[str] = field(default_factory=set)
    """The steps that stop at a safe point when the maintenance window closes or a freeze begins."""
    over: anyio.Event = field(default_factory=anyio.Event)
    resize_lock: anyio.Lock = field(default_factory=anyio.Lock)
    """Held by the step that is changing the size of a machine group."""
    fetches: dict[tuple[str, str, str], SharedCall[Artifact]] = field(
        default_factory=lambda: defaultdict(SharedCall)
    )
    """Lets concurrent steps hash the files of a (component, version, architecture) only once."""
    fatal: BaseException | None = None
    failed: str = ""

    def hosts(self) -> set[str]:
        """Return the hosts that the running steps affect."""
        return {h for s in self.steps.values() for h in s.action.affected_hosts}
