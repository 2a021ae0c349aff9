"""Implements `pawl.core.ports.metrics.Metrics` with the Prometheus HTTP API (v1).

Thanos, Mimir, VictoriaMetrics and others serve the same API.

A response with warnings is partial (for example, a store did not respond) and is treated as an
error. PromQL warnings about how a query is written are ignored.

VictoriaMetrics sets `isPartial` instead. Without `nocache`, it also returns data from 30 s before
the requested time and shifts both ends of a range of 50 or more points (VictoriaMetrics issues 241
and 563).
"""

from collections.abc import Mapping
from typing import NoReturn

import httpx2
import msgspec

from pawl.core.adapters.prometheus.http import Http
from pawl.core.model.errors import Unreachable
from pawl.core.model.json_input import decode_json
from pawl.core.ports.metrics import MetricsRefused
from pawl.core.verify.analysis.promql import add_matchers
from pawl.core.verify.analysis.series import Series, finite

MAX_POINTS = 10_000
"""Points per range request. Prometheus rejects more than 11,000, so longer ranges are split."""
MAX_ERROR_CHARACTERS = 500
"""Maximum length of server error text quoted in a message, which is stored in the journal."""


class _Envelope(msgspec.Struct, frozen=True, kw_only=True):
    status: str
    data: msgspec.Raw = msgspec.Raw(b"null")
    error_type: str = msgspec.field(name="errorType", default="")
    error: str = ""
    warnings: tuple[str, ...] = ()
    partial: bool = msgspec.field(name="isPartial", default=False)


class _Result(msgspec.Struct, frozen=True, kw_only=True):
    metric: dict[str, str] = {}
    value: tuple[float, str] | None = None
    values: tuple[tuple[float, str], ...] = ()


class _Data(msgspec.Struct, frozen=True, kw_only=True):
    kind: str = msgspec.field(name="resultType")
    result: msgspec.Raw = msgspec.Raw(b"[]")


class _Rule(msgspec.Struct, frozen=True, kw_only=True):
    name: str


class _RuleGroup(msgspec.Struct, frozen=True, kw_only=True):
    rules: tuple[_Rule, ...] = ()


class _RuleGroups(msgspec.Struct, frozen=True, kw_only=True):
    groups: tuple[_RuleGroup, ...] = ()


class PrometheusMetrics:
    """Queries a Prometheus-compatible server. `labels` are added to every selector in a query."""

    def __init__(self, http: Http, labels: Mapping[str, str] | None = None) -> None:
        self._http = http
        self._labels = labels or {}

    async def query(self, query: str, at: float) -> tuple[Series, ...]:
        query = add_matchers(query, self._labels)
        form = {"query": query, "time": f"{at:.3f}", "nocache": "1"}
        return await self._request("/api/v1/query", form)

    async def alert_names(self) -> set[str]:
        """Return the names of the server's alerting rules. Some servers do not list any."""
        response = await self._http.request("GET", "/api/v1/rules?type=alert&exclude_alerts=true")
        try:
            data = decode_json(decode_json(response.content, _Envelope).data, _RuleGroups)
        except msgspec.DecodeError:
            return set()
        return {rule.name for group in data.groups for rule in group.rules}

    async def range(self, query: str, start: float, end: float, step: float) -> tuple[Series, ...]:
        query = add_matchers(query, self._labels)
        parts: dict[tuple[tuple[str, str], ...], list[Series]] = {}
        while start <= end:
            until = min(end, start + MAX_POINTS * step)
            form = {
                "query": query,
                "start": f"{start:.3f}",
                "end": f"{until:.3f}",
                "step": f"{step:g}",
                "nocache": "1",
            }
            for s in await self._request("/api/v1/query_range", form):
                parts.setdefault(tuple(sorted(s.labels.items())), []).append(s)
            start = until + step
        return tuple(_concatenate(p) for p in parts.values())

    async def _request(self, path: str, form: dict[str, str]) -> tuple[Series, ...]:
        response = await self._http.request("POST", path, form=form)
        try:
            envelope = decode_json(response.content, _Envelope)
        except msgspec.DecodeError as error:
            if response.status_code != 200:
                self._raise_error(response, f"HTTP {response.status_code}")
            raise Unreachable(
                f"{self._http.title} did not return a Prometheus API response: {error}"
            ) from error
        if envelope.status != "success":
            self._raise_error(
                response, (envelope.error or envelope.error_type)[:MAX_ERROR_CHARACTERS]
            )
        partial = [w for w in envelope.warnings if not w.startswith("PromQL ")]
        if envelope.partial:
            partial.append("some storage nodes did not respond")
        if partial:
            raise Unreachable(
                f"{self._http.title} returned a partial response: "
                f"{partial[0][:MAX_ERROR_CHARACTERS]}"
            )
        try:
            return _parse_series(decode_json(envelope.data, _Data, strict=False))
        except (msgspec.DecodeError, ValueError) as error:
            message = f"{self._http.title} returned an invalid response: {error}"
            raise Unreachable(message) from error

    def _raise_error(self, response: httpx2.Response, detail: str) -> NoReturn:
        """Raise `Unreachable` for a transient error, and `MetricsRefused` for any other error.

        Any 5xx or 429 is transient, as are query timeouts and cancellations, which Prometheus
        reports as 422 or 503.
        """
        status, server = response.status_code, self._http.title
        if status >= 500 or status == 429 or "timed out" in detail or "canceled" in detail:
            raise Unreachable(f"{server} could not run the query: {detail}")
        fix = {
            401: "; check `metrics.token_file`, or `user` and `password_file`",
            403: "; this account is not authorized to run queries",
            404: "; check `metrics.url`, which must be the base URL without /api/v1",
        }.get(status, "")
        if response.has_redirect_location:
            location = response.headers["Location"][:200]
            fix = f"; it redirects to {location}, where pawl cannot log in"
        raise MetricsRefused(f"{server} rejected the request (HTTP {status}): {detail}{fix}")


def _parse_series(data: _Data) -> tuple[Series, ...]:
    if data.kind == "scalar":
        at, value = decode_json(data.result, tuple[float, str])
        results: tuple[_Result, ...] = (_Result(value=(at, value)),)
    elif data.kind in ("vector", "matrix"):
        results = decode_json(data.result, tuple[_Result, ...])
    else:
        raise MetricsRefused(f"the query returns a {data.kind}, not a numeric time series")
    series = []
    for r in results:
        points = r.values or ((r.value,) if r.value else ())
        timestamps, values = finite((t for t, _ in points), (float(v) for _, v in points))
        if timestamps:
            series.append(Series(labels=r.metric, at=timestamps, values=values))
    return tuple(series)


def _concatenate(parts: list[Series]) -> Series:
    return Series(
        labels=parts[0].labels,
        at=tuple(t for p in parts for t in p.at),
        values=tuple(v for p in parts for v in p.values),
    )
