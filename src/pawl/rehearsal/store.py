"""Validates the snapshot, restores it into the sandbox's etcd, and removes the Secrets."""

from __future__ import annotations

import base64
import hashlib
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

from pawl.core.model.errors import PawlError
from pawl.rehearsal.client import PAGE_SIZE, Client
from pawl.rehearsal.configuration import ETCD_PORT
from pawl.rehearsal.isolation import DIRECTORY
from pawl.rehearsal.objects import Json
from pawl.rehearsal.processes import Inconclusive, Processes

SNAPSHOT = DIRECTORY / "snapshot.db"
_DATA = f"--data-dir={DIRECTORY}/etcd"
_BBOLT_MAGIC = bytes.fromhex("edda0ced")
"""The magic number at offset 16 of an etcd database (go.etcd.io/bbolt, little endian)."""
_ENCRYPTED = b"k8s:enc:"
"""The start of every value that is encrypted at rest (k8s.io/apiserver, storage/value)."""
_REQUIRED = {"namespaces", "minions", "pods", "serviceaccounts"}
_REQUIRED |= {"deployments", "replicasets", "statefulsets", "daemonsets", "controllerrevisions"}
"""The key prefixes without which a rehearsal would be meaningless."""
_NEW_SNAPSHOT = "Take a new snapshot with `etcdctl snapshot save`."


def receive_snapshot(source: BinaryIO, size: int, target: Path = SNAPSHOT) -> str:
    """Copy a snapshot of `size` bytes to `target`, and return its SHA-256 checksum.

    Raises:
        PawlError: The data is not a complete etcd snapshot. etcd ends each snapshot with the
            SHA-256 checksum of the preceding data.
    """
    digest, header = hashlib.sha256(), b""
    remaining = size - digest.digest_size
    with target.open("wb") as file:
        while remaining > 0 and (chunk := source.read(min(remaining, 1 << 20))):
            header = header or chunk[:20]
            digest.update(chunk)
            file.write(chunk)
            remaining -= len(chunk)
        file.write(checksum := source.read(min(size, digest.digest_size)))
    if header[16:] != _BBOLT_MAGIC:
        raise PawlError(
            "The file is not an etcd snapshot. If it is compressed or encrypted, unpack it first."
        )
    if checksum != digest.digest():
        raise PawlError(
            "The snapshot is truncated or corrupt: it does not end with the checksum of its "
            f"content. A copy of etcd's data directory has no such checksum. {_NEW_SNAPSHOT}"
        )
    digest.update(checksum)
    return digest.hexdigest()


class Store:
    """The sandbox's etcd. Keys are relative to `prefix`, the API server's `--etcd-prefix`."""

    def __init__(self, processes: Processes, prefix: str) -> None:
        self._processes = processes
        self._prefix = f"/{prefix.strip('/')}/".replace("//", "/").encode()
        self._client = Client(ETCD_PORT)

    def restore(self, etcdutl: str) -> None:
        """Create etcd's data directory from the snapshot, or raise `PawlError`."""
        status = subprocess.run(
            [etcdutl, "snapshot", "restore", str(SNAPSHOT), _DATA],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            check=False,
        ).returncode
        SNAPSHOT.unlink()
        if status:
            raise PawlError(
                f"etcd cannot restore the snapshot (exit status {status}). The snapshot is corrupt "
                f"or comes from a newer etcd version, or memory is short. {_NEW_SNAPSHOT}"
            )

    def start(self, etcd: str) -> int:
        """Start etcd, and return its revision."""
        flags = (
            *(_DATA, "--unsafe-no-fsync", "--heartbeat-interval=10", "--election-timeout=100"),
            *(f"--quota-backend-bytes={64 << 30}", f"--max-request-bytes={32 << 20}"),
        )
        self._processes.start("etcd", etcd, flags)
        self._processes.wait_for(
            "etcd", "become ready", lambda: self._client.send_once("GET", "/health").status
        )
        return int(self._call("kv/range", {"key": _encode(b"\0")})["header"]["revision"])

    def remove_secrets(self) -> list[str]:
        """Delete all Secrets without reading them, and all other encrypted objects.

        Returns:
            The resources, other than Secrets, that had encrypted objects.

        Raises:
            Inconclusive: The remaining data is not sufficient for a rehearsal.
        """
        for prefix in ("secrets/", "events/", "masterleases/"):
            self.delete(prefix)
        encrypted, found = set(), set()
        for key, value in self._scan(keys_only=False):
            group, _, rest = key.partition("/")
            resource = f"{rest.partition('/')[0]}.{group}" if "." in group else group
            found.add(resource)
            if value.startswith(_ENCRYPTED):
                encrypted.add(resource)
                self._call("kv/deleterange", {"key": _encode(self._prefix + key.encode())})
        if "namespaces" not in found:
            raise Inconclusive(
                "The snapshot contains no Kubernetes namespaces under the API server's "
                "--etcd-prefix. Use a snapshot of this cluster's main etcd cluster."
            )
        if required := sorted(encrypted & _REQUIRED):
            raise Inconclusive(
                f"The cluster encrypts {', '.join(required)} at rest, and a rehearsal never uses "
                "production keys. Test this upgrade on a staging cluster instead."
            )
        # Deleted values stay in etcd's history and in its file until both are rewritten.
        revision = self._call("kv/range", {"key": _encode(b"\0")})["header"]["revision"]
        self._client.send("POST", "/v3/kv/compaction", {"revision": revision, "physical": True})
        self._call("maintenance/defragment", {})
        return sorted(encrypted)

    def delete(self, prefix: str) -> None:
        """Delete the keys that start with `prefix`, which must end with a slash."""
        self._call("kv/deleterange", _range(self._prefix + prefix.encode()))

    def keys(self) -> frozenset[str]:
        """Return all keys."""
        return frozenset(key for key, _ in self._scan(keys_only=True))

    def _scan(self, *, keys_only: bool) -> Iterator[tuple[str, bytes]]:
        limit = 0 if keys_only else PAGE_SIZE
        request = _range(self._prefix) | {"keys_only": keys_only, "limit": limit}
        while True:
            page = self._call("kv/range", request)
            for entry in page.get("kvs", ()):
                key = base64.b64decode(entry["key"])
                start = base64.b64decode(entry.get("value", "")[:16])
                yield key.removeprefix(self._prefix).decode(errors="replace"), start
                request["key"] = _encode(key + b"\0")
            if not page.get("more"):
                return

    def _call(self, method: str, request: Json) -> Json:
        response = self._client.send("POST", f"/v3/{method}", request)
        if not response.is_success:
            self._processes.check()
            raise Inconclusive(
                f"The restored etcd rejected the request {method} with HTTP status "
                f"{response.status}. A rehearsal cannot use a snapshot that has etcd's user "
                "authentication enabled. Test this upgrade on a staging cluster instead."
            )
        return response.body


def _range(prefix: bytes) -> Json:
    return {"key": _encode(prefix), "range_end": _encode(prefix[:-1] + b"0")}  # "0" follows "/"


def _encode(key: bytes) -> str:
    return base64.b64encode(key).decode()
