"""Choosing the next version: three policies, with fixed release data and dates."""

import datetime
from pathlib import Path

import pytest

from pawl.check.adapters.manifests import latest_patches
from pawl.check.versions import MinimumAges, VersionAdvice, advise, to_icalendar
from pawl.cli.check.versions import render_text
from pawl.cli.check.versions import versions as command
from pawl.core.model.errors import ConfigError
from pawl.core.model.facts.cluster import ApiServer, ClusterState, EtcdMember, Node
from pawl.core.model.settings.schedule import Freeze, Schedule, Window
from pawl.core.model.version import Minor
from pawl.core.model.version_table import NEWEST_TESTED, OLDEST_SUPPORTED
from pawl.core.release_data.rows import Release
from pawl.core.release_data.store import default_release_data
from pawl.core.rules.versions import running
from support.fake_releases import release_server


def row(minor: str, released: str, end: str, latest: str, day: str) -> Release:
    return Release(
        project="kubernetes", minor=minor, released=released, end_of_life=end, latest=latest,
        latest_released=day, source="test",
    )  # fmt: skip


ROWS = (
    row("1.34", "2025-08-27", "2026-10-28", "1.34.13", "2026-10-28"),
    row("1.35", "2025-12-17", "2027-02-28", "1.35.10", "2026-10-28"),
    row("1.36", "2026-04-22", "2027-06-28", "1.36.6", "2026-10-28"),
    row("1.37", "2026-08-26", "2027-10-28", "1.37.2", "2026-10-27"),
)


def advice_for(current: str, today: str = "2026-11-24", **ages: int) -> VersionAdvice:
    return advise(ROWS, current, today, "2026-10-28", ages=MinimumAges(**ages))


def test_each_policy_chooses_with_reasons() -> None:
    quarter, year, stay = advice_for("1.35.3").choices
    assert (quarter.target, quarter.when) == ("1.36.6", "2026-11-24")
    assert [h.minor for h in year.hops] == ["1.36", "1.37", "1.38"]
    assert year.when > "2027-01-01"  # 1.38 is only expected
    assert "is an estimate" in " ".join(year.reasons)
    assert (stay.target, stay.when) == ("1.37.2", "2027-01-29")
    assert [h.release for h in stay.hops] == ["1.36.6", "1.37.2"]


def test_each_choice_names_the_first_window_after_its_date() -> None:
    saturdays = Window(rule="FREQ=WEEKLY;BYDAY=SA;BYHOUR=22", duration=28800, zone="Europe/Berlin")
    trade = Freeze(begin="2026-11-27", until="2026-12-24", reason="trade", zone="Europe/Berlin")
    schedule = Schedule(windows=(saturdays,), freezes=(trade,))
    advice = advise(ROWS, "1.35.3", "2026-11-24", "2026-10-28", schedule=schedule)
    quarter, _, stay = advice.choices
    assert quarter.window == "Sat 2026-12-26 22:00 CET, for 8 h"
    assert stay.window == "Sat 2027-01-30 22:00 CET, for 8 h"
    assert {c.window for c in advice_for("1.35.3").choices} == {""}


def test_unsupported_cluster_upgrades_now_to_a_supported_minor() -> None:
    advice = advice_for("1.34.1")
    assert advice.days_left is not None
    assert advice.days_left < 0
    rows = (row("1.33", "2025-04-23", "2026-06-28", "1.33.13", "2026-06-11"), *ROWS)
    advice = advise(rows, "1.33", "2026-11-24", "2026-10-28")
    assert advice.next_step.command == "pawl plan --to 1.35.10"
    assert advice.choices[0].target == "1.34.13"  # n+1 is always one minor version.
    assert "out of support since 2026-10-28" in advice.choices[0].reasons[-1]


@pytest.mark.parametrize(
    ("current", "today", "last_line"),
    [
        ("1.35.3", "2026-11-24", "    pawl plan --to 1.36.6"),
        ("1.34.1", "2027-02-10", "    pawl plan --to 1.36.6"),  # 1.35 has 18 days left.
        ("1.36.1", "2026-09-01", "Recommendation: stay on 1.36.1. Check again for 1.37 on"),
        ("1.37.0", "2026-11-24", "    pawl plan --to 1.37.2"),
        ("1.37.0", "2026-10-28", "Recommendation: stay on 1.37.0."),  # The patch is too young.
        ("1.37.2", "2026-11-24", "Recommendation: stay on 1.37.2. Check again for 1.38 on about"),
        ("1.37.2", "2027-06-01", "Recommendation: stay on 1.37.2. To upgrade to 1.38, install"),
    ],
)
@pytest.mark.parametrize("details", [False, True])
def test_output_ends_with_one_recommendation(
    current: str, today: str, last_line: str, details: bool
) -> None:
    text = render_text(advice_for(current, today), details=details)
    assert text.splitlines()[-1].startswith(last_line)
    assert text.count("Recommendation") == 1
    assert ("(n+3)" in text) is details


