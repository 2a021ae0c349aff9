"""Derive the `groups` section of pawl.yaml from a Terraform plan, for `pawl init --terraform`."""

import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import msgspec

from pawl.core.model.errors import Refused
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.config import sanitize_cluster_name
from pawl.core.model.settings.groups import GroupConfig, TerraformGroupConfig
from pawl.core.model.text import single_line
from pawl.infra.cluster_tags import cluster_of, group_name
from pawl.infra.terraform import accounting, boot_files, policy
from pawl.infra.terraform.configuration import block_address
from pawl.infra.terraform.groups import blank_machine_problems, instance_refresh_problems
from pawl.infra.terraform.machines import declare, with_machines
from pawl.infra.terraform.plan import Resource, TerraformPlan, texts
from pawl.infra.terraform.resource_types import BOOT_FILES, LAUNCH_TEMPLATES, MACHINES
from pawl.infra.terraform.variables import split_version

UNRELATED = "none"
"""The answer for a resource that no group needs."""
EVERY_GROUP = "all"
_CONTAINER = re.compile(
    r"\b(?:docker|podman|nerdctl) run\b(?:\\\n|.){0,2000}?--name[ =](kubelet|etcd)(?![a-z_-])"
    r"|/(kubelet|etcd)-wrapper"
)
_KUBERNETES = re.compile(r"(^|_)(kubernetes|k8s|kube|cluster)_?(version|release|tag)", re.I)

Choose = Callable[[str, Sequence[str]], str]
"""Prompts the operator, and returns one of the options, or "" without an answer."""


class Member(msgspec.Struct, frozen=True):
    """A node or an etcd member. `instance` is its EC2 instance ID, and `version` its release."""

    role: GroupRole
    addresses: frozenset[str]
    instance: str = ""
    version: str = ""


