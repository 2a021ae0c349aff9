"""Restores the snapshot into the sandbox's etcd, and removes the Secrets."""

import base64
import subprocess
from collections.abc import Iterator
from typing import BinaryIO

from pawl.core.model.errors import PawlError
from pawl.rehearsal.client import PAGE_SIZE, Client
from pawl.rehearsal.configuration import ETCD_PORT
from pawl.rehearsal.isolation import DIRECTORY
from pawl.rehearsal.objects import Json
from pawl.rehearsal.processes import Inconclusive, Processes

SNAPSHOT = DIRECTORY / "snapshot.db"
_DATA = f"--data-dir={DIRECTORY}/etcd"
_ENCRYPTED = b"k8s:enc:"
"""The start of every value that is encrypted at rest (k8s.io/apiserver, storage/value)."""
_REQUIRED = {"namespaces", "minions", "pods", "serviceaccounts"}
_REQUIRED |= {"deployments", "replicasets", "statefulsets", "daemonsets", "controllerrevisions"}
"""The key prefixes without which a rehearsal would be meaningless."""


def receive_snapshot(source: BinaryIO) -> None:
    """Store the snapshot that follows a line with its size in bytes."""
    remaining = int(source.readline())
    with SNAPSHOT.open("wb") as file:
        while remaining and (chunk := source.read(min(remaining, 1 << 20))):
            remaining -= file.write(chunk)


class Store:
    """The sandbox's etcd. Keys are relative to `prefix`, the API server's `--etcd-prefix`."""

    def __init__(self, processes: Processes, prefix: str) -> None:
        self._processes = processes
        self._prefix = f"/{prefix.strip('/')}/".replace("//", "/").encode()
        self._client = Client(ETCD_PORT)

    def restore(self, etcdutl: str) -> None:
        """Verify the snapshot's checksum and create etcd's data directory, or raise `PawlError`."""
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
                f"etcd cannot restore the snapshot (exit status {status}). The file is truncated "
                "or corrupt, comes from a newer etcd version, or does not fit in memory. Take a "
                "new snapshot with `etcdctl snapshot save`."
            )

    def start(self, etcd: str) -> None:
        """Start etcd."""
        flags = (
            *(_DATA, "--unsafe-no-fsync", "--heartbeat-interval=10", "--election-timeout=100"),
            *(f"--quota-backend-bytes={64 << 30}", f"--max-request-bytes={32 << 20}"),
        )
        self._processes.start("etcd", etcd, flags)
        self._processes.wait_for(
            "etcd", "become ready", lambda: self._client.send_once("GET", "/health").status
        )

    def revision(self) -> int:
        """Return etcd's current revision."""
        return int(self._call("kv/range", {"key": _encode(b"\0")})["header"]["revision"])

    def revert(self, revision: int) -> None:
        """Return all keys to their values at an earlier revision. No API server may be running."""
        self.delete("")
        for _, entry in self._scan(limit=PAGE_SIZE, revision=revision):
            self._call("kv/put", {"key": entry["key"], "value": entry.get("value", "")})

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
        for key, entry in self._scan(limit=PAGE_SIZE):
            group, _, rest = key.partition("/")
            resource = f"{rest.partition('/')[0]}.{group}" if "." in group else group
            found.add(resource)
            if base64.b64decode(entry.get("value", "")[:16]).startswith(_ENCRYPTED):
                encrypted.add(resource)
                self._call("kv/deleterange", {"key": entry["key"]})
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
        compaction = {"revision": self.revision(), "physical": True}
        self._client.send("POST", "/v3/kv/compaction", compaction)
        self._call("maintenance/defragment", {})
        return sorted(encrypted)

    def delete(self, prefix: str) -> None:
        """Delete the keys that start with `prefix`, which is empty or ends with a slash."""
        self._call("kv/deleterange", _range(self._prefix + prefix.encode()))

    def keys(self) -> frozenset[str]:
        """Return all keys."""
        return frozenset(key for key, _ in self._scan(keys_only=True))

    def _scan(self, **options: int) -> Iterator[tuple[str, Json]]:
        request = _range(self._prefix) | options
        while True:
            page = self._call("kv/range", request)
            for entry in page.get("kvs", ()):
                key = base64.b64decode(entry["key"])
                yield key.removeprefix(self._prefix).decode(errors="replace"), entry
                request["key"] = _encode(key + b"\0")
            if not page.get("more"):
                return

    def _call(self, method: str, request: Json) -> Json:
        response = self._client.send("POST", f"/v3/{method}", request)
        if not response.is_success:
            self._processes.check()
            raise Inconclusive(
                f"The restored etcd rejected the request {method} with HTTP status "
                f"{response.status}. If the cluster uses etcd's user authentication, it cannot be "
                "rehearsed. Otherwise, run the rehearsal again on a machine with less load."
            )
        return response.body


def _range(prefix: bytes) -> Json:
    return {"key": _encode(prefix), "range_end": _encode(prefix[:-1] + b"0")}  # "0" follows "/"


def _encode(key: bytes) -> str:
    return base64.b64encode(key).decode()
