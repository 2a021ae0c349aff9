"""Upgrade all workers of a large cluster that has a real control plane and simulated hosts.

    tools/artifacts cluster
    tools/setup test python bench/large_cluster.py [--workers 1000] [--pods 10000]

etcd, the API server, the scheduler and the controller manager are real. KWOK acts as the kubelets,
and its first build takes some minutes. The hosts are simulated, so the results exclude SSH.

Each Deployment has ten replicas and a PodDisruptionBudget (PDB) that allows one unavailable pod.
A pod starts in 20 s, or in 60 s for one pod in 20. pawl uses its default settings, apart from a
short soak. It is killed after a third of the workers, and then resumed.
"""

import argparse
import asyncio
import os
import re
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path

import httpx2
import msgspec
from msgspec.structs import replace

from pawl.core.model.facts.cluster import Host
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.observe import observe_host
from pawl.simulator.process import SSH, SimPort
from pawl.simulator.world import World

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

import _kwok_cluster as kwok
import _remote_hosts as remote
from _comparison import cpu_ticks

from support.kube_apiserver import Api
from support.versions import NEW, OLD

POLICY = PolicyConfig(approvals=(), soak=SoakConfig(node=10.0))
FIRST_ADDRESS = IPv4Address("198.18.0.1")
SETUP_SECONDS, PROGRESS_SECONDS = 1800, 10


class HostReader(SimPort):
    reads = 0

    async def read(self, host: HostConfig, known: Host | None = None) -> Host:
        self.reads += 1
        found = observe_host(await self._process.spend(SSH), host.name, 0.0)
        return replace(found, audit_log="")  # The API server writes none.


@dataclass
class Usage:
    """The resources that one pawl process used."""

    cpu_seconds: float = 0.0
    peak_mib: int = 0

    def sample(self, pid: int) -> None:
        """Read the values from /proc, because `wait4` includes the memory of the parent process."""
        if peak := re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text()):
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            self.cpu_seconds = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
            self.peak_mib = int(peak[1]) >> 10


def create_hosts(directory: Path, api: Api, workers: int) -> SimCluster:
    """Return hosts whose control plane runs the target version, and write pawl's configuration."""
    cluster = SimCluster(
        etcd=0,
        control_planes=1,
        workers=workers,
        kubernetes=OLD,
        workloads=False,
        policy=POLICY,
        created_at=time.time() - asyncio.get_running_loop().time(),
    )
    world, config = cluster.world, cluster.config
    for component in CONTROL_PLANE:
        cluster.run_component(world.hosts["cp-1"], component, NEW)
    world.has_balancer, world.hosts["cp-1"].address = False, "127.0.0.1"
    for number, name in enumerate(world.nodes):
        world.hosts[name].address = str(FIRST_ADDRESS + number)
    hosts = (h for h in config.hosts if "load-balancer" not in h.roles)
    cluster.config = replace(
        config,
        hosts=tuple(replace(h, address=world.hosts[h.name].address) for h in hosts),
        api=replace(config.api, endpoint=api.url, port=api.port, kubeconfig=str(api.kubeconfig)),
        etcd=None,
        load_balancer=None,
        state=str(directory / "state"),
    )
    (directory / remote.CONFIG).write_bytes(msgspec.json.encode(cluster.config))
    return cluster


async def run_pawl(directory: Path, is_due: Callable[[], bool]) -> Usage:
    """Run pawl until the upgrade completes, or kill it as soon as `is_due` returns true."""
    command = (sys.executable, "-u", remote.__file__, str(directory), NEW)
    process, usage = await asyncio.create_subprocess_exec(*command), Usage()
    try:
        while process.returncode is None and not is_due():
            usage.sample(process.pid)
            await asyncio.sleep(1)
        if process.returncode:
            raise SystemExit(f"pawl exited with {process.returncode}")
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    return usage