def test_recommended_command_names_a_version_that_pawl_plans() -> None:
    data = default_release_data()
    for release in (r for r in data.releases if r.project == "kubernetes"):
        step = advise(data.releases, release.minor, "2028-01-01", data.as_of).next_step
        minor = Minor.parse(release.minor)
        if minor < OLDEST_SUPPORTED:
            assert (step.command, "the tool that installed" in step.advice) == ("", True)
        elif minor < NEWEST_TESTED:
            assert minor < Minor.parse(step.command.split()[-1]) <= NEWEST_TESTED


def test_three_minor_jump_is_explained_and_ends_on_a_supported_minor() -> None:
    """An upgrade that is possible today is not called unsuitable, and an unsupported target is
    extended."""
    old = (
        row("1.31", "2024-08-13", "2025-10-28", "1.31.14", "2025-11-11"),
        row("1.32", "2024-12-11", "2026-02-28", "1.32.13", "2026-02-27"),
        row("1.33", "2025-04-23", "2026-06-28", "1.33.13", "2026-06-11"),
    )

    def year(current: str) -> tuple[str, str, str]:
        choice = advise((*old, *ROWS), current, "2026-12-17", "2026-10-28").choices[1]
        return choice.target, choice.when, " ".join(choice.reasons)

    target, when, why = year("1.33.5")
    assert (target, when) == ("1.36.6", "2026-12-17")
    assert "out of support since 2026-06-28" in why
    assert "not suitable" not in why
    assert "workers are upgraded once" in why
    target, when, why = year("1.31")
    assert (target, when) == ("1.35.10", "2026-12-17")
    assert "1.34 has also been out of support since 2026-10-28" in why
    assert "4 control plane upgrades; workers are upgraded 2 times" in why


def test_past_date_does_not_use_later_patches() -> None:
    advice = advise(ROWS, "1.35.3", "2026-05-01", "2026-10-28", ages=MinimumAges(minor=0))
    quarter = advice.choices[0]
    assert quarter.when == "2026-05-01"
    assert [(h.release, h.age) for h in quarter.hops] == [
        ("1.36.x (the latest patch on that date)", None)
    ]
    assert advice.latest_patch == ""
    hops = {h.minor: h.release for h in advice.choices[1].hops}
    assert hops["1.37"] == "1.37.x (not released yet)"


def test_failed_refresh_still_prints_the_advice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PAWL_CACHE", str(tmp_path))
    monkeypatch.setenv("HTTPS_PROXY", "http://127.0.0.1:9")  # nothing listens on this port
    assert command(current="1.36.0", at=default_release_data().as_of, refresh=True) == 3
    captured = capsys.readouterr()
    assert (
        next(r.latest for r in default_release_data().releases if r.minor == "1.37") in captured.out
    )
    assert "refresh failed:" in captured.err


def test_release_date_is_kept_across_refreshes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The site lists no release dates, so each refresh used to reset the release's age."""
    monkeypatch.setenv("PAWL_CACHE", str(tmp_path / "cache"))
    for minor, newest in (("1.36", "1.36.6"), ("1.37", "1.37.3"), ("1.38", "1.38.0")):
        (tmp_path / f"stable-{minor}.txt").write_text(f"v{newest}")
    with release_server(tmp_path) as url:
        for today in ("2026-12-23", "2027-03-01"):
            found = latest_patches.refresh(ROWS, today, url).rows
        (tmp_path / "stable-1.38.txt").write_text("v1.38.1")
        later = latest_patches.refresh(ROWS, "2027-03-02", url).rows
    days = [(r.latest, r.released, r.latest_released) for r in found]
    assert days == [("1.37.3", "2026-08-26", "2026-12-23"), ("1.38.0", "2026-12-23", "2026-12-23")]
    assert (later[-1].released, later[-1].latest_released) == ("2026-12-23", "2027-03-02")


def test_new_minor_without_an_end_of_life_date_is_supported() -> None:
    new = row("1.38", "2026-12-16", "", "1.38.0", "2026-12-16")
    advice = advise((*ROWS, new), "1.37.2", "2027-05-01", "2027-05-01")
    assert (advice.choices[0].target, advice.choices[0].when) == ("1.38.0", "2027-05-01")
    assert "out of support" not in render_text(advice, details=True)
    assert "1.38.0, 136 days old, end of life unknown" in render_text(advice, details=True)


