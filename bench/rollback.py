"""Test a rollback after each step that changes a kubeadm cluster.

    python bench/rollback.py                          # 3 control planes, 2 workers: over an hour
    python bench/rollback.py --control-planes 1
    python bench/rollback.py --after 'upgrade-node'      # only after steps whose name matches
    python bench/rollback.py --config pawl.yaml       # use an existing lab in its current state

Requires root. A lab is upgraded from Kubernetes 1.36.0 and etcd 3.6.8 to 1.37.0 and 3.7.0 with the
prober running. After a step changes a running version, the script interrupts the run, runs `pawl
rollback --yes`, and runs a new plan one step further. A rollback succeeds if it exits with 0,
restores the earlier versions on every host, and leaves no node or API server out of service.

Prints one row per rollback, and exits with 1 if a rollback failed.
"""

from __future__ import annotations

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
from kubeadm import approved, reported
from roll import PAWL, call

from lab.labs import LAB_COMMAND
from pawl import open_session, status
from pawl.app.rollback import RollbackSelection, find_rollback
from pawl.core.model.actions import UpgradeAddOns
from pawl.core.model.actions.action import Swap
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, decode
from pawl.core.planning.etcd import pending_cluster_minor
from pawl.core.report.report import Report

SETTLES = 330.0
"""Seconds to wait for recovery. The kubelet's restart backoff can reach five minutes.

The backoff applies to controllers, which exit when they lose their Lease.
"""
INTERRUPTED = 130
HEAD = (
    *("after", "way back", "worked", "seconds"),
    *("writes lost", "API requests failed", "requests to `web` failed"),
)
Runs = dict[tuple[str, str], str]
"""The running version or state, by (component, host)."""


def runs(state: ClusterState) -> Runs:
    """Return the running version of each component, and which nodes and API servers are in
    service."""
    etcd = pending_cluster_minor(state)
    return {
        **{("etcd", m.host): f"{m.version} in {etcd} as {m.member_id}" for m in state.members},
        **{
            ("kube-apiserver", a.host): f"{a.version} as {a.emulation_version}"
            for a in state.api_servers
        },
        **{("serves", a.host): str(state.is_serving(a.host)) for a in state.api_servers},
        **{(c.component, c.host): str(c.version) for c in state.controllers},
        **{("kubelet", n.name): str(n.kubelet) for n in state.nodes},
        **{("kube-proxy", n.name): str(n.kube_proxy) for n in state.nodes},
        **{
            ("closed", n.name): str(markers.is_tainted_or_cordoned(n) or n.unschedulable)
            for n in state.nodes
        },
        **{("add-on", a.workload): str(a.images) for a in state.add_ons},
    }


def seen(path: Path, wanted: Runs | None = None) -> Runs:
    """Return the running versions once they are complete and match `wanted`, or after `SETTLES`."""

    async def read() -> ClusterState:
        async with open_session(path) as session:
            return await status(session)

    end = time.monotonic() + SETTLES
    while True:
        state = anyio.run(read)
        whole = not state.unread and all(c.healthy for c in state.controllers)
        if (whole and wanted in (None, runs(state))) or time.monotonic() > end:
            return runs(state)
        time.sleep(2)


def changes(plan: Plan) -> dict[str, str]:
    """Return a name for each step that changes a running version, by step ID.

    Names use a counter instead of a host ("upgrade-etcd-member 3.7.0, 2"), because the host order
    depends on the etcd leader.
    """
    counted: Counter[str] = Counter()
    names = {}
    for step in plan.steps:
        if isinstance(step.action, Swap | UpgradeAddOns):
            kind = f"{step.action.__struct_config__.tag} {step.id.split('/')[1]}"
            counted[kind] += 1
            names[step.id] = f"{kind}, {counted[kind]}"
    return names


def run_until(argv: list[str], step: str) -> None:
    """Run a plan, and send Ctrl-C when this step is done."""
    with subprocess.Popen([*argv, "-o", "json"], text=True, stdout=subprocess.PIPE) as run:
        for line in run.stdout or ():
            print(line, end="", file=sys.stderr)
            event = json.loads(line)
            if (event["event"], event.get("step")) == ("step-done", step):
                run.send_signal(signal.SIGINT)
    if run.returncode not in (0, INTERRUPTED):
        raise subprocess.CalledProcessError(run.returncode, argv)


