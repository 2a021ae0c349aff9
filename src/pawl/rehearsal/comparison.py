"""Compares the observations of two stages, and reports the differences as findings.

No rule here refers to a specific release or incident. Findings contain object names and field
paths, but never the values of fields.
"""

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any

import msgspec

from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plural import abbreviate, counted
from pawl.rehearsal.objects import (
    Json,
    Key,
    Observation,
    Outcome,
    controller_of,
    field,
    is_generated,
)

PERSISTENT_REJECTIONS = 3
"""A controller retries a rejected write, so fewer rejections than this indicate a race."""
_RBAC, _FLOW_CONTROL = "rbac.authorization.k8s.io", "flowcontrol.apiserver.k8s.io"
"""The API groups whose default objects the API server updates in every minor version."""
_VOLATILE = {
    *("jobs.batch", "certificatesigningrequests.certificates.k8s.io"),
    *("endpoints", "endpointslices.discovery.k8s.io", "apiservices.apiregistration.k8s.io"),
}
"""The resources that change with time, or only as a result of changes to other objects."""
_SLICES = "endpointslices.discovery.k8s.io"
_HISTORY = ("replicasets.apps", "controllerrevisions.apps")
"""The resources whose owners prune them after a rollout."""
_SYSTEM_RECORDS = {
    *("ipaddresses.networking.k8s.io", "volumeattachments.storage.k8s.io"),
    *("storageversions.internal.apiserver.k8s.io", "clustertrustbundles.certificates.k8s.io"),
}
"""The resources that the control plane itself creates and deletes, without owner references."""
_IGNORED_FIELDS = {"status", "metadata.resourceVersion", "metadata.generation", "spec.taints"}
_IGNORED_FIELDS |= {"metadata.managedFields"}
_Problem = tuple[Code, str, str]
"""The code, subject and message of a finding."""


