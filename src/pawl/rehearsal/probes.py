"""Builds the dry-run requests that test whether objects can still be updated and created."""

import re
from collections.abc import Collection, Iterable, Iterator

from pawl.rehearsal.denials import denied_by
from pawl.rehearsal.objects import (
    Json,
    Observation,
    Outcome,
    Probe,
    Resource,
    controller_of,
    field,
    is_generated,
    lost_fields,
)

TIMEOUT_STATUSES = (0, 429, 503, 504)
"""The statuses of a request that the API server did not process. 0 means no response."""
_DRY_RUN = "?dryRun=All"
_PODS = Resource(api_version="v1", plural="pods", kind="Pod")
_UPDATE = {"metadata": {"annotations": {"pawl-rehearsal": "probe"}}}
_POD_TEMPLATES = {
    "deployments.apps": ("spec", "template"),
    "statefulsets.apps": ("spec", "template"),
    "daemonsets.apps": ("spec", "template"),
    "replicasets.apps": ("spec", "template"),
    "replicationcontrollers": ("spec", "template"),
    "jobs.batch": ("spec", "template"),
    "cronjobs.batch": ("spec", "jobTemplate", "spec", "template"),
}
_BOOTSTRAP_LABELS = {"kubernetes.io/bootstrapping", "kube-aggregator.kubernetes.io/automanaged"}
"""The labels of the default objects that the API server itself creates and updates."""
_FIELD_PATH = re.compile(r'(?:\d+ \S+ ")?((?:spec|metadata)(?:\.\w+|\[\d+\])+)')
_SUBSCRIPT = re.compile(r"\[[^\]]*\]")


def requests(
    state: Observation, excluded: Collection[str]
) -> Iterator[tuple[Probe, str, str, Json]]:
    """Yield each probe with its method, path and body, except for the `excluded` resources.

    Each object is updated, except the API server's own defaults. It is also created again, because
    the API server tolerates existing invalid values on update, and validates a new object before it
    checks for a name conflict. Of the objects that a built-in controller generates, one per owner
    is updated.
    """
    seen = set()
    for key, value in state.objects.items():
        metadata, owner = value["metadata"], controller_of(value)
        is_default = not _BOOTSTRAP_LABELS.isdisjoint(metadata.get("labels") or ())
        if key.resource in excluded or is_default or metadata.get("deletionTimestamp"):
            continue
        resource, subject = state.resources[key.resource], state.subject(key)
        if is_generated(value) or (owner and key.resource == "pods"):
            subject = f"{resource.kind} of {owner['kind']} {key._replace(name=owner['name']).path}"
        if subject in seen:
            continue
        seen.add(subject)
        yield Probe("update", subject), "PATCH", state.url(key) + _DRY_RUN, _UPDATE
        # The API server generates a Job's selector, and rejects a new Job that already has one.
        if not is_generated(value) and key.resource != "jobs.batch":
            url = resource.url(key.namespace) + _DRY_RUN
            probe = Probe("create", subject)
            if owner and key.resource == "pods":  # Its operator must recreate it after a drain.
                probe = Probe("pod", subject.removeprefix("Pod of "))
            yield probe, "POST", url, _as_new(value, resource)
        path = None if _is_finished_job(value) else _POD_TEMPLATES.get(key.resource)
        if path and not is_generated(value) and (template := field(value, *path)):
            url = _PODS.url(key.namespace) + _DRY_RUN
            yield Probe("pod", subject), "POST", url, _pod_of(value, template)


def outcome(
    status: int, body: Json, warnings: Iterable[str], pod: Json | None = None
) -> Outcome | None:
    """Reduce the response to a probe to its status and field paths. Return None if the API server
    was too busy to process the request. `pod` is the pod that the probe sent, if any."""
    if status in TIMEOUT_STATUSES:
        return None
    paths = (match[1] if (match := _FIELD_PATH.match(text)) else "" for text in warnings)
    warned = frozenset(_SUBSCRIPT.sub("[]", path) for path in paths)
    # 409 follows successful validation, and 404 means that the object has just been deleted.
    # ResourceQuota is the last admission plugin, and the probe pod is one more than the cluster
    # needs (k8s.io/apiserver, admission/plugin/resourcequota). Only its message identifies it.
    is_over_quota = status == 403 and "exceeded quota: " in str(body.get("message"))
    if 200 <= status < 300 or status in (404, 409) or is_over_quota:
        dropped = frozenset(lost_fields(pod, body) if status < 300 else ())
        return Outcome(warnings=warned, dropped=dropped)
    causes = field(body, "details", "causes") or ()
    fields = frozenset(_SUBSCRIPT.sub("[]", each["field"]) for each in causes if each.get("field"))
    return Outcome(status, fields, warned, denied_by(body))


def _is_finished_job(value: Json) -> bool:
    conditions = field(value, "status", "conditions")
    return isinstance(conditions, list) and any(
        field(each, "type") in ("Complete", "Failed") and field(each, "status") == "True"
        for each in conditions
    )


def _as_new(value: Json, resource: Resource) -> Json:
    """Return an object without the fields that the API server assigns."""
    kept = ("name", "namespace", "labels", "annotations", "finalizers")
    metadata = {name: item for name, item in value["metadata"].items() if name in kept}
    new = value | {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata}
    if resource.name == "services":
        allocated = ["healthCheckNodePort"]
        if value["spec"].get("clusterIP") != "None":
            allocated += ["clusterIP", "clusterIPs"]
        spec = new["spec"] = {k: item for k, item in value["spec"].items() if k not in allocated}
        spec["ports"] = [port | {"nodePort": None} for port in spec.get("ports") or ()]
    return new


def _pod_of(workload: Json, template: Json) -> Json:
    """Return the pod that a workload's controller would create."""
    claims = [each["metadata"]["name"] for each in workload["spec"].get("volumeClaimTemplates", ())]
    volumes = [each for each in template["spec"].get("volumes", ()) if each["name"] not in claims]
    volumes += [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in claims]
    metadata = {name: field(template, "metadata", name) for name in ("labels", "annotations")}
    return {
        "metadata": metadata | {"name": "pawl-rehearsal-probe"},
        "spec": template["spec"] | {"volumes": volumes},
    }
