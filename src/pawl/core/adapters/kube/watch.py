"""Lists and watches Kubernetes objects until canceled.

Each kind is listed once and then watched from the list's resource version, which advances with
events and bookmarks. When the server closes a watch, it resumes from the last version, so no event
is missed. After a 410 Gone response, the kind is listed again.

All kinds that affect workload moves are watched and cached in `client.followed`. Changes to the
kinds in `REPORTED_KINDS` are also passed to a callback. A connection is considered dead
after `IDLE_TIMEOUT_SECONDS` seconds without data.
"""

import asyncio
import math
import random
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from functools import partial
from typing import Any

import anyio
import msgspec

from pawl.core.adapters.kube.applications import (
    ENDPOINT_SLICES,
    ControllerObject,
    api_service_of,
    controller_of,
    endpoints_of,
    service_of,
)
from pawl.core.adapters.kube.client import GONE, KubeClient, KubeRefused
from pawl.core.adapters.kube.objects import ApiServiceObject, Attachment, EndpointSlice, Failure
from pawl.core.adapters.kube.pods import node_of, pod_of
from pawl.core.adapters.kube.watch_cache import ObjectIdentity
from pawl.core.formats.workloads.collector import KIND_SCHEMAS
from pawl.core.model.errors import Unreachable
from pawl.core.model.json_input import decode_json
from pawl.core.model.kube.api_objects import BudgetPart, NodePart, ServicePart
from pawl.core.model.kube.api_pods import MovingPod
from pawl.core.model.kube.kinds import PATHS
from pawl.core.ports.watch import (
    APPLICATION_KINDS,
    CONTROLLER_KINDS,
    DRAIN_KINDS,
    Deleted,
    Listed,
    Upserted,
    WatchedBudget,
    WatchedObject,
    WatchedVolume,
    WatchEvent,
    WatchKind,
    WatchLost,
    WatchResumed,
)

IDLE_TIMEOUT_SECONDS = 100.0
WATCH_TIMEOUT_SECONDS = 80
"""The server-side timeout of a watch. It is shorter than the idle timeout, because bookmarks are
optional: a healthy watch of a kind that does not change may receive nothing."""
FIRST_WAIT, LAST_WAIT = 0.2, 10.0
"""Minimum and maximum backoff, in seconds, between retries of a failed watch.

Each delay is up to three times the previous one. The backoff resets after a watch that lasted
longer than the maximum.
"""
MIN_WATCH_SECONDS = 1.0
"""A watch that closes sooner than this without any event counts as failed, as in client-go."""

MAX_CONCURRENT_LISTS = 6
"""Limits concurrent list requests, to avoid overloading an API server during an upgrade."""
NOT_FOUND = 404
MISSING_KIND_RETRY_SECONDS = 60.0
"""The interval for retrying the watch of a resource kind that the API server does not serve."""


def _budget_of(o: BudgetPart) -> WatchedBudget:
    return WatchedBudget(namespace=o.metadata.namespace, name=o.metadata.name, allowed=o.allowed)


def _volume_of(o: Attachment) -> WatchedVolume:
    return WatchedVolume(name=o.metadata.name, node=o.spec.node_name)


REPORTED_KINDS: dict[str, tuple[WatchKind, Any, Callable[[Any], WatchedObject]]] = {
    PATHS["Node"]: ("nodes", NodePart, node_of),
    PATHS["PodDisruptionBudget"]: ("budgets", BudgetPart, _budget_of),
    PATHS["VolumeAttachment"]: ("volumes", Attachment, _volume_of),
    PATHS["Pod"]: ("pods", MovingPod, pod_of),
    PATHS["Service"]: ("services", ServicePart, service_of),
    ENDPOINT_SLICES: ("endpoints", EndpointSlice, endpoints_of),
    PATHS["APIService"]: ("api_services", ApiServiceObject, api_service_of),
    **{
        PATHS[kind]: (what, ControllerObject, partial(controller_of, kind))
        for kind, what in CONTROLLER_KINDS.items()
    },
}
"""The Kubernetes resources whose changes are passed to the watch callback. Maps each API path to an
event category, such as "pods", the struct that decodes its objects, and their conversion."""
WATCHED = tuple(dict.fromkeys((*REPORTED_KINDS, *(PATHS[kind] for kind in KIND_SCHEMAS))))
OnChange = Callable[[WatchEvent], None]


class _Event(msgspec.Struct, frozen=True, kw_only=True):
    type: str
    object: msgspec.Raw


async def watch(
    client: KubeClient,
    on_change: OnChange,
    longest_wait: float = LAST_WAIT,
    first_drain: Callable[[], Awaitable[object]] | None = None,
) -> None:
    """Watch all the Kubernetes resources that a run depends on, concurrently, and pass their
    changes to the callback until canceled. See `Kube.watch` for `first_drain`."""
    list_limit = anyio.Semaphore(MAX_CONCURRENT_LISTS)
    early = [path for path, (what, _, _) in REPORTED_KINDS.items() if what in APPLICATION_KINDS]
    try:
        async with anyio.create_task_group() as group:
            for index, path in enumerate(dict.fromkeys((*early, *WATCHED))):
                if first_drain and index == len(early):
                    await first_drain()
                client.followed.reset(path)
                group.start_soon(_Watch(client, on_change, path, list_limit).run, longest_wait)
    finally:
        client.followed.clear()


