"""Reads Node objects. A list of 1,000 nodes has about 5 MB, so polls avoid it."""

import asyncio
from collections.abc import Collection

import anyio

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.paths import segment
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.kube.kinds import PATHS

MAX_GETS = 50
"""The most nodes that one poll requests individually. It lists all nodes if more have changed."""
MAX_SILENCE_SECONDS = 10.0
"""The seconds after which a poll lists the nodes, if their watch is silent. A hung watch looks like
a quiet one. In a large cluster, where a list is expensive, some node changes more often."""


class NodeReader:
    """Reads nodes from the API, and remembers the last response for each. Errors are raised."""

    def __init__(self, client: KubeClient) -> None:
        self._client = client
        self._known: dict[str, NodePart] = {}
        self._listed_at = float("-inf")

    async def list_all(self) -> list[NodePart]:
        began = anyio.current_time()
        nodes = await self._client.list_all(PATHS["Node"], NodePart)
        self._listed_at = began
        self._known = {node.metadata.name: node for node in nodes}
        return nodes

    async def get(self, name: str) -> NodePart | None:
        """Return one node, or None if it does not exist or the user may only list nodes."""
        node = await self._client.find(f"{PATHS['Node']}/{segment(name)}", NodePart, 403)
        if node is not None:
            self._known[name] = node
        return node

    async def poll(self, names: Collection[str] | None) -> list[NodePart]:
        """Return all nodes, but request only the named ones and those that differ from the watch.

        The watch only selects the requests, so a late event cannot bring back an earlier state of a
        node. The nodes are listed if `names` is None, the watch is not current, or a node is gone.
        """
        watched = self._client.followed.versions(PATHS["Node"])
        if names is None or not watched:
            return await self.list_all()
        confirmed_at = max(self._listed_at, self._client.followed.received_at(PATHS["Node"]))
        if anyio.current_time() - confirmed_at > MAX_SILENCE_SECONDS:
            return await self.list_all()
        known = {f"/{name}": node.metadata.resource_version for name, node in self._known.items()}
        due = {key.removeprefix("/") for key, _ in known.items() ^ watched.items()}.union(names)
        if len(due) > MAX_GETS:
            return await self.list_all()
        found = await asyncio.gather(*map(self.get, sorted(due)))
        if None in found:
            return await self.list_all()
        # A concurrent list that began earlier may have replaced these responses.
        self._known |= {node.metadata.name: node for node in found if node}
        return [self._known[name] for name in sorted(self._known)]
