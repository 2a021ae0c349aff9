"""A simulated metrics server that reports latency, errors and CPU usage for one pod per node.

A test can make the metrics worse on upgraded nodes. Noise depends only on the pod and the time, so
results are reproducible. Set `down` to make the server unreachable, `empty` to return no series,
and `takes` to delay range queries.
"""

import math
import random
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import lru_cache, partial

import anyio

from pawl.core.model.errors import Unreachable
from pawl.core.verify.analysis.series import Series
from pawl.simulator.world import World

LATENCY = 0.1


@dataclass(frozen=True)
class _PodLifetime:
    """A pod's node, its start and end times, and whether the node's kubelet is upgraded."""

    node: str
    since: float
    new: bool
    until: float = math.inf


@lru_cache(maxsize=1 << 16)
def _noise(pod: str, second: int) -> float:
    return random.Random(f"{pod}/{second}").gauss(0, 0.04)


class SimMetrics:
    def __init__(self, world: World, old: str) -> None:
        self.world = world
        self.old = old
        """The kubelet version before the upgrade."""
        self.latency_on_new = 1.0
        """Factor by which latency is multiplied on upgraded nodes."""
        self.worse = ""
        """Name prefix of the upgraded nodes that have the higher latency. Empty matches all
        nodes."""
        self.since = 1.0
        """The time at which the original pods started and their metrics begin."""
        self.down = False
        self.back_at = 0.0
        """The server is unreachable until this time."""
        self.empty = False
        self.takes = 0.0
        """Duration of a range query, in seconds."""
        self.queries = 0
        self.oldest_sample = 0.0
        """The server has lost its data from before this time."""
        self.api_errors: Callable[[float], float | None] = lambda at: None
        """Returns the error ratio of the API servers at a Unix time."""
        self.restarts: Callable[[str, float], float] | None = None
        """Returns the recent restarts of a node's pod at a Unix time. If this is set, the pods
        outlast a kubelet upgrade, as those of a real DaemonSet do."""
        self._ran: dict[str, _PodLifetime] = {}

    def _pods(self) -> dict[str, _PodLifetime]:
        """Return all past and current pods by name. Upgrading a kubelet replaces its node's pod."""
        now = self.world.now
        current = {
            f"web-{n.name}-{self.old if self.restarts else n.kubelet}": n
            for n in self.world.nodes.values()
        }
        for name in self._ran.keys() - current.keys():
            if self._ran[name].until == math.inf:
                self._ran[name] = replace(self._ran[name], until=now)
        for name, node in current.items():
            if name not in self._ran:
                new = node.kubelet != self.old
                self._ran[name] = _PodLifetime(
                    node=node.name, since=now if new else self.since, new=new
                )
        return self._ran

    def _running_pods(self) -> dict[str, _PodLifetime]:
        return {name: ran for name, ran in self._pods().items() if ran.until == math.inf}

    def _value(self, query: str, pod: str, ran: _PodLifetime, at: float) -> float | None:
        if "duration_seconds_sum" in query:
            slow = ran.new and ran.node.startswith(self.worse)
            return LATENCY * (self.latency_on_new if slow else 1.0) * (1 + _noise(pod, round(at)))
        if "container_cpu_usage" in query:
            return 0.5 * (1 + _noise(pod, round(at)))
        if "kube_pod_status_ready" in query:
            return 0.0
        if "restarts_total" in query and self.restarts:
            return self.restarts(ran.node, at)
        return None

    async def range(self, query: str, start: float, end: float, step: float) -> tuple[Series, ...]:
        self.queries += 1
        if self.takes:
            await anyio.sleep(self.takes)
        self._raise_if_down()
        if self.empty:
            return ()
        start = max(start, self.oldest_sample)
        if "apiserver_request_total" in query:
            return self._sample_series({}, start, end, step, self.api_errors)
        if "histogram_quantile(0.99, sum by (instance, le) (rate(etcd_disk_wal" in query:
            return self._sample_series({"instance": "etcd-1"}, start, end, step, lambda at: 0.01)
        series: list[Series] = []
        for pod, ran in self._pods().items():
            labels = {"namespace": "shop", "pod": pod}
            first, last = max(start, ran.since), min(end, ran.until)
            if query.startswith("kube_pod_info"):
                labels |= {
                    "node": ran.node,
                    "created_by_kind": "DaemonSet",
                    "created_by_name": "web",
                }
                series += self._sample_series(labels, first, last, step, lambda at: 1.0)
                continue
            series += self._sample_series(
                labels, first, last, step, partial(self._value, query, pod, ran)
            )
        return tuple(series)

    def _raise_if_down(self) -> None:
        if self.down or self.world.now < self.back_at:
            raise Unreachable("the metrics server at http://sim cannot be reached: it is down")

    @staticmethod
    def _sample_series(
        labels: dict[str, str],
        start: float,
        end: float,
        step: float,
        value: Callable[[float], float | None],
    ) -> tuple[Series, ...]:
        first = math.ceil(start / step) * step
        at = [first + i * step for i in range(int((end - first) // step) + 1)]
        points = [(t, v) for t in at if (v := value(t)) is not None]
        if not points:
            return ()
        return (
            Series(
                labels=labels, at=tuple(t for t, _ in points), values=tuple(v for _, v in points)
            ),
        )

    async def query(self, query: str, at: float) -> tuple[Series, ...]:
        self._raise_if_down()
        if self.empty or not ("start_time" in query or query.startswith("kube_pod_info")):
            return ()
        owner = {"created_by_kind": "DaemonSet", "created_by_name": "web"}
        return tuple(
            Series(
                labels={"namespace": "shop", "pod": pod, "node": ran.node, **owner},
                at=(at,),
                values=(ran.since,),
            )
            for pod, ran in self._running_pods().items()
        )
