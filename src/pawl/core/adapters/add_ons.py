"""Reads and upgrades cluster add-ons with the Kubernetes API and local install commands. Implements
the `AddOns` interface."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from pawl.core.adapters.files import write_atomic
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.objects import WorkloadObject
from pawl.core.adapters.kube.paths import object_path
from pawl.core.adapters.kube.rollouts import as_add_on
from pawl.core.adapters.packs import commands
from pawl.core.model.errors import StepFailed, Temporary
from pawl.core.model.facts.workloads import AddOn, Images
from pawl.core.model.redaction import format_command
from pawl.core.model.settings.add_ons import AddOnConfig, with_version


class LiveAddOns:
    """Reads and upgrades the add-ons of a live cluster.

    Install commands run in `directory`, with KUBECONFIG set to `kubeconfig`. The output of the last
    command is written to `log`, which only its owner can read. The output is never included in
    messages, because kubectl and Helm print the objects that they fail on, including Secrets.
    """

    def __init__(self, client: KubeClient, *, directory: Path, kubeconfig: Path, log: Path) -> None:
        self._client, self._directory, self._log = client, directory, log
        self._environment = {"KUBECONFIG": str(kubeconfig), "HELM_KUBECONTEXT": ""}

    async def read(self, workload: str) -> AddOn | None:
        namespace, kind, name = workload.split("/")
        found = await self._client.find(object_path(namespace, kind, name), WorkloadObject)
        return as_add_on(kind, found) if found else None

    async def set_images(self, workload: str, images: Images) -> None:
        """Set the container images of a workload.

        The patch contains the complete container list, because a merge patch replaces lists.
        """
        path, image_by_container = object_path(*workload.split("/")), dict(images)
        current = await self._client.get(path, dict[str, Any])
        containers = [
            {**c, "image": image_by_container.get(c["name"], c["image"])}
            for c in current["spec"]["template"]["spec"]["containers"]
        ]
        body = {
            "metadata": {"resourceVersion": current["metadata"]["resourceVersion"]},
            "spec": {"template": {"spec": {"containers": containers}}},
        }
        if not await self._client.done("PATCH", path, body, 409, patch=True):
            raise Temporary(f"{workload} has changed since it was read.", delay=1.0)

    async def install(self, add_on: AddOnConfig, version: str, *, dry_run: bool = False) -> None:
        argv = (*with_version(add_on.install, version), *(add_on.dry_run if dry_run else ()))
        result = await commands.run(argv, self._directory, self._environment, add_on.timeout)
        write_atomic(self._log, f"$ {format_command(argv)}\n{result.output}\n".encode())
        if result.code != 0:
            reason = result.error or f"it exited with status {result.code}"
            raise StepFailed(
                f"`{format_command(argv)}` failed: {reason}. Its output is in {self._log}."
            )
