"""Implements `pawl.core.ports.silences.Silences` with the Alertmanager API v2.

Alertmanager keeps a silence's ID if only the end time of an active silence changes. Any other
update creates a new ID.
"""

from datetime import UTC, datetime
from typing import Any

import httpx2
import msgspec

from pawl.core.adapters.prometheus.http import Http
from pawl.core.model.errors import Unreachable
from pawl.core.model.json_input import decode_json
from pawl.core.ports.silences import Matcher, Silence


class _Matcher(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    name: str
    value: str
    is_regex: bool
    is_equal: bool = True


class _Status(msgspec.Struct, frozen=True, kw_only=True):
    state: str = ""


class _Silence(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    matchers: tuple[_Matcher, ...]
    starts_at: datetime
    ends_at: datetime
    created_by: str
    comment: str
    id: str = ""
    status: _Status = _Status()


class _CreateResponse(msgspec.Struct, frozen=True, kw_only=True):
    id: str = msgspec.field(name="silenceID")


class AlertmanagerSilences:
    def __init__(self, http: Http) -> None:
        self._http = http

    async def active(self, by: str) -> tuple[Silence, ...]:
        response = await self._http.request("GET", "/api/v2/silences")
        found = self._decode(response, tuple[_Silence, ...])
        return tuple(
            Silence(
                id=s.id,
                matchers=tuple(
                    Matcher(name=m.name, value=m.value, regex=m.is_regex) for m in s.matchers
                ),
                starts=s.starts_at.timestamp(),
                ends=s.ends_at.timestamp(),
                by=s.created_by,
                comment=s.comment,
            )
            for s in found
            if s.created_by == by and s.status.state in ("active", "pending")
        )

    async def upsert(self, silence: Silence) -> Silence:
        body = _Silence(
            id=silence.id,
            matchers=tuple(
                _Matcher(name=m.name, value=m.value, is_regex=m.regex, is_equal=True)
                for m in silence.matchers
            ),
            starts_at=datetime.fromtimestamp(silence.starts, UTC),
            ends_at=datetime.fromtimestamp(silence.ends, UTC),
            created_by=silence.by,
            comment=silence.comment or "no comment",
        )
        response = await self._http.request(
            "POST", "/api/v2/silences", body=msgspec.json.encode(body)
        )
        if response.status_code == 404 and silence.id:  # the silence was deleted; recreate it
            return await self.upsert(msgspec.structs.replace(silence, id=""))
        created = self._decode(response, _CreateResponse)
        return msgspec.structs.replace(silence, id=created.id)

    def _decode(self, response: httpx2.Response, into: Any) -> Any:
        server = self._http.title
        if response.status_code != 200:
            body = " ".join(response.text.split())[:200]
            raise Unreachable(
                f"{server} rejected the request (HTTP {response.status_code}): {body}"
            )
        try:
            return decode_json(response.content, into)
        except msgspec.DecodeError as error:
            raise Unreachable(f"{server} returned an invalid response: {error}") from error
