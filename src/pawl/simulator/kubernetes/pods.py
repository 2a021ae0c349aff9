"""Simulated nodes and pods: scheduling, eviction with PDBs, and kubelet status reports."""

import heapq
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import islice

from pawl.core.model.conditions import Verdict
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.kube.facts import AdmissionWebhook, PodShape
from pawl.core.model.kube.owners import is_custom
from pawl.core.model.kube.storage import StorageItem
from pawl.core.ports.kube import EvictionResult, ReplicaStatus
from pawl.simulator.kubernetes.objects import SimNode, SimPod
from pawl.simulator.kubernetes.pod_index import Owner, PodIndex
from pawl.simulator.machine import SimHost
from pawl.simulator.surroundings import Surroundings
from pawl.simulator.tracking import Table
from pawl.simulator.virtual import count_from

NODE_GRACE_SECONDS = 40.0
"""The node monitor grace period, after which a node without status reports becomes NotReady."""
TEMPLATE = "5d9c7b4f6"
"""The template hash of every simulated ReplicaSet."""
POD_START = 1.3
POD_END = 1.0
PULL_SHARE = 0.05
"""The share of new pods that start late, because their node must pull the image."""


@dataclass
class Deployment:
    """A simulated Deployment, or another controller with a replica count.

    Attributes:
        minimum: The minAvailable of its PDB, or None if it has no PDB.
        after: The Deployment in the same namespace that it depends on.
        surges: Whether its strategy is RollingUpdate rather than Recreate.
        stiff: Whether its rolling update has maxSurge 0.
        budgets: The number of identical PDBs that select its pods.
        starts: The seconds that a pod takes to start.
        pulls: The additional seconds for a pod that must pull its image (see `PULL_SHARE`).
        ends: The seconds that a pod takes to terminate.
        tolerant: Whether its pods tolerate cordons and pawl's taint.
        volume_node: The node that holds its local volume, if it has one.
        node_name: The `nodeName` of its pod template.
        kind: "Deployment", "Rollout", "StatefulSet" or a custom kind. The last two name their pods
            by ordinal, and recreate a pod only after it has terminated.
        volumes: For each ordinal, the node that holds its local volume.
        service: Whether a Service of the same name selects its pods.
        traffic_policy: The `externalTrafficPolicy` of that Service.
        operator: The custom resource that owns it, as "Kind/name".
        shape: The requirements that its pods report. The simulated scheduler ignores them.
        restart_denial: The error with which admission control rejects a rolling restart.
        elects_leader: Whether its oldest pod holds a Lease.
        breaks_on: A minor version. Its pods crash while every API server serves that version.
    """

    namespace: str
    name: str
    replicas: int
    minimum: int | None = None
    after: str = ""
    surges: bool = True
    stiff: bool = False
    budgets: int = 1
    always_allow: bool = False
    starts: float = POD_START
    ends: float = POD_END
    tolerant: bool = False
    volume_node: str = ""
    node_name: str = ""
    kind: str = "Deployment"
    volumes: tuple[str, ...] = ()
    service: bool = False
    service_type: str = "ClusterIP"
    traffic_policy: str = "Cluster"
    operator: str = ""
    shape: PodShape | None = None
    empty_dir_bytes: int | None = 1 << 30
    """The size that the kubelet reports, if `shape` has an emptyDir."""
    restart_denial: str | None = None
    elects_leader: bool = False
    breaks_on: str = ""
    has_new_revision: bool = True
    """Whether a StatefulSet was created or changed since `REVISION_FORMAT_CHANGED`."""
    annotations: dict[str, str] = field(default_factory=dict)
    revision: int = 0
    temporary_changes: dict[str, str] = field(default_factory=dict)
    """For each kind of temporary change that pawl has made to this simulated workload, the value
    from before the change."""
    changed_by: str = ""
    pulls: float = 2 * POD_START

    @property
    def owner(self) -> str:
        if self.has_ordinals:
            return f"{self.kind}/{self.name}"
        return f"ReplicaSet/{self.name}-{TEMPLATE}"

    @property
    def has_ordinals(self) -> bool:
        return self.kind not in ("Deployment", "Rollout")

    @property
    def key(self) -> str:
        return f"{self.namespace}/{self.kind}/{self.name}"

    @property
    def local_volumes(self) -> dict[str, str]:
        """The node of each local volume, by the name that the volume shares with its claim."""
        by_ordinal = {f"{self.name}-{i}": node for i, node in enumerate(self.volumes)}
        return {self.name: self.volume_node} if self.volume_node else by_ordinal


