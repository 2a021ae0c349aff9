"""Compare pawl's rolling upgrade of a lab under load with a manual upgrade.

    python bench/rolling_upgrade.py                        # about 60 min; needs root
    python bench/rolling_upgrade.py --runs 1 --methods pawl
    python bench/rolling_upgrade.py --table results.jsonl  # print earlier results

Each upgrade uses a new lab of 3 + 3 + 3 machines and is measured by the prober. Results are
appended to --results, so an interrupted benchmark can resume. The methods alternate so that host
load affects them equally.

`pawl` upgrades etcd and the control plane in place, and replaces the nodes.

`manual` copies the binaries, restarts each component with `systemctl restart` and a five-second
pause, and replaces each node using `kubectl drain`.

`idle` does nothing for the same duration, to measure background noise.

After pawl's last upgrade, _step_baseline.py measures the minimum step durations on the same lab and
load. Any additional time is pawl's overhead. Compare medians and ratios, not absolute times.
"""

import argparse
import json
import os
import shlex
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import _step_baseline

from lab.artifacts import FETCH
from lab.config import use_high_probe_rates
from lab.groups import use_groups
from lab.labs import LAB_COMMAND, open_lab
from lab.versions import intermediate_releases
from pawl.core.adapters.config import load_config
from pawl.core.model import probe_records
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.machines import HostConfig
from pawl.core.report.measured import ProbeResults, measure
from pawl.core.scheduling.predict import busy_seconds
from pawl.core.verify.prober import process

PAWL = (sys.executable, "-m", "pawl")
CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
SETTLE = 5.0
"""Seconds that the manual method waits after each restart, as typical runbooks do."""
IDLE_SECONDS = 240.0
"""Duration of the idle baseline in seconds, which is about as long as an upgrade."""
METHODS = ("pawl", "manual", "idle")
TARGETS: dict[str, str] = {
    "acked etcd writes lost": "0",
    "etcd writes failed": "0",
    "longest etcd write gap (ms)": "≤ 60 median, ≤ 150 worst",
    "leader changes": "1",
    "max etcd members down": "≤ 1",
    "member ids unchanged, HashKV equal": "yes",
    "api new: lost seconds": "0",
    "api reused: lost seconds": "0",
    "api new: slowest (ms)": "-",
    "api reused: slowest (ms)": "-",
    "api requests failed": "0",
    "watch events missed": "0",
    "service web: failed": "0",
    "service backend: failed": "-",
    "seconds": "-",
    "longest prober delay (ms)": "-",
}
"""The target value of each metric, in table order."""


def call(*argv: str, quiet: bool = False) -> str:
    out = subprocess.run(
        argv,
        check=True,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL if quiet else None,
    )
    return out.stdout


# -- manual method -----------------------------------------------------------------------------


