"""Fleet rollouts: the status of each cluster, promotion between waves and canary selection."""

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
from pawl.core.model import replay
from pawl.core.model.errors import ConfigError, Refused
from pawl.core.model.events import Evidence, Resumed
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.fleet import Fleet, Wave
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.schedule import Schedule, Window
from pawl.core.model.verification import Outcome
from pawl.core.report.indicators import (
    Indicator,
    evaluate_indicators,
)
from pawl.core.report.measured import EtcdStats, ProbeResults
from pawl.core.scheduling import scheduling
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
DEV = Wave(name="dev", clusters=("dev-*",), max_concurrent=2, soak=24 * HOUR)
PROD = Wave(name="prod", clusters=("prod-*",), max_concurrent=1)
EDGE = Wave(name="edge", clusters=("edge-*",), after="dev")


def nightly(lasts: float, **more: str) -> Schedule:
    """Return a schedule with a window at midnight UTC, starting on 1970-01-01."""
    window = {"rule": "FREQ=DAILY", "start_date": "1970-01-01"} | more
    return Schedule(windows=(Window(duration=lasts, **window),))


def member(name: str, **more: object) -> RolloutMember:
    given = {"seconds": 2 * HOUR, "schedule": Schedule()} | more
    return RolloutMember(name=name, wave=name.split("-")[0], **given)  # type: ignore[arg-type]


async def read(fleet: Fleet) -> tuple[RolloutMember, ...]:
    async with open_tracked_clusters(fleet) as clusters:
        return await rollout_members(fleet, clusters)


def why(found: dict[str, StartDecision], name: str) -> str:
    return found[name].why


def test_wave_opens_based_on_the_results_of_the_previous_wave() -> None:
    def decision_for(now: float, **dev: object) -> StartDecision:
        return decide((DEV, PROD), [member("dev-1", **dev), member("prod-1")], now)["prod-1"]

    assert "Waiting for 1 cluster of dev, dev-1 first" in decision_for(0.0, started_at=0.0).why
    assert decision_for(30 * HOUR, started_at=0.0, completed_at=2 * HOUR) == StartNow()
    soaks = decision_for(3 * HOUR, started_at=0.0, completed_at=2 * HOUR)
    assert isinstance(soaks, Wait)
    assert (soaks.why, soaks.until) == ("dev is soaking for another 23 h.", 26 * HOUR)
    decision = decision_for(
        99 * HOUR, started_at=0.0, completed_at=HOUR, promotion_blocker="3 API requests failed"
    )
    assert decision.why == "dev-1 of dev blocks promotion: 3 API requests failed"


def test_empty_wave_does_not_open_the_next_one() -> None:
    """The next wave waits for the one before the empty wave, for example if staging has no
    clusters."""
    waves = (DEV, Wave(name="staging", clusters=("staging-*",)), PROD)
    found = decide(waves, [member("dev-1"), member("prod-1")], 0.0)
    assert "Waiting for 1 cluster of dev" in why(found, "prod-1")
    assert isinstance(decide(waves, [member("prod-1")], 0.0)["prod-1"], StartNow)


def test_failed_cluster_blocks_only_its_wave_and_dependent_waves() -> None:
    alone = replace(PROD, after="edge")
    known = [
        member("dev-1", started_at=0.0, failed="The disk is full."),
        member("dev-2"),
        member("prod-1"),
    ]
    found = decide((DEV, PROD), known, 1.0)
    assert why(found, "dev-2") == "dev-1 has stopped and blocks dev: The disk is full."
    assert "dev-1 of dev has stopped" in why(found, "prod-1")
    assert isinstance(decide((DEV, alone), known, 1.0)["prod-1"], StartNow)
    tolerated = decide((replace(DEV, max_failures=1), PROD), known, 1.0)
    assert isinstance(tolerated["dev-2"], StartNow)


