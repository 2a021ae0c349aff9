"""Simulates the AWS APIs in virtual time, including delays, eventual consistency and throttling.

The simulator handles the calls of pawl's real AWS adapters, so that a complete run exercises them.
A target keeps receiving new connections for minutes after deregistration, and receives none for
minutes after registration. Changes are not visible immediately. A lifecycle hook can delay the
termination of an instance. An instance's ID is its host name.
"""

import math
import random
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from pawl.core.adapters.hosts.inventory import Inventory
from pawl.core.model.errors import PawlError, Unreachable
from pawl.core.model.facts.cluster import BalancerMember, ClusterState, Unread
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.ports.observer import ALL_PARTS, Sample, StatePart
from pawl.infra.aws.access import AwsAccess
from pawl.infra.aws.api import classify_error
from pawl.infra.aws.balancer import AwsBalancer
from pawl.infra.aws.driver import AsgDriver
from pawl.infra.aws.group_reader import GroupReader
from pawl.infra.aws.targets import ClassicBalancer, TargetGroup
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.group_driver import SimGroupDriver
from pawl.simulator.hosts import BALANCER
from pawl.simulator.observer import SimObserver
from pawl.simulator.process import PawlProcess
from pawl.simulator.world import World
from pawl.simulator.world_state import BalancerEntry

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
LAUNCH, ENDS = 10.0, 20.0
ARN = "arn:aws:elasticloadbalancing:eu-central-1:1:targetgroup/api/1"
Answer = dict[str, Any]


@dataclass
class Target:
    state: str = "healthy"
    turn: int = 0
    """Counts (de)registration requests, so that the delayed effects of older requests are
    ignored."""


@dataclass
class SimTargetGroup:
    """A target group other than the API's, such as that of an ingress controller."""

    registered: dict[str, float] = field(default_factory=dict)
    deregistered: dict[str, float] = field(default_factory=dict)
    """The time of each target's last registration or deregistration."""
    delay: float = DELAY
    failing: set[str] = field(default_factory=set)
    """The instances that fail the health check."""
    local: str = ""
    """The Deployment that must have a pod on a healthy target (`externalTrafficPolicy: Local`)."""

    def state(self, world: World, name: str) -> str:
        """Return the target's TargetHealth.State, or "" if it is not listed."""
        if name in self.deregistered:
            return "draining" if world.now < self.deregistered[name] + self.delay else ""
        if world.now < self.registered[name] + REGISTRATION_LAG_SECONDS:
            return "initial"
        return "healthy" if self.passes(world, name) else "unhealthy"

    def passes(self, world: World, name: str) -> bool:
        runs = world.runs(name, "kubelet") or world.api_ready(name)
        for deployment in (d for d in world.pods.deployments if d.name == self.local):
            runs = runs and any(p.node == name for p in world.pods.pods_of(deployment))
        return runs and name not in self.failing

    def receives(self, world: World, name: str) -> bool:
        """Return whether the target gets new connections."""
        until = self.deregistered.get(name, world.now) + DEREGISTRATION_LAG_SECONDS
        since = self.registered.get(name, world.now) + REGISTRATION_LAG_SECONDS
        return since <= world.now < until and self.passes(world, name)


@dataclass
class SimAsg:
    """The settings that an Auto Scaling group adds to the simulator's group of the same name."""

    max_size: int
    terminating: set[str] = field(default_factory=set)
    suspended: set[str] = field(default_factory=set)
    targets: tuple[str, ...] = ()
    """The target groups with which the group registers new instances."""
    health_check_type: str = "EC2"
    """The health check type. With "ELB", the group terminates instances that receive no traffic."""
    hook: float = 0.0
    """Seconds for which a lifecycle hook delays each termination."""
    launch_hook: float = 0.0
    """The timeout of a lifecycle hook that holds the instances in `pending`."""
    pending: set[str] = field(default_factory=set)
    refresh: str = ""
    """The status of the group's most recent instance refresh, if any."""
    zones: dict[str, str] = field(default_factory=dict)
    """The zone of each instance that the group has ever had. It is empty for a single zone."""


