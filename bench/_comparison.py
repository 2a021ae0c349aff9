"""Measures upgrades by pawl and by a baseline with the same clients, and compares the results.

The clients share no code with pawl. By default, each sends 10 requests per second: API reads on new
connections, API writes on persistent HTTP/1.1 connections, and requests to two applications. `web`
has three replicas, and `backend` depends on a single Redis pod. Downtime is the sum of all periods
of more than 2 seconds without a successful response.

pawl starts from `pawl init`, with default settings apart from soaks and artifact sources. Its
duration is that of `pawl run`, including staging, minus the time in which only soaks were running.

Each run records the idle share of the host's CPUs. All nodes share them, so a saturated host slows
down the method that computes more. Such runs are reported separately, but are not discarded.
"""

import argparse
import base64
import json
import os
import resource
import ssl
import statistics
import sys
import tempfile
import time
import uuid
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from ctypes import CDLL, get_errno
from functools import partial
from http.client import HTTPException
from itertools import pairwise
from pathlib import Path
from typing import Any

import httpx2
import msgspec
import yaml

from lab.machines import cgroups
from lab.probe import wait
from lab.roles.load_balancer import NODE_PORTS
from pawl.core.model.plan import Step
from pawl.core.scheduling.predict import wall_range, wall_seconds
from support.lab.api_user import CONFIG_MAPS, MAX_RETRIES
from support.lab.ecosystem.clients import Request, http_get, succeeds, traffic
from support.lab.pawl_process import Pawl, PawlRun, kill_all_runs

METHODS = ("pawl", "baseline")
INTERVAL_SECONDS = 0.1
API_TIMEOUT_SECONDS = 10
SETTLE_SECONDS = 20
"""The pause before an upgrade, and the time for which the clients continue after it."""
DURATION = "duration without soaks (s)"
IDLE = "idle CPU time of the host (%)"
SATURATED_BELOW = 25.0
"""A pair of runs counts as saturated if either has a lower idle share, in percent."""
Metrics = dict[str, float]
Start = Callable[[], bool] | None
"""The condition from which the duration counts, or None to count all of it."""


def tls_context(kubeconfig: Path) -> ssl.SSLContext:
    """Return a context with the CA and the client certificate that a kubeconfig embeds."""
    config = yaml.safe_load(kubeconfig.read_text())
    fields = config["clusters"][0]["cluster"] | config["users"][0]["user"]
    ca, certificate, key = (
        base64.b64decode(fields[f"{name}-data"]).decode()
        for name in ("certificate-authority", "client-certificate", "client-key")
    )
    context = ssl.create_default_context(cadata=ca)
    with tempfile.NamedTemporaryFile("w") as file:
        print(certificate, key, sep="\n", file=file, flush=True)
        context.load_cert_chain(file.name)
    return context


class Clients:
    """The requests of one run.

    Args:
        kubeconfig: An administrator's kubeconfig.
        api: The IP address of the API's load balancer.
        applications: The IP address that serves the NodePorts.
        namespace: The network namespace in which the clients run.
        rate: The requests per second of each client.
    """

    def __init__(
        self,
        kubeconfig: Path,
        *,
        api: str,
        applications: str,
        namespace: Path = Path("/proc/self/ns/net"),
        rate: float = 1 / INTERVAL_SECONDS,
    ) -> None:
        connect = partial(
            httpx2.Client,
            base_url=f"https://{api}:6443",
            verify=tls_context(kubeconfig),
            timeout=API_TIMEOUT_SECONDS,
            limits=httpx2.Limits(max_connections=None, max_keepalive_connections=20),
            trust_env=False,
        )
        self._new, self._persistent = connect(headers={"Connection": "close"}), connect()
        self._namespace, self.rate = namespace, rate
        self._written: set[str] = set()
        self.api_seconds: list[float] = []
        self.requests: dict[str, Request] = {
            "API reads": self._read,
            "API writes": self._write,
            **{app: partial(http_get, applications, "/", port) for app, port in NODE_PORTS.items()},
        }

    def enter_namespace(self) -> None:
        """Move the calling thread, and the threads that it starts, to the clients' network."""
        with self._namespace.open() as file:
            if CDLL(None, use_errno=True).setns(file.fileno(), 0):
                raise OSError(get_errno(), f"cannot enter {self._namespace}")

    def are_served(self) -> bool:
        return all(map(succeeds, self.requests.values()))

    def lost_writes(self) -> int:
        stored = self._send(self._new, "GET", CONFIG_MAPS).json()["items"]
        return len(self._written - {item["metadata"]["name"] for item in stored})

    def versions(self) -> set[str]:
        """Return the versions of the kubelets and of one API server, such as "v1.37.0"."""
        nodes = self._send(self._new, "GET", "/api/v1/nodes").json()["items"]
        server = self._send(self._new, "GET", "/version").json()["gitVersion"]
        return {server, *(node["status"]["nodeInfo"]["kubeletVersion"] for node in nodes)}

    def _read(self) -> None:
        self._send(self._new, "GET", "/api/v1/namespaces/default")

    def _write(self) -> None:
        name = f"bench-{uuid.uuid4()}"
        self._send(self._persistent, "POST", CONFIG_MAPS, {"metadata": {"name": name}})
        self._written.add(name)

    def _send(
        self, client: httpx2.Client, method: str, path: str, body: object = None
    ) -> httpx2.Response:
        """Send a request. Like client-go, repeat it if the response has a Retry-After header."""
        started_at = time.monotonic()
        try:
            for _ in range(1 + MAX_RETRIES):
                response = client.request(method, path, json=body)
                if response.is_success or "Retry-After" not in response.headers:
                    break
                time.sleep(int(response.headers["Retry-After"]))
            if not response.is_success:
                raise HTTPException(response.status_code, response.text)
            return response
        except (httpx2.HTTPError, HTTPException) as error:
            print(f"{time.strftime('%X')} {method} failed: {error!r}", file=sys.stderr)
            raise HTTPException from error
        finally:
            self.api_seconds.append(time.monotonic() - started_at)


