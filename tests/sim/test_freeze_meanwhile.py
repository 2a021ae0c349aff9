"""A freeze that somebody writes while a run goes: the run reads it, and stops at a safe point."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

import anyio
import pytest
import yaml
from msgspec.structs import replace

from pawl.app.operator_commands import approve, run_now
from pawl.app.plan import Goal, plan
from pawl.app.progress import Progress
from pawl.app.run import run
from pawl.app.wiring import Session, open_session
from pawl.core.engine.effects import Effect
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.schedule import Freeze
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.virtual import EPOCH, run_virtual
from support.fleet import Site, fleet_yaml
from support.sim.harness import EffectRecorder
from support.sim.windows import QUICK, approved

FREEZE = {"from": "2027-01-01", "until": "2027-01-16", "reason": "An incident"}
THAWS = EPOCH + 40 * 3600.0


def freeze(file: Path) -> None:
    """Write a freeze into a pawl.yaml or a fleet.yaml."""
    said = yaml.safe_load(file.read_text())
    said.get("policy", said)["freeze"] = [FREEZE]
    file.write_text(yaml.safe_dump(said))


def frozen(config: Config) -> Config:
    written = Freeze(begin=FREEZE["from"], until=FREEZE["until"], reason=FREEZE["reason"])
    return replace(config, policy=replace(config.policy, freeze=(written,)))


def reading(files: Session) -> SimSession:
    """Return a simulated cluster with the windows and freezes that a real session reads."""
    session = SimCluster(policy=QUICK, elections=None).session()

    def read() -> None:
        files.read_schedule()
        policy = replace(QUICK, freeze=files.config.policy.freeze)
        session.config = replace(session.config, policy=policy)

    session.read_schedule = read  # type: ignore[method-assign]
    return session


class Writes(EffectRecorder):
    """Somebody writes before the first effect of this name, which takes ten seconds more."""

    def __init__(self, session: SimSession, effect: str, write: Callable[[], object]) -> None:
        super().__init__()
        self._session, self._effect, self._write = session, effect, write

    async def before(self, effect: Effect) -> None:
        if effect.name == self._effect:
            self._effect = ""
            self._write()
            await self._session.clock.sleep(10.0)


@pytest.mark.parametrize("where", ["dev-1/pawl.yaml", "fleet.yaml"])
def test_it_stops_the_run_which_goes_on_when_the_freeze_is_taken_out(
    tmp_path: Path, where: str
) -> None:
    site, fleet = Site(tmp_path, "dev-1"), fleet_yaml(tmp_path, ["dev"])
    file = tmp_path / where
    before = file.read_text()

    async def go() -> None:
        async with open_session(site.file, offline=True, fleet=fleet) as files:
            session = reading(files)
            digest = await approved(session)
            result = await run(session, digest, hook=Writes(session, "stop", partial(freeze, file)))
            assert result.ended
            assert (result.ended.outcome, result.until) == ("waiting", THAWS)
            assert "An incident" in result.ended.why
            members = (await session.observer.observe()).members
            assert [m.healthy for m in members] == [True] * 3
            file.write_text(before)
            assert (await run(session, result.run)).done

    run_virtual(go())


def test_a_mistake_ends_no_run_and_is_told_once(tmp_path: Path) -> None:
    site, said = Site(tmp_path, "dev-1"), list[str]()

    class Hears(Progress):
        def on_message(self, line: str) -> None:
            said.append(line)

    async def go() -> None:
        async with open_session(site.file, offline=True) as files:
            session = reading(files)
            hook = Writes(session, "stop", partial(site.file.write_text, "polcy: ["))
            assert (await run(session, await approved(session), hook=hook, progress=Hears())).done

    run_virtual(go())
    assert sum("previous windows and freezes" in line for line in said) == 1


def test_no_other_setting_changes_under_a_run(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1", {"soak": {"etcd": 77}})

    async def go() -> None:
        async with open_session(site.file, offline=True) as session:
            site.file.write_text(site.file.read_text().replace("77", "11"))
            freeze(site.file)
            session.read_schedule()
            site.file.unlink()
            with pytest.raises(ConfigError):
                session.read_schedule()
            policy = session.config.policy
            assert (policy.soak.etcd, len(policy.schedule.freezes)) == (77, 1)

    anyio.run(go)


@pytest.mark.parametrize("ordered", [False, True])
def test_a_drain_that_is_under_way_stops_too_unless_it_is_to_run_now(ordered: bool) -> None:
    async def go() -> None:
        session = SimCluster(policy=QUICK, elections=None).session()
        made = await plan(session, Goal(kubernetes="1.37.0", etcd="3.6.14"))
        approve(session, made, by="ana")
        if ordered:
            run_now(session, made, why="CVE-2027-1", by="lea")
        drains: list[str] = []

        def write() -> None:
            session.config = frozen(session.config)
            drains.extend(read_run_state(session.journal, session.journal.runs()[0]).running)

        result = await run(session, made, hook=Writes(session, "cordon", write))
        view = read_run_state(session.journal, result.run)
        assert view.outcome == ("done" if ordered else "waiting")
        assert drains
        assert all(view.step(step).done for step in drains) == ordered

    run_virtual(go())
