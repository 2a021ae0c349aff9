"""Caches pods, nodes, PDBs and volumes from watches, and wakes waiting tasks when they change.

A task subscribes to relevant events, queries the cluster, and sleeps until an event arrives. Events
only trigger a new query, so a late or duplicate event does no harm.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import anyio
from anyio.abc import TaskGroup

from pawl.ports.kube import Kube, Pod
from pawl.ports.watch import (
    Change,
    Gone,
    Item,
    Listed,
    Put,
    WatchedBudget,
    WatchedNode,
    WatchedVolume,
    WatchLost,
    What,
)

SETTLES = 0.05
"""Seconds to wait after the first event, so that related events are handled together."""
RECHECK_UNWATCHED, RECHECK = 1.0, 15.0
"""The maximum seconds between two queries: without a working watch, and with one."""
Matches = Callable[[Change], bool]


class Subscription:
    """Wakes a task on matching watch events. Call `clear` before querying and `wait` afterward."""

    def __init__(self, cache: WatchCache, matches: Matches) -> None:
        self._cache, self._matches = cache, matches
        self._event = anyio.Event()

    def notify(self, change: Change) -> None:
        if self._matches(change):
            self._event.set()

    def clear(self) -> None:
        self._event = anyio.Event()

    def wake_others(self) -> None:
        """Wake all other subscribers after a change that no watch reports, such as a free slot."""
        for subscription in self._cache.subscriptions:
            if subscription is not self:
                subscription._event.set()

    async def wait(self, seconds: float = RECHECK) -> None:
        """Wait until a matching event has arrived since `clear`, or until `seconds` have passed."""
        timeout = min(seconds, RECHECK_UNWATCHED if self._cache.incomplete else RECHECK)
        with anyio.move_on_after(max(0.01, timeout)):
            await self._event.wait()
            await anyio.sleep(SETTLES)


class WatchCache:
    """The current pods, nodes, PDBs and volumes, from watches that `begin` starts."""

    def __init__(self, kube: Kube) -> None:
        self._kube = kube
        self.subscriptions: list[Subscription] = []
        self._listeners: list[Callable[[Change], None]] = []
        self._begun = False
        self._told = anyio.Event()
        """Set when the first watch event arrives."""
        self._lost: dict[What, str] = {}
        self._listed: set[What] = set()
        self.pods: dict[str, Pod] = {}
        self.nodes: dict[str, WatchedNode] = {}
        self.budgets: dict[str, WatchedBudget] = {}
        self.volumes: dict[str, WatchedVolume] = {}

    async def begin(self, group: TaskGroup) -> None:
        """Start the watches if necessary, and wait for the first event.

        Later list requests are served from the watches.
        """
        if not self._begun:
            self._begun = True
            group.start_soon(self._kube.watch, self.apply)
        await self._told.wait()

    @property
    def incomplete(self) -> str:
        """Why the cache may be out of date, or "" if all watches are working."""
        if len(self._listed) < len(_KEYS):
            return "the watches have not started"
        return next(iter(self._lost.values()), "")

    @contextmanager
    def subscribe(self, matches: Matches) -> Iterator[Subscription]:
        """Subscribe to the events that `matches` accepts, for the duration of the context."""
        subscription = Subscription(self, matches)
        self.subscriptions.append(subscription)
        try:
            yield subscription
        finally:
            self.subscriptions.remove(subscription)

    def add_listener(self, listener: Callable[[Change], None]) -> None:
        """Register a function that is called with every event after the cache is updated."""
        self._listeners.append(listener)

    def apply(self, change: Change) -> None:
        """Update the cache from a watch event, then notify listeners and subscribers."""
        match change:
            case Listed(what=what, items=items):
                self._listed.add(what)
                self._lost.pop(what, None)
                known = self._of(what)
                known.clear()
                known.update({_KEYS[what](i): i for i in items})
            case Put(what=what, item=item):
                self._lost.pop(what, None)
                self._of(what)[_KEYS[what](item)] = item
            case Gone(what=what, item=item):
                self._lost.pop(what, None)
                self._of(what).pop(_KEYS[what](item), None)
            case WatchLost(what=what, why=why):
                self._lost[what] = why
        self._told.set()
        for listener in self._listeners:
            listener(change)
        for subscription in self.subscriptions:
            subscription.notify(change)

    def _of(self, what: What) -> dict[str, Item]:
        return getattr(self, what)  # type: ignore[no-any-return]


_KEYS: dict[What, Callable[[Item], str]] = {
    "pods": lambda i: i.uid,  # type: ignore[union-attr]
    "nodes": lambda i: i.name,
    "budgets": lambda i: f"{i.namespace}/{i.name}",  # type: ignore[union-attr]
    "volumes": lambda i: i.name,
}
