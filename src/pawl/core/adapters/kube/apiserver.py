"""Queries each API server directly, because the load balancer would hide which one responded."""

import asyncio
import re

import msgspec

from pawl.core.adapters.kube.applications import endpoint_slices
from pawl.core.adapters.kube.client import KubeBusy, KubeClient, KubeRefused
from pawl.core.adapters.kube.objects import VersionInfo
from pawl.core.model.endpoints import with_port
from pawl.core.model.errors import PawlError, Unreachable
from pawl.core.model.facts.cluster import ApiServer, HealthCheck, Unread
from pawl.core.model.plural import counted
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.version import parse_reported_version

_CHECK = re.compile(r"^\[([+-])\](\S+)")
_GAUGE = "apiserver_current_inflight_requests"
METRICS_SECONDS = 2.0
"""Timeout for an API server's /metrics endpoint. A healthy server responds in about 10 ms.

With one etcd member down, 1.36.0 did not respond within 15 s, because it queries the database size
of every member before it sends the first byte (etcd3/metrics, Monitor).
"""


def api_server_url(host: HostConfig, port: int) -> str:
    return f"https://{with_port(host.address, port)}"


async def advertised_api_servers(client: KubeClient) -> tuple[tuple[str, int], ...]:
    """Return the address and port of each API server in the `kubernetes` Service's endpoints."""
    found: dict[str, int] = {}
    for part in await endpoint_slices(client, "default", "kubernetes"):
        port = next((p.port for p in part.ports or () if p.port), 6443)
        for endpoint in part.endpoints or ():
            found |= dict.fromkeys(endpoint.addresses, port)
    return tuple(sorted(found.items()))


async def unlisted_api_servers(client: KubeClient, known: int) -> tuple[Unread, ...]:
    """Report the cluster state as incomplete if the `kubernetes` Service lists more API servers
    than `known`, the number that pawl.yaml configures.

    An API server that is missing from pawl.yaml would remain on the old minor version while the
    stored data and the kubelets are upgraded.
    """
    try:
        advertised = await advertised_api_servers(client)
    except KubeBusy:
        raise  # a temporary error does not show how many API servers exist
    except KubeRefused:  # the list does not exist, or access is denied
        return ()
    if len(advertised) <= known:
        return ()
    addresses = ", ".join(with_port(*server) for server in advertised)
    why = (
        f"API servers are running at {addresses}, but pawl.yaml has "
        f"{counted(known, 'control plane')}: add the missing hosts or groups"
    )
    return (Unread(source="kube-apiserver of every control plane", why=why),)


async def read_api_server(
    client: KubeClient, host: HostConfig, port: int, *, load: bool, url: str = ""
) -> tuple[ApiServer, tuple[Unread, ...]]:
    """Return an API server's version and readiness, and the sources that could not be read.

    If `load` is set, also read the number of in-flight requests. Use it only for the first
    observation: the server has to render all its metrics, and a starting server returns none for
    several seconds. `url` overrides the server's own URL.
    """
    url = url or api_server_url(host, port)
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
    for result, suffix in ((version, ""), (readiness, " readyz"), (inflight, "")):
        if isinstance(result, PawlError):
            unread.setdefault(str(result), Unread(source=source + suffix, why=str(result)))
        elif isinstance(result, BaseException):
            raise result
    server = ApiServer(host=host.name, url=url)
    facts: dict[str, object] = {}
    if isinstance(version, VersionInfo):
        facts |= {
            "version": parse_reported_version(version.git_version),
            "emulation_version": _minor(version.emulation_major, version.emulation_minor),
            "min_compatibility_version": _minor(
                version.min_compatibility_major, version.min_compatibility_minor
            ),
        }
    if isinstance(readiness, tuple):
        status, body = readiness
        facts |= {"ready": status == 200, "checks": parse_health_checks(body)}
    if isinstance(inflight, int):
        facts["inflight"] = inflight
    return msgspec.structs.replace(server, **facts), tuple(unread.values())


def parse_health_checks(body: str) -> tuple[HealthCheck, ...]:
    """Parse /readyz output lines such as "[+]etcd ok" and "[-]etcd failed: reason withheld"."""
    found = (_CHECK.match(line) for line in body.splitlines())
    return tuple(HealthCheck(name=m[2], ok=m[1] == "+") for m in found if m)


def _minor(major: str, minor: str) -> str | None:
    return f"{major}.{minor}" if major and minor else None


async def _inflight(client: KubeClient, url: str) -> int | None:
    """Return an API server's number of in-flight requests, or None if it is not available in time.

    The gauge appears early in the sorted metrics, so the rest is not read. A missing value does not
    make the cluster state incomplete, because it only affects how long pawl waits.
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
    except KubeRefused, Unreachable, TimeoutError:
        return None
    return None if total is None else int(total)


async def _nothing() -> None:
    return None