class _Watch:
    """Lists and watches one kind of Kubernetes object, and reconnects after failures."""

    def __init__(
        self, client: KubeClient, on_change: OnChange, path: str, list_limit: anyio.Semaphore
    ) -> None:
        self._client, self._path, self._list_limit = client, path, list_limit
        self._cache = client.followed
        self._on_change, self._reported_kind = on_change, REPORTED_KINDS.get(path)
        self._version = ""
        self._failures = 0
        self._is_lost = False

    async def run(
        self, longest_wait: float, sleep: Callable[[float], Awaitable[None]] = anyio.sleep
    ) -> None:
        wait, what = FIRST_WAIT, self._reported_kind[0] if self._reported_kind else None
        while True:
            opened = math.inf
            try:
                if not self._version:
                    async with self._list_limit:
                        await self._list()
                opened = anyio.current_time()
                await self._follow()
                wait = FIRST_WAIT
                continue  # the server closed the watch normally
            except KubeRefused as refused:
                if refused.code == NOT_FOUND and what not in DRAIN_KINDS:
                    if what:  # Kubernetes 1.20 and earlier have no discovery.k8s.io/v1.
                        self._on_change(Listed(what=what, items=()))
                    self._cache.mark_stale(self._path, refused)
                    await sleep(MISSING_KIND_RETRY_SECONDS)
                    continue
                if refused.code == GONE:
                    if self._is_lost and self._version:
                        wait = FIRST_WAIT  # The API is back; outages go unobserved until the list.
                    self._version = ""
                self._report_lost(refused)
            except Unreachable as error:
                self._report_lost(error)
            if anyio.current_time() - opened > LAST_WAIT:
                # Retry through the load balancer, which can move the watch off a stopping server.
                wait, self._failures = FIRST_WAIT, -1
            await sleep(wait)
            wait = min(longest_wait, random.uniform(FIRST_WAIT, wait * 3))
            self._failures += 1

    def _report_lost(self, why: Exception) -> None:
        self._is_lost = True
        self._cache.mark_stale(self._path)
        if self._reported_kind is not None:
            self._on_change(WatchLost(what=self._reported_kind[0], why=str(why)))

    def _report_resumed(self) -> None:
        if self._is_lost and self._reported_kind is not None:
            self._on_change(WatchResumed(what=self._reported_kind[0]))
        self._is_lost = False

    async def _list(self) -> None:
        self._cache.reset(self._path)
        version = ""
        async for page, at in self._client.raw_pages(self._path):
            version = at
            for item in page:
                self._cache.put(self._path, item)
        self._cache.mark_current(self._path)
        self._report_all()
        self._version, self._is_lost = version, False

    def _report_all(self) -> None:
        if self._reported_kind is not None:
            items = tuple(self._item(o) for o in self._cache.snapshot(self._path))
            self._on_change(Listed(what=self._reported_kind[0], items=items))

    async def _follow(self) -> None:
        params = {
            "watch": "1",
            "resourceVersion": self._version,
            "allowWatchBookmarks": "true",
            "timeoutSeconds": str(WATCH_TIMEOUT_SECONDS),
        }
        addresses = self._client.addresses
        base = addresses[self._failures % len(addresses)]
        started, received_event = anyio.current_time(), False
        # A quiet watch sends nothing for up to a minute, but a rejected one fails at once.
        timers: list[asyncio.TimerHandle] = []

        def on_open() -> None:
            loop = asyncio.get_running_loop()
            timers.append(loop.call_later(MIN_WATCH_SECONDS, self._report_resumed))

        stream = self._client.lines(self._path, base, params, IDLE_TIMEOUT_SECONDS, on_open)
        try:
            async with aclosing(stream) as lines:
                async for line in lines:
                    received_event = True
                    self._handle_event(decode_json(line, _Event))
        except msgspec.DecodeError as error:
            raise Unreachable(f"invalid watch event from {self._path}: {error}") from error
        finally:
            for timer in timers:
                timer.cancel()
        if not received_event and anyio.current_time() - started < MIN_WATCH_SECONDS:
            raise Unreachable(f"{base} closes every watch of {self._path} immediately")

    def _handle_event(self, event: _Event) -> None:
        if event.type == "ERROR":
            failure = decode_json(event.object, Failure)
            message = f"the API ended the watch of {self._path}: {failure.message}"
            raise KubeRefused(message, failure.code, failure)
        version = decode_json(event.object, ObjectIdentity).metadata.resource_version
        is_deleted, item = event.type == "DELETED", bytes(event.object)
        was_lost, self._is_lost = self._cache.mark_current(self._path), False
        if event.type == "BOOKMARK":
            if was_lost:  # nothing changed while the watch was disconnected
                self._report_all()
        else:
            (self._cache.drop if is_deleted else self._cache.put)(self._path, item)
            if self._reported_kind is not None:
                change = Deleted if is_deleted else Upserted
                self._on_change(change(what=self._reported_kind[0], item=self._item(item)))
        self._version = version

    def _item(self, item: bytes) -> WatchedObject:
        assert self._reported_kind is not None
        _, struct, convert = self._reported_kind
        return convert(decode_json(item, struct))
