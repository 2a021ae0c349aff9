"""Read an Auto Scaling group, its launch templates and the addresses of its instances."""

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

import msgspec

from pawl.core.model.errors import StepFailed
from pawl.infra.aws.api import Aws, AwsError

HEALTH_REPLACEMENT_PROCESSES = {"HealthCheck", "ReplaceUnhealthy"}
"""The Auto Scaling processes that replace unhealthy instances. While either is suspended, a group
does not terminate them."""
MAX_FILTER_VALUES = 200
"""Maximum number of values that EC2 accepts in one filter."""
MAX_GROUP_NAMES = 100
"""Maximum number of names in one DescribeAutoScalingGroups request, given that page size."""


class Template(msgspec.Struct, frozen=True):
    """A launch template's ID and version, or a launch configuration's name without a version."""

    id: str
    version: str = ""


class LifecycleHook(msgspec.Struct, frozen=True, kw_only=True):
    """A hook that delays each launch or each termination by up to `timeout` seconds."""

    name: str
    timeout: float
    on_launch: bool


class Instance(msgspec.Struct, frozen=True, kw_only=True):
    """An instance in an Auto Scaling group, with the template that it was launched from."""

    id: str
    lifecycle: str
    template: Template
    weight: int
    zone: str

    @property
    def is_leaving(self) -> bool:
        return self.lifecycle.startswith(("Terminat", "Detach"))

    def pending_reason(self, hooks: Iterable[LifecycleHook]) -> str | None:
        """Return why the instance is not InService, or None. AWS can still abandon its launch."""
        if self.lifecycle == "InService":
            return None
        names = [h.name for h in hooks if h.on_launch and self.lifecycle == "Pending:Wait"]
        cause = f" until the lifecycle hook {', '.join(names)} completes" if names else ""
        return f"instance {self.id} is in the state {self.lifecycle}{cause}."


class AutoScalingGroup(msgspec.Struct, frozen=True, kw_only=True):
    """The current state of an Auto Scaling group.

    Attributes:
        templates: The templates of new instances. A mixed instances policy can have several.
        balancers: The ARNs of its target groups and the names of its Classic Load Balancers.
        max_lifetime: The seconds after which AWS replaces an instance; 0 for no limit.
        instances: Its instances, except those in the warm pool.
    """

    name: str
    arn: str
    desired: int
    min_size: int
    max_size: int
    templates: frozenset[Template]
    suspended: frozenset[str]
    balancers: frozenset[str]
    health_check_type: str
    zones: tuple[str, ...]
    max_lifetime: int
    has_warm_pool: bool
    tags: dict[str, str]
    instances: tuple[Instance, ...]

    def is_active(self, instance_id: str) -> bool:
        """Return whether the instance is in this group and is not being terminated."""
        return any(i.id == instance_id and not i.is_leaving for i in self.instances)


async def describe(aws: Aws, name: str) -> AutoScalingGroup:
    """Fetch an Auto Scaling group. Raise `StepFailed` if it does not exist."""
    found = await describe_all(aws, [name])
    if name not in found:
        raise missing(name)
    return found[name]


async def describe_all(aws: Aws, names: Sequence[str]) -> dict[str, AutoScalingGroup]:
    """Fetch the existing groups with these names, by name."""
    found = {}
    for start in range(0, len(names), MAX_GROUP_NAMES):
        response = await aws(
            "autoscaling",
            "describe_auto_scaling_groups",
            AutoScalingGroupNames=list(names[start : start + MAX_GROUP_NAMES]),
            PaginationConfig={"PageSize": MAX_GROUP_NAMES},
        )
        for group in map(parse, response.get("AutoScalingGroups", ())):
            found[group.name] = group
    return found


def missing(name: str) -> StepFailed:
    return StepFailed(
        f"the Auto Scaling group {name} does not exist: check `groups` and `aws.region` in "
        "pawl.yaml"
    )


