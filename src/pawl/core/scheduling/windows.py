"""Converts maintenance windows and freezes into the time intervals in which changes are allowed.

A window opens and closes by the wall clock of its time zone, so a window from 22:00 to 06:00 is an
hour shorter or longer when daylight saving time changes. A skipped time is interpreted with the
offset from before the change, and a repeated time as its first occurrence.
"""

import re
from bisect import bisect_left, bisect_right
from calendar import isleap, weekday
from collections.abc import Iterable, Iterator
from datetime import UTC, date, datetime, timedelta, tzinfo
from functools import lru_cache
from zoneinfo import ZoneInfo

import msgspec
lazy from dateutil.rrule import rrulestr

from pawl.core.model.dates import is_iso_date
from pawl.core.model.settings.schedule import FIRST_DAY, Freeze, Schedule, Window

DAY = 86_400.0
MONTH = 31 * DAY
YEAR = 366 * DAY
LOOKAHEAD = 13 * MONTH
"""How many seconds ahead to search for maintenance windows. This is long enough to find windows
that occur once a year."""
_RULE = re.compile(r"FREQ=(YEARLY|MONTHLY|WEEKLY|DAILY)(;[A-Z]+=[-+0-9A-Z,]+)*")
_NO_INTERVAL = re.compile(r";INTERVAL=(?!0*[1-9]\d*(;|$))")
_UNTIL = re.compile(r"(?<=;UNTIL=)(\d{8})(T\d{6}Z)?(?=;|$)")
FOREVER = float("inf")
MAX_TIMESTAMP = datetime(9999, 12, 31, 9, tzinfo=UTC).timestamp()
"""The latest Unix time that is still before the year 10000 in every time zone."""


class Opening(msgspec.Struct, frozen=True, order=True):
    """A continuous interval, in Unix time, in which the cluster may be changed."""

    begin: float
    end: float


