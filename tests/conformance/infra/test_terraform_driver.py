"""Replacing machines with a real Terraform core, including interrupted and rejected applies."""

import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import anyio
import pytest
from anyio.lowlevel import checkpoint

from pawl.core.model.errors import StepFailed, Unreachable
from support.terraform_module import NEW, Module, applied_module

pytestmark = pytest.mark.anyio
STOP = ("sh", "-c", 'grep -q "$0" terraform.tfstate && echo "$0 $1" >>stopped', "{id}", "{address}")
RETIRE = """
import asyncio, sys
from anyio.lowlevel import checkpoint
from pathlib import Path
from support.terraform_module import Module
module = Module(Path(sys.argv[1]), tuple(sys.argv[2:]))
asyncio.run(module.driver().retire(module.ids()[1], "etcd-1", checkpoint, shrink=False))
"""


@pytest.fixture
def module(tmp_path: Path) -> Iterator[Module]:
    with applied_module(tmp_path) as applied:
        applied.set_version(NEW)
        yield applied


def changed(module: Module, before: list[str]) -> list[bool]:
    return [old != new for old, new in zip(before, module.ids(), strict=True)]


async def test_members_keep_their_disks_and_the_final_plan_is_empty(module: Module) -> None:
    driver, ids = module.driver(stop=STOP), module.ids()
    expected = [
        (f"etcd-{n}", f"10.0.0.1{n}", d) for n, d in enumerate(module.ids("aws_ebs_volume"))
    ]
    for number in range(3):
        await driver.retire(ids[number], f"etcd-{number}", checkpoint, shrink=False)
        group = await driver.describe()
        assert changed(module, ids) == [n <= number for n in range(3)]
        assert [(m.name, m.address, m.disk) for m in group.machines] == expected
        assert group.problems == ()
    module.run("plan", "-detailed-exitcode")
    stopped = (module.directory / "stopped").read_text().splitlines()
    assert stopped == [f"{ids[n]} 10.0.0.1{n}" for n in range(3)]
    assert not list(module.directory.glob("pawl/pawl-plan-*")), "a saved plan contains secrets"


async def test_ignore_changes_does_not_hide_a_new_version(module: Module) -> None:
    driver = module.driver()
    await driver.retire(module.ids()[1], "etcd-1", checkpoint, shrink=False)
    group = await driver.describe()
    assert [m.outdated for m in group.machines] == [True, False, True]
    assert [p.kind for p in group.problems] == ["abrupt-stop"]


async def test_plan_that_destroys_a_disk_is_reported_and_not_applied(module: Module) -> None:
    module.edit('"eu-central-1a"', 'count.index == 2 ? "eu-central-1b" : "eu-central-1a"')
    driver, ids = module.driver(stop=STOP), module.ids()
    assert {p.kind for p in (await driver.describe()).problems} == {"unsafe-change"}
    with pytest.raises(StepFailed, match=r"nothing was applied.*ebs_volume.etcd\[2\] would be"):
        await driver.retire(ids[2], "etcd-2", checkpoint, shrink=False)
    assert module.ids() == ids
    assert not (module.directory / "stopped").exists()


async def test_provisioner_runs_for_one_machine_once_it_is_acknowledged(module: Module) -> None:
    (module.directory / "etcd" / "more.tf").write_text(
        'resource "terraform_data" "join" {\ncount = 3\n'
        "triggers_replace = aws_instance.etcd[count.index].id\n"
        'provisioner "local-exec" { command = "echo ${count.index} >>joined" }\n}\n'
    )
    module.run("apply", "-auto-approve")
    (module.directory / "joined").unlink()
    _, (problem,) = await module.driver(stop=STOP).preview({}, "", ())
    entries = tuple(re.findall(r'add "(.*)" to', problem.message))
    await module.driver(acknowledged=entries).retire(
        module.ids()[2], "etcd-2", checkpoint, shrink=False
    )
    assert (module.directory / "joined").read_text() == "2\n"


