"""Read the chart name, versions and kubeVersion of each Helm release, but never its values."""

from pawl.check.adapters.scan.helm import read_revisions
from pawl.check.inventory.facts import Release
from pawl.check.scan.facts import UnavailableSource
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.helm import chart_of
from pawl.core.model.facts.cluster import Unread


async def read(client: KubeClient) -> tuple[tuple[Release, ...], tuple[Unread, ...]]:
    """Return the latest revision of every Helm release, and the sources that could not be read."""
    found: dict[str, Release] = {}
    unread: list[Unread] = []
    async for result in read_revisions(client, chart_of):
        if isinstance(result, UnavailableSource):
            unread.append(Unread(source=result.where, why=result.why))
        elif isinstance(result, tuple):
            revision, chart = result
            release = Release(
                namespace=revision.namespace,
                name=revision.release,
                chart=chart.name,
                version=chart.version,
                app_version=chart.app_version,
                kube_version=chart.kube_version,
                crds=chart.crds,
            )
            found[release.key] = release
    return tuple(found.values()), tuple(unread)
