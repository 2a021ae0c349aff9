"""The simulated Kubernetes API client of one pawl process."""

from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence

import anyio
from msgspec.structs import replace

from pawl.core.model.conditions import HOLDS
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import KubeadmState, Taint
from pawl.core.model.facts.destinations import Destinations
from pawl.core.model.facts.flags import with_defaults
from pawl.core.model.facts.lease_identity import host_of
from pawl.core.model.facts.workloads import ForcedRestart
from pawl.core.model.kube import external_traffic
from pawl.core.model.version import Version
from pawl.core.ports.kube import EvictionResult, PodCheck, ReplicaStatus
from pawl.core.ports.pod import Pod
from pawl.core.ports.watch import (
    Deleted,
    Listed,
    Upserted,
    WatchedBudget,
    WatchedNode,
    WatchedObject,
    WatchedVolume,
    WatchEvent,
    WatchKind,
    WatchLost,
)
from pawl.simulator import addresses
from pawl.simulator.kubernetes.objects import SimNode, SimPod
from pawl.simulator.kubernetes.pods import POD_START
from pawl.simulator.kubernetes.services import application_objects
from pawl.simulator.process import SimPort
from pawl.simulator.tracking import LogReader
from pawl.simulator.world import World

WATCH_DELAY_SECONDS = 0.05
"""The longest delay until a watch reports a change."""
RESYNC_SECONDS = 1.0
"""Seconds between rechecks of a simulated cluster that has not changed. They are needed because a
node can become NotReady through a timeout alone."""
EARLY_DELAY_SECONDS, EARLY_RESYNC_SECONDS = 1.0, 10.0
"""The same intervals before the first drain. They are longer, which keeps long soaks cheap."""


