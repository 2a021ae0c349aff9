"""Build the driver and the publisher of each machine group."""

from collections.abc import Mapping, Sequence
from functools import partial

from pawl.core.model.settings.groups import GroupConfig
from pawl.core.ports.groups import GroupDriver
from pawl.infra.aws.driver import AsgDriver
from pawl.infra.aws.group_reader import GroupReader
from pawl.infra.aws.stack_publisher import StackPublisher
from pawl.infra.command_driver import CommandDriver
from pawl.infra.group_commands import GroupCommands
from pawl.infra.kops.command import Kops
from pawl.infra.kops.publisher import KopsPublisher
from pawl.infra.publishers import Publisher
from pawl.infra.terraform_cli.driver import TerraformDriver
from pawl.infra.terraform_cli.publish import publish_asg
from pawl.infra.terraform_cli.root_module import RootModule
lazy from pawl.app.session.local import LocalSession


def create_drivers(
    session: LocalSession, modules: Sequence[RootModule], publishers: Mapping[str, Publisher]
) -> dict[str, GroupDriver]:
    """Return the drivers by group name, in the order of pawl.yaml."""
    config = session.config
    reader = GroupReader(session.aws, [group.asg for group in config.groups if group.asg])
    drivers: dict[str, GroupDriver] = {}
    for group in config.groups:
        work_dir = session.state_dir / "groups" / group.name
        commands = _commands(session, group)
        module = next((m for m in modules if group in m.groups), None)
        if group.command:
            drivers[group.name] = CommandDriver(group, group.command, commands)
        elif module and not group.asg:
            drivers[group.name] = TerraformDriver(group, module, work_dir, commands, session.aws)
        elif module and not group.publisher:
            publish = partial(publish_asg, module, group, work_dir)
            drivers[group.name] = AsgDriver(group, session.aws, publish, reader)
        else:
            publisher = publishers.get(group.name, commands)
            drivers[group.name] = AsgDriver(group, session.aws, publisher.publish, reader)
    return drivers


def create_publishers(session: LocalSession) -> dict[str, Publisher]:
    """Return the publishers of the groups that have one, by group name."""
    publishers: dict[str, Publisher] = {}
    for group in session.config.groups:
        if group.publish:
            publishers[group.name] = _commands(session, group)
        elif group.cloudformation:
            publishers[group.name] = StackPublisher(group, session.config.groups, session.aws)
        elif group.kops:
            work_dir = session.state_dir / "kops" / group.kops.cluster
            kops = Kops(group.kops, work_dir, session.child_environment(), group.timeout)
            publishers[group.name] = KopsPublisher(
                group, group.kops, session.config.groups, kops, session.aws
            )
    return publishers


def _commands(session: LocalSession, group: GroupConfig) -> GroupCommands:
    work_dir = session.state_dir / "groups" / group.name
    return GroupCommands(
        group, session.path.resolve().parent, work_dir, session.child_environment()
    )
