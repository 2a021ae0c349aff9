"""Caches the objects from the watches of a run, and wakes waiting tasks when they change.

A task subscribes to relevant events, queries the cluster, and sleeps until an event arrives. Events
only trigger a new query, so a late or duplicate event does no harm.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import Any

import anyio
from anyio.abc import TaskGroup

from pawl.core.ports.kube import Kube
from pawl.core.ports.pod import Pod
from pawl.core.ports.watch import (
    DRAIN_KINDS,
    Deleted,
    Listed,
    Upserted,
    WatchedBudget,
    WatchedNode,
    WatchedObject,
    WatchEvent,
    WatchKind,
    WatchLost,
    WatchResumed,
)

DEBOUNCE_SECONDS = 0.05
"""Seconds to wait after a first Kubernetes watch event, so that related events are handled
together."""
MAX_DEBOUNCE_SECONDS = 2.0
"""The limit up to which that wait grows with the number of subscribers. Concurrent drains wake each
other, so their API requests would otherwise grow with the square of their number."""
RECHECK_UNWATCHED, RECHECK = 1.0, 15.0
"""The maximum seconds that a task waits for a watch event before it checks the cluster again. The
first value applies while a watch is failing, and the second while all watches work."""
FIRST_EVENT_SECONDS = 60.0
"""The longest wait for the watches to start. A drain also works without them, by polling."""
EventFilter = Callable[[WatchEvent], bool]
Observer = Callable[[WatchedObject | None, WatchedObject | None], None]
"""Receives the old and the new state of an object. Both are None if a watch's status changed."""


class Subscription:
    """Wakes an async task when a matching Kubernetes watch event arrives. Call `clear` before
    reading the cached objects, and `wait` afterward."""

    def __init__(self, cache: WatchCache, matches: EventFilter) -> None:
        self._cache, self._matches = cache, matches
        self.needs_slots = True
        """Whether `wake_others` wakes this task."""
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
            if subscription is not self and subscription.needs_slots:
                subscription._event.set()

    async def wait(self, seconds: float = RECHECK) -> None:
        """Wait until a matching Kubernetes watch event has arrived since the last call of `clear`,
        or until `seconds` have passed."""
        timeout = min(seconds, RECHECK_UNWATCHED if self._cache.incomplete_reason else RECHECK)
        with anyio.move_on_after(max(0.01, timeout)):
            await self._event.wait()
            factor = max(1, len(self._cache.subscriptions) - 1)
            await anyio.sleep(min(factor * DEBOUNCE_SECONDS, MAX_DEBOUNCE_SECONDS))


class WatchCache:
    """The current state of the watched objects, from watches that `start` or `begin` starts."""

    def __init__(self, kube: Kube) -> None:
        self._kube = kube
        self.subscriptions: list[Subscription] = []
        self._listeners: list[Callable[[WatchEvent], None]] = []
        self._started = False
        self._observer: Observer = lambda old, new: None
        self._draining, self._first_event = anyio.Event(), anyio.Event()
        """Set when the first drain begins, and when the watches for drains have started."""
        self._defers_listeners = False
        self._watch_errors: dict[WatchKind, str] = {}
        self._listed: set[WatchKind] = set()
        self.pods: dict[str, Pod] = {}
        self.unready_pods: dict[str, Pod] = {}
        """The pods that are not Ready, by UID."""
        self.nodes: dict[str, WatchedNode] = {}
        self._objects: dict[str, dict[str, Any]] = defaultdict(
            dict, pods=self.pods, nodes=self.nodes
        )

    def start(self, group: TaskGroup, observer: Observer) -> None:
        """Start the watches of `APPLICATION_KINDS`. Listeners receive no events until `begin`."""
        self._started, self._observer, self._defers_listeners = True, observer, True
        group.start_soon(self._kube.watch, self.apply, self._draining.wait)

    async def begin(self, group: TaskGroup) -> None:
        """Start the watches that drains need if necessary, and wait for the first event.

        Later list requests are served from the watches.
        """
        if not self._started:
            self.start(group, self._observer)
        if self._defers_listeners:
            self._defers_listeners = False
            self._draining.set()
            for what in (kind for kind in DRAIN_KINDS if kind in self._listed):
                self._notify(Listed(what=what, items=tuple(self._objects[what].values())))
        with anyio.move_on_after(FIRST_EVENT_SECONDS):
            await self._first_event.wait()
        self._first_event.set()

    @property
    def incomplete_reason(self) -> str | None:
        """Why the objects that drains need may be out of date, or None if their watches work."""
        return self.failure(DRAIN_KINDS)

    def failure(self, kinds: Collection[WatchKind]) -> str | None:
        """Return why the objects of these kinds may be out of date, or None."""
        errors = (why for what, why in self._watch_errors.items() if what in kinds)
        is_listed = self._listed.issuperset(kinds)
        return next(errors, None if is_listed else "the watches have not started")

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
        known = self._objects[change.what]
        self._watch_errors.pop(change.what, None)
        match change:
            case Listed(what=what, items=items):
                self._listed.add(what)
                before = dict(known)
                known.clear()
                known.update({_key(i): i for i in items})
                for key in before | known:
                    if before.get(key) != known.get(key):
                        self._observer(before.get(key), known.get(key))
                self._observer(None, None)
            case Upserted(item=item):
                if (old := known.get(_key(item))) != item:
                    self._observer(old, item)
                known[_key(item)] = item
            case Deleted(item=item):
                self._observer(known.pop(_key(item), None), None)
            case WatchLost(what=what, why=why):
                self._watch_errors[what] = why
                self._observer(None, None)
            case WatchResumed():
                self._observer(None, None)
        if change.what in DRAIN_KINDS and not self._defers_listeners:
            self._first_event.set()
            self._notify(change)

    def _notify(self, change: WatchEvent) -> None:
        for listener in self._listeners:
            listener(change)
        for subscription in self.subscriptions:
            subscription.notify(change)

    def _index_pods(self, change: WatchEvent) -> None:
        """Update `unready_pods` from an event that `pods` does not reflect yet."""
        if isinstance(change, WatchLost | WatchResumed) or change.what != "pods":
            return
        items = change.items if isinstance(change, Listed) else (change.item,)
        new = [item for item in items if isinstance(item, Pod)]
        uids = self.pods if isinstance(change, Listed) else [pod.uid for pod in new]
        for pod in filter(None, map(self.pods.get, uids)):
            self.unready_pods.pop(pod.uid, None)
        for pod in () if isinstance(change, Deleted) else new:
            if not pod.ready:
                self.unready_pods[pod.uid] = pod


def _key(item: WatchedObject) -> str:
    if isinstance(item, WatchedBudget):
        return f"{item.namespace}/{item.name}"
    return item.uid if isinstance(item, Pod) else item.name
