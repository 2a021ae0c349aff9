"""Makes the lab's HAProxy behave like the Classic Load Balancer or the target group in moto.

Like a load balancer with a long connection draining timeout, it keeps established connections to a
deregistered instance.
"""

import csv
import socket
import time
from collections.abc import Mapping

from moto.elbv2.models import FakeHealthStatus

from lab.machines.machine import LabMachine

DELAY = 3.0
"""Seconds until a registration or deregistration affects new connections and reported health."""


class Elb:
    """Controls the HAProxy on `machine`, whose servers are named after their addresses."""

    def __init__(self, machine: LabMachine) -> None:
        self._socket = f"/proc/{machine.leader()}/root/run/haproxy/admin.sock"
        self._registered: Mapping[str, str] = {}
        self._routed: dict[str, str] = {}
        self._pending_since: dict[str, float] = {}

    def update(self, registered: Mapping[str, str]) -> None:
        """Apply the changes that are due. `registered` maps instance IDs to addresses."""
        now = time.monotonic()
        self._registered = registered
        pending = registered.keys() ^ self._routed.keys()
        self._pending_since = {i: self._pending_since.get(i, now) for i in pending}
        for instance in (i for i in pending if now - self._pending_since[i] >= DELAY):
            if instance in registered:
                self._command(f"set weight apiservers/{registered[instance]} 1")
                self._routed[instance] = registered[instance]
            else:
                self._command(f"set weight apiservers/{self._routed.pop(instance)} 0")

    def routes_to(self, instance: str) -> bool:
        return instance in self._routed

    def instance_states(self) -> list[dict[str, str]]:
        """Return the response of DescribeInstanceHealth, based on HAProxy's health checks."""
        rows = csv.DictReader(self._command("show stat apiservers 4 -1").splitlines())
        up = {row["svname"] for row in rows if row["status"].startswith("UP")}
        return [
            {
                "InstanceId": instance,
                "State": "InService" if self._routed.get(instance) in up else "OutOfService",
                "Description": self._description(instance),
            }
            for instance in {**self._registered, **self._routed}
        ]

    def _description(self, instance: str) -> str:
        """Return one of the texts that the API reference lists for `InstanceState`."""
        if instance not in self._registered:
            return "Instance deregistration currently in progress."
        return "N/A" if instance in self._routed else "Instance registration is still in progress."

    def target_health(self, port: int) -> list[FakeHealthStatus]:
        """Return the response of DescribeTargetHealth for targets with this port."""
        found = []
        for each in self.instance_states():
            state = "healthy" if each["State"] == "InService" else "unhealthy"
            if each["InstanceId"] not in self._registered:
                state = "draining"
            elif each["InstanceId"] not in self._routed:
                state = "initial"
            found.append(FakeHealthStatus(each["InstanceId"], str(port), None, state))
        return found

    def _command(self, line: str) -> str:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(self._socket)
            connection.sendall(f"{line}\n".encode())
            return connection.makefile().read()