def cpu_ticks() -> tuple[int, int, int]:
    """Return the host's idle, stolen and total CPU time since its boot (see proc_stat(5))."""
    ticks = [int(field) for field in Path("/proc/stat").read_text().split()[1:9]]
    _user, _nice, _system, idle, iowait, _irq, _softirq, steal = ticks
    return idle + iowait, steal, sum(ticks)


def cpu_seconds() -> Metrics:
    """Return the CPU time that the upgrade tool and its remote commands have used so far.

    The remote commands are the processes in the cgroups of the labs' SSH servers. They exclude the
    work that they request from daemons, such as image pulls.
    """
    unified = next(h for h in cgroups.hierarchies() if (h / "cgroup.controllers").exists())
    servers = unified.glob("pawl/*/*/**/system.slice/ssh.service/cpu.stat")
    microseconds = sum(int(file.read_text().split()[1]) for file in servers)  # usage_usec
    own, children = (
        resource.getrusage(n) for n in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)
    )
    return {
        "CPU time: pawl and its prober, or ssh (s)": children.ru_utime + children.ru_stime,
        "CPU time: commands on the hosts (s)": microseconds / 1e6,
        "CPU time: the measuring clients (s)": own.ru_utime + own.ru_stime,
    }


def timed(upgrade: Callable[[], None], start: Start) -> Metrics:
    """Run an upgrade. Return its duration and the host's load from the time that `start` holds."""
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(upgrade)
        while start and not start():
            if running.done():
                raise RuntimeError("the upgrade restarted nothing") from running.exception()
            time.sleep(INTERVAL_SECONDS)
        used = cpu_seconds()
        started_at, before = time.monotonic(), cpu_ticks()
        running.result()
    idle, stolen, total = (end - begin for begin, end in zip(before, cpu_ticks(), strict=True))
    return {
        DURATION: time.monotonic() - started_at,
        IDLE: 100 * idle / max(1, total),
        "CPU time stolen by the hypervisor (%)": 100 * stolen / max(1, total),
        "CPU time: all processes (s)": (total - idle - stolen) / os.sysconf("SC_CLK_TCK"),
        **{name: seconds - used[name] for name, seconds in cpu_seconds().items()},
    }


def measure(
    upgrade: Callable[[], None], clients: Clients, version: str, start: Start = None
) -> Metrics:
    """Run an upgrade under load. Raises `RuntimeError` unless the cluster reaches `version`."""
    with ThreadPoolExecutor(1, initializer=clients.enter_namespace) as network:
        time.sleep(SETTLE_SECONDS)
        network.submit(wait, "a response for every client", clients.are_served).result()
        clients.api_seconds.clear()
        load = os.getloadavg()[0]
        with ExitStack() as stack:
            requests = traffic(clients.requests, 1 / clients.rate)
            results = network.submit(stack.enter_context, requests).result()
            metrics = timed(upgrade, start)
            time.sleep(SETTLE_SECONDS)
        metrics["slowest API request (s)"] = max(clients.api_seconds)
        if (versions := network.submit(clients.versions).result()) != {f"v{version}"}:
            raise RuntimeError(f"the upgrade to {version} ended with {sorted(versions)}")
        metrics["lost writes"] = network.submit(clients.lost_writes).result()
    for name, responses in results.items():
        for began, end in responses.outages():
            since = time.strftime("%X", time.localtime(began))
            print(f"{since} {name} had an outage of {end - began:.1f} s", file=sys.stderr)
        metrics[f"{name}: requests"] = len(responses.succeeded) + len(responses.failed)
        metrics[f"{name}: failed"] = len(responses.failed)
        metrics[f"{name}: downtime (s)"] = sum(end - start for start, end in responses.outages())
    return metrics | {"load average before the upgrade": load}


