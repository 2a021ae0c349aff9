"""What makes a module unsafe for a roll, and the lines that fix it, told from plans that are never
applied."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

import msgspec

from pawl.terraform.plan import IMAGE, OUTPUT, Change, Declared, Resource, TerraformPlan
from pawl.terraform.policy import problems
from pawl.terraform.resource_types import MACHINES

MAPS = ("labels", "metadata", "tags")
"""Attributes of which single keys can be ignored."""
NO_IMAGE = (f'variable "{IMAGE}" {{', "  type    = map(map(string))", "  default = {}", "}")


class Advice(msgspec.Struct, frozen=True, kw_only=True):
    """One thing to fix. `place` says where the `lines` belong; `refuses`: pawl makes no machine
    anew before that is done."""

    what: str
    place: str = ""
    lines: tuple[str, ...] = ()
    refuses: bool = True


def no_image() -> Advice:
    """Return what to do where the variable is not declared."""
    return Advice(
        what=f"the module has no variable `{IMAGE}`, in which pawl says what the machine that it "
        "makes is made from",
        place="the root module; take a machine's version from it, else from git: "
        "try(var.image[each.key].etcd, var.etcd)",
        lines=NO_IMAGE,
    )


def no_output(plan: TerraformPlan) -> Advice:
    """Return the output `pawl` that is missing, for the machines that are there."""
    found = next((r for r in plan.resource_changes if r.type in MACHINES), None)
    kind, name = (found.type, found.name) if found else ("aws_instance", "member")
    return Advice(
        what=f"the module has no output `{OUTPUT}`, so pawl does not know its machines",
        place="the root module; then apply it once",
        lines=(
            f'output "{OUTPUT}" {{',
            f"  value = {{ for name, m in {kind}.{name} : name => {{",
            f'    resource = "{kind}.{name}[\\"${{name}}\\"]"',
            "    id       = m.id",
            "    address  = …  # of what stays: its network interface, or a variable",
            '    roles    = ["etcd"]',
            "    versions = { etcd = … }  # what the machine was made from, such as a tag of it",
            "    disk     = …  # the id of its data disk",
            "  } }",
            "}",
        ),
    )


def not_ignored(plan: TerraformPlan, machines: Mapping[str, Declared]) -> Iterator[Advice]:
    """Yield what must be ignored: `plan` gives a machine another image without making it anew, so
    nothing may happen to it."""
    there = {m.resource for m in machines.values()}
    for r in plan.changes:
        if r.address in there:
            names = ", ".join(_changed(r.change))
            yield Advice(
                what=f"a new version changes {_block(r)} by itself, and all of them at once",
                place=_block(r),
                lines=("lifecycle {", f"  ignore_changes = [{names}]", "}"),
            )


def refused(plan: TerraformPlan, name: str, versions: Mapping[str, str]) -> Iterator[Advice]:
    """Yield why pawl would not make this machine anew."""
    for said in problems(plan, name, versions):
        yield Advice(what=f"cannot replace {name}: {said}")


def epoch_lost(one: TerraformPlan, other: TerraformPlan, machine: Declared) -> Iterator[Advice]:
    """Yield what to do where two plans that differ in the epoch alone make the same machine."""
    made = [
        next((r.change.after for r in plan.resource_changes if r.address == machine.resource), None)
        for plan in (one, other)
    ]
    if made[0] == made[1]:
        yield Advice(
            what="pawl's epoch does not reach a new machine, so until pawl has claimed it "
            "an older pawl could still change it",
            place="the first-boot data, which writes it to `layout.epoch` before sshd starts",
            lines=('try(var.image[each.key].epoch, "0")',),
            refuses=False,
        )


def disk_of(plan: TerraformPlan, machine: Declared) -> Resource | None:
    """Return the resource that is the machine's data disk."""
    return next(
        (r for r in plan.resource_changes if machine.disk and r.change.was("id") == machine.disk),
        None,
    )


def unprotected(disk: Resource) -> Advice:
    """Return what to do where Terraform would destroy a disk when asked to."""
    return Advice(
        what=f"Terraform destroys {_block(disk)} whenever a plan says so",
        place=_block(disk),
        lines=("lifecycle { prevent_destroy = true }",),
        refuses=False,
    )


def once(found: Iterable[Advice]) -> tuple[Advice, ...]:
    """Return each advice once, what pawl refuses first."""
    return tuple(sorted(dict.fromkeys(found), key=lambda a: not a.refuses))


def _block(resource: Resource) -> str:
    return f'resource "{resource.type}" "{resource.name}"'


def _changed(change: Change) -> Iterator[str]:
    sides = [side for side in (change.before, change.after) if isinstance(side, Mapping)]
    for name in sorted({n for side in sides for n in side}):
        was, becomes = change.was(name), change.becomes(name)
        if was is None or was == becomes:
            continue
        if name in MAPS and isinstance(was, Mapping) and isinstance(becomes, Mapping):
            yield from (f'{name}["{k}"]' for k in sorted(was) if was[k] != becomes.get(k))
        elif becomes is not None:
            yield name
