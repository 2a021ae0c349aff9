"""Property tests: any campaign respects its concurrency caps and finishes every run it starts."""

from __future__ import annotations

from collections.abc import Sequence

from hypothesis import given, settings
from hypothesis import strategies as st

from pawl.core.model.settings.fleet import Wave
from pawl.core.model.settings.schedule import Schedule, Window
from pawl.core.scheduling.windows import openings
from pawl.fleet.calendar import CalendarEntry, predict_calendar
from pawl.fleet.scheduler import RolloutMember, StartNow, decide

HOUR = 3600.0
NAMES = ("dev", "staging", "prod")


@st.composite
def campaigns(draw: st.DrawFn) -> tuple[tuple[Wave, ...], tuple[RolloutMember, ...]]:
    """Generate up to three waves of up to twelve clusters each, with daily maintenance windows."""
    waves = tuple(
        Wave(
            name=name,
            clusters=(f"{name}-*",),
            max_concurrent=draw(st.integers(1, 4)),
            soak=draw(st.sampled_from([0.0, HOUR, 48 * HOUR])),
        )
        for name in NAMES[: draw(st.integers(1, 3))]
    )
    members = []
    for wave in waves:
        for number in range(draw(st.integers(0, 12))):
            begins, lasts = draw(st.integers(0, 23)), draw(st.integers(1, 12))
            window = Window(
                rule=f"FREQ=DAILY;BYHOUR={begins}", duration=lasts * HOUR, start_date="1970-01-01"
            )
            members.append(
                RolloutMember(
                    name=f"{wave.name}-{number}",
                    wave=wave.name,
                    seconds=draw(st.floats(60.0, 8 * HOUR)),
                    schedule=Schedule(windows=(window,)),
                    is_canary=draw(st.booleans()),
                )
            )
    return waves, tuple(members)


def running_count(entries: Sequence[CalendarEntry], wave: str, at: float) -> int:
    return sum(
        e.wave == wave and e.starts_at is not None and e.starts_at <= at < (e.ends_at or 0.0)
        for e in entries
    )


@settings(max_examples=60)
@given(campaigns())
def test_calendar_respects_caps_windows_and_wave_order(
    campaign: tuple[tuple[Wave, ...], tuple[RolloutMember, ...]],
) -> None:
    waves, members = campaign
    entries = predict_calendar(waves, members, 0.0)
    assert sorted(e.cluster for e in entries) == sorted(m.name for m in members)
    by_name = {m.name: m for m in members}
    for entry in entries:
        member = by_name[entry.cluster]
        if entry.starts_at is None:
            unscheduled = [
                e for e in entries if e.starts_at is None and "within a year" in e.reason
            ]
            assert entry.reason
            assert member.schedule.windows[0].duration < member.seconds or unscheduled
            continue
        assert entry.ends_at is not None
        opening = openings(member.schedule, entry.starts_at)[0]
        assert opening.begin <= entry.starts_at
        assert entry.ends_at <= opening.end
        wave = next(w for w in waves if w.name == entry.wave)
        assert running_count(entries, wave.name, entry.starts_at) <= wave.max_concurrent
        earlier = waves[: waves.index(wave)]
        if earlier:
            before = [e.ends_at for e in entries if e.wave == earlier[-1].name]
            assert all(d is not None and d + earlier[-1].soak <= entry.starts_at for d in before)


@given(campaigns(), st.integers(0, 200))
def test_scheduler_never_starts_more_clusters_than_the_cap_allows(
    campaign: tuple[tuple[Wave, ...], tuple[RolloutMember, ...]], hour: int
) -> None:
    waves, members = campaign
    decisions = decide(waves, members, hour * HOUR)
    assert decisions.keys() == {m.name for m in members}
    for wave in waves:
        begins = [
            m for m in members if m.wave == wave.name and isinstance(decisions[m.name], StartNow)
        ]
        assert len(begins) <= wave.max_concurrent
