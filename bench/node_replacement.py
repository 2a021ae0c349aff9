"""Compare the pod and user impact of replacing all nodes with pawl and with manual methods.

    python bench/node_replacement.py                        # about 12 min; needs root
    python bench/node_replacement.py --runs 3
    python bench/node_replacement.py --methods pawl
    python bench/node_replacement.py --table results.jsonl  # print earlier results

Each upgrade uses a new lab with one API server, one etcd member and two old workers, and is
observed externally (_measurement.py).

`pawl` plans (`--only nodes`, with the workers as a machine group), approves and runs the upgrade.

`drain` handles one node at a time: add a machine, run `kubectl drain`, and remove the old node.

`restart` adds all new machines, cordons the old nodes, runs `kubectl rollout restart` on all
workloads at once, and removes the old machines.

The workloads are `web` (3 replicas, with a WebSocket), `backend` (2 replicas, using Redis), Redis
(one StatefulSet pod, which cannot surge) and `solo` (one replica, with a PDB that blocks all
evictions). The manual methods must delete that PDB first, or they would never finish.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx2
from _measurement import NAMESPACE, Api, Measurement, fixtures

from lab.artifacts import FETCH
from lab.cluster import Lab
from lab.groups import use_groups
from lab.labs import open_lab
from lab.probe import NotReady, wait
from lab.roles.load_balancer import NODE_PORTS
from lab.spec import LabSpec
from lab.versions import resolve
from pawl.core.model.settings.pace import Pace

PAWL = (sys.executable, "-m", "pawl")
OLD, NEW, ETCD = resolve("kubernetes", "1.36"), resolve("kubernetes", "1.37"), "3.6"
SURGING = ("solo",)
"""The apps that pawl moves by a rolling restart. It evicts the pods of the others."""
COOLDOWN_SECONDS = 8.0
"""Seconds to keep measuring after the last old machine is removed."""
TARGETS: dict[str, str] = {
    "starts per moved pod": "1.00",
    "lost pod-seconds, single replica": "0",
    "failed requests, web": "0",
    "failed requests, backend": "0",
    "failed requests, single replica": "0",
    "failed WebSocket messages": "0",
    "PDB violations": "0",
    "pods moved to an old node": "0",
    "peak concurrent starts / limit": "≤ 1",
    "peak new Redis connections per second": "well under half",
    "seconds": "-",
    "requests and messages sent": "-",
    "lost pod-seconds, Redis": "-",
}
"""The target value of each metric, in table order."""
Method = Callable[["NodeReplacement"], None]


def call(*argv: str, quiet: bool = False) -> str:
    return subprocess.run(
        argv,
        check=True,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL if quiet else None,
    ).stdout


class NodeReplacement:
    """A context manager that creates a lab for one measured upgrade and then destroys it."""

    def __init__(self, lab: Lab, workers: int = 2) -> None:
        self.lab = lab
        self.old = [f"worker-{i + 1}" for i in range(workers)]
        self.events: list[dict[str, Any]] = []
        """The events that `pawl run` printed. Empty for the manual methods."""
        self.max_starts = 0
        """pawl's limit on concurrent pod starts, or 0 for the manual methods."""

    def __enter__(self) -> NodeReplacement:
        up(self.lab, self.old)
        self.api = Api(self.lab)
        self.api.apply(fixtures())
        self.api.wait_for_rollouts()
        self.api.wait_for_node_ports()
        self.warm_up_backends()
        return self

    def __exit__(self, *error: object) -> None:
        self.lab.down()

    def warm_up_backends(self) -> None:
        """Send requests so that each backend has a Redis connection, as in steady state."""
        address = f"{self.lab.spec.network.load_balancer}:{NODE_PORTS['backend']}"

        def try_requests() -> bool:
            try:
                for _ in range(6):
                    url = f"http://{address}/"
                    httpx2.get(url, timeout=10, trust_env=False).raise_for_status()
            except httpx2.HTTPError as error:
                raise NotReady(str(error)) from error
            return True

        wait("the backend to respond", try_requests)

    @property
    def config(self) -> str:
        return str(self.lab.dir.config)

    def measure(self, method: Method) -> Measurement:
        measurement = Measurement(self.lab, self.api, self.old, SURGING)
        measurement.start()
        try:
            time.sleep(3)
            self.started_at = time.time()
            method(self)
            self.ended_at = time.time()
            time.sleep(COOLDOWN_SECONDS)
        finally:
            measurement.stop()
        return measurement

    # -- upgrade methods

    def pawl(self) -> None:
        plan = self.lab.dir.path / "move-plan.json"
        config = ("--config", self.config)
        self.max_starts = json.loads(
            subprocess.run(
                [*PAWL, "check", "workloads", "--surge", "all", "-o", "json", *config],
                text=True,
                stdout=subprocess.PIPE,
            ).stdout
        )["max_concurrent_starts"]
        use_groups(self.lab, self.lab.dir.config, "worker")
        command = (*PAWL, "plan", "--to", NEW, "--only", "nodes", *config, "--out", str(plan))
        # A new lab may not be healthy yet on the first attempt.
        wait("a plan", lambda: subprocess.run(command, stdout=subprocess.PIPE).returncode == 0)
        digest = json.loads(plan.read_text())["digest"]
        call(*PAWL, "approve", digest, "plan", *config)
        self.started_at = time.time()
        out = subprocess.run(
            [*PAWL, "run", digest, "--no-probe", "-o", "json", *config],
            text=True,
            stdout=subprocess.PIPE,
        )
        self.events = [json.loads(line) for line in out.stdout.splitlines()]
        if out.returncode:
            raise RuntimeError(f"pawl run exited with {out.returncode}: {self.events[-3:]}")

    def drain(self) -> None:
        self._delete_solo_pdb()
        for name in self.old:
            self._add_replacement(name)
            flags = ("--ignore-daemonsets", "--delete-emptydir-data", "--timeout=300s")
            self.kubectl("drain", name, *flags)
            self._remove_node(name)

    def restart(self) -> None:
        self._delete_solo_pdb()
        for name in self.old:
            self._add_replacement(name)
        self.kubectl("cordon", *self.old)
        everything = ("deployment,statefulset", "-n", NAMESPACE)
        self.kubectl("rollout", "restart", *everything)
        for kind in ("deployment", "statefulset"):
            self.kubectl("rollout", "status", kind, "-n", NAMESPACE, "--timeout=300s")
        for name in self.old:
            self._remove_node(name)

    def _delete_solo_pdb(self) -> None:
        """Delete the `solo` PDB, which would otherwise block every drain."""
        self.kubectl("delete", "pdb", "solo", "-n", NAMESPACE)

    def kubectl(self, *argv: str) -> str:
        binary = self.lab.dir.path / "bin" / "kubectl"
        if not binary.exists():
            into = ("--into", str(binary.parent))
            call(*PAWL, *FETCH, "kubectl", NEW, *into, quiet=True)
        return call(str(binary), f"--kubeconfig={self.lab.dir.kubeconfig}", *argv)

    def _add_replacement(self, name: str) -> None:
        self.lab.add(f"{name}-new", "worker", versions={"kubernetes": NEW})
        self.kubectl("wait", "--for=create", f"node/{name}-new", "--timeout=60s")
        self.kubectl("wait", "--for=condition=Ready", f"node/{name}-new", "--timeout=60s")

    def _remove_node(self, name: str) -> None:
        self.kubectl("delete", "node", name)
        self.lab.remove(name)


