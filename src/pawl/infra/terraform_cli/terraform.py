"""Implements the machine provider port with Terraform, for any cloud that Terraform supports.

The module lists its machines in the output `pawl` and ignores changes to their images, so a plain
apply replaces none of them (docs/how-to/terraform.md). `replace` creates a plan with -replace and
one machine's new image, checks the plan with `terraform.policy`, and applies exactly that plan.
pawl, not Terraform, controls the order of the rolling upgrade.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from pawl.core.model.errors import Refused, StepFailed, UnexpectedState
from pawl.core.model.facts.cluster import Machine
from pawl.core.model.settings.layout import COMPONENTS_BY_ROLE
from pawl.core.ports.machines import Checksums, MachineImage
from pawl.infra.terraform.plan import OUTPUT, DeclaredMachine, TerraformPlan, parse_machines
from pawl.infra.terraform.policy import only_completes_replacement, replacement_blockers
from pawl.infra.terraform_cli.command import Terraform


class TerraformMachines:
    """Implements `Machines` for one Terraform root module."""

    def __init__(self, terraform: Terraform) -> None:
        self._terraform = terraform
        self._cache: dict[str, DeclaredMachine] = {}

    async def list(self) -> tuple[Machine, ...]:
        """Return all machines in the Terraform output. A machine whose `terraform apply` has not
        completed is listed as not running.

        The output is cached until the next apply, because this method is called on every tick and
        each read starts a Terraform process.
        """
        pending = self._terraform.pending_machine()
        known = await self._declared()
        return tuple(_to_machine(n, m, running=n != pending) for n, m in sorted(known.items()))

    async def check_replaceable(self, name: str, image: MachineImage) -> None:
        """Create the Terraform plan that replaces a machine, and check it against pawl's safety
        policy without applying it.

        This waits for the Terraform state lock before the machine is taken out of service. If an
        earlier apply is unfinished, the check is skipped and `replace` completes that apply.
        """
        if self._terraform.pending_machine() is None:
            before = await self._machine(name)
            images = {name: _variable(image)}
            plan = await self._terraform.plan(f"-replace={before.resource}", image=images)
            self._terraform.discard()
            _check_policy(plan, name, image)

    async def replace(self, name: str, image: MachineImage) -> Machine:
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
        await self._terraform.wait_for_apply()
        plan = await self._terraform.plan(f"-replace={before.resource}", image=images)
        if (
            self._terraform.pending_machine() == name
            or _parse_output(plan.machines).get(name, before) != before
        ):
            if machine := await self._complete_apply(name, image, images):
                return _to_machine(name, machine)
            plan = await self._terraform.plan(f"-replace={before.resource}", image=images)
        try:
            _check_policy(plan, name, image)
        except StepFailed:
            self._terraform.discard()
            raise
        machine = await self._apply(name)
        if (machine.address, machine.disk) != (before.address, before.disk):
            raise UnexpectedState(
                f"{name} was recreated with address {machine.address} and disk "
                f"{machine.disk or '-'}, not {before.address} and {before.disk or '-'}: "
                "check the Terraform state."
            )
        if not image.versions.items() <= machine.versions.items():
            raise StepFailed(
                f"Terraform created {name} with {_format_versions(machine.versions)} instead of "
                f"{_format_versions(image.versions)}: the configuration must read the versions "
                "from the "
                "variable `image`, as shown in docs/how-to/terraform.md."
            )
        return _to_machine(name, machine)

    async def add(self, name: str, role: str, pool: str, image: MachineImage) -> Machine:
        """Reject a request to create a machine by raising `Refused`, because new machines must be
        declared in the Terraform configuration."""
        raise Refused(
            [
                f"pawl cannot create {name}: add it to the Terraform configuration (role {role}, "
                f"pool {pool}), apply it, then plan again. Or upgrade in place: --strategy "
                f"{'nodes' if role == 'worker' else role}=in-place"
            ]
        )

    async def remove(self, name: str) -> None:
        """Reject a request to delete a machine by raising `Refused` if the machine is still
        declared in Terraform."""
        if name in await self._declared():
            raise Refused(
                [
                    f"pawl cannot remove {name}: delete it from the Terraform configuration and "
                    "apply the change"
                ]
            )

    async def pending_cleanup(
        self, versions: Mapping[str, str], *, run_ended: bool = True
    ) -> tuple[str, ...]:
        return ()

    async def clean_up(
        self,
        versions: Mapping[str, str],
        *,
        run_ended: bool = True,
        checksums: Mapping[str, Checksums] | None = None,
    ) -> None:
        return

    async def _complete_apply(
        self, name: str, image: MachineImage, images: dict[str, dict[str, str]]
    ) -> DeclaredMachine | None:
        """Complete an interrupted `terraform apply`, and return the machine that it was replacing.

        Returns None if that apply did not create the machine from this image.
        """
        if not only_completes_replacement(await self._terraform.plan(image=images), name):
            return None
        machine = await self._apply(name)
        return machine if image.versions.items() <= machine.versions.items() else None

    async def _machine(self, name: str) -> DeclaredMachine:
        known = await self._declared()
        if name not in known:
            raise Refused(
                [
                    f"the Terraform output `{OUTPUT}` has no machine {name} (it lists "
                    f"{', '.join(sorted(known)) or 'none'}); see `pawl terraform check`"
                ]
            )
        return known[name]

    async def _declared(self) -> dict[str, DeclaredMachine]:
        """Return the machines in the Terraform output `pawl`, cached since the last apply."""
        if not self._cache:
            value = await self._terraform.output(OUTPUT)
            self._cache = _parse_output(lambda: parse_machines(value))
        return self._cache

    async def _apply(self, name: str) -> DeclaredMachine:
        """Apply the saved Terraform plan and return the updated machine."""
        try:
            await self._terraform.apply(name)
        finally:
            self._cache = {}
        return await self._machine(name)


def _variable(image: MachineImage) -> dict[str, str]:
    """Return one machine's entry in the Terraform variable `image`: its versions, fencing token and
    binary checksums."""
    files = (file for files in image.checksums.values() for file in sorted(files.items()))
    lines = "\n".join(f"{sha256}  {name}" for name, sha256 in files)
    checksums = {"sha256sums": lines} if lines else {}
    return {**image.versions, "epoch": str(image.epoch), **checksums}


def _check_policy(plan: TerraformPlan, name: str, image: MachineImage) -> None:
    """Raise `StepFailed` unless pawl's safety policy allows the Terraform plan that replaces this
    machine."""
    if violations := replacement_blockers(plan, name, image.versions):
        raise StepFailed(
            f"Terraform's plan to replace {name} is not allowed, so nothing was applied: "
            f"{'; '.join(violations)}. Run `pawl terraform check` after you fix the module."
        )


def _parse_output(parse: Callable[[], dict[str, DeclaredMachine]]) -> dict[str, DeclaredMachine]:
    try:
        return parse()
    except ValueError as error:
        raise StepFailed(f"{error}; see `pawl terraform check`") from error


def _format_versions(versions: Mapping[str, str]) -> str:
    return ", ".join(f"{product} {version}" for product, version in versions.items()) or "none"


def _to_machine(name: str, machine: DeclaredMachine, *, running: bool = True) -> Machine:
    kubernetes = machine.versions.get("kubernetes", "")
    versions = {c: kubernetes for role in machine.roles for c in COMPONENTS_BY_ROLE.get(role, ())}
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
