"""Simulates the AWS APIs in virtual time, including delays, eventual consistency and throttling.

The simulator handles the calls of pawl's real AWS adapters, so that a complete run exercises them.
A target keeps receiving new connections for minutes after deregistration, and receives none for
minutes after registration. Changes are not visible immediately. An instance is pending before it
runs, and a lifecycle hook can delay it further.
"""

from __future__ import annotations

import copy
import random
from dataclasses import dataclass, field
from typing import Any

import msgspec
from pawl.core.ports.machines import MachineImage
from pawl.infra.aws.machines import AwsMachines

from pawl.core.adapters.hosts.inventory import Inventory
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import BalancerMember, ClusterState, Machine, Unread
from pawl.core.model.settings.aws import AwsConfig, AwsGroupConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.ports.observer import ALL_PARTS, StatePart
from pawl.infra.aws import groups
from pawl.infra.aws.api import classify_error
from pawl.infra.aws.balancer import AwsBalancer
from pawl.infra.aws.targets import TargetGroup
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.hosts import BALANCER
from pawl.simulator.ports import SimObserver, create_machine
from pawl.simulator.process import SSH, PawlProcess
from pawl.simulator.world import BalancerEntry, World

CALL = 0.1
CONSISTENCY_DELAY_SECONDS = 2.0
"""Seconds until a change is visible in AWS API responses."""
DEREGISTRATION_LAG_SECONDS = 170.0
"""Seconds for which a deregistered target still receives new connections; 120 to 300 in
practice."""
REGISTRATION_LAG_SECONDS = 200.0
"""Seconds until a registered target receives its first connection; 180 to 300 in practice."""
DELAY = 300.0
"""Seconds for which a target stays in `draining` (deregistration_delay.timeout_seconds)."""
LAUNCH, BOOT, ENDS = 10.0, 30.0, 20.0
ARN = "arn:aws:elasticloadbalancing:eu-central-1:1:targetgroup/api/1"
Answer = dict[str, Any]


@dataclass
class Target:
    state: str = "healthy"
    turn: int = 0
    """Counts (de)registration requests, so that the delayed effects of older requests are
    ignored."""


@dataclass
class SimGroup:
    role: str
    desired: int
    least: int
    most: int
    lifecycles: dict[str, str]
    """The lifecycle state of each instance, by host name."""
    tags: dict[str, str] = field(default_factory=dict)
    born: set[str] = field(default_factory=set)
    """Keys of the tags that are propagated to new instances."""
    suspended: set[str] = field(default_factory=set)
    targets: tuple[str, ...] = ()
    """The target groups with which the group registers new instances."""
    health_check_type: str = "EC2"
    """The health check type. With "ELB", the group terminates instances that receive no traffic."""
    hook: float = 0.0
    """Seconds for which a lifecycle hook delays each new instance."""
    refresh: str = "Successful"
    """The status of the group's most recent instance refresh."""