def up(lab: Lab, old: list[str]) -> None:
    """Create a lab with an API server at the new minor version and workers at the old version."""
    versions = {"kubernetes": NEW, "etcd": resolve("etcd", ETCD)}
    lab.up(
        LabSpec(
            name=lab.name, index=0, versions=versions, control_planes=1, etcd_members=1, workers=0
        )
    )
    for name in old:
        lab.add(name, "worker", versions={"kubernetes": OLD})
    lab.up()  # deploys the workloads now that there are workers


# -- metrics -----------------------------------------------------------------------------------


def metrics_of(replacement: NodeReplacement, m: Measurement) -> dict[str, Any]:
    pods, probes = m.availability, m.probes
    max_starts = replacement.max_starts or Pace().starts(pods.pods_to_move)
    actual = replacement.ended_at - replacement.started_at - _soak_seconds(replacement.events)
    return {
        "starts per moved pod": round(pods.amplification, 2),
        "lost pod-seconds, single replica": round(pods.lost_pod_seconds, 1),
        "failed requests, web": probes["web"].failed,
        "failed requests, backend": probes["backend"].failed,
        "failed requests, single replica": probes["solo"].failed,
        "failed WebSocket messages": probes["websocket"].failed,
        "PDB violations": len(pods.pdb_violations),
        "pods moved to an old node": len(pods.moved_to_old_nodes),
        "peak concurrent starts / limit": round(pods.peak_starts / max_starts, 2),
        "peak new Redis connections per second": m.redis.peak,
        "seconds": round(actual, 1),
        "requests and messages sent": sum(probe.sent for probe in probes.values()),
        "lost pod-seconds, Redis": round(pods.missing["redis"], 1),
    }


