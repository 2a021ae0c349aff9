"""The interface to the Terraform configuration that pawl's GitOps workflow applies after a
merge."""

from __future__ import annotations

from pathlib import Path
from typing import Protocol

from pawl.infra.terraform.plan import TerraformPlan


class Infrastructure(Protocol):
    """A complete Terraform configuration."""

    @property
    def directory(self) -> Path:
        """The directory of the root module."""
        ...

    async def prepare(self) -> None:
        """Download the providers and modules. Repeated calls have no effect."""
        ...

    def modules(self) -> tuple[Path, ...]:
        """Return the directories of the modules outside the root module. Call `prepare` first."""
        ...

    async def plan(self) -> TerraformPlan:
        """Create a Terraform plan, save it for `apply`, and return it."""
        ...

    def discard(self) -> None:
        """Delete the saved Terraform plan."""
        ...

    async def apply(self) -> None:
        """Apply the saved Terraform plan."""
        ...