class Comparison(msgspec.Struct, frozen=True, kw_only=True):
    """The observations that are used to evaluate one stage.

    Attributes:
        control: The hop's control stage. Problems that it already has are not reported.
        before: The most recent stage whose objects could be read.
        after: The stage itself.
        stage: The stage in messages, such as "the upgrade to 1.34.0".
    """

    control: Observation
    before: Observation
    after: Observation
    stage: str
    is_rollback: bool = False

    def findings(self) -> list[Finding]:
        """Return the problems that first appear in this stage."""
        missing = self._missing_objects() | dict.fromkeys(self._lost_endpoints(), True)
        rejected = self._rejections()
        is_warning = missing | rejected
        found = [
            *self._unlistable(),
            *self._restarts(),
            *rejected,
            *self._startup_webhooks(),
            *self._lost_permissions(),
            *missing,
            *self._stuck_controllers(),
        ]
        warning_codes = set()
        if self.is_rollback:
            warning_codes.add(Code.WORKLOAD_RESTARTED)
        else:
            found += (*self._changes(), *self._new_warnings())
        return [
            finding(
                code,
                subject,
                f"{problem} after {self.stage}",
                warn=code in warning_codes or is_warning.get((code, subject, problem), False),
            )
            for code, subject, problem in found
        ]

    def unlistable(self) -> list[str]:
        """Return the resources that cannot be listed, unless the control stage has that problem."""
        return sorted(self.after.unlistable.keys() - self.control.unlistable.keys())

    def unvalidated(self) -> set[str]:
        """Return the objects for which a timeout, in this stage or in the control stage, could hide
        a new rejection."""
        rejected = {probe for probe, outcome in self.after.probes.items() if outcome.status}
        accepted = {probe for probe, outcome in self.control.probes.items() if not outcome.status}
        unknown = (accepted & self.after.timed_out) | (rejected & self.control.timed_out)
        return {probe.subject for probe in unknown}

    def restarted(self) -> dict[str, list[Key]]:
        """Return the deleted pods of each workload that is restarted, by "Kind namespace/name".

        A workload whose rollout has started is included even if it has lost no pod yet, because an
        unready pod can delay the rollout.
        """
        restarted: dict[str, list[Key]] = {}
        for key, pod in self.before.of("pods").items():
            is_active = field(pod, "status", "phase") not in ("Succeeded", "Failed")
            is_job = controller_of(pod).get("kind") == "Job"
            # A pod without a node runs nothing, and is garbage collected if its node was deleted.
            has_node = Key("nodes", "", pod["spec"].get("nodeName")) in self.before.objects
            if not is_active or is_job or not has_node:
                continue
            uid, new_uid = _live_uid(pod), _live_uid(self.after.objects.get(key))
            if uid and uid != new_uid and "pods" not in self.after.unlistable:
                restarted.setdefault(self._workload_of(key), []).append(key)
        for key, old in self.before.objects.items():
            new = self.after.objects.get(key)
            if new and _has_new_revision(key.resource, old, new):
                restarted.setdefault(self.before.subject(key), [])
        return dict(sorted(restarted.items()))

    def _workload_of(self, key: Key) -> str:
        owner = controller_of(self.before.objects[key])
        if not owner or owner["kind"] == "Node":
            return self.before.subject(key)
        parent = Key("replicasets.apps", key.namespace, owner["name"])
        if owner["kind"] == "ReplicaSet" and parent in self.before.objects:
            return self._workload_of(parent)
        return f"{owner['kind']} {parent.path}"

    def _unlistable(self) -> Iterator[_Problem]:
        for resource in self.unlistable():
            keys = [key for key in self.after.unreadable if key.resource == resource]
            names = abbreviate(
                [key.path for key in keys or self.after.stored_objects(resource)], 10
            )
            cause = f"HTTP status {self.after.unlistable[resource]}; objects: {names or 'none'}"
            yield Code.OBJECTS_UNLISTABLE, f"resource {resource}", f"cannot be listed ({cause})"

    def _restarts(self) -> Iterator[_Problem]:
        for workload, pods in self.restarted().items():
            users = sorted({self.after.deleted_by.get(pod, "a controller") for pod in pods})
            cause = f"{' and '.join(users)} deletes {counted(len(pods), 'pod')}"
            yield (
                Code.WORKLOAD_RESTARTED,
                workload,
                f"is restarted ({cause if pods else 'its revision changes'})",
            )

    def _new_outcomes(self) -> Iterator[tuple[str, str, Outcome, tuple[Outcome, Outcome]]]:
        """Yield the action, subject, outcome and earlier outcomes of each repeated probe."""
        for probe, outcome in sorted(self.after.probes.items()):
            if (control := self.control.probes.get(probe)) is not None:
                yield *probe, outcome, (control, self.before.probes.get(probe, control))

    def _rejections(self) -> dict[_Problem, bool]:
        """Return each rejection, and whether it is only a warning, because no pod is affected."""
        groups: dict[tuple[str, str, str], list[str]] = defaultdict(list)
        for action, subject, outcome, earlier in self._new_outcomes():
            if not outcome.status or any(
                old.status == outcome.status and outcome.fields <= old.fields for old in earlier
            ):
                continue
            # An invalid field must be fixed in each object, so the result must name all of them.
            groups[action, outcome.cause, subject if outcome.fields else ""].append(subject)
        problems = {}
        for (action, reason, _), subjects in groups.items():
            lost = "create pods" if action == "pod" else f"be {action}d"
            problem = f"can no longer {lost} ({reason})"
            problems[Code.OBJECT_REJECTED, abbreviate(subjects, 10), problem] = action != "pod"
        return problems

    def _startup_webhooks(self) -> Iterator[_Problem]:
        calls = self.after.startup_calls - self.control.webhook_calls - self.before.startup_calls
        for webhook, group in itertools.groupby(sorted(calls), key=lambda call: call[0]):
            resources = ", ".join(resource for _, resource in group)
            problem = f"has `failurePolicy: Fail` and is called for {resources}"
            yield Code.STARTUP_WEBHOOK, webhook, f"{problem} while the API server is starting"

    def _lost_permissions(self) -> Iterator[_Problem]:
        for key, old in self.before.objects.items():
            new = self.after.objects.get(key)
            if not key.resource.endswith(_RBAC) or new is None or new == old:
                continue
            granted = _grants(new)
            lost = sorted(each for each in _grants(old) if not _is_covered(each, granted))
            control = _grants(self.control.objects.get(key, {}))
            if names := [" ".join(filter(None, each)) for each in lost if each in control]:
                yield (
                    Code.PERMISSION_LOST,
                    self.before.subject(key),
                    f"no longer includes {abbreviate(names, 5)}",
                )

    def lost_keys(self) -> Iterator[Key]:
        """Yield the objects that are gone, terminating or recreated, apart from routine cleanup."""
        live_uids = set(filter(None, map(_live_uid, self.after.objects.values())))
        ignored = {"pods", *_VOLATILE, *self.after.unlistable}
        for key, old in self.before.objects.items():
            uid, new_uid = _live_uid(old), _live_uid(self.after.objects.get(key))
            if uid in (None, new_uid) or key not in self.control.objects or key.resource in ignored:
                continue
            owners = [each.get("uid") for each in old["metadata"].get("ownerReferences") or ()]
            is_routine = (
                # A deleted owner is evaluated instead of its dependents.
                (owners and (key.resource in _HISTORY or live_uids.isdisjoint(owners)))
                or key.resource.endswith(_FLOW_CONTROL)
                or (new_uid and key.resource.endswith((_RBAC, *_SYSTEM_RECORDS)))
            )
            if not is_routine or key.resource not in self.after.resources:
                yield key

    def _missing_objects(self) -> dict[_Problem, bool]:
        """Return a problem for each resource that lost objects, and whether it is only a warning.

        The Kubernetes deprecation policy allows the removal of built-in alpha and beta APIs.
        """
        problems = {}
        for resource, group in itertools.groupby(sorted(self.lost_keys()), lambda k: k.resource):
            keys = list(group)
            is_stored = not set(keys).isdisjoint(self.after.stored_objects(resource))
            if is_stored and resource not in self.after.resources:
                version = self.before.resources[resource].api_version.rpartition("/")[2]
                definition = Key("customresourcedefinitions.apiextensions.k8s.io", "", resource)
                is_expected = not version[1:].isdigit() and definition not in self.before.objects
                state = "still stored but no longer served"
            else:
                users = sorted({self.after.deleted_by.get(key, "") for key in keys} - {""})
                is_expected = resource in _SYSTEM_RECORDS
                state = f"deleted by {' and '.join(users)}" if users else "deleted"
            names = f"{counted(len(keys), 'object')} ({abbreviate([k.path for k in keys], 10)})"
            problem = f"has {names} that {'is' if len(keys) == 1 else 'are'} {state}"
            problems[Code.OBJECTS_LOST, f"resource {resource}", problem] = is_expected
        return problems

    def _lost_endpoints(self) -> Iterator[_Problem]:
        """Yield the Services that lose all endpoints, unless a reported restart explains that."""
        lost = _endpoint_pods(self.before).items() if _SLICES not in self.after.unlistable else ()
        remaining = _endpoint_pods(self.after)
        restarted = {pod for pods in self.restarted().values() for pod in pods}
        for service, pods in sorted(lost):
            if service not in remaining and service != "default/kubernetes" and pods - restarted:
                yield Code.OBJECTS_LOST, f"Service {service}", "loses all its endpoints"

    def _stuck_controllers(self) -> Iterator[_Problem]:
        known = self.control.rejected_writes.keys() | self.before.rejected_writes.keys()
        problems = {
            write: f"is repeatedly denied when it tries to {write.verb} {write.resource}"
            for write, count in self.after.rejected_writes.items()
            if count >= PERSISTENT_REJECTIONS and write not in known
        }
        for write in self.after.unsettled - self.before.unsettled:
            problems[write] = f"continues to {write.verb} {write.resource} for minutes"
        for write, problem in sorted(problems.items()):
            source = self.after.denied_by.get(write)
            cause = f" (denied by {source})" if source else ""
            yield Code.CONTROLLER_STUCK, f"controller {write.user}", problem + cause

    def _changes(self) -> Iterator[_Problem]:
        changed: dict[str, list[str]] = defaultdict(list)
        paths: dict[str, set[str]] = defaultdict(set)
        bootstrap: Counter[str] = Counter()
        for key, new in self.after.objects.items():
            old = self.before.objects.get(key)
            # Two API versions of a resource have different fields.
            same_api = self.before.resources.get(key.resource) == self.after.resources[key.resource]
            fields = set(changed_fields(old, new)) if old and same_api else set()
            if key.resource.endswith((_RBAC, _FLOW_CONTROL)):
                if fields or old is None:
                    kind = self.after.resources[key.resource].kind
                    bootstrap[f"{'changed' if old else 'new'} {kind}"] += 1
            elif fields and not is_generated(new) and key.resource not in _VOLATILE:
                changed[key.resource].append(key.path)
                paths[key.resource] |= fields
        for resource, names in sorted(changed.items()):
            objects = f"{counted(len(names), 'object')} ({abbreviate(names)})"
            problem = f"has changes to {abbreviate(sorted(paths[resource]), 5)} in {objects}"
            yield Code.OBJECTS_CHANGED, f"resource {resource}", problem
        if bootstrap:
            counts = ", ".join(counted(count, noun) for noun, count in sorted(bootstrap.items()))
            yield (
                Code.OBJECTS_CHANGED,
                "default RBAC and flow control configuration",
                f"has {counts}",
            )

    def _new_warnings(self) -> Iterator[_Problem]:
        warned: dict[tuple[str, str], set[str]] = defaultdict(set)
        for _, subject, outcome, (control, before) in self._new_outcomes():
            for path in outcome.warnings - control.warnings - before.warnings:
                warned[subject.partition(" ")[0], path].add(subject.partition(" ")[2])
        for (kind, path), names in sorted(warned.items()):
            problem = f"causes a new API warning{f' about {path}' if path else ''}"
            yield Code.OBJECTS_CHANGED, f"{kind} {abbreviate(sorted(names))}", problem


