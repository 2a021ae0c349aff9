"""Collect API clients from audit logs, and deprecated API requests from API server metrics.

These are the same sources that `pawl check scan` reads, aggregated by client. Requests made by pawl
itself are excluded.
"""

import asyncio
from collections import defaultdict
from collections.abc import Sequence

import msgspec

from pawl.check.adapters.scan import metrics
from pawl.check.adapters.scan.audit import AuditLogReader
from pawl.check.inventory.facts import Call
from pawl.check.scan.facts import (
    AuditLogFile,
    ClientCalls,
    DeprecatedApiMetric,
    ScanFact,
    UnavailableSource,
)
from pawl.check.scan.requests import OWN_USER_AGENT_PREFIX
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.model.facts.cluster import Unread


class CallerSummary(msgspec.Struct, frozen=True, kw_only=True):
    """The API clients and deprecated API requests found in audit logs and metrics.

    Attributes:
        logged: Whether at least one audit log was read.
        requested: The requested deprecated APIs, in the format of `InventoryFacts.requested`.
    """

    calls: tuple[Call, ...]
    logged: bool
    requested: tuple[tuple[str, str], ...]
    unread: tuple[Unread, ...]


async def read(
    client: KubeClient, logs: AuditLogReader, servers: Sequence[tuple[str, str]]
) -> CallerSummary:
    """Read the audit logs and the deprecated API metric of each API server.

    Args:
        servers: The (host, URL) of each API server. Each server only counts the requests that it
            has handled since it started.
    """
    found = [fact async for facts in logs.read() for fact in facts]
    for facts in await asyncio.gather(*(metrics.read(client, host, url) for host, url in servers)):
        found += facts
    return summarize_calls(found)


def summarize_calls(found: Sequence[ScanFact]) -> CallerSummary:
    """Summarize the API calls found in audit logs and API server metrics, for the inventory of API
    clients."""
    calls = [f for f in found if isinstance(f, ClientCalls)]
    return CallerSummary(
        calls=_by_client(calls),
        logged=bool(calls) or any(isinstance(f, AuditLogFile) for f in found),
        requested=tuple(
            (f"{f.api_version}/{f.resource}", f.removed)
            for f in found
            if isinstance(f, DeprecatedApiMetric)
        ),
        unread=tuple(
            Unread(source=f.where, why=f.why) for f in found if isinstance(f, UnavailableSource)
        ),
    )


def _by_client(calls: Sequence[ClientCalls]) -> tuple[Call, ...]:
    """Return one `Call` for each user and user agent, aggregated over all hosts and APIs."""
    clients: dict[tuple[str, str], list[ClientCalls]] = defaultdict(list)
    for call in calls:
        if not call.agent.startswith(OWN_USER_AGENT_PREFIX):
            clients[call.user, call.agent].append(call)
    return tuple(
        Call(
            user=user,
            agent=agent,
            count=sum(c.count for c in client_calls),
            last=max(c.last for c in client_calls),
            deprecated=tuple(
                sorted(
                    {
                        (f"{c.api_version}/{c.resource}", c.removed)
                        for c in client_calls
                        if c.deprecated
                    }
                )
            ),
        )
        for (user, agent), client_calls in clients.items()
    )
