"""How a group's commands are configured and run, and how their output is validated."""

import json
import os
from pathlib import Path
from typing import Any

import pytest

from pawl.core.adapters.config.semantics import problems_of
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.settings.groups import CommandGroupConfig, GroupConfig
from pawl.infra.command_driver import CommandDriver
from pawl.infra.group_commands import GroupCommands

pytestmark = pytest.mark.anyio
GROUP = GroupConfig(name="web", role="worker")
MACHINE = {"id": "m-1", "address": "10.0.0.1", "outdated": False}


@pytest.fixture
def commands(tmp_path: Path) -> GroupCommands:
    return GroupCommands(GROUP, tmp_path, tmp_path / "logs", {**os.environ, "KEY": "s3cret"})


async def test_output_of_a_failed_command_is_only_in_a_private_log(
    commands: GroupCommands, tmp_path: Path
) -> None:
    for run, kind in ((commands.change, StepFailed), (commands.read, Unreachable)):
        with pytest.raises(kind, match="exited with status 3") as failure:
            await run(("sh", "-c", "echo $KEY; exit 3"))
        assert "s3cret" not in str(failure.value)
        with pytest.raises(kind, match=r"cannot start \./missing"):
            await run(("./missing",))
    logs = [tmp_path / "logs" / name for name in ("command.log", "list.log")]
    assert [log.stat().st_mode & 0o777 for log in logs] == [0o600] * 2
    assert logs[1].read_text() == "s3cret\n"


async def test_command_is_stopped_after_its_timeout(tmp_path: Path) -> None:
    group = GroupConfig(name="web", role="worker", timeout=0.1)
    commands = GroupCommands(group, tmp_path, tmp_path, os.environ)
    with pytest.raises(StepFailed, match="increase `timeout` for the group web"):
        await commands.change(("sleep", "600"))
    await commands.wait()


@pytest.mark.parametrize("value", ["--all", "a b", "$(id)", "a;b", "", "../a", "a\n"])
async def test_unsafe_value_is_not_passed_to_a_command(commands: GroupCommands, value: str) -> None:
    with pytest.raises(StepFailed, match="is not a valid id"):
        await commands.change(("true", "{id}"), id=value)


@pytest.mark.parametrize(
    ("machines", "error"),
    [
        ([MACHINE | {"id": "--all"}], r"machines\[0\].id"),
        ([MACHINE | {"address": "a@evil/"}], r"machines\[0\].address"),
        ([MACHINE | {"terminated": True}], "unknown field `terminated`"),
        ([MACHINE, MACHINE], "the same `id`"),
    ],
)
async def test_invalid_listing_is_rejected(
    commands: GroupCommands, machines: list[Any], error: str
) -> None:
    text = json.dumps({"size": 1, "machines": machines})
    driver = CommandDriver(GROUP, CommandGroupConfig(list=("echo", text), retire=()), commands)
    with pytest.raises(StepFailed, match=error):
        await driver.describe()


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        ({}, "both of them, or only"),
        ({"asg": "b", "name": "../b"}, "name: is invalid"),
        ({"asg": "b", "name": "a"}, "is used twice"),
        ({"asg": "a"}, "another group has the same machines"),
        ({"asg": "b", "publish": ["./publish"]}, 'does not contain "{version}"'),
        ({"command": {"list": ["ls"], "retire": ["rm"]}}, 'does not contain "{id}"'),
        ({"command": {"list": ["ls"], "retire": ["{id}"], "surge": ["{size}"]}}, '"{shrink}"'),
        ({"terraform": {"directory": ".", "resource": "a.b", "command": []}}, "command: is empty"),
        ({"asg": "b", "cloudformation": {"parameter": "a=b"}}, "parameter: is invalid"),
        ({"asg": "b", "cloudformation": {"parameter": "V", "value": "1"}}, "does not contain"),
        ({"asg": "b", "cloudformation": {"parameter": "V"}, "publish": ["{version}"]}, "also upd"),
        (
            {"command": {"list": ["ls"], "retire": ["{id}"]}, "cloudformation": {"parameter": "V"}},
            "set `asg`",
        ),
    ],
)
def test_invalid_group_is_reported(settings: dict[str, Any], error: str, tmp_path: Path) -> None:
    groups = [
        {"name": "a", "role": "worker", "asg": "a"},
        {"name": "b", "role": "worker", **settings},
    ]
    (problem,) = [p for p in problems_of({"groups": groups}, tmp_path) if p.startswith("groups[")]
    assert error in problem
