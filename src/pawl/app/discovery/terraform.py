"""Add the groups of a Terraform root module to a draft pawl.yaml. Nothing is applied."""

import shutil
import tempfile
from collections.abc import Callable, Mapping
from copy import deepcopy
from functools import cache
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from pawl.app.discovery.without_ssh import ApiDraft
from pawl.core import user_files
from pawl.core.adapters.config.semantics import resolve_path
from pawl.core.kubeconfig.private_files import deleted_if_killed
from pawl.core.model.endpoints import host_and_port
from pawl.core.model.errors import PawlError
from pawl.core.model.settings.terraform import TerraformConfig
from pawl.core.model.text import single_line
from pawl.infra.aws.api import Aws, BotoClient
from pawl.infra.aws.discovery import discover, infer_provider_ids
from pawl.infra.terraform.discovery import Choose, GroupFinder, Member, container_errors
from pawl.infra.terraform.plan import TerraformPlan
from pawl.infra.terraform.state import parse_state
from pawl.infra.terraform_cli.command import Terraform


def detect_command(directory: Path) -> str:
    """Return "tofu" if OpenTofu has initialized the directory or Terraform is not installed."""
    for name in (".terraform.lock.hcl", "terraform.tfstate"):
        if b"registry.opentofu.org" in user_files.read_if_possible(directory / name):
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
    etcd, has_access = draft.etcd_addresses, "etcd" in draft.config
    module = TerraformConfig(
        directory=str(resolve_path(base, settings["directory"])),
        command=tuple(settings.get("command", ["terraform"])),
        var_files=tuple(str(resolve_path(base, file)) for file in settings.get("var_files", ())),
    )
    work_dir = Path(tempfile.mkdtemp(prefix="pawl-init-"))
    terraform = Terraform(module, work_dir)
    with deleted_if_killed(work_dir):  # A plan file contains the state's secrets.
        if draft.methods.replacement_blocker:  # The state is enough to explain the refusal.
            plan = parse_state(await terraform.pull_state())
        else:
            plan = await terraform.plan(save=False)
    shutil.rmtree(work_dir)  # After an error, it has Terraform's output.
    methods = replace(draft.methods, host_errors=container_errors(plan))
    if methods.replacement_blocker:
        raise methods.refusal()
    if not any(node.instance for node in draft.nodes):
        draft = await with_groups_by_address(draft, plan, cache(BotoClient))
    finder = GroupFinder(plan, [Member("etcd", etcd), *draft.nodes], choose)
    groups = [
        entry | {"terraform": {**deepcopy(settings), **entry["terraform"]}}
        if "terraform" in entry
        else entry
        for entry in finder.groups(draft.config.get("groups", ()))
        if has_access or entry["role"] != "etcd"
    ]
    config: dict[str, Any] = draft.config | {"groups": groups}
    if "load_balancer" not in config:
        config |= finder.balancer_section(config.get("api", {}).get("port", 6443))
    notes = [*draft.notes, *map(single_line, finder.notes)]
    if has_access and not methods.uses_kubeadm and all(group["role"] != "etcd" for group in groups):
        alternative = (
            "plan upgrades with `--etcd keep`"
            if methods.in_place_blockers
            else "to upgrade them in place, list them under `hosts`"
        )
        notes.append(f"pawl cannot replace the etcd machines with this module; {alternative}")
    return replace(draft, config=config, notes=notes)


async def with_groups_by_address(
    draft: ApiDraft, plan: TerraformPlan, connect: Callable[[str], Aws]
) -> ApiDraft:
    """Return the draft with the plan's Auto Scaling groups that match nodes without provider IDs.
    `connect` returns a client for a region."""
    declared = [r.change for r in plan.resource_changes if r.type == "aws_autoscaling_group"]
    names = [name for group in declared if (name := group.old_value("name"))]
    if not names:
        return draft
    arn = next(filter(None, (group.old_value("arn") for group in declared)), "")
    region = arn.split(":")[3] if arn.count(":") > 3 else ""
    nodes = [(node.role, node.addresses) for node in draft.nodes]
    try:
        roles = await infer_provider_ids(connect(region), names, nodes)
    except PawlError as error:
        note = single_line(f"the Auto Scaling groups could not be discovered: {error}")
        return replace(draft, notes=[*draft.notes, note])
    api = draft.config["api"]
    found = await discover(connect, roles, host_and_port(api["endpoint"])[0], api.get("port", 6443))
    omitted = sorted({role for role, _ in nodes} - set(roles.values()))
    note = "the nodes have no provider ID, so pawl matched Auto Scaling groups by private address"
    if omitted:
        note += f"; add any group of {' or '.join(omitted)} nodes, because none matches exactly"
    return replace(
        draft,
        config=draft.config | found.sections | {"cluster": draft.config["cluster"]},
        notes=[*draft.notes, note, *map(single_line, found.notes)],
    )
