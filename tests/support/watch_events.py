"""Builds scripted list and watch responses for the fake API server."""

import asyncio
import json
from collections.abc import Callable

from support.fake_api_server import RecordedRequest

PODS = "/api/v1/pods"
EMPTY = (200, {"items": [], "metadata": {"resourceVersion": "1"}})


def pod(name: str, version: str, **meta: object) -> dict[str, object]:
    own = {"name": name, "namespace": "shop", "uid": f"uid-{name}", "resourceVersion": version}
    return {"metadata": {**own, **meta}, "spec": {"nodeName": "n1"}, "status": {}}


def event(kind: str, o: dict[str, object]) -> bytes:
    return json.dumps({"type": kind, "object": o}).encode() + b"\n"


def bookmark(version: str) -> bytes:
    return event("BOOKMARK", {"metadata": {"resourceVersion": version}})


def expired() -> bytes:
    return event("ERROR", {"kind": "Status", "code": 410, "message": "too old resource version"})


def no_events(request: RecordedRequest) -> tuple[int, object]:
    """Respond with an empty list, or with a watch that delivers no events."""
    return (200, None) if "watch" in request.query else EMPTY


class ScriptedResponses:
    """Serves scripted pod list and watch responses in order, and records the watch queries."""

    def __init__(self, lists: list[object], watches: list[tuple[int, object]]) -> None:
        self.lists, self.watches = lists, watches
        self.queries: list[dict[str, str]] = []

    def __call__(self, request: RecordedRequest) -> tuple[int, object]:
        if "watch" not in request.query:
            return 200, self.lists.pop(0)
        self.queries.append(request.query)
        return self.watches.pop(0) if self.watches else (200, None)


def listing(version: str, *pods: dict[str, object]) -> dict[str, object]:
    return {"items": list(pods), "metadata": {"resourceVersion": version}}


async def until(holds: Callable[[], object]) -> None:
    async with asyncio.timeout(60):
        while not holds():
            await asyncio.sleep(0.02)
