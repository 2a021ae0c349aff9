"""Replacing machines with the real Terraform core, including interrupted and rejected applies."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import anyio
import pytest

from pawl.core.model.errors import Refused, StepFailed, Unreachable
from pawl.core.ports.machines import MachineImage
from support.paths import TESTS
from support.terraform_module import TerraformEnvironment

OLD, NEW = "3.5.33", "3.6.14"
REPLACED = f"replace etcd-1 {NEW} 7"
IMAGE = MachineImage(versions={"etcd": NEW}, epoch=7)


@pytest.fixture
def rig(tmp_path: Path) -> TerraformEnvironment:
    rig = TerraformEnvironment(tmp_path)
    rig.create_members(OLD)
    return rig


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_version_change_affects_no_machine_until_pawl_replaces_it(
    rig: TerraformEnvironment,
) -> None:
    async def test() -> None:
        rig.set_desired_version(NEW)
        terraform = rig.terraform()
        plain = await terraform.plan()
        terraform.discard()
        assert plain.changes == ()
        assert await terraform.output("nothing") is None
        machines = rig.machines()
        before = {m.name: m for m in await machines.list()}
        created = await machines.replace("etcd-1", IMAGE)
        assert created.identity != before["etcd-1"].identity
        assert (created.address, created.versions) == (before["etcd-1"].address, {"etcd": NEW})
        after = {m.name: m for m in await machines.list()}
        assert after == {**before, "etcd-1": created}
        reverted = await machines.replace("etcd-1", MachineImage(versions={"etcd": OLD}, epoch=8))
        assert reverted.versions == {"etcd": OLD}

    anyio.run(test)
    assert rig.done() == ["power-off etcd-1", REPLACED, "power-off etcd-1",
                          f"replace etcd-1 {OLD} 8"]  # fmt: skip
    assert not list(rig.place.glob("kept/pawl-plan-*")), "a saved plan contains secrets"


def test_concurrent_plan_is_not_applied(rig: TerraformEnvironment) -> None:
    """`pawl terraform check` can plan while a run has stopped etcd-1. Unrelated files in the plan
    directory are kept."""
    unrelated = rig.place / "kept" / "plan-prod.tf"
    unrelated.parent.mkdir(exist_ok=True)
    unrelated.write_text("")

    def again(name: str) -> str:
        return f'-replace=terraform_data.member["{name}"]'

    async def test() -> None:
        run, check = rig.terraform(), rig.terraform()
        await run.plan(again("etcd-1"), image={"etcd-1": {"etcd": NEW, "epoch": "7"}})
        await check.plan(again("etcd-2"))
        await run.apply("etcd-1")
        check.discard()

    anyio.run(test)
    assert rig.done() == ["power-off etcd-1", REPLACED]
    assert not list(rig.place.glob("kept/pawl-plan-*"))
    assert unrelated.exists()


def test_module_receives_the_checksums_of_the_plan(rig: TerraformEnvironment) -> None:
    (rig.module / "more.tf").write_text('output "image" { value = var.image }\n')
    checksums = {"etcd": {"etcd": "a" * 64, "etcdutl": "b" * 64}}

    async def test() -> None:
        await rig.machines().replace(
            "etcd-1", MachineImage(versions={"etcd": NEW}, checksums=checksums)
        )
        image = await rig.terraform().output("image")
        assert image["etcd-1"]["sha256sums"] == f"{'a' * 64}  etcd\n{'b' * 64}  etcdutl"

    anyio.run(test)


def test_machines_cannot_be_added_or_removed_outside_git(rig: TerraformEnvironment) -> None:
    async def test() -> None:
        machines = rig.machines()
        with pytest.raises(Refused, match="add it to the Terraform configuration"):
            await machines.add("worker-9", "worker", "default", IMAGE)
        with pytest.raises(Refused, match="delete it from the Terraform configuration"):
            await machines.remove("etcd-1")
        with pytest.raises(Refused, match=r"no machine etcd-9 \(it lists etcd-1, etcd-2, etcd-3\)"):
            await machines.replace("etcd-9", IMAGE)
        await machines.remove("etcd-9")  # Already removed.

    anyio.run(test)
    assert rig.done() == []


def test_plan_with_extra_changes_is_not_applied(rig: TerraformEnvironment) -> None:
    main = rig.module / "main.tf"
    main.write_text(main.read_text().replace("  lifecycle { ignore_changes = [input] }\n", ""))
    rig.set_desired_version(NEW)

    async def test() -> None:
        machines = rig.machines()
        for method in (machines.check_replaceable, machines.replace):
            with pytest.raises(StepFailed, match=r"etcd-2.* would be updated in place"):
                await method("etcd-1", IMAGE)

    anyio.run(test)
    assert rig.done() == []


def test_terraform_errors_are_reported(rig: TerraformEnvironment) -> None:
    (rig.module / "more.tf").write_text('variable "more" { type = string }\n')

    async def test() -> None:
        with pytest.raises(StepFailed, match=r'plan: No value for required variable.*"more"'):
            await rig.machines().replace("etcd-1", IMAGE)
        rig.config = type(rig.config)(directory=str(rig.module), command=("no-terraform",))
        with pytest.raises(Unreachable, match=r"cannot start .*no-terraform"):
            await rig.machines().list()

    anyio.run(test)


REPLACE = """
import sys, anyio
from pathlib import Path
from pawl.core.ports.machines import MachineImage
from support.terraform_module import TerraformEnvironment
image = MachineImage(versions={"etcd": sys.argv[2]}, epoch=7)
anyio.run(TerraformEnvironment(Path(sys.argv[1])).machines().replace, "etcd-1", image)
"""


def kill_during_replace(rig: TerraformEnvironment, until: Callable[[], bool]) -> None:
    """Start a pawl process that replaces etcd-1, and kill it partway through."""
    (rig.place / "slow").write_text("3")
    path = os.pathsep.join([str(TESTS), *sys.path])
    pawl = subprocess.Popen(
        [sys.executable, "-c", REPLACE, str(rig.place), NEW], env={**os.environ, "PYTHONPATH": path}
    )
    wait_until(until)
    pawl.kill()
    pawl.wait()


@pytest.mark.parametrize("other_changes", [False, True])
def test_apply_survives_a_killed_runner_and_is_not_repeated(
    rig: TerraformEnvironment, other_changes: bool
) -> None:
    """With `other_changes`, the next job first applies other merged changes."""
    kill_during_replace(rig, lambda: rig.done() == ["power-off etcd-1"])

    async def test() -> None:
        if other_changes:
            terraform = rig.terraform()
            await terraform.plan()
            await terraform.apply()
        machines = rig.machines()
        assert [m.name for m in await machines.list() if not m.running] == ["etcd-1"]
        created = await machines.replace("etcd-1", IMAGE)
        assert (created.running, created.versions) == (True, {"etcd": NEW})
        assert created in await machines.list()

    anyio.run(test)
    assert rig.done() == ["power-off etcd-1", REPLACED]


def test_killed_apply_is_completed_by_the_next_run(rig: TerraformEnvironment) -> None:
    """This happens when the runner is lost with all of its processes."""

    def processes() -> list[int]:
        found = subprocess.run(
            ["pgrep", "-f", "--", f"-chdir={rig.module} apply"],
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        return [int(p) for p in found.stdout.split()]

    kill_during_replace(rig, lambda: rig.done() == ["power-off etcd-1"] and bool(processes()))
    for process in processes():
        os.kill(process, signal.SIGKILL)

    async def test() -> None:
        created = await rig.machines().replace("etcd-1", IMAGE)
        assert created.versions == {"etcd": NEW}
        assert (await rig.terraform().plan()).changes == ()

    anyio.run(test)
    assert rig.done().count(REPLACED) == 1, rig.done()
