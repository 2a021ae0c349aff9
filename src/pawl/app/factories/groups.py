"""Build the driver of each machine group."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from pawl.core.model.environment import without_sudo_password
from pawl.core.ports.groups import GroupDriver
from pawl.infra.aws.driver import AsgDriver, ProblemSource
from pawl.infra.command_driver import CommandDriver
from pawl.infra.terraform_cli.command import Terraform
from pawl.infra.terraform_cli.driver import TerraformDriver
from pawl.infra.terraform_cli.publish import CheckedCommands

if TYPE_CHECKING:
    from pawl.app.session.hosts import HostSession


def create_drivers(session: HostSession) -> dict[str, GroupDriver]:
    """Return the drivers by group name, in the order of pawl.yaml."""
    config = session.config
    environment = {**without_sudo_password(os.environ), "KUBECONFIG": config.api.kubeconfig}
    balancer = config.load_balancer.name if config.load_balancer else ""
    drivers: dict[str, GroupDriver] = {}
    sources: list[ProblemSource] = []
    for group in sorted(config.groups, key=lambda g: bool(g.asg)):  # `sources` must be complete
        work_dir = session.state_dir / "groups" / group.name
        commands = CheckedCommands(
            group, session.path.resolve().parent, work_dir, environment, config
        )
        if group.terraform:
            terraform = Terraform(group.terraform, work_dir)
            driver = TerraformDriver(group, group.terraform, terraform, commands)
            drivers[group.name] = driver
            sources.append(driver.asg_problems)
        elif group.command:
            drivers[group.name] = CommandDriver(group, group.command, commands)
        else:
            drivers[group.name] = AsgDriver(group, session.aws, commands.publish, balancer, sources)
    return {group.name: drivers[group.name] for group in config.groups}
