"""Compare pawl's upgrade of a kubeadm cluster with the procedure in the kubeadm documentation.

    python bench/kubeadm.py                                  # 3 control planes and 3 workers
    python bench/kubeadm.py --control-planes 1 --workers 2   # downtime of a single API server
    python bench/kubeadm.py --table kubeadm-results.jsonl    # print the tables again

Requires root. Each method upgrades a new lab from Kubernetes 1.36.0 and etcd 3.6.8 to 1.37.0 and
3.7.0, while the prober sends 50 etcd writes, 20 API requests and 10 workload requests per second.

`pawl` plans, approves and runs an in-place upgrade.

`book` follows the kubeadm documentation (bench/_by_the_book.py) under `pawl watch-upgrade`.

`run_with_kills` is the same as `pawl`, but `pawl run` receives SIGKILL at random times and is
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
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import _late
import msgspec
from _kills import repeated_work, run_with_kills
from roll import PAWL, call, cell, ssh_of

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

BOOK = Path(__file__).with_name("_by_the_book.py")
WAYS = ("pawl", "book", "killed")
FROM, TO, ETCD = "1.36.0", "1.37.0", "3.7.0"
CREATED = re.compile(r"ContainerMetadata{Name:([\w-]+),[^}]*} returns container id")
DOWNTIME_THRESHOLD_SECONDS = 1.0
"""Seconds without a response after which the API counts as down. It is probed ten times a
second."""
FIGURES = {
    "acknowledged writes lost": "0",
    "longest time without an etcd write (ms)": "-",
    "API requests failed, new connections": "0",
    "API requests failed, kept connections": "0",
    "slowest API request (ms)": "-",
    "slowest API request before a change (ms)": "-",
    "API away, longest (s)": "one control plane: ≤ 20",
    "API away, in all (s)": "-",
    "without one etcd member, in all (s)": "shorter",
    "restarts on each control plane: etcd": "least",
    "restarts on each control plane: kube-apiserver": "least",
    "restarts on each control plane: kube-controller-manager": "least",
    "restarts on each control plane: kube-scheduler": "least",
    "requests to `web` failed": "0",
    "steps and changes done twice": "0",
    "whole run (s)": "not longer",
    "of it soaking (s)": "-",
    "load of the machine before": "-",
}
"""The target value of each metric, in table order."""


def shown(*argv: str) -> None:
    """Run a command with its output on standard error, keeping standard output for the tables."""
    subprocess.run(argv, check=True, stdout=sys.stderr)


def approved(path: Path) -> list[str]:
    """Make the plan, give every approval, and return the command that runs it."""
    config, file = ("--config", str(path)), path.parent / "plan.json"
    goal = (
        "--to",
        TO,
        "--etcd",
        ETCD,
        *intermediate_releases("3.6", ETCD),
        "--strategy",
        "nodes=in-place",
    )
    shown(*PAWL, "plan", *config, *goal, "--out", str(file))
    plan = json.loads(file.read_text())
    names = dict.fromkeys(s["approval"] for s in plan["steps"] if s.get("approval"))
    shown(*PAWL, "approve", plan["digest"], "plan", *names, *config)
    return [*PAWL, "run", plan["digest"], *config]


def pawl(path: Path) -> Report:
    """Upgrade as pawl does, and return the run's report."""
    shown(*approved(path))
    return reported(path)


