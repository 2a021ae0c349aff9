"""Decode the JSON text of journal entries, independently of the database that stores them."""

from collections.abc import Iterable
from contextlib import suppress
from typing import get_args

import msgspec

from pawl.core.model.errors import JOURNAL_FAILURE_ADVICE, JournalLost, PawlError, Refused
from pawl.core.model.events import AnyEvent, Detail, Event
from pawl.core.model.json_input import decode_json
from pawl.core.model.plan import ForeignPlan, Plan, decode

_EVENTS: msgspec.json.Decoder[AnyEvent] = msgspec.json.Decoder(AnyEvent)
_STATE_TAGS = {k.__struct_config__.tag for k in get_args(AnyEvent) if not issubclass(k, Detail)}
"""The events that affect the state of a run, and therefore must not be skipped."""


class _Header(msgspec.Struct):
    event: str
    at: float
    run: str


def like_pattern(kind: type[Event]) -> str:
    """Return the SQL LIKE pattern that matches the entries of one event type."""
    return f'{{"event":"{kind.__struct_config__.tag}",%'


def decode_events(journal: object, rows: Iterable[tuple[int, str]]) -> tuple[AnyEvent, ...]:
    """Decode the (entry number, JSON body) rows that a journal query returned."""
    return tuple(decode_event(journal, number, body) for number, body in rows)


def decode_event(journal: object, number: int, body: str) -> AnyEvent:
    """Decode the event in one journal entry. Raises JournalLost if the entry is invalid."""
    try:
        return _EVENTS.decode(body)
    except msgspec.DecodeError as error:
        with suppress(msgspec.DecodeError):
            header = decode_json(body, _Header)
            if header.event not in _STATE_TAGS:
                return Detail(at=header.at, run=header.run)
        raise JournalLost(
            f"entry {number} of the journal {journal} cannot be read ({error}): it is corrupt or "
            "was written by another version of pawl. Move the journal away and run again. "
            f"{JOURNAL_FAILURE_ADVICE}"
        ) from error


def validate_digest(digest: str) -> str:
    """Return a plan digest or digest prefix unchanged if it has at least 6 hexadecimal digits.
    Otherwise raise KeyError."""
    if len(digest) < 6 or not all(c in "0123456789abcdef" for c in digest):
        raise KeyError(digest)
    return digest


def decode_plan(digest: str, rows: list[tuple[str, str]], journal: object, *, past: bool) -> Plan:
    """Decode the plan that a journal query returned, and verify its digest.

    Args:
        digest: The digest or digest prefix that was queried.
        rows: The matching rows, as (full digest, JSON body).
        journal: The location of the journal, for error messages.
        past: Whether to accept a `ForeignPlan`, which cannot be run.

    Raises:
        KeyError: No plan or more than one plan matches.
        PawlError: The plan does not match its digest, or has a format that is not accepted.
    """
    if len(rows) != 1:
        raise KeyError(digest)
    stored, body = rows[0]
    try:
        decoded = decode(body.encode(), allow_other_schema=True)
        if decoded.digest != stored:
            raise ValueError(f"the stored plan has a different digest, {decoded.digest[:12]}")
    except ValueError as error:
        raise PawlError(
            f"plan {digest[:12]} in the journal {journal} cannot be used: {error}. Create a new "
            "plan."
        ) from error
    if isinstance(decoded, ForeignPlan) and not past:
        raise Refused([decoded.refusal()])
    return decoded
