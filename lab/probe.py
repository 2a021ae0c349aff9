"""Readiness checks for lab components, over verified TLS with the lab's certificates."""

import ssl
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx2

from lab import monitoring
from lab.pki import Pki
from lab.spec import LabSpec, MachineSpec
from pawl.core.model.errors import PawlError

READY_TIMEOUT = 300.0
"""Seconds to wait for a lab component to become ready. It takes about ten on an idle host, and
several times longer under CPU or disk contention."""
VM_READY_TIMEOUT = 1200.0
"""Seconds to wait for kubeadm on a virtual machine, whose CPU may be emulated."""
REQUEST_TIMEOUT = 15.0
"""Timeout in seconds for one request."""

APPLY = "?fieldManager=pawl-lab&force=true"
"""The query of a server-side apply request."""


class NotReady(PawlError):
    """A lab component did not become ready in time. `machine` is its host's name, if known."""

    def __init__(self, message: str, machine: str = "") -> None:
        super().__init__(message)
        self.machine = machine


class Prober:
    """Clients for etcd, the API servers and the load balancer of one lab."""

    def __init__(self, lab: LabSpec, pki: Pki) -> None:
        self.lab = lab
        self._etcd = self._client(pki.directory, "etcd-ca", "pawl-etcd-client")
        self._api = self._client(pki.directory, "ca", "admin")

    @staticmethod
    def _client(directory: Path, authority: str, name: str) -> httpx2.Client:
        context = ssl.create_default_context(cafile=str(directory / f"{authority}.crt"))
        context.load_cert_chain(directory / f"{name}.crt", directory / f"{name}.key")
        timeout = httpx2.Timeout(REQUEST_TIMEOUT, connect=5)
        return httpx2.Client(verify=context, timeout=timeout, trust_env=False)

    def close(self) -> None:
        self._etcd.close()
        self._api.close()

    def address(self, machine: MachineSpec) -> str:
        return str(self.lab.network.address(machine.role, machine.slot))

    def etcd_serves(self, machine: MachineSpec) -> bool:
        """Return whether the etcd member is healthy: it has a leader and no alarms."""
        return self._responds_with(
            self._etcd, f"https://{self.address(machine)}:2379/health", '"health":"true"'
        )

    def _api_url(self, address: str) -> str:
        is_balancer = address == str(self.lab.network.load_balancer)
        return f"https://{address}:{6443 if is_balancer else self.lab.api_port}"

    def api_ready(self, address: str) -> bool:
        url = f"{self._api_url(address)}/readyz"
        return self._responds_with(self._api, url, "ok", sni_hostname="kubernetes")

    def proxy_serves(self, machine: MachineSpec) -> bool:
        return self._responds_with(self._api, f"http://{self.address(machine)}:10256/healthz", "")

    def serves(self, machine: MachineSpec) -> bool:
        """Return whether the machine passes the health check for its role."""
        if machine.role == "etcd":
            return self.etcd_serves(machine)
        if machine.role == "worker":
            return self.proxy_serves(machine)
        if machine.role == "mirror":
            return self._responds_with(self._api, f"http://{self.address(machine)}/v2/", "")
        if machine.role == "monitoring":
            return self._responds_with(self._api, f"{monitoring.url(self.lab)}/-/ready", "")
        return self.api_ready(self.address(machine))

    def unscraped_targets(self) -> list[str]:
        """Return the targets that Prometheus has not scraped successfully, each with the reason."""
        try:
            answer = self._api.get(f"{monitoring.url(self.lab)}/api/v1/targets?state=active")
            targets = answer.json()["data"]["activeTargets"]
        except (httpx2.HTTPError, ValueError, KeyError) as error:
            return [f"Prometheus itself: {error}"]
        return [
            f"{t['scrapePool']} at {t['scrapeUrl']}: {t['lastError'] or 'not scraped yet'}"
            for t in targets
            if t["health"] != "up"
        ] or ([] if targets else ["no targets discovered yet"])

    @staticmethod
    def _responds_with(client: httpx2.Client, url: str, expected: str, **extensions: str) -> bool:
        try:
            answer = client.get(url, extensions=extensions)
        except httpx2.HTTPError:
            return False
        return answer.status_code == 200 and expected in answer.text.replace(" ", "")

    def request(
        self, address: str, method: str, path: str, body: dict[str, Any] | None = None
    ) -> dict[str, Any]:
        """Send one API request. PATCH is a server-side apply. Raises `NotReady` if it fails."""
        headers = {}
        if method == "PATCH":
            headers["Content-Type"] = "application/apply-patch+yaml"
        try:
            answer = self._api.request(
                method, self._api_url(address) + path, json=body, headers=headers
            )
        except httpx2.HTTPError as error:
            raise NotReady(f"{method} {path} at {address}: {error}") from error
        if answer.status_code >= 300:
            raise NotReady(f"{method} {path} at {address}: {answer.text.strip()[:500]}")
        found: dict[str, Any] = answer.json()
        return found


def wait(
    what: str,
    ready: Callable[[], bool],
    timeout: float = READY_TIMEOUT,
    interval: float = 0.25,
    *,
    machine: str = "",
) -> None:
    """Poll until `ready()` returns true, or raise `NotReady` with `what` and the last error.

    Failed requests are retried, because a load balancer with a single API server can briefly have
    no backend. `machine` names the machine whose logs can explain a timeout.
    """
    deadline = time.monotonic() + timeout
    while True:
        last_error, cpu_time = "", time.thread_time()
        try:
            if ready():
                return
        except NotReady as error:
            last_error = f": {error}"
        if time.monotonic() > deadline:
            raise NotReady(
                f"timed out after {timeout:.0f} s waiting for {what}{last_error}", machine
            )
        # On an emulated CPU, frequent polls would starve the component.
        time.sleep(max(interval, min(5.0, 20 * (time.thread_time() - cpu_time))))
