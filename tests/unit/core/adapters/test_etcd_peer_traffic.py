"""Confirming the links of an etcd 3.6 follower, whose leader is "a" and whose other peer is "b"."""

from __future__ import annotations

import pytest

from pawl.core.adapters.etcd.peer_traffic import connected_peers


def metrics(heartbeats: int, sent: int, raft: int) -> str:
    received = {"0": heartbeats, "a": raft, "dead": 0}
    counters = {f'received_bytes_total{{From="{peer}"}}': n for peer, n in received.items()}
    counters['sent_bytes_total{To="b"}'] = sent
    return "".join(f"etcd_network_peer_{name} {1e6 + n:e}\n" for name, n in counters.items())


@pytest.mark.parametrize(
    ("heartbeats", "sent", "expected"),
    [
        pytest.param(240, 120, {"a", "b"}, id="healthy"),
        pytest.param(120, 120, {"a"}, id="packets are dropped"),
        pytest.param(208, 120, {"a"}, id="dropped, with four heartbeats from a 3.5 leader"),
        pytest.param(120, 0, {"a"}, id="connection is closed"),
        pytest.param(-100, -500, {"a"}, id="counters were reset"),
    ],
)
def test_link_needs_heartbeats(heartbeats: int, sent: int, expected: set[str]) -> None:
    assert connected_peers(metrics(0, 0, 0), metrics(heartbeats, sent, 900), 2) == expected
