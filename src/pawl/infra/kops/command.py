"""Run the `kops` command for one cluster."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import anyio
import msgspec

from pawl.core.adapters.files import remove_tree, write_atomic
from pawl.core.model.errors import StepFailed
from pawl.core.model.json_input import decode_json
from pawl.core.model.redaction import redact
from pawl.core.model.settings.kops import KopsConfig
from pawl.core.model.text import single_line
from pawl.infra.kops.changes import Change, parse_changes
from pawl.infra.kops.spec import Cluster, Spec
from pawl.infra.processes import LOCAL, Processes

MAX_REASON_LENGTH = 300


class Kops:
    """Runs kOps, and stores its output in `work_dir`. Every failure raises `StepFailed`.

    kOps has one version for the whole cluster, and can neither preview nor apply another one. Each
    update therefore reads a private copy of the spec, in which only the version differs.
    """

    def __init__(
        self,
        config: KopsConfig,
        work_dir: Path,
        environment: Mapping[str, str],
        timeout: float,
        processes: Processes = LOCAL,
    ) -> None:
        self._config, self._work_dir = config, work_dir
        self._environment, self._timeout = environment, timeout
        self._capture, self._runner = processes.capture, processes.runner(work_dir / "update.log")

    async def spec(self) -> Spec:
        """Return the cluster's desired state."""
        output = await self._read(["get", "all", *self._config.options, "--output=json"])
        with self._parsing("kops get all"):
            return Spec(output)

    async def applied_etcd_versions(self) -> dict[str, str]:
        """Return the version that the last update set for each etcd cluster, by name."""
        arguments = ["get", "cluster", *self._config.options, "--full", "--output=json"]
        output = await self._read(arguments)
        with self._parsing("kops get cluster --full"):
            cluster = decode_json(output[output.index("{") :], Cluster)  # A comment precedes it.
        return {etcd.name: etcd.version for etcd in cluster.spec.etcd_clusters}

    async def preview(self, spec: Spec, version: str, groups: Collection[str]) -> list[Change]:
        """Return what an update of these instance groups to a Kubernetes version would change."""
        self._work_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
        with TemporaryDirectory(dir=self._work_dir) as store:
            output = await self._read(self._prepare_update(Path(store), spec, version, groups))
        with self._parsing("kops update cluster"):
            return parse_changes(output)

    async def update(
        self, spec: Spec, version: str, groups: Collection[str], kept: Collection[str]
    ) -> None:
        """Apply the changes of `preview`, except those to resources of the kinds in `kept`."""
        store = self._work_dir / "store"  # It must outlive pawl, like the command.
        remove_tree(store)
        store.mkdir(mode=0o700)
        overrides = ",".join(f"{kind}=ExistsAndWarnIfChanges" for kind in sorted(kept))
        arguments = self._prepare_update(store, spec, version, groups)
        await self._change([*arguments, f"--lifecycle-overrides={overrides}", "--yes"])
        remove_tree(store)

    async def set_version(self, version: str) -> None:
        """Set the Kubernetes version in the cluster's own spec, which changes no resource."""
        setting = f"--set=spec.kubernetesVersion={version}"
        await self._change(["edit", "cluster", *self._config.options, setting])

    async def wait(self) -> None:
        """Wait for a change that is still running, such as one that a killed process started."""
        with self._running("kops update cluster"), anyio.fail_after(self._timeout):
            await self._runner.wait()

    def _prepare_update(
        self, store: Path, spec: Spec, version: str, groups: Collection[str]
    ) -> list[str]:
        """Write the copy of the spec to `store`, and return the arguments that preview it."""
        for name, text in spec.store_files(version).items():
            (store / name).parent.mkdir(parents=True, exist_ok=True)
            (store / name).write_text(text)
        return [
            *("update", "cluster", f"--name={spec.name}", f"--state=file://{store.resolve()}"),
            f"--instance-group={','.join(sorted(groups))}",
            "--create-kube-config=false",
            # kOps would silently give workers the control plane's version. pawl checks the skew.
            "--ignore-kubelet-version-skew",
        ]

    async def _read(self, arguments: Sequence[str]) -> str:
        command = " ".join(("kops", *arguments[:2]))
        with self._running(command), anyio.fail_after(self._timeout):
            result = await self._capture(["kops", *arguments], self._environment)
        if result.returncode:
            log = self._work_dir / "read.log"
            log.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            write_atomic(log, (result.stdout + result.stderr).encode())
            raise _failure(command, result.stderr, log)
        return result.stdout

    async def _change(self, arguments: Sequence[str]) -> None:
        command, log = " ".join(("kops", *arguments[:2])), self._runner.log
        with self._running(command):
            code = await self._runner.run(
                ["kops", *arguments], self._environment, timeout=self._timeout
            )
        if code:
            raise _failure(command, log.read_text("utf-8", "replace"), log)

    @contextmanager
    def _running(self, command: str) -> Iterator[None]:
        try:
            yield
        except TimeoutError as error:
            raise StepFailed(
                f"`{command}` did not finish within {self._timeout:g} s. If it needs longer, "
                "increase the group's `timeout`."
            ) from error
        except OSError as error:
            raise StepFailed(
                f"pawl cannot start kops ({error.strerror}). Install it in a directory of PATH."
            ) from error

    @contextmanager
    def _parsing(self, command: str) -> Iterator[None]:
        try:
            yield
        except (ValueError, msgspec.MsgspecError) as error:
            raise StepFailed(
                f"pawl cannot read the output of `{command}`: {error}. Use kOps 1.31 or later, or "
                "replace the group's `kops` setting with a `publish` command."
            ) from error


def _failure(command: str, output: str, log: Path) -> StepFailed:
    """Return the error of a failed command. Its other output can contain secrets."""
    reasons = [line for line in output.split("\n") if line.startswith("Error: ")]
    reason = reasons[-1].removeprefix("Error: ") if reasons else "no reason given"
    reason = single_line(redact(reason))[:MAX_REASON_LENGTH].rstrip(".")
    return StepFailed(f"`{command}` failed: {reason}. Its output is in {log}.")
