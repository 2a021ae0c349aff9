"""Check the groups' templates before the approval, and report Terraform's changes after a run."""

import os
import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from pawl.core import user_files
from pawl.core.model.actions import PublishTemplate
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupProblem
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.ports.groups import GroupDriver
from pawl.infra.terraform import policy
from pawl.infra.terraform_cli.rollout_check import RolloutCheck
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
        self._has_final_apply = False

    def select(self, group: str, version: str) -> None:
        for module in self._modules:
            module.selected[group] = version

    def revert(self, group: str, version: str) -> None:
        for module in self._modules:
            module.reverted[group] = version

    def use_merged_files(self) -> None:
        self.keep_files()
        self._has_final_apply = True

    def keep_files(self) -> None:
        for module in self._modules:
            module.is_merged = True

    async def pending_changes(self) -> Sequence[str]:
        found = []
        for module in () if self._has_final_apply else self._modules:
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
        rollouts = [(by_name[action.group], action) for action in actions]
        for module in self._modules:
            check = RolloutCheck(module, await module.reader.pull_state(), self._drivers, state)
            for name, problem in await check.problems(rollouts):
                if problem not in found[name]:
                    found[name].append(problem)
        return found

    def version_file(self, group: str, version: str) -> str | None:
        for module in self._modules:
            for config in (g for g in module.groups if g.name == group):
                if file := module.version_file(config, version):
                    return os.path.relpath(file, self._directory)
        return None

    def stored_version(self, group: str) -> str:
        found = (m.stored_version(g) for m in self._modules for g in m.groups if g.name == group)
        return next(found, "")

    def _command_problems(self, group: GroupConfig) -> Iterator[GroupProblem]:
        if group.publish and self._may_run_terraform(group.publish):
            yield GroupProblem(
                kind="unchecked-apply",
                message="has a publish command that may run Terraform. pawl cannot check that "
                "apply, which can replace all etcd members at once.",
                remedy="Replace `publish` with the settings from `pawl init --terraform`. Waive "
                "this finding only if the command cannot replace or delete a machine.",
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
                if path.is_file():
                    texts.append(user_files.read_bytes(path, MAX_SCRIPT_BYTES))
        return any(map(_TERRAFORM.search, texts))