class ManualUpgrade:
    """A manual upgrade using SSH and kubectl."""

    def __init__(self, lab: str, path: Path, etcd: str, kubernetes: str, cache: Path) -> None:
        self.lab, self.config = lab, load_config(path)
        self.versions = {"etcd": etcd} | dict.fromkeys((*CONTROL_PLANE, "kubectl"), kubernetes)
        self.kubernetes = kubernetes
        self.kubeconfig = self.config.api.kubeconfig
        self.cache = cache
        assert self.config.ssh is not None
        self.login = self.config.ssh

    def _options(self) -> list[str]:
        ssh = self.login
        return [
            *("-i", ssh.key, "-o", "BatchMode=yes", "-o", "LogLevel=ERROR"),
            *("-o", f"UserKnownHostsFile={ssh.known_hosts}", "-o", "StrictHostKeyChecking=yes"),
        ]

    def ssh(self, host: HostConfig, *argv: str) -> str:
        target = f"root@{host.address}"
        port = ("-p", str(self.login.port or 22))
        return call("ssh", *self._options(), *port, target, shlex.join(argv))

    def copy(self, host: HostConfig, component: str) -> None:
        version = self.versions[component]
        directory = f"{self.config.layout.root}/{component}/{version}"
        names = ("etcd", "etcdctl", "etcdutl") if component == "etcd" else (component,)
        self.ssh(host, "mkdir", "-p", directory)
        target = f"root@{host.address}:{directory}/"
        files = [str(self.cache / name) for name in names]
        call("scp", "-q", *self._options(), "-P", str(self.login.port or 22), *files, target)

    def restart(self, host: HostConfig, component: str) -> None:
        layout = self.config.layout
        link = f"{layout.root}/{component}/current"
        self.ssh(host, "ln", "-sfn", self.versions[component], link)
        self.ssh(host, "systemctl", "restart", layout.unit_of(component))
        time.sleep(SETTLE)

    def kubectl(self, *argv: str) -> None:
        call(str(self.cache / "kubectl"), f"--kubeconfig={self.kubeconfig}", *argv)

    def run(self) -> None:
        etcd, control = self.config.with_role("etcd"), self.config.with_role("control-plane")
        for host in etcd:
            self.copy(host, "etcd")
        for host in control:
            for component in CONTROL_PLANE:
                self.copy(host, component)
        for host in etcd:
            self.restart(host, "etcd")
        for component in CONTROL_PLANE:
            for host in control:
                self.restart(host, component)
        for host in self.config.with_role("worker"):
            self.replace(host)

    def replace(self, host: HostConfig) -> None:
        new = f"{host.name}-new"
        lab = ("--name", self.lab)
        image = ("--role", "worker", "--kubernetes", self.kubernetes)
        call(*LAB_COMMAND, "machine", "add", new, *image, *lab, quiet=True)
        while subprocess.run(
            [
                str(self.cache / "kubectl"),
                f"--kubeconfig={self.kubeconfig}",
                *("wait", "--for=condition=Ready", f"node/{new}", "--timeout=60s"),
            ],
            capture_output=True,
        ).returncode:
            time.sleep(1)
        flags = ("--ignore-daemonsets", "--delete-emptydir-data", "--timeout=300s")
        self.kubectl("drain", host.node_name, *flags)
        self.kubectl("delete", "node", host.node_name)
        call(*LAB_COMMAND, "machine", "remove", host.name, *lab, quiet=True)


# -- one benchmark run --------------------------------------------------------------------------


def upgrade_with_pawl(path: Path, etcd: str, kubernetes: str) -> None:
    config = ("--config", str(path))
    plan = path.parent / "plan.json"
    call(
        *(*PAWL, "plan", *config, "--to", kubernetes, "--etcd", etcd),
        *intermediate_releases("3.5", etcd),
        *("--out", str(plan)),
    )
    digest = json.loads(plan.read_text())["digest"]
    call(*PAWL, "approve", digest, "plan", "etcd-last-member", "control-plane-finalize", *config)
    call(*PAWL, "run", digest, "--no-probe", *config)


def read_report(path: Path) -> dict[str, Any]:
    """Return the run's report, which contains predicted, actual and per-step durations."""
    out = subprocess.run(
        [*PAWL, "report", "-o", "json", "--config", str(path)], text=True, stdout=subprocess.PIPE
    )
    return dict(json.loads(out.stdout))


def run_benchmark(
    args: argparse.Namespace, method: str, is_last: bool, cache: Path
) -> dict[str, Any]:
    """Upgrade a new lab and return its metrics. The lab is always destroyed afterward."""
    lab = args.lab
    call(
        *(*LAB_COMMAND, "up", "--name", lab),
        *("--kubernetes", args.from_kubernetes, "--etcd", args.from_etcd),
        quiet=True,
    )
    try:
        path = Path(call(*LAB_COMMAND, "config", "--name", lab).strip())
        use_high_probe_rates(path)
        config = load_config(path)
        handle = process.start(config, process.directory(Path(config.state)))
        try:
            time.sleep(10)
            started_at = time.time()
            if method == "idle":
                time.sleep(IDLE_SECONDS)
            elif method == "manual":
                ManualUpgrade(lab, path, args.etcd, args.kubernetes, cache).run()
            else:
                use_groups(open_lab(lab), path, "worker")
                upgrade_with_pawl(path, args.etcd, args.kubernetes)
            ended_at = time.time()
            time.sleep(5)
        finally:
            process.stop(handle)
        result: dict[str, Any] = {"method": method}
        start, end = started_at, ended_at
        if method == "pawl":
            report = read_report(path)
            start, end = report["start"], report["end"]
            result["phases"] = report["phases"]
            result["steps"] = report["steps"]
            result["settled"] = sum(e["settled"] for e in report["drained"])
        records = probe_records.parse(handle.path.read_bytes().splitlines())
        measured = measure(records, start, end)
        if measured is None:
            raise RuntimeError(f"{handle.path} contains no probe results for the upgrade")
        result["metrics"] = metrics_of(measured)
        if method == "pawl" and is_last:
            handle = process.start(config, process.directory(Path(config.state)))
            try:
                result["baseline"] = _step_baseline.measure(
                    config, args.kubernetes, ssh_of(config), lab
                )
            finally:
                process.stop(handle)
        return result
    finally:
        call(*LAB_COMMAND, "down", "--name", lab, quiet=True)


