"""Add-ons: read one, give it other images, or have the command of pawl.yaml install a release."""

from __future__ import annotations

from typing import Protocol

from pawl.model.facts.cluster import AddOn, Images
from pawl.model.settings.add_ons import AddOnConfig


class AddOns(Protocol):
    async def read(self, workload: str) -> AddOn | None:
        """Return "NAMESPACE/KIND/NAME" as it is now; None where there is none."""
        ...

    async def set_images(self, workload: str, images: Images) -> None:
        """Give its pods these images again; all else stays. Its controller then replaces them."""
        ...

    async def install(self, add_on: AddOnConfig, version: str, *, dry_run: bool = False) -> None:
        """Run its command for this release. Raises `StepFailed` unless that ends with 0."""
        ...