def changed_fields(old: Any, new: Any, path: str = "") -> Iterator[str]:
    """Yield the paths of the fields that differ. A null or empty field equals an absent one."""
    if old == new or path in _IGNORED_FIELDS or all(v in (None, {}, []) for v in (old, new)):
        return
    if isinstance(old, dict | None) and isinstance(new, dict | None):
        old, new = old or {}, new or {}
        for name in old.keys() | new.keys():
            yield from changed_fields(old.get(name), new.get(name), f"{path}.{name}".lstrip("."))
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for pair in zip(old, new, strict=True):
            yield from changed_fields(*pair, path=f"{path}[]")
    else:
        yield path


def _endpoint_pods(observed: Observation) -> dict[str, set[Key]]:
    """Return the pods behind each Service ("namespace/name") that has a ready endpoint. The pod's
    name is "" for an endpoint outside the cluster."""
    found: dict[str, set[Key]] = defaultdict(set)
    for key, item in observed.of(_SLICES).items():
        service = field(item, "metadata", "labels", "kubernetes.io/service-name")
        for endpoint in item.get("endpoints") or ():
            if service and field(endpoint, "conditions", "ready") is not False:
                pod = Key("pods", key.namespace, field(endpoint, "targetRef", "name") or "")
                found[f"{key.namespace}/{service}"].add(pod)
    return found


