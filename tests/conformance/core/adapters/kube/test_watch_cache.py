"""Workload reads use the watch cache, which lists each kind once and never serves stale data."""

import asyncio
import json
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from pawl.core.adapters.kube import ApiKube, KubeClient
from pawl.core.adapters.kube.client import PAGE_SIZE
from pawl.core.adapters.kube.watch import FIRST_WAIT, WATCHED
from pawl.core.adapters.kube.workloads import ApiWorkloads
from pawl.core.model.kube.api_pods import MovingPod
from pawl.core.ports.watch import WatchEvent
from support.fake_api_server import Answer, FakeApi, RecordedRequest, fake_api
from support.watch_events import (
    PODS,
    ScriptedResponses,
    bookmark,
    event,
    expired,
    listing,
    no_events,
    pod,
    until,
)

pytestmark = pytest.mark.anyio
ROLLOUTS = "/apis/argoproj.io/v1alpha1/rollouts"
BROKEN = (500, {"kind": "Status", "code": 500, "message": "etcdserver: no leader"})


class Rig:
    def __init__(self, api: FakeApi, client: KubeClient, received_events: list[WatchEvent]) -> None:
        self.api, self.client, self.received_events = api, client, received_events
        self._workloads = ApiWorkloads(client)

    async def pods(self) -> list[str]:
        """Read all workloads; return the names of their pods."""
        facts = await self._workloads.read()
        assert facts.complete, facts.unread
        return [p.name for p in facts.pods]

    def lists(self) -> Counter[str]:
        return Counter(a.path for a in self.api.requests if "watch" not in a.query)


@asynccontextmanager
async def watched(directory: Path, pods: Callable[[RecordedRequest], Answer]) -> AsyncIterator[Rig]:
    """Start watching a fake API server. `pods` handles pod requests, and Rollouts are not
    served."""
    served = [path for path in WATCHED if path != ROLLOUTS]
    async with fake_api(directory, {**dict.fromkeys(served, no_events), PODS: pods}) as (api, path):
        client = KubeClient(path, "", 30.0)
        events: list[WatchEvent] = []
        task = asyncio.create_task(ApiKube(client, FIRST_WAIT).watch(events.append))
        try:
            await until(lambda: events)
            yield Rig(api, client, events)
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            await client.aclose()


def pod_event_count(rig: Rig) -> int:
    return sum(c.what == "pods" for c in rig.received_events)


async def test_repeated_reads_list_each_kind_only_once(tmp_path: Path) -> None:
    async with watched(tmp_path, ScriptedResponses([listing("5", pod("a", "3"))], [])) as rig:
        served = set(WATCHED) - {ROLLOUTS}
        await until(lambda: {a.path for a in rig.api.requests if "watch" in a.query} == served)
        before = rig.lists()
        for _ in range(4):
            assert await rig.pods() == ["a"]
        assert rig.lists() == before


async def test_read_reflects_watch_events(tmp_path: Path) -> None:
    changes = event("ADDED", pod("b", "6")) + event("DELETED", pod("a", "7"))
    async with watched(
        tmp_path, ScriptedResponses([listing("5", pod("a", "3"))], [(200, changes)])
    ) as rig:
        await until(lambda: pod_event_count(rig) == 3)
        assert await rig.pods() == ["b"]
        assert rig.lists()[PODS] == 1


async def test_pod_deleted_during_a_paged_read_does_not_break_the_read(tmp_path: Path) -> None:
    """A long list is read in pages, while a drain deletes pods from it."""
    names = [f"pod-{n:04}" for n in range(PAGE_SIZE + 2)]
    pods = listing("5", *(pod(name, "3") for name in names))
    async with watched(tmp_path, ScriptedResponses([pods], [])) as rig:
        await until(lambda: pod_event_count(rig) == 1)
        read: list[str] = []
        async for page in rig.client.pages(PODS, MovingPod, followed=True):
            read += [p.metadata.name for p in page]
            rig.client.followed.drop(PODS, json.dumps(pod(names[-1], "6")).encode())
        assert read == names
        assert await rig.pods() == names[:-1]


async def test_expired_watch_causes_a_relist(tmp_path: Path) -> None:
    lists = [listing("5", pod("a", "3")), listing("50", pod("z", "40"))]
    async with watched(tmp_path, ScriptedResponses(lists, [(200, expired())])) as rig:
        await until(lambda: pod_event_count(rig) == 2)
        assert await rig.pods() == ["z"]
        assert rig.lists()[PODS] == 2


async def test_read_queries_the_api_server_while_the_watch_is_down(tmp_path: Path) -> None:
    requests: list[RecordedRequest] = []

    def api(request: RecordedRequest) -> Answer:
        """Fail the watch until the pods have been listed a second time."""
        if "watch" not in request.query:
            requests.append(request)
            return 200, listing("5", pod(f"read-{len(requests)}", "3"))
        return (200, bookmark("9")) if len(requests) > 1 else BROKEN

    async with watched(tmp_path, api) as rig:
        await until(lambda: pod_event_count(rig) > 1)
        assert await rig.pods() == ["read-2"]
        initial_count = pod_event_count(rig)
        await until(lambda: pod_event_count(rig) > initial_count)
        assert await rig.pods() == ["read-1"], "nothing has changed since the first list"
        assert len(requests) == 2
