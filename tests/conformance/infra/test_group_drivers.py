"""The behavior that every machine group driver must have (core/ports/groups.py).

Each change uses a new driver, as it would if pawl were killed after every call.
"""

import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
import pytest
from anyio.lowlevel import checkpoint

from pawl.core.model.errors import Fenced
from pawl.core.model.names import Name
from pawl.core.model.settings.groups import CommandGroupConfig, GroupConfig
from pawl.core.ports.groups import GroupDriver
from pawl.infra.command_driver import CommandDriver
from pawl.infra.group_commands import GroupCommands
from support.moto_server import Account, moto
from support.paths import FIXTURES
from support.terraform_module import NEW, OLD, applied_module

pytestmark = pytest.mark.anyio
Connect = Callable[[], GroupDriver]
SURGING = ("asg-numbered", "asg-latest", "asg-mixed", "command")


async def lose_lease() -> None:
    raise Fenced("another process has taken over")


def command_group(directory: Path) -> Connect:
    tool = str(FIXTURES / "machine_tool.sh")
    subprocess.run([tool, "publish", OLD], cwd=directory, check=True)
    subprocess.run([tool, "surge", "3"], cwd=directory, check=True)
    config = CommandGroupConfig(
        list=(tool, "list"),
        surge=(tool, "surge", "{size}"),
        retire=(tool, "retire", "{id}", "{shrink}"),
    )
    group = GroupConfig(name="web", role="worker", publish=(tool, "publish", "{version}"))
    commands = GroupCommands(group, directory, directory / "pawl", os.environ)
    return lambda: CommandDriver(group, config, commands)


@pytest.fixture(params=[*SURGING, "terraform"])
def connect(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Connect]:
    """Yield a function that returns a new driver for one group of three machines."""
    if request.param == "command":
        yield command_group(tmp_path)
    elif request.param == "terraform":
        with applied_module(tmp_path) as module:
            yield module.driver
    else:
        with moto() as url:
            account = Account(url, request.param.removeprefix("asg-"))
            yield lambda: account.driver("web")


async def test_publish_makes_machines_outdated_without_replacing_them(connect: Connect) -> None:
    driver = connect()
    before = await driver.describe()
    assert before.size == len({m.address for m in before.active if m.address}) == 3
    assert not any(m.outdated for m in before.machines)
    msgspec.convert([[m.id, m.name] for m in before.machines], list[list[Name]])
    await driver.publish(NEW, checkpoint)
    after = await driver.describe()
    assert [(m.id, m.outdated) for m in after.active] == [(m.id, True) for m in before.active]
    assert after.revision not in ("", before.revision)
    assert {p.kind for p in after.problems} <= {"abrupt-stop"}
    assert await driver.console_output("unknown") == ""
    await driver.publish(OLD, checkpoint)
    assert (await driver.describe()).machines == before.machines


async def test_retire_replaces_one_machine_once(connect: Connect) -> None:
    driver = connect()
    await driver.publish(NEW, checkpoint)
    before = await driver.describe()
    old, *others = before.machines
    await driver.retire(old.id, old.name, checkpoint, shrink=False)
    after = await driver.describe()
    (new,) = [m for m in after.active if m not in others]
    assert (after.size, len(after.active), after.revision) == (3, 3, before.revision)
    assert new.id != old.id
    assert (new.outdated, new.disk) == (False, old.disk)
    driver = connect()
    await driver.retire(old.id, old.name, checkpoint, shrink=False)
    assert await driver.describe() == after


@pytest.mark.parametrize("connect", SURGING, indirect=True)
async def test_surge_is_idempotent_and_leaves_no_trace(connect: Connect) -> None:
    await connect().publish(NEW, checkpoint)
    before = await connect().describe()
    assert before.can_surge
    with pytest.raises(Fenced):
        await connect().surge(4, lose_lease)
    assert await connect().describe() == before
    old = before.machines[1]
    for _ in range(2):
        await connect().hold()
        await connect().surge(4, checkpoint)
    surged = await connect().describe()
    assert (surged.size, sorted(m.outdated for m in surged.active)) == (4, [False, *[True] * 3])
    await connect().restore(before.settings, 4)  # as when a run is paused
    assert (await connect().describe()).machines == surged.machines
    for _ in range(2):
        await connect().retire(old.id, old.name, checkpoint, shrink=True)
        await connect().restore(before.settings, 4)
    after = await connect().describe()
    assert after.active == tuple(m for m in surged.active if m != old)
    assert (after.size, after.settings, after.revision) == (3, before.settings, before.revision)


async def test_nothing_changes_if_the_gate_refuses(connect: Connect) -> None:
    before = await connect().describe()
    old = before.machines[0]
    with pytest.raises(Fenced):
        await connect().publish(NEW, lose_lease)
    with pytest.raises(Fenced):
        await connect().retire(old.id, old.name, lose_lease, shrink=False)
    assert await connect().describe() == before
