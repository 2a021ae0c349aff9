"""The demo plans only as often as it must, and reports the duration of each phase."""

import json

import pytest

from lab.demo import DemoRunner, create_plan
from lab.demo_releases import Choice
from pawl.cli.exit_codes import REFUSED
from pawl.core.model.findings import Code
from pawl.core.model.plan import encode
from pawl.simulator.cluster import SimCluster
from support.sim.harness import build_plan, virtual

NOTE = json.dumps({"blockers": [{"code": Code.URGENT_NOTE, "about": {"part": "138572-57d9d1"}}]})


class ScriptedRunner(DemoRunner):
    def __init__(self, *results: tuple[int, str]) -> None:
        super().__init__()
        self.results = iter(results)
        self.commands: list[str] = []

    def run(self, *args: str, **_: object) -> tuple[int, str]:
        self.commands.append(args[0])
        return next(self.results)


@pytest.mark.parametrize(
    ("earlier", "commands"),
    [([], ["plan"]), ([(REFUSED, NOTE), (0, "")], ["plan", "check", "plan"])],
)
@virtual
async def test_first_successful_plan_is_printed(
    earlier: list[tuple[int, str]], commands: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    plan = build_plan(SimCluster())
    runner = ScriptedRunner(*earlier, (0, encode(plan).decode()))
    create_plan(runner, "pawl.yaml", Choice("1.36.0", "1.37.0", ""))
    assert runner.commands == commands
    assert plan.digest[:12] in capsys.readouterr().out


def test_durations_include_the_setup(capsys: pytest.CaptureFixture[str]) -> None:
    runner = DemoRunner(60, iter([1000.0, 1005.0, 1130.0]).__next__)
    runner.title("Upgrade")
    runner.print_durations()
    rows = [line.split()[:3] for line in capsys.readouterr().out.splitlines()[-3:]]
    assert rows == [["0:00", "1:05", "Install"], ["1:05", "2:05", "Upgrade"], ["3:10", "Total"]]
