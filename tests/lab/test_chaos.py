"""The built-in chaos experiments take effect in a real lab, are measurable, and are reverted."""

import asyncio
import socket
import time
from collections.abc import Callable

import pytest

from lab import workloads
from lab.chaos import Chaos
from lab.cluster import Lab
from lab.probe import Prober, wait
from pawl.core.model.errors import PawlError, Refused
from pawl.core.verify.analysis.pack import Check


def during(lab: Lab, observe: Callable[[], object], **check: object) -> tuple[object, str]:
    """Run an experiment, and return the result of `look` and the experiment's description."""

    async def run() -> tuple[object, str]:
        async with Chaos(lab)(Check(name="x", **check)) as description:  # type: ignore[arg-type]
            return await asyncio.to_thread(observe), description

    return asyncio.run(run())


def connect_milliseconds(lab: Lab, machine: str, timeout: float = 5.0) -> float | None:
    """Return the fastest of three SSH connection times in milliseconds, or None if all fail."""
    best: float | None = None
    for _ in range(3):
        start = time.monotonic()
        try:
            socket.create_connection((lab.machine(machine).address(), 22), timeout).close()
        except OSError:
            continue
        elapsed = (time.monotonic() - start) * 1000
        best = elapsed if best is None else min(best, elapsed)
    return best


def worker(lab: Lab) -> str:
    return next(m.name for m in lab.dir.machines() if m.role == "worker")


def api(lab: Lab, method: str, path: str) -> dict[str, object]:
    prober = Prober(lab.spec, lab.pki)
    try:
        return prober.request(str(lab.spec.network.load_balancer), method, path)
    finally:
        prober.close()


def test_network_delay_is_applied_and_reverted(small_lab: Lab) -> None:
    name = worker(small_lab)
    slow, description = during(
        small_lab,
        lambda: connect_milliseconds(small_lab, name),
        chaos="network-delay",
        machine=name,
        milliseconds=80.0,
    )
    assert isinstance(slow, float)
    assert slow > 75
    assert description == f"80 ms of delay to {name}"
    restored = connect_milliseconds(small_lab, name)
    assert restored is not None
    assert restored < 60


def test_packet_loss_is_applied_and_reverted(small_lab: Lab) -> None:
    name = worker(small_lab)
    latency, _ = during(
        small_lab,
        lambda: connect_milliseconds(small_lab, name, 1.0),
        chaos="network-loss",
        machine=name,
        percent=100.0,
    )
    assert latency is None
    assert connect_milliseconds(small_lab, name) is not None


def test_api_latency_is_applied_and_reverted(small_lab: Lab) -> None:
    def request_duration() -> float:
        began = time.monotonic()
        api(small_lab, "GET", "/api/v1/nodes")
        return time.monotonic() - began

    slow, description = during(small_lab, request_duration, chaos="api-latency", milliseconds=300.0)
    assert isinstance(slow, float)
    assert slow > 0.3
    assert "delay to the API" in description
    assert min(request_duration() for _ in range(3)) < slow


def ready_redis(lab: Lab) -> set[str]:
    """Return the IDs of the ready Redis containers."""
    path = f"/api/v1/namespaces/{workloads.NAMESPACE}/pods?labelSelector=app%3Dredis"
    return {
        container["containerID"]
        for pod in api(lab, "GET", path)["items"]  # type: ignore[attr-defined]
        for condition in pod["status"].get("conditions", ())
        if (condition["type"], condition["status"]) == ("Ready", "True")
        for container in pod["status"]["containerStatuses"]
    }


def test_powered_off_node_is_restarted(small_lab: Lab) -> None:
    name = worker(small_lab)
    wait("redis", lambda: bool(ready_redis(small_lab)), 60)
    before = ready_redis(small_lab)
    running, _ = during(
        small_lab, lambda: small_lab.machine(name).running(), chaos="node-power-off", machine=name
    )
    assert running is False
    assert small_lab.machine(name).running()
    # Until the kubelet is back, the API server reports the old pod status.
    wait("a new redis container", lambda: bool(ready_redis(small_lab) - before), 300)
    small_lab.up()  # Returns when every machine is serving again.


def test_killed_pod_is_replaced(small_lab: Lab) -> None:
    wait("redis", lambda: bool(ready_redis(small_lab)), 60)
    before = ready_redis(small_lab)
    _, description = during(
        small_lab, lambda: None, chaos="redis-restart", namespace=workloads.NAMESPACE
    )
    assert "was killed" in description
    wait("another redis", lambda: len(ready_redis(small_lab) - before) == 1, 120)


def test_missing_target_is_rejected(small_lab: Lab) -> None:
    with pytest.raises(Refused, match="no machine nowhere"):
        during(small_lab, lambda: None, chaos="network-delay", machine="nowhere")
    with pytest.raises(PawlError, match="no ready pod matches"):
        during(small_lab, lambda: None, chaos="pod-kill", selector="app=nothing")
