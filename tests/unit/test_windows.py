"""Windows and freezes: which moments they open, also in the nights in which clocks change."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import msgspec
import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from pawl.core.model.settings.schedule import Freeze, Schedule, Window
from pawl.core.scheduling.scheduling import delay_for
from pawl.core.scheduling.windows import (
    FOREVER,
    Opening,
    bounds,
    freeze_errors,
    intersect,
    openings,
    window_errors,
)

HOUR = 3600.0
BERLIN = "Europe/Berlin"
SATURDAYS = Window(rule="FREQ=WEEKLY;BYDAY=SA;BYHOUR=22", duration=8 * HOUR, zone=BERLIN)
TRADE = Freeze(begin="2026-12-18", until="2027-01-03", reason="Christmas trade", zone=BERLIN)


def at(text: str) -> float:
    """A moment of UTC."""
    return datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()


def first(schedule: Schedule, now: str) -> tuple[str, str]:
    """Begin and end of the next opening, in UTC."""
    opening = openings(schedule, at(now))[0]
    begin, end = (datetime.fromtimestamp(t, UTC) for t in (opening.begin, opening.end))
    return f"{begin:%m-%d %H:%M}", f"{end:%m-%d %H:%M}"


@pytest.mark.parametrize(
    ("now", "expected"),
    [
        ("2027-01-12", ("01-16 21:00", "01-17 05:00")),
        ("2027-01-17 04:59", ("01-16 21:00", "01-17 05:00")),
        ("2027-01-17 05:00", ("01-23 21:00", "01-24 05:00")),
        ("2027-03-27", ("03-27 21:00", "03-28 04:00")),  # an hour is skipped: 7 h
        ("2027-10-30", ("10-30 20:00", "10-31 05:00")),  # an hour comes twice: 9 h
    ],
)
def test_a_window_keeps_to_the_clock_on_the_wall(now: str, expected: tuple[str, str]) -> None:
    assert first(Schedule(windows=(SATURDAYS,)), now) == expected


def test_a_window_that_begins_in_the_skipped_hour_begins_after_it() -> None:
    nights = Window(rule="FREQ=DAILY;BYHOUR=2;BYMINUTE=30", duration=2 * HOUR, zone=BERLIN)
    assert first(Schedule(windows=(nights,)), "2027-03-28") == ("03-28 01:30", "03-28 02:30")
    short = Window(rule="FREQ=DAILY;BYHOUR=2;BYMINUTE=30", duration=HOUR, zone=BERLIN)
    assert first(Schedule(windows=(short,)), "2027-03-28") == ("03-29 00:30", "03-29 01:30")


def test_windows_that_touch_are_one() -> None:
    days = tuple(
        Window(rule=f"FREQ=WEEKLY;BYDAY={day}", duration=24 * HOUR, zone=BERLIN)
        for day in ("SU", "SA")
    )
    assert first(Schedule(windows=days), "2027-01-12") == ("01-15 23:00", "01-17 23:00")


def test_every_second_saturday_counts_from_its_first() -> None:
    for day, expected in (("2027-01-16", "01-16 00:00"), ("2027-01-23", "01-23 00:00")):
        window = Window(rule="FREQ=WEEKLY;INTERVAL=2;BYDAY=SA", duration=HOUR, start_date=day)
        assert first(Schedule(windows=(window,)), day)[0] == expected
        assert first(Schedule(windows=(window,)), f"{day} 02:00")[0] != "01-23 00:00"


def test_a_freeze_takes_its_days_out_with_the_last_one() -> None:
    always = openings(Schedule(freezes=(TRADE,)), at("2026-12-01"))
    assert [o.end for o in always] == [at("2026-12-17 23:00"), FOREVER]
    assert always[1].begin == at("2027-01-03 23:00")
    frozen = Schedule(windows=(SATURDAYS,), freezes=(TRADE,))
    assert first(frozen, "2026-12-18") == ("01-09 21:00", "01-10 05:00")


@settings(max_examples=40, deadline=None)
@given(
    now=st.datetimes(datetime(2026, 1, 1), datetime(2028, 1, 1)),
    hour=st.integers(0, 23),
    lasts=st.integers(1, 23),
    zone=st.sampled_from([BERLIN, "UTC", "America/New_York", "Australia/Lord_Howe"]),
)
def test_a_moment_is_open_when_the_wall_clock_says_so(
    now: datetime, hour: int, lasts: int, zone: str
) -> None:
    there = now.replace(tzinfo=UTC).astimezone(ZoneInfo(zone))
    near = [now.replace(tzinfo=UTC) + timedelta(hours=h) for h in (-2, 2)]
    assume(len({t.astimezone(ZoneInfo(zone)).utcoffset() for t in near}) == 1)
    since = (there.replace(tzinfo=None) - datetime(2020, 1, 1, hour)) % timedelta(days=1)
    nightly = Window(rule=f"FREQ=DAILY;BYHOUR={hour}", duration=lasts * HOUR, zone=zone)
    moment = there.timestamp()
    opening = openings(Schedule(windows=(nightly,)), moment)[0]
    assert (opening.begin <= moment) == (since < timedelta(hours=lasts))


def test_what_is_common_to_two_schedules() -> None:
    one = (Opening(0, 10), Opening(20, 30))
    assert intersect(one, (Opening(5, 25), Opening(30, 40))) == [Opening(5, 10), Opening(20, 25)]
    assert intersect(one, (Opening(0, FOREVER),)) == list(one)
    assert intersect(one, ()) == []


def test_each_opening_is_looked_at_once() -> None:
    """Nights of a fleet and of its clusters, each with each, took a second for every cluster."""
    many = tuple(Opening(begin, begin + 2) for begin in range(0, 100_000, 4))
    assert intersect(many, many) == list(many)


@pytest.mark.parametrize(
    ("rule", "more", "why"),
    [
        ("every Saturday", {}, "is not a supported rule"),
        ("FREQ=SECONDLY", {}, "is not a supported rule"),
        ("FREQ=WEEKLY;BYDAY=XX", {}, "cannot be parsed"),
        ("FREQ=YEARLY;BYMONTH=2;BYMONTHDAY=30", {}, "never matches a date"),
        ("FREQ=DAILY;BYMONTH=2;BYMONTHDAY=30", {}, "never matches a date"),
        ("FREQ=DAILY;INTERVAL=7;BYDAY=SU", {}, "never matches a date"),
        ("FREQ=DAILY;UNTIL=20200101", {}, "never matches a date"),
        ("FREQ=WEEKLY;INTERVAL=0", {}, "INTERVAL must be at least 1"),
        ("FREQ=MONTHLY;INTERVAL=-1;BYDAY=1SA", {}, "INTERVAL must be at least 1"),
        ("FREQ=WEEKLY;BYDAY=SA;COUNT=9", {}, "COUNT needs a start date"),
        ("FREQ=DAILY\nRDATE:20270101T000000", {}, "is not a supported rule"),
        ("FREQ=DAILY", {"zone": "Mars/Olympus"}, "is not a time zone"),
        ("FREQ=DAILY", {"zone": "../../etc/passwd"}, "is not a time zone"),
        ("FREQ=DAILY", {"start_date": "Monday"}, "is not a date"),
    ],
)
def test_a_mistake_in_a_window_is_told(rule: str, more: dict[str, str], why: str) -> None:
    (told,) = window_errors(Window(rule=rule, duration=HOUR, **more))  # type: ignore[arg-type]
    assert why in told


def test_a_freeze_with_an_offset_from_utc_keeps_to_it() -> None:
    offset = Freeze(begin="2027-01-02T00:00+01:00", until="2027-01-03T08:00-08:00", reason="x")
    assert bounds(offset, "UTC") == (at("2027-01-01 23:00"), at("2027-01-03 16:00"))


def test_a_freeze_is_in_the_zone_of_the_windows_unless_it_names_its_own() -> None:
    """Black Friday was frozen in UTC: Thursday's window was shut, and Friday's open."""
    nights = Window(rule="FREQ=DAILY;BYHOUR=22", duration=4 * HOUR, zone="America/Los_Angeles")
    friday = Freeze(begin="2026-11-27", until="2026-11-27", reason="Black Friday")
    schedule = Schedule(windows=(nights,), freezes=(friday,))
    assert first(schedule, "2026-11-27") == ("11-27 06:00", "11-27 08:00")
    assert first(schedule, "2026-11-27 08:00") == ("11-28 08:00", "11-28 10:00")
    there = msgspec.structs.replace(friday, zone=BERLIN)
    assert openings(Schedule(freezes=(there, friday)), at("2026-11-01"))[0].end == at(
        "2026-11-26 23:00"
    )


@pytest.mark.parametrize(
    ("rule", "last"),
    [
        ("RRULE:FREQ=WEEKLY;BYDAY=SA;BYHOUR=22;UNTIL=20270403T200000Z", "04-03 20:00"),
        ("FREQ=WEEKLY;BYDAY=SA;BYHOUR=22;UNTIL=20270403T195959Z", "03-27 21:00"),
        ("FREQ=WEEKLY;BYDAY=SA;BYHOUR=22;UNTIL=20270403T220000", "04-03 20:00"),
        ("freq=weekly; byday=sa; byhour=22; until=20270403", "04-03 20:00"),
    ],
)
def test_a_rule_is_read_as_calendars_write_it(rule: str, last: str) -> None:
    """They end it in UTC, where the window itself is on a clock on the wall; a last day counts."""
    window = Window(rule=rule, duration=HOUR, zone=BERLIN)
    assert not list(window_errors(window))
    opened = openings(Schedule(windows=(window,)), at("2027-03-20"))
    assert f"{datetime.fromtimestamp(opened[-1].begin, UTC):%m-%d %H:%M}" == last


def test_a_first_time_with_an_offset_keeps_to_the_clock_on_the_wall() -> None:
    """It opened an hour later in summer."""
    rule, begins = "FREQ=WEEKLY;BYDAY=SA;BYHOUR=22", "2027-01-09T22:00+01:00"
    window = Window(rule=rule, duration=HOUR, zone=BERLIN, start_date=begins)
    assert first(Schedule(windows=(window,)), "2027-07-01") == ("07-03 20:00", "07-03 21:00")


def test_a_schedule_within_another_is_open_when_both_are() -> None:
    nights = Window(rule="FREQ=DAILY;BYHOUR=23", duration=4 * HOUR, zone=BERLIN)
    for windows in ((nights,), ()):
        both = Schedule(windows=windows, outer=(SATURDAYS,))
        begin = "01-16 22:00" if windows else "01-16 21:00"
        assert first(both, "2027-01-12")[0] == begin
    assert first(Schedule(outer=(SATURDAYS,), freezes=(TRADE,)), "2026-12-18")[0] == "01-09 21:00"


def test_a_mistake_in_a_freeze_is_told() -> None:
    assert list(freeze_errors(TRADE)) == []
    (told,) = freeze_errors(Freeze(begin="2027-01-02", until="2027-01-01", reason="x"))
    assert "is before the start" in told
    (told,) = freeze_errors(Freeze(begin="soon", until="later", reason="x"))
    assert "use 2027-01-31" in told


def test_why_something_waits_and_until_when() -> None:
    schedule = Schedule(windows=(SATURDAYS,), freezes=(TRADE,))
    assert delay_for(schedule, 3 * HOUR, at("2027-01-16 21:30")) is None
    late = delay_for(schedule, 3 * HOUR, at("2027-01-17 02:50"))
    assert late is not None
    assert late.why == (
        "3 h are needed, and the window closes on Sun 2027-01-17 06:00 CET, in 2 h 10 min. The run "
        "begins on Sat 2027-01-23 22:00 CET."
    )
    assert late.until == at("2027-01-23 21:00")
    frozen = delay_for(schedule, HOUR, at("2026-12-20"))
    assert frozen is not None
    assert frozen.why.startswith("Frozen until Mon 2027-01-04 00:00 CET: Christmas trade. The run")
    never = delay_for(schedule, 10 * HOUR, at("2027-01-12"))
    assert never is not None
    assert never.until is None
    assert "pawl run --now" in never.why


def test_a_run_that_is_a_little_too_long_for_its_windows_is_told_so() -> None:
    """It waited for the night in October that has an hour more, and nobody was told why."""
    nights = Window(rule="FREQ=DAILY;BYHOUR=22", duration=8 * HOUR, zone=BERLIN)
    found = delay_for(Schedule(windows=(nights,)), 8.5 * HOUR, at("2027-01-06 11:00"))
    assert found is not None
    assert found.until == at("2027-10-30 20:00")
    assert found.why == (
        "No maintenance window is open. The run begins on Sat 2027-10-30 22:00 CEST. No window "
        "before is open for 8 h 30 min, which it is predicted to take. Extend policy.window, "
        "plan a smaller upgrade (--only, --pool), or override the schedule: "
        'pawl run --now "REASON".'
    )
    frozen = Freeze(begin="2027-01-06", until="2027-03-06", reason="Moving house")
    later = delay_for(Schedule(windows=(nights,), freezes=(frozen,)), HOUR, at("2027-01-07"))
    assert later is not None
    assert "lengthen" not in later.why


def test_a_freeze_that_comes_ends_what_is_open() -> None:
    soon = delay_for(Schedule(freezes=(TRADE,)), 2 * HOUR, at("2026-12-17 22:00"))
    assert soon is not None
    assert "a freeze begins (Christmas trade) on Fri 2026-12-18 00:00 CET, in 1 h." in soon.why


@pytest.mark.parametrize("zone", ["America/Los_Angeles", "Pacific/Kiritimati"])
def test_the_last_minute_that_a_freeze_can_name_has_a_date_in_every_zone(zone: str) -> None:
    forever = Freeze(begin="2026-12-18", until="9999-12-31 23:59", reason="Sold", zone=zone)
    found = delay_for(Schedule(freezes=(forever,)), HOUR, at("2027-01-07"))
    assert found is not None
    assert found.why.startswith("Frozen until Fri 9999-12-31")


def test_a_freeze_may_have_no_end_in_sight() -> None:
    """`until: 9999-12-31` ended pawl with a traceback, and who waited was to lengthen windows."""
    forever = Freeze(begin="2026-12-18", until="9999-12-31", reason="Sold", zone=BERLIN)
    assert list(freeze_errors(forever)) == []
    found = delay_for(Schedule(windows=(SATURDAYS,), freezes=(forever,)), HOUR, at("2027-01-07"))
    assert found is not None
    assert found.until is None
    assert found.why == (
        "Frozen until Fri 9999-12-31 00:00 CET: Sold. No maintenance window opens within a year. "
        'Correct the windows and freezes, or override the schedule: pawl run --now "REASON".'
    )
