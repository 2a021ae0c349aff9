"""Run the user's `terraform` or `tofu` binary without a shell and with a minimal environment.

Read-only commands (`output`, `plan`, `show`) stop when pawl exits. An apply keeps running, because
a machine replacement must not be interrupted when a terminal closes or pawl is killed. The apply
runs in its own session and holds a lock on its log file until it exits, so the next pawl process
can detect it and wait. This depends on neither a process ID nor a clean exit.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import IO, Any

import anyio
import anyio.to_thread

from pawl.core.adapters.call_log import log_exit
from pawl.core.adapters.process_groups import terminate_group
from pawl.core.model.errors import PASSWORD, StepFailed, Unreachable
from pawl.core.model.settings.machines import TerraformConfig
from pawl.infra.terraform.plan import IMAGE, TerraformPlan, parse_plan

INHERITED_ENVIRONMENT = (
    "PATH", "HOME", "USER", "LOGNAME", "TMPDIR", "SSL_CERT_*", "*_PROXY", "*_proxy",
    "TF_CLI_CONFIG_FILE", "TF_DATA_DIR", "TF_PLUGIN_CACHE_DIR", "TF_TOKEN_*", "TF_VAR_*",
    "TF_WORKSPACE", "TF_HTTP_*", "TF_ENCRYPTION", "PG*", "CONSUL_*", "KUBE_*",
    "SSH_AUTH_SOCK", "GIT_SSH*", "GIT_CONFIG_*",
    "AWS_*", "AZURE_*", "ARM_*", "GOOGLE_*", "CLOUDSDK_*", "OS_*", "HCLOUD_*", "DIGITALOCEAN_*",
)  # fmt: skip
"""Environment variables passed to Terraform, for its own use and for state backends, git module
sources and the major cloud providers. TF_CLI_ARGS is excluded because it could change the scope of
a single-machine plan."""
FIXED_ENVIRONMENT = {
    "TF_IN_AUTOMATION": "1",
    "TF_INPUT": "0",
    "CHECKPOINT_DISABLE": "1",
    "LC_ALL": "C.UTF-8",
}
LOCK_SECONDS = 900
"""Seconds that Terraform waits for the state lock, about the time to replace one machine."""
GRACE_SECONDS = 10.0
"""Seconds that an interrupted read-only Terraform command gets to release the state lock."""
PLAN_FILE_PREFIX = "pawl-plan-"
"""File name prefix that identifies pawl's saved plans. The `state` directory may also contain other
files, such as a Terraform module."""
MAX_ERROR_CHARACTERS = 900
"""Maximum number of characters of a Terraform error to include in a message."""

_TERMINAL_FORMATTING = re.compile(r"\x1b\[[0-9;]*m|[│╷╵]")


class Terraform:
    """Runs Terraform in one root module. `kept` is pawl's directory for the saved plan and log."""

    def __init__(
        self,
        config: TerraformConfig,
        work_dir: Path,
        environment: Mapping[str, str] = os.environ,
        grace: float = GRACE_SECONDS,
    ) -> None:
        self._command = (*config.command, f"-chdir={config.directory}")
        self.directory = Path(config.directory)
        self._var_files = tuple(f"-var-file={f}" for f in config.var_files)
        names = (*INHERITED_ENVIRONMENT, *config.environment)
        self._environment = {
            **{k: v for k, v in environment.items() if any(fnmatchcase(k, n) for n in names)},
            **FIXED_ENVIRONMENT,
        }
        self.name = Path(config.command[0]).name
        self._work_dir, self._grace = work_dir, grace
        self._saved: tuple[int, Path] | None = None
        """The locked file descriptor and the path of the most recently saved Terraform plan."""

    async def output(self, name: str) -> Any:
        """Return the value of a Terraform output, or None if the state has no such output."""
        found = json.loads(await self._run("output", "-json"))
        return found.get(name, {}).get("value")

    async def prepare(self) -> None:
        """Run `terraform init` to install providers and modules. This is idempotent.

        An existing lock file is used read-only. If it was written on another platform, Terraform
        would otherwise update it, and the directory would differ from the merged commit.
        """
        lockfile_flags = (
            ("-lockfile=readonly",) if (self.directory / ".terraform.lock.hcl").exists() else ()
        )
        await self._run("init", "-input=false", "-no-color", *lockfile_flags)

    def modules(self) -> tuple[Path, ...]:
        """Return the directories of local modules outside the root module, as found by `prepare`.

        Versioned modules that Terraform downloaded are not included.
        """
        root = self.directory.resolve()
        data = root / self._environment.get("TF_DATA_DIR", ".terraform")
        try:
            found = json.loads((data / "modules" / "modules.json").read_text())
        except FileNotFoundError:
            return ()
        directories = {(root / m["Dir"]).resolve() for m in found["Modules"]}
        excluded = (root, data.resolve())
        return tuple(
            sorted(p for p in directories if not any(p.is_relative_to(o) for o in excluded))
        )

    async def plan(
        self, *arguments: str, image: Mapping[str, Mapping[str, str]] | None = None
    ) -> TerraformPlan:
        """Run `terraform plan`, waiting for the state lock, and save the plan for `apply`.

        Args:
            arguments: Extra command-line arguments.
            image: The value of the `image` variable, keyed by machine name.
        """
        self._work_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
        image_flags = () if image is None else (f"-var={IMAGE}={json.dumps(image)}",)
        self.discard()
        file = self._new_plan_file()
        await self._run(
            "plan", "-input=false", "-no-color", f"-lock-timeout={LOCK_SECONDS}s",
            f"-out={file}", *self._var_files, *image_flags, *arguments,
        )  # fmt: skip
        file.chmod(0o600)  # a plan file contains the state, including secrets
        try:
            return parse_plan(await self._run("show", "-json", str(file)))
        except ValueError as error:
            raise StepFailed(str(error)) from error

    def discard(self) -> None:
        """Delete the saved Terraform plan, because it contains the Terraform state, including
        secrets."""
        if self._saved is not None:
            handle, file = self._saved
            file.unlink(missing_ok=True)
            os.close(handle)
            self._saved = None

    def _new_plan_file(self) -> Path:
        """Create and lock a unique plan file, and delete plan files left by killed processes.

        With a shared file, a run could apply the plan of a concurrent `pawl terraform check`. The
        lock is held for the life of this process, so an unlocked plan file is stale.
        """
        for stale in self._work_dir.glob(f"{PLAN_FILE_PREFIX}*"):
            with contextlib.suppress(FileNotFoundError, BlockingIOError), stale.open("rb") as file:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                stale.unlink()
        handle, name = tempfile.mkstemp(dir=self._work_dir, prefix=PLAN_FILE_PREFIX)
        fcntl.flock(handle, fcntl.LOCK_EX)
        self._saved = handle, Path(name)
        return self._plan_file

    async def apply(self, machine: str = "") -> None:
        """Apply the saved plan. Once started, the apply continues even if this process exits.

        Until the apply has succeeded, `pending_machine` returns the name passed as `machine`.
        """
        with await self._lock_log() as log:
            log.truncate(0)
            if machine:  # otherwise keep the marker of an interrupted apply
                self._marker_file.write_text(machine)
            process, started = self._start_apply(log), time.monotonic()
            saved, self._saved = self._saved, None  # Terraform needs the file even if pawl exits
        code = await anyio.to_thread.run_sync(process.wait, abandon_on_cancel=True)
        log_exit([*self._command, "apply"], code, started)
        self._saved = saved
        self.discard()
        if code:
            raise StepFailed(
                self._error_message("apply", self._log_file.read_text(errors="replace"))
            )
        if machine:
            self._marker_file.unlink()

    def _start_apply(self, log: IO[str]) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            [*self._command, "apply", "-input=false", "-no-color",
             f"-lock-timeout={LOCK_SECONDS}s", str(self._plan_file)],
            env=self._environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            start_new_session=True,
        )  # fmt: skip

    def pending_machine(self) -> str | None:
        """Return the name of the machine for which `terraform apply` is still running, was
        interrupted or failed, or None if there is none."""
        return self._marker_file.read_text() if self._marker_file.exists() else None

    async def wait_for_apply(self) -> None:
        """Wait until no `terraform apply` is running, including one started by an earlier pawl
        process."""
        (await self._lock_log()).close()

    @property
    def _plan_file(self) -> Path:
        if self._saved is None:
            raise StepFailed("there is no Terraform plan to apply: the saved plan was discarded")
        return self._saved[1]

    @property
    def _log_file(self) -> Path:
        return self._work_dir / "apply.log"

    @property
    def _marker_file(self) -> Path:
        return self._work_dir / "machine"

    def _open_log(self) -> IO[str]:
        self._work_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
        return open(os.open(self._log_file, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600), "a+")

    async def _lock_log(self) -> IO[str]:
        """Open the log file of `terraform apply` and wait for an exclusive lock on it.

        The lock belongs to the open file, so it lasts until every process that inherited it exits.
        """
        log = self._open_log()
        while True:
            try:
                fcntl.flock(log, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return log
            except BlockingIOError:
                await anyio.sleep(0.1)

    async def _run(self, *arguments: str) -> str:
        """Run a Terraform command that does not change infrastructure and return its stdout."""
        started = time.monotonic()
        try:
            process = await anyio.open_process(
                [*self._command, *arguments], env=self._environment, stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True,
            )  # fmt: skip
        except OSError as error:
            raise Unreachable(
                f"cannot start {self._command[0]} ({error.strerror}): install it, or set its path "
                "in machines.terraform.command"
            ) from error
        streams: dict[str, bytes] = {}

        async def drain(name: str, stream: Any) -> None:
            streams[name] = b"".join([chunk async for chunk in stream])

        try:
            async with anyio.create_task_group() as group:
                group.start_soon(drain, "out", process.stdout)
                group.start_soon(drain, "error", process.stderr)
            await process.wait()
        except BaseException:  # Terraform releases the state lock on SIGINT
            await terminate_group(process, signal.SIGINT, self._grace)
            raise
        finally:
            log_exit([*self._command, *arguments], process.returncode, started)
        if process.returncode:
            text = streams["error"] or streams["out"]
            raise StepFailed(self._error_message(arguments[0], text.decode(errors="replace")))
        return streams["out"].decode(errors="replace")

    def _error_message(self, verb: str, text: str) -> str:
        plain = " ".join(_TERMINAL_FORMATTING.sub("", text).split())
        _, found, detail = plain.partition("Error: ")
        return (
            f"{self.name} {verb}: "
            f"{PASSWORD.sub('…', detail if found else plain)[:MAX_ERROR_CHARACTERS]}"
        )
