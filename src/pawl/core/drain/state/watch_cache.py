"""Caches pods, nodes, PDBs and volumes from watches, and wakes waiting tasks when they change.

A task subscribes to relevant events, queries the cluster, and sleeps until an event arrives. Events
only trigger a new query, so a late or duplicate event does no harm.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import anyio
from anyio.abc import TaskGroup

from pawl.core.ports.kube import Kube, Pod
from pawl.core.ports.watch import (
    Deleted,
    Listed,
    Upserted,
    WatchedBudget,
    WatchedNode,
    WatchedObject,
    WatchedVolume,
    WatchEvent,
    WatchKind,
    WatchLost,
)

DEBOUNCE_SECONDS = 0.05
"""Seconds to wait after a first Kubernetes watch event, so that related events are handled
together."""
RECHECK_UNWATCHED, RECHECK = 1.0, 15.0
"""The maximum seconds that a task waits for a watch event before it checks the cluster again. The
first value applies while a watch is failing, and the second while all watches work."""
EventFilter = Callable[[WatchEvent], bool]


class Subscription:
    """Wakes an async task when a matching Kubernetes watch event arrives. Call `clear` before
    reading the cached objects, and `wait` afterward."""

    def __init__(self, cache: WatchCache, matches: EventFilter) -> None:
        self._cache, self._matches = cache, matches
        self._event = anyio.Event()

    def notify(self, change: WatchEvent) -> None:
        if self._matches(change):
            self._event.set()

    def clear(self) -> None:
        self._event = anyio.Event()

    def wake_others(self) -> None:
        """Wake all other tasks that wait for watch events, after a change that no Kubernetes watch
        reports, such as room under the limit on concurrent pod starts."""
        for subscription in self._cache.subscriptions:
            if subscription is not self:
                subscription._event.set()

    async def wait(self, seconds: float = RECHECK) -> None:
        """Wait until a matching Kubernetes watch event has arrived since the last call of `clear`,
        or until `seconds` have passed."""
        timeout = min(seconds, RECHECK_UNWATCHED if self._cache.incomplete_reason else RECHECK)
        with anyio.move_on_after(max(0.01, timeout)):
            await self._event.wait()
            await anyio.sleep(DEBOUNCE_SECONDS)


class WatchCache:
    """The current pods, nodes, PDBs and volumes, from watches that `begin` starts."""

    def __init__(self, kube: Kube) -> None:
        self._kube = kube
        self.subscriptions: list[Subscription] = []
        self._listeners: list[Callable[[WatchEvent], None]] = []
        self._started = False
        self._first_event = anyio.Event()
        """Set when the first watch event arrives."""
        self._watch_errors: dict[WatchKind, str] = {}
        self._listed: set[WatchKind] = set()
        self.pods: dict[str, Pod] = {}
        self.unready_pods: dict[str, Pod] = {}
        """The pods that are not Ready, by UID."""
        self.nodes: dict[str, WatchedNode] = {}
        self.budgets: dict[str, WatchedBudget] = {}
        self.volumes: dict[str, WatchedVolume] = {}

    async def begin(self, group: TaskGroup) -> None:
        """Start the watches if necessary, and wait for the first event.

        Later list requests are served from the watches.
        """
        if not self._started:
            self._started = True
            group.start_soon(self._kube.watch, self.apply)
        await self._first_event.wait()

    @property
    def incomplete_reason(self) -> str | None:
        """Why the cache may be out of date, or None if all watches are working."""
        if len(self._listed) < len(_KEYS):
            return "the watches have not started"
        return next(iter(self._watch_errors.values()), None)

    @contextmanager
    def subscribe(self, matches: EventFilter) -> Iterator[Subscription]:
        """Subscribe to the Kubernetes watch events that `matches` accepts, until the `with` block
        ends."""
        subscription = Subscription(self, matches)
        self.subscriptions.append(subscription)
        try:
            yield subscription
        finally:
            self.subscriptions.remove(subscription)

    def add_listener(self, listener: Callable[[WatchEvent], None]) -> None:
        """Register a function that is called with every Kubernetes watch event after the cache is
        updated."""
        self._listeners.append(listener)

    def apply(self, change: WatchEvent) -> None:
        """Update the cache from a watch event, then notify listeners and subscribers."""
        self._index_pods(change)
        match change:
            case Listed(what=what, items=items):
                self._listed.add(what)
                self._watch_errors.pop(what, None)
                known = self._objects(what)
                known.clear()
                known.update({_KEYS[what](i): i for i in items})
            case Upserted(what=what, item=item):
                self._watch_errors.pop(what, None)
                self._objects(what)[_KEYS[what](item)] = item
            case Deleted(what=what, item=item):
                self._watch_errors.pop(what, None)
                self._objects(what).pop(_KEYS[what](item), None)
            case WatchLost(what=what, why=why):
                self._watch_errors[what] = why
        self._first_event.set()
        for listener in self._listeners:
            listener(change)
        for subscription in self.subscriptions:
            subscription.notify(change)

    def _index_pods(self, change: WatchEvent) -> None:
        """Update `unready_pods` from an event that `pods` does not reflect yet."""
        if isinstance(change, WatchLost) or change.what != "pods":
            return
        items = change.items if isinstance(change, Listed) else (change.item,)
        new = [item for item in items if isinstance(item, Pod)]
        uids = self.pods if isinstance(change, Listed) else [pod.uid for pod in new]
        for pod in filter(None, map(self.pods.get, uids)):
            self.unready_pods.pop(pod.uid, None)
        for pod in () if isinstance(change, Deleted) else new:
            if not pod.ready:
                self.unready_pods[pod.uid] = pod

    def _objects(self, what: WatchKind) -> dict[str, WatchedObject]:
        return getattr(self, what)  # type: ignore[no-any-return]


_KEYS: dict[WatchKind, Callable[[WatchedObject], str]] = {
    "pods": lambda i: i.uid,  # type: ignore[union-attr]
    "nodes": lambda i: i.name,
    "budgets": lambda i: f"{i.namespace}/{i.name}",  # type: ignore[union-attr]
    "volumes": lambda i: i.name,
}