def details(m: Measurement) -> dict[str, Any]:
    """Return the detailed measurements behind the summary metrics."""
    return {
        "pods to move": m.availability.pods_to_move,
        "starts": m.availability.starts,
        "peak concurrent starts": m.availability.peak_starts,
        "PDB violations": m.availability.pdb_violations,
        "moved to old nodes": m.availability.moved_to_old_nodes,
        "lost pod-seconds": {k: round(v, 1) for k, v in m.availability.missing.items()},
        "startup seconds": {
            k: [round(s, 1) for s in v] for k, v in m.availability.startup_seconds.items()
        },
        "shutdown seconds": {
            k: [round(s, 1) for s in v] for k, v in m.availability.shutdown_seconds.items()
        },
        "errors": {k: dict(v.errors) for k, v in m.probes.items() if v.errors},
        "redis samples": len(m.redis.samples),
        "watch restarts": m.watch_restarts,
        "host stall seconds": round(sum(b - a for a, b in m.stalls), 1),
    }


def _soak_seconds(events: list[dict[str, Any]]) -> float:
    """Return the total seconds spent in soak steps."""
    started_at: dict[str, float] = {}
    total = 0.0
    for e in events:
        if e["event"] == "step-started" and e["step"].endswith("/soak"):
            started_at[e["step"]] = e["at"]
        elif e["event"] == "step-done" and e["step"] in started_at:
            total += e["at"] - started_at.pop(e["step"])
    return total


# -- the table ---------------------------------------------------------------------------------

METHODS: dict[str, Method] = {
    "pawl": NodeReplacement.pawl,
    "drain": NodeReplacement.drain,
    "restart": NodeReplacement.restart,
}


def table(results: list[dict[str, Any]]) -> str:
    by_method = {w: [r["metrics"] for r in results if r["method"] == w] for w in METHODS}
    headings = [f"{w}, {len(rs)}" for w, rs in by_method.items()]
    lines = [f"| median / worst | target | {' | '.join(headings)} |", "|---|---|---|---|---|"]
    for name, target in TARGETS.items():
        cells = [_format_cell([f[name] for f in rs]) for rs in by_method.values()]
        lines.append(f"| {name} | {target} | {' | '.join(cells)} |")
    return "\n".join(lines)


def _format_cell(values: list[float]) -> str:
    if not values:
        return "not measured"
    worst = max(values)
    middle = statistics.median(values)
    return f"{middle:g}" if middle == worst else f"{middle:g} / {worst:g}"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--lab", default="move", help="name of the lab to create")
    parser.add_argument("--methods", default=",".join(METHODS))
    parser.add_argument("--runs", type=int, default=1)
    parser.add_argument("--results", type=Path, default=Path("node-replacement-results.jsonl"))
    parser.add_argument("--table", type=Path, help="only print the table of this results file")
    args = parser.parse_args()
    if args.table:
        print(table([json.loads(line) for line in args.table.read_text().splitlines()]))
        return
    if os.geteuid() != 0:
        sys.exit("creating a lab requires root")
    results = []
    with args.results.open("a") as out:
        for number in range(args.runs):
            for method in args.methods.split(","):
                print(f"run {number + 1} of {args.runs}: {method}", file=sys.stderr)
                with NodeReplacement(open_lab(args.lab)) as replacement:
                    measurement = replacement.measure(METHODS[method])
                    result = {
                        "method": method,
                        "metrics": metrics_of(replacement, measurement),
                        "details": details(measurement),
                    }
                results.append(result)
                out.write(json.dumps(result) + "\n")
                out.flush()
    print(table(results))


if __name__ == "__main__":
    main()
