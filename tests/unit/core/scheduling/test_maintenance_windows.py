"""When maintenance windows and freezes are open, including across daylight saving changes."""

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
    bounds,
    freeze_errors,
    openings,
    window_errors,
)

HOUR = 3600.0
BERLIN = "Europe/Berlin"
SATURDAYS = Window(rule="FREQ=WEEKLY;BYDAY=SA;BYHOUR=22", duration=8 * HOUR, zone=BERLIN)
TRADE = Freeze(begin="2026-12-18", until="2027-01-03", reason="Christmas trade", zone=BERLIN)


def at(text: str) -> float:
    """Return the timestamp of a UTC date and time."""
    return datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()


def first(schedule: Schedule, now: str) -> tuple[str, str]:
    """Return the start and end of the next opening, in UTC."""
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
def test_window_follows_local_wall_clock_time(now: str, expected: tuple[str, str]) -> None:
    assert first(Schedule(windows=(SATURDAYS,)), now) == expected


def test_window_starting_in_the_skipped_hour_starts_after_it() -> None:
    nights = Window(rule="FREQ=DAILY;BYHOUR=2;BYMINUTE=30", duration=2 * HOUR, zone=BERLIN)
    assert first(Schedule(windows=(nights,)), "2027-03-28") == ("03-28 01:30", "03-28 02:30")
    short = Window(rule="FREQ=DAILY;BYHOUR=2;BYMINUTE=30", duration=HOUR, zone=BERLIN)
    assert first(Schedule(windows=(short,)), "2027-03-28") == ("03-29 00:30", "03-29 01:30")


def test_adjacent_windows_are_merged() -> None:
    days = tuple(
        Window(rule=f"FREQ=WEEKLY;BYDAY={day}", duration=24 * HOUR, zone=BERLIN)
        for day in ("SU", "SA")
    )
    assert first(Schedule(windows=days), "2027-01-12") == ("01-15 23:00", "01-17 23:00")


def test_biweekly_window_counts_from_its_first_date() -> None:
    for day, expected in (("2027-01-16", "01-16 00:00"), ("2027-01-23", "01-23 00:00")):
        window = Window(rule="FREQ=WEEKLY;INTERVAL=2;BYDAY=SA", duration=HOUR, start_date=day)
        assert first(Schedule(windows=(window,)), day)[0] == expected
        assert first(Schedule(windows=(window,)), f"{day} 02:00")[0] != "01-23 00:00"


def test_freeze_includes_its_last_day() -> None:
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
def test_window_is_open_according_to_the_local_wall_clock(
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
def test_invalid_window_is_reported(rule: str, more: dict[str, str], why: str) -> None:
    (error,) = window_errors(Window(rule=rule, duration=HOUR, **more))  # type: ignore[arg-type]
    assert why in error


def test_freeze_honors_an_explicit_utc_offset() -> None:
    offset = Freeze(begin="2027-01-02T00:00+01:00", until="2027-01-03T08:00-08:00", reason="x")
    assert bounds(offset, "UTC") == (at("2027-01-01 23:00"), at("2027-01-03 16:00"))


def test_freeze_defaults_to_the_time_zone_of_the_windows() -> None:
    """Regression test: a Black Friday freeze in UTC closed Thursday's window instead of
    Friday's."""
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
def test_rule_accepts_icalendar_until_formats(rule: str, last: str) -> None:
    """Calendars write UNTIL in UTC although the window is in local time. The last day is
    included."""
    window = Window(rule=rule, duration=HOUR, zone=BERLIN)
    assert not list(window_errors(window))
    opened = openings(Schedule(windows=(window,)), at("2027-03-20"))
    assert f"{datetime.fromtimestamp(opened[-1].begin, UTC):%m-%d %H:%M}" == last


def test_first_date_with_an_offset_follows_local_time() -> None:
    """Regression test: the window opened an hour late in summer."""
    rule, begins = "FREQ=WEEKLY;BYDAY=SA;BYHOUR=22", "2027-01-09T22:00+01:00"
    window = Window(rule=rule, duration=HOUR, zone=BERLIN, start_date=begins)
    assert first(Schedule(windows=(window,)), "2027-07-01") == ("07-03 20:00", "07-03 21:00")


def test_invalid_freeze_is_reported() -> None:
    assert list(freeze_errors(TRADE)) == []
    (error,) = freeze_errors(Freeze(begin="2027-01-02", until="2027-01-01", reason="x"))
    assert "is before the start" in error
    (error,) = freeze_errors(Freeze(begin="soon", until="later", reason="x"))
    assert "use 2027-01-31" in error


def test_delay_gives_a_reason_and_an_end_time() -> None:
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


def test_run_slightly_longer_than_its_windows_is_explained() -> None:
    """Regression test: the run silently waited for the October night with an extra hour."""
    nights = Window(rule="FREQ=DAILY;BYHOUR=22", duration=8 * HOUR, zone=BERLIN)
    found = delay_for(Schedule(windows=(nights,)), 8.5 * HOUR, at("2027-01-06 11:00"))
    assert found is not None
    assert found.until == at("2027-10-30 20:00")
    assert found.why == (
        "No maintenance window is open. The run begins on Sat 2027-10-30 22:00 CEST. No window "
        "before then is long enough: it is predicted to take 8 h 30 min. Extend policy.window, "
        "plan a smaller upgrade (--only, --pool), or override the schedule: "
        'pawl run --now "REASON"'
    )
    frozen = Freeze(begin="2027-01-06", until="2027-03-06", reason="Moving house")
    later = delay_for(Schedule(windows=(nights,), freezes=(frozen,)), HOUR, at("2027-01-07"))
    assert later is not None
    assert "lengthen" not in later.why


def test_upcoming_freeze_ends_the_current_opening() -> None:
    soon = delay_for(Schedule(freezes=(TRADE,)), 2 * HOUR, at("2026-12-17 22:00"))
    assert soon is not None
    assert "a freeze begins (Christmas trade) on Fri 2026-12-18 00:00 CET, in 1 h." in soon.why


@pytest.mark.parametrize("zone", ["America/Los_Angeles", "Pacific/Kiritimati"])
def test_latest_possible_freeze_end_is_valid_in_every_zone(zone: str) -> None:
    forever = Freeze(begin="2026-12-18", until="9999-12-31 23:59", reason="Sold", zone=zone)
    found = delay_for(Schedule(freezes=(forever,)), HOUR, at("2027-01-07"))
    assert found is not None
    assert found.why.startswith("Frozen until Fri 9999-12-31")


def test_freeze_may_be_indefinite() -> None:
    """Regression test: `until: 9999-12-31` crashed pawl, and the advice was to extend the
    windows."""
    forever = Freeze(begin="2026-12-18", until="9999-12-31", reason="Sold", zone=BERLIN)
    assert list(freeze_errors(forever)) == []
    found = delay_for(Schedule(windows=(SATURDAYS,), freezes=(forever,)), HOUR, at("2027-01-07"))
    assert found is not None
    assert found.until is None
    assert found.why == (
        "Frozen until Fri 9999-12-31 00:00 CET: Sold. No maintenance window opens within a year. "
        'Correct the windows and freezes, or override the schedule: pawl run --now "REASON"'
    )
