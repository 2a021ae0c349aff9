"""Compare upgrades by pull request with plain `terraform apply`, and test killed CI runners.

    python bench/gitops.py                     # about 15 min; needs root
    python bench/gitops.py --kills 10 --seed 7

The labs have three etcd members and two API servers, managed by the real Terraform core. Each
method upgrades etcd by one minor version while the prober sends 50 etcd writes and 20 API requests
per second.

`pawl` merges the change and runs `pawl gitops apply`.

`terraform` makes the same change in a module without `ignore_changes` and runs `terraform apply`.

`killed` upgrades to the next minor version after `pawl`. The job repeatedly receives
SIGKILL after a random delay, every second time with its child processes, and resumes in a new
checkout.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from _forge import Forge
from _kills import repeated_work, run_with_kills
from rolling_upgrade import PAWL, call, metrics_of

from lab.labs import LAB_COMMAND
from lab.machines import cgroups
from pawl.core.adapters.config import load_config
from pawl.core.adapters.store import SqliteJournal
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.events import AnyEvent
from pawl.core.report import evidence
from pawl.core.report.measured import measure
from pawl.core.verify.prober import process

RELEASES = ("3.5.33", "3.6.14", "3.7.0")
MEMBERS = 3
MAX_JOB_LIFETIME = 0.25
"""The maximum lifetime of a killed job, as a fraction of the time to replace one member.