@pytest.mark.anyio
@pytest.mark.parametrize(("outcome", "words"), [("paused", "is paused"), ("failed", "has stopped")])
async def test_paused_cluster_is_described_as_paused(
    tmp_path: Path, outcome: str, words: str
) -> None:
    Site(tmp_path, "dev-1").planned().approved().with_started_run(3, alive=False).ended(
        outcome, "Lunch."
    )
    Site(tmp_path, "dev-2").planned().approved()
    Site(tmp_path, "prod-1").planned().approved()
    found = decide((DEV, PROD), await read(load_fleet(fleet_file(tmp_path))), time.time())
    assert why(found, "dev-2") == f"dev-1 {words} and blocks dev: Lunch."
    assert why(found, "prod-1") == f"dev-1 of dev {words}: Lunch."


def test_fully_failed_wave_does_not_promote_even_within_its_failure_limit() -> None:
    waves, failed = (
        (replace(DEV, max_failures=1), PROD),
        member("dev-1", started_at=0.0, failed="No disk."),
    )

    def decision_for(*dev: RolloutMember) -> StartDecision:
        return decide(waves, [*dev, member("prod-1")], 99 * HOUR)["prod-1"]

    assert decision_for(failed) == Wait(
        "No cluster of dev has completed the upgrade; dev-1 has stopped: No disk."
    )
    assert decision_for(failed, member("dev-2", started_at=0.0, completed_at=HOUR)) == StartNow()
    assert decision_for(replace(failed, skipped="It is switched off.")) == StartNow()


def test_full_wave_lists_the_clusters_in_progress() -> None:
    """Regression test: clusters that were only eligible to start were described as running."""
    for first in ({}, {"started_at": 0.0}):
        known = [member("dev-1", **first), member("dev-2"), member("dev-3")]
        message = why(decide((DEV,), known, 1.0), "dev-3")
        assert (
            message
            == "At most 2 clusters of dev may be upgraded at once; in progress: dev-1, dev-2."
        )


def test_canary_with_the_widest_coverage_starts_first() -> None:
    uses = {"a": {"x"}, "b": {"x", "y"}, "c": {"z"}, "d": {"y"}}
    assert select_canaries(uses, 9) == ("b", "c")
    assert select_canaries(uses, 1) == ("b",)
    assert select_canaries(uses, 0) == ()
    found = decide((DEV,), [member("dev-1"), member("dev-2", is_canary=True)], 0.0)
    assert isinstance(found["dev-2"], StartNow)
    assert "dev-2 is a canary" in why(found, "dev-1")


def test_canary_of_an_earlier_rollout_does_not_count_for_this_one() -> None:
    """The canary has a plan for the new release that is not approved yet."""
    old = member("dev-1", started_at=0.0, completed_at=1.0, target_versions={"etcd": "3.6.14"})
    canary = member(
        "dev-1",
        is_canary=True,
        required_action="?",
        target_versions={"etcd": "3.7.0"},
        previous_run=old,
    )
    for release, waits in (("3.7.0", True), ("3.6.14", False)):
        found = decide((DEV,), [canary, member("dev-2", target_versions={"etcd": release})], 9.0)[
            "dev-2"
        ]
        assert ("dev-1 is a canary" in found.why) == waits


def test_run_waits_for_a_window_that_is_long_enough() -> None:
    long, short = nightly(4 * HOUR, rule="FREQ=DAILY;INTERVAL=2"), nightly(HOUR)
    nights = Schedule(windows=long.windows + short.windows)
    found = decide((DEV,), [member("dev-1", schedule=nights)], 3 * HOUR)["dev-1"]
    assert isinstance(found, Wait)
    assert found.until == 48 * HOUR
    never = predict_calendar((DEV,), [member("dev-1", schedule=nights, seconds=5 * HOUR)], 0.0)
    assert (never[0].starts_at, "No window within a year is long enough" in never[0].reason) == (
        None,
        True,
    )


def test_cluster_that_cannot_start_soon_is_not_a_canary() -> None:
    others = (member("dev-2", target_versions={"etcd": "3.7.0"}),)

    def is_candidate(**more: object) -> bool:
        return is_canary_candidate(member("dev-1", **more), others, 0.0)

    assert is_candidate(required_action="The plan needs an approval.")
    assert is_candidate(schedule=nightly(4 * HOUR, start_date="1970-01-08"))
    assert not is_candidate(schedule=nightly(4 * HOUR, start_date="1970-01-22"))
    assert not is_candidate(schedule=nightly(HOUR)), "the run never fits in its window"
    assert not is_candidate(started_at=0.0, failed="The disk is full.")
    assert is_candidate(started_at=0.0, completed_at=1.0, target_versions={"etcd": "3.7.0"})
    assert not is_candidate(started_at=0.0, completed_at=1.0, target_versions={"etcd": "3.6.14"}), (
        "it was upgraded in an earlier rollout"
    )


