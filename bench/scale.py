"""Measure how pawl's CPU time and memory grow with the size of a cluster.

    python bench/scale.py [ROW...] [--divide N] [--kubeadm] [--replace]

plan     The CPU time to plan an upgrade of a simulated cluster with 250 and 1,000 workers.
run      The engine's CPU time per node in a simulated upgrade of 100 and 1,000 workers.
duration The predicted minutes of a kubeadm upgrade of 300 workers, including kube-proxy.
memory   The peak memory to plan an upgrade and its drains, for 1,000 nodes and 30,000 pods.
ssh      The duration of `pawl status` with 20 and 200 hosts on one real sshd. This requires root.

Each measurement runs in a new process. The exit code is 1 if a target is missed.
"""

import argparse
import asyncio
import json
import multiprocessing
import re
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import Any

import anyio
import yaml
from _fixed_api import PAGE, certificate, kubeconfig_of, serve_bodies
from workloads import GeneratedCluster

import pawl.core.steps
from pawl.core.adapters.kube import ApiKube, KubeClient, KubeReader
from pawl.core.adapters.kube.applications import ENDPOINT_SLICES
from pawl.core.adapters.kube.workloads import ApiWorkloads
from pawl.core.drain.planning.forecast import forecast_drains
from pawl.core.drain.planning.planner import DrainPlanner
from pawl.core.drain.state.shared_state import DrainState
from pawl.core.drain.state.watch_cache import WatchCache
from pawl.core.engine.checksums import collect_checksums
from pawl.core.engine.runner import Runner
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.plan import Target
from pawl.core.model.settings.config import Config
from pawl.core.planning import planner
from pawl.core.scheduling.predict import wall_seconds
from pawl.core.verify.availability.applications import Applications, Circumstances
from pawl.core.verify.availability.tracker import Tracker
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))
from support.sim.checksums import plan_with_checksums
from support.sim.clusters import prepare_node_upgrade
from support.sshd import sshd

REPEATS = 3
PODS_PER_NODE = 30
SAMPLE_SECONDS = 0.002
Result = dict[str, Any]
TARGET = Target(kubernetes="1.37.0", etcd="3.6.14")


def simulated_cluster(workers: int, args: argparse.Namespace) -> SimCluster:
    """Return the simulator's default cluster, which has three pods per worker."""
    cluster = SimCluster(workers=workers, kubeadm=args.kubeadm)
    if args.replace:
        cluster.add_group("worker")
    return cluster


async def observed_state(workers: int, args: argparse.Namespace) -> tuple[ClusterState, Config]:
    cluster = simulated_cluster(workers, args)
    return cluster.state(), cluster.config


# -- planning --------------------------------------------------------------------------------------


def measure_plan(workers: int, args: argparse.Namespace) -> Result:
    """Return the median CPU time of the planner, after it has loaded the release data."""
    small, small_config = run_virtual(observed_state(3, args))
    planner.plan(small, TARGET, small_config)
    state, config = run_virtual(observed_state(workers, args))
    times = []
    for _ in range(REPEATS):
        started = time.process_time()
        steps = len(planner.plan(state, TARGET, config).steps)
        times.append(time.process_time() - started)
    return {"cpu_seconds": statistics.median(times), "steps": steps}


def measure_duration(workers: int, _args: argparse.Namespace) -> Result:
    """Return the planner's estimate for a whole upgrade, with the simulator's short soaks."""

    async def predict() -> Result:
        cluster = SimCluster(workers=workers, kubeadm=True, workloads=False)
        steps = planner.plan(cluster.state(), Target(kubernetes="1.37.0"), cluster.config).steps
        proxy = sum(step.seconds for step in steps if step.phase == "add-ons")
        return {"minutes": wall_seconds(steps) / 60, "kube_proxy_minutes": proxy / 60}

    return run_virtual(predict())


# -- a simulated run -------------------------------------------------------------------------------


