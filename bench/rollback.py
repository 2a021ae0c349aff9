"""Test a rollback after each step that changes a kubeadm cluster.

    python bench/rollback.py                          # 3 control planes, 2 workers: over an hour
    python bench/rollback.py --control-planes 1
    python bench/rollback.py --after 'upgrade-node'   # only after steps whose name matches
    python bench/rollback.py --config pawl.yaml       # use an existing lab in its current state

Requires root. A lab is upgraded from Kubernetes 1.36.0 and etcd 3.6.8 to 1.37.0 and 3.7.0 with the
prober running. After a step changes a running version, the script interrupts the run, runs `pawl
rollback --yes`, and runs a new plan one step further. A rollback succeeds if it exits with 0,
restores the earlier versions on every host, and leaves no node or API server out of service.

Prints one row per rollback, and exits with 1 if a rollback failed.
"""

import argparse
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import anyio
from _commands import create_approved_plan, read_report
from rolling_upgrade import PAWL, call

from lab.labs import LAB_COMMAND
from pawl import open_session, status
from pawl.app.rollback_selection import RollbackSelection, find_rollback
from pawl.core.model.actions import UpgradeAddOns
from pawl.core.model.actions.action import ComponentAction
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, decode
from pawl.core.planning.etcd import pending_cluster_minor
from pawl.core.report.report import Report

RECOVERY_TIMEOUT = 330.0
"""Seconds to wait for recovery. The kubelet's restart backoff can reach five minutes.

The backoff applies to controllers, which exit when they lose their Lease.
"""
INTERRUPTED = 130
COLUMNS = (
    *("after step", "rollback path", "succeeded", "seconds"),
    *("writes lost", "API requests failed", "requests to `web` failed"),
)
Versions = dict[tuple[str, str], str]
"""The running version or state, by (component, host)."""


def running_versions(state: ClusterState) -> Versions:
    """Return each component's running version, and whether nodes and API servers serve."""
    etcd = pending_cluster_minor(state)
    return {
        **{("etcd", m.host): f"{m.version} in {etcd} as {m.member_id}" for m in state.members},
        **{
            ("kube-apiserver", a.host): f"{a.version} as {a.emulation_version}"
            for a in state.api_servers
        },
        **{("serving", a.host): str(state.is_serving(a.host)) for a in state.api_servers},
        **{(c.component, c.host): str(c.version) for c in state.controllers},
        **{("kubelet", n.name): str(n.kubelet) for n in state.nodes},
        **{("kube-proxy", n.name): str(n.kube_proxy) for n in state.nodes},
        **{
            ("cordoned", n.name): str(markers.is_tainted_or_cordoned(n) or n.unschedulable)
            for n in state.nodes
        },
        **{("add-on", a.workload): str(a.images) for a in state.add_ons},
    }


def wait_for_versions(path: Path, expected: Versions | None = None) -> Versions:
    """Return the running versions once all are known and match `expected`, or on timeout."""

    async def read() -> ClusterState:
        async with open_session(path) as session:
            return await status(session)

    end = time.monotonic() + RECOVERY_TIMEOUT
    while True:
        state = anyio.run(read)
        complete = not state.unread and all(c.healthy for c in state.controllers)
        if (complete and expected in (None, running_versions(state))) or time.monotonic() > end:
            return running_versions(state)
        time.sleep(2)


def version_changing_steps(plan: Plan) -> dict[str, str]:
    """Return a name for each step that changes a running version, by step ID.

    Names use a counter instead of a host ("upgrade-etcd-member 3.7.0, 2"), because the host order
    depends on the etcd leader.
    """
    counts: Counter[str] = Counter()
    names = {}
    for step in plan.steps:
        if isinstance(step.action, ComponentAction | UpgradeAddOns):
            kind = f"{step.action.__struct_config__.tag} {step.id.split('/')[1]}"
            counts[kind] += 1
            names[step.id] = f"{kind}, {counts[kind]}"
    return names


def run_until(argv: list[str], step: str) -> None:
    """Run a plan, and send SIGINT when the given step completes."""
    with subprocess.Popen([*argv, "-o", "json"], text=True, stdout=subprocess.PIPE) as run:
        for line in run.stdout or ():
            print(line, end="", file=sys.stderr)
            event = json.loads(line)
            if (event["event"], event.get("step")) == ("step-done", step):
                run.send_signal(signal.SIGINT)
    if run.returncode not in (0, 1, INTERRUPTED):  # 1 includes a missed latency target.
        raise subprocess.CalledProcessError(run.returncode, argv)