def parse(group: Mapping[str, Any]) -> AutoScalingGroup:
    """Convert one group in a DescribeAutoScalingGroups response."""
    mixed = group.get("MixedInstancesPolicy", {}).get("LaunchTemplate")
    overrides = [{**mixed, **o} for o in mixed.get("Overrides") or [{}]] if mixed else []
    sources = (s["Identifier"] for s in group.get("TrafficSources", ()))
    return AutoScalingGroup(
        name=group["AutoScalingGroupName"],
        arn=group.get("AutoScalingGroupARN", ""),
        desired=group["DesiredCapacity"],
        min_size=group.get("MinSize", 0),
        max_size=group["MaxSize"],
        templates=frozenset(map(_template, overrides or [dict(group)])),
        suspended=frozenset(p["ProcessName"] for p in group.get("SuspendedProcesses", ())),
        balancers=frozenset(
            (*sources, *group.get("TargetGroupARNs", ()), *group.get("LoadBalancerNames", ()))
        ),
        health_check_type=group.get("HealthCheckType", ""),
        zones=tuple(group.get("AvailabilityZones", ())),
        max_lifetime=group.get("MaxInstanceLifetime", 0),
        has_warm_pool=bool(group.get("WarmPoolConfiguration")),
        tags={t["Key"]: t.get("Value", "") for t in group.get("Tags", ())},
        instances=tuple(
            Instance(
                id=i["InstanceId"],
                lifecycle=i["LifecycleState"],
                template=_template(i),
                zone=i.get("AvailabilityZone", ""),
                weight=int(i.get("WeightedCapacity", 1)),
            )
            for i in sorted(group.get("Instances", ()), key=lambda i: i["InstanceId"])
            if not i["LifecycleState"].startswith(("Warmed", "Terminated", "Detached"))
        ),
    )


async def lifecycle_hooks(aws: Aws, name: str) -> list[LifecycleHook]:
    """Fetch the lifecycle hooks of an Auto Scaling group."""
    response = await aws("autoscaling", "describe_lifecycle_hooks", AutoScalingGroupName=name)
    return [
        LifecycleHook(
            name=hook["LifecycleHookName"],
            timeout=hook["HeartbeatTimeout"],
            on_launch=hook.get("LifecycleTransition") == "autoscaling:EC2_INSTANCE_LAUNCHING",
        )
        for hook in response.get("LifecycleHooks", ())
    ]


async def resolve(aws: Aws, templates: Collection[Template]) -> dict[Template, Template]:
    """Map each template to itself, with the current number in place of `$Latest` or `$Default`."""
    resolved = {t: t for t in templates if not t.version.startswith("$")}
    if aliases := [t for t in templates if t not in resolved]:
        ids = sorted({t.id for t in aliases})
        response = await aws("ec2", "describe_launch_templates", LaunchTemplateIds=ids)
        found = {each["LaunchTemplateId"]: each for each in response["LaunchTemplates"]}
        for alias in aliases:
            field = "LatestVersionNumber" if alias.version == "$Latest" else "DefaultVersionNumber"
            resolved[alias] = Template(alias.id, str(found[alias.id][field]))
    return resolved


async def content_of(aws: Aws, template: Template) -> str:
    """Return a value that is equal for template versions that launch identical instances.

    A rollback creates a new version with the old content, which must not make instances outdated.
    """
    versions = []
    try:
        if template.version:
            response = await aws(
                "ec2",
                "describe_launch_template_versions",
                LaunchTemplateId=template.id,
                Versions=[template.version],
            )
            versions = response.get("LaunchTemplateVersions", [])
    except AwsError as error:
        if not error.code.endswith("NotFound"):
            raise
    data = versions[0]["LaunchTemplateData"] if versions else {}
    if not data or data.get("ImageId", "").startswith("resolve:"):  # the image can differ
        return f"{template.id}:{template.version}"
    # kOps writes the tags in a random order.
    tags = {
        each.get("ResourceType", ""): {tag["Key"]: tag.get("Value") for tag in each.get("Tags", ())}
        for each in data.get("TagSpecifications", ())
    }
    data = {**data, "TagSpecifications": tags}
    return hashlib.sha256(json.dumps(data, sort_keys=True, default=str).encode()).hexdigest()


async def addresses(aws: Aws, instance_ids: Iterable[str]) -> dict[str, str]:
    """Return private addresses by instance ID, omitting instances that have none yet.

    A new instance appears in the group before it appears in EC2. The request uses a filter because
    one unknown instance ID would make the whole request fail.
    """
    found, ids = {}, sorted(instance_ids)
    for start in range(0, len(ids), MAX_FILTER_VALUES):
        filters = [{"Name": "instance-id", "Values": ids[start : start + MAX_FILTER_VALUES]}]
        response = await aws("ec2", "describe_instances", Filters=filters)
        for instance in (i for r in response.get("Reservations", ()) for i in r["Instances"]):
            if address := instance.get("PrivateIpAddress") or instance.get("Ipv6Address"):
                found[instance["InstanceId"]] = address
    return found


def _template(owner: Mapping[str, Any]) -> Template:
    template = owner.get("LaunchTemplateSpecification") or owner.get("LaunchTemplate")
    if not template:
        return Template(owner.get("LaunchConfigurationName", ""))
    return Template(template["LaunchTemplateId"], template.get("Version", "$Default"))
