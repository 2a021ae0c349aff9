"""Compare the pod and user impact of replacing all nodes with pawl and with manual methods.

    python bench/move.py                       # each method once; about 12 min, needs root
    python bench/move.py --rolls 3
    python bench/move.py --ways pawl
    python bench/move.py --table results.jsonl # print the table of earlier results

Each upgrade uses a new lab with one API server, one etcd member and two old workers, and is
observed externally (_movewatch.py).

`pawl` plans (`--only nodes --strategy nodes=replace`), approves and runs the upgrade.

`drain` handles one node at a time: add a machine, run `kubectl drain`, and remove the old node.

`restart` adds all new machines, cordons the old nodes, runs `kubectl rollout restart` on all
workloads at once, and removes the old machines.

The workloads are `web` (3 replicas, with a WebSocket), `backend` (2 replicas, using Redis), Redis
(one StatefulSet pod, which cannot surge) and `solo` (one replica, with a PDB that blocks all
evictions). The manual methods must delete that PDB first, or they would never finish.
"""

from __future__ import annotations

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
from _movewatch import NAMESPACE, Api, Measurement, fixtures

from lab.artifacts import FETCH
from lab.cluster import Lab
from lab.labs import open_lab
from lab.probe import NotReady, wait
from lab.roles.load_balancer import NODE_PORTS
from lab.spec import LabSpec
from lab.versions import resolve
from pawl.core.model.settings.pace import Pace

PAWL = (sys.executable, "-m", "pawl")
OLD, NEW, ETCD = resolve("kubernetes", "1.36"), resolve("kubernetes", "1.37"), "3.6"
SURGING = ("web", "backend", "solo")
AFTER = 8.0
"""Seconds to keep measuring after the last old machine is removed."""
FIGURES: dict[str, str] = {
    "pod starts / pods that had to move": "1.00",
    "missing pod-seconds of what can surge": "0",
    "http failed": "0",
    "redis-backed failed": "0",
    "single replica failed": "0",
    "websocket failed": "0",
    "budget breaches": "0",
    "moves onto an old node": "0",
    "peak starts in flight / cap": "≤ 1",
    "redis: peak new connections a second": "well under half",
    "seconds": "-",
    "requests and messages sent": "-",
    "missing pod-seconds of redis": "-",
}
"""Figure -> target, in the order of the table."""
Way = Callable[["Roll"], None]


def call(*argv: str, quiet: bool = False) -> str:
    return subprocess.run(
        argv,
        check=True,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL if quiet else None,
    ).stdout


class Roll:
    """A context manager that creates a lab for one measured upgrade and then destroys it."""

    def __init__(self, lab: Lab, workers: int = 2) -> None:
        self.lab = lab
        self.old = [f"worker-{i + 1}" for i in range(workers)]
        self.events: list[dict[str, Any]] = []
        """The events that `pawl run` printed. Empty for the manual methods."""
        self.cap = 0
        """pawl's limit on concurrent pod starts, or 0 for the manual methods."""

    def __enter__(self) -> Roll:
        up(self.lab, self.old)
        self.api = Api(self.lab)
        self.api.apply(fixtures())
        self.api.settled()
        self.api.wait_for_node_ports()
        self.redis_is_known()
        return self

    def __exit__(self, *error: object) -> None:
        self.lab.down()

    def redis_is_known(self) -> None:
        """Send requests so that each backend has a Redis connection, as in steady state."""
        address = f"{self.lab.spec.network.load_balancer}:{NODE_PORTS['backend']}"

        def asked() -> bool:
            try:
                for _ in range(6):
                    url = f"http://{address}/"
                    httpx2.get(url, timeout=10, trust_env=False).raise_for_status()
            except httpx2.HTTPError as error:
                raise NotReady(str(error)) from error
            return True

        wait("the backend to answer", asked)

    @property
    def config(self) -> str:
        return str(self.lab.dir.config)

    def measure(self, way: Way) -> Measurement:
        found = Measurement(self.lab, self.api, self.old, SURGING)
        found.start()
        try:
            time.sleep(3)
            self.began = time.time()
            way(self)
            self.ended = time.time()
            time.sleep(AFTER)
        finally:
            found.stop()
        return found

    # -- the ways

    def pawl(self) -> None:
        plan = self.lab.dir.path / "move-plan.json"
        config = ("--config", self.config)
        self.cap = json.loads(
            subprocess.run(
                [*PAWL, "workloads", "--surge", "all", "-o", "json", *config],
                text=True,
                stdout=subprocess.PIPE,
            ).stdout
        )["max_concurrent_starts"]
        only = ("--only", "nodes", "--strategy", "nodes=replace")
        words = (*PAWL, "plan", "--to", NEW, *only, *config, "--out", str(plan))
        # A new lab may not be healthy yet on the first attempt.
        wait("a plan", lambda: subprocess.run(words, stdout=subprocess.PIPE).returncode == 0)
        digest = json.loads(plan.read_text())["digest"]
        call(*PAWL, "approve", digest, "plan", *config)
        self.began = time.time()
        out = subprocess.run(
            [*PAWL, "run", digest, "--no-probe", "-o", "json", *config],
            text=True,
            stdout=subprocess.PIPE,
        )
        self.events = [json.loads(line) for line in out.stdout.splitlines()]
        if out.returncode:
            raise RuntimeError(f"pawl run ended with {out.returncode}: {self.events[-3:]}")

    def drain(self) -> None:
        self._unbudget()
        for name in self.old:
            self._new(name)
            flags = ("--ignore-daemonsets", "--delete-emptydir-data", "--timeout=300s")
            self.kubectl("drain", name, *flags)
            self._gone(name)

    def restart(self) -> None:
        self._unbudget()
        for name in self.old:
            self._new(name)
        self.kubectl("cordon", *self.old)
        everything = ("deployment,statefulset", "-n", NAMESPACE)
        self.kubectl("rollout", "restart", *everything)
        for kind in ("deployment", "statefulset"):
            self.kubectl("rollout", "status", kind, "-n", NAMESPACE, "--timeout=300s")
        for name in self.old:
            self._gone(name)

    def _unbudget(self) -> None:
        """Delete the `solo` PDB, which would otherwise block every drain."""
        self.kubectl("delete", "pdb", "solo", "-n", NAMESPACE)

    def kubectl(self, *argv: str) -> str:
        program = self.lab.dir.path / "bin" / "kubectl"
        if not program.exists():
            into = ("--into", str(program.parent))
            call(*PAWL, *FETCH, "kubectl", NEW, *into, quiet=True)
        return call(str(program), f"--kubeconfig={self.lab.dir.kubeconfig}", *argv)

    def _new(self, name: str) -> None:
        self.lab.add(f"{name}-new", "worker", versions={"kubernetes": NEW})
        self.kubectl("wait", "--for=create", f"node/{name}-new", "--timeout=60s")
        self.kubectl("wait", "--for=condition=Ready", f"node/{name}-new", "--timeout=60s")

    def _gone(self, name: str) -> None:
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
    lab.up()  # the workloads follow the workers


