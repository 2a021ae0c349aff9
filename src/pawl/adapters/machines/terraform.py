"""Machines that are declared in Terraform: any cloud that it knows.

The module names them in its output `pawl` and ignores changes of what they are made from, so that a
plain apply touches none (docs/terraform.md). `replace` plans with -replace and this one machine's
image, asks `terraform.policy` about the plan, and applies exactly that plan. pawl orders the roll;
Terraform never does.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from pawl.adapters.machines.command import Terraform
from pawl.model.errors import Refused, StepFailed, Unclassifiable
from pawl.model.facts.cluster import Machine
from pawl.model.settings.layout import OF_ROLE
from pawl.ports.machines import Checksums, Image
from pawl.terraform.plan import OUTPUT, Declared, TerraformPlan, declared
from pawl.terraform.policy import finishes, problems


class TerraformMachines:
    """The port over one root module."""

    def __init__(self, terraform: Terraform) -> None:
        self._terraform = terraform
        self._known: dict[str, Declared] = {}

    async def list(self) -> tuple[Machine, ...]:
        """Return all machines of the output. Asked on each tick, and each answer is a process of
        Terraform: so it is kept until the next apply. One that is being made is not running."""
        making = self._terraform.making()
        known = await self._declared()
        return tuple(_fact(n, m, running=n != making) for n, m in sorted(known.items()))

    async def may_replace(self, name: str, image: Image) -> None:
        """Plan it: whoever holds Terraform's state is waited for here, and not while the machine is
        out of service. What an earlier apply has begun is for `replace` to finish."""
        if self._terraform.making() is None:
            before = await self._machine(name)
            given = {name: _variable(image)}
            plan = await self._terraform.plan(f"-replace={before.resource}", image=given)
            self._terraform.discard()
            _allow(plan, name, image)

    async def replace(self, name: str, image: Image) -> Machine:
        """Make the machine anew. One that an earlier pawl's apply has made meanwhile is returned as
        it is, and what a cut-off apply has left half done is finished."""
        if image.flags:
            raise Refused(
                [f"{name} cannot be made with flags of its own: Terraform's configuration has them"]
            )
        before = await self._machine(name)
        given = {name: _variable(image)}
        await self._terraform.settled()
        plan = await self._terraform.plan(f"-replace={before.resource}", image=given)
        if self._terraform.making() == name or _read(plan.machines).get(name, before) != before:
            if made := await self._finished(name, image, given):
                return _fact(name, made)
            plan = await self._terraform.plan(f"-replace={before.resource}", image=given)
        try:
            _allow(plan, name, image)
        except StepFailed:
            self._terraform.discard()
            raise
        made = await self._apply(name)
        if (made.address, made.disk) != (before.address, before.disk):
            raise Unclassifiable(
                f"{name} came back with address {made.address} and disk {made.disk or '-'}, not "
                f"{before.address} and {before.disk or '-'}: look at Terraform's state."
            )
        if not image.versions.items() <= made.versions.items():
            raise StepFailed(
                f"Terraform made {name} with {_told(made.versions)} and not with "
                f"{_told(image.versions)}: its configuration must take them from the variable "
                "`image`, as docs/terraform.md shows."
            )
        return _fact(name, made)

    async def add(self, name: str, role: str, pool: str, image: Image) -> Machine:
        """Refuse: machines are declared in git."""
        raise Refused(
            [
                f"{name} is not made by pawl: add it to Terraform's configuration (role {role}, "
                f"pool {pool}), apply that, then plan again. Or upgrade in place: --strategy "
                f"{'nodes' if role == 'worker' else role}=in-place"
            ]
        )

    async def remove(self, name: str) -> None:
        """Refuse, unless it is gone already."""
        if name in await self._declared():
            raise Refused(
                [
                    f"{name} is not removed by pawl: take it out of Terraform's configuration and "
                    "apply that"
                ]
            )

    async def held(self, runs: Mapping[str, str], *, over: bool = True) -> tuple[str, ...]:
        return ()

    async def give_back(
        self,
        runs: Mapping[str, str],
        *,
        over: bool = True,
        checksums: Mapping[str, Checksums] | None = None,
    ) -> None:
        return

    async def _finished(
        self, name: str, image: Image, given: dict[str, dict[str, str]]
    ) -> Declared | None:
        """Bring an apply to its end whose end nobody saw; None where it had not made the machine
        from this image."""
        if not finishes(await self._terraform.plan(image=given), name):
            return None
        made = await self._apply(name)
        return made if image.versions.items() <= made.versions.items() else None

    async def _machine(self, name: str) -> Declared:
        known = await self._declared()
        if name not in known:
            raise Refused(
                [
                    f"the output `{OUTPUT}` of Terraform has no machine {name}, only "
                    f"{', '.join(sorted(known)) or 'none'}; see `pawl terraform check`"
                ]
            )
        return known[name]

    async def _declared(self) -> dict[str, Declared]:
        """Return the output `pawl`, as it was after the last apply."""
        if not self._known:
            value = await self._terraform.output(OUTPUT)
            self._known = _read(lambda: declared(value))
        return self._known

    async def _apply(self, name: str) -> Declared:
        """Apply the saved plan, and return the machine as it is now."""
        try:
            await self._terraform.apply(name)
        finally:
            self._known = {}
        return await self._machine(name)


def _variable(image: Image) -> dict[str, str]:
    """Return one machine's entry in the module's variable `image`."""
    files = (file for files in image.checksums.values() for file in sorted(files.items()))
    lines = "\n".join(f"{sha256}  {name}" for name, sha256 in files)
    checksums = {"sha256sums": lines} if lines else {}
    return {**image.versions, "epoch": str(image.epoch), **checksums}


def _allow(plan: TerraformPlan, name: str, image: Image) -> None:
    """Raise `StepFailed` unless the policy allows the plan that replaces this machine."""
    if refused := problems(plan, name, image.versions):
        raise StepFailed(
            f"Terraform's plan to replace {name} is not allowed, so nothing was applied: "
            f"{'; '.join(refused)}. Run `pawl terraform check` after you fix the module."
        )


def _read(what: Callable[[], dict[str, Declared]]) -> dict[str, Declared]:
    try:
        return what()
    except ValueError as error:
        raise StepFailed(f"{error}; see `pawl terraform check`") from error


def _told(versions: Mapping[str, str]) -> str:
    return ", ".join(f"{product} {version}" for product, version in versions.items()) or "none"


def _fact(name: str, machine: Declared, *, running: bool = True) -> Machine:
    kubernetes = machine.versions.get("kubernetes", "")
    versions = {c: kubernetes for role in machine.roles for c in OF_ROLE.get(role, ())}
    if "etcd" in machine.roles:
        versions["etcd"] = machine.versions.get("etcd", "")
    return Machine(
        name=name,
        address=machine.address,
        roles=machine.roles,
        pool=machine.pool,
        identity=machine.id,
        running=running,
        versions=versions,
    )
