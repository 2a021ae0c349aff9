"""The target groups and Classic Load Balancers that an Auto Scaling group is attached to."""

from collections.abc import Iterable

import anyio

from pawl.core.model.errors import Temporary
from pawl.core.model.facts.groups import GroupBalancer, TargetState
from pawl.core.ports.groups import Gate
from pawl.infra.aws.api import Aws
from pawl.infra.aws.balancer import CACHE_SECONDS, CONSISTENCY_SECONDS
from pawl.infra.aws.targets import ClassicBalancer, TargetGroup, Targets, TargetStatus


def is_load_balancer(source: str) -> bool:
    """Return whether a traffic source belongs to Elastic Load Balancing, and not to VPC Lattice."""
    return not source.startswith("arn:") or ":elasticloadbalancing:" in source


class Attachments:
    """Implements `BalancedDriver`. A load balancer is named by its target group's ARN, or by the
    name of a Classic Load Balancer."""

    def __init__(self, aws: Aws) -> None:
        self._aws = aws
        self._targets: dict[str, Targets] = {}
        self._facts: dict[str, GroupBalancer | None] = {}

    async def balancers(self, names: Iterable[str], *, fresh: bool) -> tuple[GroupBalancer, ...]:
        """Describe the load balancers among a group's traffic sources that can send traffic."""
        found = []
        for name in sorted(filter(is_load_balancer, names)):
            if fresh or name not in self._facts:
                self._facts[name] = await self._of(name).describe()
            if balancer := self._facts[name]:
                found.append(balancer)
        return tuple(found)

    async def targets(self, balancer: str) -> dict[str, TargetState]:
        statuses = await self._of(balancer).statuses()
        return {name: _state(s) for name, s in statuses.items() if s.admin != "maint"}

    async def register(self, balancer: str, machine_id: str) -> None:
        await self._of(balancer).register(machine_id)
        await self._wait_until_reported(balancer, machine_id, is_registered=True)

    async def deregister(self, balancer: str, machine_id: str, gate: Gate) -> None:
        await gate()
        await self._of(balancer).deregister(machine_id)
        await self._wait_until_reported(balancer, machine_id, is_registered=False)

    def _of(self, name: str) -> Targets:
        if name not in self._targets:
            kind = TargetGroup if name.startswith("arn:") else ClassicBalancer
            self._targets[name] = kind(self._aws, name)
        return self._targets[name]

    async def _wait_until_reported(self, balancer: str, name: str, *, is_registered: bool) -> None:
        """Wait until AWS reports a change, so that the next check does not rely on stale data."""
        with anyio.move_on_after(CONSISTENCY_SECONDS):
            while True:
                state = (await self.targets(balancer)).get(name, "draining")
                if (state != "draining") == is_registered:
                    return
                await anyio.sleep(CACHE_SECONDS)
        raise Temporary(f"AWS does not report the change to {name} in {balancer} yet.", 5.0)


def _state(status: TargetStatus) -> TargetState:
    if status.admin != "ready":
        return "draining"
    if status.is_joining:
        return "joining"
    return "down" if status.check == "down" else "up"
