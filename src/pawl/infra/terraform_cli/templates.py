"""Check the groups' templates before the approval, and report Terraform's changes after a run."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from pawl.core.model.actions import PublishTemplate
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupProblem
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.ports.groups import GroupDriver
from pawl.infra.terraform import groups, policy, preview
from pawl.infra.terraform_cli.driver import TerraformDriver
from pawl.infra.terraform_cli.publish import other_asgs
from pawl.infra.terraform_cli.root_module import RootModule

MAX_SCRIPT_BYTES = 1 << 16
_TERRAFORM = re.compile(rb"\b(terraform|tofu|terragrunt|terramate|cdktf)\b", re.IGNORECASE)


class TerraformTemplates:
    """Implements `Templates`. `directory` is the working directory of the `publish` commands."""

    def __init__(
        self,
        config: Config,
        directory: Path,
        modules: Sequence[RootModule],
        drivers: Mapping[str, GroupDriver],
    ) -> None:
        self._config, self._directory = config, directory
        self._modules, self._drivers = modules, drivers

    def select(self, group: str, version: str) -> None:
        for module in self._modules:
            module.selected[group] = version

    def use_merged_files(self) -> None:
        for module in self._modules:
            module.is_merged = True

    async def pending_changes(self) -> Sequence[str]:
        found = []
        for module in (m for m in self._modules if not m.is_merged):
            command = f"`{module.reader.name} plan` in {module.reader.directory}"
            try:
                plan = module.with_machines(await module.reader.plan(save=False))
            except (StepFailed, Unreachable) as error:
                found.append(f"Run {command}, because pawl's final plan failed: {error}.")
                continue
            if changes := policy.change_summary(plan):
                found.append(f"Review {command}, which still lists {abbreviate(changes, 10)}.")
            if policy.rollout_changes(plan):
                found[-1] += (
                    " Do not apply it, because it changes the cluster's machines without a drain "
                    "or a quorum check. Use `pawl plan` to replace them."
                )
        return found

    async def preview(
        self, actions: Sequence[PublishTemplate], state: ClusterState
    ) -> Mapping[str, Sequence[GroupProblem]]:
        by_name = {g.name: g for g in self._config.groups}
        found = {a.group: list(self._command_problems(by_name[a.group])) for a in actions}
        for module in self._modules:
            pulled = await module.reader.pull_state()
            current = await module.plan({}, pulled)
            for index, action in enumerate(actions):
                group = by_name[action.group]
                problems = groups.instance_refresh_problems(current, group.asg)
                if not problems and group in module.groups and not (group.asg and group.publish):
                    earlier = [by_name[a.group] for a in actions[:index] if a.group != group.name]
                    try:
                        problems = await self._check(module, pulled, group, action, earlier, state)
                    except StepFailed as error:
                        problems = [_rejected(str(error), "Fix that error, and plan again.")]
                found[group.name] += [p for p in problems if p not in found[group.name]]
        return found

    async def _check(
        self,
        module: RootModule,
        pulled: str,
        group: GroupConfig,
        action: PublishTemplate,
        earlier: Sequence[GroupConfig],
        state: ClusterState,
    ) -> list[GroupProblem]:
        """Return the problems of one rollout, which follows those of the `earlier` groups."""
        assert group.terraform is not None
        current, values = await module.plan({}, pulled), group.variables_for(action.target)
        if error := preview.setting_error(current, group.asg, group.terraform):
            remedy = f"{policy.WRONG_STATE_HINT} Otherwise, correct the group in pawl.yaml."
            return [_rejected(error, remedy)]
        new, sharing = await module.plan(values, pulled), module.sharing_variable(group)
        applied = [
            change
            for other in earlier
            for change in preview.group_changes(new, other)
            if other in sharing or change in current.changes
        ]
        observed, driver = state.group(group.name), self._drivers.get(group.name)
        if isinstance(driver, TerraformDriver):
            observed, problems = await driver.preview(values, pulled, applied)
            is_changed = not values
        else:
            (resource,) = new.scaling_groups([group.asg])
            is_changed = policy.changes_template(new, resource)
            if any(p.group == group.name and p.settings for p in state.progress):
                applied.append(resource)  # The run first reverts an earlier run's surge.
            plan = preview.without_changes(new, applied)
            kept = preview.targeted(plan, [resource.address]).resource_changes
            plan = preview.without_changes(plan, (r for r in plan.changes if r not in kept))
            blockers = policy.publish_blockers(plan, other_asgs(group, self._config.groups))
            remedy = (
                "Terraform also applies everything that the group depends on. Apply unrelated "
                "changes first, or see docs/reference/terraform.md."
            )
            problems = [_rejected(preview.summarize(blockers), remedy)] if blockers else []
        old = machines.remaining(state, observed, action.source, action.target) if observed else []
        is_ignored = bool(group.asg) and preview.is_ineffective(current, new, group)
        if action.changes_version and (
            is_ignored or not (is_changed or all(m.outdated for m in old))
        ):
            problems.append(_unchanged(group))
        if not problems and not any(other in sharing for other in earlier):
            problems += preview.side_effects(current, new, sharing)
        return problems

    def _command_problems(self, group: GroupConfig) -> Iterator[GroupProblem]:
        if group.publish and self._may_run_terraform(group.publish):
            yield GroupProblem(
                kind="unchecked-apply",
                message="has a publish command that may run Terraform. pawl cannot check that "
                "apply, which can replace all etcd members at once.",
                remedy="Replace `publish` with the settings from `pawl init --terraform`. Waive "
                "this finding only if the command cannot replace or delete a machine.",
            )
        elif group.publish:
            yield GroupProblem(
                kind="unchecked-command",
                message="has a publish command that pawl cannot check in advance. If it replaces "
                "or deletes machines, pawl notices that only afterward.",
                remedy="Review the command.",
            )

    def _may_run_terraform(self, command: Sequence[str]) -> bool:
        """Return whether the cluster uses Terraform, or the command or its scripts mention it."""
        if self._modules or self._config.gitops.terraform or any(self._directory.glob("*.tf")):
            return True
        texts = [word.encode("utf-8") for word in command]
        recipes = ("Makefile", "GNUmakefile", "justfile", "Taskfile.yml")
        names = (*" ".join(command).split(), *command, shutil.which(command[0]) or "", *recipes)
        for path in (self._directory / name for name in names):
            with suppress(OSError):
                if path.is_file() and path.stat().st_size <= MAX_SCRIPT_BYTES:
                    texts.append(path.read_bytes())
        return any(map(_TERRAFORM.search, texts))


def _rejected(reason: str, remedy: str) -> GroupProblem:
    message = f"Terraform cannot safely publish the template: {reason.rstrip('.')}."
    return GroupProblem(kind="unsafe-publish", message=message, remedy=remedy)


def _unchanged(group: GroupConfig) -> GroupProblem:
    if name := group.version_variable:
        message = f"A new value of {name} does not change the group's template."
        remedy = (
            "Check `terraform.variable`, and the module's `ignore_changes`. If machines download "
            "their configuration, add its checksum to their user data."
        )
    else:
        message = "The Terraform code has no pending change to the group's template."
        remedy = "Change the version in the code without applying it, or set `terraform.variable`."
    return GroupProblem(kind="unchanged-template", message=message, remedy=remedy)
