"""Identify the clients of removed APIs by joining API server metrics with audit logs.

`apiserver_requested_deprecated_apis` shows that an API was called since the API server started, but
not by whom. The garbage collector and the namespace controller also set it. Audit records identify
the client and the time. The evidence is graded as follows:

- A client's audit record is proven.
- A metric without an audit record is likely, or stale if built-in controllers could have set it.
- A metric that only Kubernetes' own requests explain is ignored.
"""

from collections import defaultdict
from collections.abc import Iterator

import msgspec

from pawl.check.lint.finding import Grade, LintFinding
from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.facts import AuditLogFile, ClientCalls, DeprecatedApiMetric
from pawl.check.scan.objects import KUBERNETES_MANAGERS, epoch_seconds
from pawl.core.model.findings import Severity
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.version import Minor
from pawl.core.model.version_table import NEWEST_TESTED

AUDIT_DAYS = 7.0
"""API calls older than this many days are marked as stale evidence, because the client may have
been fixed since. A common complaint about other tools is that old records block a cluster for 30
days."""

OWN_USER_AGENT_PREFIX = "pawl/"


def is_internal_call(user: str, agent: str) -> bool:
    """Return whether an API request came from pawl or from a Kubernetes component.

    A component must match by both user agent and identity, because any client can set a user agent.
    """
    if agent.startswith(OWN_USER_AGENT_PREFIX):
        return True
    return user.startswith("system:") and agent.partition("/")[0] in KUBERNETES_MANAGERS


class RequestCorrelator:
    """Collects audit log calls and deprecated API metrics, and joins them into findings."""

    def __init__(self, verdicts: ApiVerdicts, now: float, audit_days: float = AUDIT_DAYS) -> None:
        self._verdicts, self._now, self._audit_days = verdicts, now, audit_days
        self._calls: dict[tuple[str, str, str, str], list[ClientCalls]] = defaultdict(list)
        self._internal_calls: set[tuple[str, str, str]] = set()
        self._metrics: dict[tuple[str, str], dict[str, DeprecatedApiMetric]] = defaultdict(dict)
        self._audit_logs: dict[str, list[AuditLogFile]] = defaultdict(list)

    def add_call(self, call: ClientCalls) -> None:
        if is_internal_call(call.user, call.agent):
            self._internal_calls.add((call.host, call.api_version, call.resource))
        else:
            client_key = (call.user, call.agent, call.api_version, call.resource)
            self._calls[client_key].append(call)

    def add_metric(self, fact: DeprecatedApiMetric) -> None:
        self._metrics[fact.api_version, fact.resource][fact.host] = fact

    def add_audit_log(self, fact: AuditLogFile) -> None:
        self._audit_logs[fact.host].append(fact)

    def findings(self) -> Iterator[LintFinding]:
        """Yield a finding for each client that audit logs show calling a deprecated API, and for
        each deprecated API request in the metrics whose client is unknown."""
        for (_, _, api_version, resource), calls in sorted(self._calls.items()):
            hosts = self._metrics.get((api_version, resource), {})
            if finding := self._client_finding(calls, sorted(hosts)):
                yield finding
        for (api_version, resource), hosts in sorted(self._metrics.items()):
            if any(c[2:] == (api_version, resource) for c in self._calls):
                continue
            unexplained = [
                f
                for h, f in sorted(hosts.items())
                if (h, api_version, resource) not in self._internal_calls
            ]
            if unexplained and (finding := self._unknown_client_finding(unexplained)):
                yield finding

    def _verdict(self, api_version: str, resource: str, removed: str) -> LintFinding | None:
        kind = self._verdicts.kind(api_version, resource)
        verdict = self._verdicts.verdict(api_version, kind)
        # A tested release is more reliable than an announcement, which upstream can postpone.
        is_tested = Minor.parse(self._verdicts.target) <= NEWEST_TESTED
        if verdict and (is_tested or verdict.severity is Severity.BLOCKER):
            return verdict
        return self._verdicts.announced(api_version, kind, removed) or verdict

    def _client_finding(
        self, calls: list[ClientCalls], metric_hosts: list[str]
    ) -> LintFinding | None:
        first = calls[0]
        removed = max(c.removed for c in calls)
        verdict = self._verdict(first.api_version, first.resource, removed)
        if verdict is None:
            return None
        last = max(c.last for c in calls)
        is_stale = self._now - epoch_seconds(last) > self._audit_days * 86400
        grade: Grade = "stale" if is_stale else "proven"
        verbs = sorted({v for c in calls for v in c.verbs})
        count = sum(c.count for c in calls)
        hosts = sorted({c.host for c in calls})
        evidence = [
            f"{counted(count, 'request')} ({', '.join(verbs)}) in the audit log of "
            f"{abbreviate(hosts, 5)}, most recently at {_format_time(last)}"
        ]
        namespaces = sorted({n for c in calls for n in c.namespaces})
        addresses = sorted({a for c in calls for a in c.addresses})
        if addresses:
            evidence.append(f"from {abbreviate(addresses)}")
        if namespaces:
            evidence.append(f"in namespace {abbreviate(namespaces)}")
        if is_stale:
            evidence.append(
                f"older than {self._audit_days:g} days, so the client may have been fixed"
            )
        if metric_hosts:
            evidence.append(
                f"also reported by the API server metrics on {abbreviate(metric_hosts, 5)}"
            )
        return msgspec.structs.replace(
            verdict,
            severity=verdict.severity.lowered if is_stale else verdict.severity,
            path=f"clients/{first.user}",
            name="",
            message=f"{verdict.message}; {first.agent or 'a client'} calls it as {first.user}",
            grade=grade,
            evidence=tuple(evidence),
        )

    def _unknown_client_finding(self, facts: list[DeprecatedApiMetric]) -> LintFinding | None:
        first = facts[0]
        verdict = self._verdict(first.api_version, first.resource, max(f.removed for f in facts))
        if verdict is None:
            return None
        hosts = [f.host for f in facts]
        evidence = [f"apiserver_requested_deprecated_apis on {abbreviate(hosts, 5)}"]
        is_stale = True
        is_preferred = self._verdicts.is_preferred(first.api_version, first.resource)
        if is_preferred:
            evidence.append(
                "the Kubernetes garbage collector lists this API version, so the metric alone is "
                "inconclusive"
            )
        for host in hosts:
            logs = self._audit_logs.get(host, [])
            start = min((a.first for a in logs if a.first), default="")
            if start:
                evidence.append(
                    f"the audit log of {host} has no matching request since {_format_time(start)}"
                )
                is_stale = is_stale and self._now - epoch_seconds(start) > self._audit_days * 86400
            else:
                is_stale = False
                evidence.append(
                    f"no audit log of {host} was read, so the client is unknown: to identify it, "
                    "enable audit logging at level Metadata for a day"
                )
        is_stale = is_stale or is_preferred
        group, _, version = first.api_version.rpartition("/")
        name = ".".join(p for p in (first.resource, version, group) if p)
        return msgspec.structs.replace(
            verdict,
            severity=verdict.severity.lowered if is_stale else verdict.severity,
            path=f"requests/{name}",
            message=f"{verdict.message}; an unknown client called it since the API server started",
            grade="stale" if is_stale else "likely",
            evidence=tuple(evidence),
        )


def _format_time(time: str) -> str:
    return time[:16].replace("T", " ") or "at an unknown time"
