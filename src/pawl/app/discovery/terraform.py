"""Add the groups of a Terraform root module to a draft pawl.yaml. Nothing is applied."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from pathlib import Path
from typing import Any

import anyio
from msgspec.structs import replace

from pawl.app.discovery.without_ssh import ApiDraft
from pawl.core.adapters.config.semantics import resolve_path
from pawl.core.model.endpoints import host_and_port
from pawl.core.model.errors import Refused
from pawl.core.model.settings.terraform import TerraformConfig
from pawl.core.model.text import single_line
from pawl.infra.terraform.discovery import IN_PLACE, Choose, GroupFinder, Member
from pawl.infra.terraform_cli.command import Terraform


def detect_command(directory: Path) -> str:
    """Return "tofu" if OpenTofu has initialized the directory or Terraform is not installed."""
    for name in (".terraform.lock.hcl", "terraform.tfstate"):
        with suppress(OSError):
            if b"registry.opentofu.org" in (directory / name).read_bytes():
                return "tofu"
    return "tofu" if shutil.which("tofu") and not shutil.which("terraform") else "terraform"


async def with_terraform_groups(
    draft: ApiDraft, settings: Mapping[str, Any], base: Path, choose: Choose
) -> ApiDraft:
    """Return the draft with the groups of a root module, whose `settings` are relative to `base`.

    Raises:
        Refused: pawl cannot upgrade the cluster through this module.
        StepFailed: `terraform plan` failed.
    """
    etcd, has_access = await _resolve(draft.etcd_urls), "etcd" in draft.config
    if any(node.addresses & etcd for node in draft.nodes if node.role == "control-plane"):
        reason = (
            "etcd runs on the control plane machines, so replacing them would remove its members. "
            f"{IN_PLACE} The workers can then still be groups (docs/how-to/machine-groups.md)."
        )
        raise Refused([reason])
    module = TerraformConfig(
        directory=str(resolve_path(base, settings["directory"])),
        command=tuple(settings.get("command", ["terraform"])),
        var_files=tuple(str(resolve_path(base, file)) for file in settings.get("var_files", ())),
    )
    work_dir = Path(tempfile.mkdtemp(prefix="pawl-init-"))
    plan = await Terraform(module, work_dir).plan(save=False)
    shutil.rmtree(work_dir)  # After an error, it has Terraform's output.
    finder = GroupFinder(plan, [Member("etcd", etcd), *draft.nodes], choose)
    groups = [
        entry | {"terraform": {**deepcopy(settings), **entry["terraform"]}}
        if "terraform" in entry
        else entry
        for entry in finder.groups(draft.config.get("groups", ()))
        if has_access or entry["role"] != "etcd"
    ]
    notes = [*draft.notes, *map(single_line, finder.notes)]
    if has_access and all(group["role"] != "etcd" for group in groups):
        notes.append(
            "pawl cannot replace the etcd machines with this module; to upgrade them in place, "
            "list them under `hosts`"
        )
    return replace(draft, config=draft.config | {"groups": groups}, notes=notes)


async def _resolve(urls: Sequence[str]) -> frozenset[str]:
    """Return the IP addresses of the URLs' hosts, as far as they resolve."""
    addresses: set[str] = set()
    for url in urls:
        with suppress(OSError):
            found = await anyio.getaddrinfo(host_and_port(url)[0], None)
            addresses.update(entry[4][0] for entry in found)
    return frozenset(addresses)