def ssh_of(config: Config) -> Callable[[HostConfig, str], list[str]]:
    """Return a function that builds the ssh arguments to run a command on a lab host as root."""

    def command(host: HostConfig, line: str) -> list[str]:
        ssh = config.ssh
        assert ssh is not None
        return [
            *("ssh", "-i", ssh.key, "-p", str(ssh.port or 22), "-o", "BatchMode=yes"),
            *("-o", f"UserKnownHostsFile={ssh.known_hosts}", "-o", "StrictHostKeyChecking=yes"),
            *("-o", "LogLevel=ERROR", f"root@{host.address}", line),
        ]

    return command


def metrics_of(m: ProbeResults) -> dict[str, Any]:
    e, probes = m.etcd, {probe.name: probe for probe in m.probes}
    metrics: dict[str, Any] = {
        "seconds": round(m.end - m.start, 1),
        "seconds not measured": round(sum(h.seconds for h in m.gaps), 1),
        "acked etcd writes": e.acked if e else None,
        "acked etcd writes lost": e.lost if e else None,
        "etcd writes failed": e.failed if e else None,
        "longest etcd write gap (ms)": e.worst_gap_ms if e else None,
        "leader changes": e.leader_changes if e else None,
        "max etcd members down": e.max_members_down if e else None,
        "member ids unchanged, HashKV equal": (e.ids_unchanged and e.hashes_equal) if e else None,
        "watch events missed": m.watch.missed if m.watch else None,
        "longest prober delay (ms)": m.control_worst_ms,
    }
    api = [probes[n] for n in ("api new", "api reused") if n in probes]
    metrics["api requests failed"] = sum(probe.failed for probe in api) if len(api) == 2 else None
    for probe in api:
        metrics[f"{probe.name}: requests"] = probe.requests
        metrics[f"{probe.name}: lost seconds"] = probe.lost_seconds if probe.requests else None
        metrics[f"{probe.name}: slowest (ms)"] = probe.worst_ms
        metrics[f"{probe.name}: slowest requests"] = [
            (round(s.at - m.start, 1), s.op, round(s.ms), s.control_ms) for s in probe.slowest[:5]
        ]
    for name, probe in probes.items():
        if name.startswith("service "):
            metrics[f"{name}: failed"] = probe.failed if probe.requests else None
            metrics[f"{name}: slowest (ms)"] = probe.worst_ms
    return metrics


# -- the table ---------------------------------------------------------------------------------


def format_cell(values: list[Any]) -> str:
    """Format values as "median / worst", or "not measured" if any value is missing."""
    if not values or any(v is None for v in values):
        return "not measured"
    if all(isinstance(v, bool) for v in values):
        return "yes" if all(values) else "no"
    middle, worst = statistics.median(values), max(values)
    return f"{middle:g}" if middle == worst else f"{middle:g} / {worst:g}"


def table(results: list[dict[str, Any]]) -> str:
    by_method = {w: [r for r in results if r["method"] == w] for w in METHODS}
    by_method = {w: rs for w, rs in by_method.items() if rs or w == "pawl"}
    headings = [f"{w}, {len(rs)} runs" for w, rs in by_method.items()]
    lines = [f"| median / worst | target | {' | '.join(headings)} |", "| --- | --- | --- | --- |"]
    for name, target in TARGETS.items():
        cells = [format_cell([r["metrics"].get(name) for r in rs]) for rs in by_method.values()]
        lines.append(f"| {name} | {target} | {' | '.join(cells)} |")
    return "\n".join(
        [*lines, "", *predictions(by_method["pawl"]), "", *overhead(by_method["pawl"])]
    )


