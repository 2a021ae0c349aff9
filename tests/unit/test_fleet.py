"""A campaign: which sentence each cluster gets, what opens a wave, and who goes first."""

from __future__ import annotations

import json
import os
import re
import socket
import time
from pathlib import Path
from threading import Thread, current_thread, main_thread
from types import SimpleNamespace
from typing import Any

import anyio
import msgspec
import pytest
import yaml
from msgspec.structs import replace

from pawl.app.fleet.launch import LAUNCH_FILE, Launcher
from pawl.app.fleet.members import (
    open_tracked_clusters,
    resume_orphaned_runs,
    rollout_members,
    start_ready_runs,
)
from pawl.app.fleet.tracked_cluster import TrackedCluster
from pawl.app.operator_commands import accept
from pawl.app.report import IMPACT_EVIDENCE, promotion_blocker, record_user_impact
from pawl.app.wiring import open_session
from pawl.cli import exit_codes
from pawl.cli.commands.fleet import plan
from pawl.cli.main import main
from pawl.core.adapters.clock import SystemClock
from pawl.core.adapters.config.fleet import load_fleet, load_merged_fleet
from pawl.core.adapters.store import FileLock
from pawl.core.engine.identity import holder_identity
from pawl.core.model import run_state
from pawl.core.model.errors import ConfigError, Refused
from pawl.core.model.events import Evidence, Resumed
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.fleet import Fleet, Wave
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.schedule import Schedule, Window
from pawl.core.report.indicators import (
    DATA_INTEGRITY_INDICATORS,
    evaluate_indicators,
    is_data_integrity_failure,
)
from pawl.core.report.measured import EtcdStats, ProbeResults
from pawl.core.scheduling import scheduling
from pawl.core.verify.analysis.pack import Outcome
from pawl.fleet.calendar import predict_calendar, to_icalendar
from pawl.fleet.canary_selection import select_canaries
from pawl.fleet.scheduler import (
    RolloutMember,
    StartDecision,
    StartNow,
    Wait,
    decide,
    is_canary_candidate,
)
from pawl.simulator.journal import MemoryJournal
from support.fleet import RecordingLauncher, Site, client_with_decisions

HOUR = 3600.0
DEV = Wave(name="dev", clusters=("dev-*",), cap=2, soak=24 * HOUR)
PROD = Wave(name="prod", clusters=("prod-*",), cap=1)
EDGE = Wave(name="edge", clusters=("edge-*",), after="dev")


def nightly(lasts: float, **more: str) -> Schedule:
    """Windows at midnight of UTC, from the first of 1970 on."""
    window = {"rule": "FREQ=DAILY", "first": "1970-01-01"} | more
    return Schedule(windows=(Window(lasts=lasts, **window),))


def member(name: str, **more: object) -> RolloutMember:
    given = {"seconds": 2 * HOUR, "schedule": Schedule()} | more
    return RolloutMember(name=name, wave=name.split("-")[0], **given)  # type: ignore[arg-type]


async def read(fleet: Fleet) -> tuple[RolloutMember, ...]:
    async with open_tracked_clusters(fleet) as clusters:
        return await rollout_members(fleet, clusters)


def why(found: dict[str, StartDecision], name: str) -> str:
    return found[name].why


def test_a_wave_opens_by_what_the_one_before_has_shown() -> None:
    def answer(now: float, **dev: object) -> StartDecision:
        return decide((DEV, PROD), [member("dev-1", **dev), member("prod-1")], now)["prod-1"]

    assert "Waiting for 1 cluster of dev, dev-1 first" in answer(0.0, begun=0.0).why
    assert answer(30 * HOUR, begun=0.0, done=2 * HOUR) == StartNow()
    soaks = answer(3 * HOUR, begun=0.0, done=2 * HOUR)
    assert isinstance(soaks, Wait)
    assert (soaks.why, soaks.until) == ("dev is soaking for another 23 h.", 26 * HOUR)
    told = answer(99 * HOUR, begun=0.0, done=HOUR, against="3 API requests failed")
    assert told.why == "dev-1 of dev blocks promotion: 3 API requests failed"


def test_a_wave_without_clusters_opens_none() -> None:
    """What comes after it waits for the one before: no cluster of staging is named yet, say."""
    waves = (DEV, Wave(name="staging", clusters=("staging-*",)), PROD)
    found = decide(waves, [member("dev-1"), member("prod-1")], 0.0)
    assert "Waiting for 1 cluster of dev" in why(found, "prod-1")
    assert isinstance(decide(waves, [member("prod-1")], 0.0)["prod-1"], StartNow)


