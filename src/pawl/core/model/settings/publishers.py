"""The settings that select how a group's template is updated, unless Terraform updates it."""

from typing import NamedTuple, Protocol

from pawl.core.model.redaction import format_command
from pawl.core.model.settings.add_ons import with_version


class PublisherConfig(Protocol):
    """What the planner needs to know about a publisher. `pawl.infra.publishers` implements it."""

    @property
    def equivalent(self) -> tuple[str, ...]:
        """Return a command that contains `{version}` and every setting that affects the result. A
        plan records it, so the run stops if a setting has changed since the approval."""
        ...

    def describe(self, version: str) -> str:
        """Return the sentences that describe the publish step in a plan."""
        ...


class PublishCommand(NamedTuple):
    """A group's `publish` command."""

    equivalent: tuple[str, ...]

    def describe(self, version: str) -> str:
        command = format_command(with_version(self.equivalent, version))
        return f"Runs this command on the runner: {command}"
