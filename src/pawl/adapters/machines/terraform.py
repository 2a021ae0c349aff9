"""Implements the machine provider port with Terraform, for any cloud that Terraform supports.

The module lists its machines in the output `pawl` and ignores changes to their images, so a plain
apply replaces none of them (docs/terraform.md). `replace` creates a plan with -replace and one
machine's new image, checks the plan with `terraform.policy`, and applies exactly that plan. pawl,
not Terraform, controls the order of the rolling upgrade.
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
    """Implements `Machines` for one Terraform root module."""

    def __init__(self, terraform: Terraform) -> None:
        self._terraform = terraform
        self._known: dict[str, Declared] = {}

    async def list(self) -> tuple[Machine, ...]:
        """Return all machines in the Terraform output. A pending machine is listed as not running.

        The output is cached until the next apply, because this method is called on every tick and
        each read starts a Terraform process.
        """
        pending = self._terraform.making()
        known = await self._declared()
        return tuple(_fact(n, m, running=n != pending) for n, m in sorted(known.items()))

    async def may_replace(self, name: str, image: Image) -> None:
        """Plan the replacement and check it against the policy, without applying it.

        This waits for the Terraform state lock before the machine is taken out of service. If an
        earlier apply is unfinished, the check is skipped and `replace` completes that apply.
        """
        if self._terraform.making() is None:
            before = await self._machine(name)
            images = {name: _variable(image)}
            plan = await self._terraform.plan(f"-replace={before.resource}", image=images)
            self._terraform.discard()
            _allow(plan, name, image)

    async def replace(self, name: str, image: Image) -> Machine:
        """Recreate a machine from a new image.

        If an apply from an earlier pawl process already recreated the machine, it is returned
        unchanged. An interrupted apply is completed.
        """
        if image.flags:
            raise Refused(
                [f"cannot create {name} with custom flags: the Terraform configuration sets them"]
            )
        before = await self._machine(name)
        images = {name: _variable(image)}
        await self._terraform.settled()
        plan = await self._terraform.plan(f"-replace={before.resource}", image=images)
        if self._terraform.making() == name or _read(plan.machines).get(name, before) != before:
            if machine := await self._finished(name, image, images):
                return _fact(name, machine)
            plan = await self._terraform.plan(f"-replace={before.resource}", image=images)
        try:
            _allow(plan, name, image)
        except StepFailed:
            self._terraform.discard()
            raise
        machine = await self._apply(name)
        if (machine.address, machine.disk) != (before.address, before.disk):
            raise Unclassifiable(
                f"{name} was recreated with address {machine.address} and disk "
                f"{machine.disk or '-'}, not {before.address} and {before.disk or '-'}: "
                "check the Terraform state."
            )
        if not image.versions.items() <= machine.versions.items():
            raise StepFailed(
                f"Terraform created {name} with {_told(machine.versions)} instead of "
                f"{_told(image.versions)}: the configuration must read the versions from the "
                "variable `image`, as shown in docs/terraform.md."
            )
        return _fact(name, machine)

    async def add(self, name: str, role: str, pool: str, image: Image) -> Machine:
        """Raise `Refused`: new machines must be declared in the Terraform configuration."""
        raise Refused(
            [
                f"pawl cannot create {name}: add it to the Terraform configuration (role {role}, "
                f"pool {pool}), apply it, then plan again. Or upgrade in place: --strategy "
                f"{'nodes' if role == 'worker' else role}=in-place"
            ]
        )

    async def remove(self, name: str) -> None:
        """Raise `Refused` if the machine is still declared in Terraform."""
        if name in await self._declared():
            raise Refused(
                [
                    f"pawl cannot remove {name}: delete it from the Terraform configuration and "
                    "apply the change"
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
        """Complete an interrupted apply and return the machine.

        Returns None if that apply did not create the machine from this image.
        """
        if not finishes(await self._terraform.plan(image=given), name):
            return None
        machine = await self._apply(name)
        return machine if image.versions.items() <= machine.versions.items() else None

    async def _machine(self, name: str) -> Declared:
        known = await self._declared()
        if name not in known:
            raise Refused(
                [
                    f"the Terraform output `{OUTPUT}` has no machine {name} (it lists "
                    f"{', '.join(sorted(known)) or 'none'}); see `pawl terraform check`"
                ]
            )
        return known[name]

    async def _declared(self) -> dict[str, Declared]:
        """Return the machines in the Terraform output `pawl`, cached since the last apply."""
        if not self._known:
            value = await self._terraform.output(OUTPUT)
            self._known = _read(lambda: declared(value))
        return self._known

    async def _apply(self, name: str) -> Declared:
        """Apply the saved plan and return the updated machine."""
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
    if violations := problems(plan, name, image.versions):
        raise StepFailed(
            f"Terraform's plan to replace {name} is not allowed, so nothing was applied: "
            f"{'; '.join(violations)}. Run `pawl terraform check` after you fix the module."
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