class GroupFinder:
    """Matches the members of a cluster with a root module. `notes` is for the operator."""

    def __init__(self, plan: TerraformPlan, members: Sequence[Member], choose: Choose) -> None:
        self._plan, self._members, self._choose = plan, members, choose
        self.notes: list[str] = []
        self._blank: list[str] = []
        """Why the instances that pawl has omitted may not join the cluster after a replacement."""

    def groups(self, asgs: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
        """Return the entries of `groups`, without the settings of the root module.

        Args:
            asgs: The entries for the cluster's Auto Scaling groups.

        Raises:
            Refused: The state belongs to another cluster, a resource has several roles, or no
                new node would join the cluster.
        """
        asgs = [*asgs, *self._empty_groups([entry["asg"] for entry in asgs])]
        entries = [*self._instance_groups(), *map(self._scaling_group, asgs)]
        # etcd is matched only by private addresses, which another cluster can have too.
        if not any("terraform" in entry and entry["role"] != "etcd" for entry in entries):
            reason = (
                "The Terraform state contains none of this cluster's nodes or Auto Scaling groups. "
                f"{policy.WRONG_STATE_HINT} For other kinds of group, use `pawl init --no-ssh` and "
                "docs/how-to/group-commands.md."
            )
            has_groups = any(r.type == "aws_autoscaling_group" for r in self._plan.resource_changes)
            if has_groups and not any(member.instance for member in self._members):
                reason = (
                    "The nodes have no AWS provider ID, and pawl could not match their addresses "
                    "with all instances of the Auto Scaling groups in the Terraform state. Check "
                    "the workspace, the AWS credentials, and that each instance has one Node. "
                    "Otherwise, run `pawl init --no-ssh`, and add each group to pawl.yaml with "
                    "`asg` and `terraform` (docs/how-to/machine-groups.md)."
                )
            raise Refused(self._blank or [reason])
        self.notes += self._blank
        for index, entry in enumerate(entries):
            if any(entry["name"] == other["name"] for other in entries[:index]):
                entry["name"] = f"{entry['name'][:58]}-{index}"
            if settings := entry.get("terraform"):
                settings |= self._variable(entry["name"], entry["role"], settings["resource"])
        self._assign_changes([entry for entry in entries if "terraform" in entry])
        return entries

    def balancer_section(self, port: int) -> dict[str, Any]:
        """Return `load_balancer`, if the module attaches each control plane machine to one that
        forwards to this port. Call `groups` first."""
        plan, found = self._plan, dict[str, str]()
        by_id = {r.change.old_value("id"): r.change for r in plan.resource_changes}
        servers = (m for m in plan.machines.values() if "control-plane" in m.roles)
        for link in (plan.resource(address).change for m in servers for address in m.links):
            if arn := link.old_value("target_group_arn"):
                used = link.old_value("port") or by_id.get(arn, link).old_value("port")
                if used in (None, str(port)):
                    found[arn] = "aws-nlb"
            elif name := link.old_value("elb"):
                found[name] = "aws-elb"
        if len(found) == 1:
            name, kind = found.popitem()
            return {"load_balancer": {"kind": kind, "name": name}}
        self.notes.append(
            "pawl could not identify the API servers' load balancer; set `load_balancer`, so that "
            "pawl drains each API server before it stops"
        )
        return {}

    def _assign_changes(self, entries: Sequence[dict[str, Any]]) -> None:
        """Prompt the operator for the group of each resource that would block an upgrade plan:
        those with a pending change, and the files that contain a running version."""
        configs = [
            GroupConfig(
                name=entry["name"],
                role=entry["role"],
                asg=entry.get("asg", ""),
                terraform=TerraformGroupConfig(directory="", **entry["terraform"]),
            )
            for entry in entries
        ]
        plan = self._plan = with_machines(self._plan, configs)
        addresses = [r.address for r in accounting.unassigned(plan)] + self._versioned_files()
        options, unanswered = [*(g.name for g in configs), EVERY_GROUP, UNRELATED], []
        for address in dict.fromkeys(addresses):
            question = f"Which group's new machines need the changes to {single_line(address)}?"
            answer = self._choose(question, options)
            readers = [entry for entry in entries if entry["name"] == answer]
            for entry in readers or (entries if answer == EVERY_GROUP else ()):
                entry["terraform"].setdefault("boot_files", []).append(address)
            if answer == UNRELATED and not readers:
                entries[0]["terraform"].setdefault("unrelated", []).append(address)
            elif not answer:
                unanswered.append(address)
        if unanswered:
            self.notes.append(
                f"add {', '.join(unanswered)} to `terraform.boot_files` of the groups that need "
                "them, or to `terraform.unrelated`; until then, pawl refuses plans that change them"
            )

    def _versioned_files(self) -> list[str]:
        """Return the possible boot files that contain a running version but belong to no group."""
        plan, versions, known = self._plan, {m.version for m in self._members} - {""}, set[str]()
        for group in plan.groups:
            targets = accounting.own_targets(plan, group) + accounting.file_targets(plan, group)
            known.update(targets, plan.dependencies(targets))
            variable = plan.variables.get(group.version_variable)
            if variable and (found := split_version(variable.value)):
                versions.add(found[0])
        return [
            r.address
            for r in plan.all_resources()
            if r.type in BOOT_FILES and known.isdisjoint((r.address, block_address(r.address)))
            if any(version in boot_files.decoded(r.change.before) for version in versions)
        ]

    def _empty_groups(self, known: Sequence[str]) -> Iterator[dict[str, Any]]:
        """Yield the groups that have the cluster's tag and are scaled to zero."""
        clusters = {cluster_of(_tags(r)) for r in self._plan.scaling_groups(known)} - {""}
        for r in self._plan.resource_changes:
            asg, size = map(r.change.old_value, ("name", "desired_capacity"))
            is_empty = r.type == "aws_autoscaling_group" and size == "0" and asg not in known
            if is_empty and cluster_of(_tags(r)) in clusters:
                self.notes.append(f"{asg} has no instances, and is assumed to be a worker group")
                yield {"name": group_name(_tags(r), asg), "role": "worker", "asg": asg}

    def _scaling_group(self, entry: dict[str, Any]) -> dict[str, Any]:
        for problem in instance_refresh_problems(self._plan, entry["asg"]):
            self.notes.append(f"{problem.message} {problem.remedy}")
        for resource in self._plan.scaling_groups([entry["asg"]]):
            return entry | {"terraform": {"resource": resource.address}}
        self.notes.append(
            f"the group {entry['name']} is not in this Terraform state; add its `terraform` "
            "settings or a `publish` command"
        )
        return entry

    def _instance_groups(self) -> Iterator[dict[str, Any]]:
        for address, resources in self._machine_resources().items():
            roles = {self._role(r, resources) for r in resources} - {None}
            if len(roles) > 1:
                reason = (
                    f"{address} declares machines of several roles, but a group has one role. "
                    "Split the resource with `moved` blocks."
                )
                raise Refused([reason])
            if roles == {"etcd"} and not all(
                declare(self._plan, r, resources).disks for r in resources
            ):
                self.notes.append(
                    f"{address} has no separate data disks, so a replacement would lose etcd's data"
                )
            elif roles and (problems := blank_machine_problems(self._plan, resources)):
                self._blank += (f"{problem.message} {problem.remedy}" for problem in problems)
            elif roles:
                names = block_address(address).split(".")[1::2]
                name = next((n for n in names[::-1] if n not in ("this", "main")), names[0])
                (role,) = roles
                name = "etcd" if role == "etcd" else sanitize_cluster_name(name)
                yield {"name": name, "role": role, "terraform": {"resource": address}}

    def _machine_resources(self) -> dict[str, list[Resource]]:
        """Return the machines by resource. Module instances are separate if their roles differ."""
        blocks, found = defaultdict(list), defaultdict(list)
        for r in self._plan.resource_changes:
            if r.type in MACHINES and r.mode == "managed" and r.change.before and not r.deposed:
                blocks[block_address(r.address)].append(r)
        for block, resources in blocks.items():
            is_mixed = len({self._role(r, resources) for r in resources}) > 1
            for r in resources:
                module, name, _ = r.address.partition(f"{r.type}.{r.name}")
                found[module + name if is_mixed else block].append(r)
        return found

    def _role(self, resource: Resource, peers: Sequence[Resource]) -> GroupRole | None:
        machine = declare(self._plan, resource, peers)
        for member in self._members:
            has_address = not member.instance and machine.address in member.addresses
            if has_address or machine.id == member.instance:
                return member.role
        return None

    def _variable(self, group: str, role: GroupRole, resource: str) -> dict[str, str]:
        """Return the `variable` and `value` settings of a group, if it has a version variable."""
        root, is_etcd = self._plan.configuration.root_module, role == "etcd"
        running = {m.version for m in self._members}
        formats = {
            name: found[1]
            for name, variable in sorted(self._plan.variables.items())
            if (found := split_version(variable.value))
            and not root.variables.get(name, {}).get("sensitive")
            and ("etcd" in name.lower()) is is_etcd
            and found[0].startswith("3." if is_etcd else "1.")
            and (is_etcd or found[0] in running or _KUBERNETES.search(name))
        }
        kind, name, *_ = block_address(resource).split(".")
        call = root.module_calls.get(name) if kind == "module" else None
        used = set(texts((call or self._plan.configuration.block(resource)).expressions))
        names = [n for n in formats if f"var.{n}" in used] or list(formats)
        question = f"Which variable sets the version of the group {group}?"
        if chosen := self._choose(question, names) if names[1:] else "".join(names):
            return {"variable": chosen, "value": formats[chosen]}
        self.notes.append(
            f"set `terraform.variable` of the group {group} to one of {abbreviate(names, 10)}"
            if names
            else f"no Terraform variable has the version of the group {group}; add one, or change "
            "the version in the code before each plan, without applying it"
        )
        return {}


def container_errors(plan: TerraformPlan) -> tuple[str, ...]:
    """Return an error if a module's boot configuration runs the kubelet or etcd in a container."""
    types = (*MACHINES, *LAUNCH_TEMPLATES, *BOOT_FILES)
    text = boot_files.decoded([r.change.before for r in plan.resource_changes if r.type in types])
    names = " and ".join(sorted({"".join(found) for found in _CONTAINER.findall(text)}))
    error = f"the machines run {names} in containers, which pawl cannot upgrade in place"
    return (error,) if names else ()


def _tags(group: Resource) -> dict[str, str]:
    return {tag["key"]: tag["value"] for tag in group.change.old_value("tag") or ()}