Ten killed jobs therefore cannot complete the whole upgrade.
"""
TARGETS = {
    "max etcd members down": "1",
    "acked etcd writes lost": "0",
    "etcd writes failed": "0",
    "api requests failed": "0",
    "longest etcd write gap (s)": "< 1",
    "seconds": "-",
    "seconds per member": "-",
    "machines created": "3",
    "machines created twice": "0",
}
"""The target value of each metric."""
WRAPPER_SCRIPT = """#!/bin/sh
case "$*" in
"machine replace"*) {lab} "$@" && echo "$3" >>{created_log} ;;
*) exec {lab} "$@" ;;
esac
"""
"""Replaces `pawl-lab`, and logs the name of each machine that it creates successfully."""


class Bench:
    """A lab cluster that is managed as the Git environment `dev`."""

    def __init__(self, lab: str, directory: Path) -> None:
        self.lab, self.forge, self.created_log = lab, Forge(directory), directory / "created"
        wrapper = self.forge.at / "bin" / "pawl-lab"
        wrapper.rename(wrapper.with_name("pawl-lab-real"))
        wrapper.write_text(
            WRAPPER_SCRIPT.format(lab=f"{wrapper}-real", created_log=self.created_log)
        )
        wrapper.chmod(0o755)
        size = ("--control-planes", "2", "--workers", "0", "--etcd", RELEASES[0])
        call(*LAB_COMMAND, "up", "--name", lab, *size, quiet=True)
        self.config = Path(call(*LAB_COMMAND, "config", "--name", lab).strip())
        self.forge.declare("dev", self.config, RELEASES[0])
        self.apply()  # Terraform adopts the existing machines

    def apply(self) -> None:
        job = self.forge.job("apply", "envs/dev", "--no-probe")
        output, _ = job.communicate()
        if job.returncode:
            raise RuntimeError(output)

    def measure_method(self, name: str, method: Callable[[], None]) -> dict[str, Any]:
        """Run an upgrade method with the prober active, then print and return its metrics."""
        self.created_log.write_text("")
        before = self.machines()
        config = load_config(self.config)
        handle = process.start(config, process.directory(Path(config.state)))
        try:
            time.sleep(10)
            started_at = time.time()
            method()
            ended_at = time.time()
            time.sleep(5)
        finally:
            process.stop(handle)
        records = evidence.parse(handle.path.read_bytes().splitlines())
        results = measure(records, started_at, ended_at)
        if results is None or results.etcd is None:
            raise RuntimeError(f"{handle.path} contains no probe results for the upgrade")
        creation_counts = Counter(self.created_log.read_text().split())
        metrics = {
            **metrics_of(results),
            "longest etcd write gap (s)": round((results.etcd.worst_gap_ms or 0.0) / 1000, 1),
            "seconds per member": round((ended_at - started_at) / MEMBERS, 1),
            "machines created": len(self.machines() - before),
            "machines created twice": sum(n > 1 for n in creation_counts.values()),
        }
        print(f"\n| {name} | target | measured |\n| --- | --- | --- |")
        for row, target in TARGETS.items():
            value = "not measured" if metrics[row] is None else metrics[row]
            print(f"| {row} | {target} | {value} |", flush=True)
        return metrics

    def machines(self) -> set[str]:
        """Return the identities of the current machines. A replaced machine has a new identity."""
        output = call(*LAB_COMMAND, "status", "--name", self.lab, "-o", "json")
        return {machine["identity"] for machine in json.loads(output)}

    def terraform(self) -> None:
        """Upgrade as a plain Terraform module would, by replacing all machines at once."""
        self.forge.write("dev", RELEASES[1])
        folder = self.forge.work / "envs" / "dev"
        main = folder / "main.tf"
        main.write_text(re.sub(r"\n  lifecycle { ignore_changes = .*", "", main.read_text()))
        main.write_text(
            main.read_text().replace("  input = {", "  triggers_replace = var.etcd\n  input = {", 1)
        )
        for args in (("init",), ("apply", "-auto-approve")):
            subprocess.run(
                ["terraform", f"-chdir={folder}", *args, "-input=false", "-no-color"],
                env=self.forge.environment, check=True, stdout=sys.stderr,
            )  # fmt: skip
        status = (*PAWL, "status", "--config", str(self.config))
        end = time.monotonic() + 300
        while subprocess.run(status, stdout=sys.stderr).returncode > 1 and time.monotonic() < end:
            time.sleep(1)  # a new machine exists before its etcd member is up

    def pawl(self) -> None:
        self.forge.merge("dev", RELEASES[1])
        self.apply()

    def killed(self, kills: int, rng: random.Random, member_seconds: float) -> None:
        """Kill `kills` jobs, and let the next one finish.

        `member_seconds` is the time to upgrade one etcd member.
        """
        self.forge.merge("dev", RELEASES[2])
        job = partial(self.forge.job, "apply", "envs/dev", "--no-probe")
        run_with_kills(
            job, self.events, rng, kills, MAX_JOB_LIFETIME * member_seconds, self.descendants
        )
        print(f"\nrepeated steps and effects: {repeated_work(self.events()) or 'none'}\n")

    def events(self) -> Sequence[AnyEvent]:
        """Return the events of the run to the last release, or none if that run has not started."""
        with closing(SqliteJournal(self.forge.at / "state/dev/journal.db")) as journal:
            run = journal.runs()[0]
            is_last_upgrade = (
                journal.plan(read_run_state(journal, run).plan).target.etcd == RELEASES[2]
            )
            return journal.events(run) if is_last_upgrade else ()

    def descendants(self, pid: int) -> list[int]:
        """Return all descendants of a process, excluding the lab's machines."""
        children: dict[int, list[int]] = {}
        for stat in Path("/proc").glob("[0-9]*/stat"):
            try:
                fields = stat.read_text().rpartition(")")[2].split()
            except OSError:
                continue
            children.setdefault(int(fields[1]), []).append(int(stat.parent.name))
        pids, machines = [pid], cgroups.pids(self.lab)
        for parent in pids:
            pids += [p for p in children.get(parent, ()) if p not in machines]
        return pids[1:]


@contextmanager
def temporary_lab(lab: str) -> Iterator[Bench]:
    """Create a lab and destroy it afterward. The journal and state are kept after a failure."""
    directory = Path(tempfile.mkdtemp(prefix="pawl-bench-"))
    try:
        yield Bench(lab, directory)
    finally:
        call(*LAB_COMMAND, "down", "--name", lab, quiet=True)
    shutil.rmtree(directory)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--lab", default="bench", help="name of the lab to create")
    parser.add_argument("--methods", default="pawl,killed,terraform", help="default: %(default)s")
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--seed", type=int, default=random.randrange(10_000))
    args = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("creating a lab requires root")
    methods = args.methods.split(",")
    print(f"seed {args.seed}", flush=True)
    if {"pawl", "killed"} & set(methods):
        with temporary_lab(args.lab) as bench:
            member_seconds = bench.measure_method("pawl", bench.pawl)["seconds per member"]
            if "killed" in methods:
                rng = random.Random(args.seed)
                bench.measure_method(
                    "killed", partial(bench.killed, args.kills, rng, member_seconds)
                )
    if "terraform" in methods:
        with temporary_lab(args.lab) as bench:
            bench.measure_method("terraform", bench.terraform)


if __name__ == "__main__":
    main()
