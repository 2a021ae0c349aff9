"""Asks the kubelets how much data the emptyDir volumes of their pods contain."""

from collections.abc import Collection

from msgspec.structs import replace

from pawl.core.drain.planning.pod_data import pods_with_empty_dirs
from pawl.core.engine.concurrent import gather
from pawl.core.model.errors import PawlError
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.text import single_line
from pawl.core.ports.workloads import WorkloadReader

MAX_CONCURRENT_READS = 12


async def with_empty_dir_sizes(
    reader: WorkloadReader, facts: Workloads, nodes: Collection[str]
) -> Workloads:
    """Set `empty_dir_bytes` and `statistics_errors` for the Ready ones among `nodes`."""
    sizes: dict[str, int] = {}
    errors: dict[str, str] = {}

    async def read(node: str) -> None:
        try:
            sizes.update(await reader.read_empty_dirs(node))
        except PawlError as error:
            errors[node] = single_line(str(error)).rstrip(".")

    ready = {node.name for node in facts.nodes if node.ready}.intersection(nodes)
    needed = sorted({pod.node for pod in pods_with_empty_dirs(facts, ready)})
    await gather(read, needed, MAX_CONCURRENT_READS)
    return replace(facts, empty_dir_bytes=sizes, statistics_errors=errors)
