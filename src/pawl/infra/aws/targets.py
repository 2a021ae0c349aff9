"""Load balancer targets in AWS: a target group, or the instances of a Classic Load Balancer.

Both implement `Targets`, so the adapter in balancer.py works with either.
"""

from collections.abc import Mapping, Sequence
from socket import AF_INET
from typing import Any, Literal, NamedTuple, Protocol

import anyio

from pawl.core.model.endpoints import is_ip
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.groups import GroupBalancer
from pawl.core.model.settings.machines import HostConfig
from pawl.infra.aws import groups
from pawl.infra.aws.api import Aws, AwsError


class TargetStatus(NamedTuple):
    """The administrative state and health of a load balancer target, as in `BalancerMember`."""

    admin: Literal["ready", "drain", "maint"]
    check: Literal["up", "down", "unknown"]
    is_joining: bool = False


NOT_REGISTERED = TargetStatus("maint", "unknown")
"""The status of a server that is not registered with the load balancer."""
HEALTH: dict[str, TargetStatus] = {
    "healthy": TargetStatus("ready", "up"),
    "initial": TargetStatus("ready", "down", True),  # no traffic yet, so no other may be drained
    "unhealthy": TargetStatus("ready", "down"),
    "unhealthy.draining": TargetStatus("ready", "down"),
    "unused": TargetStatus("ready", "down"),  # registered, but the instance or listener is missing
    "unavailable": TargetStatus("ready", "unknown"),  # health checks are disabled
    "draining": TargetStatus("drain", "unknown"),
}
"""Maps TargetHealth.State (elbv2 DescribeTargetHealth) to a target status."""


class Targets(Protocol):
    """The registered targets of one AWS load balancer."""

    lags: bool
    """Whether a target can receive new connections after AWS reports it as deregistered."""

    async def describe(self) -> GroupBalancer | None:
        """Return the load balancer's delays, or None if it does not exist or forwards nothing."""
        ...

    async def named(self, hosts: Sequence[HostConfig]) -> dict[str, str]:
        """Map host names to AWS target IDs, omitting hosts that AWS cannot find."""
        ...

    async def statuses(self) -> dict[str, TargetStatus]:
        """Return the status of each target, keyed by AWS target ID."""
        ...

    async def sources(self) -> frozenset[str]:
        """Return the source addresses of the load balancer's connections.

        The set is empty if client IPs are preserved or AWS does not report the addresses.
        """
        ...

    async def register(self, target: str) -> None: ...

    async def deregister(self, target: str) -> None: ...

    async def check_can_deregister(self, target: str) -> None:
        """Raise `StepFailed` if deregistering the target would make Auto Scaling terminate it."""
        ...


