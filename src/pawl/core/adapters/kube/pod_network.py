"""Runs the pods of the pod network check through the Kubernetes API. Implements `PodNetwork`."""

import secrets
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import anyio

from pawl.core.adapters.kube import network_test_pod
from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.cluster_dns import (
    DNS_PORT,
    NAMESPACE,
    ClusterDns,
    Service,
    find_cluster_dns,
    socket_address,
)
from pawl.core.adapters.kube.network_test_pod import RESOLV_CONF, Destination
from pawl.core.adapters.kube.objects import Cause
from pawl.core.adapters.kube.paths import namespaced_path, object_path
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.markers import NETWORK_CHECK
from pawl.core.model.kube.api_common import ApiObject, ApiStruct
from pawl.core.model.kube.api_pods import PodPart
from pawl.core.model.pod_network import NodeResult
from pawl.core.model.text import single_line

POLL_SECONDS = 0.5
START_SECONDS = 60.0
"""The time for a test pod to start, which may include pulling an image of about 20 MB."""
RESPONSE_SECONDS = 8.0
"""The time for a running test pod to receive its responses. It repeats a query every 3 seconds."""
MAX_PEERS = 3
"""The number of DNS pods that a test pod queries, so that one of them may be down."""
_SANDBOX_ERRORS = ("FailedCreatePodSandBox", "NetworkNotReady")
"""The reasons of the kubelet's events for a failing network plugin (pkg/kubelet/events)."""
_PODS, _SERVICES = (namespaced_path(NAMESPACE, kind) for kind in ("Pod", "Service"))


class _PolicySpec(ApiStruct, frozen=True, kw_only=True):
    pod_selector: dict[str, Any] | None = None
    policy_types: tuple[str, ...] = ()
    egress: tuple[Any, ...] = ()


class _Policy(ApiObject, frozen=True, kw_only=True):
    spec: _PolicySpec = _PolicySpec()