class SimKube(SimPort):
    async def pods_on(self, node: str) -> tuple[Pod, ...]:
        world = await self._call_api()
        world.settle()
        return tuple(_pod(p, world) for p in world.pods.index().by_node[node].values())

    async def restart(self, workload: str, at: str) -> str | None:
        world = await self._call_api()
        for d in world.pods.deployments:
            if d.key == workload:
                if d.restart_denial:
                    return d.restart_denial
                d.revision += 1
                world.changed("restart", f"{d.name} {d.revision}")
                world.trigger("after", "restart", d.name)
        return None

    async def restart_denial(self, workload: str) -> str | None:
        deployments = (await self._call_api()).pods.deployments
        return next((d.restart_denial for d in deployments if d.key == workload), None)

    async def forced_restarts(self) -> list[ForcedRestart]:
        pods = (await self._call_api()).pods
        denial = "failed calling webhook" if pods.rejects_pods and pods.rejects_pods() else ""
        return [
            ForcedRestart(workload=d.key, pods=d.replicas, replicas=d.replicas, denial=denial)
            for d in pods.deployments
            if d.kind == "StatefulSet" and d.replicas and d.has_new_revision
        ]

    async def latest_warning(self, pod: Pod) -> str:
        pods = (await self._call_api()).pods
        if pod.terminating and pod.name in pods.frozen:
            return "FailedKillPod: the runtime cannot signal the container"
        waiting = next((p.waiting for p in pods.pods.values() if p.uid == pod.uid), "")
        return f"Failed: Error: {waiting}" if waiting else ""

    async def lease_holders(self) -> list[str]:
        pods = (await self._call_api()).pods
        leaders = (p for d in pods.deployments if d.elects_leader for p in pods.pods_of(d)[:1])
        return [f"{p.name}_{p.uid}" for p in leaders]

    async def replica_status(self, workload: str) -> ReplicaStatus:
        return (await self._call_api()).pods.replica_status(workload)

    async def write_record(self, name: str, data: dict[str, str]) -> None:
        world = await self._call_api()
        world.admit("configmaps")
        world.records.setdefault(name, {}).update(data)

    async def read_record(self, name: str) -> dict[str, str]:
        return (await self._call_api()).records.get(name, {})

    async def destinations(self, names: Collection[str], *, has_api: bool) -> Destinations:
        config = await self.kubeadm_config() if has_api else None
        return addresses.destinations(self._process.world, names, config)

    async def kubeadm_config(self) -> str:
        world = await self._call_api()
        pairs = (flag.removeprefix("--").split("=", 1) for flag in world.kubeadm_flags)
        arguments = ", ".join(f"{{name: {name}, value: {value}}}" for name, value in pairs)
        return (
            f"kind: ClusterConfiguration\nkubernetesVersion: v{world.kubeadm_config}\n"
            f"apiServer: {{extraArgs: [{arguments}]}}\n{world.kubeadm_sections}"
        )

    async def kubeadm_state(self) -> KubeadmState:
        return (await self._call_api()).observe_kubeadm()

    async def set_etcd_tag(self, tag: str, *, is_recorded: bool) -> None:
        world = await self._call_api()
        world.admit("configmaps")
        world.kubeadm_settings = replace(
            world.kubeadm_settings, etcd_tag=tag, is_etcd_tag_recorded=is_recorded
        )

    async def add_kubeadm_flags(self, flags: Sequence[str]) -> None:
        world = await self._call_api()
        world.kubeadm_flags = with_defaults(world.kubeadm_flags, flags)

    async def set_kubeadm_version(self, version: str, *, lower: bool = False) -> None:
        world = await self._call_api()
        world.kubeadm_config = (min if lower else max)(
            world.kubeadm_config or version, version, key=Version.parse
        )

    async def bind_cluster_admins(self) -> None:
        (await self._call_api()).configured.add("kubeadm:cluster-admins")

    async def cordon(self, node: str, owner: str) -> bool:
        world = await self._call_api()
        found = world.nodes[node]
        if found.unschedulable:
            return found.cordoned_by == owner
        found.unschedulable, found.cordoned_by = True, owner
        found.scale_down_disabled = True
        world.changed("cordon", node)
        world.trigger("after", "cordon", node)
        return True

    async def uncordon(self, node: str, owner: str) -> None:
        world = await self._call_api()
        found = world.nodes.get(node)
        if found is not None and found.cordoned_by == owner:
            found.unschedulable, found.cordoned_by = False, ""
            found.scale_down_disabled = False
            world.changed("uncordon", node)

    async def set_scale_down(self, node: str, *, disabled: bool) -> None:
        world = await self._call_api()
        if found := world.nodes.get(node):
            found.scale_down_disabled = disabled
            world.changed("disable-scale-down" if disabled else "restore-scale-down", node)

    async def set_load_balancer_exclusion(self, node: str, *, excluded: bool) -> None:
        world = await self._call_api()
        if (found := world.nodes.get(node)) and found.load_balancer_exclusion != "other":
            found.load_balancer_exclusion = "pawl" if excluded else ""
            world.changed("exclude" if excluded else "include", node)

    async def check_pod(
        self, pod: str, node: str, seconds: float, on_poll: Callable[[], None]
    ) -> PodCheck:
        pods = (await self._call_api()).pods
        await self._process.spend(POD_START)
        return PodCheck(pods.pod_checks.get(node, HOLDS))

    async def delete_pod_copies(self) -> None:
        await self._call_api()

    async def taint(self, node: str, taint: Taint) -> None:
        world = await self._call_api()
        found = world.nodes[node]
        if taint not in found.taints:
            found.taints = [*found.taints, taint]
            world.changed("taint", f"{node}/{taint.key}")

    async def untaint(self, node: str, taint: Taint) -> None:
        world = await self._call_api()
        found = world.nodes[node]
        if taint in found.taints:
            found.taints = [t for t in found.taints if t != taint]
            world.changed("untaint", f"{node}/{taint.key}")

    async def evict(self, pod: Pod) -> EvictionResult:
        world = await self._call_api()
        target = f"{pod.namespace}/{pod.name}"
        world.trigger("before", "evict", target)
        before = world.pods.pods.get(pod.uid)
        fresh = before is not None and before.ends_at is None
        result = world.pods.evict(pod.uid)
        if result.ok and fresh:
            world.changed("evict", pod.uid)
            world.trigger("after", "evict", target)
        return result

    async def eviction_denial(self, pod: str) -> str | None:
        return (await self._call_api()).pods.denied_evictions.get(pod.partition("/")[0])

    async def watch(
        self,
        on_change: Callable[[WatchEvent], None],
        first_drain: Callable[[], Awaitable[object]] | None = None,
    ) -> None:
        """Report changes to the simulated cluster as watch events, and relist all objects after an
        API outage."""
        if first_drain is not None:
            async with anyio.create_task_group() as group:
                group.start_soon(self._watch, on_change, EARLY_DELAY_SECONDS, EARLY_RESYNC_SECONDS)
                await first_drain()
                group.cancel_scope.cancel()
        await self._watch(on_change, WATCH_DELAY_SECONDS, RESYNC_SECONDS)

    async def _watch(
        self, on_change: Callable[[WatchEvent], None], delay: float, resync: float
    ) -> None:
        """Report the changes in batches, at multiples of `delay` seconds."""
        world = self._process.world
        watch = _Watch(world)
        is_disconnected = False
        settled, checked_at = -1, 0.0
        while True:
            idle_since = world.now
            if world.settled == settled:
                # The half interval keeps a rounding error from postponing the resync.
                await world.wait_for_change(checked_at + resync - delay / 2 - idle_since)
            remaining = delay - (world.now - idle_since) % delay
            await self._process.spend(WATCH_DELAY_SECONDS if settled < 0 else remaining)
            is_resync = world.now >= checked_at + resync
            if world.settled == settled and not is_resync:
                continue
            settled, checked_at = world.settled, world.now if is_resync else checked_at
            try:
                world.api()
                if "watches" in world.silent:
                    raise Unreachable("the API refuses watches.")
            except Unreachable as lost:
                if not is_disconnected:
                    on_change(WatchLost(what="pods", why=str(lost)))
                watch, is_disconnected = _Watch(world), True
                continue
            is_disconnected = False
            with world.instant():
                events = list(watch.events(is_resync=is_resync))
            for event in events:
                on_change(event)

    async def cpu_utilization(self, namespace: str) -> dict[str, float]:
        return dict((await self._call_api()).pods.loads)

    async def delete_node(self, node: str) -> None:
        world = await self._call_api()
        if world.nodes.pop(node, None) is not None:
            world.changed("delete-node", node)

    async def volumes_attached(self, node: str) -> int:
        world = await self._call_api()
        found = world.nodes.get(node)
        return found.volumes if found else 0