def test_canary_that_cannot_start_is_replaced(tmp_path: Path) -> None:
    """Regression test: the canary blocked its wave indefinitely."""
    sites = [Site(tmp_path, f"prod-{n}").planned() for n in (1, 2, 3)]
    waves = [{"name": "prod", "clusters": ["*"], "max_concurrent": 3, "canaries": 1}]
    fleet = load_fleet(fleet_file(tmp_path, waves=waves))

    def decisions() -> dict[str, StartDecision]:
        return decide(fleet.waves, anyio.run(read, fleet), time.time())

    for site in sites[1:]:
        site.approved()
    message = why(decisions(), "prod-2")
    assert message.startswith("prod-1 is a canary")
    assert f"pawl approve --config {sites[0].file} {sites[0].plan.digest[:12]}" in message
    sites[0].approved()
    sites[0].file.write_text(sites[0].file.read_text() + "\nhosst: []\n")
    found = decisions()
    assert isinstance(found["prod-2"], StartNow)
    assert why(found, "prod-3").startswith("prod-2 is a canary")


def test_run_waiting_for_its_next_window_is_not_predicted_as_done(tmp_path: Path) -> None:
    """Regression test: the calendar showed it as done and let the next cluster start."""
    tomorrow = time.gmtime(time.time() + 24 * HOUR)
    window = {"rule": f"FREQ=YEARLY;BYMONTH={tomorrow.tm_mon};BYMONTHDAY={tomorrow.tm_mday}"}
    site = Site(tmp_path, "dev-1", {"window": [window | {"duration": 86400}]}).planned().approved()
    site.with_started_run(2, alive=False, ago=30 * HOUR).ended(
        "waiting", "No maintenance window is open."
    )
    (site.state / LAUNCH_FILE).write_text(f"a/b/c/1/2 {site.run}")
    Site(tmp_path, "prod-1").planned().approved()
    fleet, now = load_fleet(fleet_file(tmp_path)), time.time()
    dev, prod = predict_calendar(fleet.waves, anyio.run(read, fleet), now)
    opens = now // 86400 * 86400 + 24 * HOUR
    assert dev.ends_at
    assert opens < dev.ends_at < opens + 24 * HOUR
    assert prod.starts_at == dev.ends_at


def test_calendar_exports_as_icalendar() -> None:
    text = to_icalendar(predict_calendar((DEV,), [member("dev-1")], 0.0), 0.0)
    assert "DTSTART:19700101T000000Z\r\nDTEND:19700101T020000Z\r\n" in text


WAVES = [
    {"name": "dev", "clusters": ["dev-*"], "max_concurrent": 2},
    {"name": "prod", "clusters": ["*"], "max_concurrent": 1},
]


def fleet_file(at: Path, **more: object) -> Path:
    file = at / "fleet.yaml"
    file.write_text(yaml.safe_dump({"clusters": ["*/pawl.yaml"], "waves": WAVES} | more))
    return file


@pytest.mark.parametrize(
    ("outcome", "keeps"),
    [("failed", True), ("paused", True), ("interrupted", True), ("", True), ("aborted", False)],
)
def test_resumable_cluster_counts_toward_the_concurrency_cap(
    tmp_path: Path, outcome: str, keeps: bool
) -> None:
    """Regression test: another cluster started, an operator resumed this one, and both ran."""
    site = Site(tmp_path, "dev-1").planned().approved().with_started_run(3, alive=False)
    if outcome:
        site.ended(outcome, "The disk is full.")
    Site(tmp_path, "dev-2").planned().approved()

    def decision_for(**more: object) -> StartDecision:
        waves = [{"name": "dev", "clusters": ["*"], "max_concurrent": 1, "max_failures": 1}]
        fleet = load_fleet(fleet_file(tmp_path, waves=waves, **more))
        return decide(fleet.waves, anyio.run(read, fleet), time.time())["dev-2"]

    words = "is paused" if outcome == "paused" else "has stopped"
    message = f"dev-1 {words}, and counts toward this limit until" if keeps else StartNow().why
    assert message in decision_for().why
    assert decision_for(skip=[{"cluster": "dev-1", "reason": "given up"}]) == StartNow()


