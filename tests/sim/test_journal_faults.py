"""A corrupt journal or a full disk disables only the commands that need the journal."""

import json
import os
import re
import shlex
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from cyclopts import App

from pawl.cli.application import app
from support.sim.drill import Drill
from support.sim.harness import virtual
from support.sim.settings import NEW, OLD

CONTINUE = {
    "status": "worker-1",
    "status -o json": '"api_servers"',
    f"plan --to {NEW}": "was not saved",
    f"plan --to {NEW} -o markdown": "worker-1",
    "rollback": "fix the journal first",
    f"rollback --to {OLD} -o json": '"steps"',
    f"upgrade --to {NEW} --dry-run": "worker-1",
    "maintain --reboot always --node worker-1 --dry-run": "worker-1",
    "run plan.json --dry-run": "worker-1",
    "artifact images plan.json": "registry.k8s.io/",
    "runs support-bundle": "Wrote",
}
"""The commands that work with a warning, and a part of each one's result."""
REFUSE = (
    f"upgrade --to {NEW} --yes",
    "maintain --reboot always --yes",
    "approve plan.json",
    "run plan.json",
    "run plan.json --prepare",
    f"rollback --to {OLD} --yes",
    "runs",
    "runs pause",
    "runs abort",
    "report",
)
REFUSE_IN_GIT = ("gitops apply .", "gitops promote . .", "gitops revert .")
UNAFFECTED = (
    f"check scan --to {NEW}",
    f"check inventory --to {NEW}",
    "check workloads",
    "check versions -c pawl.yaml",
    "check waive PAWL-U003 --reason tested",
    "config check",
    "etcd snapshot",
    "verify checks",
    "verify probe status",
)
NOT_SIMULATED = (
    "verify", "verify pack", "verify probe start", "verify probe stop", "check rehearse",
    "etcd restore", "etcd verify", "serve",
)  # fmt: skip
WITHOUT_SESSION = (
    "demo", "init", "lint", "check changelog", "config completion", "config schema",
    "artifact fetch", "artifact import", "artifact list", "artifact prune",
)  # fmt: skip
PAGE_BYTES = 4096


def commands(parent: App = app, prefix: str = "") -> Iterator[str]:
    for name in parent:
        if not name.startswith("-"):
            if parent[name].default_command:
                yield prefix + name
            yield from commands(parent[name], f"{prefix}{name} ")


def test_every_command_is_classified() -> None:
    known = set(commands())
    covered = {"gitops plan", *NOT_SIMULATED, *WITHOUT_SESSION}
    for line in (*CONTINUE, *REFUSE, *REFUSE_IN_GIT, *UNAFFECTED):
        covered.add(max((name for name in known if f"{line} ".startswith(f"{name} ")), key=len))
    assert covered == known


async def partly_upgraded() -> tuple[Drill, Path]:
    """Return a cluster whose workers remain to be upgraded, and the path of its journal."""
    drill = Drill(workers=2)
    await drill.pawl(
        f"plan --to {NEW} --only control-plane,nodes --pool control-plane --out a.json"
    )
    assert await drill.pawl("approve a.json plan control-plane-finalize") == 0
    assert await drill.pawl("run a.json") == 0
    assert await drill.pawl(f"plan --to {NEW} --out plan.json") == 0
    return drill, next(drill.workstation().glob(".pawl/*/journal.db"))


