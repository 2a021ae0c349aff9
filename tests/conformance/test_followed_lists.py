"""Readings of all workloads while watches go on: each list once, and never an old one."""

from __future__ import annotations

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
from pawl.core.drain.inventory.api_pods import MovingPod
from pawl.core.ports.watch import WatchEvent
from support.fake_api_server import Answer, FakeApi, RecordedRequest, fake_api
from support.watch_events import PODS, Script, bookmark, event, expired, listing, pod, quiet, until

pytestmark = pytest.mark.anyio
ROLLOUTS = "/apis/argoproj.io/v1alpha1/rollouts"
BROKEN = (500, {"kind": "Status", "code": 500, "message": "etcdserver: no leader"})


class Rig:
    def __init__(self, api: FakeApi, client: KubeClient, heard: list[WatchEvent]) -> None:
        self.api, self.client, self.heard = api, client, heard
        self._workloads = ApiWorkloads(client)

    async def pods(self) -> list[str]:
        """Read all workloads; return the names of their pods."""
        facts = await self._workloads.read()
        assert facts.complete, facts.unread
        return [p.name for p in facts.pods]

    def lists(self) -> Counter[str]:
        return Counter(a.path for a in self.api.asked if "watch" not in a.query)


@asynccontextmanager
async def watched(directory: Path, pods: Callable[[RecordedRequest], Answer]) -> AsyncIterator[Rig]:
    """`pods` answers for them; Rollouts are a kind that this cluster does not serve."""
    served = [path for path in WATCHED if path != ROLLOUTS]
    async with fake_api(directory, {**dict.fromkeys(served, quiet), PODS: pods}) as (api, path):
        client = KubeClient(path, "", 30.0)
        heard: list[WatchEvent] = []
        task = asyncio.create_task(ApiKube(client, FIRST_WAIT).watch(heard.append))
        try:
            await until(lambda: heard)
            yield Rig(api, client, heard)
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            await client.aclose()


def of_pods(rig: Rig) -> int:
    return sum(c.what == "pods" for c in rig.heard)


async def test_each_list_is_asked_for_once_however_often_it_is_read(tmp_path: Path) -> None:
    async with watched(tmp_path, Script([listing("5", pod("a", "3"))], [])) as rig:
        served = set(WATCHED) - {ROLLOUTS}
        await until(lambda: {a.path for a in rig.api.asked if "watch" in a.query} == served)
        before = rig.lists()
        for _ in range(4):
            assert await rig.pods() == ["a"]
        assert rig.lists() == before


async def test_a_reading_knows_what_has_changed_since(tmp_path: Path) -> None:
    changes = event("ADDED", pod("b", "6")) + event("DELETED", pod("a", "7"))
    async with watched(tmp_path, Script([listing("5", pod("a", "3"))], [(200, changes)])) as rig:
        await until(lambda: of_pods(rig) == 3)
        assert await rig.pods() == ["b"]
        assert rig.lists()[PODS] == 1


async def test_a_pod_that_goes_while_the_list_is_read_breaks_no_reading(tmp_path: Path) -> None:
    """A long list is read page by page, and a node that is emptied loses pods meanwhile."""
    names = [f"pod-{n:04}" for n in range(PAGE_SIZE + 2)]
    pods = listing("5", *(pod(name, "3") for name in names))
    async with watched(tmp_path, Script([pods], [])) as rig:
        await until(lambda: of_pods(rig) == 1)
        read: list[str] = []
        async for page in rig.client.pages(PODS, MovingPod, followed=True):
            read += [p.metadata.name for p in page]
            rig.client.followed.drop(PODS, json.dumps(pod(names[-1], "6")).encode())
        assert read == names
        assert await rig.pods() == names[:-1]


async def test_after_a_gap_the_list_is_read_anew(tmp_path: Path) -> None:
    lists = [listing("5", pod("a", "3")), listing("50", pod("z", "40"))]
    async with watched(tmp_path, Script(lists, [(200, expired())])) as rig:
        await until(lambda: of_pods(rig) == 2)
        assert await rig.pods() == ["z"]
        assert rig.lists()[PODS] == 2


async def test_while_a_watch_hears_nothing_the_api_is_asked(tmp_path: Path) -> None:
    asked: list[RecordedRequest] = []

    def api(request: RecordedRequest) -> Answer:
        """Its watch breaks, and is there again once somebody has read the list."""
        if "watch" not in request.query:
            asked.append(request)
            return 200, listing("5", pod(f"read-{len(asked)}", "3"))
        return (200, bookmark("9")) if len(asked) > 1 else BROKEN

    async with watched(tmp_path, api) as rig:
        await until(lambda: of_pods(rig) > 1)
        assert await rig.pods() == ["read-2"]
        heard = of_pods(rig)
        await until(lambda: of_pods(rig) > heard)
        assert await rig.pods() == ["read-1"], "nothing has happened since the first list"
        assert len(asked) == 2