class SimAws:
    """A simulated backend for `pawl.infra.aws.api.Aws`.

    `refuses` is the fraction of calls that are throttled. `calls` records every call.
    """

    def __init__(self, world: World, *, refuses: float = 0.0) -> None:
        self.world = world
        self.refuses = refuses
        self.calls: list[tuple[str, str]] = []
        self.expires_at: float | None = None
        """When the credentials of the pawl processes that start from now on expire."""
        self.is_revoked = False
        self.keeps_clients = False
        """Whether the load balancer preserves client IP addresses."""
        self.targets = {name: Target() for name in world.balancer}
        self.deregistration_lag, self.delay = DEREGISTRATION_LAG_SECONDS, DELAY
        """For how long a deregistered API server gets new connections, and is still listed."""
        self.health_check = "HTTPS"
        """The protocol of the API's health check. Only HTTPS requests /readyz."""
        self.target_groups: dict[str, SimTargetGroup] = {}
        self.groups = {
            "api": SimAsg(len(world.balancer), targets=(ARN,)),
            "web": SimAsg(len(world.nodes)),
        }
        self._random = random.Random(1)
        self._before: list[tuple[float, Answer]] = []
        """Stale group descriptions that AWS still returns, each with its expiry time."""
        self._stale_health: tuple[float, Answer] = (0.0, {})

    def of(self, process: PawlProcess) -> _Caller:
        """Return an AWS API client for one pawl process."""
        return _Caller(self, process)

    def attach(self, name: str, group: str) -> SimTargetGroup:
        """Attach a group and its instances to another target group."""
        arn = ARN.replace("/api/", f"/{name}/")
        self.groups[group].targets += (arn,)
        since = self.world.now - REGISTRATION_LAG_SECONDS
        instances = dict.fromkeys(self.world.groups[group].revisions, since)
        self.target_groups[arn] = SimTargetGroup(instances)
        return self.target_groups[arn]

    def spread(self, group: str, zones: str, seed: int) -> None:
        """Distribute a group evenly over these zones. `seed` decides the ties of later launches."""
        self._random.seed(seed)
        for number, name in enumerate(self.world.groups[group].revisions):
            self.groups[group].zones[name] = zones[number % len(zones)]
            if node := self.world.nodes.get(name):
                node.zone = zones[number % len(zones)]

    def zone_sizes(self, group: str) -> Counter[str]:
        zones = self.groups[group].zones
        sizes = Counter(dict.fromkeys(zones.values(), 0))
        sizes.update(zones[name] for name in self.world.groups[group].revisions if name in zones)
        return sizes

    def answer(self, service: str, operation: str, arguments: Answer) -> Answer:
        self.calls.append((service, operation))
        if self._random.random() < self.refuses:
            raise classify_error(service, operation, "Throttling", "Rate exceeded")
        act = getattr(self, f"_{operation}")
        reads = operation.startswith("describe")
        if reads:
            return dict(act(**arguments))
        if operation.endswith("register_targets"):
            expiry = self.world.now + CONSISTENCY_DELAY_SECONDS
            self._stale_health = expiry, self._describe_target_health(ARN)
        seen = self._groups_now()
        answer = dict(act(**arguments))
        self._before.append((self.world.now + CONSISTENCY_DELAY_SECONDS, seen))
        return answer

    # -- load balancer ---------------------------------------------------------------------------

    def _describe_target_groups(self, TargetGroupArns: list[str]) -> Answer:
        balancer = "arn:aws:elasticloadbalancing:eu-central-1:1:loadbalancer/net/api/1"
        group = {"TargetType": "instance", "VpcId": "vpc-1", "LoadBalancerArns": [balancer]}
        group |= {"HealthCheckProtocol": self.health_check, "HealthCheckPath": "/readyz"}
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

        if other := self.target_groups.get(TargetGroupArn):
            states = {name: other.state(self.world, name) for name in other.registered}
            return {
                "TargetHealthDescriptions": [
                    {"Target": {"Id": name}, "TargetHealth": {"State": state}}
                    for name, state in states.items()
                    if state
                ]
            }
        if self.world.now < self._stale_health[0]:
            return self._stale_health[1]
        return {
            "TargetHealthDescriptions": [
                {"Target": {"Id": name}, "TargetHealth": {"State": state(name, target)}}
                for name, target in self.targets.items()
                if target.state and name in self.world.hosts
            ]
        }

    def _register_targets(self, TargetGroupArn: str, Targets: list[Answer]) -> Answer:
        for each in Targets:
            name = each["Id"]
            if other := self.target_groups.get(TargetGroupArn):
                other.registered[name] = self.world.now
                other.deregistered.pop(name, None)
                continue
            target = self._set_target_state(name, "initial")
            self.world.balancer.setdefault(name, BalancerEntry(host=name, admin="maint"))
            if not self.world.api_ready(name) and not self.world.hosts[name].group:
                self.world.violations.append(f"API server {name} was registered unready")
            self._schedule_target_state(
                REGISTRATION_LAG_SECONDS, name, target.turn, "healthy", "ready"
            )
            self.world.changed("register", name)
        return {}

    def _deregister_targets(self, TargetGroupArn: str, Targets: list[Answer]) -> Answer:
        for each in Targets:
            name = each["Id"]
            if name not in self.world.hosts:  # AWS ignores it (DeregisterTargets reference).
                continue
            if other := self.target_groups.get(TargetGroupArn):
                other.deregistered.setdefault(name, self.world.now)
                self.world.changed("leave-balancer", name)
                continue
            if name not in self.targets or self.targets[name].state in ("", "draining"):
                continue
            target = self._set_target_state(name, "draining")
            self._check_health_termination(name)
            self._schedule_target_state(
                self.deregistration_lag, name, target.turn, "draining", "drain"
            )
            self._schedule_target_state(self.delay, name, target.turn, "", "drain")
            self.world.changed("deregister", name)
        return {}

    def _describe_load_balancers(self, LoadBalancerNames: list[str]) -> Answer:
        return {"LoadBalancerDescriptions": [{"VPCId": "vpc-1"}]}

    def _describe_instance_health(self, LoadBalancerName: str) -> Answer:
        """Return the API's targets as a Classic Load Balancer does (`InstanceState` reference)."""
        texts = {
            "healthy": ("InService", "N/A"),
            "draining": ("InService", "Instance deregistration currently in progress."),
            "initial": ("OutOfService", "Instance registration is still in progress."),
            "unhealthy": ("OutOfService", "Instance has failed its health checks."),
        }
        return {
            "InstanceStates": [
                {"InstanceId": each["Target"]["Id"], "State": state, "Description": description}
                for each in self._describe_target_health(ARN)["TargetHealthDescriptions"]
                for state, description in [texts[each["TargetHealth"]["State"]]]
            ]
        }

    def _register_instances_with_load_balancer(
        self, LoadBalancerName: str, Instances: list[Answer]
    ) -> Answer:
        return self._register_targets(ARN, [{"Id": each["InstanceId"]} for each in Instances])

    def _deregister_instances_from_load_balancer(
        self, LoadBalancerName: str, Instances: list[Answer]
    ) -> Answer:
        return self._deregister_targets(ARN, [{"Id": each["InstanceId"]} for each in Instances])

    def _check_health_termination(self, name: str) -> None:
        group = self.groups["api"]
        if group.health_check_type == "ELB" and "HealthCheck" not in group.suspended:
            self.world.violations.append(f"machine {name} failed its ELB health check")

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
                is_blind = self.health_check == "TCP" and admin == "ready"
                if is_blind and not self.world.api_ready(name):
                    self.world.violations.append(f"the unready API server {name} got traffic")
                if entry.admin != admin:
                    entry.admin, entry.drained_at = admin, self.world.now

        self.world.later(seconds, apply_state)

    # -- machines --------------------------------------------------------------------------------

    def _describe_instances(self, Filters: list[Answer]) -> Answer:
        filters = {f["Name"]: set(f["Values"]) for f in Filters}
        found = [
            {
                "InstanceId": name,
                "State": {"Name": "running" if host.up else "pending"},
                "PrivateIpAddress": host.address,
            }
            for name, host in self.world.hosts.items()
            if name in filters.get("instance-id", {name})
            and host.address in filters.get("private-ip-address", {host.address})
        ]
        return {"Reservations": [{"Instances": found}]}

    def _get_console_output(self, InstanceId: str) -> Answer:
        return {}

    def _groups_now(self) -> Answer:
        return {name: self._description(name, asg) for name, asg in self.groups.items()}

    def _description(self, name: str, asg: SimAsg) -> Answer:
        def template(revision: int) -> Answer:
            return {"LaunchTemplateId": name, "Version": str(revision)}

        group = self.world.groups.get(name)
        revisions = dict.fromkeys(asg.terminating, 1) | (group.revisions if group else {})
        return {
            "AutoScalingGroupName": name,
            "AutoScalingGroupARN": group.identity if group else "",
            "DesiredCapacity": group.size if group else asg.max_size,
            "MaxSize": asg.max_size,
            "LaunchTemplate": template(group.revision if group else 1),
            "HealthCheckType": asg.health_check_type,
            "SuspendedProcesses": [{"ProcessName": p} for p in sorted(asg.suspended)],
            "TargetGroupARNs": [*asg.targets],
            "AvailabilityZones": sorted(set(asg.zones.values())),
            "Instances": [
                {
                    "InstanceId": host,
                    "AvailabilityZone": asg.zones.get(host, ""),
                    "LifecycleState": "Terminating"
                    if host in asg.terminating
                    else "Pending:Wait"
                    if host in asg.pending
                    else "InService",
                    "LaunchTemplate": template(revision),
                }
                for host, revision in revisions.items()
            ],
        }

    def _describe_auto_scaling_groups(
        self, AutoScalingGroupNames: list[str], PaginationConfig: Answer
    ) -> Answer:
        self._before = [b for b in self._before if b[0] > self.world.now]
        visible = self._before[0][1] if self._before else self._groups_now()
        return {"AutoScalingGroups": [visible[n] for n in AutoScalingGroupNames if n in visible]}

    def _describe_instance_refreshes(self, AutoScalingGroupName: str) -> Answer:
        status = self.groups[AutoScalingGroupName].refresh
        return {"InstanceRefreshes": [{"Status": status}] if status else []}

    def _describe_launch_template_versions(
        self, LaunchTemplateId: str, Versions: list[str]
    ) -> Answer:
        return {"LaunchTemplateVersions": [{"LaunchTemplateData": {"UserData": Versions[0]}}]}

    def _describe_lifecycle_hooks(self, AutoScalingGroupName: str) -> Answer:
        asg = self.groups[AutoScalingGroupName]
        hooks = (("drain", "TERMINATING", asg.hook), ("join", "LAUNCHING", asg.launch_hook))
        return {
            "LifecycleHooks": [
                {
                    "LifecycleHookName": name,
                    "LifecycleTransition": f"autoscaling:EC2_INSTANCE_{event}",
                    "HeartbeatTimeout": seconds,
                }
                for name, event, seconds in hooks
                if seconds
            ]
        }

    def _describe_auto_scaling_instances(self, InstanceIds: list[str]) -> Answer:
        return {"AutoScalingInstances": [{"AutoScalingGroupName": "api"}]}

    def _describe_scaling_activities(
        self, AutoScalingGroupName: str, PaginationConfig: Answer
    ) -> Answer:
        return {"Activities": [{"StatusMessage": "InsufficientInstanceCapacity"}]}

    def _update_auto_scaling_group(
        self, AutoScalingGroupName: str, MaxSize: int | None = None
    ) -> Answer:
        if MaxSize is None:
            return {}
        if MaxSize < self.world.groups[AutoScalingGroupName].size:
            self.world.violations.append(f"the maximum size shrank {AutoScalingGroupName}")
        self.groups[AutoScalingGroupName].max_size = MaxSize
        return {}

    def _suspend_processes(self, AutoScalingGroupName: str, ScalingProcesses: list[str]) -> Answer:
        self.groups[AutoScalingGroupName].suspended |= set(ScalingProcesses)
        return {}

    def _resume_processes(self, AutoScalingGroupName: str, ScalingProcesses: list[str]) -> Answer:
        self.groups[AutoScalingGroupName].suspended -= set(ScalingProcesses)
        return {}

    def _set_desired_capacity(self, AutoScalingGroupName: str, DesiredCapacity: int) -> Answer:
        asg, group = self.groups[AutoScalingGroupName], self.world.groups[AutoScalingGroupName]
        if DesiredCapacity > asg.max_size:
            message = f"New SetDesiredCapacity value {DesiredCapacity} is above max value"
            raise classify_error("autoscaling", "set_desired_capacity", "ValidationError", message)
        if DesiredCapacity < len(group.revisions):
            self.world.violations.append(f"group {group.name} had to choose a machine to delete")
        group.size = DesiredCapacity
        self.world.later(LAUNCH, lambda: self._launch(group.name))
        return {}

    def _launch(self, name: str) -> None:
        asg, group = self.groups[name], self.world.groups[name]
        before = set(group.revisions)
        group.fill(self.world)
        for new in (host for host in group.revisions if host not in before):
            # Any zone with the fewest instances (Developer Guide, "Auto Scaling Behavior").
            if sizes := self.zone_sizes(name):
                emptiest = [zone for zone in sizes if sizes[zone] == min(sizes.values())]
                asg.zones[new] = self._random.choice(emptiest)
            # AWS never makes up for this (User Guide, "Suspend and resume a process").
            for arn in asg.targets if "AddToLoadBalancer" not in asg.suspended else ():
                self._register_targets(arn, [{"Id": new}])

    def _terminate_instance_in_auto_scaling_group(
        self, InstanceId: str, ShouldDecrementDesiredCapacity: bool
    ) -> Answer:
        world, name = self.world, InstanceId
        group = next((g for g in world.groups.values() if name in g.revisions), None)
        if group is None:
            raise classify_error("autoscaling", "terminate", "ValidationError", "Id not found")
        asg = self.groups[group.name]
        asg.terminating.add(name)
        group.size -= ShouldDecrementDesiredCapacity
        del group.revisions[name]

        # A termination is only a request, and a deregistered target keeps its connections for the
        # delay (TerminateInstanceInAutoScalingGroup and DeregisterTargets, API reference).
        others = [t for t in self.target_groups.values() if name in t.registered]
        ends = [t.deregistered.setdefault(name, world.now) + t.delay for t in others]
        seconds = asg.hook + max([0.0, *(end - world.now for end in ends)])

        def shut_down() -> None:
            if any(t.receives(world, name) for t in others):
                world.violations.append(f"machine {name} shut down while it got connections")
            if world.api_ready(name):
                world.stop(world.hosts[name], "kube-apiserver")
            world.power_off(name)
            world.changed("remove-machine", name)
            world.balancer.pop(name, None)
            del world.hosts[name]

        world.later(seconds, shut_down)
        world.later(seconds + ENDS, lambda: asg.terminating.remove(name))
        world.later(LAUNCH, lambda: self._launch(group.name))
        return {}


