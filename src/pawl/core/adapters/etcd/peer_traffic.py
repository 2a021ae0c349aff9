"""Determine from an etcd member's traffic counters which peers it can reach.

`etcd_network_active_peers` cannot test a link. With etcd 3.5 and 3.6, it stays at 1 for minutes
while packets are dropped, and it can stay at 0 after a link has recovered (etcd-io/etcd#14523).

Followers exchange only link heartbeats, which every member sends to every peer at the same rate
(server/etcdserver/api/rafthttp/stream.go). etcd counts sent heartbeats by peer, but all received
heartbeats under the ID 0. A follower with N working links therefore receives N times as many
heartbeat bytes as it sends to one other follower.
"""

import re
from collections import Counter

SAMPLE_SECONDS = 5.0
"""The time between two readings of the counters, which covers three link heartbeats."""
BACKGROUND_SECONDS = 1.0
"""The pause between background readings, which is about the longest wait for a result."""
TOLERANCE = 0.25
"""The share of one peer's heartbeats that may be missing. It is small because a broken link must
not be hidden by a fourth heartbeat from an etcd 3.5 peer, which etcd 3.6 counts as 30% larger."""
_ACTIVE = re.compile(r'(?m)^etcd_network_active_peers\{Local="\w+",Remote="(\w+)"\} [1-9]')
_COUNTER = re.compile(
    r'(?m)^etcd_network_peer_(?:sent|received)_bytes_total\{(To|From)="(\w+)"\} '
    r"(\d{1,20}(?:\.\d+)?(?:e\+\d\d)?)$"
)


def active_peers(metrics: str) -> frozenset[str]:
    """Return the hexadecimal IDs of the peers to which a member reports a connection.

    This is immediate, and shows that a peer's process has exited. It does not prove a working link.
    """
    return frozenset(_ACTIVE.findall(metrics))


def connected_peers(before: str, after: str, peer_count: int) -> frozenset[str]:
    """Return the hexadecimal IDs of the peers whose link is confirmed by a member's metrics.

    Args:
        before: The member's metrics, in the Prometheus text format.
        after: Its metrics `SAMPLE_SECONDS` later.
        peer_count: The number of other members that are running. If the heartbeats of any of them
            are missing, only the peers that sent Raft messages are confirmed.
    """
    traffic = _counters(after) - _counters(before)  # This keeps only the counters that increased.
    heartbeats = traffic.pop(("From", "0"), 0)
    return frozenset(
        peer
        for (direction, peer), size in traffic.items()
        if direction == "From" or heartbeats >= (peer_count - TOLERANCE) * size
    )


def _counters(metrics: str) -> Counter[tuple[str, str]]:
    found = _COUNTER.findall(metrics)
    return Counter({(direction, peer): int(float(size)) for direction, peer, size in found})
