"""Reads the cluster state with only a kubeconfig, without SSH or etcd access."""

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.objects import VersionInfo
from pawl.core.adapters.kube.reader import KubeReader
from pawl.core.model.facts.cluster import ApiServer, ClusterState
from pawl.core.model.version import parse_reported_version
from pawl.core.ports.clock import Clock


async def state_of(client: KubeClient, cluster: str, clock: Clock) -> ClusterState:
    """Return the cluster state that is available from the Kubernetes API.

    The state includes only the API server that responds at the cluster endpoint. Raises
    `Unreachable` if the API does not respond.
    """
    at = clock.now()
    server = await _endpoint_api_server(client)
    facts = await KubeReader(client).read(())
    return ClusterState(
        cluster=cluster,
        taken_at=at,
        api_servers=(server,),
        nodes=facts.nodes,
        budgets=facts.budgets,
        workloads=facts.workloads,
        unread=facts.unread,
    )


async def _endpoint_api_server(client: KubeClient) -> ApiServer:
    version = parse_reported_version((await client.get("/version", VersionInfo)).git_version)
    return ApiServer(host="at the endpoint", url="", version=version, ready=True)
