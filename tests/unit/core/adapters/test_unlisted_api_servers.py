"""Detecting API servers that are not listed in pawl.yaml."""

from typing import Any, cast

import anyio
import msgspec
import pytest

from pawl.core.adapters.kube.apiserver import unlisted_api_servers
from pawl.core.adapters.kube.client import KubeBusy, KubeClient
from pawl.core.adapters.kube.objects import EndpointSlice, Failure


class Client:
    """A fake client whose API servers advertise the given addresses."""

    def __init__(self, *addresses: str) -> None:
        self._addresses = addresses

    async def list_all(
        self, path: str, item: type[EndpointSlice], params: Any
    ) -> list[EndpointSlice]:
        endpoints = [{"addresses": [a]} for a in self._addresses]
        return [msgspec.convert({"endpoints": endpoints, "ports": [{"port": 6443}]}, item)]


def test_unlisted_api_server_makes_the_observation_incomplete() -> None:
    """Regression test: a plan left it on the old minor and finalized the other API servers."""
    client = cast(KubeClient, Client("10.0.0.1", "10.0.0.2", "10.0.0.3"))
    assert anyio.run(unlisted_api_servers, client, 3) == ()
    (unread,) = anyio.run(unlisted_api_servers, client, 2)
    assert "10.0.0.3:6443, but pawl.yaml has 2 control planes" in unread.why


def test_busy_api_is_not_treated_as_having_no_unlisted_servers() -> None:
    class Busy(Client):
        async def list_all(
            self, path: str, item: type[EndpointSlice], params: Any
        ) -> list[EndpointSlice]:
            raise KubeBusy("too many requests", 429, Failure(code=429))

    with pytest.raises(KubeBusy):
        anyio.run(unlisted_api_servers, cast(KubeClient, Busy()), 3)


def test_api_servers_may_all_advertise_the_load_balancer_address() -> None:
    assert anyio.run(unlisted_api_servers, cast(KubeClient, Client("10.0.0.100")), 3) == ()
