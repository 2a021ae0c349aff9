"""Choose the API server for a command. Unlike pawl, Helm and kubectl try only one address."""

import os
from collections.abc import Callable, Iterator
from contextlib import aclosing, suppress

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.kubeconfig.pinned import PinnedKubeconfig
from pawl.core.kubeconfig.proxies import environment_proxy
from pawl.core.model.environment import NO_CLUSTER
from pawl.core.model.errors import PawlError
from pawl.core.model.kube.api_common import ApiObject

_IDENTITY = "/api/v1/namespaces/kube-system"


class ChildKubeconfig:
    """The private kubeconfig of a session. As a path, it is the file for `api.endpoint`.

    Args:
        client: Returns pawl's own client, which may use SSH tunnels.
        direct_server_name: The TLS server name of the individual API servers, or "".
    """

    def __init__(
        self, pinned: PinnedKubeconfig, client: Callable[[], KubeClient], direct_server_name: str
    ) -> None:
        self._pinned, self._client, self._direct_server_name = pinned, client, direct_server_name
        self._uid = ""

    def __fspath__(self) -> str:
        return os.fspath(self._pinned)

    async def for_reachable_server(self) -> str:
        """Return the file for the first address at which a command reaches the session's cluster.

        If no address responds, this is the file for the endpoint. If only other clusters respond,
        it is an empty kubeconfig.
        """
        has_other_cluster = False
        with suppress(PawlError):  # The command may not need the API.
            if not self._uid:
                self._uid = (await self._client().get(_IDENTITY, ApiObject)).metadata.uid
            for server, name in self._candidates():
                uid = await self._uid_at(server, name)
                if uid == self._uid:
                    return self._pinned.for_server(server, name)
                has_other_cluster |= uid is not None
        return NO_CLUSTER if has_other_cluster else os.fspath(self)

    def _candidates(self) -> Iterator[tuple[str, str]]:
        """Yield each address with its TLS server name, or with "" for that of the context."""
        context, (endpoint, *servers) = self._pinned.context, self._client().addresses
        names = dict.fromkeys((endpoint, context.cluster.server.rstrip("/")), "")
        for server in servers:
            names.setdefault(server, self._direct_server_name)
        for server, name in names.items():
            # A command cannot bypass $HTTPS_PROXY, as pawl does if the context's server needs none.
            if context.proxy(server) or not environment_proxy(server):
                yield server, name

    async def _uid_at(self, server: str, name: str) -> str | None:
        """Return the cluster's UID at an address, without a tunnel, or None if it is unknown."""
        own = self._client()
        with suppress(PawlError):
            direct = KubeClient(own.login, own.addresses[0], own.timeout, direct_server_name=name)
            async with aclosing(direct):
                return (await direct.get(_IDENTITY, ApiObject, base=server)).metadata.uid
        return None
