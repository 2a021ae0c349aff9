"""Find the Auto Scaling groups and the API load balancer of a cluster, for `pawl init`.

Nodes are matched by `spec.providerID`. Another cluster in the same account can have the same
private addresses, so those identify nodes only among the groups of a given Terraform state.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

import msgspec

from pawl.core.model.errors import PawlError
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.config import sanitize_cluster_name
from pawl.infra.aws import groups
from pawl.infra.aws.api import Aws
from pawl.infra.aws.publisher_discovery import KOPS_TAG, publisher_settings
from pawl.infra.cluster_tags import cluster_of, group_name

MAX_INSTANCE_IDS = 50
"""Maximum number of IDs in one DescribeAutoScalingInstances request."""
_PROVIDER_ID = re.compile(
    r"aws://+(?:(?P<region>[a-z]+(?:-[a-z]+)+-\d+)[a-z0-9-]*/)?(?P<id>i-[0-9a-f]+)"
)


class Discovery(msgspec.Struct, frozen=True):
    """Sections for pawl.yaml, and notes for the operator."""

    sections: dict[str, Any] = {}
    notes: list[str] = []


async def discover(
    connect: Callable[[str], Aws], nodes: Mapping[str, GroupRole], endpoint: str, port: int
) -> Discovery:
    """Return `cluster`, `groups`, `aws` and `load_balancer`. An AWS error becomes a note.

    Args:
        connect: Returns a client for a region, or for the default region if given "".
        nodes: The role of each node, by provider ID. AWS is not called if none is an EC2 instance.
        endpoint: The host name through which clients reach the API.
        port: The port of the API servers.
    """
    matches = [match for match in map(_PROVIDER_ID.fullmatch, nodes) if match]
    if not matches:
        return Discovery()
    regions = [match["region"] or "" for match in matches]
    region = max(sorted(set(regions)), key=regions.count)
    found = Discovery({"aws": {"region": region}} if region else {})
    try:
        aws = connect(region)
        balancers = await _add_groups(aws, {m["id"]: nodes[m.string] for m in matches}, found)
        await _add_balancer(aws, balancers, endpoint, port, found)
    except PawlError as error:
        return Discovery(notes=[f"the Auto Scaling groups could not be discovered: {error}"])
    return found


async def infer_provider_ids(
    aws: Aws, names: Sequence[str], nodes: Sequence[tuple[GroupRole, Collection[str]]]
) -> dict[str, GroupRole]:
    """Return the `nodes` argument of `discover` for nodes that have no provider ID.

    One equal address can be a coincidence. A role is therefore matched only if each of its nodes
    has the address of one instance, and these are all the instances of their groups.

    Args:
        names: The Auto Scaling groups that may belong to the cluster.
        nodes: The role and the addresses of each node.
    """
    found = (await groups.describe_all(aws, names)).values()
    running = {g.name: [i for i in g.instances if i.lifecycle == "InService"] for g in found}
    addresses = await groups.addresses(aws, (i.id for each in running.values() for i in each))
    provider_ids: dict[str, GroupRole] = {}
    for role in sorted({role for role, _ in nodes}):
        own = [known for other, known in nodes if other == role]
        instances = [
            instance
            for members in running.values()
            if any(addresses.get(i.id, "") in known for i in members for known in own)
            for instance in members
        ]
        matches = [[i.id for i in instances if addresses.get(i.id, "") in known] for known in own]
        if sorted(matches) == sorted([i.id] for i in instances):
            provider_ids |= {f"aws:///{i.zone}/{i.id}": role for i in instances}
    return provider_ids


async def _add_groups(aws: Aws, roles: Mapping[str, GroupRole], found: Discovery) -> set[str]:
    """Add the groups of these instances, and return the control plane's load balancers."""
    members: dict[str, set[str]] = defaultdict(set)
    ids, balancers = sorted(roles), set[str]()
    for start in range(0, len(ids), MAX_INSTANCE_IDS):
        batch = ids[start : start + MAX_INSTANCE_IDS]
        response = await aws("autoscaling", "describe_auto_scaling_instances", InstanceIds=batch)
        for instance in response.get("AutoScalingInstances", ()):
            members[instance["AutoScalingGroupName"]].add(instance["InstanceId"])
    if others := sorted(set(ids).difference(*members.values())):
        found.notes.append(f"no Auto Scaling group in this account contains {abbreviate(others)}")
    entries: dict[str, dict[str, Any]] = {}
    notes: list[str] = []
    for asg, group in sorted((await groups.describe_all(aws, sorted(members))).items()):
        role, *other_roles = {roles[i] for i in members[asg]}
        if other_roles:
            found.notes.append(f"{asg} was omitted: it has both control plane nodes and workers")
            continue
        name = sanitize_cluster_name(group.tags.get(KOPS_TAG) or group_name(group.tags, asg))
        if cluster := cluster_of(group.tags):
            found.sections["cluster"] = sanitize_cluster_name(cluster)
        name = f"{name[:58]}-{len(entries)}" if name in entries else name
        entries[name] = {"name": name, "role": role, "asg": asg}
        entries[name] |= publisher_settings(group, role, notes)
        if role == "control-plane":
            balancers |= group.balancers
    if entries:
        found.sections["groups"] = sorted(entries.values(), key=lambda entry: entry["role"])
    found.notes.extend(dict.fromkeys(notes))
    return balancers


async def _add_balancer(
    aws: Aws, names: Collection[str], endpoint: str, port: int, found: Discovery
) -> None:
    candidates = {name: await _dns_names(aws, name, port) for name in sorted(names)}
    serving = [name for name, dns_names in candidates.items() if dns_names]
    chosen = [name for name in serving if endpoint.lower() in candidates[name]] or serving
    if len(chosen) == 1:
        kind = "aws-nlb" if chosen[0].startswith("arn:") else "aws-elb"
        found.sections["load_balancer"] = {"kind": kind, "name": chosen[0]}
    if len(serving) > 1:
        found.notes.append(
            f"the API servers are behind {' and '.join(serving)}; check that `load_balancer` "
            "names the one of the API endpoint"
        )


async def _dns_names(aws: Aws, name: str, port: int) -> list[str]:
    """Return the DNS names of a load balancer or target group if it forwards to this port."""
    balancers = []
    if not name.startswith("arn:"):
        response = await aws("elb", "describe_load_balancers", LoadBalancerNames=[name])
        for balancer in response["LoadBalancerDescriptions"]:
            if any(d["Listener"]["InstancePort"] == port for d in balancer["ListenerDescriptions"]):
                balancers.append(balancer)
    elif ":elasticloadbalancing:" in name:
        response = await aws("elbv2", "describe_target_groups", TargetGroupArns=[name])
        group = response["TargetGroups"][0]
        if group.get("Port") == port and (arns := group.get("LoadBalancerArns")):
            response = await aws("elbv2", "describe_load_balancers", LoadBalancerArns=arns)
            balancers = response["LoadBalancers"]
    return [balancer["DNSName"].lower() for balancer in balancers]