class SimAws:
    """A simulated backend for `pawl.infra.aws.api.Aws`.

    `refuses` is the fraction of calls that are throttled. `calls` records every call.
    """

    def __init__(self, world: World, *, refuses: float = 0.0) -> None:
        self.world = world
        self.refuses = refuses
        self.calls: list[tuple[str, str]] = []
        self.keeps_clients = False
        """Whether the load balancer preserves client IP addresses."""
        self.tags: dict[str, dict[str, str]] = {}
        """Instance tags, by host name."""
        self.targets = {name: Target() for name in world.balancer}
        self.groups: dict[str, SimGroup] = {}
        for role, name in (("control-plane", "api"), ("worker", "web")):
            lifecycles = {n: "InService" for n, h in world.hosts.items() if role in h.roles}
            for host in lifecycles:
                running_versions = world.hosts[host].current
                version = running_versions.get("kube-apiserver") or running_versions["kubelet"]
                self.tags[host] = {groups.NAME_TAG: host, groups.VERSION_TAG: version}
            size = len(lifecycles)
            self.groups[name] = SimGroup(role, size, size, size + 1, lifecycles)
        self.groups["api"].targets = (ARN,)
        self._random = random.Random(1)
        self._before: list[tuple[float, Answer]] = []
        """Stale group descriptions that AWS still returns, each with its expiry time."""

    def of(self, process: PawlProcess) -> _Caller:
        """Return an AWS API client for one pawl process."""
        return _Caller(self, process)

    def answer(self, service: str, operation: str, arguments: Answer) -> Answer:
        self.calls.append((service, operation))
        if self._random.random() < self.refuses:
            raise classify_error(service, operation, "Throttling", "Rate exceeded")
        act = getattr(self, f"_{operation}")
        reads = operation.startswith("describe")
        if reads:
            return dict(act(**arguments))
        seen = self._groups_now()
        answer = dict(act(**arguments))
        self._before.append((self.world.now + CONSISTENCY_DELAY_SECONDS, seen))
        return answer

    # -- load balancer ---------------------------------------------------------------------------

    def _describe_target_groups(self, TargetGroupArns: list[str]) -> Answer:
        balancer = "arn:aws:elasticloadbalancing:eu-central-1:1:loadbalancer/net/api/1"
        group = {"TargetType": "instance", "VpcId": "vpc-1", "LoadBalancerArns": [balancer]}
        return {"TargetGroups": [group]}

    def _describe_target_group_attributes(self, TargetGroupArn: str) -> Answer:
        keeps = "true" if self.keeps_clients else "false"
        return {"Attributes": [{"Key": "preserve_client_ip.enabled", "Value": keeps}]}

    def _describe_network_interfaces(self, Filters: list[Answer]) -> Answer:
        own = {"PrivateIpAddresses": [{"PrivateIpAddress": BALANCER}]}
        found = Filters == [{"Name": "description", "Values": ["ELB net/api/1"]}]
        return {"NetworkInterfaces": [own] if found else []}

    def _describe_target_health(self, TargetGroupArn: str) -> Answer:
        def state(name: str, target: Target) -> str:
            is_consistent = target.state != "healthy" or self.world.api_ready(name)
            return target.state if is_consistent else "unhealthy"

        return {
            "TargetHealthDescriptions": [
                {"Target": {"Id": _id(name)}, "TargetHealth": {"State": state(name, target)}}
                for name, target in self.targets.items()
                if target.state and name in self.world.hosts
            ]
        }

    def _register_targets(self, TargetGroupArn: str, Targets: list[Answer]) -> Answer:
        for each in Targets:
            name = _name(each["Id"])
            target = self._set_target_state(name, "initial")
            self.world.balancer.setdefault(name, BalancerEntry(host=name, admin="maint"))
            if not self.world.api_ready(name):
                self.world.violations.append(f"API server {name} was registered unready")
            self._schedule_target_state(
                REGISTRATION_LAG_SECONDS, name, target.turn, "healthy", "ready"
            )
            self.world.changed("register", name)
        return {}

    def _deregister_targets(self, TargetGroupArn: str, Targets: list[Answer]) -> Answer:
        for each in Targets:
            name = _name(each["Id"])
            if name not in self.targets or self.targets[name].state in ("", "draining"):
                continue
            target = self._set_target_state(name, "draining")
            self._check_health_termination(name)
            self._schedule_target_state(
                DEREGISTRATION_LAG_SECONDS, name, target.turn, "draining", "drain"
            )
            self._schedule_target_state(DELAY, name, target.turn, "", "drain")
            self.world.changed("deregister", name)
        return {}

    def _check_health_termination(self, name: str) -> None:
        for group in self.groups.values():
            stays = group.health_check_type == "EC2" or "HealthCheck" in group.suspended
            if name in group.lifecycles and not stays:
                self.world.violations.append(f"machine {name} was ended for being out")

    def _set_target_state(self, name: str, state: str) -> Target:
        target = self.targets.setdefault(name, Target())
        target.state, target.turn = state, target.turn + 1
        return target

    def _schedule_target_state(
        self, seconds: float, name: str, turn: int, state: str, admin: str
    ) -> None:
        def apply_state() -> None:
            if self.targets[name].turn == turn and name in self.world.balancer:
                self.targets[name].state = state
                entry = self.world.balancer[name]
                if entry.admin != admin:
                    entry.admin, entry.drained_at = admin, self.world.now

        self.world.later(seconds, apply_state)

    # -- machines --------------------------------------------------------------------------------

    def _describe_instances(self, Filters: list[Answer]) -> Answer:
        filters = {f["Name"]: set(f["Values"]) for f in Filters}
        found = [
            {
                "InstanceId": _id(name),
                "State": {"Name": "running" if host.up else "pending"},
                "PrivateIpAddress": host.address,
                "Tags": _listed(self.tags.get(name, {})),
            }
            for name, host in self.world.hosts.items()
            if _id(name) in filters.get("instance-id", {_id(name)})
            and host.address in filters.get("private-ip-address", {host.address})
        ]
        return {"Reservations": [{"Instances": found}]}

    def _groups_now(self) -> Answer:
        return copy.deepcopy(
            {
                name: {
                    "AutoScalingGroupName": name,
                    "DesiredCapacity": g.desired,
                    "MaxSize": g.most,
                    "LaunchTemplate": {"Version": "7"},
                    "HealthCheckType": g.health_check_type,
                    "SuspendedProcesses": [{"ProcessName": p} for p in sorted(g.suspended)],
                    "TargetGroupARNs": [*g.targets],
                    "Tags": _listed(g.tags),
                    "Instances": [
                        {"InstanceId": _id(n), "LifecycleState": state}
                        for n, state in g.lifecycles.items()
                    ],
                }
                for name, g in self.groups.items()
            }
        )

    def _describe_auto_scaling_groups(self, AutoScalingGroupNames: list[str]) -> Answer:
        self._before = [b for b in self._before if b[0] > self.world.now]
        visible = self._before[0][1] if self._before else self._groups_now()
        return {"AutoScalingGroups": [visible[n] for n in AutoScalingGroupNames if n in visible]}

    def _describe_instance_refreshes(self, AutoScalingGroupName: str) -> Answer:
        return {"InstanceRefreshes": [{"Status": self.groups[AutoScalingGroupName].refresh}]}

    def _describe_auto_scaling_instances(self, InstanceIds: list[str]) -> Answer:
        found = [n for n, g in self.groups.items() if _name(InstanceIds[0]) in g.lifecycles]
        return {"AutoScalingInstances": [{"AutoScalingGroupName": n} for n in found]}

    def _describe_scaling_activities(self, AutoScalingGroupName: str, MaxRecords: int) -> Answer:
        return {"Activities": [{"StatusMessage": "InsufficientInstanceCapacity"}]}

    def _create_or_update_tags(self, Tags: list[Answer]) -> Answer:
        for tag in Tags:
            group = self.groups[tag["ResourceId"]]
            group.tags[tag["Key"]] = tag["Value"]
            (group.born.add if tag["PropagateAtLaunch"] else group.born.discard)(tag["Key"])
        return {}

    def _delete_tags(self, Tags: list[Answer]) -> Answer:
        for tag in Tags:
            self.groups[tag["ResourceId"]].tags.pop(tag["Key"], None)
        return {}

    def _suspend_processes(self, AutoScalingGroupName: str, ScalingProcesses: list[str]) -> Answer:
        self.groups[AutoScalingGroupName].suspended |= set(ScalingProcesses)
        return {}

    def _resume_processes(self, AutoScalingGroupName: str, ScalingProcesses: list[str]) -> Answer:
        self.groups[AutoScalingGroupName].suspended -= set(ScalingProcesses)
        return {}

    def _set_desired_capacity(
        self, AutoScalingGroupName: str, DesiredCapacity: int, HonorCooldown: bool
    ) -> Answer:
        group = self.groups[AutoScalingGroupName]
        if DesiredCapacity > group.most:
            message = (
                f"New SetDesiredCapacity value {DesiredCapacity} is above max value {group.most}"
            )
            raise classify_error("autoscaling", "set_desired_capacity", "ValidationError", message)
        group.desired = DesiredCapacity
        self.world.later(LAUNCH, lambda: self._launch(AutoScalingGroupName))
        return {}

    def _launch(self, group_name: str) -> None:
        """Launch an instance with the propagated tags if the group is below its desired
        capacity."""
        group = self.groups[group_name]
        if sum(s.startswith(("Pending", "InService")) for s in group.lifecycles.values()) >= (
            group.desired
        ):
            return
        tags = {k: group.tags[k] for k in group.born if k in group.tags}
        name = tags.get(groups.NAME_TAG) or f"i-{self._random.getrandbits(32):08x}"
        if name in self.world.hosts:
            self.world.violations.append(f"two machines are named {name}")
            return
        flags = {
            key.removeprefix(groups.FLAGS_TAG_PREFIX): tuple(value.split())
            for key, value in tags.items()
            if key.startswith(groups.FLAGS_TAG_PREFIX)
        }
        versions = {"kubernetes": tags[groups.VERSION_TAG]}
        image = MachineImage(
            versions=versions,
            flags=flags,
            epoch=int(tags.get(groups.EPOCH_TAG, "0")),
            replaces=tags.get(groups.REPLACES_TAG, ""),
        )
        group.lifecycles[name], self.tags[name] = "Pending", tags
        create_machine(self.world, name, group.role, "default", image)
        self.world.later(BOOT, lambda: self._boots(group, name))

    def _boots(self, group: SimGroup, name: str) -> None:
        if name not in self.world.hosts:
            return
        self.world.boot(name)
        if "AddToLoadBalancer" not in group.suspended:
            for target_group in group.targets:
                self._register_targets(target_group, [{"Id": _id(name)}])
        group.lifecycles[name] = "Pending:Wait" if group.hook else "InService"
        if group.hook:
            self.world.later(group.hook, lambda: group.lifecycles.update({name: "InService"}))

    def _terminate_instance_in_auto_scaling_group(
        self, InstanceId: str, ShouldDecrementDesiredCapacity: bool
    ) -> Answer:
        name = _name(InstanceId)
        group = next(g for g in self.groups.values() if name in g.lifecycles)
        if group.lifecycles[name].startswith("Terminat"):
            return {}
        if group.desired <= group.least:
            message = "Terminating instance without replacement will violate group's min size"
            operation = "terminate_instance_in_auto_scaling_group"
            raise classify_error("autoscaling", operation, "ValidationError", message)
        group.desired -= 1
        group.lifecycles[name] = "Terminating"
        for unit, service in self.world.hosts[name].units.items():
            if service.up and unit == "kube-apiserver":
                self.world.violations.append(f"machine {name} was ended with {unit} running")
        self.world.power_off(name)
        self.world.later(ENDS, lambda: self._remove_instance(group, name))
        return {}

    def _remove_instance(self, group: SimGroup, name: str) -> None:
        group.lifecycles.pop(name, None)
        self.world.hosts.pop(name, None)
        self.world.balancer.pop(name, None)
        self.world.changed("remove-machine", name)


