"""Tests that a run notices a change freeze added during the run and stops at a safe point."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

import anyio
import pytest
import yaml
from msgspec.structs import replace

from pawl.app.operator_commands import approve, run_now
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.app.run import run
from pawl.app.runs.progress import Progress
from pawl.app.session.complete import Session
from pawl.app.wiring import open_session
from pawl.core.engine.effects import Effect
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.schedule import Freeze
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.virtual import EPOCH, run_virtual
from support.sim.harness import EffectRecorder
from support.sim.windows import FAST_POLICY, approved_digest
from support.sites import Site

FREEZE = {"from": "2027-01-01", "until": "2027-01-16", "reason": "An incident"}
FREEZE_END = EPOCH + 40 * 3600.0


def freeze(file: Path) -> None:
    """Write a freeze into a pawl.yaml."""
    document = yaml.safe_load(file.read_text())
    document["policy"]["freeze"] = [FREEZE]
    file.write_text(yaml.safe_dump(document))


def with_freeze(config: Config) -> Config:
    written = Freeze(begin=FREEZE["from"], until=FREEZE["until"], reason=FREEZE["reason"])
    return replace(config, policy=replace(config.policy, freeze=(written,)))


def session_with_schedule_of(files: Session) -> SimSession:
    """Return a simulated cluster with the windows and freezes that a real session reads."""
    session = SimCluster(policy=FAST_POLICY, elections=None).session()

    def read() -> None:
        files.read_schedule()
        policy = replace(FAST_POLICY, freeze=files.config.policy.freeze)
        session.config = replace(session.config, policy=policy)

    session.read_schedule = read  # type: ignore[method-assign]
    return session


class WriteBeforeEffect(EffectRecorder):
    """Calls `write` before the first effect with the given name and delays it by ten seconds."""

    def __init__(self, session: SimSession, effect: str, write: Callable[[], object]) -> None:
        super().__init__()
        self._session, self._effect, self._write = session, effect, write

    async def before(self, effect: Effect) -> None:
        if effect.name == self._effect:
            self._effect = ""
            self._write()
            await self._session.clock.sleep(10.0)


def test_new_freeze_stops_the_run_until_the_freeze_is_removed(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1")
    file = site.file
    before = file.read_text()

    async def scenario() -> None:
        async with open_session(site.file, offline=True) as files:
            session = session_with_schedule_of(files)
            digest = await approved_digest(session)
            result = await run(
                session, digest, hook=WriteBeforeEffect(session, "stop", partial(freeze, file))
            )
            assert result.ended
            assert (result.ended.outcome, result.until) == ("waiting", FREEZE_END)
            assert "An incident" in result.ended.why
            members = (await session.observer.observe()).members
            assert [m.healthy for m in members] == [True] * 3
            file.write_text(before)
            assert (await run(session, result.run)).done

    run_virtual(scenario())


def test_invalid_config_is_reported_once_and_does_not_stop_the_run(tmp_path: Path) -> None:
    site, messages = Site(tmp_path, "dev-1"), list[str]()

    class MessageRecorder(Progress):
        def on_message(self, line: str) -> None:
            messages.append(line)

    async def scenario() -> None:
        async with open_session(site.file, offline=True) as files:
            session = session_with_schedule_of(files)
            hook = WriteBeforeEffect(session, "stop", partial(site.file.write_text, "polcy: ["))
            assert (
                await run(
                    session, await approved_digest(session), hook=hook, progress=MessageRecorder()
                )
            ).done

    run_virtual(scenario())
    assert sum("previous windows and freezes" in line for line in messages) == 1


def test_only_the_schedule_is_reloaded_during_a_run(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1", {"soak": {"etcd": 77}})

    async def scenario() -> None:
        async with open_session(site.file, offline=True) as session:
            site.file.write_text(site.file.read_text().replace("77", "11"))
            freeze(site.file)
            session.read_schedule()
            site.file.unlink()
            with pytest.raises(ConfigError):
                session.read_schedule()
            policy = session.config.policy
            assert (policy.soak.etcd, len(policy.schedule.freezes)) == (77, 1)

    anyio.run(scenario)


@pytest.mark.parametrize("ordered", [False, True])
def test_freeze_stops_a_drain_in_progress_unless_overridden(ordered: bool) -> None:
    async def scenario() -> None:
        session = SimCluster(policy=FAST_POLICY, elections=None).session()
        upgrade_plan = await plan(session, Goal(kubernetes="1.37.0", etcd="3.6.14"))
        approve(session, upgrade_plan, by="ana")
        if ordered:
            run_now(session, upgrade_plan, why="CVE-2027-1", by="lea")
        drains: list[str] = []

        def write() -> None:
            session.config = with_freeze(session.config)
            drains.extend(read_run_state(session.journal, session.journal.runs()[0]).running)

        result = await run(session, upgrade_plan, hook=WriteBeforeEffect(session, "cordon", write))
        view = read_run_state(session.journal, result.run)
        assert view.outcome == ("done" if ordered else "waiting")
        assert drains
        assert all(view.step(step).done for step in drains) == ordered

    run_virtual(scenario())
