"""A Kubernetes client that shares no code with pawl, and detects failed and lost writes."""

import json
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

from deploy.aws.trial.results import TrialError

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
LABEL = "pawl-trial"
WRITE_INTERVAL_SECONDS, TIMEOUT_SECONDS = 1.0, 30.0
READY_SECONDS = 1200.0
"""Maximum seconds for the machines to boot, and for the load balancer to register one."""


class Client:
    """Connects to the load balancer `endpoint`, with the credentials in `directory`."""

    def __init__(self, directory: Path, endpoint: str) -> None:
        self._endpoint = endpoint
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.load_verify_locations(directory / "ca.crt")
        self._tls.load_cert_chain(directory / "admin.crt", directory / "admin.key")
        self.acknowledged: set[str] = set()
        self.failures: list[str] = []

    def wait_until_ready(self, nodes: int, version: str) -> None:
        """Wait until the cluster has this many nodes with this version, and ready pods."""
        deadline = time.monotonic() + READY_SECONDS
        while True:
            try:
                reason = self._unready_reason(nodes, f"v{version}")
            except (OSError, HTTPException) as error:
                reason = f"the API does not respond ({error})"
            if reason is None:
                return
            if time.monotonic() > deadline:
                raise TrialError(f"After {READY_SECONDS:g} s, {reason}.")
            time.sleep(3)

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Create a ConfigMap every second during the block, without retries."""
        stop = threading.Event()

        def write() -> None:
            while not stop.wait(WRITE_INTERVAL_SECONDS):
                name = f"{LABEL}-{time.time_ns()}"
                try:
                    self._request(CONFIG_MAPS, {"metadata": {"name": name, "labels": {LABEL: ""}}})
                    self.acknowledged.add(name)
                except (OSError, HTTPException) as error:
                    self.failures.append(f"{time.strftime('%X')} {error!r}")

        writer = threading.Thread(target=write, daemon=True)
        writer.start()
        try:
            yield
        finally:
            stop.set()
            writer.join()

    def lost(self) -> set[str]:
        """Return the acknowledged ConfigMaps that do not exist."""
        stored = self._request(f"{CONFIG_MAPS}?labelSelector={LABEL}")["items"]
        return self.acknowledged - {item["metadata"]["name"] for item in stored}

    def _unready_reason(self, count: int, version: str) -> str | None:
        nodes, pods = (self._request(f"/api/v1/{kind}")["items"] for kind in ("nodes", "pods"))
        if len(nodes) != count:
            return f"the cluster has {len(nodes)} nodes instead of {count}"
        versions = {node["status"]["nodeInfo"]["kubeletVersion"] for node in nodes}
        versions.add(self._request("/version")["gitVersion"])
        if versions != {version}:
            return f"the cluster runs {', '.join(sorted(versions))} instead of {version}"
        # pawl reads the control plane from its mirror pods, which can appear late.
        names = [pod["metadata"]["name"] for pod in pods]
        for component in ("kube-apiserver", "kube-controller-manager", "kube-scheduler"):
            if not any(name.startswith(component) for name in names):
                return f"{component} has no mirror pod"
        for item in (*nodes, *pods):
            conditions = {c["type"]: c["status"] for c in item["status"].get("conditions", ())}
            has_ended = item["status"].get("phase") in ("Succeeded", "Failed")
            if conditions.get("Ready") != "True" and not has_ended:
                return f"{item['metadata']['name']} is not ready"
        return None

    def _request(self, path: str, body: object = None) -> Any:
        connection = HTTPSConnection(
            self._endpoint, 6443, context=self._tls, timeout=TIMEOUT_SECONDS
        )
        with closing(connection):
            if body is None:
                connection.request("GET", path)
            else:
                headers = {"Content-Type": "application/json"}
                connection.request("POST", path, json.dumps(body), headers)
            response = connection.getresponse()
            if response.status >= 300:
                raise HTTPException(response.status, response.read(200))
            return json.load(response)