class CpuSampler:
    """Divides the process's CPU time between the simulator and the engine by sampling the stack.

    Code that the simulator calls counts as the simulator, except for the engine's handler of watch
    events. Everything else counts as the engine, including the event loop.
    """

    def __init__(self) -> None:
        self.seconds: dict[str, float] = defaultdict(float)
        self.functions: dict[tuple[str, str], float] = defaultdict(float)
        """The CPU seconds of each function of pawl, including the functions that it calls."""
        self._sampled_at = 0.0

    @contextmanager
    def sampling(self) -> Iterator[None]:
        self._sampled_at = time.process_time()
        signal.signal(signal.SIGPROF, self._sample)
        signal.setitimer(signal.ITIMER_PROF, SAMPLE_SECONDS)
        try:
            yield
        finally:
            signal.signal(signal.SIGPROF, signal.SIG_IGN)

    def _sample(self, _signal: int, frame: FrameType | None) -> None:
        elapsed, owner = time.process_time() - self._sampled_at, ""
        functions: set[str] = set()
        while frame is not None:
            code, module = frame.f_code, frame.f_globals.get("__name__", "")
            if module.startswith("pawl.") and module != "pawl.simulator.virtual":
                if not owner or (owner == "simulator" and module.startswith("pawl.simulator")):
                    functions.add(f"{module}.{code.co_qualname}")
                if code is WatchCache.apply.__code__:
                    owner = owner or "engine"
                elif module.startswith("pawl.simulator"):
                    owner = owner or "simulator"
            frame = frame.f_back
        self.seconds[owner or "engine"] += elapsed
        for function in functions:
            self.functions[owner or "engine", function] += elapsed
        self._sampled_at = time.process_time()
        signal.setitimer(signal.ITIMER_PROF, SAMPLE_SECONDS)


def measure_run(workers: int, args: argparse.Namespace) -> Result:
    """Upgrade only the workers, so that the control plane's fixed cost does not hide the growth."""
    sampler = CpuSampler()

    async def run() -> float:
        cluster = simulated_cluster(workers, args)
        target = prepare_node_upgrade(cluster)
        session, state = cluster.session(), cluster.state()
        draft = planner.plan(state, target, cluster.config)
        state, binaries = await collect_checksums(draft, state, session.artifacts, session.runtime)
        runner = Runner(
            executor=pawl.core.steps,
            ports=session,
            plan=planner.plan(state, target, cluster.config, binaries=binaries),
            run="run-1",
            holder="bench",
            known_dead=lambda _: True,
            lock=cluster.lock,
        )
        started = cluster.world.now
        with sampler.sampling():
            ended = await runner.run()
        if ended.outcome != "done" or cluster.world.violations:
            raise SystemExit(f"{ended.why} {cluster.world.violations}")
        return cluster.world.now - started

    duration = run_virtual(run())
    for (owner, function), seconds in sorted(sampler.functions.items(), key=lambda item: -item[1]):
        if args.profile and seconds > 0.02 * sampler.seconds[owner]:
            print(f"{owner:9} {1000 * seconds / workers:7.1f} ms/node  {function}", file=sys.stderr)
    return {
        "engine_cpu_ms_per_node": 1000 * sampler.seconds["engine"] / workers,
        "simulator_cpu_seconds": sampler.seconds["simulator"],
        "simulated_seconds": duration,
    }


# -- memory ----------------------------------------------------------------------------------------


def endpoint_slices(cluster: GeneratedCluster) -> Iterator[dict[str, Any]]:
    """Yield one EndpointSlice for the pods of each controller."""
    endpoints = defaultdict(list)
    for meta in (pod["metadata"] for pod in cluster.items("Pod")):
        for owner in meta.get("ownerReferences", ()):
            target = {"kind": "Pod", "name": meta["name"], "uid": meta["uid"]}
            endpoints[meta["namespace"], owner["name"]].append({"targetRef": target})
    for (namespace, name), own in endpoints.items():
        labels = {"kubernetes.io/service-name": name}
        yield {
            "metadata": {"namespace": namespace, "name": name, "labels": labels},
            "endpoints": own,
        }


def serve_cluster(directory: Path, nodes: int, ready: multiprocessing.Queue[int]) -> None:
    """Serve the objects of bench/workloads.py, with the node names of the simulator."""
    cluster, bodies = GeneratedCluster(nodes, PODS_PER_NODE * nodes), {}
    for kind, path in (*PATHS.items(), ("EndpointSlice", ENDPOINT_SLICES)):
        objects = endpoint_slices(cluster) if path == ENDPOINT_SLICES else cluster.items(kind)
        items = [json.dumps(item, separators=(",", ":")) for item in objects]
        for start in range(0, len(items), PAGE):
            token = str(start + PAGE) if start + PAGE < len(items) else ""
            metadata = json.dumps({"continue": token, "resourceVersion": "1"})
            body = f'{{"metadata":{metadata},"items":[{",".join(items[start : start + PAGE])}]}}'
            body = re.sub(r'"node-(\d+)"', lambda m: f'"worker-{int(m[1]) + 1}"', body)
            bodies[f"{path}#{start}" if start else path] = body.encode()
    serve_bodies(directory, bodies, ready)


