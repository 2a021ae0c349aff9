"""The user's own `terraform` or `tofu`, called with a list of words: no shell, a small environment.

Readings (`output`, `plan`, `show`) end with pawl. An apply does not: what replaces a machine must
not stop half way because a terminal was closed or pawl was killed. It runs in a session of its own
and writes to a file that it holds locked for as long as it lives, so that whoever comes next can
tell that it still runs, and wait. Nothing of this depends on a process id, or on a clean end.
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

from pawl.adapters.call_log import log_exit
from pawl.adapters.process_groups import end_group
from pawl.model.errors import PASSWORD, StepFailed, Unreachable
from pawl.model.settings.machines import TerraformConfig
from pawl.terraform.plan import IMAGE, TerraformPlan, read

GIVEN = (
    "PATH", "HOME", "USER", "LOGNAME", "TMPDIR", "SSL_CERT_*", "*_PROXY", "*_proxy",
    "TF_CLI_CONFIG_FILE", "TF_DATA_DIR", "TF_PLUGIN_CACHE_DIR", "TF_TOKEN_*", "TF_VAR_*",
    "TF_WORKSPACE", "TF_HTTP_*", "TF_ENCRYPTION", "PG*", "CONSUL_*", "KUBE_*",
    "SSH_AUTH_SOCK", "GIT_SSH*", "GIT_CONFIG_*",
    "AWS_*", "AZURE_*", "ARM_*", "GOOGLE_*", "CLOUDSDK_*", "OS_*", "HCLOUD_*", "DIGITALOCEAN_*",
)  # fmt: skip
"""What Terraform reads, its state's backend, git where it fetches modules, and the large clouds'
providers. TF_CLI_ARGS is not among them: it could turn a plan for one machine into another."""
ALWAYS = {"TF_IN_AUTOMATION": "1", "TF_INPUT": "0", "CHECKPOINT_DISABLE": "1", "LC_ALL": "C.UTF-8"}
LOCK_SECONDS = 900
"""How long Terraform waits while somebody else holds its state: as long as a machine takes."""
GRACE = 10.0
"""Seconds for an interrupted reading to let the state's lock go."""
SAVED = "pawl-plan-"
"""How the names of saved plans begin, and of nothing else: `state` may name a directory in which
others keep their Terraform module."""
TOLD = 900
"""Letters of its error that are told."""

_STEERS = re.compile(r"\x1b\[[0-9;]*m|[│╷╵]")


