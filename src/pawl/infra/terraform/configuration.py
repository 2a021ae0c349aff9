"""The `configuration` section of a Terraform plan: provisioners and references.

An unknown value is absent from the planned values, so only its expression shows where it comes
from. The section lists the references of each expression, but not its operators or function calls,
and it omits local values, dynamic blocks and the arguments of actions (HashiCorp, "JSON Output
Format", "Configuration Representation").
"""

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any

import msgspec

_KEY = r'\[(?:"(?:[^"\\]|\\.)*"|\d+)\]'
_SEGMENT = re.compile(rf"([^.\[\]]+)({_KEY})?")  # HCL names allow more characters than \w
_INPUTS = ("each.", "count.", "var.")


class Block(msgspec.Struct, frozen=True, kw_only=True):
    """A `resource` or `data` block. `address` is relative to its module."""

    address: str = ""
    expressions: dict[str, Any] = {}
    provisioners: tuple[Any, ...] = ()
    for_each_expression: Any = None

    def may_be_unknown(self, path: Sequence[str | int]) -> bool:
        """Return whether a value in a Terraform plan is unknown until the apply because of an
        expression in the configuration, rather than because the provider computes it.

        A provider also plans an unknown value for an optional argument that is null. Reusable
        modules pass many null variables, so an expression that only reads variables is ignored.
        """
        nodes: list[Any] = [self.expressions]
        for name in (part for part in path if isinstance(part, str)):
            found = [node[name] for node in nodes if name in node]
            for expression in filter(_is_expression, found):
                used = set(_references(expression)) - {"each.key", "count.index"}
                only_inputs = used and all(r.startswith(_INPUTS) for r in used)
                if "constant_value" not in expression and not only_inputs:
                    return True
            blocks = [f if isinstance(f, list) else [f] for f in found if not _is_expression(f)]
            nodes = [node for block in blocks for node in block if isinstance(node, Mapping)]
        return False


class Module(msgspec.Struct, frozen=True, kw_only=True):
    """The resource, data, module and variable blocks of one Terraform module."""

    resources: tuple[Block, ...] = ()
    module_calls: dict[str, ModuleCall] = {}
    variables: dict[str, dict[str, Any]] = {}

    def addresses_of(self, types: Collection[str]) -> set[str]:
        """Return the resource blocks of some types in this module and in those that it calls."""
        found = {b.address for b in self.resources if b.address.partition(".")[0] in types}
        for name, call in self.module_calls.items():
            found.update(f"module.{name}.{address}" for address in call.module.addresses_of(types))
        return found


class ModuleCall(msgspec.Struct, frozen=True, kw_only=True):
    """A `module` block with its arguments."""

    module: Module = Module()
    expressions: dict[str, Any] = {}
    for_each_expression: Any = None


class Configuration(msgspec.Struct, frozen=True, kw_only=True):
    """The tree of modules in a Terraform plan."""

    root_module: Module = Module()

    def block(self, address: str) -> Block:
        """Return the Terraform configuration block that declares a resource instance, or an empty
        block if the declaration was removed."""
        calls, local = self._locate(address)
        module = calls[-1][1].module if calls else self.root_module
        return next((b for b in module.resources if b.address == local), Block())

    def references(self, address: str) -> set[str]:
        """Return the absolute Terraform addresses that a resource's arguments refer to.

        Module variables are followed to the calling module. Local values cannot be followed.
        """
        calls, _ = self._locate(address)
        block = self.block(address)
        pending, found = _references([block.expressions, block.for_each_expression]), set[str]()
        for prefix, call in reversed(calls):
            found |= {prefix + r for r in pending if not r.startswith(_INPUTS)}
            arguments = [call.expressions.get(_variable(r)) for r in pending]
            pending = _references([*arguments, call.for_each_expression])
        return found | {r for r in pending if not r.startswith(_INPUTS)}

    def refers_only_to(self, address: str, attribute: str, target: str) -> bool:
        """Return whether an argument is a direct reference to the resource instance `target`.

        The expression may use one index, as in `aws_instance.member[each.key].id`, and may pass
        through `each.value`, module variables and module outputs.
        """
        calls, _ = self._locate(address)
        block = self.block(address)
        return _leads_to(block.expressions.get(attribute), block.for_each_expression, calls, target)

    def _locate(self, address: str) -> tuple[list[tuple[str, ModuleCall]], str]:
        """Split a Terraform resource address into the enclosing module calls, each with its address
        prefix, and the resource's address within the innermost module."""
        segments, module, prefix = _SEGMENT.findall(address), self.root_module, ""
        calls = []
        while len(segments) > 2 and segments[0][0] == "module":
            (_, (name, key)), segments = segments[:2], segments[2:]
            call = module.module_calls.get(name, ModuleCall())
            module, prefix = call.module, f"{prefix}module.{name}{key}."
            calls.append((prefix, call))
        return calls, ".".join(name for name, _ in segments)


