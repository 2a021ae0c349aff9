"""Computes the current availability of workloads, Services and APIServices from watch events.

Each of them is a *subject*, named "namespace/Kind/name" or "APIService/name". Static pods are left
out, because pawl checks the control plane directly. So are pods that run to completion.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable
from math import inf

import msgspec
from msgspec.structs import replace

from pawl.core.model.facts.markers import LOAD_BALANCER_EXCLUSION
from pawl.core.model.facts.workloads import ApiService
from pawl.core.model.kube.owners import is_custom
from pawl.core.model.plural import abbreviate
from pawl.core.ports.pod import CRASH_LOOP_SECONDS, Pod
from pawl.core.ports.watch import CONTROLLER_KINDS, WatchedController, WatchedEndpoints
from pawl.core.verify.availability.local_services import LocalServices

CRASH_FREE_SECONDS = 60.0
"""Seconds for which a pod must not crash to count as recovered from a crash loop. A pod without a
readiness probe is Ready between its crashes."""
SCALE_DOWN_SECONDS = 30.0
"""A Service that loses its endpoints within this many seconds of a scale-down is no longer needed,
like the Service of a single StatefulSet pod. This is the default termination grace period."""
_API_SERVERS = "default/Service/kubernetes"


class Circumstances(msgspec.Struct, frozen=True, kw_only=True):
    """The facts about a run that can explain an unavailable pod.

    Attributes:
        now: The monotonic time in seconds.
        unix_time: The wall clock time.
        in_progress: The nodes that the run has cordoned and will return or delete.
        not_ready: The nodes that are not Ready.
        skipped: The nodes that the run continues without.
        nodes: All nodes of the cluster.
        changed: The nodes whose step has started, and whether it deletes the machine.
        after_api_outage: Whether an announced API outage is in progress or has just ended.
    """

    now: float
    unix_time: float
    in_progress: frozenset[str] = frozenset()
    not_ready: frozenset[str] = frozenset()
    skipped: frozenset[str] = frozenset()
    nodes: frozenset[str] = frozenset()
    changed: dict[str, bool] = {}
    after_api_outage: bool = False


class Availability(msgspec.Struct, frozen=True, kw_only=True):
    """The current state of a subject. A Service or an APIService counts as one replica.

    Attributes:
        desired: The number of replicas, which is 0 if the subject is deleted or scaled to zero.
        healthy: The number of replicas that are Ready and not in a crash loop, or are excused.
        stable: The number of Ready replicas that have not been in a crash loop recently.
        is_down: Whether no replica is Ready.
        up_since: The Unix time since which some pod has been Ready, or infinity if it is unknown.
        has_failed: Whether a replica has crashed or stopped working, as opposed to still starting.
        is_daemonset: Whether all replicas belong to DaemonSets.
        unready_since: The monotonic time since which the longest unready pod has been unready, if
            unready pods are the only problem.
        is_rolling: Whether a rollout explains missing pods.
        max_unavailable: The number of missing pods that a rollout explains, or None for any number.
        vacated: The nodes that have lost a DaemonSet's pod since the run changed them.
        drained_from: The nodes whose drain removed replicas that have not been replaced yet.
        workloads: The workloads behind a Service or an APIService.
        problem: A description of the state, to follow the subject's name.
    """

    desired: int = 0
    healthy: int = 0
    stable: int = 0
    is_down: bool = False
    up_since: float = inf
    has_failed: bool = False
    is_daemonset: bool = False
    unready_since: float = -inf
    is_rolling: bool = False
    max_unavailable: int | None = None
    vacated: tuple[str, ...] = ()
    drained_from: frozenset[str] = frozenset()
    workloads: tuple[str, ...] = ()
    problem: str = ""


class Applications:
    """Indexes watched objects by subject. `add_ons` names the workloads that the run upgrades."""

    def __init__(self, add_ons: Collection[str] = ()) -> None:
        self._add_ons = add_ons
        self._changed: set[str] = set()
        self._pods: dict[str, dict[str, Pod]] = defaultdict(dict)
        self._workload_by_uid: dict[str, str] = {}
        self._restarts_when_ready: dict[str, int] = {}
        self._unready_since: dict[str, float] = {}
        self._controllers: dict[str, WatchedController] = {}
        self._slices: dict[str, dict[str, WatchedEndpoints]] = defaultdict(dict)
        self._local = LocalServices()
        self._api_services: dict[str, ApiService] = {}
        self._rolling: set[str] = set()
        self._lost_pods_on: dict[str, set[str]] = defaultdict(set)
        self._drained_from: dict[str, frozenset[str]] = {}
        self._backends: dict[str, tuple[str, ...]] = {}
        """The workloads behind each Service when it last had a ready endpoint."""
        self._sizes: dict[str, int] = {}
        self._scale_downs: dict[str, tuple[float, int]] = {}
        """The time of each workload's last scale-down, and its size before."""
        self._removed: dict[str, list[Pod]] = defaultdict(list)
        """The pods that each custom controller has lost since its last evaluation."""
        self._required: dict[str, int] = {}
        self._empty_since: dict[str, float] = {}
        self._vacated: dict[str, tuple[str, ...]] = {}
        self._templates: dict[str, tuple[int, float]] = {}
        """The pod template of each DaemonSet, and the time of its last change."""

    def update(self, old: object, new: object) -> None:
        """Apply the change of a watched object. `old` is None if it was created, and `new` is None
        if it was deleted."""
        if isinstance(old, Pod) and old.uid in self._workload_by_uid:
            del self._pods[old.workload][old.uid], self._workload_by_uid[old.uid]
            self._changed.add(old.workload)
            remains = isinstance(new, Pod) and _is_tracked(new)
            if old.ready and not (remains and isinstance(new, Pod) and new.ready):
                self._lost_pods_on[old.workload].add(old.node)
            if not remains and is_custom(old.owner.partition("/")[0]):
                self._removed[old.workload].append(new if isinstance(new, Pod) else old)
            if not remains:
                self._restarts_when_ready.pop(old.uid, None)
                self._unready_since.pop(old.uid, None)
        elif isinstance(old, WatchedEndpoints):
            del self._slices[old.service][old.name]
            self._changed.add(old.service)
        elif isinstance(old, WatchedController):
            del self._controllers[old.name]
            self._changed.add(old.name)
            # A new API server version can serialize the same template differently.
            if (
                isinstance(new, WatchedController)
                and new.is_updating
                and new.template != old.template
            ):
                self._rolling.add(old.name)
        elif isinstance(old, ApiService):
            del self._api_services[old.subject]
            self._changed.add(old.subject)
        self._add(new)
        self._changed.update(self._local.update(old, new))

    def _add(self, new: object) -> None:
        if isinstance(new, Pod) and _is_tracked(new):
            self._pods[new.workload][new.uid] = new
            self._workload_by_uid[new.uid] = new.workload
            if new.ready:
                self._restarts_when_ready[new.uid] = new.restarts
                self._unready_since.pop(new.uid, None)
            self._changed.add(new.workload)
        elif isinstance(new, WatchedEndpoints):
            self._slices[new.service][new.name] = new
            self._changed.add(new.service)
        elif isinstance(new, WatchedController):
            self._controllers[new.name] = new
            self._changed.add(new.name)
        elif isinstance(new, ApiService):
            self._api_services[new.subject] = new
            self._changed.add(new.subject)

    def take_changed(self) -> set[str]:
        """Return the subjects that have changed since the last call."""
        changed, self._changed = self._changed - {"", _API_SERVERS}, set()
        return changed

    def restore(
        self,
        subject: str,
        workloads: tuple[str, ...],
        vacated: tuple[str, ...],
        cordoned: frozenset[str],
    ) -> None:
        """Restore a subject from an earlier process of the run, whose drains of the `cordoned`
        nodes may have removed its pods."""
        self._changed.add(subject)
        self._drained_from[subject] = cordoned
        if vacated:
            self._vacated[subject] = vacated
        if workloads:
            self._backends[subject] = workloads

    def replicas(self, workload: str) -> int | None:
        """Return the replica count of a Deployment, StatefulSet or DaemonSet, or None."""
        controller = self._controllers.get(workload)
        return controller.desired if controller else None

    def has_local_endpoint(self, node: str) -> bool:
        """Return whether a Service with `externalTrafficPolicy: Local` is ready on a node."""
        return any(node in self._endpoint_nodes(name) for name in self._local.served_from)

    def local_services_needing(self, uid: str, leaving: Collection[str]) -> list[str]:
        """Return the Services with `externalTrafficPolicy: Local` that would have only unreachable
        endpoints without the pod `uid`. `leaving` has the UIDs of the pods that are moving."""
        found = []
        for name in self._local.served_from:
            slices = self._slices[name].values()
            if not any(uid in each.ready for each in slices):
                continue
            nodes = {pod: node for s in slices for pod, node in zip(s.ready, s.nodes, strict=True)}
            others = {node for pod, node in nodes.items() if pod != uid and pod not in leaving}
            unused = self._local.permanently_unused_nodes()
            if others and others <= unused and nodes[uid] not in unused:
                found.append(name)
        return found

    def _endpoint_nodes(self, service: str) -> frozenset[str]:
        return frozenset(node for each in self._slices[service].values() for node in each.nodes)

    def end_drain(self, subject: str) -> None:
        """Stop attributing the subject's missing pods to the drains so far."""
        self._drained_from.pop(subject, None)

    def availability(self, subject: str, run: Circumstances) -> Availability:
        """Return the current state of a subject."""
        if subject.count("/") == 1:
            return self._api_service(subject, run)
        if subject in self._local.served_from:
            return self._local_service(subject, run)
        if subject.split("/")[1] == "Service":
            return self._service(subject, run)
        return self._workload(subject, run)

    def _required_daemons(self, name: str, lost_on: set[str], run: Circumstances) -> int:
        """Return the number of pods that a DaemonSet must keep, and update its vacated nodes.

        Its desired count also falls if a node loses a label. On a node that the run has changed,
        only the owner's change of the template excuses that. The step that deletes a node checks
        its successor, so a deleted node counts only if it had the last pod.
        """
        vacated, controller = self._vacated.pop(name, ()), self._controllers.get(name)
        if controller is None:
            return 0
        template, changed_at = self._templates.get(name, (controller.template, -inf))
        changed_at = changed_at if template == controller.template else run.now
        self._templates[name] = controller.template, changed_at
        if run.now - changed_at < SCALE_DOWN_SECONDS:
            return 0
        occupied = {pod.node for pod in self._pods[name].values()}
        nodes = occupied | (lost_on.union(vacated) & run.changed.keys())
        eligible = (nodes & run.nodes) - (run.not_ready - run.in_progress)
        kept = eligible or set(sorted(filter(run.changed.get, nodes))[:1])
        self._vacated[name] = tuple(sorted(kept - occupied))
        return len(kept)

    def _required_pods(self, name: str, run: Circumstances) -> int:
        """Return the number of pods to which a custom controller behind a Service must return.

        Its replica count is unknown. A removed pod counts as a scale-down, unless the pod had
        exited, or its node was being drained or has failed since the run changed it.
        """
        required = self._required.pop(name, 0)
        if removed := self._removed.pop(name, ()):
            disrupted = run.in_progress | (run.not_ready & run.changed.keys())
            is_lost = all(p.finished or p.node in disrupted for p in removed)
            required = max(required, self._sizes.get(name, 0)) if is_lost else 0
        if len(self._pods[name]) < required and any(name in b for b in self._backends.values()):
            self._required[name] = required
        return self._required.get(name, 0)

    def _desired(self, workload: str, pods: int, minimum: int) -> int:
        """Return the number of pods that a workload should have.

        The pods of other controllers are counted, because their specs differ. If a drain removed
        the last one, it is still desired only if a Service needs it: controllers such as Longhorn's
        instance managers exist once per node, and are deleted with it.
        """
        kind = workload.split("/")[1]
        if kind in CONTROLLER_KINDS:
            controller = self._controllers.get(workload)
            desired = max(minimum, controller.desired) if controller else 0
            if not desired:
                self.end_drain(workload)
            return desired
        if pods or kind == "Pod" or not self._drained_from.get(workload):
            return max(pods, minimum)
        return int(any(workload in backends for backends in self._backends.values()))

    def _workload(self, name: str, run: Circumstances) -> Availability:
        pods = self._pods[name].values()
        lost_on = self._lost_pods_on.pop(name, set())
        if drained := run.in_progress.intersection(lost_on):
            self._drained_from[name] = drained.union(self._drained_from.get(name, ()))
        is_daemonset = name.split("/")[1] == "DaemonSet"
        minimum = (
            self._required_daemons(name, lost_on, run)
            if is_daemonset
            else self._required_pods(name, run)
        )
        desired = self._desired(name, len(pods), minimum)
        if desired < self._sizes.get(name, 0):
            self._scale_downs[name] = run.now, self._sizes[name]
        self._sizes[name] = desired
        ready = [p for p in pods if p.ready]
        crash_free = 0.0 if run.after_api_outage else CRASH_FREE_SECONDS
        relapsing = _crashed_since(ready, run.unix_time - crash_free)
        crashing = relapsing + sum(p.crashing and not p.ready for p in pods)
        vacated = self._vacated.get(name, ())
        excused = sum(node in run.in_progress or node in run.skipped for node in vacated)
        failed, unready_since = 0, run.now
        for pod in (p for p in pods if not p.ready):
            if pod.node in run.in_progress or pod.node in run.not_ready:
                self._restarts_when_ready.pop(pod.uid, None)  # It starts again with its node.
            if pod.node in run.skipped or (is_daemonset and pod.node in run.in_progress):
                excused += 1
                continue
            failed += not pod.crashing and self._restarts_when_ready.get(pod.uid) == pod.restarts
            unready_since = min(unready_since, self._unready_since.setdefault(pod.uid, run.now))
        if is_daemonset and ready:
            self.end_drain(name)
        controller = self._controllers.get(name)
        if controller is None or (len(ready) >= desired and not controller.is_updating):
            self._rolling.discard(name)
        drained_from = self._drained_from.get(name, frozenset())
        # An agent such as kube-proxy cannot be upgraded on the only node without stopping.
        is_upgrade = name in self._add_ons and not (is_daemonset and not ready)
        if not desired and not pods:  # Workloads with generated names must not accumulate.
            del self._pods[name], self._sizes[name]
            self._scale_downs.pop(name, None)
        return Availability(
            desired=desired,
            healthy=len(ready) - relapsing + (excused if ready else 0),
            stable=len(ready) - _crashed_since(ready, run.unix_time - CRASH_LOOP_SECONDS),
            is_down=not ready,
            up_since=min((p.ready_since or inf for p in ready), default=inf),
            has_failed=bool(failed or (crashing and not drained_from)),
            is_daemonset=is_daemonset,
            unready_since=unready_since
            if ready and len(pods) >= desired and not crashing
            else -inf,
            is_rolling=name in self._rolling and not (is_upgrade or drained_from or failed),
            max_unavailable=controller.max_unavailable if controller else None,
            vacated=vacated,
            drained_from=drained_from,
            problem=f"has {len(ready)} of {desired} pods Ready"
            + (f", and {crashing} in a crash loop" if crashing else ""),
        )

    def _service(self, name: str, run: Circumstances) -> Availability:
        slices = self._slices[name].values()
        if ready := [uid for endpoints in slices for uid in endpoints.ready]:
            self._empty_since.pop(name, None)
            owners = {self._workload_by_uid.get(uid, "") for uid in ready} - {""}
            if owners or not any(ready):  # An endpoint outside the cluster has no pod.
                self._backends[name] = tuple(sorted(owners))
        elif not slices:
            self._backends.pop(name, None)
            self._empty_since.pop(name, None)
            return Availability()
        workloads = self._backends.get(name, ())
        backends = [b for w in workloads if (b := self._workload(w, run)).desired]
        if ready:
            is_stable = any(b.stable for b in backends) or not any(ready)
            up_since = min((b.up_since for b in backends), default=inf)
            return Availability(
                desired=1, healthy=1, stable=int(is_stable), up_since=up_since, workloads=workloads
            )
        since = self._empty_since.setdefault(name, run.now)
        drained_from = frozenset().union(*(b.drained_from for b in backends))
        is_scaled_down = not drained_from and any(self._is_scaled_down(w, since) for w in workloads)
        if workloads and (not backends or (is_scaled_down and not any(map(_is_short, backends)))):
            return Availability()
        return Availability(
            desired=1,
            is_down=True,
            has_failed=not any(_is_short(b) and not b.has_failed for b in backends),
            is_daemonset=bool(backends) and all(b.is_daemonset for b in backends),
            is_rolling=any(b.is_rolling for b in backends)
            and not any(w in self._add_ons for w in workloads),
            drained_from=drained_from,
            workloads=workloads,
            problem="has no ready endpoint",
        )

    def _local_service(self, name: str, run: Circumstances) -> Availability:
        """Return the state of a Service that needs an endpoint on a node of its load balancer."""
        former_workloads = self._backends.get(name, ())
        state, nodes = self._service(name, run), self._endpoint_nodes(name)
        if not state.healthy:
            return state
        if usable := nodes - self._local.unused_nodes():
            self._local.served_from[name] = usable
            return state
        # The usable endpoints may have belonged to another workload than the remaining ones.
        workloads = self._backends[name] = tuple(sorted({*former_workloads, *state.workloads}))
        backends = [self._workload(workload, run) for workload in workloads]
        is_daemonset = bool(backends) and all(b.is_daemonset for b in backends)
        # A pod that stays on a drained node serves again when that node returns.
        staying = set(nodes)
        if is_daemonset:
            staying.update(self._local.served_from[name], self._drained_from.get(name, ()))
        awaited = run.in_progress & staying
        starting = [b for b in backends if _is_short(b) and not b.has_failed]
        return Availability(
            desired=1,
            is_down=True,
            has_failed=not (awaited or starting),
            is_daemonset=is_daemonset,
            is_rolling=any(b.is_rolling for b in starting)
            and not any(w in self._add_ons for w in workloads),
            drained_from=awaited.union(*(b.drained_from for b in starting)),
            workloads=workloads,
            problem="has externalTrafficPolicy: Local, and ready endpoints only on nodes that load "
            f"balancers do not use ({abbreviate(sorted(nodes))}). Move its pods, or remove the "
            f"node label {LOAD_BALANCER_EXCLUSION}",
        )

    def _is_scaled_down(self, workload: str, around: float) -> bool:
        at, size = self._scale_downs.get(workload, (-inf, 0))
        return abs(around - at) < SCALE_DOWN_SECONDS and self._sizes[workload] < size

    def _api_service(self, name: str, run: Circumstances) -> Availability:
        api = self._api_services.get(name)
        if api is None or not api.service:
            return Availability()
        backend = self._service(api.service, run)
        if not api.problem:
            return Availability(desired=1, healthy=1, stable=1, up_since=backend.up_since)
        if not backend.desired and self._backends.get(api.service):
            return backend  # Its workload was deleted or scaled to zero.
        return replace(
            backend,
            desired=1,
            healthy=0,
            stable=0,
            is_down=True,
            has_failed=backend.has_failed or not backend.is_down,
            problem=f"is unavailable ({api.problem})",
        )


def _is_tracked(pod: Pod) -> bool:
    return not (pod.mirror or pod.runs_to_completion or pod.terminating or pod.finished)


def _is_short(workload: Availability) -> bool:
    return workload.is_down or workload.healthy < workload.desired


def _crashed_since(pods: Iterable[Pod], unix_time: float) -> int:
    return sum(pod.crashed_at is not None and pod.crashed_at > unix_time for pod in pods)