class Terraform:
    """One root module. `kept` is a directory of pawl's own, for the saved plan and the log."""

    def __init__(
        self,
        config: TerraformConfig,
        kept: Path,
        environment: Mapping[str, str] = os.environ,
        grace: float = GRACE,
    ) -> None:
        self._words = (*config.command, f"-chdir={config.directory}")
        self.directory = Path(config.directory)
        self._files = tuple(f"-var-file={f}" for f in config.var_files)
        names = (*GIVEN, *config.environment)
        self._environment = {
            **{k: v for k, v in environment.items() if any(fnmatchcase(k, n) for n in names)},
            **ALWAYS,
        }
        self.name = Path(config.command[0]).name
        self._kept, self._grace = kept, grace
        self._saved: tuple[int, Path] | None = None
        """The plan that was made last, and the open file by which it is locked."""

    async def output(self, name: str) -> Any:
        """Return an output of the state; None where there is none of that name."""
        found = json.loads(await self._read("output", "-json"))
        return found.get(name, {}).get("value")

    async def prepare(self) -> None:
        """Fetch what the module needs, as its lock file says. Repeated, it does nothing.

        Where that was written on another kind of machine, Terraform would add to it, and the folder
        would no longer be what was merged."""
        kept = ("-lockfile=readonly",) if (self.directory / ".terraform.lock.hcl").exists() else ()
        await self._read("init", "-input=false", "-no-color", *kept)

    def modules(self) -> tuple[Path, ...]:
        """Return the folders outside of the module's own from which it takes others, as `prepare`
        has found them; none of those that Terraform has fetched by a version."""
        top = self.directory.resolve()
        data = top / self._environment.get("TF_DATA_DIR", ".terraform")
        try:
            found = json.loads((data / "modules" / "modules.json").read_text())
        except FileNotFoundError:
            return ()
        places = {(top / m["Dir"]).resolve() for m in found["Modules"]}
        own = (top, data.resolve())
        return tuple(sorted(p for p in places if not any(p.is_relative_to(o) for o in own)))

    async def plan(
        self, *words: str, image: Mapping[str, Mapping[str, str]] | None = None
    ) -> TerraformPlan:
        """Plan and keep the plan for `apply`; `image`: what single machines are made from. Waits
        while somebody else applies."""
        self._kept.mkdir(parents=True, exist_ok=True, mode=0o700)
        given = () if image is None else (f"-var={IMAGE}={json.dumps(image)}",)
        self.discard()
        file = self._new_file()
        await self._read(
            "plan", "-input=false", "-no-color", f"-lock-timeout={LOCK_SECONDS}s",
            f"-out={file}", *self._files, *given, *words,
        )  # fmt: skip
        file.chmod(0o600)  # it holds the state, with its secrets
        try:
            return read(await self._read("show", "-json", str(file)))
        except ValueError as error:
            raise StepFailed(str(error)) from error

    def discard(self) -> None:
        """Throw the plan away that was made last: it holds the state, with its secrets."""
        if self._saved is not None:
            handle, file = self._saved
            file.unlink(missing_ok=True)
            os.close(handle)
            self._saved = None

    def _new_file(self) -> Path:
        """Return a file for one plan that no other pawl writes to: `pawl terraform check` beside a
        run would have its own plan applied. It is locked while this process lives; those that are
        not were left by one that was killed, and are deleted."""
        for left in self._kept.glob(f"{SAVED}*"):
            with contextlib.suppress(FileNotFoundError, BlockingIOError), left.open("rb") as file:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                left.unlink()
        handle, name = tempfile.mkstemp(dir=self._kept, prefix=SAVED)
        fcntl.flock(handle, fcntl.LOCK_EX)
        self._saved = handle, Path(name)
        return self._plan

    async def apply(self, machine: str = "") -> None:
        """Apply exactly the plan that was made last. Once begun, it goes on to its end whatever
        becomes of this process; `making` tells the `machine` meanwhile."""
        with await self._own() as log:
            log.truncate(0)
            if machine:  # else the mark of one that was cut off stays
                self._machine.write_text(machine)
            process, started = self._begin(log), time.monotonic()
            saved, self._saved = self._saved, None  # Terraform's own now, also if pawl ends first
        code = await anyio.to_thread.run_sync(process.wait, abandon_on_cancel=True)
        log_exit([*self._words, "apply"], code, started)
        self._saved = saved
        self.discard()
        if code:
            raise StepFailed(self._complaint("apply", self._log.read_text(errors="replace")))
        if machine:
            self._machine.unlink()

    def _begin(self, log: IO[str]) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            [*self._words, "apply", "-input=false", "-no-color",
             f"-lock-timeout={LOCK_SECONDS}s", str(self._plan)],
            env=self._environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            start_new_session=True,
        )  # fmt: skip

    def making(self) -> str | None:
        """Return the machine of an apply whose good end no pawl has seen yet: it runs still, or was
        cut off, or has failed. None where there is none."""
        return self._machine.read_text() if self._machine.exists() else None

    async def settled(self) -> None:
        """Wait until no apply of pawl's runs any more, also none of a pawl that is gone."""
        (await self._own()).close()

    @property
    def _plan(self) -> Path:
        if self._saved is None:
            raise StepFailed("there is no plan of Terraform to apply: it was thrown away")
        return self._saved[1]

    @property
    def _log(self) -> Path:
        return self._kept / "apply.log"

    @property
    def _machine(self) -> Path:
        return self._kept / "machine"

    def _open(self) -> IO[str]:
        self._kept.mkdir(parents=True, exist_ok=True, mode=0o700)
        return open(os.open(self._log, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600), "a+")

    async def _own(self) -> IO[str]:
        """Return the log, locked. The lock belongs to the open file, so it lasts until the last
        process that was given it has ended."""
        log = self._open()
        while True:
            try:
                fcntl.flock(log, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return log
            except BlockingIOError:
                await anyio.sleep(0.1)

    async def _read(self, *words: str) -> str:
        """Return what a command says that changes nothing."""
        started = time.monotonic()
        try:
            process = await anyio.open_process(
                [*self._words, *words], env=self._environment, stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True,
            )  # fmt: skip
        except OSError as error:
            raise Unreachable(
                f"{self._words[0]} cannot be started ({error.strerror}): install it, or name it "
                "in machines.terraform.command"
            ) from error
        said: dict[str, bytes] = {}

        async def drain(name: str, stream: Any) -> None:
            said[name] = b"".join([chunk async for chunk in stream])

        try:
            async with anyio.create_task_group() as group:
                group.start_soon(drain, "out", process.stdout)
                group.start_soon(drain, "error", process.stderr)
            await process.wait()
        except BaseException:  # on SIGINT it lets the state's lock go
            await end_group(process, signal.SIGINT, self._grace)
            raise
        finally:
            log_exit([*self._words, *words], process.returncode, started)
        if process.returncode:
            text = said["error"] or said["out"]
            raise StepFailed(self._complaint(words[0], text.decode(errors="replace")))
        return said["out"].decode(errors="replace")

    def _complaint(self, verb: str, text: str) -> str:
        plain = " ".join(_STEERS.sub("", text).split())
        _, found, told = plain.partition("Error: ")
        return f"{self.name} {verb}: {PASSWORD.sub('…', told if found else plain)[:TOLD]}"