def openings(schedule: Schedule, now: float) -> tuple[Opening, ...]:
    """Return the current and future time intervals in which the schedule allows changes, in order,
    up to `LOOKAHEAD` seconds after `now`.

    If the schedule has no windows, the last interval may end at `FOREVER`.
    """
    found = _openings_for_year(schedule, now // YEAR)
    first = bisect_right(found, now, key=lambda o: o.end)
    return found[first : bisect_left(found, now + LOOKAHEAD, key=lambda o: o.begin)]


@lru_cache(maxsize=4096)
def _openings_for_year(schedule: Schedule, year: float) -> tuple[Opening, ...]:
    """Return the time intervals in and around a given year in which the maintenance windows and
    change freezes allow changes.

    The result is cached, because a run queries it in every tick.
    """
    found = [Opening(year * YEAR - MONTH, FOREVER)]
    if schedule.windows:
        since, until = year * YEAR, (year + 1) * YEAR + LOOKAHEAD
        found = list(_merge(o for w in schedule.windows for o in _occurrences(w, since, until)))
    for freeze in schedule.freezes:
        found = list(_without(found, *bounds(freeze, schedule.zone)))
    return tuple(found)


@lru_cache(maxsize=4096)
def bounds(freeze: Freeze, zone: str) -> tuple[float, float]:
    """Return the start and end of a change freeze in Unix time. `zone` is the time zone to use if
    the freeze does not specify one.

    Raises:
        ValueError: The start or end is not a valid date or time.
    """
    begin, end = datetime.fromisoformat(freeze.begin), datetime.fromisoformat(freeze.until)
    if is_iso_date(freeze.until) and end.date() < date.max:  # 9999-12-31 means "forever".
        end += timedelta(days=1)
    return _moment(begin, freeze.zone or zone), min(
        _moment(end, freeze.zone or zone), MAX_TIMESTAMP
    )


def window_errors(window: Window) -> Iterator[str]:
    """Yield an error message, with a remedy, for each problem in a maintenance window."""
    if problem := time_zone_error(window.zone):
        yield problem
        return
    try:
        datetime.fromisoformat(window.start_date)
    except ValueError:
        yield f"start_date: `{window.start_date}` is not a date; use the format 2027-01-31"
        return
    rule = _plain(window.rule)
    if not _RULE.fullmatch(rule):
        yield (
            f"rule: `{window.rule}` is not a supported rule; start with FREQ=DAILY, WEEKLY, "
            "MONTHLY or YEARLY, as in FREQ=WEEKLY;BYDAY=SA,SU;BYHOUR=22"
        )
        return
    if _NO_INTERVAL.search(rule):  # dateutil would loop forever.
        yield f"rule: `{window.rule}`: INTERVAL must be at least 1; correct or remove it"
        return
    if "COUNT=" in rule and window.start_date == FIRST_DAY:
        yield "start_date: is missing; COUNT needs a start date"
        return
    try:
        happens = _matches_any_date(window) and next(_occurrences(window, 0.0, FOREVER), None)
    except ValueError as error:
        yield f"rule: `{window.rule}` cannot be parsed: {error}; see RFC 5545 for the syntax"
    else:
        if not happens:
            yield f"rule: `{window.rule}` never matches a date; correct its days"


def freeze_errors(freeze: Freeze) -> Iterator[str]:
    """Yield an error message, with a remedy, for each problem in the definition of a change
    freeze."""
    if problem := freeze.zone and time_zone_error(freeze.zone):
        yield problem
        return
    try:
        begin, end = bounds(freeze, "UTC")
    except ValueError:
        yield f"from, until: `{freeze.begin}` to `{freeze.until}`: use 2027-01-31 [18:00] as format"
        return
    if end <= begin:
        yield f"until: `{freeze.until}` is before the start, {freeze.begin}; correct one of them"
    if not freeze.reason.strip():
        yield "reason: is empty; give the reason for the freeze, which waiting runs display"


def zone_of(name: str) -> tzinfo:
    """Return the time zone with this name. UTC works without tzdata, which minimal systems lack.

    Raises KeyError, ValueError or OSError if the name is not a known time zone.
    """
    return UTC if name == "UTC" else ZoneInfo(name)


def time_zone_error(zone: str) -> str | None:
    """Return an error message if the time zone name is invalid, otherwise None."""
    try:
        zone_of(zone)
    except KeyError, ValueError, OSError:
        return f"zone: `{zone}` is not a time zone; use a name such as Europe/Berlin or UTC"
    return None


def format_time_short(at: float, now: float, zone: str) -> str:
    """Format a Unix time as "22:00 CET" if it is today, or "Sat 22:00 CET" if within a week.

    Other times are formatted in full, as by `format_local_time`.
    """
    moment, today = (datetime.fromtimestamp(t, zone_of(zone)) for t in (at, now))
    if moment.date() == today.date():
        return moment.strftime("%H:%M %Z")
    return moment.strftime("%a %H:%M %Z") if 0 < at - now < 6 * DAY else format_local_time(at, zone)


def format_local_time(at: float, zone: str) -> str:
    """Format a Unix time in a time zone, as in "Sat 2027-01-23 22:00 CET"."""
    return datetime.fromtimestamp(at, zone_of(zone)).strftime("%a %Y-%m-%d %H:%M %Z")


def _occurrences(window: Window, since: float, until: float) -> Iterator[Opening]:
    """Yield the occurrences of a recurring maintenance window that end after `since` and start
    before `until`."""
    rule, first = _recurrence(window)
    lasts = timedelta(seconds=window.duration)
    past = datetime.fromtimestamp(since, UTC).replace(tzinfo=None) - lasts - timedelta(days=2)
    for begin in rrulestr(rule, dtstart=first):
        if begin < past:  # Past in every zone, so skip the conversion.
            continue
        opens = _moment(begin, window.zone)
        if opens >= until:
            return
        closes = _moment(begin + lasts, window.zone)
        if closes > max(since, opens):
            yield Opening(opens, closes)


def _plain(rule: str) -> str:
    """Normalize a recurrence rule: remove whitespace and the RRULE: prefix, and use upper case."""
    return "".join(rule.split()).upper().removeprefix("RRULE:")


def _recurrence(window: Window) -> tuple[str, datetime]:
    """Return a maintenance window's recurrence rule and start time, both in local wall-clock time.

    Calendars give UNTIL either in UTC or as an inclusive date, and both forms are converted.

    Raises:
        ValueError: A date is invalid.
    """
    zone = zone_of(window.zone)

    def until(found: re.Match[str]) -> str:
        day, utc = found.groups()
        if not utc:
            return f"{day}T235959"
        end = datetime.strptime(day + utc, "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
        return end.astimezone(zone).strftime("%Y%m%dT%H%M%S")

    first = datetime.fromisoformat(window.start_date)
    first = first.astimezone(zone).replace(tzinfo=None) if first.tzinfo else first
    return _UNTIL.sub(until, _plain(window.rule)), first


def _matches_any_date(window: Window) -> bool:
    """Return whether a maintenance window's recurrence rule matches any date.

    dateutil tries every day up to the year 9999 before it gives up, which takes 20 s from the
    present. The search therefore starts in a year shortly before 9999 that has the same calendar.
    """
    rule, first = _recurrence(window)
    same_calendar = next(
        y
        for y in range(9940, 9968)  # calendars repeat within 28 years
        if isleap(y) == isleap(first.year) and weekday(y, 1, 1) == weekday(first.year, 1, 1)
    )
    rule = re.sub(";UNTIL=[^;]*", "", rule)
    return next(iter(rrulestr(rule, dtstart=first.replace(year=same_calendar))), None) is not None


def _merge(found: Iterable[Opening]) -> list[Opening]:
    """Return the intervals in order, merging those that touch or overlap."""
    joined: list[Opening] = []
    for each in sorted(found):
        if joined and each.begin <= joined[-1].end:
            joined[-1] = Opening(joined[-1].begin, max(joined[-1].end, each.end))
        else:
            joined.append(each)
    return joined


def _without(found: Iterable[Opening], begin: float, end: float) -> Iterator[Opening]:
    """Yield the parts of the intervals that are outside the range from `begin` to `end`."""
    for each in found:
        for left in (
            Opening(each.begin, min(each.end, begin)),
            Opening(max(each.begin, end), each.end),
        ):
            if left.begin < left.end:
                yield left


def _moment(wall: datetime, zone: str) -> float:
    """Convert a wall-clock time to Unix time, using `zone` unless the time has a UTC offset."""
    return (wall if wall.tzinfo else wall.replace(tzinfo=zone_of(zone))).timestamp()
