"""Run the commands that pawl.yaml configures for a machine group, such as `publish`."""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

import anyio

from pawl.core.adapters.files import write_atomic
from pawl.core.model.errors import PawlError, StepFailed, Unreachable
from pawl.core.model.redaction import format_command
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.ports.groups import Gate
from pawl.infra.processes import LOCAL, Processes

_ARGUMENT = re.compile(r"[\w/][\w.:@+/-]*")
"""The values that may replace a placeholder. They cannot be read as an option or as shell code."""


class GroupCommands:
    """Runs a group's commands in `directory`, and stores their output in `work_dir`.

    The output is never included in messages, because templates often contain secrets.
    """

    def __init__(
        self,
        group: GroupConfig,
        directory: Path,
        work_dir: Path,
        environment: Mapping[str, str],
        processes: Processes = LOCAL,
    ) -> None:
        self._group, self._directory, self._environment = group, directory, environment
        self._capture, self._runner = processes.capture, processes.runner(work_dir / "command.log")
        self._read_log = work_dir / "list.log"

    async def publish(self, version: str, gate: Gate) -> None:
        """Run the group's `publish` command. Raise `StepFailed` if it fails."""
        with (
            self._errors_as(StepFailed, self._group.publish),
            anyio.fail_after(self._group.timeout),
        ):
            await self.wait()
        await gate()
        await self.change(self._group.publish, version=version)

    async def change(self, command: Sequence[str], **values: str) -> None:
        """Run a command that changes the group, with `values` in place of placeholders such as
        `{id}`. Raise `StepFailed` if it fails."""
        argv = list(command)
        for name, value in values.items():
            placeholder = f"{{{name}}}"
            if any(placeholder in word for word in argv) and not _ARGUMENT.fullmatch(value):
                raise StepFailed(
                    f"{value!r} is not a valid {name} for `{format_command(command)}`."
                )
            argv = [word.replace(placeholder, value) for word in argv]
        with self._errors_as(StepFailed, argv):
            code = await self._runner.run(
                argv, self._environment, directory=self._directory, timeout=self._group.timeout
            )
        if code:
            raise StepFailed(_exit_message(argv, code, self._runner.log))

    async def read(self, argv: Sequence[str]) -> str:
        """Run a read-only command and return its stdout. Raise `Unreachable` if it fails."""
        with self._errors_as(Unreachable, argv), anyio.fail_after(self._group.timeout):
            result = await self._capture(argv, self._environment, directory=self._directory)
        if result.returncode:
            self._read_log.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            write_atomic(self._read_log, (result.stdout + result.stderr).encode())
            raise Unreachable(_exit_message(argv, result.returncode, self._read_log))
        return result.stdout

    async def wait(self) -> None:
        """Wait for a change that is still running, such as one that a killed process started."""
        await self._runner.wait()

    @contextmanager
    def _errors_as(self, kind: type[PawlError], argv: Sequence[str]) -> Iterator[None]:
        try:
            yield
        except TimeoutError as error:
            raise kind(
                f"`{format_command(argv)}` did not finish within {self._group.timeout:g} s. If it "
                f"needs longer, increase `timeout` for the group {self._group.name}."
            ) from error
        except OSError as error:
            raise kind(
                f"cannot start {argv[0]} ({error.strerror}): correct the command of the group "
                f"{self._group.name} in pawl.yaml."
            ) from error


def _exit_message(argv: Sequence[str], code: int, log: Path) -> str:
    return f"`{format_command(argv)}` exited with status {code}. Its output is in {log}."