@dataclass
class DaemonSet:
    """A simulated DaemonSet.

    Each pod is Ready `starts` seconds after its node appears, except on nodes whose name starts
    with one of the prefixes in `violations`.
    """

    namespace: str
    name: str
    starts: float = POD_START
    broken: tuple[str, ...] = ()
    labeled: set[str] | None = None
    """The nodes with the label that it selects, NAME=true, or None if it has no node selector."""

    def selects(self, node: str) -> bool:
        return self.labeled is None or node in self.labeled

    @property
    def owner(self) -> str:
        return f"DaemonSet/{self.name}"


@dataclass
class SimPods:
    world: Surroundings
    nodes: Table[SimNode] = field(default_factory=Table)
    pods: Table[SimPod] = field(default_factory=Table)
    deployments: list[Deployment] = field(default_factory=list)
    daemons: list[DaemonSet] = field(default_factory=list)
    frozen: set[str] = field(default_factory=set)
    """The names of the pods that never terminate after an eviction."""
    lowest: dict[str, int] = field(default_factory=dict)
    """The lowest number of Ready pods that each Deployment has had, by name."""
    names: dict[str, str] = field(default_factory=dict)
    """The names of all current and past pods, by UID."""
    loads: dict[str, float] = field(default_factory=dict)
    """The CPU usage of pods as a fraction of their limit, by pod name."""
    busy: int = 0
    """The number of upcoming eviction requests that the simulated API server rejects with "too many
    requests"."""
    full: bool = False
    """Whether all simulated nodes are full, so that no new pod can be scheduled."""
    webhooks: tuple[AdmissionWebhook, ...] = ()
    rejects_pods: Callable[[], bool] | None = None
    """Returns whether admission control, such as a fail-closed webhook, rejects all new pods."""
    unread: tuple[Unread, ...] = ()
    """The Kubernetes resources that the simulator reports as unreadable when pawl lists the
    workloads."""
    unread_in: dict[str, str] = field(default_factory=dict)
    pod_checks: dict[str, Verdict] = field(default_factory=dict)
    """The result for a copy of a pod, on each node that cannot create its containers."""
    storage: list[StorageItem] = field(default_factory=list)
    webhook_denials: dict[str, int] = field(default_factory=dict)
    denied_evictions: dict[str, str] = field(default_factory=dict)
    """The error with which a policy denies all evictions in a namespace, including dry runs."""
    numbers: Iterator[int] = field(default_factory=lambda: count_from(1))

    def __post_init__(self) -> None:
        self.violations: list[str] = []
        """A message for each PDB that is violated although it can be satisfied."""
        self._index = PodIndex(self.pods)
        self._settled: dict[Owner, object] = {}
        """The settings of each Deployment that needs no work until they or its pods change."""

    def index(self) -> PodIndex:
        """Update the index of the pods, and return it."""
        self._index.update(self.world.now)
        return self._index

    def node_on(self, host: str) -> SimNode | None:
        named = self.nodes.get(host)
        if named is not None and named.host == host:
            return named
        return next((n for n in self.nodes.values() if n.host == host), None)

    def record_heartbeat(self, host: str) -> None:
        """Record the last status report of a host's kubelet, before it may stop."""
        if node := self.node_on(host):
            self.ready(node)

    def register(self, host: SimHost, component: str) -> None:
        """Record the version of a kubelet or kube-proxy that has started."""
        version = host.units[component].version
        node = self.node_on(host.name)
        if node is None and component == "kubelet":
            proxy = host.current.get("kube-proxy", "")
            node = SimNode(name=host.name, host=host.name, kubelet=version, kube_proxy=proxy)
            self.nodes[host.name] = node
        if node is not None:
            if component == "kubelet":
                if node.containerd and not self.world.runs(host.name, "containerd"):
                    return  # A kubelet reports nothing until its runtime responds.
                node.kubelet, node.last_report = version, self.world.now
                node.containerd = node.containerd and host.units["containerd"].version
                node.boot_id = host.boot_id
            else:
                node.kube_proxy = version

    def alive(self, node: SimNode) -> bool:
        has_runtime = not node.containerd or self.world.runs(node.host, "containerd")
        return has_runtime and self.world.runs(node.host, "kubelet")

    def ready(self, node: SimNode) -> bool:
        if self.alive(node):
            vars(node)["last_report"] = self.world.now  # A heartbeat is not a watch event.
            return True
        return self.world.now - node.last_report < NODE_GRACE_SECONDS

    def is_schedulable(self, node: SimNode) -> bool:
        return (
            not node.unschedulable
            and not any(
                t.key == markers.UPGRADE_TAINT.key and t.effect == "NoSchedule" for t in node.taints
            )
            and self.alive(node)
        )

    def settle(self) -> None:
        """Remove terminated pods, create missing pods if there is capacity, and check the PDBs."""
        now, index = self.world.now, self.index()
        gone = [uid for uid, ends_at in index.ends_at.items() if ends_at <= now]
        for node in index.by_node.keys() - self.nodes.keys():
            gone += index.by_node[node]
        for uid in gone:
            self.pods.pop(uid, None)
        for daemon in self.daemons:
            self._cover(daemon)
        for owner in self.index().changed_owners:
            self._settled.pop(owner, None)
        index.changed_owners.clear()
        self.violations = []
        for d in self.deployments:
            owner, settings = (d.namespace, d.owner), (d.replicas, d.revision, d.minimum)
            if self._settled.get(owner) == settings and d.name in self.lowest and not d.breaks_on:
                continue
            self._reconcile(d)
            ready = self.serving(d)
            if ready == d.replicas and not self.is_rolling(d):
                self._settled[owner] = settings
            if ready < (d.minimum or 0) < d.replicas and self.world.changes and self.pods_of(d):
                self.violations.append(
                    f"{d.namespace}/{d.name} has {ready} pods ready, its PDB needs {d.minimum}"
                )

    def _reconcile(self, deployment: Deployment) -> None:
        """Create and delete pods as the workload's controller does."""
        missing = deployment.replicas - len(
            self.index().live[deployment.namespace, deployment.owner]
        )
        surplus = []
        if missing < 0 and not self.is_rolling(deployment):
            surplus = self._surplus(deployment, self._own(deployment))
        if deployment.has_ordinals:
            for name in self._missing_ordinals(deployment):
                self._create_pods(deployment, 1, name)
        elif missing > 0:
            self._create_pods(deployment, missing)
        if deployment.breaks_on:
            self._update_crashes(deployment)
        self._roll(deployment)
        if self.world.changes:
            ready = self.serving(deployment)
            self.lowest[deployment.name] = min(self.lowest.get(deployment.name, ready), ready)
        for pod in surplus:
            pod.ends_at = self.world.now
            del self.pods[pod.uid]

    def is_rolling(self, d: Deployment) -> bool:
        return d.revision > 0 and any(p.revision < d.revision for p in self._own(d))

    def _update_crashes(self, deployment: Deployment) -> None:
        world = self.world
        is_broken = all(
            (world.emulates(name) or unit.version).startswith(deployment.breaks_on)
            for name, host in world.hosts.items()
            if (unit := host.units.get("kube-apiserver"))
        )
        for pod in self.pods_of(deployment):
            if is_broken:
                pod.waiting, pod.running, pod.ready_at = "CrashLoopBackOff", True, float("inf")
            elif pod.waiting:
                pod.waiting, pod.ready_at = "", world.now

    def _cover(self, daemon: DaemonSet) -> None:
        covered = {p.node for p in self.index().by_owner[daemon.namespace, daemon.owner].values()}
        for node in sorted(filter(daemon.selects, self.nodes.keys() - covered)):
            broken = bool(daemon.broken) and node.startswith(daemon.broken)
            self._add(
                daemon.namespace,
                f"{daemon.name}-{next(self.numbers)}",
                node,
                daemon.owner,
                float("inf") if broken else daemon.starts,
            )

    def _surplus(self, deployment: Deployment, existing: list[SimPod]) -> list[SimPod]:
        """Return the surplus pods in the order in which a ReplicaSet deletes them.

        Pods that are not Ready come first, then the youngest.
        """
        now = self.world.now
        order = sorted(existing, key=lambda p: (p.ready_at <= now, -p.ready_at))
        return order[: len(existing) - deployment.replicas]

    def _roll(self, deployment: Deployment) -> None:
        """Advance a rolling update with maxSurge 1 and maxUnavailable 0 by one step."""
        own = self._own(deployment) if deployment.revision else []
        old = [p for p in own if p.revision < deployment.revision]
        new = [p for p in own if p.revision == deployment.revision]
        if not old:
            return
        if len(own) > deployment.replicas:
            if all(p.ready_at <= self.world.now for p in new):
                self.end(old[0].uid)
                self._roll(deployment)
        elif all(p.ready_at <= self.world.now for p in new):
            self._create_pods(deployment, 1)

    def pods_of(self, deployment: Deployment) -> list[SimPod]:
        return list(self.index().by_owner[deployment.namespace, deployment.owner].values())

    def _missing_ordinals(self, d: Deployment) -> list[str]:
        existing = {p.name for p in self.pods_of(d)}
        return [name for i in range(d.replicas) if (name := f"{d.name}-{i}") not in existing]

    def _can_create_pods(self) -> bool:
        return self.world.has_controllers() and not (self.rejects_pods and self.rejects_pods())

    def _create_pods(self, deployment: Deployment, count: int, fixed_name: str = "") -> None:
        accepts_pods = (
            self.alive if deployment.tolerant or deployment.node_name else self.is_schedulable
        )
        required = deployment.node_name or deployment.volume_node
        required = deployment.local_volumes.get(fixed_name, required)
        on_node = self.index().by_node
        loads = sorted((len(on_node[name]), name) for name in self.nodes if required in ("", name))

        def emptiest_nodes(*, tainted: bool) -> Iterator[tuple[int, str]]:
            for load, name in loads:
                node = self.nodes[name]
                if accepts_pods(node) and (tainted or markers.UPGRADE_TAINT not in node.taints):
                    yield load, name

        by_load = list(islice(emptiest_nodes(tainted=deployment.tolerant), count))
        by_load = by_load or list(islice(emptiest_nodes(tainted=True), count))
        if not by_load or self.full or not self._can_create_pods():
            return
        for _ in range(count):
            load, node = by_load[0]
            heapq.heapreplace(by_load, (load + 1, node))
            number = next(self.numbers)
            name = f"{deployment.name}-{number}"
            must_pull = random.Random(number).random() < PULL_SHARE
            starts = deployment.starts + (deployment.pulls if must_pull else 0.0)
            pod = self._add(deployment.namespace, name, node, deployment.owner, starts)
            pod.revision, pod.tolerant = deployment.revision, deployment.tolerant
            pod.workload = deployment.key
            pod.name = self.names[pod.uid] = fixed_name or name

    def _add(self, namespace: str, name: str, node: str, owner: str, starts: float) -> SimPod:
        uid = f"uid-{name.rpartition('-')[2]}"
        self.names[uid] = name
        self.pods[uid] = SimPod(
            namespace=namespace,
            name=name,
            uid=uid,
            node=node,
            owner=owner,
            ready_at=self.world.now + starts,
        )
        if starts < float("inf"):
            self.world.later(starts, lambda: None)
        return self.pods[uid]

    def serving(self, deployment: Deployment) -> int:
        return len(self.index().serving[deployment.namespace, deployment.owner])

    def evict(self, uid: str) -> EvictionResult:
        """Evict a pod with the same checks and responses as the Eviction API."""
        pod = self.pods.get(uid)
        if pod is None or pod.ends_at is not None:
            return EvictionResult(ok=True)
        if self.busy > 0:
            self.busy -= 1
            return EvictionResult(
                ok=False, why="too many requests, please try again later.", busy=True
            )
        if denial := self.denied_evictions.get(pod.namespace):
            return EvictionResult(ok=False, why=denial)
        if self.webhook_denials.get(pod.name, 0) > 0:
            self.webhook_denials[pod.name] -= 1
            return EvictionResult(ok=False, why="admission webhook denied the request.")
        if (budget := pod.budget) is not None and not budget.allows():
            if budget.denial:
                return EvictionResult(ok=False, why=budget.denial)
            why = f"The disruption budget {budget.name} needs 1 healthy pods and has 1 currently"
            return EvictionResult(ok=False, why=why, budget=budget.name)
        d = self._of_pod(pod)
        if d is not None and d.minimum is not None:
            if d.budgets > 1:
                message = "This pod has more than one PodDisruptionBudget, which is not supported."
                return EvictionResult(ok=False, why=message, retry=False)
            healthy = pod.ready_at <= self.world.now
            spares = self.serving(d) >= d.minimum
            if (healthy or not (d.always_allow or spares)) and self.allowed(d) < 1:
                return EvictionResult(
                    ok=False,
                    # The operator sees this text, which is the API server's own.
                    why=f"The disruption budget {d.name}-budget needs {d.minimum} healthy pods and "
                    f"has {self.serving(d)} currently",
                    budget=f"{d.name}-budget",
                )
        self.end(uid)
        return EvictionResult(ok=True)

    def end(self, uid: str) -> bool:
        """Start terminating a pod. Returns False if it is already terminating or gone."""
        pod = self.pods.get(uid)
        if pod is None or pod.ends_at is not None:
            return False
        deployment = self._of_pod(pod)
        ends = deployment.ends if deployment else POD_END
        pod.ends_at = self.world.now + ends if pod.name not in self.frozen else float("inf")
        self.world.later(ends, lambda: None)
        return True

    def _of_pod(self, pod: SimPod) -> Deployment | None:
        return next(
            (d for d in self.deployments if d.owner == pod.owner and d.namespace == pod.namespace),
            None,
        )

    def allowed(self, d: Deployment) -> int:
        return max(0, self.serving(d) - (d.minimum or 0))

    def workload_of(self, pod: SimPod) -> str:
        """Return the pod's top-level owner as "namespace/Kind/name"."""
        if not pod.workload:
            d = self._of_pod(pod)
            pod.workload = d.key if d else f"{pod.namespace}/{pod.owner or 'Pod/' + pod.name}"
        return pod.workload

    def replica_status(self, workload: str) -> ReplicaStatus:
        """Return the state of a workload's pods. An unschedulable pod has no object."""
        name = workload.rpartition("/")[2]
        d = next((d for d in self.deployments if d.name == name and d.key == workload), None)
        if d:
            index, owner = self.index(), (d.namespace, d.owner)
            pods, live, ready = index.by_owner[owner], index.live[owner], index.serving[owner]
        else:
            pods = {p.uid: p for p in self.pods.values() if self.workload_of(p) == workload}
            live = {p.uid for p in pods.values() if p.ends_at is None and p.node in self.nodes}
            ready = {uid for uid in live if pods[uid].ready_at <= self.world.now}
        # The UIDs end with a serial number, so this is the order of creation.
        starting = [pods[uid] for uid in sorted(live - ready, key=lambda uid: (len(uid), uid))]
        rolling = d is not None and self.is_rolling(d)
        pending = ""
        failure = next((f"pod {p.name}: {p.waiting}" for p in starting if p.waiting), "")
        if d and len(pods if d.has_ordinals else live) < d.replicas + (rolling and not starting):
            if self._can_create_pods():
                pending = f"{d.name}-new is Pending: 0/{len(self.nodes)} nodes are available."
            else:
                failure = "no pod was created"
        return ReplicaStatus(
            ready_uids=frozenset(ready),
            desired=d.replicas if d else len(pods),
            has_scale=d is not None and not is_custom(d.kind),
            pending=pending,
            starting=tuple(p.name for p in starting),
            failure=failure,
            rolling=rolling,
            restarted_at=str(d.revision) if d else "",
        )

    def _own(self, d: Deployment) -> list[SimPod]:
        """Return the Deployment's pods that are not terminating."""
        return [p for p in self.pods_of(d) if p.ends_at is None]