def _pod(p: SimPod, world: World) -> Pod:
    return Pod(
        namespace=p.namespace,
        name=p.name,
        uid=p.uid,
        node=p.node,
        owner=p.owner,
        ready=p.ready_at <= world.now,
        ready_since=p.ready_at if p.ready_at <= world.now else None,
        pending=p.ready_at > world.now and not p.running,
        terminating=p.ends_at is not None,
        priority=p.priority,
        workload=world.pods.workload_of(p),
        primary=p.primary,
        kept=p.kept,
        tolerates_cordon=p.tolerant,
        cpu=p.cpu,
        runs_to_completion=p.runs_to_completion or p.owner.startswith("Job/"),
        crashing=p.waiting == "CrashLoopBackOff",
    )


def _node(node: SimNode, world: World) -> WatchedNode:
    return WatchedNode(
        name=node.name,
        ready=world.pods.ready(node),
        unschedulable=node.unschedulable,
        deleting=any(t.key == markers.DELETION_TAINT.key for t in node.taints),
        exclusion=external_traffic.exclusion_of(node.exclusion_label, node.taints),
        cpu=node.cpu,
        memory=1 << 40,
        pods=110,
    )


class _Watch:
    """Converts the changes of the simulated cluster to the events of one watch connection."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._known: dict[WatchKind, dict[str, WatchedObject]] = {}
        self._pod_log, self._node_log = LogReader(world.pods.pods.log), LogReader(world.nodes.log)
        self._pods: dict[str, Pod] = {}

    def events(self, *, is_resync: bool) -> Iterator[WatchEvent]:
        """Yield the events since the last call. A resync also checks the unchanged nodes."""
        world, pods = self._world, self._world.pods
        serving = pods.index().serving
        uids, names = self._pod_log.changed_keys(), self._node_log.changed_keys()
        for uid in uids:
            if uid in pods.pods:
                self._pods[uid] = _pod(pods.pods[uid], world)
            else:
                self._pods.pop(uid, None)
        for what, items in application_objects(world, self._pods.values()).items():
            yield from self._compare(what, items)
        if is_resync:
            names = [*world.nodes, *names]
        nodes = {name: _node(world.nodes[name], world) for name in names if name in world.nodes}
        yield from self._compare("nodes", nodes, names)
        budgets = {
            d.key: WatchedBudget(
                namespace=d.namespace,
                name=f"{d.name}-budget",
                allowed=max(0, len(serving[d.namespace, d.owner]) - d.minimum),
            )
            for d in pods.deployments
            if d.minimum is not None
        }
        yield from self._compare("budgets", budgets)
        volumes = {
            f"{n.name}-{i}": WatchedVolume(name=f"{n.name}-{i}", node=n.name)
            for n in world.nodes.values()
            if n.volumes
            for i in range(n.volumes)
        }
        yield from self._compare("volumes", volumes)
        yield from self._compare("pods", self._pods, uids)

    def _compare(
        self, what: WatchKind, items: Mapping[str, WatchedObject], keys: Sequence[str] | None = None
    ) -> Iterator[WatchEvent]:
        """Yield the events for the objects with these keys, by default for all objects."""
        known = self._known.get(what)
        if known is None:
            self._known[what] = dict(items)
            yield Listed(what=what, items=tuple(items.values()))
            return
        if keys is None:
            keys = [] if known == items else [*known, *items]
        for key in keys:
            if key in known and key not in items:
                yield Deleted(what=what, item=known.pop(key))
        for key in keys:
            if key in items and known.get(key) != items[key]:
                known[key] = items[key]
                yield Upserted(what=what, item=items[key])


class SimLeaderLeases(SimPort):
    async def holder(self, component: str) -> str | None:
        world = await self._call_api()
        return world.leases.holder(component)

    async def free(self, component: str, holder: str) -> bool:
        world = await self._call_api()
        freed = world.leases.free(component, holder)
        if freed:
            world.changed("free-lease", f"{component} of {host_of(holder)}")
        return freed
