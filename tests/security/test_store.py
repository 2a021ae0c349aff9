"""A shared database holds the approvals for every cluster, so the server must be authenticated."""

import socket
import threading
import zlib
from pathlib import Path
from typing import Any

import pytest

from pawl.core.model.errors import PawlError
from pawl.postgres.database import Database
from pawl.postgres.prober import CHUNK_BYTES, PostgresProber
from pawl.web.user_impact import UserImpact
from support.cluster_states import cluster, config

NO_TLS = b"N"
"""The response of a server without TLS, or of an attacker who wants to read the traffic."""


def test_nothing_is_sent_to_a_database_without_tls() -> None:
    received: list[bytes] = []
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            client, _ = server.accept()
            with client:
                client.recv(8)  # The SSLRequest message.
                client.sendall(NO_TLS)
                received.append(client.recv(1000))

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        port = server.getsockname()[1]
        url = f"postgresql://pawl@db.example:{port}/pawl?hostaddr=127.0.0.1"
        with pytest.raises(PawlError, match="SSL"):
            Database(url, reconnect_timeout=0.0).execute("SELECT 1")
        thread.join(10)
    assert received == [b""]


@pytest.mark.parametrize(
    ("store", "mode"),
    [
        ("postgresql://pawl@db.example/pawl", "verify-full"),
        ("postgresql://pawl@127.0.0.1,db.example/pawl", "verify-full"),
        ("postgresql://pawl@db.example/pawl?sslmode=require", "require"),
        ("postgresql://pawl@127.0.0.1/pawl", None),
    ],
)
def test_sslmode_defaults_to_verify_full_for_remote_hosts(store: str, mode: str | None) -> None:
    assert Database(store)._settings.get("sslmode") == mode


class OneChunkDatabase:
    """A fake database with one chunk of probe measurements."""

    def __init__(self, piece: bytes) -> None:
        self._piece = piece

    def execute(self, query: str, *_: object) -> list[Any]:
        return [("probe-1", 100)] if query.startswith("SELECT source") else [(0, self._piece)]


@pytest.mark.parametrize(
    "piece", [b"damaged", zlib.compress(b"\n" * (CHUNK_BYTES + 1))], ids=["damaged", "too long"]
)
def test_corrupt_measurements_do_not_break_the_web_ui(tmp_path: Path, piece: bytes) -> None:
    """This once stopped the polling of all clusters. One megabyte can decompress to a gigabyte."""
    database: Any = OneChunkDatabase(piece)
    prober = PostgresProber(config(cluster()), tmp_path, database, "shop")
    assert not UserImpact(prober).read()
    with pytest.raises(PawlError, match="measurements of shop are corrupt"):
        prober.read("probe-1", 0, 100)
