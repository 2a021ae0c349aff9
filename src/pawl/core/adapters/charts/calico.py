"""Reads the CRDs that Calico ships in a separate chart since 3.32.

They must be applied before the operator's chart (projectcalico/calico v3.32.1,
charts/tigera-operator/README.md, "All other upgrades").
"""

import dataclasses

from msgspec.structs import replace

from pawl.core.adapters.charts import cluster
from pawl.core.adapters.charts.helm_cli import HelmCli
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.formats import crds
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.charts import PlannedChart
from pawl.core.model.version import Minor, minor_of

SEPARATE_SINCE = Minor(3, 32)


async def separate_crds(
    client: KubeClient, helm: HelmCli, planned: PlannedChart
) -> dict[str, crds.Crd]:
    """Return the CRDs for a version of the chart tigera-operator by name. The result is empty for
    other charts, and if the CRDs are a Helm release of their own. Raises `StepFailed`."""
    repository, _, name = helm.add_on.chart.rpartition("/")
    line = minor_of(planned.version)
    if name != "tigera-operator" or line is None or line < SEPARATE_SINCE:
        return {}
    installed = await cluster.find_crd(client, "installations.operator.tigera.io")
    if installed and crds.helm_release(installed):
        return {}  # That release could not adopt a CRD that pawl creates.
    # The operator's chart uses the same test for the API group in which Calico stores its objects.
    is_native = await cluster.find_crd(client, "felixconfigurations.projectcalico.org")
    chart = f"{repository}/{'projectcalico.org.v3' if is_native else 'crd.projectcalico.org.v1'}"
    other = dataclasses.replace(helm, add_on=replace(helm.add_on, chart=chart), values={})
    try:
        rendered = await other.render(await other.pull(planned.version), planned.kubernetes, ())
    except StepFailed as error:
        raise StepFailed(
            f"its CRDs are in the chart {chart}, which the repository must also have in this "
            f"version ({error})"
        ) from error
    return {o["metadata"]["name"]: o for o in rendered.objects if o["kind"] == crds.KIND}
