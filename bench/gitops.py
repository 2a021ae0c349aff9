"""Compare upgrades by pull request with plain `terraform apply`, and test killed CI runners.

    python bench/gitops.py                     # about 15 min; needs root
    python bench/gitops.py --kills 10 --seed 7

The labs have three etcd members and two API servers, managed by the real Terraform core. Each
method upgrades etcd by one minor version while the prober sends 50 etcd writes and 20 API requests
per second.

`pawl` merges the change and runs `pawl gitops apply`.

`terraform` makes the same change in a module without `ignore_changes` and runs `terraform apply`.

`run_with_kills` upgrades to the next minor version after `pawl`. The job repeatedly receives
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
from roll import PAWL, call, figures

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
LIVES = 0.25
"""The maximum lifetime of a killed job, as a fraction of the time to replace one member.

Ten killed jobs therefore cannot complete the whole upgrade.
"""
ROWS = {
    "etcd members down at once": "1",
    "acked etcd writes lost": "0",
    "etcd writes failed by their deadline": "0",
    "api requests failed": "0",
    "etcd away, longest (s)": "< 1",
    "seconds": "-",
    "seconds a member": "-",
    "machines made": "3",
    "made twice": "0",
}
"""The target value of each metric."""
MAKES = """#!/bin/sh
case "$*" in
"lab machine replace"*) {pawl} "$@" && echo "$4" >>{made} ;;
*) exec {pawl} "$@" ;;
esac
"""


class Bench:
    """One lab with its environment `dev`."""

    def __init__(self, lab: str, place: Path) -> None:
        self.lab, self.forge, self.made = lab, Forge(place), place / "made"
        own = self.forge.at / "bin" / "pawl"
        own.rename(own.with_name("pawl-itself"))
        own.write_text(MAKES.format(pawl=f"{own}-itself", made=self.made))
        own.chmod(0o755)
        size = ("--control-planes", "2", "--workers", "0", "--etcd", RELEASES[0])
        call(*LAB_COMMAND, "up", "--name", lab, *size, quiet=True)
        self.config = Path(call(*LAB_COMMAND, "config", "--name", lab).strip())
        self.forge.declare("dev", self.config, RELEASES[0])
        self.applied()  # Terraform adopts the existing machines

    def applied(self) -> None:
        job = self.forge.job("apply", "envs/dev", "--no-probe")
        said, _ = job.communicate()
        if job.returncode:
            raise RuntimeError(said)

    def measured(self, name: str, way: Callable[[], None]) -> dict[str, Any]:
        """Run an upgrade method with the prober active, then print and return its metrics."""
        self.made.write_text("")
        before = self.machines()
        config = load_config(self.config)
        handle = process.start(config, process.directory(Path(config.state)))
        try:
            time.sleep(10)
            began = time.time()
            way()
            ended = time.time()
            time.sleep(5)
        finally:
            process.stop(handle)
        records = evidence.parse(handle.path.read_bytes().splitlines())
        found = measure(records, began, ended)
        if found is None or found.etcd is None:
            raise RuntimeError(f"{handle.path} holds nothing of the roll")
        ended_well = Counter(self.made.read_text().split())
        metrics = {
            **figures(found),
            "etcd away, longest (s)": round((found.etcd.worst_gap_ms or 0.0) / 1000, 1),
            "seconds a member": round((ended - began) / MEMBERS, 1),
            "machines made": len(self.machines() - before),
            "made twice": sum(n > 1 for n in ended_well.values()),
        }
        print(f"\n| {name} | wanted | measured |\n| --- | --- | --- |")
        for row, wanted in ROWS.items():
            value = "not measured" if metrics[row] is None else metrics[row]
            print(f"| {row} | {wanted} | {value} |", flush=True)
        return metrics

    def machines(self) -> set[str]:
        """Return the identities of the current machines. A replaced machine has a new identity."""
        told = call(*LAB_COMMAND, "status", "--name", self.lab, "-o", "json")
        return {machine["identity"] for machine in json.loads(told)}

    def terraform(self) -> None:
        """Upgrade as a plain Terraform module would, by replacing all machines at once."""
        self.forge.write("dev", RELEASES[1])
        folder = self.forge.work / "envs" / "dev"
        main = folder / "main.tf"
        main.write_text(re.sub(r"\n  lifecycle { ignore_changes = .*", "", main.read_text()))
        main.write_text(
            main.read_text().replace("  input = {", "  triggers_replace = var.etcd\n  input = {", 1)
        )
        for words in (("init",), ("apply", "-auto-approve")):
            subprocess.run(
                ["terraform", f"-chdir={folder}", *words, "-input=false", "-no-color"],
                env=self.forge.environment, check=True, stdout=sys.stderr,
            )  # fmt: skip
        status = (*PAWL, "status", "--config", str(self.config))
        end = time.monotonic() + 300
        while subprocess.run(status, stdout=sys.stderr).returncode > 1 and time.monotonic() < end:
            time.sleep(1)  # a new machine exists before its etcd member is up

    def pawl(self) -> None:
        self.forge.merge("dev", RELEASES[1])
        self.applied()

    def killed(self, kills: int, chosen: random.Random, member: float) -> None:
        """Kill `kills` jobs and let the next job finish. `member` is the seconds per etcd
        member."""
        self.forge.merge("dev", RELEASES[2])
        job = partial(self.forge.job, "apply", "envs/dev", "--no-probe")
        run_with_kills(job, self.events, chosen, kills, LIVES * member, self.started)
        print(f"\ndone twice: {repeated_work(self.events()) or 'nothing'}\n")

    def events(self) -> Sequence[AnyEvent]:
        """Return the events of the run to the last release, or none if that run has not started."""
        with closing(SqliteJournal(self.forge.at / "state/dev/journal.db")) as journal:
            run = journal.runs()[0]
            there = journal.plan(read_run_state(journal, run).plan).target.etcd == RELEASES[2]
            return journal.events(run) if there else ()

    def started(self, pid: int) -> list[int]:
        """Return all descendants of a process, excluding the lab's machines."""
        below: dict[int, list[int]] = {}
        for stat in Path("/proc").glob("[0-9]*/stat"):
            try:
                fields = stat.read_text().rpartition(")")[2].split()
            except OSError:
                continue
            below.setdefault(int(fields[1]), []).append(int(stat.parent.name))
        found, machines = [pid], cgroups.pids(self.lab)
        for one in found:
            found += [p for p in below.get(one, ()) if p not in machines]
        return found[1:]


@contextmanager
def raised(lab: str) -> Iterator[Bench]:
    """Create a lab and destroy it afterward. The journal and state are kept after a failure."""
    place = Path(tempfile.mkdtemp(prefix="pawl-bench-"))
    try:
        yield Bench(lab, place)
    finally:
        call(*LAB_COMMAND, "down", "--name", lab, quiet=True)
    shutil.rmtree(place)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--lab", default="bench", help="name of the lab that is raised")
    parser.add_argument("--ways", default="pawl,killed,terraform", help="of: %(default)s")
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--seed", type=int, default=random.randrange(10_000))
    given = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("a lab needs root")
    ways = given.paths.split(",")
    print(f"seed {given.seed}", flush=True)
    if {"pawl", "killed"} & set(ways):
        with raised(given.lab) as bench:
            member = bench.measured("pawl", bench.pawl)["seconds a member"]
            if "killed" in ways:
                chosen = random.Random(given.seed)
                bench.measured("killed", partial(bench.killed, given.kills, chosen, member))
    if "terraform" in ways:
        with raised(given.lab) as bench:
            bench.measured("terraform", bench.terraform)


if __name__ == "__main__":
    main()