@virtual
async def test_corrupt_journal_disables_only_the_commands_that_need_it() -> None:
    drill, journal = await partly_upgraded()
    healthy = {line: await drill.pawl(line) for line in UNAFFECTED}
    os.truncate(journal, journal.stat().st_size // 2)
    for line, code in healthy.items():
        assert await drill.pawl(line) == code, line
    for line, result in CONTINUE.items():
        assert await drill.pawl(line) == 3, line
        assert len(re.findall("Warning: the journal .* is corrupt", drill.out)) == 1, line
        assert result in drill.out, line
    for line in REFUSE:
        assert await drill.pawl(line) == 4, line
        assert "it is corrupt" in drill.out, line
    assert drill.versions("kubelet").count(OLD) == 2

    subprocess.run(shlex.split(re.findall("`(mv .*?)`", drill.out)[0]), check=True)
    assert await drill.pawl(f"rollback --to {OLD} --yes") == 0
    assert set(drill.versions("kubelet")) == {OLD}


@pytest.mark.system
@virtual
async def test_corrupt_journal_leaves_the_preview_of_a_pull_request() -> None:
    drill, journal = await partly_upgraded()
    directory = drill.workstation()
    git = ("git", "-C", directory, "-c", "user.name=Ada", "-c", "user.email=ada@example.com")
    for version in (OLD, NEW):
        (directory / "versions.auto.tfvars.json").write_text(json.dumps({"kubernetes": version}))
        for arguments in ("init -q -b main", "add -A", "commit -q --no-gpg-sign -m versions"):
            subprocess.run([*git, *arguments.split()], check=True)
    journal.write_text("not a database" * 100)
    assert await drill.pawl("gitops plan .") == 3
    assert NEW in drill.out
    for line in REFUSE_IN_GIT:
        assert await drill.pawl(line) == 4, line
        assert "it is corrupt" in drill.out, line


@virtual
async def test_damage_that_is_found_late_does_not_crash_a_preview() -> None:
    drill, journal = await partly_upgraded()
    content, codes = journal.read_bytes(), set()
    for start in (*range(0, 6 * PAGE_BYTES, PAGE_BYTES), len(content) // 2, len(content) - 500):
        for line in ("status", "rollback"):
            damaged = bytearray(content)
            damaged[start + 3 : start + 400] = b"\xff" * 397
            journal.write_bytes(damaged)
            codes.add(code := await drill.pawl(line))
            assert (code, "Warning: the journal" in drill.out) in ((0, False), (3, True))
    assert 3 in codes


@pytest.mark.parametrize(
    "damage", ["UPDATE plans SET body = substr(body, 1, 20)", "DELETE FROM plans"]
)
@virtual
async def test_damaged_plan_of_an_upgrade_does_not_block_its_rollback(damage: str) -> None:
    drill, journal = await partly_upgraded()
    with closing(sqlite3.connect(journal)) as database:
        database.executescript(f"DROP TRIGGER plans_keep; DROP TRIGGER plans_stay; {damage}")
        (run,) = database.execute("SELECT run FROM events WHERE run != ''").fetchone()
    for line in ("rollback", f"rollback {run}", f"rollback --to {OLD} --yes"):
        assert await drill.pawl(line) == 0, line
    assert set(drill.versions("kube-apiserver")) == {OLD}


@pytest.mark.system
def test_full_or_read_only_disk_is_named_as_the_cause(tmp_path: Path) -> None:
    """The state directory, the cache and the temporary directory are all on the full disk."""
    script = f"""
        mount -t tmpfs -o size=4m tmpfs "$PWD" && cd "$PWD" || exit 1
        export TMPDIR="$PWD" PAWL_CACHE="$PWD/cache"
        pawl() {{ {shlex.quote(sys.executable)} -B -m pawl "$@" 2>&1; echo "exit code $?"; }}
        pawl demo sandbox --dir demo --speed 100000 && cd demo && pawl plan --to 1.37
        cat /dev/zero > ../filler 2> /dev/null
        for line in status "plan --to 1.37" runs "check waive PAWL-U003 --reason x"; do
            pawl $line
        done
        rm -f ../filler .pawl/demo/journal.db-* && mount -o remount,ro,bind "$TMPDIR"
        pawl rollback --to 1.36
    """
    text = subprocess.check_output(["unshare", "-rm", "sh", "-c", script], cwd=tmp_path, text=True)
    assert re.findall(r"exit code (\d+)", text) == ["0", "0", "3", "3", "4", "4", "3"], text
    status, plan, runs, waive, rollback = text.split("exit code")[2:7]
    assert all("the disk is full" in output for output in (status, plan, runs)), text
    assert "worker-1" in status
    assert ".pawl-waivers.yaml: No space left on device" in waive
    assert "remounted read-only" in " ".join(rollback.split())
