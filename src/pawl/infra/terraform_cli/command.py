"""Run the user's `terraform` or `tofu` binary without a shell and with a minimal environment."""

import contextlib
import fcntl
import json
import os
import re
import subprocess
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import pairwise
from pathlib import Path

from msgspec.structs import replace

from pawl.core.adapters.command_output import save_output
from pawl.core.model.errors import PASSWORD, StepFailed, Temporary, Unreachable
from pawl.core.model.settings.terraform import TerraformConfig
from pawl.infra.processes import GRACE_SECONDS, LOCAL, Processes
from pawl.infra.terraform.plan import TerraformPlan, parse_plan
from pawl.infra.terraform.preview import skippable_changes

INHERITED_ENVIRONMENT = (
    "PATH", "HOME", "USER", "LOGNAME", "TMPDIR", "SSL_CERT_*", "*_PROXY", "*_proxy",
    "TF_CLI_CONFIG_FILE", "TF_DATA_DIR", "TF_PLUGIN_CACHE_DIR", "TF_TOKEN_*", "TF_VAR_*",
    "TF_WORKSPACE", "TF_HTTP_*", "TF_ENCRYPTION", "TF_REATTACH_PROVIDERS",
    "PG*", "CONSUL_*", "KUBECONFIG", "KUBE_*", "SSH_AUTH_SOCK", "GIT_SSH*", "GIT_CONFIG_*",
    "AWS_*", "AZURE_*", "ARM_*", "GOOGLE_*", "CLOUDSDK_*", "OS_*", "HCLOUD_*", "DIGITALOCEAN_*",
    "PM_*", "PROXMOX_*", "VSPHERE_*", "LIBVIRT_*",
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
PLAN_FILE_PREFIX = "pawl-plan-"
"""File name prefix that identifies pawl's saved plans. The `state` directory may also contain other
files, such as a Terraform module."""
MAX_ERROR_CHARACTERS = 900
"""Maximum number of characters of a Terraform error to include in a message."""

_SOURCE_LOCATION = re.compile(r"^ *(on \S+ line \d+)", re.MULTILINE)
_VARIABLES_REJECTED = re.compile(
    r"Error: (Can't (set|change) variables? when applying|Mismatch between input and plan variable)"
)
"""The errors with which an apply rejects variables before it changes anything. Either the release
has no ephemeral variables, or a variables file was edited after the plan."""
_REQUIRED_TARGET = re.compile(r'^ +-target=(".+")$', re.MULTILINE)
"""Matches an option in the error "Moved resource instances excluded by targeting"."""
_TERMINAL_FORMATTING = re.compile(r"\x1b\[[0-9;]*m|[│╷╵]")


class PlanFailed(StepFailed):
    """Terraform could not create a plan with `arguments`."""

    def __init__(self, message: str, arguments: Sequence[str] = ()) -> None:
        super().__init__(message)
        self.arguments = tuple(arguments)


class Terraform:
    """Runs Terraform in one root module. The saved plan and the log are in `work_dir`."""

    def __init__(
        self,
        config: TerraformConfig,
        work_dir: Path,
        environment: Mapping[str, str] = os.environ,
        grace: float = GRACE_SECONDS,
        processes: Processes = LOCAL,
    ) -> None:
        self._command = (*config.command, f"-chdir={config.directory}")
        self.directory = Path(config.directory)
        self._var_files = tuple(f"-var-file={f}" for f in config.var_files)
        names = (*INHERITED_ENVIRONMENT, *config.environment)
        self.environment = {
            **{k: v for k, v in environment.items() if any(fnmatchcase(k, n) for n in names)},
            **FIXED_ENVIRONMENT,
        }
        self.name = Path(config.command[0]).name
        self._work_dir, self._grace = work_dir, grace
        self._acknowledged = config.acknowledged
        self._capture, self.applies = processes.capture, processes.runner(work_dir / "apply.log")
        self._variables: list[str] = []
        """The `-var` and `-var-file` options of the most recent plan."""
        self._saved: tuple[int, Path] | None = None
        """The locked file descriptor and the path of the most recently saved Terraform plan."""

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
        excluded = (self.directory.resolve(), self._data_directory)
        found = self.module_directories()
        return tuple(p for p in found if not any(p.is_relative_to(o) for o in excluded))

    def module_directories(self) -> list[Path]:
        """Return the directories of the root module and of every module that it calls."""
        root = self.directory.resolve()
        try:
            found = json.loads((self._data_directory / "modules/modules.json").read_text())
        except FileNotFoundError:
            return [root]
        return sorted({root, *((root / m["Dir"]).resolve() for m in found["Modules"])})

    @property
    def _data_directory(self) -> Path:
        return (self.directory / self.environment.get("TF_DATA_DIR", ".terraform")).resolve()

    @property
    def workspace(self) -> str:
        """Return the name of the selected workspace."""
        selected = "default"
        with contextlib.suppress(OSError):
            selected = (self._data_directory / "environment").read_text().strip()
        return self.environment.get("TF_WORKSPACE") or selected

    async def has_other_workspaces(self) -> bool:
        """Return whether the backend has several workspaces. Some backends support none."""
        result = await self._capture(
            (*self._command, "workspace", "list"), self.environment, grace=self._grace
        )
        if result.returncode and "not supported" not in result.stderr + result.stdout:
            raise StepFailed(self._error_message("workspace", result.stderr or result.stdout))
        return len(re.findall(r"^[* ] \S+$", result.stdout, re.MULTILINE)) > 1

    async def pull_state(self) -> str:
        """Return the state as JSON, including its secrets. This starts no provider."""
        return await self._run("state", "pull")

    async def plan(self, *arguments: str, save: bool = True) -> TerraformPlan:
        """Run `terraform plan` with additional arguments.

        With `save`, this waits for the state lock and keeps the plan for `apply`. Otherwise, it
        takes no lock, so that it cannot make another Terraform command fail.
        """
        self._work_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
        self.discard()
        file = self._new_plan_file()
        self._variables = [
            word
            for previous, word in pairwise(("", *self._var_files, *arguments))
            if word.startswith(("-var", "--var")) or previous.lstrip("-") in ("var", "var-file")
        ]
        lock = f"-lock-timeout={LOCK_SECONDS}s" if save else "-lock=false"
        command = ("plan", "-input=false", "-no-color", lock, f"-out={file}", *self._var_files)
        try:
            result = await self._try(*command, *arguments)
            # Terraform refuses to leave out a resource that has a pending `moved` block.
            if moved := _required_targets(result):
                result = await self._try(*command, *arguments, *target_flags(moved))
            self._require_success("plan", result)
            file.chmod(0o600)  # a plan file contains the state, including secrets
            plan = parse_plan(await self._run("show", "-json", str(file)))
        except (StepFailed, ValueError) as error:
            raise PlanFailed(str(error), (*self._var_files, *arguments)) from error
        finally:
            if not save:
                self.discard()
        return replace(plan, acknowledged=self._acknowledged, moved=moved)

    async def plan_targets(self, *arguments: str, save: bool = True) -> TerraformPlan:
        """Create a plan with `-target` arguments, such that `apply` makes all of its changes."""
        plan = await self.plan(*arguments, save=save)
        missing = {*target_flags(skippable_changes(plan))} - {*arguments}
        return await self.plan(*arguments, *sorted(missing), save=save) if missing else plan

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

        With a shared file, a run could apply the plan of a concurrent `pawl plan`. The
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

    async def apply(self, *, waits_for_lock: bool = True) -> None:
        """Apply the saved plan. Once started, the apply continues even if this process exits.

        Without `waits_for_lock`, a locked state raises `Temporary`, so that the caller repeats its
        safety checks.
        """
        seconds = LOCK_SECONDS if waits_for_lock else 0
        flags = ("-input=false", "-no-color", f"-lock-timeout={seconds}s")
        argv, file = (*self._command, "apply", *flags), str(self._plan_file)
        saved, self._saved = self._saved, None  # Terraform needs the file even if pawl exits
        # A saved plan does not contain the values of ephemeral variables.
        code = await self.applies.run((*argv, *self._variables, file), self.environment)
        if code and _VARIABLES_REJECTED.search(self.applies.log.read_text("utf-8", "replace")):
            code = await self.applies.run((*argv, file), self.environment)
        self._saved = saved
        self.discard()
        if code:
            output = self.applies.log.read_text("utf-8", "replace")
            message = self._error_message("apply", output)
            if not waits_for_lock and "Error acquiring the state lock" in output:
                raise Temporary(message, 5.0)
            raise StepFailed(message)

    def has_replaced(self, address: str) -> bool:
        """Return whether a running apply has destroyed a resource or created its replacement."""
        if self.applies.finished_at() is not None:
            return False
        output = self.applies.log.read_text(errors="replace")
        return any(
            f"\n{address}: {verb} complete" in output for verb in ("Destruction", "Creation")
        )

    @property
    def _plan_file(self) -> Path:
        if self._saved is None:
            raise StepFailed("there is no Terraform plan to apply: the saved plan was discarded")
        return self._saved[1]

    async def _run(self, *arguments: str) -> str:
        """Run a Terraform command that does not change infrastructure and return its stdout."""
        result = await self._try(*arguments)
        self._require_success(arguments[0], result)
        return result.stdout

    async def _try(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        argv = (*self._command, *arguments)
        try:
            return await self._capture(argv, self.environment, grace=self._grace)
        except OSError as error:
            raise Unreachable(
                f"cannot start {self._command[0]} ({error.strerror}): install it, or set its path "
                "in `terraform.command` in pawl.yaml"
            ) from error

    def _require_success(self, verb: str, result: subprocess.CompletedProcess[str]) -> None:
        if result.returncode:
            raise StepFailed(self._error_message(verb, result.stderr or result.stdout))

    def _error_message(self, verb: str, text: str) -> str:
        """Save Terraform's output, and return the summary and location of its first error.

        The details are omitted, because they quote source code and the output of provisioners.
        """
        error = _TERMINAL_FORMATTING.sub("", text).partition("Error: ")[2]
        summary = PASSWORD.sub("…", error.partition("\n")[0])[:MAX_ERROR_CHARACTERS].strip()
        if source := _SOURCE_LOCATION.search(error.partition("Error: ")[0]):
            summary += f" {source[1]}"
        location = save_output(self._work_dir, f"terraform.{verb}", text)
        return f"{self.name} {verb}: {summary or 'the command failed'} ({location})"


def target_flags(addresses: Iterable[str]) -> list[str]:
    return [f"-target={address}" for address in addresses]


def _required_targets(result: subprocess.CompletedProcess[str]) -> tuple[str, ...]:
    """Return the addresses that a failed plan requires as additional targets."""
    if not result.returncode:
        return ()
    error = (result.stderr + result.stdout).partition("instances excluded by targeting")[2]
    return tuple(json.loads(quoted) for quoted in _REQUIRED_TARGET.findall(error))
