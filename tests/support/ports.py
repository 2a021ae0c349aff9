"""Reserves loopback ports for processes that a test starts and that bind their ports later.

A port chosen by the kernel would be free until the process binds it, so another test's outgoing
connection could take it. This module therefore picks ports below the kernel's ephemeral range
(32768 and up, see ip-sysctl), and reserves each port for this process by binding an abstract Unix
socket.
"""

import random
import socket
from contextlib import suppress

PORTS = range(20_000, 30_000)
_RESERVATIONS: list[socket.socket] = []


def free_port() -> int:
    """Reserve and return an unused port that no other test will receive."""
    for port in random.SystemRandom().sample(PORTS, 1000):
        reservation = socket.socket(socket.AF_UNIX)
        with suppress(OSError), socket.socket() as probe:
            reservation.bind(f"\0pawl-test-port-{port}")
            probe.bind(("127.0.0.1", port))
            _RESERVATIONS.append(reservation)
            return port
        reservation.close()
    raise OSError(f"no free port among {PORTS}")


def free_ports(count: int) -> list[int]:
    return [free_port() for _ in range(count)]
