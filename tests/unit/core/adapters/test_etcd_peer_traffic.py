"""Confirming the links of an etcd 3.6 follower, whose leader is "a" and whose other peer is "b"."""

import math
from typing import Any

import anyio
import pytest

from pawl.core.adapters.etcd.peer_traffic import connected_peers
from pawl.core.adapters.etcd.port import GatewayEtcd
from pawl.core.model.settings.machines import HostConfig
from support.sim.harness import virtual


def metrics(heartbeats: int, sent: int, raft: int) -> str:
    received = {"0": heartbeats, "a": raft, "dead": 0}
    counters = {f'received_bytes_total{{From="{peer}"}}': n for peer, n in received.items()}
    counters['sent_bytes_total{To="b"}'] = sent
    return "".join(f"etcd_network_peer_{name} {1e6 + n:e}\n" for name, n in counters.items())


@pytest.mark.parametrize(
    ("heartbeats", "sent", "expected"),
    [
        pytest.param(240, 120, {"a", "b"}, id="healthy"),
        pytest.param(210, 120, {"a", "b"}, id="a quarter of one peer's heartbeats is late"),
        pytest.param(120, 120, {"a"}, id="packets are dropped"),
        pytest.param(208, 120, {"a"}, id="dropped, with four heartbeats from a 3.5 leader"),
        pytest.param(120, 0, {"a"}, id="connection is closed"),
        pytest.param(-100, -500, {"a"}, id="counters were reset"),
    ],
)
def test_link_needs_heartbeats(heartbeats: int, sent: int, expected: set[str]) -> None:
    assert connected_peers(metrics(0, 0, 0), metrics(heartbeats, sent, 900), 2) == expected


@pytest.mark.parametrize(
    ("fails_at", "expected", "ends_at"), [(math.inf, {"a", "b"}, 21.0), (19.0, {"a"}, 26.0)]
)
@virtual
async def test_background_sample_saves_the_wait_and_still_finds_a_recent_failure(
    fails_at: float, expected: set[str], ends_at: float
) -> None:
    class Gateway:
        async def metrics(self, url: str) -> str:
            now = anyio.current_time()
            return metrics(int(24 * (now + min(now, fails_at))), int(24 * now), int(900 * now))

    gateway: Any = Gateway()
    host = HostConfig(name="cp-1", address="198.18.2.1", roles=("etcd",))
    etcd = GatewayEtcd(gateway, lambda: [host], 2379)
    async with anyio.create_task_group() as group:
        group.start_soon(etcd.sample_traffic, host.name)
        await anyio.sleep(20.5)
        assert (await etcd.connected_peers(host.name, 2), anyio.current_time()) == (
            expected,
            ends_at,
        )
        group.cancel_scope.cancel()