class TargetGroup:
    """Implements `Targets` for the Network Load Balancer target group with the given ARN."""

    lags = True

    def __init__(self, aws: Aws, arn: str) -> None:
        self._aws = aws
        self._arn = arn
        self._group: dict[str, Any] = {}
        self._port: dict[str, int] = {}
        """The port that the API servers are registered with. It can differ from the target group's
        port, in which case AWS silently ignores a deregistration that omits it."""

    async def describe(self) -> GroupBalancer | None:
        try:
            response = await self._aws(
                "elbv2", "describe_target_groups", TargetGroupArns=[self._arn]
            )
        except AwsError as error:
            if error.code.endswith("NotFound"):  # A group can keep a deleted target group.
                return None
            raise
        group = response["TargetGroups"][0]
        if not group.get("LoadBalancerArns"):
            return None
        delay = (await self._attributes()).get("deregistration_delay.timeout_seconds", "300")
        checks = group.get("HealthyThresholdCount", 5) + 1
        is_http = group.get("HealthCheckProtocol", "").startswith("HTTP")
        return GroupBalancer(
            name=self._arn,
            # Only an Application Load Balancer forwards HTTP, and it stops at once.
            kind="aws-elb" if group.get("Protocol", "").startswith("HTTP") else "aws-nlb",
            drain_seconds=float(delay),
            health_seconds=checks * group.get("HealthCheckIntervalSeconds", 30),
            checks_readiness=is_http and _is_readiness(group.get("HealthCheckPath", "")),
        )

    async def named(self, hosts: Sequence[HostConfig]) -> dict[str, str]:
        group = await self._describe()
        if group.get("TargetType") == "ip":
            return {name: address for address, name in (await _names_by_ip(hosts)).items()}
        return await instance_ids(self._aws, str(group.get("VpcId", "")), hosts)

    async def statuses(self) -> dict[str, TargetStatus]:
        response = await self._aws("elbv2", "describe_target_health", TargetGroupArn=self._arn)
        found: dict[str, TargetStatus] = {}
        for description in response.get("TargetHealthDescriptions", ()):
            health = description["TargetHealth"]
            unregistered = health.get("Reason") == "Target.NotRegistered"
            status = (
                NOT_REGISTERED
                if unregistered
                else HEALTH.get(health.get("State", ""), TargetStatus("ready", "down"))
            )
            found[str(description["Target"]["Id"])] = status
            self._port = {k: v for k, v in description["Target"].items() if k == "Port"}
        return found

    async def _attributes(self) -> dict[str, str]:
        response = await self._aws(
            "elbv2", "describe_target_group_attributes", TargetGroupArn=self._arn
        )
        return {a["Key"]: a["Value"] for a in response.get("Attributes", ())}

    async def sources(self) -> frozenset[str]:
        if (await self._attributes()).get("preserve_client_ip.enabled") != "false":
            return frozenset()
        response = await self._aws("elbv2", "describe_target_groups", TargetGroupArns=[self._arn])
        arns = [str(a) for g in response["TargetGroups"] for a in g.get("LoadBalancerArns", ())]
        return await balancer_addresses(self._aws, [a.partition(":loadbalancer/")[2] for a in arns])

    async def register(self, target: str) -> None:
        arguments = {"TargetGroupArn": self._arn, "Targets": [{"Id": target, **self._port}]}
        await self._aws("elbv2", "register_targets", **arguments)

    async def deregister(self, target: str) -> None:
        arguments = {"TargetGroupArn": self._arn, "Targets": [{"Id": target, **self._port}]}
        await self._aws("elbv2", "deregister_targets", **arguments)

    async def check_can_deregister(self, target: str) -> None:
        # Auto Scaling groups do not use the health checks of target groups of type `ip`.
        if (await self._describe()).get("TargetType") != "ip":
            await check_not_auto_terminated(self._aws, target)

    async def _describe(self) -> dict[str, Any]:
        """Return the target group's description, cached because its type and VPC are immutable."""
        if not self._group:
            response = await self._aws(
                "elbv2", "describe_target_groups", TargetGroupArns=[self._arn]
            )
            if not response.get("TargetGroups"):
                raise StepFailed(
                    f"the target group {self._arn} does not exist: fix load_balancer.name"
                )
            self._group = response["TargetGroups"][0]
        return self._group


class ClassicBalancer:
    """Implements `Targets` for the Classic Load Balancer with the given name."""

    lags = False

    def __init__(self, aws: Aws, name: str) -> None:
        self._aws = aws
        self._name = name
        self._vpc = ""

    async def describe(self) -> GroupBalancer | None:
        try:
            response = await self._aws(
                "elb", "describe_load_balancers", LoadBalancerNames=[self._name]
            )
        except AwsError as error:
            if error.code.endswith("NotFound"):
                return None
            raise
        check = response["LoadBalancerDescriptions"][0].get("HealthCheck", {})
        _, slash, path = check.get("Target", "").partition("/")  # such as HTTPS:6443/readyz
        return GroupBalancer(
            name=self._name,
            kind="aws-elb",
            health_seconds=(check.get("HealthyThreshold", 10) + 1) * check.get("Interval", 30),
            checks_readiness=_is_readiness(slash + path),
        )

    async def named(self, hosts: Sequence[HostConfig]) -> dict[str, str]:
        if not self._vpc:
            response = await self._aws(
                "elb", "describe_load_balancers", LoadBalancerNames=[self._name]
            )
            self._vpc = str(response["LoadBalancerDescriptions"][0].get("VPCId", ""))
        return await instance_ids(self._aws, self._vpc, hosts)

    async def statuses(self) -> dict[str, TargetStatus]:
        response = await self._aws("elb", "describe_instance_health", LoadBalancerName=self._name)
        return {
            str(s["InstanceId"]): _classic_status(s) for s in response.get("InstanceStates", ())
        }

    async def sources(self) -> frozenset[str]:
        return await balancer_addresses(self._aws, [self._name])

    async def register(self, target: str) -> None:
        arguments = {"LoadBalancerName": self._name, "Instances": [{"InstanceId": target}]}
        await self._aws("elb", "register_instances_with_load_balancer", **arguments)

    async def deregister(self, target: str) -> None:
        arguments = {"LoadBalancerName": self._name, "Instances": [{"InstanceId": target}]}
        await self._aws("elb", "deregister_instances_from_load_balancer", **arguments)

    async def check_can_deregister(self, target: str) -> None:
        await check_not_auto_terminated(self._aws, target)


