"""Changes the restored objects so that the control plane can run without the rest of the cluster.

These changes are made once, while no controller runs and admission webhooks are turned off.
"""

import base64
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from pawl.rehearsal.client import Client, list_objects, observe
from pawl.rehearsal.credentials import path_of
from pawl.rehearsal.objects import CANARY_NAMESPACE, Json, Key, Observation, field, is_ready
from pawl.rehearsal.processes import Inconclusive
from pawl.rehearsal.stubs import Webhooks
from pawl.rehearsal.waiting import polls

POLICY_RELOAD_SECONDS = 15.0
WEBHOOK_PLUGINS = ("MutatingAdmissionWebhook", "ValidatingAdmissionWebhook")
_API_SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
_DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
_ADMISSION_GROUP = "admissionregistration.k8s.io"


def prepare(
    api: Client, webhooks: Webhooks, omit: Callable[[str, list[str]], None]
) -> tuple[Observation, frozenset[str]]:
    """Remove aggregated APIs, redirect webhooks to the stub, and set up the canary.

    Args:
        omit: Receives a description and the names of each part that is not rehearsed.

    Returns:
        The objects before any controller has run, and the custom resources that need a conversion
        webhook. The stub does not convert fields, so these must not be validated or rewritten.
    """
    bundle = base64.b64encode(Path(path_of("ca.crt")).read_bytes()).decode()
    aggregated, converted, rejected = [], [], []
    for service in list_objects(api, _API_SERVICES)[1]:
        if field(service, "spec", "service"):
            aggregated.append(name := service["metadata"]["name"])
            api.send("DELETE", f"{_API_SERVICES}/{name}")
    for definition in list_objects(api, _DEFINITIONS)[1]:
        if field(definition, "spec", "conversion", "strategy") == "Webhook":
            converted.append(name := definition["metadata"]["name"])
            client = {"url": webhooks.register(), "caBundle": bundle, "service": None}
            patch: Json = {"spec": {"conversion": {"webhook": {"clientConfig": client}}}}
            api.send("PATCH", f"{_DEFINITIONS}/{name}", patch)

    snapshot = observe(api)
    for key, patch in patches(snapshot, webhooks, bundle):
        if not api.send("PATCH", snapshot.url(key), patch).is_success:
            rejected.append(snapshot.subject(key))
    labels = {"pod-security.kubernetes.io/enforce": "privileged"}
    _create(api, "/api/v1/namespaces", {"name": CANARY_NAMESPACE, "labels": labels})
    _create(api, f"/api/v1/namespaces/{CANARY_NAMESPACE}/serviceaccounts", {"name": "default"})

    omit("the removed APIServices", aggregated)
    omit("validation of the custom resources that need a conversion webhook", converted)
    omit("objects that pawl could not adapt to the sandbox", rejected)
    return snapshot, frozenset(converted)


def require_same_cluster(snapshot: Observation, machine_ids: frozenset[str]) -> None:
    """Raise `Inconclusive` if the snapshot has none of the cluster's nodes."""
    stored = (field(n, "status", "nodeInfo", "machineID") for n in snapshot.of("nodes").values())
    if machine_ids and machine_ids.isdisjoint(stored):
        raise Inconclusive(
            "The snapshot contains none of this cluster's nodes, so it belongs to another cluster "
            "or is too old. Run `pawl check rehearse` without --snapshot to take a new one."
        )


def _create(api: Client, url: str, metadata: Json) -> None:
    """Create an object for the canary. The API server applies the patched policy bindings with a
    delay, so it may reject the first attempts."""
    for _ in polls(POLICY_RELOAD_SECONDS):
        if (status := api.send("POST", url, {"metadata": metadata}).status) in (201, 409):
            return
    raise Inconclusive(
        f"The API server rejected the namespace {CANARY_NAMESPACE}, which pawl needs for its test "
        f"workloads (HTTP status {status}). Exempt it from the cluster's admission rules."
    )


def patches(snapshot: Observation, webhooks: Webhooks, bundle: str) -> Iterator[tuple[Key, Json]]:
    """Yield the merge patches for the restored objects. `bundle` is the stub's CA in base64."""
    uids = {value["metadata"]["uid"] for value in snapshot.objects.values()}
    evicting = {key.name for key, node in snapshot.of("nodes").items() if _evicts_pods(node)}
    for key, value in snapshot.objects.items():
        plural, _, group = key.resource.partition(".")
        if group == _ADMISSION_GROUP and plural.endswith("webhookconfigurations"):
            hooks = []
            for hook in value.get("webhooks") or ():
                name = f"webhook {hook['name']} in {snapshot.subject(key)}"
                url = webhooks.register(name if hook.get("failurePolicy") == "Fail" else "")
                client = {"url": url, "caBundle": bundle}
                hooks.append(hook | {"clientConfig": client, "timeoutSeconds": 30})
            yield key, {"webhooks": hooks}
        elif group == _ADMISSION_GROUP and plural.endswith("policybindings"):
            yield key, _exempt_canary(field(value, "spec", "matchResources", "namespaceSelector"))
        elif key.resource == "cronjobs.batch":
            yield key, {"spec": {"suspend": True}}  # Its Jobs would depend on the time of day.
        elif key.resource == "pods" and value["spec"].get("nodeName") in evicting:
            # The first matching toleration determines when a pod is evicted.
            tolerations = value["spec"].get("tolerations") or ()
            forever = {"operator": "Exists", "effect": "NoExecute"}
            yield key, {"spec": {"tolerations": [forever, *tolerations]}}
        # The garbage collector would delete the dependents of removed objects, such as Secrets.
        owners = value["metadata"].get("ownerReferences") or []
        if (remaining := [owner for owner in owners if owner["uid"] in uids]) != owners:
            yield key, {"metadata": {"ownerReferences": remaining}}


def _evicts_pods(node: Json) -> bool:
    taints = field(node, "spec", "taints") or ()
    return not is_ready(node) or any(taint["effect"] == "NoExecute" for taint in taints)


def _exempt_canary(selector: Any) -> Json:
    label = "kubernetes.io/metadata.name"
    exemption = {"key": label, "operator": "NotIn", "values": [CANARY_NAMESPACE]}
    expressions = [*(field(selector, "matchExpressions") or ()), exemption]
    return {"spec": {"matchResources": {"namespaceSelector": {"matchExpressions": expressions}}}}