@contextmanager
def api_server(directory: Path, nodes: int) -> Iterator[str]:
    """Run a loopback server that lists a generated cluster, and yield its URL."""
    certificate(directory)
    ready: multiprocessing.Queue[int] = multiprocessing.Queue()
    server = multiprocessing.Process(target=serve_cluster, args=(directory, nodes, ready))
    server.start()
    try:
        yield f"https://127.0.0.1:{ready.get(timeout=600)}"
    finally:
        server.terminate()
        server.join()


def measure_memory(nodes: int, args: argparse.Namespace) -> Result:
    """Plan an upgrade, fill the watch caches and the application baseline of a run, and plan the
    drains of 10% of the nodes.

    Kubernetes objects are read by the real client over TLS. The hosts are simulated.
    """
    state, config = run_virtual(observed_state(nodes, args))

    async def work(client: KubeClient) -> Result:
        reader, workloads = KubeReader(client), ApiWorkloads(client)
        with client.gathered.gathering():
            observed = await reader.read(config.hosts)
            facts = await workloads.read()
            forecast = forecast_drains(facts, state, TARGET, eviction_timeout=900.0)
        plan = plan_with_checksums(state, TARGET, config)
        if observed.unread or not forecast.drain_seconds:
            raise SystemExit(f"cannot read the cluster: {observed.unread} {forecast.unread}")
        after_planning = _peak_mib()
        async with anyio.create_task_group() as group:
            drains = DrainState(
                plan,
                ApiKube(client),
                group,
                busy_nodes=frozenset,
                skipped_nodes=set,
                pause=print,
                recovery_seconds=300.0,
            )
            applications, tracker = Applications(), Tracker(None, (), (), 300.0)
            drains.cache.start(group, applications.update)
            await drains.begin()
            observed = await reader.read(config.hosts)
            started, run = time.process_time(), Circumstances(now=0.0, unix_time=time.time())
            subjects = applications.take_changed()
            tracker.update({s: applications.availability(s, run) for s in subjects}, run)
            baseline_seconds = time.process_time() - started
            started = time.process_time()
            facts = await workloads.read()
            draining = tuple(n.name for n in facts.nodes[::10])
            drain_planner = DrainPlanner(facts, draining, pace=plan.pace, eviction_timeout=900.0)
            analyzed = time.process_time()
            move_plans = [drain_planner.plan(node) for node in draining]
            per_drain = (time.process_time() - analyzed) / len(move_plans)
            group.cancel_scope.cancel()
        await client.aclose()
        return {
            "peak_mib": _peak_mib(),
            "peak_mib_after_planning": after_planning,
            "pods": min(len(facts.pods), len(drains.cache.pods)),
            "applications": len(tracker.baseline),
            "baseline_cpu_seconds": baseline_seconds,
            "shared_analysis_cpu_seconds": analyzed - started,
            "cpu_seconds_per_drain_plan": per_drain,
        }

    with tempfile.TemporaryDirectory() as name, api_server(Path(name), nodes) as url:
        return asyncio.run(work(KubeClient(kubeconfig_of(Path(name), url), url, 300.0)))


def _peak_mib() -> float:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


# -- pawl status over SSH --------------------------------------------------------------------------