def nearest(path: Path) -> RollbackSelection:
    """Return the rollback path that `pawl rollback` would use now, and the run that it reverts."""

    async def find() -> RollbackSelection:
        async with open_session(path) as session:
            return await find_rollback(session)

    return anyio.run(find)


def noticed(*reports: Report) -> tuple[int, int, int]:
    """Return acknowledged writes lost, API requests failed and requests to `web` failed."""
    lost, failed = 0, Counter[str]()
    for told in reports:
        m = told.measured
        if m is None or m.etcd is None or m.etcd.lost is None:
            raise RuntimeError(f"not all was measured: {told.verdict.summary}")
        lost += m.etcd.lost
        failed.update({probe.name: probe.failed for probe in m.probes})
    return lost, failed["api new"] + failed["api reused"], failed["service web"]


def go_back(path: Path, name: str, found: RollbackSelection, wanted: Runs) -> bool:
    """Roll back, print the result row, and return whether the cluster reached the expected
    state."""
    argv = [*PAWL, "rollback", "--yes", "--config", str(path)]
    code = subprocess.run(argv, stdout=sys.stderr).returncode
    there, back, now = reported(path, found.run), reported(path), seen(path, wanted)
    wrong = [f"exit code {code}"] if code else []
    wrong += [
        f"{' of '.join(key)} is {now.get(key)}, not {wanted.get(key)}"
        for key in sorted(now.keys() | wanted.keys())
        if now.get(key) != wanted.get(key)
    ]
    worked = f"no: {'; '.join(wrong)}" if wrong else "yes"
    seconds = round(back.end - back.start)
    row(name, found.selected.option.path.name, worked, seconds, *noticed(there, back))
    return not wrong


def row(*cells: object) -> None:
    print(f"| {' | '.join(map(str, cells))} |", flush=True)


def there_and_back(path: Path, after: re.Pattern[str]) -> bool:
    """Upgrade the cluster, rolling back once after each step that matches `after`.

    Stops at the first failed rollback. Returns whether all rollbacks succeeded.
    """
    row(*HEAD)
    row(*["---"] * len(HEAD))
    stood: dict[str, Runs] = {}
    while True:
        stood[""], argv = seen(path), approved(path)
        plan = decode((path.parent / "plan.json").read_bytes())
        names = changes(plan)
        for step, name in names.items():
            if name in stood:
                continue
            run_until(argv, step)
            stood[name] = seen(path)
            if after.search(name):
                break
        else:
            subprocess.run(argv, check=True, stdout=sys.stderr)
            return True
        found = nearest(path)
        way, ids = found.selected.option, ["", *(s.id for s in plan.steps)]
        kept = [names[i] for i in ids[: ids.index(way.to_step) + 1] if i in names]
        wanted = stood[kept[-1] if kept else ""]
        if "API servers keep their version" in way.path.description:
            wanted = wanted | {k: v for k, v in stood[name].items() if k[0] == "kube-apiserver"}
        if not go_back(path, name, found, wanted):
            return False


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--lab", default="bench", help="name of the lab that is raised")
    parser.add_argument("--config", type=Path, help="of a lab that is up, and stays so")
    parser.add_argument("--control-planes", type=int, default=3)
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--after", type=re.compile, default="", help="a regular expression")
    given = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("a lab needs root")
    with ExitStack() as stack:
        path = given.config
        if path is None:
            lab = ("--name", given.lab)
            size = (f"--control-planes={given.control_planes}", f"--workers={given.workers}")
            stack.callback(call, *LAB_COMMAND, "down", *lab, quiet=True)
            call(*LAB_COMMAND, "up", *lab, "--layout=kubeadm", "--etcd=3.6.8", *size, quiet=True)
            path = Path(call(*LAB_COMMAND, "config", *lab).strip())
        return 0 if there_and_back(path, given.after) else 1


if __name__ == "__main__":
    sys.exit(main())
