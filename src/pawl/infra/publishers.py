"""The interface of the tools that update a group's template, and their checks before the approval.

Terraform is not among them, because one root module covers several groups and their machines.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Protocol, runtime_checkable

from pawl.core.model.actions import PublishTemplate
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupProblem
from pawl.core.model.settings.config import Config
from pawl.core.ports.groups import Gate, GroupDriver
from pawl.infra.terraform_cli.root_module import RootModule
from pawl.infra.terraform_cli.templates import TerraformTemplates


class Publisher(Protocol):
    """Updates the template of one group."""

    async def publish(self, version: str, gate: Gate) -> None:
        """Follow the contract of `GroupDriver.publish`. The call is idempotent, replaces no
        machine and keeps the group's size."""
        ...


@runtime_checkable
class CheckedPublisher(Publisher, Protocol):
    """A publisher that can try its change in advance, unlike a `publish` command."""

    async def problems(
        self, actions: Sequence[PublishTemplate], state: ClusterState
    ) -> Sequence[GroupProblem]:
        """Return what would prevent the group's rollouts, and leave nothing behind.

        Args:
            actions: The actions of all groups, in plan order. At least one is for this group.
        """
        ...


class GroupTemplates(TerraformTemplates):
    """Implements `Templates` for all groups. `publishers` is indexed by group name."""

    def __init__(
        self,
        config: Config,
        directory: Path,
        modules: Sequence[RootModule],
        drivers: Mapping[str, GroupDriver],
        publishers: Mapping[str, Publisher],
    ) -> None:
        super().__init__(config, directory, modules, drivers)
        self._publishers = publishers

    async def preview(
        self, actions: Sequence[PublishTemplate], state: ClusterState
    ) -> Mapping[str, Sequence[GroupProblem]]:
        found = dict(await super().preview(actions, state))
        for name in dict.fromkeys(action.group for action in actions):
            publisher = self._publishers.get(name)
            if isinstance(publisher, CheckedPublisher):
                found[name] = [*found.get(name, ()), *await publisher.problems(actions, state)]
        return found
