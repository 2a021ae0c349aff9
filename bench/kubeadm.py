"""Compare pawl's upgrade of a kubeadm cluster with the procedure in the kubeadm documentation.

    python bench/kubeadm.py                                  # 3 control planes and 3 workers
    python bench/kubeadm.py --control-planes 1 --workers 2   # downtime of a single API server
    python bench/kubeadm.py --methods prepared,manual        # duration after `pawl run --prepare`
    python bench/kubeadm.py --table kubeadm-results.jsonl    # print the tables again

Requires root. Each method upgrades a new lab from Kubernetes 1.36.0 and etcd 3.6.8 to 1.37.0 and
3.7.0, while the prober sends 50 etcd writes, 20 API requests and 10 workload requests per second.

`pawl` plans, approves and runs an in-place upgrade.

`prepared` is the same, but `pawl run --prepare` stages the binaries and images before the run.

`manual` follows the kubeadm documentation (bench/_manual_kubeadm.py) under
`pawl verify watch-upgrade`.

`killed` is the same as `pawl`, but `pawl run` receives SIGKILL at random times and is
restarted.

Each table is followed by the operations during which requests failed or were slow. Static pod
restarts are counted in containerd's log. The tables include the host's load before each upgrade;
compare ratios rather than absolute times.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

import _slow_requests
import msgspec
from _kills import repeated_work, run_with_kills
from rolling_upgrade import PAWL, call, format_cell, ssh_of

from lab.config import use_high_probe_rates
from lab.labs import LAB_COMMAND
from lab.versions import intermediate_releases
from pawl.core.adapters.config import load_config
from pawl.core.adapters.store import SqliteJournal
from pawl.core.model.events import AnyEvent, EffectIntended
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.layout import STATIC_PODS
from pawl.core.report.evidence import Request, write_gaps
from pawl.core.report.report import Report
from pawl.core.verify.prober import process

MANUAL_SCRIPT = Path(__file__).with_name("_manual_kubeadm.py")
METHODS = ("pawl", "prepared", "manual", "killed")
FROM, TO, ETCD = "1.36.0", "1.37.0", "3.7.0"
TARGET = ("--to", TO, "--etcd", ETCD, *intermediate_releases("3.6", ETCD))
CREATED = re.compile(r"ContainerMetadata{Name:([\w-]+),[^}]*} returns container id")
DOWNTIME_THRESHOLD_SECONDS = 1.0
"""Seconds without a response after which the API counts as down. The probe interval is 0.1 s."""
PLAN_ATTEMPTS = 5
"""The pods of a new lab may still be starting, which fails the preflight checks."""
WORKING_TIME = "duration excluding soaks (s)"
TARGETS = {
    "acknowledged writes lost": "0",
    "longest time without an etcd write (ms)": "-",
    "API requests failed, new connections": "0",
    "API requests failed, reused connections": "0",
    "slowest API request (ms)": "-",
    "slowest API request before the upgrade (ms)": "-",
    "API downtime, longest (s)": "one control plane: ≤ 20",
    "API downtime, total (s)": "-",
    "etcd member downtime, total (s)": "shorter",
    "restarts on each control plane: etcd": "minimum",
    "restarts on each control plane: kube-apiserver": "minimum",
    "restarts on each control plane: kube-controller-manager": "minimum",
    "restarts on each control plane: kube-scheduler": "minimum",
    "requests to `web` failed": "0",
    "repeated steps and effects": "0",
    "total duration (s)": "not longer",
    "soak time (s)": "-",
    WORKING_TIME: "prepared: not longer than manual",
    "host load before the upgrade": "-",
}
"""The target value of each metric, in table order."""


def run_visibly(*argv: str) -> None:
    """Run a command with its output on standard error, keeping standard output for the tables."""
    subprocess.run(argv, check=True, stdout=sys.stderr)


def create_approved_plan(path: Path, target: Sequence[str] = TARGET) -> list[str]:
    """Create a plan, grant all of its approvals, and return the command that runs it."""
    config, file = ("--config", str(path)), path.parent / "plan.json"
    for attempts_left in reversed(range(PLAN_ATTEMPTS)):
        try:
            run_visibly(*PAWL, "plan", *config, *target, "--out", str(file))
            break
        except subprocess.CalledProcessError:
            if not attempts_left:
                raise
            time.sleep(10)
    plan = json.loads(file.read_text())
    names = dict.fromkeys(s["approval"] for s in plan["steps"] if s.get("approval"))
    run_visibly(*PAWL, "approve", plan["digest"], "plan", *names, *config)
    return [*PAWL, "run", plan["digest"], *config]


def upgrade_with_pawl(path: Path) -> Report:
    """Upgrade the cluster with pawl, and return the run's report."""
    run_visibly(*create_approved_plan(path))
    return read_report(path)


def upgrade_after_prepare(path: Path) -> Report:
    """Stage everything with `pawl run --prepare`, then upgrade, and return the run's report."""
    run = create_approved_plan(path)
    began = time.monotonic()
    run_visibly(*run, "--prepare")
    print(f"--prepare took {time.monotonic() - began:.0f} s", file=sys.stderr)
    run_visibly(*run)
    return read_report(path)


