"""Read the live state of every cluster component."""

from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.model.facts.cluster import ClusterState


async def status(cluster: ClusterPorts) -> ClusterState:
    """Query every component directly and return the current cluster state.

    Sources that could not be read are listed in the state's `unread`, and `complete` is then False.
    """
    return await cluster.observer.observe()