def _is_readiness(path: str) -> bool:
    return path.partition("?")[0].rstrip("/") == "/readyz"


def _classic_status(state: Mapping[str, str]) -> TargetStatus:
    """Convert a Classic Load Balancer instance state to a target status.

    A draining instance is still `InService`; only its description shows that it is draining.
    """
    description = state.get("Description", "")
    if "deregistration" in description.lower():
        return TargetStatus("drain", "unknown")
    if "not currently registered" in description:
        return NOT_REGISTERED
    is_joining = "registration is still in progress" in description
    return TargetStatus("ready", "up" if state.get("State") == "InService" else "down", is_joining)


async def check_not_auto_terminated(aws: Aws, instance: str) -> None:
    """Raise `StepFailed` if Auto Scaling would terminate the instance once it is deregistered."""
    response = await aws("autoscaling", "describe_auto_scaling_instances", InstanceIds=[instance])
    for membership in response.get("AutoScalingInstances", ()):
        group = await groups.describe(aws, str(membership["AutoScalingGroupName"]))
        replaces_unhealthy = group.suspended.isdisjoint(groups.HEALTH_REPLACEMENT_PROCESSES)
        if "ELB" in group.health_check_type and replaces_unhealthy:
            raise StepFailed(
                f"the group {group.name} would terminate {instance} once it is out of the load "
                'balancer: set its health_check_type to "EC2", then run `pawl run`.'
            )


async def balancer_addresses(aws: Aws, balancers: Sequence[str]) -> frozenset[str]:
    """Return the private addresses of load balancers.

    Their network interfaces are found by description: "ELB NAME" or "ELB net/NAME/ID".
    """
    if not balancers:
        return frozenset()
    filters = [{"Name": "description", "Values": [f"ELB {name}" for name in balancers]}]
    response = await aws("ec2", "describe_network_interfaces", Filters=filters)
    found: set[str] = set()
    for interface in response.get("NetworkInterfaces", ()):
        found |= {str(a["PrivateIpAddress"]) for a in interface.get("PrivateIpAddresses", ())}
        found |= {str(a["Ipv6Address"]) for a in interface.get("Ipv6Addresses", ())}
    return frozenset(found)


async def _names_by_ip(hosts: Sequence[HostConfig]) -> dict[str, str]:
    """Map IP addresses to host names, skipping machines that have no address yet."""
    return {await _ip(h): h.name for h in hosts if h.address}


async def _ip(host: HostConfig) -> str:
    """Return the host's IP address, resolving a DNS name. Raise `Unreachable` if that fails."""
    if is_ip(host.address):
        return host.address
    try:
        response = await anyio.getaddrinfo(host.address, None, family=AF_INET)
    except OSError as error:
        raise Unreachable(f"cannot resolve {host.address} (host {host.name}): {error}") from error
    return str(response[0][4][0])


async def instance_ids(aws: Aws, vpc: str, hosts: Sequence[HostConfig]) -> dict[str, str]:
    """Map host names to EC2 instance IDs by private IP, which is unique only within a VPC."""
    by_address = await _names_by_ip(hosts)
    if not by_address:
        return {}
    filters = [{"Name": "private-ip-address", "Values": [*by_address]}]
    if vpc:
        filters.append({"Name": "vpc-id", "Values": [vpc]})
    response = await aws("ec2", "describe_instances", Filters=filters)
    found: dict[str, str] = {}
    for reservation in response.get("Reservations", ()):
        for instance in reservation["Instances"]:
            if name := by_address.get(instance.get("PrivateIpAddress", "")):
                found[name] = str(instance["InstanceId"])
    return found
