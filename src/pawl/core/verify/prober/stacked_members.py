"""Finds the etcd members of a control plane whose machines are replaced while the prober runs."""

from collections.abc import Callable
from contextlib import closing, suppress

import msgspec

from pawl.core.model.endpoints import is_ip
from pawl.core.model.facts.markers import OWNER_PREFIX
from pawl.core.model.json_input import decode_json
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.settings.access import EtcdAddress
from pawl.core.verify.prober.apiclient import ApiClient
from pawl.core.verify.prober.etcd import STATUS_DEADLINE, format_member_id
from pawl.core.verify.prober.etcdclient import Gateway
from pawl.core.verify.prober.transport import AttemptFailed, HttpRequest

POLL_SECONDS = 1.0
"""Shorter than the time between the cordon of a node and the removal of its member."""
_NODES = HttpRequest("GET", "/api/v1/nodes?labelSelector=node-role.kubernetes.io/control-plane")


class _NodeList(msgspec.Struct):
    items: tuple[NodePart, ...]


class StackedMembers:
    """The voters on the control plane nodes, named by their member IDs.

    A member that stops responding stays listed, so that its outage is measured. It leaves the list
    when pawl cordons its node for the replacement, or when the node is deleted.
    """

    def __init__(self, client: ApiClient, port: int, connect: Callable[[str], Gateway]) -> None:
        self._client, self._port, self._connect = client, port, connect
        self._by_node: dict[str, EtcdAddress] = {}

    async def read(self) -> list[EtcdAddress]:
        """Return the current members, or the last known ones if the API does not respond."""
        outcome = await self._client.request("nodes", _NODES)
        if outcome.record.ok and outcome.answer is not None:
            with suppress(msgspec.DecodeError):
                nodes = decode_json(outcome.answer.body, _NodeList).items
                found = {n.metadata.uid: await self._member_on(n) for n in nodes}
                self._by_node = {uid: member for uid, member in found.items() if member}
        return list(self._by_node.values())

    async def _member_on(self, node: NodePart) -> EtcdAddress | None:
        annotations = (node.metadata.annotations or {}).values()
        if node.spec.unschedulable and any(text.startswith(OWNER_PREFIX) for text in annotations):
            return None
        if node.metadata.uid in self._by_node or not is_ip(node.address):
            return self._by_node.get(node.metadata.uid)
        with suppress(AttemptFailed, TimeoutError), closing(self._connect(node.address)) as gateway:
            status = await gateway.call("/v3/maintenance/status", {}, STATUS_DEADLINE)
            if status.get("leader") and not status.get("isLearner"):
                name = format_member_id(status.get("header", {}).get("member_id"))
                return EtcdAddress(name, node.address, self._port)
        return None