def _live_uid(item: Json | None) -> str | None:
    return None if field(item, "metadata", "deletionTimestamp") else field(item, "metadata", "uid")


def _has_new_revision(resource: str, old: Json, new: Json) -> bool:
    """Return whether a Deployment or StatefulSet has started a rollout. A DaemonSet is excluded,
    because it can get a new ControllerRevision without replacing any pod."""
    path: tuple[str, ...]
    if resource == "deployments.apps":
        path, unaffected = ("metadata", "annotations", "deployment.kubernetes.io/revision"), 0
    elif resource == "statefulsets.apps":
        path, strategy = ("status", "updateRevision"), field(new, "spec", "updateStrategy")
        if field(strategy, "type") == "OnDelete":
            return False
        unaffected = field(strategy, "rollingUpdate", "partition") or 0
    else:
        return False
    replicas = field(new, "spec", "replicas") or 0
    return replicas > unaffected and field(old, *path) not in (None, field(new, *path))


def _grants(value: Json) -> set[tuple[str, ...]]:
    """Return a role's permissions as (verb, group, resource, name), or a binding's subjects."""
    grants: set[tuple[str, ...]] = set()
    for rule in value.get("rules") or ():
        groups, names = rule.get("apiGroups") or [""], rule.get("resourceNames") or [""]
        targets = rule.get("resources") or rule.get("nonResourceURLs") or ()
        grants.update(itertools.product(rule["verbs"], groups, targets, names))
    for each in value.get("subjects") or ():
        grants.add((each["kind"], each.get("namespace", ""), each["name"], ""))
    return grants


def _is_covered(grant: tuple[str, ...], granted: set[tuple[str, ...]]) -> bool:
    *parts, name = grant
    broader = itertools.product(*((part, "*") for part in parts), (name, ""))
    return not granted.isdisjoint(broader)