def test_a_failed_cluster_holds_its_wave_and_not_the_world() -> None:
    alone = replace(PROD, after="edge")
    known = [
        member("dev-1", begun=0.0, failed="The disk is full."),
        member("dev-2"),
        member("prod-1"),
    ]
    found = decide((DEV, PROD), known, 1.0)
    assert why(found, "dev-2") == "dev-1 has stopped and blocks dev: The disk is full."
    assert "dev-1 of dev has stopped" in why(found, "prod-1")
    assert isinstance(decide((DEV, alone), known, 1.0)["prod-1"], StartNow)
    borne = decide((replace(DEV, failures=1), PROD), known, 1.0)
    assert isinstance(borne["dev-2"], StartNow)


def test_a_wave_in_which_all_have_failed_opens_none_though_it_bears_them() -> None:
    waves, failed = (replace(DEV, failures=1), PROD), member("dev-1", begun=0.0, failed="No disk.")

    def answer(*dev: RolloutMember) -> StartDecision:
        return decide(waves, [*dev, member("prod-1")], 99 * HOUR)["prod-1"]

    assert answer(failed) == Wait(
        "No cluster of dev has completed the upgrade; dev-1 has stopped: No disk."
    )
    assert answer(failed, member("dev-2", begun=0.0, done=HOUR)) == StartNow()
    assert answer(replace(failed, skipped="It is switched off.")) == StartNow()


def test_a_full_wave_names_those_that_fill_it() -> None:
    """Of clusters that merely may begin it said that they are at work."""
    for first in ({}, {"begun": 0.0}):
        known = [member("dev-1", **first), member("dev-2"), member("dev-3")]
        said = why(decide((DEV,), known, 1.0), "dev-3")
        assert (
            said == "At most 2 clusters of dev may be upgraded at once; in progress: dev-1, dev-2."
        )


def test_who_teaches_the_most_goes_first_and_the_others_wait_for_it() -> None:
    uses = {"a": {"x"}, "b": {"x", "y"}, "c": {"z"}, "d": {"y"}}
    assert select_canaries(uses, 9) == ("b", "c")
    assert select_canaries(uses, 1) == ("b",)
    assert select_canaries(uses, 0) == ()
    found = decide((DEV,), [member("dev-1"), member("dev-2", first=True)], 0.0)
    assert isinstance(found["dev-2"], StartNow)
    assert "dev-2 is a canary" in why(found, "dev-1")


def test_who_went_first_in_an_earlier_campaign_has_not_taught_this_one() -> None:
    """Its plan for the new release is made and nobody has approved it."""
    old = member("dev-1", begun=0.0, done=1.0, to={"etcd": "3.6.14"})
    teacher = member("dev-1", first=True, missing="?", to={"etcd": "3.7.0"}, landed=old)
    for release, waits in (("3.7.0", True), ("3.6.14", False)):
        found = decide((DEV,), [teacher, member("dev-2", to={"etcd": release})], 9.0)["dev-2"]
        assert ("dev-1 is a canary" in found.why) == waits


def test_what_cannot_end_in_its_window_waits_for_one_in_which_it_can() -> None:
    long, short = nightly(4 * HOUR, rule="FREQ=DAILY;INTERVAL=2"), nightly(HOUR)
    nights = Schedule(windows=long.windows + short.windows)
    found = decide((DEV,), [member("dev-1", schedule=nights)], 3 * HOUR)["dev-1"]
    assert isinstance(found, Wait)
    assert found.until == 48 * HOUR
    never = predict_calendar((DEV,), [member("dev-1", schedule=nights, seconds=5 * HOUR)], 0.0)
    assert (never[0].begins, "No window within a year is open" in never[0].why) == (None, True)


def test_one_that_cannot_begin_for_long_does_not_go_first() -> None:
    others = (member("dev-2", to={"etcd": "3.7.0"}),)

    def may(**more: object) -> bool:
        return is_canary_candidate(member("dev-1", **more), others, 0.0)

    assert may(missing="The plan needs an approval.")
    assert may(schedule=nightly(4 * HOUR, first="1970-01-08"))
    assert not may(schedule=nightly(4 * HOUR, first="1970-01-22"))
    assert not may(schedule=nightly(HOUR)), "it never fits"
    assert not may(begun=0.0, failed="The disk is full.")
    assert may(begun=0.0, done=1.0, to={"etcd": "3.7.0"})
    assert not may(begun=0.0, done=1.0, to={"etcd": "3.6.14"}), "in an earlier campaign"


