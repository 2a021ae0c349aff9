"""Measure the CPU time that one upgrade costs on the workstation and on the hosts.

    python bench/footprint.py                # this checkout; about 15 minutes
    python bench/footprint.py bf2d09d0 .     # a Git revision, then this checkout
    python bench/footprint.py --table        # print the results file again

Requires root. Each revision creates a kubeadm lab of 3 control plane nodes and 2 workers, and
upgrades it from Kubernetes 1.33.4 and etcd 3.5 to 1.34.3 and 3.6 at its default probe rates.

The figures cover `pawl run`. The prober's figure includes pawl's other child processes. The host
commands are the processes in the cgroups of sshd, which excludes work that they request from
daemons, such as image pulls.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from _commands import create_approved_plan, run_visibly
from rolling_upgrade import PAWL, call

from lab.labs import LAB_COMMAND
from lab.machines import cgroups
from lab.store import LabDir, default_root
from lab.versions import ETCD, intermediate_releases

CHECKOUT = Path(__file__).resolve().parent.parent
LAB_OPTIONS = ("--layout=kubeadm", "--kubernetes=1.33.4", "--to=1.34.3", "--workers=2")
TARGET = ("--to=1.34.3", f"--etcd={ETCD['3.6']}", *intermediate_releases("3.5", "3.6"))


def sshd_cpu_seconds(lab: str) -> float:
    """Return the CPU time that sshd and its descendants have used on all machines of a lab."""
    unified = next(h for h in cgroups.hierarchies() if (h / "cgroup.controllers").exists())
    files = list((unified / "pawl" / lab).glob("**/ssh.service/cpu.stat"))
    if not files:
        raise RuntimeError(f"lab {lab} has no ssh.service cgroup in {unified}")
    return sum(int(file.read_text().split()[1]) for file in files) / 1e6  # usage_usec


def measure_run(argv: list[str], lab: str) -> dict[str, float]:
    """Run `pawl run`, and return its CPU times, its duration and the host's load."""
    hosts_before, began, loads = sshd_cpu_seconds(lab), time.monotonic(), [os.getloadavg()[0]]
    with subprocess.Popen(argv, stdout=sys.stderr) as process:
        with suppress(OSError):  # approximates a dedicated workstation, as the demo does
            os.setpriority(os.PRIO_PROCESS, process.pid, -10)
        # WNOWAIT keeps the exited process in /proc, where fields 14 to 17 are its final CPU times.
        while not os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT | os.WNOHANG):
            time.sleep(1)
            loads.append(os.getloadavg()[0])
        fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    seconds = [int(ticks) / os.sysconf("SC_CLK_TCK") for ticks in fields[11:15]]
    hosts = sshd_cpu_seconds(lab) - hosts_before
    return {
        "exit code": process.returncode,
        "CPU: pawl (s)": sum(seconds[:2]),
        "CPU: prober (s)": sum(seconds[2:]),
        "CPU: host commands (s)": hosts,
        "CPU: total (s)": sum(seconds) + hosts,
        "duration (s)": time.monotonic() - began,
        "host load, mean": sum(loads) / len(loads),
    }


def measure_upgrade(lab: str, keep: Path | None) -> dict[str, float]:
    """Upgrade a new lab and return the metrics. Copies pawl's state directory to `keep`."""
    try:
        run_visibly(*LAB_COMMAND, "up", "--name", lab, *LAB_OPTIONS)
        config = Path(call(*LAB_COMMAND, "config", "--name", lab).strip())
        metrics = measure_run(create_approved_plan(config, TARGET), lab)
        print(metrics, file=sys.stderr)
        state = config.parent / "state"
        # The exit code reflects the report's verdict, so it is not checked.
        subprocess.run([*PAWL, "report", f"--config={config}", f"--out={state}"], stdout=sys.stderr)
        if keep:
            shutil.copytree(state, keep, dirs_exist_ok=True)
        probes = json.loads((state / "report.json").read_text())["measured"]["probes"]
        logs = "".join(log.read_text() for log in (state / "logs").iterdir())
        metrics["SSH operations"] = logs.count(" pawl.ssh ")
        for probe in probes:
            metrics[f"{probe['name']}: requests"] = probe["requests"]
            metrics[f"{probe['name']}: failed"] = probe["failed"]
        return metrics
    finally:
        subprocess.run(
            [*PAWL, "verify", "probe", "stop", f"--config={LabDir(default_root(), lab).config}"]
        )
        call(*LAB_COMMAND, "down", "--name", lab, quiet=True)


def select_revision(revision: str, scratch: str) -> None:
    """Make child processes import pawl and the lab from a checkout directory or a Git revision."""
    source = Path(revision).resolve()
    if not source.is_dir():
        source = Path(scratch)
        call("git", "clone", "--quiet", "--no-checkout", str(CHECKOUT), scratch)
        commit = call("git", "-C", str(CHECKOUT), "rev-parse", revision).strip()
        call("git", "-C", scratch, "checkout", "--quiet", commit)
    os.environ.update(PYTHONPATH=f"{source}/src:{source}", PYTHONSAFEPATH="1")


def table(results: list[dict[str, Any]]) -> str:
    """Return a Markdown table with one column for each result."""
    rows = [["", *(r["revision"] for r in results)], ["---"] * (len(results) + 1)]
    for name in dict.fromkeys(name for r in results for name in r["metrics"]):
        values = (r["metrics"].get(name) for r in results)
        rows.append([name, *("-" if v is None else f"{round(v, 1):,}" for v in values)])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("revisions", nargs="*", default=["."], help="Git revisions or checkouts")
    parser.add_argument("--lab", default="footprint", help="name of the lab to create")
    parser.add_argument("--keep", type=Path, help="directory for the logs, journal and report")
    parser.add_argument("--results", type=Path, default=Path("footprint-results.jsonl"))
    parser.add_argument("--table", action="store_true", help="only print the results file")
    args = parser.parse_args()
    for revision in () if args.table else args.revisions:
        with tempfile.TemporaryDirectory() as scratch:
            select_revision(revision, scratch)
            metrics = measure_upgrade(args.lab, args.keep and args.keep / Path(revision).name)
        with args.results.open("a") as file:
            file.write(json.dumps({"revision": revision, "metrics": metrics}) + "\n")
    print(table([json.loads(line) for line in args.results.read_text().splitlines()]))


if __name__ == "__main__":
    main()
