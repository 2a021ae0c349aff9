"""Runs hooks on the workstation and on hosts. Implements the `Hooks` interface."""

import fcntl
import logging
import math
from collections.abc import Mapping
from os import PathLike
from pathlib import Path
from urllib.parse import quote

from pawl.core.adapters.call_log import CHANGE
from pawl.core.adapters.command_output import MAX_NAME_LENGTH, save_output
from pawl.core.adapters.hosts import operations
from pawl.core.adapters.hosts.ssh import SshHosts
from pawl.core.adapters.packs import commands
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.integers import parse_int
from pawl.core.model.settings.hooks import HookConfig

TIMEOUT_STATUSES = (124, 137)
"""The exit statuses of `timeout` after it has sent SIGTERM and SIGKILL (GNU coreutils)."""


class LiveHooks:
    """Runs hooks for a live cluster.

    Workstation hooks run in `directory`, with KUBECONFIG set to `kubeconfig` and the additional
    variables in `environment`. The output of a hook can contain secrets, so it goes only to a
    private file in the `state` directory.
    """

    def __init__(
        self,
        hosts: SshHosts,
        *,
        directory: Path,
        kubeconfig: PathLike[str],
        state: Path,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        self._hosts, self._directory, self._kubeconfig = hosts, directory, kubeconfig
        self._state, self._environment = state, environment or {}

    def save_output(self, name: str, output: str) -> str:
        return save_output(self._state, name, output)

    async def run(
        self, hook: HookConfig, host: str, variables: Mapping[str, str], timeout: float, epoch: int
    ) -> str | None:
        if hook.run_on == "host":
            failure, output = await self._run_on_host(hook, host, variables, timeout, epoch)
        else:
            failure, output = await self._run_on_workstation(hook, host, variables, timeout)
        summary = f"{hook.name} for {host} {failure or 'succeeded'}"
        location = save_output(self._state, f"hook.{hook.name}.{host}", output)
        logging.getLogger("pawl.hook").log(CHANGE, "%s (%s)", summary, location)
        return failure and f"{failure} ({location})"

    async def _run_on_workstation(
        self, hook: HookConfig, host: str, variables: Mapping[str, str], timeout: float
    ) -> tuple[str | None, str]:
        """Run a hook locally, and return its failure and its output.

        The hook inherits a lock for its host. If pawl is killed, the next pawl process therefore
        starts no hook for that host until this one has exited.
        """
        path = self._state / f"hook.{quote(host, safe='')[:MAX_NAME_LENGTH]}.lock"
        try:
            lock = path.open("ab")
        except OSError as error:
            raise StepFailed(f"cannot create the lock file {path}: {error.strerror}") from error
        with lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise Temporary(
                    f"an earlier hook is still running; `lsof {path}` lists its processes", 1.0
                ) from None
            try:
                result = await commands.run(
                    hook.command,
                    self._directory,
                    {**self._environment, **variables},
                    timeout,
                    kubeconfig=self._kubeconfig,
                    pass_fds=(lock.fileno(),),
                )
            finally:  # A daemon that the hook has started must not keep the lock.
                fcntl.flock(lock, fcntl.LOCK_UN)
        return f"failed: {result.error}" if result.error else _failure(result.code), result.output

    async def _run_on_host(
        self, hook: HookConfig, host: str, variables: Mapping[str, str], timeout: float, epoch: int
    ) -> tuple[str | None, str]:
        """Run a hook through the host's guard script, and return its failure and its output."""
        seconds = math.ceil(timeout)
        words = [f"{name}={value}" for name, value in variables.items()]
        deadline = seconds + commands.GRACE_SECONDS + 2 * self._hosts.call_seconds
        response = await self._hosts.guarded(
            host, epoch, *operations.hook(seconds, words, hook.command).words, timeout=deadline
        )
        first_line, _, output = response.partition("\n")
        status = parse_int(first_line)
        if status is None:
            raise Unreachable(f"{host} did not return the hook's exit status")
        if status in TIMEOUT_STATUSES:
            return f"failed: the command was killed or timed out after {seconds} s", output
        return _failure(status), output


def _failure(status: int | None) -> str | None:
    return None if status == 0 else f"exited with status {status}"