class _Caller:
    def __init__(self, aws: SimAws, process: PawlProcess) -> None:
        self._aws = aws
        self.process = process
        self.expires_at = aws.expires_at
        self.failure: str | None = None

    async def __call__(self, service: str, operation: str, /, **arguments: Any) -> Answer:
        world = await self.process.spend(CALL)
        if self._aws.is_revoked or world.now >= (self.expires_at or math.inf):
            error = classify_error(service, operation, "ExpiredToken", "The token has expired.")
            self.failure = str(error)
            raise error
        return self._aws.answer(service, operation, arguments)


class AwsObserver(SimObserver):
    """An observer that reads the load balancer and the machines through the real AWS adapters."""

    def __init__(
        self, process: PawlProcess, balancer: AwsBalancer, inventory: Inventory, *, direct: bool
    ) -> None:
        super().__init__(process)
        self._world, self._direct = process.world, direct
        self._balancer = balancer
        self._inventory = inventory

    async def observe(
        self, known: ClusterState | None = None, sample: Sample | None = None
    ) -> ClusterState:
        return await self._completed(await super().observe(known, sample), known, ALL_PARTS)

    async def refresh(
        self,
        state: ClusterState,
        *hosts: str,
        parts: frozenset[StatePart] = ALL_PARTS,
        nodes: Collection[str] | None = None,
    ) -> ClusterState:
        fresh = await super().refresh(state, *hosts, parts=parts, nodes=nodes)
        return await self._completed(fresh, state, parts)

    async def _completed(
        self, state: ClusterState, known: ClusterState | None, parts: frozenset[StatePart]
    ) -> ClusterState:
        balancer: tuple[BalancerMember, ...] = ()
        groups = known.groups if known is not None else ()
        unread: list[Unread] = []
        if known is None or "machines" in parts:
            groups, errors = await self._inventory.refresh()
            unread += errors
        try:
            balancer = await self._balancer.members()
        except PawlError as error:
            unread.append(Unread(source="load balancer", why=str(error)))
        try:
            if not self._direct:
                self._world.api()
        except Unreachable as error:  # The mirror pods are readable only through the endpoint.
            unread.append(Unread(source="nodes", why=str(error)))
            servers = tuple(msgspec.structs.replace(a, ready=False) for a in state.api_servers)
            state = msgspec.structs.replace(state, api_servers=servers, nodes=())
        there = {h.name for h in self._inventory.all()}  # excludes terminating machines
        return msgspec.structs.replace(
            state,
            balancer=balancer,
            groups=groups,
            hosts=tuple(h for h in state.hosts if h.name in there),
            nodes=tuple(
                n if n.host in there else msgspec.structs.replace(n, host="") for n in state.nodes
            ),
            api_servers=tuple(a for a in state.api_servers if a.host in there),
            controllers=tuple(c for c in state.controllers if c.host in there),
            unread=(*(u for u in state.unread if _source_exists(u, there)), *unread),
        )


