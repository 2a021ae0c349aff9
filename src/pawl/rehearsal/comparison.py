"""Compares the observations of two stages, and reports the differences as findings.

No rule here refers to a specific release or incident. Findings contain object names and field
paths, but never the values of fields.
"""

from __future__ import annotations

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any

import msgspec

from pawl.core.model.findings import Finding, Severity
from pawl.core.model.plural import abbreviate, counted
from pawl.rehearsal.objects import (
    Json,
    Key,
    Observation,
    Outcome,
    controller_of,
    field,
    is_ready,
    storage_prefixes,
)

CODES = {
    "R001": "a component exits or does not start working",
    "R002": "stored objects cannot be listed",
    "R003": "a workload is restarted",
    "R004": "the pods of a workload are rejected",
    "R005": "an object can no longer be updated or created",
    "R006": "the API server calls a webhook during startup",
    "R007": "a permission is lost",
    "R008": "the rollback does not work",
    "R009": "objects are deleted or no longer served",
    "R010": "a controller does not finish its work",
    "R011": "the new version changes objects",
    "R012": "the API server returns a new warning",
}
PERSISTENT_REJECTIONS = 3
"""A controller retries a rejected write, so fewer rejections than this indicate a race."""
_RBAC = "rbac.authorization.k8s.io"
_BOOTSTRAP_GROUPS = (_RBAC, "flowcontrol.apiserver.k8s.io")
"""The API groups whose default objects the API server updates in every minor version."""
_VOLATILE = {
    *("jobs.batch", "certificatesigningrequests.certificates.k8s.io"),
    *("endpoints", "endpointslices.discovery.k8s.io", "apiservices.apiregistration.k8s.io"),
}
"""The resources that change with time, or only as a result of changes to other objects."""
_IGNORED_FIELDS = {"status", "metadata.resourceVersion", "metadata.generation", "spec.taints"}
_TRY_ANOTHER = "Check the release notes, and rehearse the latest patch release."


