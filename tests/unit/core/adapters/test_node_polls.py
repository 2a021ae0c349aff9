"""A poll of the nodes requests only those that differ from the watch."""

from typing import Any

import anyio
import msgspec
import pytest

from pawl.core.adapters.kube.nodes import MAX_SILENCE_SECONDS, NodeReader
from pawl.core.adapters.kube.watch_cache import WatchCache
from pawl.core.model.kube.api_objects import NodeMetaPart, NodePart
from pawl.core.model.kube.kinds import PATHS
from support.sim.harness import virtual

PATH = PATHS["Node"]


class Client:
    def __init__(self) -> None:
        self.followed, self.nodes, self.requests = WatchCache(), dict[str, NodePart](), list[str]()
        self.followed.reset(PATH)
        self.followed.mark_current(PATH)

    def write(self, name: str, version: str, *, is_watched: bool = True) -> None:
        self.nodes[name] = NodePart(metadata=NodeMetaPart(name=name, resource_version=version))
        if is_watched:
            self.followed.put(PATH, msgspec.json.encode(self.nodes[name]))

    async def list_all(self, *_: object) -> list[NodePart]:
        self.requests.append("list")
        return list(self.nodes.values())

    async def find(self, path: str, *_: object) -> NodePart | None:
        self.requests.append(path.removeprefix(f"{PATH}/"))
        return self.nodes.get(self.requests[-1])


@virtual
async def test_poll_follows_the_watch_but_never_returns_to_an_earlier_state() -> None:
    client: Any = Client()
    reader = NodeReader(client)

    async def requests(names: list[str] | None) -> list[str]:
        client.requests = []
        assert await reader.poll(names) == list(client.nodes.values())
        return list(client.requests)

    client.write("a", "1")
    client.write("b", "2")
    assert await requests(None) == ["list"]
    assert await requests([]) == []
    client.write("b", "3")
    client.write("c", "4")
    assert await requests([]) == ["b", "c"]
    client.write("a", "5", is_watched=False)
    assert await requests(["a"]) == await requests([]) == ["a"]
    del client.nodes["a"]
    assert await requests([]) == ["a", "list"]
    client.followed.mark_stale(PATH)
    assert await requests([]) == ["list"]


@virtual
async def test_poll_lists_the_nodes_while_the_watch_is_silent() -> None:
    client: Any = Client()
    reader = NodeReader(client)
    client.write("a", "1")
    await reader.poll(None)
    await anyio.sleep(MAX_SILENCE_SECONDS)
    client.followed.mark_current(PATH)  # A bookmark has arrived.
    await anyio.sleep(MAX_SILENCE_SECONDS - 1)
    await reader.poll([])
    assert client.requests == ["list"]

    client.write("a", "2", is_watched=False)
    await anyio.sleep(2)
    assert await reader.poll([]) == await reader.poll([]) == [client.nodes["a"]]
    assert client.requests.count("list") == 2


@pytest.mark.parametrize(
    ("changed", "silence", "lists"), [(50, 0, False), (51, 0, True), (0, 10, False), (0, 11, True)]
)
@virtual
async def test_nodes_are_listed_after_many_changes_or_a_long_silence(
    changed: int, silence: int, lists: bool
) -> None:
    client: Any = Client()
    reader = NodeReader(client)
    client.write("a", "1")
    await reader.poll([])
    client.requests = []
    for number in range(changed):
        client.write(f"node-{number}", "1")
    await anyio.sleep(silence)
    await reader.poll([])
    assert ("list" in client.requests) is lists


@virtual
async def test_node_that_a_step_has_read_does_not_return_to_the_state_of_the_watch() -> None:
    client: Any = Client()
    reader = NodeReader(client)
    client.write("a", "1")
    await reader.poll(None)
    client.write("a", "2", is_watched=False)
    assert [await reader.get("a"), await reader.get("gone")] == [client.nodes["a"], None]
    assert await reader.poll([]) == [client.nodes["a"]]


@virtual
async def test_concurrent_list_does_not_replace_the_newer_responses_of_a_poll() -> None:
    class Racing(Client):
        async def find(self, path: str, *_: object) -> NodePart | None:
            if path.endswith("/b"):  # A list that began before the change of "a" ends now.
                newer, self.nodes = self.nodes, earlier
                await reader.list_all()
                self.nodes = newer
            return await super().find(path)

    client: Any = Racing()
    reader = NodeReader(client)
    client.write("a", "1")
    client.write("b", "2")
    earlier = dict(client.nodes)
    client.write("a", "3")
    assert await reader.poll([]) == list(client.nodes.values())
