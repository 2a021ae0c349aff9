"""Run a Chaos Mesh experiment: create it, wait for the injection, and delete it again.

The lifecycle is defined in controllers/common of github.com/chaos-mesh/chaos-mesh:

- The status has one record per target. pawl reads the records instead of the `AllInjected`
  condition, which some versions also set if the selector matches nothing.
- A finalizer keeps a deleted experiment until every target has recovered. This also holds for
  one-shot actions such as pod-kill, which never report `AllRecovered` before their deletion.
- `spec.duration` counts from the creation of the experiment, not from the injection.
"""

import hashlib
import math
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Literal

import anyio
import msgspec

from pawl.core import user_files
from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.objects import IgnoredResponse
from pawl.core.adapters.kube.paths import segment
from pawl.core.documents.trees import Unparsable, utf8
from pawl.core.documents.values import documents
from pawl.core.model.commands import command
from pawl.core.model.errors import ConfigError, PawlError, Unreachable
from pawl.core.model.kube.api_common import ApiStruct
from pawl.core.model.plural import counted
from pawl.core.model.text import single_line
from pawl.core.verify.analysis.pack import Check, FaultNotRecovered

WAIT_SECONDS = 120.0
"""Timeout for the injection and for the recovery. It allows for an API server restart, or for a
drain that moves the Chaos Mesh controller."""
POLL_SECONDS = 1.0
OWNER_LABEL = "pawl.dev/check"
"""The label of pawl's experiments. Its value is a hash of the pack's and the check's names."""


class _Metadata(ApiStruct, frozen=True, kw_only=True):
    namespace: str = ""
    uid: str = ""
    labels: dict[str, str] = msgspec.field(default_factory=dict)
    annotations: dict[str, str] = msgspec.field(default_factory=dict)


class Manifest(ApiStruct, frozen=True, kw_only=True):
    """The user's definition of an experiment. The API server validates `spec`."""

    api_version: Literal["chaos-mesh.org/v1alpha1"]
    kind: str
    metadata: _Metadata = msgspec.field(default_factory=_Metadata)
    spec: dict[str, Any]


class _Event(ApiStruct, frozen=True, kw_only=True):
    message: str = ""


class _Record(ApiStruct, frozen=True, kw_only=True):
    id: str = ""
    phase: str = ""
    events: tuple[_Event, ...] = ()


class _Progress(ApiStruct, frozen=True, kw_only=True):
    container_records: tuple[_Record, ...] = ()


class _Status(ApiStruct, frozen=True, kw_only=True):
    experiment: _Progress = _Progress()


class _Object(ApiStruct, frozen=True, kw_only=True):
    metadata: _Metadata
    status: _Status = _Status()

    def phase_blocker(self, phase: str) -> str | None:
        """Describe the first target that is not in `phase`, or return None if there is none."""
        for record in self.status.experiment.container_records:
            if record.phase != phase:
                cause = "".join(f": {e.message}" for e in record.events[-1:] if e.message)
                return single_line(f"{record.id} is in phase {record.phase!r}{cause}"[:500])
        return None


def load_manifest(path: Path) -> Manifest:
    """Read a file with one experiment. Raise `ConfigError` if it contains anything else."""
    try:
        found = [each for _, each in documents(utf8(user_files.read_bytes(path)))]
        if len(found) != 1:
            raise ConfigError(str(path), [f"has {len(found)} documents; use one experiment"])
        manifest = msgspec.convert(found[0], Manifest)
    except OSError as error:
        raise ConfigError(str(path), [f"cannot be read: {error.strerror}"]) from error
    except Unparsable as error:
        raise ConfigError(str(path), [f"is not YAML: line {error.line}: {error}"]) from error
    except msgspec.ValidationError as error:
        raise ConfigError(str(path), [f"is not a Chaos Mesh experiment: {error}"]) from error
    if not re.fullmatch(r"[A-Za-z]+Chaos", manifest.kind):
        problem = f"kind {manifest.kind!r} is not supported; use one experiment, such as a PodChaos"
        raise ConfigError(str(path), [problem])
    return manifest