class ApiPodNetwork:
    """Tests the pod network of a live cluster. See `network_test_pod` for the method."""

    def __init__(self, client: KubeClient) -> None:
        self._client = client

    async def obstacle(self) -> str | None:
        try:
            dns = await find_cluster_dns(self._client)
            pod = network_test_pod.manifest("plan", min(dns.pods), dns.image, dns.pull_secrets, "")
            # A generated name would appear in an error, and so change the digest of each plan.
            pod["metadata"]["name"] = "pawl-network-check"
            await self._client.send("POST", _PODS, pod, ApiObject, dry_run=True)
            path = namespaced_path(NAMESPACE, "NetworkPolicy")
            policies = await self._client.list_all(path, _Policy)
        except (StepFailed, Unreachable) as error:
            return str(error)
        applicable = [
            p
            for p in policies
            if "Egress" in p.spec.policy_types
            and (not p.spec.pod_selector or NETWORK_CHECK in str(p.spec.pod_selector))
        ]
        if applicable and not any(p.spec.egress for p in applicable):
            name = single_line(applicable[0].metadata.name)
            return f"NetworkPolicy {NAMESPACE}/{name} denies all egress traffic of the test pods"
        return None

    async def test(self, nodes: Sequence[str], *, new_service: bool) -> list[NodeResult]:
        try:
            dns = await find_cluster_dns(self._client)
        except Unreachable:
            raise
        except StepFailed as error:
            return [NodeResult(node=node, not_run=str(error)) for node in nodes]
        test_id, results = secrets.token_hex(4), {}
        if new_service:
            with suppress(KubeRefused):  # for example by a quota; the DNS Service is tested instead
                dns = dns._replace(service=await self._create_service(test_id, dns))

        async def test_node(node: str) -> None:
            try:
                results[node] = await self._run_pod(test_id, node, dns)
            except (StepFailed, Unreachable) as error:
                results[node] = NodeResult(node=node, not_run=str(error))

        async with anyio.create_task_group() as group:
            for node in nodes:
                group.start_soon(test_node, node)
        with suppress(KubeRefused):  # The end of the run tries again, and reports a failure.
            for leftover in await self.leftovers(f"{NETWORK_CHECK}={test_id}"):
                await self.delete(leftover)
        return [results[node] for node in nodes]

    async def leftovers(self, selector: str = NETWORK_CHECK) -> list[str]:
        return [
            f"{kind}/{item.metadata.name}"
            for kind, path in (("Pod", _PODS), ("Service", _SERVICES))
            for item in await self._client.list_all(path, ApiObject, {"labelSelector": selector})
            if item.metadata.is_pawl_test and not item.metadata.deleted
        ]

    async def delete(self, leftover: str) -> None:
        kind, _, name = leftover.partition("/")
        await self._client.done("DELETE", object_path(NAMESPACE, kind, name), None, 404)

    async def _create_service(self, test_id: str, dns: ClusterDns) -> str:
        """Create a second Service for the DNS pods, and return its "IP:port"."""
        port = {"protocol": "UDP", "port": DNS_PORT, "targetPort": dns.target_port}
        body = {
            "metadata": network_test_pod.metadata(test_id),
            "spec": {"selector": dns.selector, "ports": [port]},
        }
        service = await self._client.send("POST", _SERVICES, body, Service)
        return socket_address(service.spec.address)

    async def _run_pod(self, test_id: str, node: str, dns: ClusterDns) -> NodeResult:
        """Create a test pod and return its result. Raises `StepFailed` if the test cannot run."""
        peers = [(peer, address) for peer, address in dns.pods.items() if peer != node][:MAX_PEERS]
        destinations = [
            *(Destination("pod", a, f"the DNS pod at {a} on {single_line(p)}") for p, a in peers),
            Destination("service", dns.service, f"the Service at {dns.service}"),
            Destination("dns", RESOLV_CONF, f"the name server for {dns.domain}"),
        ]
        corefile = network_test_pod.corefile(dns.domain, destinations)
        body = network_test_pod.manifest(test_id, node, dns.image, dns.pull_secrets, corefile)
        pod = (await self._client.send("POST", _PODS, body, ApiObject)).metadata
        path = object_path(NAMESPACE, "Pod", pod.name)
        if cause := await self._wait_for_start(path, pod.uid):
            return NodeResult(node=node, failed={"start": cause})
        deadline = anyio.current_time() + RESPONSE_SECONDS
        while True:
            is_last = anyio.current_time() >= deadline
            try:
                log = await self._client.raw(f"{path}/log", {"container": "check"})
            except KubeRefused, Unreachable:
                if is_last:
                    raise
            else:
                result = network_test_pod.parse_log(node, destinations, log.decode(errors="ignore"))
                if is_last or not result.failed:
                    return result
            await anyio.sleep(POLL_SECONDS)

    async def _wait_for_start(self, path: str, uid: str) -> str | None:
        """Wait until a pod runs, or return why it has no network.

        Raises:
            StepFailed: The pod cannot run for another reason, such as a missing image.
        """
        deadline = anyio.current_time() + START_SECONDS
        events = f"/api/v1/namespaces/{NAMESPACE}/events"
        selector = {"fieldSelector": f"involvedObject.uid={uid}"}
        while True:
            await anyio.sleep(POLL_SECONDS)
            status = (await self._client.get(path, PodPart)).status
            if status.phase == "Running":
                return None
            seen = {
                e.reason: e.message for e in await self._client.list_all(events, Cause, selector)
            }
            if cause := next((seen[reason] for reason in _SANDBOX_ERRORS if reason in seen), None):
                return cause
            if status.finished or "Failed" in seen:
                detail = seen.get("Failed", "it exited, or the kubelet rejected it")
                raise StepFailed(f"the test pod cannot run: {detail}")
            if anyio.current_time() >= deadline:
                if "Pulling" in seen:
                    raise StepFailed(f"pulling the CoreDNS image took over {START_SECONDS:.0f} s")
                return f"the test pod did not start within {START_SECONDS:.0f} s"