def upgrade_with_kills(path: Path, kills: int, seed: int, seconds: float) -> Report:
    """Upgrade with pawl, and kill `pawl run` `kills` times over about `seconds` seconds."""
    run = create_approved_plan(path)
    start = partial(
        subprocess.Popen, run, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    print(f"seed {seed}")
    # An attempt lasts half of the maximum on average, and the last attempt is not killed.
    run_with_kills(
        start, partial(events, path), random.Random(seed), kills, 2 * seconds / (kills + 1)
    )
    return read_report(path)


def read_report(path: Path, *run: str) -> Report:
    """Return the report of the given run, or of the most recent run by default."""
    # The exit code reflects the report's verdict, so it is not checked.
    argv = [*PAWL, "report", *run, "-o", "json", "--config", str(path)]
    return _decode_report(subprocess.run(argv, stdout=subprocess.PIPE).stdout)


def events(path: Path) -> Sequence[AnyEvent]:
    """Return the events of the most recent run, or none if there is no run."""
    with closing(SqliteJournal(Path(load_config(path).state, "journal.db"))) as journal:
        return journal.events(journal.runs()[0]) if journal.runs() else ()


def upgrade_manually(path: Path) -> Report:
    """Follow the kubeadm documentation under `pawl verify watch-upgrade`, and return the report."""
    with tempfile.TemporaryDirectory() as out:
        command = (sys.executable, str(MANUAL_SCRIPT), str(path), TO)
        run_visibly(
            *PAWL, "verify", "watch-upgrade", "--config", str(path), "--out", out, "--", *command
        )
        return _decode_report(Path(out, "report.json").read_bytes())


def _decode_report(data: bytes) -> Report:
    return msgspec.json.decode(data, type=Report)


def restarts(config: Config, since: float) -> dict[str, list[int]]:
    """Return the restart count of each static pod on each control plane node."""
    found: dict[str, list[int]] = {name: [] for name in STATIC_PODS}
    for host in config.with_role("control-plane"):
        line = f"sudo journalctl --unit containerd --output cat --since @{since:.0f}"
        seen = Counter(CREATED.findall(call(*ssh_of(config)(host, line))))
        for name, counts in found.items():
            counts.append(seen[name])
    return found


def operations(journal_events: Sequence[AnyEvent], report: Report) -> list[tuple[float, str]]:
    """Return the start time and name of each reported step and each journaled effect, in order."""
    steps = [(s.start, s.id) for s in report.steps if s.start is not None]
    effects = [
        (e.at, f"{e.step}: {e.effect} {e.target}")
        for e in journal_events
        if isinstance(e, EffectIntended)
    ]
    return sorted(steps + effects)


def working_seconds(report: Report) -> float:
    """Return the upgrade's duration, without the time in which soaks were the only running steps.

    The report of the documented procedure also covers the measurements after its last command,
    which do not count.
    """
    if not report.plan:
        return sum(s.seconds or 0.0 for s in report.steps if s.kind == "command")
    spans = [(s.start, s.start + s.seconds, s.kind) for s in report.steps if s.start and s.seconds]
    times = sorted({at for start, end, _ in spans for at in (start, end)})
    soaking = sum(
        later - at
        for at, later in pairwise(times)
        if {kind for start, end, kind in spans if start <= at < end} == {"soak"}
    )
    return report.end - report.start - soaking


def metrics_of(path: Path, report: Report) -> dict[str, Any]:
    config, m = load_config(path), report.measured
    if m is None or m.etcd is None:
        raise RuntimeError(f"nothing was measured: {report.verdict.summary}")
    evidence = process.ProberProcess(config, process.directory(Path(config.state)))
    records = list(evidence.records(report.start, report.end))
    response_times = [
        at
        for r in records
        if isinstance(r, Request) and r.probe == "api new" and r.ok
        if report.start <= (at := r.at + r.ms / 1000) <= report.end
    ]
    outages = [
        g.seconds
        for g in write_gaps([report.start, *response_times, report.end])
        if g.seconds > DOWNTIME_THRESHOLD_SECONDS
    ]
    probes = {probe.name: probe for probe in m.probes}
    new, reused = probes["api new"], probes["api reused"]
    soaks = sum(s.seconds or 0.0 for s in report.steps if s.kind == "soak")
    restart_counts = restarts(config, report.start)
    journal = events(path) if report.plan else ()
    repeated = repeated_work(journal)
    baseline_latencies = [
        probe.before.worst_ms for probe in (new, reused) if probe.before and probe.before.worst_ms
    ]
    return {
        "acknowledged writes lost": m.etcd.lost,
        "acknowledged writes": m.etcd.acked,
        "longest time without an etcd write (ms)": m.etcd.worst_gap_ms,
        "API requests failed, new connections": new.failed,
        "API requests failed, reused connections": reused.failed,
        "API requests": new.requests + reused.requests,
        "slowest API request (ms)": max(new.worst_ms or 0.0, reused.worst_ms or 0.0),
        "slowest API request before the upgrade (ms)": max(baseline_latencies, default=None),
        "API downtime, longest (s)": round(max(outages, default=0.0), 1),
        "API downtime, total (s)": round(sum(outages), 1),
        "etcd member downtime, total (s)": round(sum(d.seconds for d in m.etcd.down), 1),
        "requests to `web` failed": probes["service web"].failed,
        "total duration (s)": round(report.end - report.start),
        "soak time (s)": round(soaks),
        WORKING_TIME: round(working_seconds(report)),
        **{
            f"restarts on each control plane: {n}": max(counts)
            for n, counts in restart_counts.items()
        },
        "restarts by node": restart_counts,
        "repeated steps and effects": len(repeated) if report.plan else None,
        "repeated work": repeated,
        "slow requests": _slow_requests.by_operation(records, operations(journal, report)),
        "steps": [(s.id, s.seconds) for s in report.steps],
    }


def run_benchmark(args: argparse.Namespace, method: str) -> dict[str, Any]:
    """Upgrade a new lab with one method and return its metrics. The lab is destroyed afterward."""
    size = {"control_planes": args.control_planes, "workers": args.workers}
    options = [f"--{name.replace('_', '-')}={number}" for name, number in size.items()]
    options.append("--etcd=3.6.8")
    load = os.getloadavg()[0]
    try:
        call(*LAB_COMMAND, "up", "--name", args.lab, "--layout", "kubeadm", *options, quiet=True)
        path = Path(call(*LAB_COMMAND, "config", "--name", args.lab).strip())
        use_high_probe_rates(path)
        time.sleep(args.settle)
        with_kills = partial(
            upgrade_with_kills, kills=args.kills, seed=args.seed, seconds=args.seconds
        )
        methods: dict[str, Callable[[Path], Report]] = {
            "pawl": upgrade_with_pawl,
            "prepared": upgrade_after_prepare,
            "manual": upgrade_manually,
            "killed": with_kills,
        }
        report = methods[method](path)
        measured = {**metrics_of(path, report), "host load before the upgrade": round(load, 1)}
        return {"method": method, **size, "metrics": measured}
    finally:
        call(*LAB_COMMAND, "down", "--name", args.lab, quiet=True)


def tables(results: list[dict[str, Any]]) -> str:
    """Return one Markdown table for each cluster size."""
    parts: list[str] = []
    for size in dict.fromkeys((r["control_planes"], r["workers"]) for r in results):
        matching = [r for r in results if (r["control_planes"], r["workers"]) == size]
        by_method = {
            method: found
            for method in METHODS
            if (found := [r["metrics"] for r in matching if r["method"] == method])
        }
        headings = [f"{method}, {len(found)} runs" for method, found in by_method.items()]
        parts += [
            f"{size[0]} control planes, {size[1]} workers; {os.cpu_count()} cores",
            "",
            f"| median / worst | target | {' | '.join(headings)} |",
            f"| --- | --- |{' --- |' * len(by_method)}",
        ]
        for name, target in TARGETS.items():
            cells = [format_cell([f.get(name) for f in found]) for found in by_method.values()]
            parts.append(f"| {name} | {target} | {' | '.join(cells)} |")
        medians = {
            method: statistics.median(times)
            for method, found in by_method.items()
            if (times := [f[WORKING_TIME] for f in found if WORKING_TIME in f])
        }
        if medians.keys() >= {"prepared", "manual"}:
            ratio = medians["prepared"] / medians["manual"]
            failed = sum(
                f[name] for f in by_method["prepared"] for name in TARGETS if " failed" in name
            )
            parts.append(
                f"\nAfter --prepare, excluding soaks, relative to manual: {ratio:.2f}x, with "
                f"{failed} failed requests (target: 1.00x or less, and none)"
            )
        for method, found in by_method.items():
            parts += [
                f"\n{method}:\n\n{_slow_requests.table(f['slow requests'])}"
                for f in found
                if f.get("slow requests")
            ]
        parts.append("")
    return "\n".join(parts)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--lab", default="bench", help="name of the lab to create")
    parser.add_argument("--control-planes", type=int, default=3)
    parser.add_argument("--workers", type=int, default=3, help="at least 2, so that pods can move")
    parser.add_argument("--methods", default=",".join(METHODS), help="default: %(default)s")
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--seed", type=int, default=random.randrange(10_000))
    parser.add_argument(
        "--seconds", type=float, default=690.0, help="expected duration, to spread the kills"
    )
    parser.add_argument("--runs", type=int, default=1)
    parser.add_argument(
        "--settle", type=float, default=20.0, help="seconds to wait after the lab is created"
    )
    parser.add_argument("--results", type=Path, default=Path("kubeadm-results.jsonl"))
    parser.add_argument("--table", type=Path, help="only print the tables of this results file")
    args = parser.parse_args()
    if args.table is None:
        if os.geteuid() != 0:
            parser.error("creating a lab requires root")
        for _ in range(args.runs):
            for method in args.methods.split(","):
                with args.results.open("a") as file:
                    file.write(json.dumps(run_benchmark(args, method)) + "\n")
    lines = (args.table or args.results).read_text().splitlines()
    print(tables([json.loads(line) for line in lines]))


if __name__ == "__main__":
    main()