def test_overdue_minor_is_still_only_expected() -> None:
    advice = advice_for("1.37.2", "2027-03-01")
    (hop,) = advice.choices[0].hops
    assert hop.release == "1.38.x (expected, release not confirmed)"
    (event,) = [e for e in advice.calendar if e.title.startswith("Policy n+1")]
    assert not event.certain


def test_release_below_the_minimum_age_is_deferred() -> None:
    quarter, _, _ = advice_for("1.36.6", minor=120).choices
    assert quarter.when == "2027-01-01"  # 1.37 is 120 days old on 2026-12-24; quarters begin later
    assert advice_for("1.36.6", minor=30).choices[0].when == "2026-11-24"
    young = advice_for("1.36.6", "2026-10-29").choices[0]
    assert young.when > "2026-10-29"
    (hop,) = young.hops
    assert hop.ready == "2026-11-03"


def test_calendar_distinguishes_confirmed_from_expected_dates() -> None:
    advice = advice_for("1.35.3")
    days = {e.title: e for e in advice.calendar}
    assert days["Kubernetes 1.35: end of life"].certain
    assert not days["Kubernetes 1.38 is released"].certain
    assert all("2026-11-24" <= e.day <= "2027-11-24" for e in advice.calendar)
    assert list(advice.calendar) == sorted(advice.calendar)


def test_ics_is_well_formed() -> None:
    text = to_icalendar(advice_for("1.35.3"))
    lines = text.split("\r\n")
    assert lines[0] == "BEGIN:VCALENDAR"
    assert lines[-2:] == ["END:VCALENDAR", ""]
    assert all(len(line.encode()) <= 75 for line in lines)
    assert (
        text.count("BEGIN:VEVENT") == text.count("END:VEVENT") == len(advice_for("1.35.3").calendar)
    )
    uids = [line for line in lines if line.startswith("UID:")]
    assert len(uids) == len(set(uids))


def test_running_versions_come_from_the_state() -> None:
    state = ClusterState(
        cluster="c",
        taken_at=0.0,
        api_servers=(
            ApiServer(host="a", url="x", version="1.36.10"),
            ApiServer(host="b", url="y", version="1.36.9"),
        ),
        nodes=(Node(name="n", kubelet="1.35.0"),),
        members=(EtcdMember(name="e", host="e", member_id="1", client_url="z", version="3.5.33"),),
    )
    assert running(state) == {
        "etcd": ("3.5.33",),
        "kube-apiserver": ("1.36.9", "1.36.10"),
        "kubelet": ("1.35.0",),
    }


def test_command_works_offline_and_shows_the_data_age(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PAWL_CACHE", str(tmp_path))
    day = str(
        datetime.date.fromisoformat(default_release_data().as_of) + datetime.timedelta(days=27)
    )
    assert command(current="1.36.0", at=day) == 0
    out = capsys.readouterr().out
    assert f"release data of {default_release_data().as_of}" in out
    assert "days old" in out
    assert command(current="1.30.0", at="2026-11-24") == 1
    capsys.readouterr()
    command(current="1.30.0", at="2025-01-01")
    assert (
        f"release data of {default_release_data().as_of}, newer than that date"
        in capsys.readouterr().out
    )
    newest = [r.minor for r in default_release_data().releases if r.project == "kubernetes"][-1]
    expected = str(Minor.parse(newest) + 1)
    with pytest.raises(ConfigError, match=f"1.16 to {newest}"):
        command(current="1.99", at=day)
    with pytest.raises(ConfigError, match=f"'{expected}' is not in the release data"):
        command(current=expected, at=day)
    capsys.readouterr()
    command(current=newest, at=day, details=True)
    assert f"{expected} is the next minor version, expected on" in capsys.readouterr().out
    assert "expected on 2026-12-25" in render_text(advice_for("1.37"), details=True)
    with pytest.raises(ConfigError, match="from 0 to 3650"):
        command(current="1.36", min_age=10**12)
    with pytest.raises(ConfigError, match="--current"):
        command()
    with pytest.raises(ConfigError, match=r"--min-age -5(.|\n)*not a valid date"):
        command(current="1.36", at="soon", min_age=-5)


def test_patch_newer_than_the_release_data_is_not_advised_to_downgrade() -> None:
    assert "latest patch of this minor" in render_text(advice_for("1.35.3"))
    assert "latest patch of this minor" in render_text(advice_for("1.35"))
    assert "latest patch of this minor" not in render_text(advice_for("1.35.99"))
    with pytest.raises(ValueError, match=r"1\.35\.x"):
        advice_for("1.35.x")