class _Caller:
    def __init__(self, aws: SimAws, process: PawlProcess) -> None:
        self._aws = aws
        self._process = process

    async def __call__(self, service: str, operation: str, /, **arguments: Any) -> Answer:
        await self._process.spend(CALL)
        return self._aws.answer(service, operation, arguments)


class SimArrivals:
    """A simulated `HostAccess` that tracks whether the SSH host keys of new machines are known."""

    def __init__(self, process: PawlProcess) -> None:
        self._process = process
        self._known = {h.address for h in process.world.hosts.values() if h.up}

    def has_host_key(self, instance: str, address: str) -> bool:
        return address in self._known

    async def verify_login(self, instance: str, name: str, address: str) -> None:
        world = await self._process.spend(SSH)
        world.host(name)
        self._known.add(address)


class AwsObserver(SimObserver):
    """An observer that reads the load balancer and the machines through the real AWS adapters."""

    def __init__(self, process: PawlProcess, balancer: AwsBalancer, inventory: Inventory) -> None:
        super().__init__(process)
        self._balancer = balancer
        self._inventory = inventory

    async def observe(self, known: ClusterState | None = None) -> ClusterState:
        return await self._completed(await super().observe(known), known, ALL_PARTS)

    async def refresh(
        self, state: ClusterState, *hosts: str, parts: frozenset[StatePart] = ALL_PARTS
    ) -> ClusterState:
        fresh = await super().refresh(state, *hosts, parts=parts)
        return await self._completed(fresh, state, parts)

    async def _completed(
        self, state: ClusterState, known: ClusterState | None, parts: frozenset[StatePart]
    ) -> ClusterState:
        balancer: tuple[BalancerMember, ...] = ()
        machines: tuple[Machine, ...] = known.machines if known is not None else ()
        unread: list[Unread] = []
        if known is None or "machines" in parts:
            try:
                machines = await self._inventory.refresh()
            except PawlError as error:
                unread.append(Unread(source="machines", why=str(error)))
        try:
            balancer = await self._balancer.members()
        except PawlError as error:
            unread.append(Unread(source="load balancer", why=str(error)))
        there = {h.name for h in self._inventory.all()}  # excludes terminating machines
        return msgspec.structs.replace(
            state,
            balancer=balancer,
            machines=machines,
            hosts=tuple(h for h in state.hosts if h.name in there),
            api_servers=tuple(a for a in state.api_servers if a.host in there),
            controllers=tuple(c for c in state.controllers if c.host in there),
            unread=(*(u for u in state.unread if _source_exists(u, there)), *unread),
        )