def test_another_goes_first_in_place_of_one_that_cannot(tmp_path: Path) -> None:
    """It held its wave without end."""
    sites = [Site(tmp_path, f"prod-{n}").planned() for n in (1, 2, 3)]
    waves = [{"name": "prod", "clusters": ["*"], "cap": 3, "first": 1}]
    fleet = load_fleet(fleet_file(tmp_path, waves=waves))

    def answers() -> dict[str, StartDecision]:
        return decide(fleet.waves, anyio.run(read, fleet), time.time())

    for site in sites[1:]:
        site.approved()
    said = why(answers(), "prod-2")
    assert said.startswith("prod-1 is a canary")
    assert f"pawl approve --config {sites[0].file} {sites[0].plan.digest[:12]}" in said
    sites[0].approved()
    sites[0].file.write_text(sites[0].file.read_text() + "\nhosst: []\n")
    found = answers()
    assert isinstance(found["prod-2"], StartNow)
    assert why(found, "prod-3").startswith("prod-2 is a canary")


def test_a_run_that_waits_for_its_next_window_is_not_done_by_now(tmp_path: Path) -> None:
    """The calendar said so, and let the next one begin."""
    tomorrow = time.gmtime(time.time() + 24 * HOUR)
    window = {"rule": f"FREQ=YEARLY;BYMONTH={tomorrow.tm_mon};BYMONTHDAY={tomorrow.tm_mday}"}
    site = Site(tmp_path, "dev-1", {"window": [window | {"lasts": 86400}]}).planned().approved()
    site.with_started_run(2, alive=False, ago=30 * HOUR).ended(
        "waiting", "No maintenance window is open."
    )
    (site.state / LAUNCH_FILE).write_text(f"a/b/c/1/2 {site.run}")
    Site(tmp_path, "prod-1").planned().approved()
    fleet, now = load_fleet(fleet_file(tmp_path)), time.time()
    dev, prod = predict_calendar(fleet.waves, anyio.run(read, fleet), now)
    opens = now // 86400 * 86400 + 24 * HOUR
    assert dev.done
    assert opens < dev.done < opens + 24 * HOUR
    assert prod.begins == dev.done


def test_the_calendar_is_one_for_calendars_too() -> None:
    text = to_icalendar(predict_calendar((DEV,), [member("dev-1")], 0.0), 0.0)
    assert "DTSTART:19700101T000000Z\r\nDTEND:19700101T020000Z\r\n" in text


WAVES = [
    {"name": "dev", "clusters": ["dev-*"], "cap": 2},
    {"name": "prod", "clusters": ["*"], "cap": 1},
]


def fleet_file(at: Path, **more: object) -> Path:
    file = at / "fleet.yaml"
    file.write_text(yaml.safe_dump({"clusters": ["*/pawl.yaml"], "waves": WAVES} | more))
    return file


@pytest.mark.parametrize(
    ("outcome", "keeps"),
    [("failed", True), ("paused", True), ("interrupted", True), ("", True), ("aborted", False)],
)
def test_a_cluster_that_may_be_resumed_keeps_its_place_under_the_cap(
    tmp_path: Path, outcome: str, keeps: bool
) -> None:
    """Another began in its place, somebody resumed it, and two were at work."""
    site = Site(tmp_path, "dev-1").planned().approved().with_started_run(3, alive=False)
    if outcome:
        site.ended(outcome, "The disk is full.")
    Site(tmp_path, "dev-2").planned().approved()

    def answer(**more: object) -> StartDecision:
        waves = [{"name": "dev", "clusters": ["*"], "cap": 1, "failures": 1}]
        fleet = load_fleet(fleet_file(tmp_path, waves=waves, **more))
        return decide(fleet.waves, anyio.run(read, fleet), time.time())["dev-2"]

    said = "dev-1 has stopped, and counts until" if keeps else StartNow().why
    assert said in answer().why
    assert answer(skip=[{"cluster": "dev-1", "reason": "given up"}]) == StartNow()