def test_members_are_read_from_journals(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    Site(tmp_path, "dev-1").with_completed_run()
    Site(tmp_path, "dev-2").planned().approved().with_started_run(3)
    Site(tmp_path, "prod-1").planned().approved()
    Site(tmp_path, "prod-2").planned()
    Site(tmp_path, "prod-3")
    file = fleet_file(tmp_path)
    found = {m.name: m for m in anyio.run(read, load_fleet(file))}
    assert found["dev-1"].completed_at
    assert found["dev-2"].is_active
    assert "needs an approval" in found["prod-2"].required_action
    assert found["prod-3"].estimated
    assert found["prod-3"].seconds == found["prod-1"].seconds
    with pytest.raises(SystemExit) as exited:
        main(["fleet", "status", "-f", str(file)])
    message = capsys.readouterr().out
    assert exited.value.code == 0
    assert "Waiting for 1 cluster of dev, dev-2 first." in message
    with pytest.raises(SystemExit):
        main(["fleet", "plan", "-f", str(file)])
    assert "about " in capsys.readouterr().out


def test_completed_cluster_stays_done_while_its_config_is_invalid(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").with_completed_run()
    site.file.write_text(site.file.read_text() + "\nhosst: []\n")
    [found] = anyio.run(read, load_fleet(fleet_file(tmp_path)))
    assert found.completed_at
    assert "did you mean `hosts`?" in found.required_action


def test_local_scheduler_is_rejected_when_clusters_share_a_database(tmp_path: Path) -> None:
    """The scheduler and the workers would each start as many runs as the caps allow."""
    shared = SimpleNamespace(config=SimpleNamespace(store="postgresql://db"))
    cluster: Any = SimpleNamespace(name="dev-1", path=tmp_path, session=shared)
    assert start_ready_runs([cluster], {"dev-1": StartNow()}, None) == ("dev-1",)
    with pytest.raises(ConfigError, match="only `pawl fleet work` may start runs on dev-1"):
        start_ready_runs([cluster], {"dev-1": StartNow()}, Launcher())


def test_serve_run_is_rejected_when_clusters_share_a_database(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Regression test: the web UI started but launched no runs, because that is the workers'
    job."""
    site = Site(tmp_path, "dev-1")
    site.file.write_text(site.file.read_text() + "\nstore: postgresql://pawl@db.example/pawl\n")
    file = fleet_file(tmp_path)
    with pytest.raises(SystemExit) as exited:
        main(["serve", str(file), "--run", "--listen", "nowhere"])
    assert exited.value.code == exit_codes.ERROR
    message = capsys.readouterr().err
    assert f"omit --run and start `pawl fleet work --fleet {file}` alongside the web UI" in message


@pytest.mark.anyio
async def test_evaluated_plan_is_started_instead_of_a_newer_one(
    tmp_path: Path,
) -> None:
    """A newer plan can appear while pawl builds the reports of other clusters."""
    site, launcher = Site(tmp_path, "dev-1").planned().approved(), RecordingLauncher()
    newer = replace(site.plan, source=replace(site.plan.source, taken_at=time.time())).with_digest()
    fleet = load_fleet(fleet_file(tmp_path))
    async with open_tracked_clusters(fleet) as clusters:
        decisions = decide(fleet.waves, await rollout_members(fleet, clusters), time.time())
        site.journal.save_plan(newer)
        start_ready_runs(clusters, decisions, launcher)
        assert launcher.runs == [site.plan.digest]
        await clusters[0].poll(time.time())
        start_ready_runs(clusters, decisions, launcher)
    assert launcher.runs == [site.plan.digest] * 2


def test_run_that_fails_to_launch_backs_off_without_blocking_others(
    tmp_path: Path,
) -> None:
    """Regression test: it was relaunched every 20 s and starved the next cluster."""
    first = Site(tmp_path, "dev-1").planned().approved()
    Site(tmp_path, "dev-2").planned().approved()
    fleet = load_fleet(fleet_file(tmp_path))
    waves = tuple(replace(wave, max_concurrent=1) for wave in fleet.waves)
    note = first.state / LAUNCH_FILE

    def begins(starts: int, ago: float) -> list[str]:
        note.write_text("\n".join([f"a/b/c/1/2 {first.plan.digest}"] * starts))
        os.utime(note, (time.time() - ago,) * 2)
        decisions = decide(waves, anyio.run(read, fleet), time.time())
        return [
            name for name, decision_for in decisions.items() if isinstance(decision_for, StartNow)
        ]

    assert begins(starts=1, ago=30) == ["dev-2"]
    assert begins(starts=1, ago=70) == ["dev-1"]
    assert begins(starts=3, ago=70) == ["dev-2"]
    assert begins(starts=8, ago=3700) == ["dev-1"]


def test_run_without_a_live_process_is_shown_as_stopped(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The web UI shows the same status."""
    Site(tmp_path, "dev-1").planned().approved().with_started_run(3, alive=False)
    Site(tmp_path, "dev-2").planned().approved().with_started_run(3)
    with pytest.raises(SystemExit) as exited:
        main(["fleet", "status", "-o", "json", "-f", str(fleet_file(tmp_path))])
    assert exited.value.code == exit_codes.FINDINGS
    orphaned, running = json.loads(capsys.readouterr().out)
    assert (orphaned["status"], running["status"]) == ("stopped", "running")
    given = f"--config {tmp_path}/dev-1/pawl.yaml --fleet {tmp_path}/fleet.yaml"
    assert f"To continue, run: pawl run {given} run-dev-1" in orphaned["reason"]


@pytest.mark.anyio
async def test_fleet_run_is_resumed_after_its_process_is_killed(tmp_path: Path) -> None:
    """Regression test: after a runner outage, every run had to be resumed manually."""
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
        assert resume_orphaned_runs(clusters, launcher) == (), "it died again and is backing off"
        os.utime(begun.state / LAUNCH_FILE, (time.time() - 70,) * 2)
        assert resume_orphaned_runs(clusters, launcher) == ("dev-1",)
    assert shell.run not in launcher.runs


@pytest.mark.anyio
async def test_cluster_is_still_polled_after_the_clock_is_set_back(tmp_path: Path) -> None:
    """Otherwise its maintenance windows would be missed until the clock caught up."""
    seen, now = TrackedCluster(Site(tmp_path, "dev-1").planned().file, "dev-1"), time.time()
    assert await seen.poll(now + 3 * HOUR)
    assert not seen.is_unchanged(now)
    assert await seen.poll(now)
    assert not await seen.poll(now + 1.0)
    await seen.aclose()


def test_suggested_command_uses_the_config_of_the_affected_cluster(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The status of prod refers to a run of dev, which is not in the journal of prod."""
    Site(tmp_path, "dev-1").planned().approved().with_started_run(3, alive=False)
    Site(tmp_path, "prod-1").planned().approved()
    with pytest.raises(SystemExit):
        main(["fleet", "status", "-o", "json", "-f", str(fleet_file(tmp_path))])
    _, prod = json.loads(capsys.readouterr().out)
    assert re.findall(r"--config (\S+)", prod["reason"]) == [f"{tmp_path}/dev-1/pawl.yaml"]


def test_rolled_back_upgrade_does_not_promote(tmp_path: Path) -> None:
    dev = Site(tmp_path, "dev-1").with_completed_run()
    Site(tmp_path, "prod-1").planned().approved()
    fleet = load_fleet(fleet_file(tmp_path))
    assert isinstance(decide(fleet.waves, anyio.run(read, fleet), time.time())["prod-1"], StartNow)
    final_step = replace(dev.plan.steps[-1], id="rollback/verify", after=())
    dev.plan, dev.run = replace(dev.plan, steps=(final_step,)).with_digest(), "run-back"
    dev.with_completed_run()
    found = decide(fleet.waves, anyio.run(read, fleet), time.time())
    assert "dev-1 of dev has stopped: The upgrade was rolled back" in why(found, "prod-1")


def test_upgrade_from_an_earlier_rollout_does_not_promote(tmp_path: Path) -> None:
    dev = Site(tmp_path, "dev-1")
    dev.plan = replace(dev.plan, target=replace(dev.plan.target, kubernetes="1.36.2")).with_digest()
    dev.with_completed_run()
    Site(tmp_path, "prod-1").planned().approved()
    fleet = load_fleet(fleet_file(tmp_path))
    found = decide(fleet.waves, anyio.run(read, fleet), time.time())
    assert "dev-1 of dev runs kubernetes 1.36.2" in why(found, "prod-1")


def test_promotion_is_checked_per_product(
    tmp_path: Path,
) -> None:
    """Dev upgraded only Kubernetes, so no cluster has run the etcd version planned for prod."""
    dev, prod = Site(tmp_path, "dev-1"), Site(tmp_path, "prod-1")
    dev.plan = replace(dev.plan, target=replace(dev.plan.target, etcd="")).with_digest()
    dev.with_completed_run()
    prod.plan = replace(prod.plan, target=replace(prod.plan.target, kubernetes="")).with_digest()
    prod.planned().approved()
    fleet = load_fleet(fleet_file(tmp_path))
    found = decide(fleet.waves, anyio.run(read, fleet), time.time())
    assert "dev-1 of dev runs etcd 3.5.33, but this plan targets 3.6.14" in why(found, "prod-1")


def test_unapproved_plan_does_not_revoke_promotion(tmp_path: Path) -> None:
    """An operator or a pull request only previewed the next upgrade of dev."""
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
        e.cluster: e.starts_at or 0.0 for e in predict_calendar(fleet.waves, known, time.time())
    }
    assert entries["prod-1"] > entries["dev-1"], "the calendar assumes immediate approval"
    dev.approved()
    found = decide(fleet.waves, anyio.run(read, fleet), time.time())
    assert "Waiting for 1 cluster of dev" in why(found, "prod-1")


def test_fleet_never_starts_an_unapproved_plan(tmp_path: Path) -> None:
    """This holds even if `pawl run` requires no approval, because `pawl plan` and `pawl rollback`
    save plans that are only previews."""
    dev = Site(tmp_path, "dev-1", {"approvals": []}).planned()
    fleet = load_fleet(fleet_file(tmp_path))
    found = decide(fleet.waves, anyio.run(read, fleet), time.time())
    assert "The plan needs an approval" in why(found, "dev-1")

    async def scenario() -> str:
        async with client_with_decisions(tmp_path, RecordingLauncher(), ["dev"]) as browser:
            return (await browser.get(f"/cluster/dev-1/plan/{dev.plan.digest}")).text

    assert "/cluster/dev-1/approve" in anyio.run(scenario)
    dev.approved()
    found = decide(fleet.waves, anyio.run(read, fleet), time.time())
    assert isinstance(found["dev-1"], StartNow)


def test_promotion_blocker_persists_after_a_later_run(tmp_path: Path) -> None:
    """The etcd upgrade affected users, and the later Kubernetes patch does not clear that."""
    dev = Site(tmp_path, "dev-1").with_completed_run()
    failed = Indicator(
        name="api", value="3", target="0", ok=False, description="3 requests of api new failed."
    )
    data = msgspec.json.encode([failed]).decode()
    dev.journal.append(Evidence(at=time.time(), run=dev.run, name=IMPACT_EVIDENCE, data=data))
    versions = {**dev.plan.source.versions, "etcd": ("3.6.14",)}
    source = replace(dev.plan.source, versions=versions, taken_at=time.time())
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
    assert isinstance(found["prod-1"], StartNow), "the plan upgrades only Kubernetes"


def test_wave_opens_after_post_run_checks_pass(tmp_path: Path) -> None:
    """These checks start after the run is done and can take some time."""
    dev = (
        Site(tmp_path, "dev-1").planned().approved().with_started_run(3).ended("done", "All done.")
    )
    Site(tmp_path, "prod-1").planned().approved()
    fleet = load_fleet(fleet_file(tmp_path))

    def decision_for() -> StartDecision:
        return decide(fleet.waves, anyio.run(read, fleet), time.time())["prod-1"]

    assert "Waiting for 1 cluster of dev" in decision_for().why, "its process is still running"
    FileLock(dev.state / "lock").path.unlink()
    assert isinstance(decision_for(), StartNow)
    for verdict, opens in (("fail", False), ("error", False), ("pass", True)):
        outcome = Outcome(check="smoke", phase="after", verdict=verdict, why="smoke ended with 1.")
        data = msgspec.json.encode([outcome]).decode()
        dev.journal.append(Evidence(at=time.time(), run=dev.run, name="packs", data=data))
        assert isinstance(decision_for(), StartNow) == opens
        assert ("dev-1 of dev blocks promotion: smoke ended with 1." in decision_for().why) != opens


def test_promotion_blocker_can_be_accepted_with_a_reason(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Acceptance applies to one run only. Problems in the next run must be accepted separately."""
    dev = Site(tmp_path, "dev-1").with_completed_run()
    Site(tmp_path, "prod-1").planned().approved()
    fleet = load_fleet(fleet_file(tmp_path))

    def prod_can_start() -> bool:
        return isinstance(
            decide(fleet.waves, anyio.run(read, fleet), time.time())["prod-1"], StartNow
        )

    def fails() -> None:
        outcome = Outcome(check="smoke", phase="after", verdict="fail", why="smoke ended with 1.")
        data = msgspec.json.encode([outcome]).decode()
        dev.journal.append(Evidence(at=time.time(), run=dev.run, name="packs", data=data))

    def accepts(*words: str) -> tuple[object, str]:
        with pytest.raises(SystemExit) as exited:
            main(["approve", dev.run, *words, "-c", str(dev.file)])
        decision = capsys.readouterr()
        return exited.value.code, decision.out + decision.err

    assert "run run-dev-1 has no problems to accept" in accepts("--reason", "x")[1]
    fails()
    assert not prod_can_start()
    code, message = accepts()
    assert code == exit_codes.ERROR
    assert "requires a reason" in message
    assert not prod_can_start()
    code, message = accepts("--reason", "its own host was down", "--by", "ana")
    assert (code, prod_can_start()) == (0, True), message
    with pytest.raises(SystemExit):
        main(["report", dev.run, "-c", str(dev.file)])
    assert "ana: its own host was down" in capsys.readouterr().out
    dev.run = "run-again"
    dev.with_completed_run()
    fails()
    assert not prod_can_start()


def test_data_loss_cannot_be_accepted(tmp_path: Path) -> None:
    lost = EtcdStats(acked=10, lost=3, read_back_from=3, ids_unchanged=True, hashes_equal=False)
    fields: Any = dict.fromkeys(f.name for f in msgspec.structs.fields(ProbeResults) if f.required)
    fields |= {"start": 0.0, "end": 1.0, "gaps": (), "probes": (), "etcd": lost}
    measured = ProbeResults(**fields)
    missed = [f for f in evaluate_indicators(measured, unreverted_changes=2) if f.ok is False]
    assert [f.data_integrity for f in missed] == [True, True, False]
    dev = Site(tmp_path, "dev-1").with_completed_run()
    data = msgspec.json.encode(
        [replace(f, name="x", description="reworded") for f in missed]
    ).decode()
    dev.journal.append(Evidence(at=time.time(), run=dev.run, name=IMPACT_EVIDENCE, data=data))

    async def scenario() -> None:
        async with open_session(dev.file, offline=True) as session:
            blocker = promotion_blocker(session, dev.run)
            assert blocker is not None
            with pytest.raises(Refused, match="Data loss cannot be accepted"):
                accept(session, blocker, by="ana", why="never mind")

    anyio.run(scenario)


def test_run_completed_by_another_pawl_version_does_not_block(tmp_path: Path) -> None:
    """pawl was updated during the rollout, and the plan schema has changed."""
    Site(tmp_path, "dev-1").with_old_plan_schema().with_completed_run()
    prod = Site(tmp_path, "prod-1").planned().approved()

    async def scenario() -> dict[str, StartDecision]:
        async with client_with_decisions(tmp_path, RecordingLauncher(), ["dev", "prod"]) as browser:
            for path in ("dev-1", f"prod-1/plan/{prod.plan.digest}"):
                assert (await browser.get(f"/cluster/{path}")).status_code == 200
        fleet = load_fleet(tmp_path / "fleet.yaml")
        return decide(fleet.waves, await read(fleet), time.time())

    assert isinstance(anyio.run(scenario)["prod-1"], StartNow)
    Site(tmp_path, "prod-2").with_old_plan_schema().planned().approved().with_started_run(3)
    found = anyio.run(scenario)
    assert "prod-2 has stopped and blocks prod: plan " in why(found, "prod-1")
    assert "can only be run by the version of pawl" in why(found, "prod-1")


def test_invalid_wave_is_reported(tmp_path: Path) -> None:
    Site(tmp_path, "dev-1")
    wrong = [*WAVES, {"name": "dev", "clusters": [], "after": "stagin"}]
    with pytest.raises(Exception, match="no earlier wave is named `stagin`"):
        load_fleet(fleet_file(tmp_path, waves=wrong))


def test_configs_with_different_access_settings_are_not_merged(tmp_path: Path) -> None:
    files = [Site(tmp_path, name, web_ui={"view": [name]}).file for name in ("dev", "prod")]
    assert load_merged_fleet(files[:1]).clusters == (str(files[0]),)
    with pytest.raises(
        ConfigError, match=r"(?s)prod/pawl.yaml.* list the clusters in a single fleet.yaml"
    ):
        load_merged_fleet(files)


def test_user_impact_is_read_from_the_journal_without_probe_files(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").with_completed_run()
    failed = Indicator(
        name="api", value="3", target="0", ok=False, description="3 requests of api new failed."
    )
    data = msgspec.json.encode([failed]).decode()
    site.journal.append(Evidence(at=time.time(), run=site.run, name=IMPACT_EVIDENCE, data=data))
    [found] = anyio.run(read, load_fleet(fleet_file(tmp_path)))
    assert found.promotion_blocker.startswith(
        "3 requests of api new failed. To continue, accept this"
    )


def test_worker_reads_probe_records_off_the_event_loop(tmp_path: Path) -> None:
    """Reading hours of records takes longer than the Leases of its other runs last."""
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


def test_freeze_without_waves_is_rejected(tmp_path: Path) -> None:
    """Only waves use the fleet schedule, so without them a run could start during the freeze."""
    Site(tmp_path, "dev-1")
    freeze = [{"from": "2026-12-18", "until": "2027-01-03", "reason": "Christmas trade"}]
    assert load_fleet(fleet_file(tmp_path, freeze=freeze)).freeze
    with pytest.raises(ConfigError, match="freeze: has no effect without `waves`"):
        load_fleet(fleet_file(tmp_path, freeze=freeze, waves=[]))


def test_fleet_run_also_obeys_fleet_freezes(tmp_path: Path) -> None:
    own = {"from": "2026-11-01", "until": "2026-11-02", "reason": "own"}
    window = {"rule": "FREQ=DAILY", "duration": 3600}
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
    ("outcome", "resumes"),
    [("", True), ("waiting", True), ("failed", False), ("paused", False), ("interrupted", False)],
)
def test_workers_resume_runs_that_need_no_operator_action(
    tmp_path: Path, outcome: str, resumes: bool
) -> None:
    plan = Site(tmp_path, "dev-1").plan
    state = RunState(run="a", plan=plan.digest, outcome=outcome)
    assert scheduling.should_resume(plan, state, 0.0, Schedule()) == resumes
    resumed = replay.apply(state, Resumed(at=1.0, run="a", by="ana"))
    assert scheduling.should_resume(plan, resumed, 0.0, Schedule()), (
        "an explicit resume command overrides the outcome"
    )


def test_fleet_plan_reports_clusters_with_invalid_config(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Regression test: the cluster appeared in the calendar as if it could start."""
    (tmp_path / "pawl.yaml").write_text("cluster: dev-1\n")
    fleet = tmp_path / "fleet.yaml"
    fleet.write_text("clusters: [pawl.yaml]\nwaves: [{name: dev, clusters: ['*']}]\n")
    assert anyio.run(lambda: plan(fleet=fleet)) == 1
    assert "dev-1 cannot start until this is fixed" in capsys.readouterr().err