class AwsCluster(SimCluster):
    """A simulated AWS cluster with Auto Scaling groups for API servers and workers, and an NLB."""

    def __init__(self, *, refuses: float = 0.0, **more: Any) -> None:
        super().__init__(**more)
        self.world.balancer_host = ""
        self.aws = SimAws(self.world, refuses=refuses)
        self.config = msgspec.structs.replace(
            self.config,
            load_balancer=LoadBalancerConfig(kind="aws-nlb", name=ARN),
            aws=AwsConfig(
                groups=(
                    AwsGroupConfig(name="api", role="control-plane"),
                    AwsGroupConfig(name="web", role="worker"),
                )
            ),
        )

    def session(self, name: str = "pawl") -> SimSession:
        session = super().session(name)
        caller, arrivals = self.aws.of(session.process), SimArrivals(session.process)
        machines = AwsMachines(caller, self.config.aws.groups, arrivals, 600.0, ARN)
        inventory = Inventory(self.config.hosts, machines)

        def planes() -> tuple[HostConfig, ...]:
            return inventory.with_role("control-plane")

        balancer = AwsBalancer(TargetGroup(caller, ARN), session.hosts, planes, 6443)
        session.balancer, session.machines = balancer, machines
        session.observer = AwsObserver(session.process, balancer, inventory)
        return session


def _source_exists(unread: Unread, hosts: set[str]) -> bool:
    """Return False if the unavailable data source is on a machine that no longer exists."""
    on = unread.source.split()[-1]
    return on in hosts or not unread.source.startswith(("host ", "kube-apiserver on "))


def _id(name: str) -> str:
    return f"i-{name}"


def _name(instance: str) -> str:
    return instance.removeprefix("i-")


def _listed(tags: dict[str, str]) -> list[dict[str, str]]:
    return [{"Key": key, "Value": value} for key, value in sorted(tags.items())]
