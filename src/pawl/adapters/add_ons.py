"""The `AddOns` port: the Kubernetes API, and commands on this machine."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

from pawl.adapters.files import write_atomic
from pawl.adapters.kube.client import KubeClient
from pawl.adapters.kube.objects import WorkloadObject
from pawl.adapters.kube.paths import object_path
from pawl.adapters.kube.rollouts import as_add_on
from pawl.adapters.packs import commands
from pawl.model.errors import StepFailed, Temporary
from pawl.model.facts.cluster import AddOn, Images
from pawl.model.settings.add_ons import AddOnConfig, with_version


class LiveAddOns:
    """`AddOns` of a real cluster. Commands run in `directory`, and reach it by `kubeconfig`.

    What the last one printed is kept in `log`, for its owner alone to read, and goes into no
    message: kubectl and Helm quote the objects that they fail on, Secrets too.
    """

    def __init__(self, client: KubeClient, *, directory: Path, kubeconfig: Path, log: Path) -> None:
        self._client, self._directory, self._log = client, directory, log
        self._environment = {"KUBECONFIG": str(kubeconfig), "HELM_KUBECONTEXT": ""}

    async def read(self, workload: str) -> AddOn | None:
        namespace, kind, name = workload.split("/")
        found = await self._client.find(object_path(namespace, kind, name), WorkloadObject)
        return as_add_on(kind, found) if found else None

    async def set_images(self, workload: str, images: Images) -> None:
        """Patch in the whole list of containers as it was read: a merge patch replaces lists."""
        path, wanted = object_path(*workload.split("/")), dict(images)
        read = await self._client.get(path, dict[str, Any])
        containers = [
            {**c, "image": wanted.get(c["name"], c["image"])}
            for c in read["spec"]["template"]["spec"]["containers"]
        ]
        body = {
            "metadata": {"resourceVersion": read["metadata"]["resourceVersion"]},
            "spec": {"template": {"spec": {"containers": containers}}},
        }
        if not await self._client.done("PATCH", path, body, 409, patch=True):
            raise Temporary(f"{workload} has changed since it was read.", delay=1.0)

    async def install(self, add_on: AddOnConfig, version: str, *, dry_run: bool = False) -> None:
        words = (*with_version(add_on.install, version), *(add_on.dry_run if dry_run else ()))
        ended = await commands.run(words, self._directory, self._environment, add_on.timeout)
        write_atomic(self._log, f"$ {shlex.join(words)}\n{ended.output}\n".encode())
        if ended.code != 0:
            why = ended.trouble or f"it ended with {ended.code}"
            raise StepFailed(
                f"`{shlex.join(words)}` did not succeed: {why}. What it said is in {self._log}."
            )