def predictions(runs: list[dict[str, Any]]) -> list[str]:
    """Return a table of predicted and actual seconds per phase, excluding approval waits."""
    lines = ["| phase | predicted (s) | actual, median (s) | error |", "| --- | --- | --- | --- |"]
    if not runs:
        return []
    totals: list[tuple[float, float]] = []
    for i, phase in enumerate(runs[0]["phases"]):
        actual = statistics.median(r["phases"][i]["actual"] for r in runs)
        totals.append((phase["predicted"], actual))
        lines.append(_prediction_row(phase["name"], phase["predicted"], actual))
    lines.append(_prediction_row("run", sum(p for p, _ in totals), sum(a for _, a in totals)))
    return lines


def _prediction_row(name: str, predicted: float, actual: float) -> str:
    error = f"{100 * (actual - predicted) / predicted:+.0f} %" if predicted else "-"
    return f"| {name} | {predicted:.0f} | {actual:.0f} | {error} |"


def overhead(runs: list[dict[str, Any]]) -> list[str]:
    """Return a table of pawl's overhead over the baseline by step type, excluding soaks."""
    baseline = next((r["baseline"] for r in runs if "baseline" in r), None)
    if baseline is None:
        return []
    lines = ["| step type | count | baseline (s per step) | pawl, median (s per step) |"]
    lines.append("| --- | --- | --- | --- |")
    kinds: dict[str, list[float]] = {}
    for r in runs:
        for step in r["steps"]:
            if step["start"] is not None and step["kind"] not in ("soak", "point-of-no-return"):
                duration = step["end"] - step["start"] - step["waited"]
                kinds.setdefault(step["kind"], []).append(duration)
    baseline_total = 0.0
    for kind, duration in kinds.items():
        count = len(duration) / len(runs)
        baseline_total += baseline.get(kind, 0.0) * count
        cell = f"{baseline[kind]:.1f}" if kind in baseline else "not measured"
        lines.append(f"| {kind} | {count:g} | {cell} | {statistics.median(duration):.1f} |")
    busy = statistics.median(_active_seconds(r) for r in runs)
    lines.append(f"| total, excluding soaks | | {baseline_total:.0f} | {busy:.0f} |")
    lines += ["", f"pawl's overhead: {100 * (busy / baseline_total - 1):+.0f} %"]
    lines.append("Steps without a measured baseline count entirely as overhead.")
    return lines


def _active_seconds(r: dict[str, Any]) -> float:
    """Return the run's duration in seconds, excluding all soaks and approval waits."""
    spans = [((s["start"], s["end"]), s["kind"]) for s in r["steps"] if s["start"] is not None]
    work = (span for span, kind in spans if kind not in ("soak", "point-of-no-return"))
    idle = busy_seconds(span for span, _ in spans) - busy_seconds(work)  # staging overlaps soaks
    return float(r["metrics"]["seconds"] - idle - r["settled"])


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--lab", default="bench", help="name of the lab to create")
    parser.add_argument("--methods", default=",".join(METHODS), help="default: %(default)s")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--results", type=Path, default=Path("rolling-upgrade-results.jsonl"))
    parser.add_argument("--table", type=Path, help="only print the table of this results file")
    parser.add_argument("--from-kubernetes", default="1.36.0")
    parser.add_argument("--from-etcd", default="3.5.33")
    parser.add_argument("--kubernetes", default="1.37.0")
    parser.add_argument("--etcd", default="3.6.14")
    args = parser.parse_args()
    source = args.table or args.results
    results = [json.loads(x) for x in source.read_text().splitlines()] if source.exists() else []
    if args.table:
        print(table(results))
        return
    if os.geteuid() != 0:
        parser.error("creating a lab requires root")
    with tempfile.TemporaryDirectory() as directory:
        cache = Path(directory)
        for product, version in (("etcd", args.etcd), ("kubernetes", args.kubernetes)):
            into = ("--into", directory)
            call(*PAWL, *FETCH, product, version, *into, quiet=True)
        for number in range(args.runs):
            for method in args.methods.split(","):
                if sum(r["method"] == method for r in results) > number:
                    continue
                metrics = run_benchmark(args, method, number == args.runs - 1, cache)
                results.append(metrics)
                with args.results.open("a") as file:
                    file.write(json.dumps(metrics) + "\n")
                summary = {"run": number + 1, "method": method, **metrics["metrics"]}
                print(summary, file=sys.stderr, flush=True)
    print(table(results))


if __name__ == "__main__":
    main()
