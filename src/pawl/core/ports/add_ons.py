"""The interface for reading and upgrading cluster add-ons."""

from collections.abc import Sequence
from typing import Any, Protocol

from pawl.core.formats.chart_diffs import Diff
from pawl.core.model.facts.charts import ChartPreview, PlannedChart, RevertedEdit
from pawl.core.model.facts.workloads import AddOn, Images
from pawl.core.model.settings.add_ons import AddOnConfig


class AddOns(Protocol):
    async def read(self, workload: str) -> AddOn | None:
        """Return the add-on whose workload is named in the form "NAMESPACE/KIND/NAME", or None if
        it does not exist."""
        ...

    async def set_images(self, workload: str, images: Images) -> None:
        """Set the container images of the workload, which makes its controller replace the pods."""
        ...

    async def proxy_pods(self, max_unavailable: int = 1) -> dict[str, str | None]:
        """Map each node with a Ready kube-proxy pod to the pod's name, or to None if the pod is up
        to date. The result is empty if more pods are unavailable, or if that is unknown."""
        ...

    async def delete_proxy_pods(self, names: list[str]) -> None:
        """Delete kube-proxy pods. Pods whose deletion is refused are left to the rolling update."""
        ...

    async def install(
        self, add_on: AddOnConfig, version: str, *, dry_run: bool = False
    ) -> dict[str, Diff]:
        """Run the add-on's configured install command. Raises `StepFailed` on a nonzero exit
        code. A Helm release keeps the CRDs and volume claims that the chart no longer has.

        Returns the diff of each object that Helm has changed, and nothing for another command.
        """
        ...

    async def reverted_edits(self, add_on: AddOnConfig, version: str) -> list[RevertedEdit]:
        """Make a dry run of a Helm upgrade, and return the edits that it would revert. Raises
        `StepFailed` if the dry run fails."""
        ...

    async def charts(self, add_on: AddOnConfig, since: str) -> list[tuple[str, str]]:
        """Return (application version, chart version) for the stable charts of a Helm add-on, from
        the application version `since` on, oldest chart first. Raises `StepFailed`."""
        ...

    async def chart_metadata(self, add_on: AddOnConfig, version: str) -> dict[str, str]:
        """Return the `version`, `appVersion` and `kubeVersion` fields of a chart version, as far as
        they are set. Raises `StepFailed`."""
        ...

    async def preview(
        self, add_on: AddOnConfig, charts: Sequence[PlannedChart]
    ) -> list[ChartPreview]:
        """Render consecutive upgrades of a Helm release with its values, and change nothing."""
        ...

    async def chart_crds(self, add_on: AddOnConfig, version: str) -> dict[str, dict[str, Any]]:
        """Return the CRDs of a chart version that Helm does not upgrade, by name."""
        ...

    async def apply_crds(
        self, add_on: AddOnConfig, crds: Sequence[dict[str, Any]]
    ) -> dict[str, Diff]:
        """Create or update CRDs, keep all of their API versions, and return their diffs. Raises
        `StepFailed`, for example if a CRD would prune an existing object."""
        ...

    async def is_established(self, crd: str) -> bool:
        """Return whether the API server serves the CRD with this name."""
        ...

    async def unlock(self, add_on: AddOnConfig) -> None:
        """Mark the pending upgrade of a Helm release as failed, after Helm was killed."""
        ...
