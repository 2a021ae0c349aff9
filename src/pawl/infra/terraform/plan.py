"""Parse the plan from `terraform show -json`.

HashiCorp documents the format as "JSON Output Format", version 1.x, and OpenTofu uses the same
format. Unknown fields are ignored. A value of the wrong type is reported as an error.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

import msgspec

from pawl.core.model.json_input import decode_json
from pawl.core.model.settings.groups import GroupConfig
from pawl.infra.terraform.configuration import Configuration, block_address

AttributePath = tuple[str | int, ...]


class DeclaredMachine(msgspec.Struct, frozen=True, kw_only=True):
    """A machine of the cluster that a Terraform module declares.

    Attributes:
        resource: The machine's resource address.
        id: Its `id` attribute, or "" if it is missing from the state.
        group: Its machine group, or "" if it is upgraded in place.
        disks: The IDs of the data disks that outlive the machine.
        interfaces: The IDs of the network interfaces that may have its address.
        links: The resource addresses of its attachments.
    """

    resource: str
    id: str
    address: str
    roles: tuple[str, ...]
    group: str = ""
    disks: tuple[str, ...] = ()
    interfaces: tuple[str, ...] = ()
    links: tuple[str, ...] = ()

    @property
    def targets(self) -> tuple[str, ...]:
        """Return the addresses of the resources that are replaced together."""
        return (self.resource, *self.links)


class Difference(msgspec.Struct, frozen=True):
    """One value that a Terraform plan changes. `after` is None if the value is removed or unknown
    until the apply."""

    path: AttributePath
    before: Any
    after: Any


class Change(msgspec.Struct, frozen=True, kw_only=True):
    """The planned change of a resource or output. `after` omits values unknown until the apply.

    Integers are returned as strings, because some providers use "4711" as a machine's ID but 4711
    in its attachments.
    """

    actions: tuple[str, ...]
    before: Any = None
    after: Any = None
    after_unknown: Any = None
    after_sensitive: Any = None
    replace_paths: tuple[tuple[Any, ...], ...] = ()

    @property
    def is_noop(self) -> bool:
        """Return whether the change leaves the resource or output unmodified."""
        return self.actions in (("no-op",), ("read",))

    def old_value(self, name: str) -> Any:
        """Return a Terraform attribute's value before the planned change, or None if it had
        none."""
        return _value(self.before, name)

    def new_value(self, name: str) -> Any:
        """Return a Terraform attribute's value after the planned change, or None if it is not known
        yet."""
        return _value(self.after, name)

    def is_unknown(self, name: str) -> bool:
        """Return whether any part of an attribute is unknown until the apply."""
        return bool(marked(_value(self.after_unknown, name)))

    def differences(self) -> list[Difference]:
        """Return every changed value. An unknown value counts as changed."""
        return list(_differences((), self.before, self.after, self.after_unknown))


class Resource(msgspec.Struct, frozen=True, kw_only=True):
    """A Terraform resource and its planned change."""

    address: str
    type: str
    name: str
    change: Change
    mode: str = "managed"
    index: str | int | None = None
    deposed: str = ""
    action_reason: str = ""

    @property
    def is_incomplete(self) -> bool:
        """Return whether the resource has not been created yet, or its creation failed."""
        return self.change.actions == ("create",) or self.action_reason == "replace_because_tainted"


class Action(msgspec.Struct, frozen=True, kw_only=True):
    """A planned Terraform action, such as stopping a machine (Terraform 1.14 and later)."""

    address: str
    config_values: Any = None
    config_sensitive: Any = None
    lifecycle_action_trigger: dict[str, Any] = {}

    @property
    def trigger(self) -> str:
        """Return the address of the resource whose change invokes the action."""
        return str(self.lifecycle_action_trigger.get("triggering_resource_address", ""))


class StateResource(msgspec.Struct, frozen=True):
    """A resource in the state. `depends_on` includes indirect dependencies, without keys."""

    address: str
    depends_on: tuple[str, ...] = ()
    mode: str = "managed"
    type: str = ""
    name: str = ""
    values: Any = None
    deposed_key: str = ""


class StateModule(msgspec.Struct, frozen=True):
    """A module instance in the state."""

    resources: tuple[StateResource, ...] = ()
    child_modules: tuple[StateModule, ...] = ()

    def all_resources(self) -> list[StateResource]:
        return [*self.resources, *(r for m in self.child_modules for r in m.all_resources())]


class _StateValues(msgspec.Struct, frozen=True):
    root_module: StateModule = StateModule()


class _State(msgspec.Struct, frozen=True):
    values: _StateValues = _StateValues()


class _Variable(msgspec.Struct, frozen=True):
    value: Any = None


class TerraformPlan(msgspec.Struct, frozen=True, kw_only=True):
    """A Terraform plan. OpenTofu and older Terraform versions do not report `complete`.

    pawl adds `machines`, the cluster's machines by name, `groups`, the machine groups in this root
    module, and `acknowledged`, the reviewed changes from pawl.yaml. If the untargeted plan has
    failed, `untargeted_error` is its error, and this plan covers only the groups.
    `verified_dependencies` has the resources that Terraform has planned for a target, without keys.
    `moved` has the targets that Terraform required in addition, because of `moved` blocks.
    """

    format_version: str
    resource_changes: tuple[Resource, ...] = ()
    action_invocations: tuple[Action, ...] = ()
    output_changes: dict[str, Change] = {}
    configuration: Configuration = Configuration()
    variables: dict[str, _Variable] = {}
    prior_state: _State = _State()
    errored: bool = False
    complete: bool = True
    machines: dict[str, DeclaredMachine] = {}
    groups: tuple[GroupConfig, ...] = ()
    acknowledged: tuple[str, ...] = ()
    untargeted_error: str = ""
    verified_dependencies: dict[str, frozenset[str]] = {}
    moved: tuple[str, ...] = ()

    @property
    def changes(self) -> tuple[Resource, ...]:
        """Return the resources that the plan changes."""
        return tuple(r for r in self.resource_changes if not r.change.is_noop or r.deposed)

    def all_resources(self) -> list[Resource]:
        """Return every managed resource, including those that `-target` has left out."""
        found = {r.address: r for r in self.resource_changes if not r.deposed}
        for r in self.prior_state.values.root_module.all_resources():
            if r.address not in found and not r.deposed_key:
                change = Change(actions=("no-op",), before=r.values, after=r.values)
                found[r.address] = Resource(
                    address=r.address, type=r.type, name=r.name, mode=r.mode, change=change
                )
        return [r for r in found.values() if r.mode == "managed"]

    def launchers(self, group: GroupConfig) -> list[Resource]:
        """Return the resources that launch a group's machines: the Auto Scaling group, or the
        machines' own resources."""
        if group.asg:
            groups = (r for r in self.all_resources() if r.type == "aws_autoscaling_group")
            return [r for r in groups if r.change.old_value("name") == group.asg]
        addresses = {m.resource for m in self.machines.values() if m.group == group.name}
        return [r for r in self.all_resources() if r.address in addresses]

    def dependencies(self, addresses: Iterable[str]) -> set[str]:
        """Return the resources, without instance keys, on which these resources depend.

        Unless they are verified, they come from the state, which keeps a removed dependency until
        the next apply.
        """
        blocks, verified = set(map(block_address, addresses)), self.verified_dependencies
        found = {d for block in blocks for d in verified.get(block, ())}
        blocks -= verified.keys()
        for resource in self.prior_state.values.root_module.all_resources():
            if block_address(resource.address) in blocks:
                found.update(resource.depends_on)
        return found

    def prerequisites(self, addresses: Collection[str]) -> tuple[Resource, ...]:
        """Return the changes of the other resources on which these resources depend."""
        needed = self.dependencies(addresses) - set(map(block_address, addresses))
        return tuple(r for r in self.changes if block_address(r.address) in needed)

    def scaling_groups(self, names: Collection[str]) -> list[Resource]:
        """Return the resources of the existing Auto Scaling groups with these names."""
        groups = (r for r in self.resource_changes if r.type == "aws_autoscaling_group")
        return [r for r in groups if r.change.old_value("name") in names]

    def resource(self, address: str) -> Resource:
        """Return the resource at an address, or an empty one if the plan does not contain it."""
        absent = Resource(address=address, type="", name="", change=Change(actions=("no-op",)))
        found = (r for r in self.resource_changes if r.address == address and not r.deposed)
        return next(found, absent)