# -- figures -----------------------------------------------------------------------------------


def figures(roll: Roll, m: Measurement) -> dict[str, Any]:
    move, lanes = m.movement, m.lanes
    cap = roll.cap or Pace().starts(move.moving)
    actual = roll.ended - roll.began - _soaked(roll.events)
    return {
        "pod starts / pods that had to move": round(move.amplification, 2),
        "missing pod-seconds of what can surge": round(move.dip, 1),
        "http failed": lanes["web"].failed,
        "redis-backed failed": lanes["backend"].failed,
        "single replica failed": lanes["solo"].failed,
        "websocket failed": lanes["websocket"].failed,
        "budget breaches": len(move.breaches),
        "moves onto an old node": len(move.back),
        "peak starts in flight / cap": round(move.peak / cap, 2),
        "redis: peak new connections a second": m.redis.peak,
        "seconds": round(actual, 1),
        "requests and messages sent": sum(lane.sent for lane in lanes.values()),
        "missing pod-seconds of redis": round(move.missing["redis"], 1),
    }


def told(m: Measurement) -> dict[str, Any]:
    """Return the detailed measurements behind the summary metrics."""
    return {
        "moving": m.movement.moving,
        "starts": m.movement.starts,
        "peak": m.movement.peak,
        "breaches": m.movement.breaches,
        "back": m.movement.back,
        "missing": {k: round(v, 1) for k, v in m.movement.missing.items()},
        "seconds": {k: [round(s, 1) for s in v] for k, v in m.movement.seconds.items()},
        "ends": {k: [round(s, 1) for s in v] for k, v in m.movement.ends.items()},
        "errors": {k: dict(v.errors) for k, v in m.lanes.items() if v.errors},
        "redis samples": len(m.redis.samples),
        "watches that had to go on": m.holes,
        "seconds in which this machine stood still": round(sum(b - a for a, b in m.still), 1),
    }


def _soaked(events: list[dict[str, Any]]) -> float:
    """Return the total seconds spent in soak steps."""
    began: dict[str, float] = {}
    total = 0.0
    for e in events:
        if e["event"] == "step-started" and e["step"].endswith("/soak"):
            began[e["step"]] = e["at"]
        elif e["event"] == "step-done" and e["step"] in began:
            total += e["at"] - began.pop(e["step"])
    return total


# -- the table ---------------------------------------------------------------------------------

WAYS: dict[str, Way] = {"pawl": Roll.pawl, "drain": Roll.drain, "restart": Roll.restart}


def table(results: list[dict[str, Any]]) -> str:
    by_way = {w: [r["figures"] for r in results if r["way"] == w] for w in WAYS}
    heads = [f"{w}, {len(rs)}" for w, rs in by_way.items()]
    lines = [f"| median / worst | target | {' | '.join(heads)} |", "|---|---|---|---|---|"]
    for name, target in FIGURES.items():
        cells = [_cell([f[name] for f in rs]) for rs in by_way.values()]
        lines.append(f"| {name} | {target} | {' | '.join(cells)} |")
    return "\n".join(lines)


def _cell(values: list[float]) -> str:
    if not values:
        return "not measured"
    worst = max(values)
    middle = statistics.median(values)
    return f"{middle:g}" if middle == worst else f"{middle:g} / {worst:g}"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--lab", default="move", help="name of the lab that is raised")
    parser.add_argument("--ways", default=",".join(WAYS))
    parser.add_argument("--rolls", type=int, default=1)
    parser.add_argument("--results", type=Path, default=Path("move-results.jsonl"))
    parser.add_argument("--table", type=Path, help="print the table of these results and end")
    given = parser.parse_args()
    if given.table:
        print(table([json.loads(line) for line in given.table.read_text().splitlines()]))
        return
    if os.geteuid() != 0:
        sys.exit("bench/move.py raises labs, and that needs root")
    results = []
    with given.results.open("a") as out:
        for number in range(given.rollout_seconds):
            for way in given.paths.split(","):
                print(f"roll {number + 1} of {given.rollout_seconds}: {way}", file=sys.stderr)
                with Roll(open_lab(given.lab)) as roll:
                    seen = roll.measure(WAYS[way])
                    result = {"way": way, "figures": figures(roll, seen), "told": told(seen)}
                results.append(result)
                out.write(json.dumps(result) + "\n")
                out.flush()
    print(table(results))


if __name__ == "__main__":
    main()
