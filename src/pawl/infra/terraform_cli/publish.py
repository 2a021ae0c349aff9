"""Apply the Terraform policy to a `publish` command that is a `terraform apply`.

A targeted apply also changes everything that its target depends on, which can include etcd's
machines. pawl therefore saves the plan, checks it, and applies exactly that plan.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import anyio

from pawl.core.model.errors import StepFailed
from pawl.core.model.settings.add_ons import with_version
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.settings.terraform import TerraformConfig, parse_apply
from pawl.core.ports.groups import Gate
from pawl.infra.group_commands import GroupCommands
from pawl.infra.terraform import policy
from pawl.infra.terraform.machines import with_machines
from pawl.infra.terraform_cli.command import Terraform


class CheckedCommands(GroupCommands):
    """Runs a group's commands, and checks the plan first if `publish` is a Terraform apply."""

    def __init__(
        self,
        group: GroupConfig,
        directory: Path,
        work_dir: Path,
        environment: Mapping[str, str],
        config: Config,
    ) -> None:
        super().__init__(group, directory, work_dir, environment)
        self._work_dir, self._config = work_dir / "publish", config

    async def publish(self, version: str, gate: Gate) -> None:
        config, argv = self._config, with_version(self._group.publish, version)
        if (parsed := parse_apply(argv)) is None:
            await super().publish(version, gate)
            return
        root, options = (self._directory / parsed[0]).resolve(), parsed[1]
        modules = filter(None, (config.gitops.terraform, *(g.terraform for g in config.groups)))
        settings = TerraformConfig(
            directory=str(root),
            command=(str(self._directory / argv[0]) if "/" in argv[0] else argv[0],),
            environment=("*",),
            acknowledged=tuple(entry for module in modules for entry in module.acknowledged),
        )
        terraform = Terraform(settings, self._work_dir, self._environment)
        groups = [g for g in config.groups if g.terraform and Path(g.terraform.directory) == root]
        others = [g.asg for g in config.groups if g.asg and g.role != self._group.role]
        try:
            with self._errors_as(StepFailed, argv), anyio.fail_after(self._group.timeout):
                await terraform.applies.wait()
                plan = with_machines(await terraform.plan(*options), groups, config.hosts)
                if blockers := policy.publish_blockers(plan, others):
                    raise StepFailed(
                        f"Terraform's plan to publish the template of group {self._group.name} is "
                        f"not allowed, so nothing was applied: {'; '.join(blockers)}. See "
                        "docs/how-to/terraform.md, then run `pawl run`."
                    )
                await gate()
                await terraform.apply(waits_for_lock=False)
        finally:
            terraform.discard()
