"""Find problems that make a Terraform module unsafe for a rolling upgrade, and suggest fixes.

The problems are detected in trial plans that are never applied.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

import msgspec

from pawl.infra.terraform.plan import (
    IMAGE,
    OUTPUT,
    Change,
    DeclaredMachine,
    Resource,
    TerraformPlan,
)
from pawl.infra.terraform.policy import replacement_blockers
from pawl.infra.terraform.resource_types import MACHINES

MAP_ATTRIBUTES = ("labels", "metadata", "tags")
"""Map-valued Terraform attributes whose individual keys can be listed in `ignore_changes`."""
IMAGE_VARIABLE_SNIPPET = (
    f'variable "{IMAGE}" {{',
    "  type    = map(map(string))",
    "  default = {}",
    "}",
)


class Advice(msgspec.Struct, frozen=True, kw_only=True):
    """A problem in a Terraform module, with an HCL `snippet` that fixes it and its `location`.

    If `is_blocking` is true, pawl does not replace any machine until the problem is fixed.
    """

    description: str
    location: str = ""
    snippet: tuple[str, ...] = ()
    is_blocking: bool = True


def missing_image_variable() -> Advice:
    """Return the recommended fix for a Terraform module that does not declare the `image`
    variable."""
    return Advice(
        description=f"the module has no variable `{IMAGE}`, which pawl uses to pass the "
        "versions of a new machine",
        location="the root module; read each machine's version from it, with a fallback: "
        "try(var.image[each.key].etcd, var.etcd)",
        snippet=IMAGE_VARIABLE_SNIPPET,
    )


def missing_output(plan: TerraformPlan) -> Advice:
    """Return the recommended fix for a Terraform module that has no output named `pawl`, including
    a template for that output."""
    found = next((r for r in plan.resource_changes if r.type in MACHINES), None)
    kind, name = (found.type, found.name) if found else ("aws_instance", "member")
    return Advice(
        description=f"the module has no output `{OUTPUT}`, so pawl cannot find its machines",
        location="the root module; then apply it once",
        snippet=(
            f'output "{OUTPUT}" {{',
            f"  value = {{ for name, m in {kind}.{name} : name => {{",
            f'    resource = "{kind}.{name}[\\"${{name}}\\"]"',
            "    id       = m.id",
            "    address  = …  # from a network interface or variable that outlives the machine",
            '    roles    = ["etcd"]',
            "    versions = { etcd = … }  # the installed version, for example from a tag",
            "    disk     = …  # the ID of its data disk",
            "  } }",
            "}",
        ),
    )


def missing_ignore_changes(
    plan: TerraformPlan, machines: Mapping[str, DeclaredMachine]
) -> Iterator[Advice]:
    """Yield a recommended fix for each machine in a Terraform module that lacks the necessary
    `ignore_changes` entries.

    `plan` changes the image without -replace, so it should not change any machine.
    """
    addresses = {m.resource for m in machines.values()}
    for r in plan.changes:
        if r.address in addresses:
            names = ", ".join(_changed(r.change))
            yield Advice(
                description=f"a version change would modify every instance of {_block(r)} at once",
                location=_block(r),
                snippet=("lifecycle {", f"  ignore_changes = [{names}]", "}"),
            )


def policy_violations(
    plan: TerraformPlan, name: str, versions: Mapping[str, str]
) -> Iterator[Advice]:
    """Yield a recommended fix for each reason why pawl's safety policy rejects the Terraform plan
    that replaces a machine."""
    for problem in replacement_blockers(plan, name, versions):
        yield Advice(description=f"cannot replace {name}: {problem}")


def unused_epoch(
    first: TerraformPlan, second: TerraformPlan, machine: DeclaredMachine
) -> Iterator[Advice]:
    """Yield a recommended fix if a Terraform module does not pass pawl's fencing token (the epoch)
    to new machines. This is the case if two Terraform plans with different tokens create the same
    machine."""
    planned = [
        next((r.change.after for r in plan.resource_changes if r.address == machine.resource), None)
        for plan in (first, second)
    ]
    if planned[0] == planned[1]:
        yield Advice(
            description="the module does not pass pawl's epoch to a new machine, so a "
            "stale pawl process could change the machine before pawl claims it",
            location="the user data, which must write the epoch to `layout.epoch_file` before sshd "
            "starts",
            snippet=('try(var.image[each.key].epoch, "0")',),
            is_blocking=False,
        )


def disk_of(plan: TerraformPlan, machine: DeclaredMachine) -> Resource | None:
    """Return the resource that is the machine's data disk."""
    return next(
        (
            r
            for r in plan.resource_changes
            if machine.disk and r.change.old_value("id") == machine.disk
        ),
        None,
    )


def unprotected_disk(disk: Resource) -> Advice:
    """Return the recommended fix for a data disk that is not protected by Terraform's
    `prevent_destroy`."""
    return Advice(
        description=f"{_block(disk)} is not protected from being destroyed by Terraform",
        location=_block(disk),
        snippet=("lifecycle { prevent_destroy = true }",),
        is_blocking=False,
    )


def deduplicate(found: Iterable[Advice]) -> tuple[Advice, ...]:
    """Remove duplicates from the recommended fixes, and sort those for blocking problems first."""
    return tuple(sorted(dict.fromkeys(found), key=lambda a: not a.is_blocking))


def _block(resource: Resource) -> str:
    return f'resource "{resource.type}" "{resource.name}"'


def _changed(change: Change) -> Iterator[str]:
    sides = [side for side in (change.before, change.after) if isinstance(side, Mapping)]
    for name in sorted({n for side in sides for n in side}):
        old, new = change.old_value(name), change.new_value(name)
        if old is None or old == new:
            continue
        if name in MAP_ATTRIBUTES and isinstance(old, Mapping) and isinstance(new, Mapping):
            yield from (f'{name}["{k}"]' for k in sorted(old) if old[k] != new.get(k))
        elif new is not None:
            yield name
