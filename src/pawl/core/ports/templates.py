"""The interface to the Terraform code and the commands that define the groups' templates."""

from collections.abc import Mapping, Sequence
from typing import Protocol

from pawl.core.model.actions import PublishTemplate
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupProblem


class Templates(Protocol):
    """No method changes a template. `GroupDriver.publish` does that."""

    async def preview(
        self, actions: Sequence[PublishTemplate], state: ClusterState
    ) -> Mapping[str, Sequence[GroupProblem]]:
        """Return the problems of a plan's rollouts by group name. `actions` is in plan order."""
        ...

    def version_file(self, group: str, version: str) -> str | None:
        """Return the file, relative to pawl.yaml, that a group's version would be written to."""
        ...

    def stored_version(self, group: str) -> str:
        """Return the version that the variables files select for a group, or "" if they set none.
        A value in another format is returned whole."""
        ...

    def select(self, group: str, version: str) -> None:
        """Create the group's machines with a version that was published earlier, even if the
        variables file has another one."""
        ...

    def revert(self, group: str, version: str) -> None:
        """Treat the group's next publish as a rollback from `version`. Changes that do not depend
        on the version then do not prevent it."""
        ...

    def use_merged_files(self) -> None:
        """Leave the variables files and the final apply to `pawl gitops apply`."""
        ...

    def keep_files(self) -> None:
        """Leave the variables files unchanged, because they belong to a merged commit."""
        ...

    async def pending_changes(self) -> Sequence[str]:
        """Return one sentence for each root module whose untargeted plan fails or has changes."""
        ...
