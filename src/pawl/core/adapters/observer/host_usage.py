"""Reads the component configuration of all hosts: over SSH if possible, and otherwise from mirror
pods and the kubelet's /configz endpoint."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from urllib.parse import quote

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.mirror_pods import static_pods_on
from pawl.core.adapters.kube.reader import hosts_of
from pawl.core.documents.trees import Unparsable, from_yaml
from pawl.core.formats.host_config.documents import document
from pawl.core.formats.yaml_node import size_limit_error
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.facts.host_config import Document, FlagUse, HostUse
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.settings.machines import GroupHost, HostConfig, UnlistedHost
from pawl.core.ports.inuse import HostConfigSnapshot

MAX_CONCURRENT_NODES = 16
MAX_CONFIGZ_BYTES = 1 << 18
"""The size limit for a kubelet's configuration, which is about 4 kB."""

SshReader = Callable[[Sequence[HostConfig]], Awaitable[tuple[HostConfigSnapshot, ...]]]


async def read_host_usage(
    hosts: Sequence[HostConfig], client: KubeClient, over_ssh: SshReader | None
) -> tuple[HostConfigSnapshot, ...]:
    """Return the configuration of each host that runs Kubernetes components.

    `over_ssh` is None if pawl.yaml has no `ssh` section.
    """
    found: list[HostConfigSnapshot] = []
    if over_ssh is not None:
        found += await over_ssh([h for h in hosts if not isinstance(h, UnlistedHost)])
        found += await _read_groups([h for h in hosts if isinstance(h, GroupHost)], over_ssh)
    done = {reading.use.host for reading in found}
    remaining = {h.name: h for h in hosts if isinstance(h, UnlistedHost) and h.name not in done}
    if not remaining:
        return tuple(found)
    limit = asyncio.Semaphore(MAX_CONCURRENT_NODES)

    async def read(node: str, host: HostConfig) -> HostConfigSnapshot:
        async with limit:
            return HostConfigSnapshot(use=await _read_node(client, node, host))

    with suppress(PawlError):  # The observer reports that the nodes cannot be read.
        nodes = hosts_of(await client.list_all(PATHS["Node"], NodePart), hosts).items()
        found += await asyncio.gather(*(read(n, remaining[h]) for n, h in nodes if h in remaining))
    return tuple(found)


async def _read_groups(hosts: Sequence[GroupHost], over_ssh: SshReader) -> list[HostConfigSnapshot]:
    """Return the configuration of the machines that can be read completely over SSH.

    One machine of each group is tried first, so that a firewall causes only one timeout.
    """

    async def read(some: Sequence[GroupHost]) -> list[HostConfigSnapshot]:
        return [r for r in await over_ssh(some) if r.use.components and not r.use.unread]

    samples = {h.group: h for h in hosts}
    found = await read(list(samples.values()))
    done = {reading.use.host for reading in found}
    return found + await read(
        [h for h in hosts if samples[h.group].name in done and h.name not in done]
    )


async def _read_node(client: KubeClient, node: str, host: HostConfig) -> HostUse:
    try:
        pods = await static_pods_on(client, node) if "control-plane" in host.roles else ()
    except PawlError as error:
        unread = Unread(source="mirror pods", why=str(error))
        return HostUse(host=host.name, from_api=True, unread=(unread,))
    flags = tuple(
        FlagUse(component=pod.component, flag=flag, path=f"{pod.component} manifest")
        for pod in pods
        if pod.component in CONTROL_PLANE
        for flag in pod.flags
    )
    documents = await _kubelet_configuration(client, node)
    partly_read = tuple(pod.component for pod in pods if pod.has_unknown_flags)
    return HostUse(
        host=host.name, from_api=True, partly_read=partly_read, flags=flags, documents=documents
    )


async def _kubelet_configuration(client: KubeClient, node: str) -> tuple[Document, ...]:
    """Return a kubelet's effective configuration, or () if it is unavailable. Hardened clusters
    disable the endpoint, so the plan lists that as a skipped check instead of an error."""
    with suppress(PawlError, Unparsable):
        path = f"{PATHS['Node']}/{quote(node, safe='')}/proxy/configz"
        data = await client.raw(path, base=client.addresses[0])
        for tree in from_yaml(data) if len(data) <= MAX_CONFIGZ_BYTES else ():
            if not size_limit_error(tree) and (settings := tree.get("kubeletconfig")):
                return (document(settings, "kubelet", "config", "/configz"),)
    return ()