class AwsCluster(SimCluster):
    """A simulated AWS cluster with an NLB. The hosts of `roles` use the `asg` driver."""

    def __init__(self, *roles: GroupRole, refuses: float = 0.0, **more: Any) -> None:
        super().__init__(**more)
        self.world.balancer_host = ""
        for role in roles:
            self.add_group(role, "web" if role == "worker" else "api")
        self.aws = SimAws(self.world, refuses=refuses)
        self.config = msgspec.structs.replace(
            self.config,
            load_balancer=LoadBalancerConfig(kind="aws-nlb", name=ARN),
        )

    def drivers(self, caller: _Caller, groups: Sequence[GroupConfig]) -> dict[str, AsgDriver]:
        reader = GroupReader(caller, [g.asg for g in groups])
        return {
            g.name: AsgDriver(g, caller, SimGroupDriver(caller.process, g.name).publish, reader)
            for g in groups
        }

    def session(self, name: str = "pawl") -> SimSession:
        session = super().session(name)
        caller = self.aws.of(session.process)
        session.cloud = AwsAccess(caller, self.config)
        session.groups = {**self.drivers(caller, self.config.groups)}
        inventory = Inventory(self.config.hosts, session.groups)

        def planes() -> tuple[HostConfig, ...]:
            return inventory.with_role("control-plane")

        assert self.config.load_balancer is not None
        kind = TargetGroup if self.config.load_balancer.kind == "aws-nlb" else ClassicBalancer
        balancer = AwsBalancer(kind(caller, ARN), session.hosts, planes, 6443)
        session.balancer = balancer
        session.observer = AwsObserver(
            session.process, balancer, inventory, direct=self.config.api.direct
        )
        return session


def _source_exists(unread: Unread, hosts: set[str]) -> bool:
    """Return False if the unavailable data source is on a machine that no longer exists."""
    on = unread.source.split()[-1]
    return on in hosts or not unread.source.startswith(("host ", "kube-apiserver on "))