def default_rollback(path: Path) -> RollbackSelection:
    """Return the rollback that `pawl rollback` would use now, and the run that it reverts."""

    async def find() -> RollbackSelection:
        async with open_session(path) as session:
            return await find_rollback(session)

    return anyio.run(find)


def user_impact(*reports: Report) -> tuple[int, int, int]:
    """Return the number of lost etcd writes, failed API requests and failed `web` requests."""
    lost, failed = 0, Counter[str]()
    for report in reports:
        m = report.measured
        if m is None or m.etcd is None or m.etcd.lost is None:
            raise RuntimeError(f"the measurements are incomplete: {report.verdict.summary}")
        if missing := {"api new", "api reused", "service web"} - {
            p.name for p in m.probes if p.requests
        }:
            raise RuntimeError(f"these probes sent no requests: {sorted(missing)}")
        lost += m.etcd.lost
        failed.update({probe.name: probe.failed for probe in m.probes})
    return lost, failed["api new"] + failed["api reused"], failed["service web"]


def roll_back(path: Path, name: str, selection: RollbackSelection, expected: Versions) -> bool:
    """Roll back, print the result, and return whether the expected state was reached."""
    argv = [*PAWL, "rollback", "--yes", "--config", str(path)]
    code = subprocess.run(argv, stdout=sys.stderr).returncode
    upgrade_report, rollback_report, actual = (
        read_report(path, selection.run),
        read_report(path),
        wait_for_versions(path, expected),
    )
    problems = [f"exit code {code}"] if code else []
    problems += [
        f"{' of '.join(key)} is {actual.get(key)}, not {expected.get(key)}"
        for key in sorted(actual.keys() | expected.keys())
        if actual.get(key) != expected.get(key)
    ]
    outcome = f"no: {'; '.join(problems)}" if problems else "yes"
    seconds = round(rollback_report.end - rollback_report.start)
    print_row(
        name,
        selection.request.command,
        outcome,
        seconds,
        *user_impact(upgrade_report, rollback_report),
    )
    return not problems


def print_row(*cells: object) -> None:
    print(f"| {' | '.join(map(str, cells))} |", flush=True)


def upgrade_with_rollbacks(path: Path, after: re.Pattern[str]) -> bool:
    """Upgrade the cluster, rolling back once after each step that matches `after`.

    Stops at the first failed rollback. Returns whether all rollbacks succeeded.
    """
    print_row(*COLUMNS)
    print_row(*["---"] * len(COLUMNS))
    versions_after: dict[str, Versions] = {}
    while True:
        versions_after[""], argv = wait_for_versions(path), create_approved_plan(path)
        plan = decode((path.parent / "plan.json").read_bytes())
        names = version_changing_steps(plan)
        for step, name in names.items():
            if name in versions_after:
                continue
            run_until(argv, step)
            versions_after[name] = wait_for_versions(path)
            if after.search(name):
                break
        else:
            subprocess.run(argv, check=True, stdout=sys.stderr)
            return True
        selection = default_rollback(path)
        expected = versions_after[""]
        if selection.plan and not selection.plan.target.etcd:
            expected = expected | {k: v for k, v in versions_after[name].items() if "etcd" in k[0]}
        if not roll_back(path, name, selection, expected):
            return False


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--lab", default="bench", help="name of the lab to create")
    parser.add_argument(
        "--config", type=Path, help="pawl.yaml of an existing lab, which is not deleted"
    )
    parser.add_argument("--control-planes", type=int, default=3)
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--after", type=re.compile, default="", help="regex for step names")
    args = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("creating a lab requires root")
    with ExitStack() as stack:
        path = args.config
        if path is None:
            lab = ("--name", args.lab)
            size = (f"--control-planes={args.control_planes}", f"--workers={args.workers}")
            stack.callback(call, *LAB_COMMAND, "down", *lab, quiet=True)
            call(*LAB_COMMAND, "up", *lab, "--layout=kubeadm", "--etcd=3.6.8", *size, quiet=True)
            path = Path(call(*LAB_COMMAND, "config", *lab).strip())
        return 0 if upgrade_with_rollbacks(path, args.after) else 1


if __name__ == "__main__":
    sys.exit(main())
