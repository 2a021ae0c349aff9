"""One API server at its own address: never through the load balancer, which would hide it."""

from __future__ import annotations

import asyncio
import re

import msgspec

from pawl.adapters.kube.client import KubeBusy, KubeClient, KubeRefused
from pawl.adapters.kube.objects import Slice, VersionInfo
from pawl.model.endpoints import with_port
from pawl.model.errors import PawlError, Unreachable
from pawl.model.facts.cluster import ApiServer, HealthCheck, Unread
from pawl.model.plural import counted
from pawl.model.settings.machines import HostConfig
from pawl.model.version import reported

_CHECK = re.compile(r"^\[([+-])\](\S+)")
_GAUGE = "apiserver_current_inflight_requests"
OWN_SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
OF_SERVERS = "kubernetes.io/service-name=kubernetes"
METRICS_SECONDS = 2.0
"""A healthy server answers within some 10 ms. While one etcd member is down it did not within 15 s
(1.36.0): before the first byte it asks every member for its size (etcd3/metrics, Monitor)."""


def own_url(host: HostConfig, port: int) -> str:
    return f"https://{with_port(host.address, port)}"


async def announced(client: KubeClient) -> tuple[tuple[str, int], ...]:
    """Return address and port of each API server, as they announce themselves to all pods."""
    found: dict[str, int] = {}
    for part in await client.every(OWN_SLICES, Slice, {"labelSelector": OF_SERVERS}):
        port = next((p.port for p in part.ports or () if p.port), 6443)
        for endpoint in part.endpoints or ():
            found |= dict.fromkeys(endpoint.addresses, port)
    return tuple(sorted(found.items()))


async def strangers(client: KubeClient, known: int) -> tuple[Unread, ...]:
    """Return what is missing where more than the `known` API servers announce themselves. Who is
    not in pawl.yaml would be left behind at the old minor, beside newer data and newer kubelets."""
    try:
        there = await announced(client)
    except KubeBusy:
        raise  # it says nothing of them
    except KubeRefused:  # an API that has no such list, or keeps it from us
        return ()
    if len(there) <= known:
        return ()
    told = ", ".join(with_port(*server) for server in there)
    why = f"{told} serve, and `hosts` in pawl.yaml has {counted(known, 'control plane')}: add it"
    return (Unread(source="kube-apiserver of every control plane", why=why),)


async def read_api_server(
    client: KubeClient, host: HostConfig, port: int, *, load: bool
) -> tuple[ApiServer, tuple[Unread, ...]]:
    """`load`: read the requests in flight too. That costs the server a whole metrics body, and one
    that starts gives none for seconds, so it is for a first look."""
    url = own_url(host, port)
    source = f"kube-apiserver on {host.name}"
    version, readiness, inflight = await asyncio.gather(
        client.get("/version", VersionInfo, base=url),
        client.text("/readyz?verbose", url),
        _inflight(client, url) if load else _nothing(),
        return_exceptions=True,
    )
    is_ready = isinstance(readiness, tuple) and readiness[0] == 200
    if isinstance(version, KubeRefused) and version.code == 403 and not is_ready:
        # A starting API server denies all requests until it has loaded the RBAC rules.
        version = Unreachable("it is starting and does not authorize requests yet")
    unread: dict[str, Unread] = {}
    for result, what in ((version, ""), (readiness, " readyz"), (inflight, "")):
        if isinstance(result, PawlError):
            unread.setdefault(str(result), Unread(source=source + what, why=str(result)))
        elif isinstance(result, BaseException):
            raise result
    server = ApiServer(host=host.name, url=url)
    facts: dict[str, object] = {}
    if isinstance(version, VersionInfo):
        facts |= {
            "version": reported(version.git_version),
            "emulation_version": _minor(version.emulation_major, version.emulation_minor),
            "min_compatibility_version": _minor(
                version.min_compatibility_major, version.min_compatibility_minor
            ),
        }
    if isinstance(readiness, tuple):
        status, body = readiness
        facts |= {"ready": status == 200, "checks": checks_in(body)}
    if isinstance(inflight, int):
        facts["inflight"] = inflight
    return msgspec.structs.replace(server, **facts), tuple(unread.values())


def checks_in(body: str) -> tuple[HealthCheck, ...]:
    """ "[+]etcd ok" and "[-]etcd failed: reason withheld" lines."""
    found = (_CHECK.match(line) for line in body.splitlines())
    return tuple(HealthCheck(name=m[2], ok=m[1] == "+") for m in found if m)


def _minor(major: str, minor: str) -> str | None:
    return f"{major}.{minor}" if major and minor else None


async def _inflight(client: KubeClient, url: str) -> int | None:
    """Return the number of requests in flight; None if it is not told in time.

    The gauge stands early in the sorted body, and reading stops after it. A missing value is no gap
    in an observation: only the length of a wait depends on it.
    """
    total: float | None = None
    try:
        async with asyncio.timeout(METRICS_SECONDS):
            lines = client.lines("/metrics", url)
            async for line in lines:
                if line.startswith(_GAUGE):
                    total = (total or 0.0) + float(line.rsplit(" ", 1)[1])
                elif total is not None and not line.startswith("#"):
                    await lines.aclose()
                    break
    except (KubeRefused, Unreachable, TimeoutError):
        return None
    return None if total is None else int(total)


async def _nothing() -> None:
    return None
