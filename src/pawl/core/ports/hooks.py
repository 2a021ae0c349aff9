"""The interface for running the hooks that pawl.yaml defines."""

from collections.abc import Mapping
from typing import Protocol

from pawl.core.model.settings.hooks import HookConfig


class Hooks(Protocol):
    def save_output(self, name: str, output: str) -> str:
        """Write output that can contain secrets to a private file, and return a clause such as
        "its output is in PATH". `name` may be untrusted."""
        ...

    async def run(
        self, hook: HookConfig, host: str, variables: Mapping[str, str], timeout: float, epoch: int
    ) -> str | None:
        """Run a hook's command once for `host`, and write its output to a private file.

        Args:
            variables: The environment variables to add.
            timeout: The seconds after which the command is terminated.
            epoch: The fencing token, which the host checks if the hook runs there.

        Returns:
            None if the command succeeded, and otherwise a phrase such as "exited with status 1".

        Raises:
            Temporary: The command did not start, because an earlier hook for the host still runs.
            Unreachable: The connection to the host was lost. The command may still be running.
        """
        ...
