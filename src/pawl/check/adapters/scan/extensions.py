"""Read CRDs, aggregated APIs and admission webhooks, and the readiness of their backends.

All requests use the v1 APIs. Only the fields that the scan evaluates are decoded, because a CRD's
schema can be a megabyte in size.
"""

import base64
import binascii

from cryptography import x509

from pawl.check.adapters.definitions import CRD_PAGE_QUERY, CrdObject
from pawl.check.ownership import owner_of
from pawl.check.scan.facts import (
    AdmissionWebhookFact,
    ApiServiceFact,
    Backend,
    CrdFact,
    ScanFact,
    ScannedCount,
)
from pawl.core.adapters.kube.applications import endpoint_slices, endpoints_of
from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.objects import ApiServiceObject, IgnoredResponse
from pawl.core.adapters.kube.paths import object_path
from pawl.core.model.kube.api_objects import HooksPart, ObjectRef
from pawl.core.model.kube.kinds import PATHS

WEBHOOK_KINDS = ("ValidatingWebhookConfiguration", "MutatingWebhookConfiguration")


async def read_crds(
    client: KubeClient,
) -> tuple[tuple[ScanFact, ...], frozenset[tuple[str, str]]]:
    """Read all CustomResourceDefinitions.

    Returns:
        The scan facts, and the (apiVersion, kind) pairs that the CRDs mark as deprecated.
            Requesting one of these would set the deprecated API metric.

    Raises:
        PawlError: An API request failed.
    """
    crds = await client.list_all(PATHS["CustomResourceDefinition"], CrdObject, CRD_PAGE_QUERY)
    deprecated: set[tuple[str, str]] = set()
    backends: dict[str, Backend] = {}  # cached, because a thousand CRDs can share one webhook
    facts: list[ScanFact] = [ScannedCount(what="CRDs", objects=len(crds))]
    for crd in crds:
        group = crd.metadata.name.partition(".")[2]
        deprecated |= {
            (f"{group}/{v.name}", crd.spec.names.kind) for v in crd.spec.versions if v.deprecated
        }
        conversion = crd.spec.conversion
        client_config = conversion.webhook.client_config if conversion.webhook else None
        webhook = ""
        backend: Backend | None = None
        if conversion.strategy == "Webhook" and client_config:
            webhook = (
                client_config.service.key if client_config.service else client_config.url or ""
            )
            if client_config.service:
                backend = backends.get(webhook) or await _read_backend(
                    client, client_config.service
                )
                backends[webhook] = backend
        facts.append(
            CrdFact(
                name=crd.metadata.name,
                kind=crd.spec.names.kind,
                versions=crd.spec.versions,
                stored=crd.status.stored_versions or (),
                webhook=webhook,
                backend=backend,
                ca_expires=ca_bundle_expiry(client_config.ca)
                if webhook and client_config
                else None,
                owner=owner_of(crd.metadata.annotations, crd.metadata.labels),
            )
        )
    return tuple(facts), frozenset(deprecated)


async def read_api_services(client: KubeClient) -> tuple[ScanFact, ...]:
    """Read the APIServices that are backed by a Service, with their availability."""
    facts: list[ScanFact] = []
    for api_service in await client.list_all(PATHS["APIService"], ApiServiceObject):
        if api_service.spec.service is None:
            continue
        condition = api_service.available
        facts.append(
            ApiServiceFact(
                name=api_service.metadata.name,
                service=api_service.spec.service.key,
                available=condition.status == "True",
                why=": ".join(p for p in (condition.reason, condition.message[:200]) if p),
                ca_expires=ca_bundle_expiry(api_service.spec.ca or ""),
            )
        )
    return tuple(facts)


async def read_admission_webhooks(client: KubeClient) -> tuple[ScanFact, ...]:
    """Read all validating and mutating admission webhooks."""
    facts: list[ScanFact] = []
    for kind in WEBHOOK_KINDS:
        for configuration in await client.list_all(PATHS[kind], HooksPart):
            metadata = configuration.metadata
            for hook in configuration.webhooks or ():
                facts.append(
                    AdmissionWebhookFact(
                        kind=kind,
                        configuration=metadata.name,
                        name=hook.name,
                        rules=hook.rules or (),
                        fails_closed=hook.failure_policy == "Fail",
                        ca_expires=ca_bundle_expiry(hook.client_config.ca),
                        owner=owner_of(metadata.annotations, metadata.labels),
                    )
                )
    return tuple(facts)


async def _read_backend(client: KubeClient, service: ObjectRef) -> Backend:
    """Check whether a webhook's Service exists, and count its ready endpoints."""
    try:
        await client.get(object_path(service.namespace, "Service", service.name), IgnoredResponse)
    except KubeRefused as error:
        if error.code == 404:
            return Backend(service=service.key, exists=False)
        raise
    slices = await endpoint_slices(client, service.namespace, service.name)
    ready = sum(len(endpoints_of(each).ready) for each in slices)
    return Backend(service=service.key, ready=ready)


def ca_bundle_expiry(bundle: str) -> float | None:
    """Return when a base64-encoded CA bundle expires, in seconds since the epoch.

    The latest expiry counts, because a renewed bundle also contains the old certificate. Returns
    None if the bundle is empty or invalid.
    """
    try:
        certificates = x509.load_pem_x509_certificates(base64.b64decode(bundle))
    except ValueError, binascii.Error:
        return None
    return max((c.not_valid_after_utc.timestamp() for c in certificates), default=None)
