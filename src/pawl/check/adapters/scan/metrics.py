"""Read deprecated API requests and stored object counts from an API server's metrics.

Each API server keeps its own metrics since it started, so each is queried directly instead of
through the load balancer. The response can be several megabytes. Metric families are sorted by
name, so reading stops after the last family that the scan needs.
"""

import re
from contextlib import aclosing

from pawl.check.scan.facts import (
    DeprecatedApiMetric,
    ScanFact,
    ScannedCount,
    StoredObjectCount,
    UnavailableSource,
)
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.model.errors import PawlError

DEPRECATED_REQUESTS_METRIC = "apiserver_requested_deprecated_apis"
OBJECT_COUNT_METRICS = ("apiserver_resource_objects", "apiserver_storage_objects")
"""The object count metric's name since Kubernetes 1.34, and its older name. Both may be present."""
_LAST_METRIC = OBJECT_COUNT_METRICS[1]
_LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


async def read(client: KubeClient, host: str, url: str) -> tuple[ScanFact, ...]:
    """Read the deprecated API requests and object counts from one API server's metrics. If that
    fails, return an `UnavailableSource` record."""
    facts: dict[tuple[str, ...], ScanFact] = {}
    try:
        async with aclosing(client.lines("/metrics", url)) as lines:
            async for line in lines:
                if line.startswith("#"):
                    if line.startswith("# HELP ") and line[7:] > f"{_LAST_METRIC} ~":
                        break
                    continue
                if line.startswith(DEPRECATED_REQUESTS_METRIC) and not line.endswith(" 0"):
                    fact = _parse_deprecated_request(host, line)
                    facts[fact.api_version, fact.resource] = fact
                elif line.startswith(OBJECT_COUNT_METRICS) and (
                    stored := _parse_object_count(line)
                ):
                    facts["stored", stored.resource, stored.group] = stored
    except PawlError as error:
        return (
            UnavailableSource(
                where=f"requests/{host}",
                why=str(error),
            ),
        )
    return (ScannedCount(what="API servers", objects=1), *facts.values())


def _parse_deprecated_request(host: str, line: str) -> DeprecatedApiMetric:
    labels = dict(_LABEL.findall(line))
    group, version = labels.get("group", ""), labels.get("version", "")
    return DeprecatedApiMetric(
        host=host,
        api_version=f"{group}/{version}" if group else version,
        resource=labels.get("resource", ""),
        removed=labels.get("removed_release", ""),
    )


def _parse_object_count(line: str) -> StoredObjectCount | None:
    labels = dict(_LABEL.findall(line))
    name, group_label = labels.get("resource", ""), labels.get("group")
    if group_label is None:
        resource, _, group = name.partition(".")
    else:
        resource, group = name, group_label
    try:
        count = int(float(line.rsplit(" ", 1)[1]))
    except ValueError:
        return None
    return StoredObjectCount(resource=resource, group=group, count=count) if count > 0 else None
