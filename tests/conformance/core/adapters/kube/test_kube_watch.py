"""Watches deliver a list and then its changes, and they resume after any interruption."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest

from pawl.core.adapters.kube import ApiKube, KubeClient
from pawl.core.adapters.kube.watch import FIRST_WAIT, LAST_WAIT, _Watch
from pawl.core.model.errors import Unreachable
from pawl.core.ports.pod import Pod
from pawl.core.ports.watch import (
    Deleted,
    Listed,
    Upserted,
    WatchedNode,
    WatchEvent,
    WatchLost,
    WatchResumed,
)
from support.fake_api_server import RecordedRequest, fake_api
from support.watch_events import (
    EMPTY,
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


@asynccontextmanager
async def watch_pods(
    directory: Path, script: Callable[[RecordedRequest], tuple[int, object]]
) -> AsyncIterator[list[WatchEvent]]:
    """Watch pods for the duration of the block, and yield the list that collects their events."""
    others = ("/api/v1/nodes", "/apis/policy/v1/poddisruptionbudgets",
              "/apis/storage.k8s.io/v1/volumeattachments")  # fmt: skip
    async with fake_api(directory, {PODS: script, **dict.fromkeys(others, no_events)}) as (_, path):
        client = KubeClient(path, "", 30.0)
        events: list[WatchEvent] = []
        task = asyncio.create_task(
            ApiKube(client, FIRST_WAIT).watch(
                lambda c: events.append(c) if c.what == "pods" else None
            )
        )
        try:
            yield events
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            await client.aclose()


async def test_quiet_watch_reports_that_it_has_reconnected(tmp_path: Path) -> None:
    script = ScriptedResponses([listing("5")], [(500, {"message": "shutting down"}), (200, ...)])
    async with watch_pods(tmp_path, script) as seen:
        await until(lambda: len(seen) == 3)
    assert [type(change) for change in seen] == [Listed, WatchLost, WatchResumed]


async def test_watch_resumes_from_the_last_event_or_bookmark(tmp_path: Path) -> None:
    script = ScriptedResponses(
        [listing("5", pod("a", "3"))],
        [
            (200, event("ADDED", pod("b", "6")) + bookmark("9")),
            (200, event("DELETED", pod("a", "11"))),
        ],
    )
    async with watch_pods(tmp_path, script) as seen:
        await until(lambda: len(script.queries) == 3)
        first, second, third = seen
        assert isinstance(first, Listed)
        assert [p.name for p in first.items] == ["a"]
        assert isinstance(second, Upserted)
        assert isinstance(second.item, Pod)
        assert (second.item.name, second.item.node) == ("b", "n1")
        assert isinstance(third, Deleted)
        assert third.item.name == "a"
    assert [q["resourceVersion"] for q in script.queries] == ["5", "9", "11"]
    assert {q["allowWatchBookmarks"] for q in script.queries} == {"true"}


async def test_watch_resumes_when_the_virtual_ip_moves(tmp_path: Path) -> None:
    """The connection is never closed, and the idle timeout alone would take 100 s."""
    script = ScriptedResponses([listing("5")], [])
    async with fake_api(tmp_path, {PODS: script}) as (api, path):
        client = KubeClient(path, "", 30.0)
        task = asyncio.create_task(ApiKube(client, FIRST_WAIT).watch(lambda _: None))
        try:
            await until(lambda: PODS in api.unanswered)
            # Wait for the TCP acknowledgment, or the request is retransmitted.
            await asyncio.sleep(0.5)
            try:
                api.forget(PODS)
            except PermissionError:
                pytest.skip("needs root, to drop a connection in silence")
            await until(lambda: len(script.queries) == 2)
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            await client.aclose()


async def test_idle_stream_error_includes_the_timeout(tmp_path: Path) -> None:
    async with fake_api(tmp_path, {PODS: (200, None)}) as (_, path):
        client = KubeClient(path, "", 30.0)
        with pytest.raises(Unreachable, match=r"within 0\.2 s"):
            await anext(client.lines(PODS, client.addresses[0], idle_timeout=0.2))
        await client.aclose()


async def test_unicode_line_separator_in_an_object_does_not_end_the_watch(tmp_path: Path) -> None:
    """Some libraries treat U+0085 as a line break. It results from decoding a Windows-1252 ellipsis
    as Latin-1, and the API server sends it unescaped."""
    odd = json.dumps({"type": "ADDED", "object": pod("b", "6", annotations={"a": "and so on\x85"})},
                     ensure_ascii=False)  # fmt: skip
    script = ScriptedResponses([listing("5")], [(200, f"{odd}\n".encode())])
    async with watch_pods(tmp_path, script) as seen:
        await until(lambda: len(script.queries) == 2)
        assert [type(c) for c in seen] == [Listed, Upserted]


@pytest.mark.parametrize(
    "gone", [(200, expired()), (410, {"kind": "Status", "code": 410, "message": "gone"})]
)
async def test_http_410_causes_a_relist_that_replaces_the_cache(
    tmp_path: Path, gone: tuple[int, object]
) -> None:
    script = ScriptedResponses([listing("5", pod("a", "3")), listing("50", pod("z", "40"))], [gone])
    async with watch_pods(tmp_path, script) as seen:
        await until(lambda: len(script.queries) == 2)
        assert [[p.name for p in c.items] for c in seen if isinstance(c, Listed)] == [["a"], ["z"]]
    assert [q["resourceVersion"] for q in script.queries] == ["5", "50"]


@pytest.mark.parametrize(
    "answer", [(200, expired()), (410, {"kind": "Status", "code": 410}), (200, b"")]
)
async def test_watch_that_ends_immediately_is_reopened_with_backoff(
    tmp_path: Path, answer: tuple[int, object]
) -> None:
    """Regression test: pawl listed all pods hundreds of times per second when the API server's
    watch cache was behind."""
    requests: list[str] = []

    def pods(request: RecordedRequest) -> tuple[int, object]:
        requests.append(request.query.get("watch", ""))
        return answer if "watch" in request.query else EMPTY

    async with watch_pods(tmp_path, pods) as seen:
        await until(lambda: len(requests) >= 2)
        await asyncio.sleep(1.0)
        assert any(isinstance(c, WatchLost) for c in seen)
    assert len(requests) <= 2 * (1 + 1.0 / FIRST_WAIT) + 1


async def test_watch_is_reported_as_lost_until_the_api_server_recovers(tmp_path: Path) -> None:
    broken = (500, {"kind": "Status", "code": 500, "message": "etcdserver: no leader"})
    script = ScriptedResponses(
        [listing("5")], [broken, broken, (200, event("ADDED", pod("b", "6")))]
    )
    async with watch_pods(tmp_path, script) as seen:
        await until(lambda: any(isinstance(c, Upserted) for c in seen))
        assert [type(c) for c in seen] == [Listed, WatchLost, WatchLost, Upserted]
        assert isinstance(seen[1], WatchLost)
        assert "no leader" in seen[1].why
    assert [q["resourceVersion"] for q in script.queries][:3] == ["5", "5", "5"], (
        "no events are missed"
    )


async def test_watch_that_expired_during_an_api_outage_is_listed_without_backoff(
    tmp_path: Path,
) -> None:
    waits: list[float] = []

    async def sleep(seconds: float) -> None:
        waits.append(seconds)

    failures: list[tuple[int, object]] = [(500, {"message": "shutting down"})] * 3
    script = ScriptedResponses([listing("5"), listing("9")], [*failures, (200, expired())])
    async with fake_api(tmp_path, {PODS: script}) as (_, path):
        client = KubeClient(path, "", 30.0)
        async with anyio.create_task_group() as group:
            group.start_soon(_Watch(client, print, PODS, anyio.Semaphore(1)).run, LAST_WAIT, sleep)
            await until(lambda: not script.lists)
            group.cancel_scope.cancel()
        await client.aclose()
    assert waits[2] > waits[3] == FIRST_WAIT


async def test_invalid_event_line_is_reported_as_a_lost_watch(tmp_path: Path) -> None:
    script = ScriptedResponses([listing("5")], [(200, b"<html>502</html>\n")])
    async with watch_pods(tmp_path, script) as seen:
        await until(lambda: len(script.queries) == 2)
        assert [type(c) for c in seen] == [Listed, WatchLost], seen


async def test_pod_requests_are_computed_like_the_scheduler_does(tmp_path: Path) -> None:
    def container(cpu: str, memory: str = "0", **more: str) -> dict[str, object]:
        return {"resources": {"requests": {"cpu": cpu, "memory": memory}}, **more}

    created = pod("a", "3")
    created["spec"] = {
        "nodeName": "n1",
        "containers": [container("250m", "64Mi"), {"resources": {"limits": {"cpu": "1"}}}, {}],
        "initContainers": [container("2", "1Mi"), container("100m", restartPolicy="Always")],
        "overhead": {"memory": "16Mi"},
    }
    script = ScriptedResponses([listing("5", created)], [])
    async with watch_pods(tmp_path, script) as seen:
        await until(lambda: bool(seen))
    (listed,) = [c for c in seen if isinstance(c, Listed)]
    (found,) = listed.items
    assert isinstance(found, Pod)
    assert (found.cpu, found.memory) == (2000, 80 << 20)


async def test_node_fields_are_decoded(tmp_path: Path) -> None:
    meta = {"name": "n1", "annotations": {"pawl.dev/cordoned-by": "pawl:r1"}}
    spec = {"unschedulable": True}
    status = {
        "conditions": [{"type": "Ready", "status": "Unknown"}],
        "allocatable": {"cpu": "3920m", "memory": "2Gi", "pods": "110", "hugepages-2Mi": "0"},
    }
    node = {"metadata": meta, "spec": spec, "status": status}

    def nodes(requests: RecordedRequest) -> tuple[int, object]:
        return (200, None) if "watch" in requests.query else (200, listing("5", node))

    others = (PODS, "/apis/policy/v1/poddisruptionbudgets",
              "/apis/storage.k8s.io/v1/volumeattachments")  # fmt: skip
    routes = {"/api/v1/nodes": nodes, **dict.fromkeys(others, no_events)}
    async with fake_api(tmp_path, routes) as (_, path):
        client = KubeClient(path, "", 30.0)
        seen: list[WatchEvent] = []
        task = asyncio.create_task(ApiKube(client, FIRST_WAIT).watch(seen.append))
        await until(lambda: any(c.what == "nodes" for c in seen))
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        await client.aclose()
    (found,) = [c.items for c in seen if isinstance(c, Listed) and c.what == "nodes"]
    assert found == (
        WatchedNode(
            name="n1",
            ready=False,
            unschedulable=True,
            cpu=3920,
            memory=2 << 30,
            pods=110,
        ),
    )


async def test_cpu_utilization_is_read_when_metrics_are_available(tmp_path: Path) -> None:
    def limited(name: str, *limits: str) -> dict[str, object]:
        containers = [{"resources": {"limits": {"cpu": c}} if c else {}} for c in limits]
        return {"metadata": {"name": name, "namespace": "shop"}, "spec": {"containers": containers}}

    def used(name: str, *cpu: str) -> dict[str, object]:
        return {"metadata": {"name": name}, "containers": [{"usage": {"cpu": c}} for c in cpu]}

    measured = {"items": [used("redis-0", "170m", "10000000n"), used("free-1", "3")]}
    pods = {"items": [limited("redis-0", "100m", "0.1"), limited("free-1", "1", "")]}
    routes = {
        "/apis/metrics.k8s.io/v1beta1/namespaces/shop/pods": (200, measured),
        "/api/v1/namespaces/shop/pods": (200, pods),
        "/apis/metrics.k8s.io/v1beta1/namespaces/silent/pods": (200, None),
    }
    async with fake_api(tmp_path, routes) as (_, path):
        client = KubeClient(path, "", 30.0)
        kube = ApiKube(client)
        assert await kube.cpu_utilization("shop") == {"redis-0": pytest.approx(0.9)}
        assert await kube.cpu_utilization("elsewhere") == {}
        await client.aclose()
        hurried = KubeClient(path, "", 0.3)
        assert await ApiKube(hurried).cpu_utilization("silent") == {}, (
            "a drain also evicts the metrics server"
        )
        await hurried.aclose()