def measure_ssh(count: int, args: argparse.Namespace) -> Result:
    """Compare `pawl status` for `count` hosts with a tenth as many. The two sizes alternate, and
    the results are medians that include the start of Python.

    Each host is a loopback address of one sshd, in a network namespace that has no other interface.
    The hosts run no components. The ports of etcd and the API server refuse connections.
    """
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    addresses = [f"127.0.{1 + i // 250}.{1 + i % 250}" for i in range(count)]
    runs: dict[int, list[Result]] = {count // 10: [], count: []}
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        with sshd(directory, ("0.0.0.0",), more="MaxStartups 1000\n") as ssh:
            known = Path(ssh.known_hosts)
            line = known.read_text()
            crt, key = map(str, certificate(directory))
            url = "https://127.0.0.1:6443"
            hosts = [
                {"name": f"h{i}", "address": a, "roles": ["worker"]}
                for i, a in enumerate(addresses)
            ]
            hosts[0]["roles"] = ["control-plane", "etcd"]
            config = {
                "cluster": "bench",
                "policy": {"timeouts": {"read": 120}},  # All hosts share this machine's CPUs.
                "ssh": {"port": ssh.port, "key": ssh.key, "known_hosts": ssh.known_hosts},
                "etcd": {"ca": crt, "cert": crt, "key": key},
                "api": {"endpoint": url, "kubeconfig": str(kubeconfig_of(directory, url))},
            }
            (directory / "kubeconfig").chmod(0o600)
            for size in [*runs] * REPEATS:
                known.write_text("".join(line.replace("0.0.0.0", a) for a in addresses[:size]))
                settings = yaml.safe_dump(config | {"hosts": hosts[:size]})
                (directory / "pawl.yaml").write_text(settings)
                runs[size].append(_time_status(directory, size))
                print(f"{size} hosts: {runs[size][-1]}", file=sys.stderr, flush=True)
    medians = {
        f"{key}_{size}": statistics.median(run[key] for run in results)
        for size, results in runs.items()
        for key in results[0]
    }
    return {"ratio": medians[f"seconds_{count}"] / medians[f"seconds_{count // 10}"], **medians}


def _time_status(directory: Path, count: int) -> Result:
    before, started = resource.getrusage(resource.RUSAGE_CHILDREN), time.perf_counter()
    argv = [sys.executable, "-m", "pawl", "status", "-o", "json"]
    result = subprocess.run(argv, cwd=directory, capture_output=True, text=True, check=False)
    seconds, after = time.perf_counter() - started, resource.getrusage(resource.RUSAGE_CHILDREN)
    state = json.loads(result.stdout or "{}")
    if sum(host["reachable"] for host in state.get("hosts", ())) != count:
        raise SystemExit(f"some hosts were not read: {state.get('unread')} {result.stderr}")
    return {
        "seconds": seconds,
        "cpu_seconds": after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime,
    }


# -- the report ------------------------------------------------------------------------------------

Row = tuple[Callable[[int, argparse.Namespace], Result], tuple[int, ...], float]
ROWS: dict[str, Row] = {
    "plan": (measure_plan, (250, 1000), 5.0),
    "run": (measure_run, (100, 1000), 2.0),
    "duration": (measure_duration, (300,), 25.0),
    "memory": (measure_memory, (1000,), 1024.0),
    "ssh": (measure_ssh, (200,), 10.0),
}
"""The function, sizes and target of each row. The target applies to the first value of the result,
or to its ratio if there are two sizes."""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("rows", nargs="*", help=f"any of {', '.join(ROWS)}; default: all")
    parser.add_argument("--divide", type=int, default=1, help="divide every size by this number")
    parser.add_argument("--kubeadm", action="store_true", help="simulate a kubeadm cluster")
    parser.add_argument("--replace", action="store_true", help="replace the nodes")
    parser.add_argument("--profile", action="store_true", help="print the functions of `run`")
    parser.add_argument("--size", type=int, help="measure one size of one row, and print JSON")
    args = parser.parse_args()
    if args.size:
        print(json.dumps(ROWS[args.rows[0]][0](args.size, args)))
        return 0
    flags = [f"--{flag}" for flag in ("kubeadm", "replace", "profile") if getattr(args, flag)]
    missed = False
    for row in args.rows or ROWS:
        _, sizes, target = ROWS[row]
        values = []
        for size in (size // args.divide for size in sizes):
            argv = ["unshare", "--net"] if row == "ssh" else []
            argv += [sys.executable, __file__, row, "--size", str(size), *flags]
            result = json.loads(subprocess.run(argv, check=True, stdout=subprocess.PIPE).stdout)
            print(
                f"{row} {size}:", ", ".join(f"{k} {v:.5g}" for k, v in result.items()), flush=True
            )
            values.append(next(iter(result.values())))
        value = values[-1] / values[0] if len(values) > 1 else values[0]
        missed |= value > target
        print(f"{row}: {value:.2f}, target {target:g}: {'MISSED' if value > target else 'met'}\n")
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