def block_address(address: str) -> str:
    """Return a Terraform resource address without its `count` or `for_each` instance keys."""
    return re.sub(_KEY, "", address)


def without_index(address: str) -> str:
    """Return a Terraform resource address without its own key, but with the keys of its modules."""
    return re.sub(f"{_KEY}$", "", address)


def instance_keys(address: str) -> list[str]:
    """Return the `count` and `for_each` keys in a Terraform resource address, outermost first."""
    return [key[1:-1].strip('"') for key in re.findall(_KEY, address)]


def covers(reference: str, address: str) -> bool:
    """Return whether a Terraform reference can refer to the given resource instance, to its module
    or to its attributes."""
    used, target = _SEGMENT.findall(reference), _SEGMENT.findall(address)
    for position, ((name, key), (wanted, wanted_key)) in enumerate(zip(used, target, strict=False)):
        if name != wanted:
            # After `module.NAME`, a reference continues with the name of an output.
            in_module = position > 0 and position % 2 == 0 and used[position - 2][0] == "module"
            return in_module and len(used) - position == 1
        if key and key != wanted_key:
            return False
    return True


def _leads_to(
    expression: Any,
    for_each: Any,
    calls: list[tuple[str, ModuleCall]],
    target: str,
    *,
    indexed: bool = False,
) -> bool:
    used = _references(expression)
    if len(used) not in (1, 2) or not all(r.startswith(_INPUTS) for r in used[1:]):
        return False
    first, indexed = used[0], indexed or len(used) == 2
    if first.startswith("each.value"):
        return _leads_to(for_each, None, calls, target, indexed=True)
    if first.startswith("var.") and calls:
        call = calls[-1][1]
        argument = call.expressions.get(_variable(first))
        return _leads_to(argument, call.for_each_expression, calls[:-1], target, indexed=indexed)
    reference = (calls[-1][0] if calls else "") + first
    computed_key = not indexed and target.startswith(f"{reference}[")
    return covers(reference, target) and not computed_key


def _variable(reference: str) -> str:
    return _SEGMENT.findall(reference)[1][0] if reference.startswith("var.") else ""


def _is_expression(node: object) -> bool:
    """Return whether a configuration node is a Terraform expression rather than a nested block.

    An expression such as `timestamp()` has no fields.
    """
    return isinstance(node, Mapping) and node.keys() <= {"references", "constant_value"}


def _references(node: Any) -> list[str]:
    """Return the Terraform references in a configuration node and its children.

    Terraform also lists the prefixes of each reference after it; these are omitted.
    """
    if _is_expression(node):
        listed: list[str] = node.get("references", [])
        pairs = zip(["", *listed], listed, strict=False)
        return [r for previous, r in pairs if not previous.startswith((f"{r}.", f"{r}["))]
    below = node.values() if isinstance(node, Mapping) else node if isinstance(node, list) else ()
    return [reference for child in below for reference in _references(child)]
