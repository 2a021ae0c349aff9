"""CRDs, aggregated APIs and admission webhooks, with the state of the pods behind them.

All through v1, and of each only the fields that are judged: a CRD's schema can be a megabyte.
"""

from __future__ import annotations

import asyncio
import base64
import binascii
from collections.abc import Awaitable, Callable

from cryptography import x509
from msgspec import field

from pawl.adapters.kube.client import KubeClient, KubeRefused
from pawl.adapters.kube.objects import Anything, Slice
from pawl.adapters.kube.paths import object_path, segment
from pawl.compat.adapters.definitions import FEW, CrdObject
from pawl.compat.ownership import owner_of
from pawl.compat.scan.facts import (
    ApiServiceFact,
    Backend,
    Counted,
    Definition,
    Hook,
    Missed,
    ScanFact,
)
from pawl.model.errors import PawlError
from pawl.workloads.kinds import PATHS
from pawl.workloads.object_parts import Api, BriefMeta, Condition
from pawl.workloads.objects import HookServicePart, HooksPart

KINDS = ("ValidatingWebhookConfiguration", "MutatingWebhookConfiguration")


class _ApiSpec(Api, frozen=True, kw_only=True):
    service: HookServicePart | None = None
    ca: str | None = field(name="caBundle", default="")


class _ApiStatus(Api, frozen=True, kw_only=True):
    conditions: tuple[Condition, ...] | None = None


class _ApiService(Api, frozen=True, kw_only=True):
    metadata: BriefMeta
    spec: _ApiSpec = _ApiSpec()
    status: _ApiStatus = _ApiStatus()


async def definitions(
    client: KubeClient,
) -> tuple[tuple[ScanFact, ...], frozenset[tuple[str, str]]]:
    """Facts of every CRD, and the (apiVersion, kind)s that their owners mark as deprecated: a
    request for one of those would set the metric. Raises PawlError."""
    found = await client.every(PATHS["CustomResourceDefinition"], CrdObject, FEW)
    deprecated: set[tuple[str, str]] = set()
    backends: dict[str, Backend] = {}  # a provider has one webhook for a thousand definitions
    facts: list[ScanFact] = [Counted(what="CRDs", objects=len(found))]
    for crd in found:
        group = crd.metadata.name.partition(".")[2]
        deprecated |= {
            (f"{group}/{v.name}", crd.spec.names.kind) for v in crd.spec.versions if v.deprecated
        }
        conversion = crd.spec.conversion
        calls = conversion.webhook.client_config if conversion.webhook else None
        webhook = ""
        backend: Backend | None = None
        if conversion.strategy == "Webhook" and calls:
            webhook = calls.service.full if calls.service else calls.url or ""
            if calls.service:
                backend = backends.get(webhook) or await _backend(client, calls.service)
                backends[webhook] = backend
        facts.append(
            Definition(
                name=crd.metadata.name,
                kind=crd.spec.names.kind,
                versions=crd.spec.versions,
                stored=crd.status.stored_versions or (),
                webhook=webhook,
                backend=backend,
                ca_expires=expires(calls.ca) if webhook and calls else None,
                owner=owner_of(crd.metadata.annotations, crd.metadata.labels),
            )
        )
    return tuple(facts), frozenset(deprecated)


async def api_services(client: KubeClient) -> tuple[ScanFact, ...]:
    facts: list[ScanFact] = []
    for found in await client.every(PATHS["APIService"], _ApiService):
        if found.spec.service is None:
            continue
        condition = next(
            (c for c in found.status.conditions or () if c.type == "Available"), Condition()
        )
        facts.append(
            ApiServiceFact(
                name=found.metadata.name,
                service=found.spec.service.full,
                available=condition.status == "True",
                why=": ".join(p for p in (condition.reason, condition.message[:200]) if p),
                ca_expires=expires(found.spec.ca or ""),
            )
        )
    return tuple(facts)


async def hooks(client: KubeClient) -> tuple[ScanFact, ...]:
    facts: list[ScanFact] = []
    for kind in KINDS:
        for configuration in await client.every(PATHS[kind], HooksPart):
            about = configuration.metadata
            for hook in configuration.webhooks or ():
                facts.append(
                    Hook(
                        kind=kind,
                        configuration=about.name,
                        name=hook.name,
                        rules=hook.rules or (),
                        fails_closed=hook.failure_policy == "Fail",
                        ca_expires=expires(hook.client_config.ca),
                        owner=owner_of(about.annotations, about.labels),
                    )
                )
    return tuple(facts)


async def _backend(client: KubeClient, service: HookServicePart) -> Backend:
    """Whether the Service is there and what is ready behind it, by its EndpointSlices."""
    try:
        await client.get(object_path(service.namespace, "Service", service.name), Anything)
    except KubeRefused as error:
        if error.code == 404:
            return Backend(service=service.full, exists=False)
        raise
    slices = await client.every(
        f"/apis/discovery.k8s.io/v1/namespaces/{segment(service.namespace)}/endpointslices",
        Slice,
        {"labelSelector": f"kubernetes.io/service-name={service.name}"},
    )
    ready = sum(e.conditions.ready is not False for s in slices for e in s.endpoints or ())
    return Backend(service=service.full, ready=ready)


def expires(bundle: str) -> float | None:
    """When the last certificate of a base64 CA bundle ends, and with it the trust (a renewal leaves
    the old one beside the new). None where there is none, or none that can be read."""
    try:
        certificates = x509.load_pem_x509_certificates(base64.b64decode(bundle))
    except (ValueError, binascii.Error):
        return None
    return max((c.not_valid_after_utc.timestamp() for c in certificates), default=None)


Part = Callable[[], Awaitable[tuple[ScanFact, ...]]]


async def guarded(where: str, part: Part) -> tuple[ScanFact, ...]:
    """Return the facts of one source, or a `Missed` if it fails."""
    try:
        return await part()
    except PawlError as error:
        return (Missed(where=where, why=str(error)),)


async def read(client: KubeClient) -> tuple[ScanFact, ...]:
    """Facts of aggregated APIs and webhooks."""
    parts = await asyncio.gather(
        guarded("live/apiservices.apiregistration.k8s.io", lambda: api_services(client)),
        guarded("live/webhookconfigurations", lambda: hooks(client)),
    )
    return tuple(fact for part in parts for fact in part)
