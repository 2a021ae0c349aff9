"""Send test traffic to the lab's workloads at a fixed rate for a limited time.

This is a quick manual check. The prober measures availability during an upgrade.
"""

import time

import anyio
import httpx2
import msgspec

from lab.roles.load_balancer import NODE_PORTS
from lab.spec import LabSpec

MAX_RATE = 200
"""Maximum requests per second per workload, because the load generator shares two cores with the
lab."""


class Traffic(msgspec.Struct, kw_only=True):
    """Request statistics for one workload. Times are in milliseconds."""

    workload: str
    url: str
    requests: int = 0
    failed: int = 0
    median_ms: float = 0.0
    worst_ms: float = 0.0
    pods: dict[str, int] = {}
    """Number of responses from each pod."""
    last_error: str = ""


async def send(lab: LabSpec, *, rate: int, seconds: float) -> list[Traffic]:
    """Send `rate` (1 to MAX_RATE) requests per second to each workload through the load
    balancer."""
    found = [
        Traffic(workload=name, url=f"http://{lab.network.load_balancer}:{port}/")
        for name, port in NODE_PORTS.items()
    ]
    async with (
        httpx2.AsyncClient(timeout=10, trust_env=False) as client,
        anyio.create_task_group() as group,
    ):
        for traffic in found:
            group.start_soon(_send_to_workload, client, traffic, rate, seconds)
    return found


async def _send_to_workload(
    client: httpx2.AsyncClient, traffic: Traffic, rate: int, seconds: float
) -> None:
    times: list[float] = []

    async def send_request() -> None:
        began = time.monotonic()
        try:
            answer = await client.get(traffic.url)
            answer.raise_for_status()
            pod = str(answer.json()["pod"])
            traffic.pods[pod] = traffic.pods.get(pod, 0) + 1
        except (httpx2.HTTPError, ValueError, KeyError) as error:
            traffic.failed += 1
            traffic.last_error = f"{type(error).__name__}: {error}"
        times.append((time.monotonic() - began) * 1000)

    began = time.monotonic()
    async with anyio.create_task_group() as group:
        for number in range(int(rate * seconds)):
            await anyio.sleep(max(0.0, began + number / rate - time.monotonic()))
            traffic.requests += 1
            group.start_soon(send_request)
    times.sort()
    if times:
        traffic.median_ms = round(times[len(times) // 2], 1)
        traffic.worst_ms = round(times[-1], 1)
