"""Changes the restored objects so that the control plane can run without the rest of the cluster.

These changes are made once, while no controller runs and admission webhooks are turned off.
"""

from __future__ import annotations

import base64
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from pawl.core.model.plural import abbreviate
from pawl.rehearsal.client import Client, list_objects, observe
from pawl.rehearsal.credentials import path_of
from pawl.rehearsal.objects import CANARY_NAMESPACE, Json, Key, Observation, field
from pawl.rehearsal.stand_ins import Webhooks

WEBHOOK_PLUGINS = ("MutatingAdmissionWebhook", "ValidatingAdmissionWebhook")
_API_SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
_DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
_ADMISSION_GROUP = "admissionregistration.k8s.io"


class Prepared(msgspec.Struct, frozen=True, kw_only=True):
    """The result of the preparation.

    Attributes:
        snapshot: The objects before any controller has run.
        converted: The custom resources that need a conversion webhook. The stand-in does not
            convert their fields, so they are neither validated nor written back.
        omitted: Descriptions of the parts of the cluster that are not rehearsed.
    """

    snapshot: Observation
    converted: frozenset[str]
    omitted: list[str]


def prepare(api: Client, webhooks: Webhooks) -> Prepared:
    """Remove aggregated APIs, redirect webhooks to the stand-in, and set up the canary."""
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
    namespace = {"metadata": {"name": CANARY_NAMESPACE, "labels": labels}}
    api.send("POST", "/api/v1/namespaces", namespace)
    account = {"metadata": {"name": "default"}}
    api.send("POST", f"/api/v1/namespaces/{CANARY_NAMESPACE}/serviceaccounts", account)

    omitted = {
        "the aggregated APIs {}": aggregated,
        "validation of the custom resources that need a conversion webhook ({})": converted,
        "objects that pawl could not adapt to the sandbox ({})": rejected,
    }
    return Prepared(
        snapshot=snapshot,
        converted=frozenset(converted),
        omitted=[text.format(abbreviate(names, 10)) for text, names in omitted.items() if names],
    )


def patches(snapshot: Observation, webhooks: Webhooks, bundle: str) -> Iterator[tuple[Key, Json]]:
    """Yield the merge patches for the restored objects. `bundle` is the stand-in's CA in base64."""
    uids = {value["metadata"]["uid"] for value in snapshot.objects.values()}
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
        # The garbage collector would delete the dependents of removed objects, such as Secrets.
        owners = value["metadata"].get("ownerReferences") or []
        if (remaining := [owner for owner in owners if owner["uid"] in uids]) != owners:
            yield key, {"metadata": {"ownerReferences": remaining}}


def _exempt_canary(selector: Any) -> Json:
    label = "kubernetes.io/metadata.name"
    exemption = {"key": label, "operator": "NotIn", "values": [CANARY_NAMESPACE]}
    expressions = [*(field(selector, "matchExpressions") or ()), exemption]
    return {"spec": {"matchResources": {"namespaceSelector": {"matchExpressions": expressions}}}}