def measure_pawl(pawl: Pawl, clients: Clients, version: str, start: Start = None) -> Metrics:
    """Run pawl's approved plan under load."""

    def upgrade() -> None:
        run = PawlRun(pawl)
        run.finish(timeout=3600)
        print(run.why(), file=sys.stderr)

    try:
        metrics = measure(upgrade, clients, version, start)
    finally:
        kill_all_runs()
    report = pawl.json("report", ok=(0, 1, 3))
    if report["outcome"] != "done":
        raise RuntimeError(f"the run's outcome is {report['outcome']}")
    by_kind = seconds_by_kind(report["steps"])
    soaks = by_kind.pop("soak", 0.0)
    steps, took = msgspec.convert(pawl.steps, tuple[Step, ...]), report["end"] - report["start"]
    estimate, (low, high) = wall_seconds(steps), wall_range(steps)
    return metrics | {
        DURATION: metrics[DURATION] - soaks,
        "soaks (s)": soaks,
        "estimate in the plan, with soaks (s)": estimate,
        "fast end of the plan's range (s)": low,
        "slow end of the plan's range (s)": high,
        "run relative to its estimate (%)": 100 * took / estimate,
        "run within the range (1 = yes)": int(low <= took <= high),
        **{f"time in steps: {kind} (s)": seconds for kind, seconds in by_kind.items()},
    }


def seconds_by_kind(steps: list[dict[str, Any]]) -> Metrics:
    """Return the time for which each kind of step in a report delayed the run.

    A period counts only once: for a soak if nothing else ran, and for staging if only soaks did.
    """
    spans = [(s["start"], s["end"], s["kind"]) for s in steps if s["start"] is not None]
    times: list[float] = sorted({at for start, end, _ in spans for at in (start, end)})
    seconds = defaultdict[str, float](float)
    for at, later in pairwise(times):
        running = [kind for start, end, kind in spans if start <= at < end]
        running.sort(key=lambda kind: (kind == "soak", kind.startswith("stage")))
        seconds[running[0] if running else "none"] += later - at
    return seconds


def table(results: dict[str, list[Metrics]]) -> str:
    """Return a Markdown table of each method's runs, and the ratio of the median durations."""
    rows = [["Median (each run)", *results], ["---"] * (len(results) + 1)]
    for name in dict.fromkeys(name for runs in results.values() for name in runs[0]):
        columns = (
            [round(run[name], 1) for run in runs if name in run] for runs in results.values()
        )
        cells = (
            f"{statistics.median(c):g} ({', '.join(map(str, c))})" if c else "-" for c in columns
        )
        rows.append([name, *cells])
    lines = [f"| {' | '.join(row)} |" for row in rows]
    if results.keys() == set(METHODS):
        pawl, baseline = (statistics.median(run[DURATION] for run in results[m]) for m in METHODS)
        lines.append(f"\npawl took {pawl / baseline:.2f} times as long.")
        lines += ratios_by_load(results)
    return "\n".join(lines)


def ratios_by_load(results: dict[str, list[Metrics]]) -> list[str]:
    """Return the duration ratio of each pair of runs, with one line for each state of the host."""
    ratios: dict[str, list[str]] = {}
    for pawl, baseline in zip(results["pawl"], results["baseline"], strict=True):
        if IDLE not in pawl or IDLE not in baseline:  # `--keep` has a result of an older script.
            load = "without a recorded idle share"
        elif min(pawl[IDLE], baseline[IDLE]) < SATURATED_BELOW:
            load = f"on a saturated host (less than {SATURATED_BELOW:g}% idle)"
        else:
            load = "with spare CPU time"
        ratios.setdefault(load, []).append(f"{pawl[DURATION] / baseline[DURATION]:.2f}")
    return [f"Pairs {load}: {', '.join(values)}" for load, values in ratios.items()]


def argument_parser(description: str) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=1, help="the number of runs of each method")
    parser.add_argument("--methods", nargs="+", choices=METHODS, default=METHODS)
    parser.add_argument(
        "--keep",
        type=Path,
        help="a directory for the results and pawl's state; completed runs in it are not repeated",
    )
    return parser


def compare(
    args: argparse.Namespace, run_once: Callable[[str, Path], Metrics], variant: str = ""
) -> None:
    """Alternate the methods, and print the table. `run_once` gets a method and a new directory.
    Each `variant` has its own results under `--keep`."""
    results: dict[str, list[Metrics]] = {method: [] for method in args.methods}
    with tempfile.TemporaryDirectory() as scratch:
        root = Path(args.keep or scratch).resolve() / variant
        root.mkdir(parents=True, exist_ok=True)
        for number in range(1, args.runs + 1):
            for method, runs in results.items():
                result = root / f"{method}-{number}.json"
                if not result.exists():
                    directory = Path(tempfile.mkdtemp(prefix=f"{result.stem}-", dir=root))
                    result.write_text(json.dumps(run_once(method, directory)))
                runs.append(json.loads(result.read_text()))
                print(f"{method}: {runs[-1]}", file=sys.stderr)
    print(table(results))