class ChaosMeshExperiment:
    """The experiment of one check in the pack named `pack`.

    Every attempt uses the same object name, so it finds an experiment that a killed process left.
    """

    def __init__(
        self,
        client: KubeClient,
        manifest: Manifest,
        pack: str,
        check: Check,
        wait_seconds: float = WAIT_SECONDS,
    ) -> None:
        self._client, self._manifest, self._check = client, manifest, check
        self._wait_seconds = wait_seconds
        self._owner = hashlib.sha256(repr((pack, check.name)).encode()).hexdigest()[:12]
        self._name = f"pawl-{self._owner}"
        namespace = segment(manifest.metadata.namespace or check.namespace)
        resource = manifest.kind.lower()
        self._collection = f"/apis/{manifest.api_version}/namespaces/{namespace}/{resource}"
        self._path = f"{self._collection}/{self._name}"
        self._title = f"{manifest.kind} {namespace}/{self._name}"
        self._delete_command = command(t"kubectl -n {namespace} delete {resource} {self._name}")
        self._is_created = False
        self._targets = 0

    @asynccontextmanager
    async def inject(self) -> AsyncIterator[str]:
        """Keep the fault active on all targets during the block, and yield its description.

        Raises:
            FaultNotRecovered: The experiment could not be removed afterward.
            PawlError: The fault was not injected, or ended before the block did.
        """
        if reason := await self._wait(self._delete):
            raise PawlError(f"cannot confirm that no earlier {self._title} is active: {reason}")
        try:
            if reason := await self._wait(self._start):
                raise PawlError(
                    f"{self._title} was not injected within {self._wait_seconds:g} s: {reason}"
                )
            yield f"{self._title} on {counted(self._targets, 'target')}"
            if reason := await self._wait(self._require_active):
                raise PawlError(f"cannot confirm that {self._title} was still active: {reason}")
        finally:
            with anyio.CancelScope(shield=True):
                await self._recover()

    async def _wait(self, attempt: Callable[[], Awaitable[str | None]]) -> str | None:
        """Repeat `attempt` until it returns None. After the timeout, return its last reason."""
        deadline = anyio.current_time() + self._wait_seconds
        while True:
            try:
                reason = await attempt()
            except Unreachable as error:
                reason = str(error)
            if reason is None or anyio.current_time() >= deadline:
                return reason
            await anyio.sleep(POLL_SECONDS)

    async def _start(self) -> str | None:
        """Create the experiment once, and return why it is not injected yet, or None."""
        if not self._is_created:
            with anyio.CancelScope(shield=True):  # a canceled request could outlast the cleanup
                await self._create()
            self._is_created = True
        found = await self._client.get(self._path, _Object)
        self._targets = len(found.status.experiment.container_records)
        if not self._targets:
            return "it has no targets. Check its selector, and that Chaos Mesh is running."
        return found.phase_blocker("Injected")

    async def _create(self) -> None:
        check, metadata = self._check, self._manifest.metadata
        # The duration ends the fault only if pawl is killed, so it must outlast the check.
        seconds = self._wait_seconds + max(check.seconds, check.timeout if check.command() else 0)
        body = msgspec.to_builtins(self._manifest) | {
            "metadata": {
                "name": self._name,
                "labels": metadata.labels | {OWNER_LABEL: self._owner},
                "annotations": metadata.annotations,
            },
            "spec": self._manifest.spec | {"duration": f"{math.ceil(seconds)}s"},
        }
        try:
            # The API server would otherwise drop a misspelled selector, which selects more pods.
            await self._client.send("POST", self._collection, body, IgnoredResponse, strict=True)
        except KubeRefused as error:
            if error.code == 404:
                raise PawlError(
                    f"{error}. Check that Chaos Mesh is installed and that the namespace exists."
                ) from error
            if error.code != 409:  # 409: an earlier request succeeded, but its response was lost
                raise

    async def _require_active(self) -> None:
        found = await self._client.find(self._path, _Object)
        if reason := found.phase_blocker("Injected") if found else "it was deleted":
            raise PawlError(f"{self._title} ended before the check did: {reason}")

    async def _delete(self) -> str | None:
        """Delete the experiment, and return why it still exists, or None."""
        if found := await self._client.find(self._path, _Object):
            if found.metadata.labels.get(OWNER_LABEL) != self._owner:
                raise PawlError(f"{self._title} was not created by pawl; rename the check")
            options = {"preconditions": {"uid": found.metadata.uid}}
            await self._client.done("DELETE", self._path, options, 404, 409)
            found = await self._client.find(self._path, _Object)
        if found is None:
            return None
        return found.phase_blocker("Not Injected") or "its finalizer has not been removed"

    async def _recover(self) -> None:
        try:
            reason = await self._wait(self._delete)
        except PawlError as error:
            reason = str(error)
        if reason:
            raise FaultNotRecovered(
                f"the fault of {self._title} may still be active: {reason}. Check that Chaos Mesh "
                f"is running, then run `{self._delete_command}`."
            )