def pawl_killed(path: Path, kills: int, seed: int, seconds: float) -> Report:
    """Upgrade with pawl, killing `pawl run` `kills` times over an expected duration of
    `seconds`."""
    run = approved(path)
    start = partial(
        subprocess.Popen, run, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    print(f"seed {seed}")
    # An attempt lasts half of the maximum on average, and the last attempt is not killed.
    run_with_kills(
        start, partial(events, path), random.Random(seed), kills, 2 * seconds / (kills + 1)
    )
    return reported(path)


def reported(path: Path, *run: str) -> Report:
    """Return the report of the given run, or of the most recent run by default."""
    # The exit code reflects the report's verdict, so it is not checked.
    argv = [*PAWL, "report", *run, "-o", "json", "--config", str(path)]
    return _decoded(subprocess.run(argv, stdout=subprocess.PIPE).stdout)


def events(path: Path) -> Sequence[AnyEvent]:
    """Return the events of the most recent run, or none if there is no run."""
    with closing(SqliteJournal(Path(load_config(path).state, "journal.db"))) as journal:
        return journal.events(journal.runs()[0]) if journal.runs() else ()


def book(path: Path) -> Report:
    """Follow the kubeadm documentation under `pawl watch-upgrade`, and return the report."""
    with tempfile.TemporaryDirectory() as out:
        command = (sys.executable, str(BOOK), str(path), TO)
        shown(*PAWL, "watch-upgrade", "--config", str(path), "--out", out, "--", *command)
        return _decoded(Path(out, "report.json").read_bytes())


def _decoded(data: bytes) -> Report:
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


def begun(found: Sequence[AnyEvent], told: Report) -> list[tuple[float, str]]:
    """Return the start time and name of each reported step and each journaled effect, in order."""
    steps = [(s.start, s.id) for s in told.steps if s.start is not None]
    changes = [
        (e.at, f"{e.step}: {e.effect} {e.target}") for e in found if isinstance(e, EffectIntended)
    ]
    return sorted(steps + changes)


def figures(path: Path, told: Report) -> dict[str, Any]:
    config, m = load_config(path), told.measured
    if m is None or m.etcd is None:
        raise RuntimeError(f"nothing was measured: {told.verdict.summary}")
    evidence = process.ProberProcess(config, process.directory(Path(config.state)))
    records = list(evidence.records(told.start, told.end))
    answers = [
        at
        for r in records
        if isinstance(r, Request) and r.probe == "api new" and r.ok
        if told.start <= (at := r.at + r.ms / 1000) <= told.end
    ]
    away = [
        g.seconds
        for g in write_gaps([told.start, *answers, told.end])
        if g.seconds > DOWNTIME_THRESHOLD_SECONDS
    ]
    probes = {probe.name: probe for probe in m.probes}
    new, kept = probes["api new"], probes["api reused"]
    soaks = sum(s.seconds or 0.0 for s in told.steps if s.kind == "soak")
    made = restarts(config, told.start)
    journal = events(path) if told.plan else ()
    again = repeated_work(journal)
    early = [
        probe.before.worst_ms for probe in (new, kept) if probe.before and probe.before.worst_ms
    ]
    return {
        "acknowledged writes lost": m.etcd.lost,
        "acknowledged writes": m.etcd.acked,
        "longest time without an etcd write (ms)": m.etcd.worst_gap_ms,
        "API requests failed, new connections": new.failed,
        "API requests failed, kept connections": kept.failed,
        "API requests": new.requests + kept.requests,
        "slowest API request (ms)": max(new.worst_ms or 0.0, kept.worst_ms or 0.0),
        "slowest API request before a change (ms)": max(early, default=None),
        "API away, longest (s)": round(max(away, default=0.0), 1),
        "API away, in all (s)": round(sum(away), 1),
        "without one etcd member, in all (s)": round(sum(d.seconds for d in m.etcd.down), 1),
        "requests to `web` failed": probes["service web"].failed,
        "whole run (s)": round(told.end - told.start),
        "of it soaking (s)": round(soaks),
        **{f"restarts on each control plane: {n}": max(counts) for n, counts in made.items()},
        "restarts, all": made,
        "steps and changes done twice": len(again) if told.plan else None,
        "done twice": again,
        "late": _late.late(records, begun(journal, told)),
        "steps": [(s.id, s.seconds) for s in told.steps],
    }


def roll(given: argparse.Namespace, way: str) -> dict[str, Any]:
    """Upgrade a new lab with one method and return its metrics. The lab is destroyed afterward."""
    size = {"control_planes": given.control_planes, "workers": given.workers}
    words = [f"--{name.replace('_', '-')}={number}" for name, number in size.items()]
    words.append("--etcd=3.6.8")
    load = os.getloadavg()[0]
    try:
        call(*LAB_COMMAND, "up", "--name", given.lab, "--layout", "kubeadm", *words, quiet=True)
        path = Path(call(*LAB_COMMAND, "config", "--name", given.lab).strip())
        time.sleep(given.settle)
        again = partial(pawl_killed, kills=given.kills, seed=given.seed, seconds=given.seconds)
        ways: dict[str, Callable[[Path], Report]] = {"pawl": pawl, "book": book, "killed": again}
        told = ways[way](path)
        measured = {**figures(path, told), "load of the machine before": round(load, 1)}
        return {"way": way, **size, "figures": measured}
    finally:
        call(*LAB_COMMAND, "down", "--name", given.lab, quiet=True)


def tables(results: list[dict[str, Any]]) -> str:
    """Return one table for each size of cluster."""
    parts: list[str] = []
    for size in dict.fromkeys((r["control_planes"], r["workers"]) for r in results):
        own = [r for r in results if (r["control_planes"], r["workers"]) == size]
        by_way = {
            way: found for way in WAYS if (found := [r["figures"] for r in own if r["way"] == way])
        }
        heads = [f"{way}, {len(found)} rolls" for way, found in by_way.items()]
        parts += [
            f"{size[0]} control planes, {size[1]} workers; {os.cpu_count()} cores",
            "",
            f"| median / worst | wanted | {' | '.join(heads)} |",
            f"| --- | --- |{' --- |' * len(by_way)}",
        ]
        for name, wanted in FIGURES.items():
            cells = [cell([f.get(name) for f in found]) for found in by_way.values()]
            parts.append(f"| {name} | {wanted} | {' | '.join(cells)} |")
        for way, found in by_way.items():
            parts += [f"\n{way}:\n\n{_late.table(f['late'])}" for f in found if f.get("late")]
        parts.append("")
    return "\n".join(parts)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--lab", default="bench", help="name of the lab that is raised")
    parser.add_argument("--control-planes", type=int, default=3)
    parser.add_argument("--workers", type=int, default=3, help="2 at least: pods must move")
    parser.add_argument("--ways", default=",".join(WAYS), help="of: %(default)s")
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--seed", type=int, default=random.randrange(10_000))
    parser.add_argument(
        "--seconds", type=float, default=690.0, help="that an upgrade takes, to spread the kills"
    )
    parser.add_argument("--rolls", type=int, default=1)
    parser.add_argument("--settle", type=float, default=20.0, help="seconds after the lab is up")
    parser.add_argument("--results", type=Path, default=Path("kubeadm-results.jsonl"))
    parser.add_argument("--table", type=Path, help="print the tables of these results, and end")
    given = parser.parse_args()
    if given.table is None:
        if os.geteuid() != 0:
            parser.error("a lab needs root")
        for _ in range(given.rollout_seconds):
            for way in given.paths.split(","):
                with given.results.open("a") as file:
                    file.write(json.dumps(roll(given, way)) + "\n")
    lines = (given.table or given.results).read_text().splitlines()
    print(tables([json.loads(line) for line in lines]))


if __name__ == "__main__":
    main()
