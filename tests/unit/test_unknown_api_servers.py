"""API servers that pawl.yaml does not name."""

from __future__ import annotations

from typing import Any, cast

import anyio
import msgspec
import pytest

from pawl.core.adapters.kube.apiserver import unlisted_api_servers
from pawl.core.adapters.kube.client import KubeBusy, KubeClient
from pawl.core.adapters.kube.objects import EndpointSlice, Failure


class Client:
    """An API whose servers announce themselves at these addresses."""

    def __init__(self, *addresses: str) -> None:
        self._addresses = addresses

    async def list_all(
        self, path: str, item: type[EndpointSlice], params: Any
    ) -> list[EndpointSlice]:
        endpoints = [{"addresses": [a]} for a in self._addresses]
        return [msgspec.convert({"endpoints": endpoints, "ports": [{"port": 6443}]}, item)]


def test_one_that_pawl_yaml_does_not_name_makes_the_reading_incomplete() -> None:
    """A plan once left it at the old minor, and took the others past the point of no return."""
    client = cast(KubeClient, Client("10.0.0.1", "10.0.0.2", "10.0.0.3"))
    assert anyio.run(unlisted_api_servers, client, 3) == ()
    (unread,) = anyio.run(unlisted_api_servers, client, 2)
    assert "10.0.0.3:6443, but `hosts` in pawl.yaml has 2 control planes" in unread.why


def test_an_api_that_is_busy_does_not_say_that_there_is_no_other() -> None:
    class Busy(Client):
        async def list_all(
            self, path: str, item: type[EndpointSlice], params: Any
        ) -> list[EndpointSlice]:
            raise KubeBusy("too many requests", 429, Failure(code=429))

    with pytest.raises(KubeBusy):
        anyio.run(unlisted_api_servers, cast(KubeClient, Busy()), 3)


def test_all_may_announce_the_one_address_of_their_balancer() -> None:
    assert anyio.run(unlisted_api_servers, cast(KubeClient, Client("10.0.0.100")), 3) == ()