def node_lists(client: httpx2.Client) -> int:
    """Return how many lists of Nodes the API server has served to all clients."""
    series = r'^apiserver_request_total\{.*resource="nodes".*verb="LIST".*\} (\d+)$'
    return sum(map(int, re.findall(series, client.get("/metrics").text, re.MULTILINE)))


async def measure(
    directory: Path, api: Api, watcher: kwok.BudgetWatcher, workers: int, pods: int
) -> None:
    client, cluster = kwok.connect(api), create_hosts(directory, api, workers)
    world, session = cluster.world, cluster.session()
    kwok.create_nodes(client, {name: world.hosts[name].address for name in world.nodes}, OLD)
    kwok.create_workloads(client, [f"app-{n}" for n in range(pods // kwok.REPLICAS)])
    async with asyncio.timeout(SETUP_SECONDS):
        while watcher.serving() < pods:
            print(f"{watcher.serving()} of {pods} pods are Ready", flush=True)
            await asyncio.sleep(PROGRESS_SECONDS)
    upgraded: set[str] = set()

    def report_kubelet(name: str, _: World) -> None:
        asyncio.get_running_loop().run_in_executor(None, kwok.report_kubelet, client, name, NEW)
        upgraded.add(name)
        if len(upgraded) % max(1, workers // 20) == 0:
            print(f"{time.monotonic() - began:5.0f} s: {len(upgraded)} workers", flush=True)

    for name in world.nodes:
        world.on("after", "start", f"{name}/kubelet", partial(report_kubelet, name))
    reader = HostReader(session.process)
    ports = {"hosts": session.hosts, "runtime": session.runtime, "session": session}
    began, ticks, lists = time.monotonic(), cpu_ticks(), node_lists(client)
    async with await remote.serve(directory, ports | {"reader": reader}):
        killed = await run_pawl(directory, lambda: len(upgraded) >= workers / 3)
        print("Killed pawl.", flush=True)
        resumed = await run_pawl(directory, lambda: False)
    seconds, lists = time.monotonic() - began, node_lists(client) - lists
    idle, _, total = (after - before for before, after in zip(ticks, cpu_ticks(), strict=True))

    nodes = client.get("/api/v1/nodes").json()["items"]
    versions = Counter(node["status"]["nodeInfo"]["kubeletVersion"] for node in nodes)
    restricted = [node["metadata"]["name"] for node in nodes if node["spec"].get("taints")]
    print(f"{workers} workers and {pods} pods: {seconds:.0f} s, {idle / total:.0%} idle")
    print(f"Kubelets: {dict(versions)}. Cordoned or tainted nodes: {len(restricted)}")
    print(f"Pods moved: {watcher.created - pods}. PDB violations: {len(watcher.violations)}")
    print(f"pawl's peak memory: {killed.peak_mib} MiB, and {resumed.peak_mib} MiB after the kill")
    print(
        f"Each worker: {(killed.cpu_seconds + resumed.cpu_seconds) / workers:.2f} s of CPU time, "
        f"{lists / workers:.2f} Node lists, {reader.reads / workers:.1f} host reads"
    )
    if versions != {f"v{NEW}": workers} or restricted or watcher.violations or world.violations:
        raise SystemExit(f"Failed: {restricted} {watcher.violations} {world.violations}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--workers", type=int, default=1000)
    parser.add_argument("--pods", type=int, default=10_000, help="a multiple of 10")
    args = parser.parse_args()
    if args.workers < 3 or args.pods % kwok.REPLICAS or not 0 < args.pods <= 20 * args.workers:
        parser.error("needs at least 3 workers, and a multiple of 10 pods, up to 20 per worker")
    with (
        tempfile.TemporaryDirectory() as scratch,
        ThreadPoolExecutor(1) as thread,
        kwok.control_plane(Path(scratch), NEW) as api,
    ):
        watcher = kwok.BudgetWatcher(kwok.connect(api))
        watching = thread.submit(watcher.watch)
        asyncio.run(measure(Path(scratch), api, watcher, args.workers, args.pods))
        if watching.done():  # It ends early only if it lost events.
            watching.result()


if __name__ == "__main__":
    main()