@pytest.mark.parametrize("kind", ["aws_instance", "aws_volume_attachment"])
async def test_failed_apply_is_completed_by_the_next_process(
    module: Module, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    ids = module.ids()
    monkeypatch.setenv("FAILS", kind)
    with pytest.raises(StepFailed, match="InsufficientInstanceCapacity"):
        await module.driver().retire(ids[1], "etcd-1", checkpoint, shrink=False)
    monkeypatch.delenv("FAILS")
    driver, existing = module.driver(stop=STOP), module.ids()
    group = await driver.describe()
    member = group.machines[1]
    assert (member.address, member.disk, group.problems) == ("10.0.0.11", "", ())
    assert member.terminating is (kind == "aws_instance")
    await driver.retire(ids[1], "etcd-1", checkpoint, shrink=False)
    assert changed(module, ids) == [False, True, False]
    assert set(existing) <= set(module.ids())
    assert (await driver.describe()).machines[1].disk == module.ids("aws_ebs_volume")[1]


async def test_apply_survives_a_killed_runner_and_is_not_repeated(
    module: Module, monkeypatch: pytest.MonkeyPatch
) -> None:
    ids = module.ids()
    monkeypatch.setenv("HANGS", "aws_instance")
    monkeypatch.setenv("HUNG", "")
    argv = [sys.executable, "-c", RETIRE, str(module.directory), *module.command]
    environment = {**module.environment, "PYTHONPATH": os.pathsep.join(sys.path)}
    async with await anyio.open_process(argv, env=environment, stderr=None) as pawl:
        while not os.environ["HUNG"]:
            assert pawl.returncode is None
            await anyio.sleep(0.05)
        pawl.kill()
    driver = module.driver()
    assert (await driver.describe()).size == 3, "the state lock must not block an observation"
    monkeypatch.delenv("HANGS")
    await driver.retire(ids[1], "etcd-1", checkpoint, shrink=False)
    assert changed(module, ids) == [False, True, False]
    assert [m.id for m in (await driver.describe()).active] == module.ids()
    assert f"Destroying... [id={ids[1]}]" in (module.directory / "pawl/apply.log").read_text()


async def test_concurrent_plan_is_not_applied(module: Module) -> None:
    """`pawl plan` can run between the policy check and the apply."""
    ids, unrelated = module.ids(), module.directory / "pawl" / "plan-prod.tf"
    wait = ("sh", "-c", f"touch {unrelated}; until [ -e go ]; do sleep 0.05; done")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(
            lambda: module.driver(stop=wait).retire(ids[1], "etcd-1", checkpoint, shrink=False)
        )
        while not unrelated.exists():
            await anyio.sleep(0.05)
        await module.driver().describe()
        (module.directory / "go").touch()
    assert changed(module, ids) == [False, True, False]
    assert unrelated.exists()


async def test_configuration_errors_name_the_fix(module: Module) -> None:
    with pytest.raises(StepFailed, match=r"resource` to module\.etcd\.aws_instance\.etcd"):
        await module.driver(resource="aws_instance.etcd").describe()
    with pytest.raises(Unreachable, match="cannot start no-terraform"):
        await module.driver(command=("no-terraform",)).describe()
    (module.directory / "terraform.tfstate").unlink()
    with pytest.raises(StepFailed, match=r"is empty\. Check the workspace"):
        await module.driver().describe()
    (module.directory / "terraform.tfvars").unlink()
    with pytest.raises(StepFailed, match="plan: No value for required variable"):
        await module.driver().describe()


async def test_gate_follows_the_plan_and_precedes_the_stop(module: Module) -> None:
    driver, old, stopped = module.driver(stop=STOP), module.ids()[1], module.directory / "stopped"
    seen = []

    async def gate() -> None:
        is_planned = any(f.stat().st_size for f in module.directory.glob("pawl/pawl-plan-*"))
        seen.append((is_planned, stopped.exists(), len((await driver.describe()).active)))

    await driver.retire(old, "etcd-1", gate, shrink=False)
    assert seen == [(True, False, 3)]
    await driver.stop("etcd-1", checkpoint)
    assert stopped.read_text().split()[::2] == [old, module.ids()[1]]


async def test_deposed_machine_is_reported(module: Module) -> None:
    file = module.directory / "terraform.tfstate"
    state = json.loads(file.read_text())
    instances = next(r["instances"] for r in state["resources"] if r["type"] == "aws_instance")
    attributes = {**instances[1]["attributes"], "id": "i-old"}
    instances.append({**instances[1], "deposed": "0000abcd", "attributes": attributes})
    file.write_text(json.dumps(state))
    driver = module.driver()
    assert "i-old still exists" in (await driver.describe()).problems[0].message
    with pytest.raises(StepFailed, match="i-old still exists"):
        await driver.retire("i-old", "etcd-1", checkpoint, shrink=False)
