"""Time the commands that change a cluster, and the Python API, on simulated kubeadm clusters."""

import json
import signal
import subprocess
import sys
import time
from pathlib import Path

from _timing import PAWL, Table, measure

from pawl.app.simulated.demo import config_text
from pawl.core.adapters.git_ignore import STATE_FILES, create_ignored
from pawl.simulator.cluster import SimCluster
from pawl.simulator.storage import WorldFile
from pawl.simulator.virtual import run_virtual

WORKERS = 10
"""The size of the small cluster."""
OLD, NEW = "1.36.0", "1.37.0"
API_SCRIPT = """
import pawl
from pawl.app.wiring import run_in_loop

async def main():
    async with pawl.open_session("pawl.yaml") as cluster:
        {}

run_in_loop(main())
"""
API_CALLS = {
    "status": "assert (await pawl.status(cluster)).complete",
    "plan": "assert (await pawl.plan(cluster, pawl.Goal(kubernetes='1.37.0'))).steps",
    "plan, approve and run": "plan = await pawl.plan(cluster, pawl.Goal(kubernetes='1.37.0')); "
    "names = {step.approval for step in plan.steps if step.approval}; "
    "pawl.approve(cluster, plan, 'plan', *names, by='bench'); "
    "assert (await pawl.run(cluster, plan)).ended.outcome == 'done'",
    "report_on": "assert pawl.report_on(cluster).verdict.summary",
}


def create_cluster(
    directory: Path, size: int, kill_after_stop: str = "", speed: float = 1e7
) -> Path:
    async def save() -> None:
        world = SimCluster(
            kubeadm=True,
            kubernetes=OLD,
            workers=WORKERS * size,
            etcd_version="3.6.14",
            elections=None,
            created_at=time.time(),
        ).world
        file = WorldFile(create_ignored(directory / ".pawl" / world.cluster, STATE_FILES), world)
        file.kill_after_stop = kill_after_stop
        file.save()
        text = config_text(world, world.cluster, speed)
        (directory / "pawl.yaml").write_text(text + "gitops: {soak: 0s}\n")

    run_virtual(save())
    return directory


def time_change(table: Table, size: int, cwd: Path, task: str, *arguments: str | Path) -> None:
    """Time a command once. It must succeed, so that a refusal cannot pass for a quick run."""
    sample, _ = measure([*PAWL, *task.split(), *arguments], cwd)
    table.add(f"simulated: {task}", "pawl", size, sample)


def time_step_by_step(table: Table, size: int, cluster: Path) -> None:
    table.pawl("simulated: status", size, cluster, "status")
    table.pawl("simulated: plan", size, cluster, f"plan --to {NEW} --out plan.json")
    plan = json.loads((cluster / "plan.json").read_text())
    names = dict.fromkeys(step["approval"] for step in plan["steps"] if step.get("approval"))
    time_change(table, size, cluster, "approve", plan["digest"], "plan", *names)
    time_change(table, size, cluster, "run", plan["digest"])
    for line in ("runs", "report", "rollback", "artifact images"):
        table.pawl(f"simulated: {line}", size, cluster, line)
    time_change(table, size, cluster, "runs support-bundle")
    time_change(table, size, cluster, "check waive", "PAWL-U003", "--reason=benchmark")


def time_routines(table: Table, size: int, cluster: Path) -> None:
    time_change(table, size, cluster, "upgrade", f"--to={NEW}", "--yes")
    time_change(table, size, cluster, "rollback --yes", f"--to={OLD}")
    time_change(table, size, cluster, "maintain", "--reboot=always", "--yes")


def time_abort(table: Table, size: int, cluster: Path) -> None:
    # The launcher of `measure` passes a signal on as a negative exit code.
    measure([*PAWL, "upgrade", f"--to={NEW}", "--yes"], cluster, [-signal.SIGKILL % 256])
    time_change(table, size, cluster, "runs pause")
    time_change(table, size, cluster, "runs abort")


def time_gitops(table: Table, size: int, repository: Path) -> None:
    def git(*arguments: str) -> None:
        subprocess.run(["git", *arguments], cwd=repository, check=True, stdout=subprocess.DEVNULL)

    def merge(environment: str, version: str) -> None:
        versions = json.dumps({"etcd": "keep", "kubernetes": version})
        (repository / environment / "versions.auto.tfvars.json").write_text(versions)
        git("add", environment)
        git("commit", f"--message=Set {environment} to {version}")

    repository.mkdir()
    git("init", "--initial-branch=main")
    git("config", "user.name", "bench")
    git("config", "user.email", "bench@example.com")
    for environment in ("dev", "prod"):
        create_cluster(repository / environment, size)
        merge(environment, OLD)
    merge("dev", NEW)
    time_change(table, size, repository, "gitops plan", "dev")
    time_change(table, size, repository, "gitops apply", "dev")
    time_change(table, size, repository, "gitops promote", "dev", "prod")
    time_change(table, size, repository, "gitops revert", "dev")


def time_all(table: Table, size: int, directory: Path) -> None:
    time_step_by_step(table, size, create_cluster(directory / "steps", size))
    time_routines(table, size, create_cluster(directory / "routines", size))
    time_abort(table, size, create_cluster(directory / "killed", size, "cp-1/kubelet"))
    time_gitops(table, size, directory / "repository")
    cluster = create_cluster(directory / "api", size)
    for name, call in API_CALLS.items():
        sample, _ = measure([sys.executable, "-c", API_SCRIPT.format(call)], cluster)
        table.add(f"Python API: {name}", "pawl", size, sample)