def test_members_are_read_from_journals(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    Site(tmp_path, "dev-1").with_completed_run()
    Site(tmp_path, "dev-2").planned().approved().with_started_run(3)
    Site(tmp_path, "prod-1").planned().approved()
    Site(tmp_path, "prod-2").planned()
    Site(tmp_path, "prod-3")
    file = fleet_file(tmp_path)
    found = {m.name: m for m in anyio.run(read, load_fleet(file))}
    assert found["dev-1"].done
    assert found["dev-2"].is_active
    assert "needs an approval" in found["prod-2"].missing
    assert found["prod-3"].guessed
    assert found["prod-3"].seconds == found["prod-1"].seconds
    with pytest.raises(SystemExit) as ended:
        main(["fleet", "status", "-f", str(file)])
    said = capsys.readouterr().out
    assert ended.value.code == 0
    assert "Waiting for 1 cluster of dev, dev-2 first." in said
    with pytest.raises(SystemExit):
        main(["fleet", "plan", "-f", str(file)])
    assert "about " in capsys.readouterr().out


def test_a_cluster_that_is_done_stays_so_while_its_file_has_a_mistake(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").with_completed_run()
    site.file.write_text(site.file.read_text() + "\nhosst: []\n")
    [found] = anyio.run(read, load_fleet(fleet_file(tmp_path)))
    assert found.done
    assert "did you mean `hosts`?" in found.missing


def test_who_decides_beside_workers_is_refused(tmp_path: Path) -> None:
    """Each would begin as many as the caps allow."""
    shared = SimpleNamespace(config=SimpleNamespace(store="postgresql://db"))
    cluster: Any = SimpleNamespace(name="dev-1", path=tmp_path, session=shared)
    assert start_ready_runs([cluster], {"dev-1": StartNow()}, None) == ("dev-1",)
    with pytest.raises(ConfigError, match="only `pawl fleet work` may start runs on dev-1"):
        start_ready_runs([cluster], {"dev-1": StartNow()}, Launcher())


def test_a_page_that_cannot_begin_runs_refuses_to(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """It started, and began nothing: where clusters share a database, workers do that."""
    site = Site(tmp_path, "dev-1")
    site.file.write_text(site.file.read_text() + "\nstore: postgresql://pawl@db.example/pawl\n")
    file = fleet_file(tmp_path)
    with pytest.raises(SystemExit) as ended:
        main(["serve", str(file), "--run", "--listen", "nowhere"])
    assert ended.value.code == exit_codes.ERROR
    said = capsys.readouterr().err
    assert f"omit --run and start `pawl fleet work --fleet {file}` alongside the web UI" in said


@pytest.mark.anyio
async def test_the_plan_that_was_judged_is_begun_and_none_that_was_made_meanwhile(
    tmp_path: Path,
) -> None:
    """Reports of other clusters are made in between, which takes its time."""
    site, launcher = Site(tmp_path, "dev-1").planned().approved(), RecordingLauncher()
    newer = replace(site.plan, source=replace(site.plan.source, taken_at=time.time())).with_digest()
    fleet = load_fleet(fleet_file(tmp_path))
    async with open_tracked_clusters(fleet) as clusters:
        answers = decide(fleet.waves, await rollout_members(fleet, clusters), time.time())
        site.journal.save_plan(newer)
        start_ready_runs(clusters, answers, launcher)
        assert launcher.runs == [site.plan.digest]
        await clusters[0].poll(time.time())
        start_ready_runs(clusters, answers, launcher)
    assert launcher.runs == [site.plan.digest] * 2


def test_a_run_that_ends_before_it_begins_waits_longer_each_time_and_holds_up_no_other(
    tmp_path: Path,
) -> None:
    """It was started every 20 s, and took the place of the next one for ever."""
    first = Site(tmp_path, "dev-1").planned().approved()
    Site(tmp_path, "dev-2").planned().approved()
    fleet = load_fleet(fleet_file(tmp_path))
    waves = tuple(replace(wave, cap=1) for wave in fleet.waves)
    note = first.state / LAUNCH_FILE

    def begins(starts: int, ago: float) -> list[str]:
        note.write_text("\n".join([f"a/b/c/1/2 {first.plan.digest}"] * starts))
        os.utime(note, (time.time() - ago,) * 2)
        answers = decide(waves, anyio.run(read, fleet), time.time())
        return [name for name, answer in answers.items() if isinstance(answer, StartNow)]

    assert begins(starts=1, ago=30) == ["dev-2"]
    assert begins(starts=1, ago=70) == ["dev-1"]
    assert begins(starts=3, ago=70) == ["dev-2"]
    assert begins(starts=8, ago=3700) == ["dev-1"]


def test_a_run_whose_process_is_gone_is_not_at_work(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The page says the same of it."""
    Site(tmp_path, "dev-1").planned().approved().with_started_run(3, alive=False)
    Site(tmp_path, "dev-2").planned().approved().with_started_run(3)
    with pytest.raises(SystemExit) as ended:
        main(["fleet", "status", "-o", "json", "-f", str(fleet_file(tmp_path))])
    assert ended.value.code == exit_codes.FINDINGS
    gone, works = json.loads(capsys.readouterr().out)
    assert (gone["stands"], works["stands"]) == ("stopped", "at work")
    given = f"--config {tmp_path}/dev-1/pawl.yaml --fleet {tmp_path}/fleet.yaml"
    assert f"To continue, run: pawl run {given} run-dev-1." in gone["why"]


@pytest.mark.anyio
async def test_a_run_of_the_fleet_whose_process_was_killed_goes_on(tmp_path: Path) -> None:
    """After an outage of this machine each of them waited for a person."""
    begun, shell, paused, lives, restarted, stopped = (
        Site(tmp_path, f"dev-{n}").planned().approved().with_started_run(3, alive=n == 4)
        for n in range(1, 7)
    )
    paused.ended("paused", "Lunch.")
    restarted.ended("interrupted", "SIGTERM was received.")
    stopped.ended("interrupted", "SIGINT was received.")
    for site in (begun, paused, lives, restarted):
        operator = (
            holder_identity() if site is lives else f"{socket.gethostname()}/earlier-boot/1/1/1"
        )
        (site.state / LAUNCH_FILE).write_text(f"{operator} {site.plan.digest}")
    launcher = RecordingLauncher()
    async with open_tracked_clusters(load_fleet(fleet_file(tmp_path))) as clusters:
        assert resume_orphaned_runs(clusters, None) == ("dev-1", "dev-5")
        assert resume_orphaned_runs(clusters, launcher) == ("dev-1", "dev-5")
        assert launcher.runs == [begun.run, restarted.run]
        (restarted.state / LAUNCH_FILE).write_text("")
        (begun.state / LAUNCH_FILE).write_text(
            f"{socket.gethostname()}/earlier-boot/1/2/1 {begun.run}"
        )
        assert resume_orphaned_runs(clusters, launcher) == (), "it has died again, and rests"
        os.utime(begun.state / LAUNCH_FILE, (time.time() - 70,) * 2)
        assert resume_orphaned_runs(clusters, launcher) == ("dev-1",)
    assert shell.run not in launcher.runs


@pytest.mark.anyio
async def test_a_clock_that_is_set_back_keeps_no_cluster_from_being_judged(tmp_path: Path) -> None:
    """Its windows would have opened and closed unseen for as long."""
    seen, now = TrackedCluster(Site(tmp_path, "dev-1").planned().file, "dev-1"), time.time()
    assert await seen.poll(now + 3 * HOUR)
    assert not seen.is_unchanged(now)
    assert await seen.poll(now)
    assert not await seen.poll(now + 1.0)
    await seen.aclose()


def test_a_command_names_the_cluster_that_it_is_about(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The sentence beside prod tells of a run of dev, which no journal of prod knows."""
    Site(tmp_path, "dev-1").planned().approved().with_started_run(3, alive=False)
    Site(tmp_path, "prod-1").planned().approved()
    with pytest.raises(SystemExit):
        main(["fleet", "status", "-o", "json", "-f", str(fleet_file(tmp_path))])
    _, prod = json.loads(capsys.readouterr().out)
    assert re.findall(r"--config (\S+)", prod["why"]) == [f"{tmp_path}/dev-1/pawl.yaml"]


def test_an_upgrade_that_was_taken_back_opens_no_wave(tmp_path: Path) -> None:
    dev = Site(tmp_path, "dev-1").with_completed_run()
    Site(tmp_path, "prod-1").planned().approved()
    fleet = load_fleet(fleet_file(tmp_path))
    assert isinstance(decide(fleet.waves, anyio.run(read, fleet), time.time())["prod-1"], StartNow)
    landed = replace(dev.plan.steps[-1], id="back/landed", after=())
    dev.plan, dev.run = replace(dev.plan, steps=(landed,)).with_digest(), "run-back"
    dev.with_completed_run()
    found = decide(fleet.waves, anyio.run(read, fleet), time.time())
    assert "dev-1 of dev has stopped: The upgrade was rolled back" in why(found, "prod-1")


def test_what_landed_in_an_earlier_campaign_opens_no_wave(tmp_path: Path) -> None:
    dev = Site(tmp_path, "dev-1")
    dev.plan = replace(dev.plan, target=replace(dev.plan.target, kubernetes="1.36.2")).with_digest()
    dev.with_completed_run()
    Site(tmp_path, "prod-1").planned().approved()
    fleet = load_fleet(fleet_file(tmp_path))
    found = decide(fleet.waves, anyio.run(read, fleet), time.time())
    assert "dev-1 of dev runs kubernetes 1.36.2" in why(found, "prod-1")


def test_a_release_goes_first_where_its_wave_is_first_though_each_product_has_its_plan(
    tmp_path: Path,
) -> None:
    """Dev has landed Kubernetes alone, and no cluster has ever run the etcd that prod is to get."""
    dev, prod = Site(tmp_path, "dev-1"), Site(tmp_path, "prod-1")
    dev.plan = replace(dev.plan, target=replace(dev.plan.target, etcd="")).with_digest()
    dev.with_completed_run()
    prod.plan = replace(prod.plan, target=replace(prod.plan.target, kubernetes="")).with_digest()
    prod.planned().approved()
    fleet = load_fleet(fleet_file(tmp_path))
    found = decide(fleet.waves, anyio.run(read, fleet), time.time())
    assert "dev-1 of dev runs etcd 3.5.33, but this plan targets 3.6.14" in why(found, "prod-1")


def test_a_plan_that_nobody_has_approved_takes_back_nothing_that_has_landed(tmp_path: Path) -> None:
    """Somebody looked what the next upgrade of dev would be, or a pull request did."""
    dev = Site(tmp_path, "dev-1").with_completed_run()
    Site(tmp_path, "prod-1").planned().approved()
    fleet = load_fleet(fleet_file(tmp_path))
    source = replace(dev.plan.source, taken_at=time.time())
    dev.plan = replace(
        dev.plan, source=source, target=replace(dev.plan.target, kubernetes="1.38.0")
    ).with_digest()
    dev.planned()
    known = anyio.run(read, fleet)
    found = decide(fleet.waves, known, time.time())
    assert "needs an approval" in why(found, "dev-1")
    assert isinstance(found["prod-1"], StartNow)
    entries = {
        e.cluster: e.begins or 0.0 for e in predict_calendar(fleet.waves, known, time.time())
    }
    assert entries["prod-1"] > entries["dev-1"], "as if it were approved at once"
    dev.approved()
    found = decide(fleet.waves, anyio.run(read, fleet), time.time())
    assert "Waiting for 1 cluster of dev" in why(found, "prod-1")


def test_a_fleet_begins_no_plan_that_nobody_has_approved(tmp_path: Path) -> None:
    """Where `pawl run` asks for no approval, who starts it means it: `pawl plan` and `pawl
    rollback` only show what they would do."""
    dev = Site(tmp_path, "dev-1", {"approvals": []}).planned()
    fleet = load_fleet(fleet_file(tmp_path))
    found = decide(fleet.waves, anyio.run(read, fleet), time.time())
    assert "The plan needs an approval" in why(found, "dev-1")

    async def go() -> str:
        async with client_with_decisions(tmp_path, RecordingLauncher(), ["dev"]) as browser:
            return (await browser.get(f"/cluster/dev-1/plan/{dev.plan.digest}")).text

    assert "/cluster/dev-1/approve" in anyio.run(go)
    dev.approved()
    found = decide(fleet.waves, anyio.run(read, fleet), time.time())
    assert isinstance(found["dev-1"], StartNow)


def test_what_speaks_against_a_release_does_so_after_another_run(tmp_path: Path) -> None:
    """Users felt the new etcd; the patch of Kubernetes that followed says nothing of it."""
    dev = Site(tmp_path, "dev-1").with_completed_run()
    data = '["3 requests of api new failed."]'
    dev.journal.append(Evidence(at=time.time(), run=dev.run, name=IMPACT_EVIDENCE, data=data))
    there = {**dev.plan.source.versions, "etcd": ("3.6.14",)}
    source = replace(dev.plan.source, versions=there, taken_at=time.time())
    dev.plan, dev.run = replace(dev.plan, source=source).with_digest(), "run-patch"
    dev.with_completed_run()
    prod = Site(tmp_path, "prod-1").planned()
    fleet = load_fleet(fleet_file(tmp_path))
    found = decide(fleet.waves, anyio.run(read, fleet), time.time())
    assert "dev-1 of dev blocks promotion: 3 requests" in why(found, "prod-1")
    target = replace(prod.plan.target, etcd="")
    taken = replace(prod.plan.source, taken_at=time.time())
    prod.plan = replace(prod.plan, target=target, source=taken).with_digest()
    prod.planned().approved()
    found = decide(fleet.waves, anyio.run(read, fleet), time.time())
    assert isinstance(found["prod-1"], StartNow), "Kubernetes alone"


def test_a_wave_opens_when_the_checks_after_the_run_have_passed(tmp_path: Path) -> None:
    """They are made once the run is done, and may take a while."""
    dev = (
        Site(tmp_path, "dev-1").planned().approved().with_started_run(3).ended("done", "All done.")
    )
    Site(tmp_path, "prod-1").planned().approved()
    fleet = load_fleet(fleet_file(tmp_path))

    def answer() -> StartDecision:
        return decide(fleet.waves, anyio.run(read, fleet), time.time())["prod-1"]

    assert "Waiting for 1 cluster of dev" in answer().why, "its process lives"
    FileLock(dev.state / "lock").path.unlink()
    assert isinstance(answer(), StartNow)
    for verdict, opens in (("fail", False), ("error", False), ("pass", True)):
        outcome = Outcome(check="smoke", phase="after", verdict=verdict, why="smoke ended with 1.")
        data = msgspec.json.encode([outcome]).decode()
        dev.journal.append(Evidence(at=time.time(), run=dev.run, name="packs", data=data))
        assert isinstance(answer(), StartNow) == opens
        assert ("dev-1 of dev blocks promotion: smoke ended with 1." in answer().why) != opens


def test_what_speaks_against_a_run_is_accepted_for_a_reason(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """It opens the wave for this run alone: what the next one shows must be accepted anew."""
    dev = Site(tmp_path, "dev-1").with_completed_run()
    Site(tmp_path, "prod-1").planned().approved()
    fleet = load_fleet(fleet_file(tmp_path))

    def opens() -> bool:
        return isinstance(
            decide(fleet.waves, anyio.run(read, fleet), time.time())["prod-1"], StartNow
        )

    def fails() -> None:
        outcome = Outcome(check="smoke", phase="after", verdict="fail", why="smoke ended with 1.")
        data = msgspec.json.encode([outcome]).decode()
        dev.journal.append(Evidence(at=time.time(), run=dev.run, name="packs", data=data))

    def accepts(*words: str) -> tuple[object, str]:
        with pytest.raises(SystemExit) as ended:
            main(["approve", dev.run, *words, "-c", str(dev.file)])
        told = capsys.readouterr()
        return ended.value.code, told.out + told.err

    assert "run run-dev-1 has no problems to accept" in accepts("--why", "x")[1]
    fails()
    assert not opens()
    code, said = accepts()
    assert code == exit_codes.ERROR
    assert "requires a reason" in said
    assert not opens()
    code, said = accepts("--why", "its own host was down", "--by", "ana")
    assert (code, opens()) == (0, True), said
    with pytest.raises(SystemExit):
        main(["report", dev.run, "-c", str(dev.file)])
    assert "ana: its own host was down" in capsys.readouterr().out
    dev.run = "run-again"
    dev.with_completed_run()
    fails()
    assert not opens()


def test_nobody_accepts_that_data_were_lost(tmp_path: Path) -> None:
    lost = EtcdStats(acked=10, lost=3, read_back_from=3, ids_unchanged=True, hashes_equal=False)
    nothing: Any = dict.fromkeys(f.name for f in msgspec.structs.fields(ProbeResults) if f.required)
    nothing |= {"start": 0.0, "end": 1.0, "holes": (), "lanes": (), "etcd": lost}
    measured = ProbeResults(**nothing)
    missed = [f for f in evaluate_indicators(measured, unreverted_changes=2) if f.ok is False]
    assert [f.name for f in missed if is_data_integrity_failure(f.description)] == list(
        DATA_INTEGRITY_INDICATORS
    )
    assert len(missed) > len(DATA_INTEGRITY_INDICATORS)
    dev = Site(tmp_path, "dev-1").with_completed_run()
    data = msgspec.json.encode([f.description for f in missed]).decode()
    dev.journal.append(Evidence(at=time.time(), run=dev.run, name=IMPACT_EVIDENCE, data=data))

    async def go() -> None:
        async with open_session(dev.file, offline=True) as session:
            doubt = promotion_blocker(session, dev.run)
            assert doubt is not None
            with pytest.raises(Refused, match="Data loss cannot be accepted"):
                accept(session, doubt, by="ana", why="never mind")

    anyio.run(go)


def test_what_another_pawl_has_run_holds_nothing(tmp_path: Path) -> None:
    """pawl was updated in the middle of a campaign, and its plans have another schema by now."""
    Site(tmp_path, "dev-1").with_old_plan_schema().with_completed_run()
    prod = Site(tmp_path, "prod-1").planned().approved()

    async def go() -> dict[str, StartDecision]:
        async with client_with_decisions(tmp_path, RecordingLauncher(), ["dev", "prod"]) as browser:
            for path in ("dev-1", f"prod-1/plan/{prod.plan.digest}"):
                assert (await browser.get(f"/cluster/{path}")).status_code == 200
        fleet = load_fleet(tmp_path / "fleet.yaml")
        return decide(fleet.waves, await read(fleet), time.time())

    assert isinstance(anyio.run(go)["prod-1"], StartNow)
    Site(tmp_path, "prod-2").with_old_plan_schema().planned().approved().with_started_run(3)
    found = anyio.run(go)
    assert "prod-2 has stopped and blocks prod: plan " in why(found, "prod-1")
    assert "can only be run by the version of pawl" in why(found, "prod-1")


def test_a_mistake_in_waves_is_told(tmp_path: Path) -> None:
    Site(tmp_path, "dev-1")
    wrong = [*WAVES, {"name": "dev", "clusters": [], "after": "stagin"}]
    with pytest.raises(Exception, match="no earlier wave is named `stagin`"):
        load_fleet(fleet_file(tmp_path, waves=wrong))


def test_who_approves_in_one_file_does_not_approve_in_another(tmp_path: Path) -> None:
    files = [Site(tmp_path, name, page={"look": [name]}).file for name in ("dev", "prod")]
    assert load_merged_fleet(files[:1]).clusters == (str(files[0]),)
    with pytest.raises(
        ConfigError, match=r"(?s)prod/pawl.yaml.* list the clusters in a single fleet.yaml"
    ):
        load_merged_fleet(files)


def test_what_users_felt_is_known_where_nobody_measured_it(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").with_completed_run()
    data = '["3 requests of api new failed."]'
    site.journal.append(Evidence(at=time.time(), run=site.run, name=IMPACT_EVIDENCE, data=data))
    [found] = anyio.run(read, load_fleet(fleet_file(tmp_path)))
    assert found.against.startswith("3 requests of api new failed. To continue, accept this")


def test_a_worker_reads_what_was_measured_beside_its_other_runs(tmp_path: Path) -> None:
    """Hours of it take longer than their Leases last."""
    site, journal, threads = (
        Site(tmp_path, "dev-1").with_completed_run(),
        MemoryJournal(),
        list[Thread](),
    )
    journal.save_plan(site.plan)
    for event in site.journal.events(site.run):
        journal.append(event)

    def records(start: float, end: float) -> list[object]:
        threads.append(current_thread())
        return []

    cluster: Any = SimpleNamespace(
        journal=journal,
        clock=SystemClock(),
        prober=SimpleNamespace(records=records),
        config=SimpleNamespace(layout=LayoutConfig()),
    )
    anyio.run(record_user_impact, cluster, site.run)
    assert threads[0] is not main_thread()
    assert journal.evidence(IMPACT_EVIDENCE)


def test_a_freeze_that_would_hold_nothing_back_is_refused(tmp_path: Path) -> None:
    """Only waves ask for the fleet's schedule: without them a run would begin inside its freeze."""
    Site(tmp_path, "dev-1")
    freeze = [{"from": "2026-12-18", "until": "2027-01-03", "reason": "Christmas trade"}]
    assert load_fleet(fleet_file(tmp_path, freeze=freeze)).freeze
    with pytest.raises(ConfigError, match="freeze: has no effect without `waves`"):
        load_fleet(fleet_file(tmp_path, freeze=freeze, waves=[]))


def test_a_run_that_the_fleet_has_begun_obeys_its_freezes_too(tmp_path: Path) -> None:
    own = {"from": "2026-11-01", "until": "2026-11-02", "reason": "own"}
    window = {"rule": "FREQ=DAILY", "lasts": 3600}
    Site(tmp_path, "dev-1", {"freeze": [own]})
    freeze = [{"from": "2026-12-18", "until": "2027-01-03", "reason": "Christmas trade"}]
    file = fleet_file(tmp_path, freeze=freeze, window=[window])

    async def schedule() -> Schedule:
        async with open_session(tmp_path / "dev-1/pawl.yaml", offline=True, fleet=file) as session:
            return session.config.policy.schedule

    found = anyio.run(schedule)
    assert [f.reason for f in found.freezes] == ["own", "Christmas trade"]
    assert len(found.outer) == 1


@pytest.mark.parametrize(
    ("outcome", "goes_on"),
    [("", True), ("waiting", True), ("failed", False), ("paused", False), ("interrupted", False)],
)
def test_workers_go_on_with_what_no_person_holds(
    tmp_path: Path, outcome: str, goes_on: bool
) -> None:
    plan = Site(tmp_path, "dev-1").plan
    view = RunState(run="a", plan=plan.digest, outcome=outcome)
    assert scheduling.should_resume(plan, view, 0.0, Schedule()) == goes_on
    ordered = run_state.apply(view, Resumed(at=1.0, run="a", by="ana"))
    assert scheduling.should_resume(plan, ordered, 0.0, Schedule()), "an order lifts it"


def test_a_plan_names_clusters_whose_file_has_a_mistake(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """It stood in the calendar as if it could begin."""
    (tmp_path / "pawl.yaml").write_text("cluster: dev-1\n")
    fleet = tmp_path / "fleet.yaml"
    fleet.write_text("clusters: [pawl.yaml]\nwaves: [{name: dev, clusters: ['*']}]\n")
    assert anyio.run(lambda: plan(fleet=fleet)) == 1
    assert "dev-1 cannot start until this is fixed" in capsys.readouterr().err
