"""Lists and watches Kubernetes objects until canceled.

Each kind is listed once and then watched from the list's resource version, which advances with
events and bookmarks. When the server closes a watch, it resumes from the last version, so no event
is missed. After a 410 Gone response, the kind is listed again.

All kinds that affect workload moves are watched and cached in `client.followed`. Changes to pods,
nodes, PDBs and volume attachments are also passed to a callback. A connection is considered dead
after `SILENCE` seconds without data; a healthy watch receives a bookmark about once a minute.
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable
from contextlib import aclosing
from typing import Any

import anyio
import msgspec

from pawl.adapters.kube.client import GONE, UNREADABLE, KubeClient, KubeRefused
from pawl.adapters.kube.followed import Named
from pawl.adapters.kube.objects import Attachment, Failure
from pawl.adapters.kube.pods import node_of, pod_of
from pawl.model.errors import Unreachable
from pawl.ports.watch import (
    Change,
    Gone,
    Item,
    Listed,
    Put,
    WatchedBudget,
    WatchedVolume,
    WatchLost,
    What,
)
from pawl.workloads.gather import PARTS
from pawl.workloads.kinds import PATHS
from pawl.workloads.objects import BudgetPart, NodePart
from pawl.workloads.pod_objects import MovingPod

SILENCE = 100.0
SERVED = 300
"""The server-side timeout of a watch. Reconnecting spreads the load across API servers."""
FIRST_WAIT, LAST_WAIT = 0.2, 10.0
"""Minimum and maximum backoff, in seconds, between retries of a failed watch.

Each delay is up to three times the previous one. The backoff resets after a watch that lasted
longer than the maximum.
"""
SHORTEST = 1.0
"""A watch that closes sooner than this without any event counts as failed, as in client-go."""

LISTS_AT_ONCE = 6
"""Limits concurrent list requests, to avoid overloading an API server during an upgrade."""
NOT_FOUND = 404
NOT_SERVED = 60.0
"""The retry interval for a kind that the cluster does not serve."""

TOLD: dict[str, tuple[What, Any]] = {
    PATHS["Node"]: ("nodes", NodePart),
    PATHS["PodDisruptionBudget"]: ("budgets", BudgetPart),
    PATHS["VolumeAttachment"]: ("volumes", Attachment),
    PATHS["Pod"]: ("pods", MovingPod),
}
"""For each API path whose changes go to the callback: the change category and object struct."""
WATCHED = tuple(dict.fromkeys((*TOLD, *(PATHS[kind] for kind in PARTS))))
Tell = Callable[[Change], None]


class _Event(msgspec.Struct, frozen=True, kw_only=True):
    type: str
    object: msgspec.Raw


async def watch(client: KubeClient, tell: Tell, longest_wait: float = LAST_WAIT) -> None:
    """Watch all kinds concurrently and report changes to the callback, until canceled."""
    for path in WATCHED:
        client.followed.expect(path)
    list_limit = anyio.Semaphore(LISTS_AT_ONCE)
    try:
        async with anyio.create_task_group() as group:
            for path in WATCHED:
                group.start_soon(_Watch(client, tell, path, list_limit).run, longest_wait)
    finally:
        client.followed.forget()


class _Watch:
    """Lists and watches one kind of Kubernetes object, and reconnects after failures."""

    def __init__(self, client: KubeClient, tell: Tell, path: str, turns: anyio.Semaphore) -> None:
        self._client, self._path, self._turns = client, path, turns
        self._kept = client.followed
        self._tell, self._told = tell, TOLD.get(path)
        self._version = ""
        self._turn = 0

    async def run(self, longest_wait: float) -> None:
        wait = FIRST_WAIT
        while True:
            opened = math.inf
            try:
                if not self._version:
                    async with self._turns:
                        await self._list()
                opened = anyio.current_time()
                await self._follow()
                wait = FIRST_WAIT
                continue  # the server closed the watch normally
            except KubeRefused as refused:
                if refused.code == NOT_FOUND and self._told is None:
                    self._kept.lose(self._path, refused)
                    await anyio.sleep(NOT_SERVED)
                    continue
                if refused.code == GONE:
                    self._version = ""
                self._lost(refused)
            except Unreachable as error:
                self._lost(error)
            if anyio.current_time() - opened > LAST_WAIT:
                wait = FIRST_WAIT
            await anyio.sleep(wait)
            wait = min(longest_wait, random.uniform(FIRST_WAIT, wait * 3))
            self._turn += 1

    def _lost(self, why: Exception) -> None:
        self._kept.lose(self._path)
        if self._told is not None:
            self._tell(WatchLost(what=self._told[0], why=str(why)))

    async def _list(self) -> None:
        self._kept.expect(self._path)
        version = ""
        async for page, at in self._client.raw_pages(self._path):
            version = at
            for item in page:
                self._kept.put(self._path, item)
        self._kept.serve(self._path)
        self._tell_all()
        self._version = version

    def _tell_all(self) -> None:
        if self._told is not None:
            items = tuple(self._item(o) for o in self._kept.now(self._path))
            self._tell(Listed(what=self._told[0], items=items))

    async def _follow(self) -> None:
        params = {
            "watch": "1",
            "resourceVersion": self._version,
            "allowWatchBookmarks": "true",
            "timeoutSeconds": str(SERVED),
        }
        addresses = self._client.addresses
        base = addresses[self._turn % len(addresses)]
        started, received_event = anyio.current_time(), False
        async with aclosing(self._client.lines(self._path, base, params, SILENCE)) as lines:
            async for line in lines:
                received_event = True
                try:
                    self._event(msgspec.json.decode(line, type=_Event))
                except UNREADABLE as error:
                    raise Unreachable(f"invalid watch event from {self._path}: {error}") from error
        if not received_event and anyio.current_time() - started < SHORTEST:
            raise Unreachable(f"{base} closes every watch of {self._path} immediately")

    def _event(self, event: _Event) -> None:
        if event.type == "ERROR":
            failure = msgspec.json.decode(event.object, type=Failure)
            message = f"the API ended the watch of {self._path}: {failure.message}"
            raise KubeRefused(message, failure.code, failure)
        version = msgspec.json.decode(event.object, type=Named).metadata.resource_version
        is_deleted, item = event.type == "DELETED", bytes(event.object)
        was_lost = self._kept.serve(self._path)
        if event.type == "BOOKMARK":
            if was_lost:  # nothing changed while the watch was disconnected
                self._tell_all()
        else:
            (self._kept.drop if is_deleted else self._kept.put)(self._path, item)
            if self._told is not None:
                change = Gone if is_deleted else Put
                self._tell(change(what=self._told[0], item=self._item(item)))
        self._version = version

    def _item(self, item: bytes) -> Item:
        assert self._told is not None
        return _item(msgspec.json.decode(item, type=self._told[1]))


def _item(o: object) -> Item:
    match o:
        case MovingPod():
            return pod_of(o)
        case NodePart():
            return node_of(o)
        case BudgetPart():
            return WatchedBudget(
                namespace=o.metadata.namespace, name=o.metadata.name, allowed=o.allowed
            )
        case Attachment():
            return WatchedVolume(name=o.metadata.name, node=o.spec.node_name)
    raise TypeError(f"{type(o).__name__} is not watched")