def parse_plan(text: str | bytes) -> TerraformPlan:
    """Parse the output of `terraform show -json FILE`. Raise `ValueError` if it is invalid."""
    try:
        plan = decode_json(text, TerraformPlan)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise ValueError(f"Terraform's plan cannot be read: {error}") from error
    if not plan.format_version.startswith("1."):
        raise ValueError(
            f"the Terraform plan format {plan.format_version!r} is not supported: use "
            "Terraform 1.1 or later, or OpenTofu, which write format 1.x"
        )
    return plan


def _value(side: object, name: str) -> Any:
    value = side.get(name) if isinstance(side, Mapping) else None
    return str(value) if type(value) is int else value


def _differences(
    path: AttributePath, before: Any, after: Any, unknown: Any
) -> Iterator[Difference]:
    if unknown is True:
        yield Difference(path, before, None)
    elif all(side is None or isinstance(side, Mapping) for side in (before, after)):
        sides = [side if isinstance(side, Mapping) else {} for side in (before, after, unknown)]
        for key in sorted({key for side in sides for key in side}):
            yield from _differences((*path, key), *(side.get(key) for side in sides))
    elif isinstance(before, list) and isinstance(after, list) and len(before) == len(after):
        marks = dict(enumerate(unknown)) if isinstance(unknown, list) else {}
        for index, (old, new) in enumerate(zip(before, after, strict=True)):
            yield from _differences((*path, index), old, new, marks.get(index))
    elif before != after and not all(side in (None, "", []) for side in (before, after)):
        yield Difference(path, before, after)


def leaves(value: object, path: AttributePath = ()) -> Iterator[tuple[AttributePath, Any]]:
    """Yield the path and value of every scalar in a nested value."""
    if isinstance(value, Mapping):
        for key, below in value.items():
            yield from leaves(below, (*path, key))
    elif isinstance(value, list | tuple):
        for index, below in enumerate(value):
            yield from leaves(below, (*path, index))
    else:
        yield path, value


def marked(mask: object) -> list[AttributePath]:
    """Return the attribute paths that are marked true in a Terraform plan field such as
    `after_unknown` or `after_sensitive`."""
    return [path for path, value in leaves(mask) if value is True]


def texts(value: object) -> Iterator[str]:
    """Yield every string and integer in a nested value, as a string."""
    return (str(v) for _, v in leaves(value) if isinstance(v, str) or type(v) is int)