class Comparison(msgspec.Struct, frozen=True, kw_only=True):
    """The observations that one stage is judged by.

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
        found = [
            *self._unlistable(),
            *self._restarts(),
            *self._rejections(),
            *self._startup_webhooks(),
            *self._lost_permissions(),
            *self._missing_objects(),
            *self._stuck_controllers(),
        ]
        return found if self.is_rollback else [*found, *self._changes(), *self._new_warnings()]

    def unlistable(self) -> list[str]:
        """Return the resources that cannot be listed, unless the control stage has that problem."""
        return sorted(self.after.unlistable.keys() - self.control.unlistable.keys())

    def restarted(self) -> dict[str, list[Key]]:
        """Return the deleted pods of each workload that is restarted, by "Kind namespace/name".

        A workload whose rollout has started is included even if it has lost no pod yet, because an
        unready pod can delay the rollout.
        """
        restarted: dict[str, list[Key]] = {}
        # Pods on these nodes are evicted after a time, whichever version runs.
        evicting = {key.name for key, node in self.before.of("nodes").items() if _evicts(node)}
        for key, pod in self.before.of("pods").items():
            is_active = field(pod, "status", "phase") not in ("Succeeded", "Failed")
            is_job = controller_of(pod).get("kind") == "Job"
            if not is_active or is_job or pod["spec"].get("nodeName") in evicting:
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

    def _finding(
        self, code: str, severity: Severity, subject: str, problem: str, remedy: str
    ) -> Finding:
        message = f"{problem} after {self.stage}"
        return Finding(
            code=f"PAWL-{code}", severity=severity, subject=subject, message=message, remedy=remedy
        )

    def _unlistable(self) -> Iterator[Finding]:
        for resource in self.unlistable():
            names = sorted(
                key.removeprefix(prefix)
                for prefix in storage_prefixes(resource)
                for key in self.after.stored
                if key.startswith(prefix)
            )
            yield self._finding(
                "R002",
                Severity.BLOCKER,
                f"resource {resource}",
                f"cannot be listed (HTTP status {self.after.unlistable[resource]})",
                f"etcd stores these objects: {abbreviate(names, 10) or 'none'}. Before the "
                "upgrade, rewrite them in a current API version or delete them.",
            )

    def _restarts(self) -> Iterator[Finding]:
        for workload, pods in self.restarted().items():
            users = sorted({self.after.deleted_by.get(pod, "a controller") for pod in pods})
            cause = f"{' and '.join(users)} deletes {counted(len(pods), 'pod')}"
            yield self._finding(
                "R003",
                Severity.WARNING if self.is_rollback else Severity.BLOCKER,
                workload,
                f"is restarted ({cause if pods else 'its revision changes'})",
                "Rehearse the latest patch release, or plan for the restart of this workload.",
            )

    def _new_outcomes(self) -> Iterator[tuple[str, str, Outcome, tuple[Outcome, Outcome]]]:
        """Yield the action, subject, outcome and earlier outcomes of each repeated probe."""
        for probe, outcome in sorted(self.after.probes.items()):
            if (control := self.control.probes.get(probe)) is not None:
                yield *probe, outcome, (control, self.before.probes.get(probe, control))

    def _rejections(self) -> Iterator[Finding]:
        for action, subject, outcome, earlier in self._new_outcomes():
            if not outcome.status or any(
                old.status == outcome.status and outcome.fields <= old.fields for old in earlier
            ):
                continue
            fields = ", ".join(sorted(outcome.fields))
            reason = f"(HTTP status {outcome.status}{f', {fields}' if fields else ''})"
            remedy = (
                "Fix the fields before the upgrade."
                if fields
                else "Check the admission plugins and policies that apply to it."
            )
            if action == "pod":
                problem = f"can no longer create pods {reason}"
                yield self._finding("R004", Severity.BLOCKER, subject, problem, remedy)
            else:
                problem = f"can no longer be {action}d {reason}"
                yield self._finding("R005", Severity.WARNING, subject, problem, remedy)

    def _startup_webhooks(self) -> Iterator[Finding]:
        calls = self.after.startup_calls - self.control.webhook_calls - self.before.startup_calls
        for webhook, group in itertools.groupby(sorted(calls), key=lambda call: call[0]):
            resources = ", ".join(resource for _, resource in group)
            yield self._finding(
                "R006",
                Severity.WARNING,
                webhook,
                f"has `failurePolicy: Fail` and is called for {resources} while the API server "
                "is starting",
                "The API server may not start while the webhook is unavailable. Exclude these "
                "resources from the webhook's rules, or exclude the user system:apiserver with "
                "`matchConditions`.",
            )

    def _lost_permissions(self) -> Iterator[Finding]:
        for key, old in self.before.objects.items():
            new = self.after.objects.get(key)
            if not key.resource.endswith(_RBAC) or new is None or new == old:
                continue
            granted = _grants(new)
            lost = sorted(each for each in _grants(old) if not _is_covered(each, granted))
            control = _grants(self.control.objects.get(key, {}))
            if names := [" ".join(filter(None, each)) for each in lost if each in control]:
                yield self._finding(
                    "R007",
                    Severity.WARNING,
                    self.before.subject(key),
                    f"no longer includes {abbreviate(names, 5)}",
                    "If a client needs this access, grant it with a role and binding of your own.",
                )

    def _missing_objects(self) -> Iterator[Finding]:
        missing: dict[tuple[str, bool], list[str]] = defaultdict(list)
        for key, old in self.before.objects.items():
            if key in self.after.objects or key not in self.control.objects:
                continue
            is_dependent = (
                old["metadata"].get("ownerReferences") and key.resource in self.after.resources
            )
            if is_dependent or key.resource in ("pods", *_VOLATILE, *self.after.unlistable):
                continue
            keys = {prefix + key.path for prefix in storage_prefixes(key.resource)}
            missing[key.resource, bool(keys & self.after.stored)].append(key.path)
        for (resource, is_stored), names in sorted(missing.items()):
            if is_stored or not resource.endswith(_BOOTSTRAP_GROUPS[1]):
                state = "still stored but no longer served" if is_stored else "deleted"
                yield self._finding(
                    "R009",
                    Severity.WARNING,
                    f"resource {resource}",
                    f"has {counted(len(names), 'object')} ({abbreviate(names, 10)}) that "
                    f"{'is' if len(names) == 1 else 'are'} {state}",
                    "If you need these objects, migrate them to a supported API or back them up.",
                )

    def _stuck_controllers(self) -> Iterator[Finding]:
        known = self.control.rejected_writes.keys() | self.before.rejected_writes.keys()
        problems = {
            write: f"is repeatedly denied when it tries to {write.verb} {write.resource}"
            for write, count in self.after.rejected_writes.items()
            if count >= PERSISTENT_REJECTIONS and write not in known
        }
        for write in self.after.unsettled - self.before.unsettled:
            problems[write] = f"continues to {write.verb} {write.resource} for minutes"
        for write, problem in sorted(problems.items()):
            subject = f"controller {write.user}"
            yield self._finding("R010", Severity.WARNING, subject, problem, _TRY_ANOTHER)

    def _changes(self) -> Iterator[Finding]:
        changed: dict[str, list[str]] = defaultdict(list)
        paths: dict[str, set[str]] = defaultdict(set)
        bootstrap: Counter[str] = Counter()
        for key, new in self.after.objects.items():
            old = self.before.objects.get(key)
            # Two API versions of a resource have different fields.
            same_api = self.before.resources.get(key.resource) == self.after.resources[key.resource]
            fields = set(changed_fields(old, new)) if old and same_api else set()
            if key.resource.endswith(_BOOTSTRAP_GROUPS):
                if fields or old is None:
                    kind = self.after.resources[key.resource].kind
                    bootstrap[f"{'changed' if old else 'new'} {kind}"] += 1
            elif fields and not _is_derived(key, new):
                changed[key.resource].append(key.path)
                paths[key.resource] |= fields
        for resource, names in sorted(changed.items()):
            yield self._finding(
                "R011",
                Severity.INFO,
                f"resource {resource}",
                f"has changes to {abbreviate(sorted(paths[resource]), 5)} in "
                f"{counted(len(names), 'object')} ({abbreviate(names)})",
                "No action is needed, unless a GitOps tool reports these fields as drift.",
            )
        if bootstrap:
            counts = ", ".join(counted(count, noun) for noun, count in sorted(bootstrap.items()))
            subject = "default RBAC and flow control configuration"
            yield self._finding(
                "R011", Severity.INFO, subject, f"has {counts}", "No action is needed."
            )

    def _new_warnings(self) -> Iterator[Finding]:
        warned: dict[tuple[str, str], set[str]] = defaultdict(set)
        for _, subject, outcome, (control, before) in self._new_outcomes():
            for path in outcome.warnings - control.warnings - before.warnings:
                warned[subject.partition(" ")[0], path].add(subject.partition(" ")[2])
        for (kind, path), names in sorted(warned.items()):
            yield self._finding(
                "R012",
                Severity.INFO,
                f"{kind} {abbreviate(sorted(names))}",
                f"causes a new API warning{f' about {path}' if path else ''}",
                "To read the warning, run `kubectl apply --dry-run=server` after the upgrade.",
            )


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


def _live_uid(pod: Json | None) -> str | None:
    return None if field(pod, "metadata", "deletionTimestamp") else field(pod, "metadata", "uid")


def _evicts(node: Json) -> bool:
    taints = field(node, "spec", "taints") or ()
    is_temporary = any(each["effect"] == "NoExecute" and each.get("timeAdded") for each in taints)
    return is_temporary or not is_ready(node)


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


def _is_derived(key: Key, value: Json) -> bool:
    is_generated = controller_of(value).get("apiVersion") in ("v1", "apps/v1", "batch/v1")
    return is_generated or key.resource in _VOLATILE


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
