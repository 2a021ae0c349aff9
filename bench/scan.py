"""Measure the speed and memory usage of `pawl check scan`.

1. Filter a local 1 GB audit log and parse one record in 5,000. Target: 300 MB/s.

2. For comparison, run the same filter with `grep -F`, as pawl does on a host.

3. Scan 50,000 and 100,000 live objects from a loopback TLS server in a separate process. Target: at
most 200 MB, with no increase for twice as many objects.

    python bench/scan.py [--megabytes 1000] [--objects 50000] [--runs 3]
"""

from __future__ import annotations

import argparse
import asyncio
import json
import multiprocessing
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from status import certificate, kubeconfig_of, serve_bodies

TARGET_MB_S, TARGET_MB = 300.0, 200.0
PAGE_SIZE = 500


def record(number: int, *, deprecated: bool) -> bytes:
    """Return an 880-byte audit record at the Metadata level."""
    group, version, resource_ = (
        ("batch", "v1beta1", "cronjobs") if deprecated else ("coordination.k8s.io", "v1", "leases")
    )
    node = f"worker-{number % 300}"
    audit_annotations = {
        "authorization.k8s.io/decision": "allow",
        "authorization.k8s.io/reason": "",
    }
    if deprecated:
        audit_annotations |= {"k8s.io/deprecated": "true", "k8s.io/removed-release": "1.25"}
    body = {
        "kind": "Event",
        "apiVersion": "audit.k8s.io/v1",
        "level": "Metadata",
        "auditID": f"3f0e0b7c-9c1b-4c59-9a28-{number:012d}",
        "stage": "ResponseComplete",
        "requestURI": f"/apis/{group}/{version}/namespaces/kube-node-lease/{resource_}/{node}",
        "verb": "update",
        "user": {
            "username": f"system:node:{node}",
            "groups": ["system:nodes", "system:authenticated"],
        },
        "sourceIPs": [f"198.18.{number % 200}.21"],
        "userAgent": "kubelet/v1.24.0 (linux/amd64) kubernetes/4ce5a89"
        if not deprecated
        else f"operator-{number % 7}/v0.3",
        "objectRef": {
            "resource": resource_,
            "namespace": "kube-node-lease",
            "name": node,
            "uid": f"c9a1b3d4-0000-0000-0000-{number:012d}",
            "apiGroup": group,
            "apiVersion": version,
            "resourceVersion": str(number),
        },
        "responseStatus": {"metadata": {}, "code": 200},
        "requestReceivedTimestamp": f"2026-11-24T06:38:46.{number % 1000000:06d}Z",
        "stageTimestamp": f"2026-11-24T06:38:46.{number % 1000000:06d}Z",
        "annotations": audit_annotations,
    }
    return json.dumps(body, separators=(",", ":")).encode()


def write_log(path: Path, megabytes: int) -> tuple[int, int]:
    block = b"\n".join(record(n, deprecated=n % 5000 == 0) for n in range(5000)) + b"\n"
    size = 0
    with path.open("wb") as file:
        while size < megabytes * 1e6:
            size += file.write(block)
    return size, size // len(block)


def measure_local(path: str) -> dict[str, float]:
    from pawl.check.adapters.scan.audit import read_local_log
    from pawl.check.lint.manifest_checker import ManifestChecker
    from pawl.check.scan.api_verdicts import ApiVerdicts
    from pawl.check.scan.auditlog import search_patterns
    from pawl.check.scan.facts import ClientCalls
    from pawl.core.release_data.store import default_release_data

    verdicts = ApiVerdicts(ManifestChecker(default_release_data(), "1.37"))
    started, cpu_started = time.perf_counter(), time.process_time()
    facts = read_local_log(Path(path), search_patterns(verdicts, "1.36"))
    seconds = time.perf_counter() - started
    calls = [f for f in facts if isinstance(f, ClientCalls)]
    return {
        "seconds": seconds,
        "cpu": time.process_time() - cpu_started,
        "found": sum(c.count for c in calls),
        "clients": len(calls),
    }


def measure_grep(path: str) -> dict[str, float]:
    from pawl.check.adapters.scan.audit import MAX_RECORDS
    from pawl.check.scan.auditlog import DEPRECATED

    argv = ["grep", "-aF", "-c", "-m", str(MAX_RECORDS), "-e", DEPRECATED.decode(), "--", path]
    started = time.perf_counter()
    result = subprocess.run(argv, env={"LC_ALL": "C"}, capture_output=True, check=True, text=True)
    seconds, usage = time.perf_counter() - started, resource.getrusage(resource.RUSAGE_CHILDREN)
    return {"seconds": seconds, "cpu": usage.ru_utime + usage.ru_stime, "found": int(result.stdout)}


def live_object(number: int) -> dict[str, object]:
    """Return realistic object metadata (about 3 kB).

    One object in 20 was applied with kubectl, and one in 500 was last written with a removed API.
    """
    uses_removed_api = number % 500 == 0
    fields: dict[str, object] = {f"f:field-{i}": {"f:value": {}, "f:other": {}} for i in range(60)}
    applied = {
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": {"name": f"job-{number}"},
        "spec": {"x": "y" * 1500},
    }
    meta: dict[str, object] = {
        "name": f"job-{number}",
        "namespace": f"ns-{number % 50}",
        "uid": f"00000000-0000-0000-0000-{number:012d}",
        "creationTimestamp": "2026-01-01T00:00:00Z",
        "labels": {"app": f"app-{number % 400}"},
        "managedFields": [
            {
                "manager": "operator",
                "operation": "Update",
                "apiVersion": "batch/v1beta1" if uses_removed_api else "batch/v1",
                "time": "2026-01-01T00:00:00Z",
                "fieldsType": "FieldsV1",
                "fieldsV1": fields,
            }
        ],
    }
    if number % 20 == 0:
        meta["annotations"] = {
            "kubectl.kubernetes.io/last-applied-configuration": json.dumps(applied)
        }
    return {"metadata": meta}


def measure_live(kubeconfig: str, objects: str) -> dict[str, float]:
    from pawl.app.check.scanning import scan
    from pawl.check.adapters.scan import LiveScan
    from pawl.check.lint.manifest_checker import ManifestChecker
    from pawl.check.scan.collect import Collector
    from pawl.core.adapters.kube import KubeClient
    from pawl.core.release_data.store import default_release_data

    async def run() -> int:
        client = KubeClient(Path(kubeconfig), "", 60.0)
        collector = Collector(ManifestChecker(default_release_data(), "1.37"), now=time.time())
        report = await scan(LiveScan(client, collector.verdicts, servers=()), collector)
        await client.aclose()
        if report.objects != int(objects) or report.not_read:
            raise SystemExit(f"read {report.objects} objects; unavailable: {report.not_read}")
        return len(report.findings)

    started = time.perf_counter()
    findings = asyncio.run(run())
    return {
        "seconds": time.perf_counter() - started,
        "cpu": time.process_time(),
        "mb": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024,
        "found": findings,
    }


METHODS: dict[str, Callable[..., dict[str, float]]] = {
    "local": measure_local,
    "grep": measure_grep,
    "live": measure_live,
}


def run_in_processes(count: int, *argv: str) -> list[dict[str, float]]:
    """Run each measurement in a separate process, so that peak memory is measured independently."""
    out = []
    for _ in range(count):
        run = [sys.executable, __file__, "--measure", *argv]
        out.append(json.loads(subprocess.run(run, check=True, capture_output=True).stdout))
    return out


def routes(objects: int) -> dict[str, bytes]:
    """Return the response bodies by path and continue token."""
    jobs = {"resource": "cronjobs", "responseKind": {"kind": "CronJob"}, "verbs": ["list"]}
    batch = {
        "metadata": {"name": "batch"},
        "versions": [
            {"version": "v1", "resources": [jobs]},
            {"version": "v1beta1", "resources": [jobs]},
        ],
    }
    responses: dict[str, object] = {
        "/version": {"gitVersion": "v1.24.0"},
        "/api": {"items": []},
        "/apis": {"items": [batch]},
    }
    for start in range(0, objects, PAGE_SIZE):
        continue_token = str(start + PAGE_SIZE) if start + PAGE_SIZE < objects else ""
        items = [live_object(n) for n in range(start, min(start + PAGE_SIZE, objects))]
        key = "/apis/batch/v1/cronjobs" + (f"#{start}" if start else "")
        responses[key] = {"metadata": {"continue": continue_token}, "items": items}
    return {k: json.dumps(v, separators=(",", ":")).encode() for k, v in responses.items()}


def serve(directory: Path, objects: int, ready: multiprocessing.Queue[int]) -> None:
    """Build and serve the responses in this process, because children inherit peak memory usage."""
    bodies = routes(objects)
    ready.put(sum(map(len, bodies.values())))
    serve_bodies(directory, bodies, ready)


def audit_table(directory: Path, megabytes: int, count: int) -> bool:
    path = directory / "audit.log"
    size, matching = write_log(path, megabytes)
    path.read_bytes()  # warm the page cache
    print(f"audit log: {size / 1e6:.0f} MB, {matching} matching records; median of {count}\n")
    print("| method | seconds | MB/s | CPU s | records found |\n| --- | --- | --- | --- | --- |")
    target_met = True
    for method, name in (("local", "pawl, a local file"), ("grep", "grep -F, as on a host")):
        runs = run_in_processes(count, method, str(path))
        seconds = statistics.median(r["seconds"] for r in runs)
        cpu = statistics.median(r["cpu"] for r in runs)
        rate = size / seconds / 1e6
        print(f"| {name} | {seconds:.2f} | {rate:.0f} | {cpu:.2f} | {runs[0]['found']:.0f} |")
        target_met = target_met and runs[0]["found"] == matching and rate >= TARGET_MB_S
    return target_met


def live_table(directory: Path, objects: int, count: int) -> bool:
    certificate(directory)
    print("\n| live objects | MB of JSON | seconds | CPU s | peak MB | findings |")
    print("| --- | --- | --- | --- | --- | --- |")
    peaks = []
    for number in (objects, 2 * objects):
        ready: multiprocessing.Queue[int] = multiprocessing.Queue()
        server = multiprocessing.Process(target=serve, args=(directory, number, ready))
        server.start()
        try:
            size, port = ready.get(timeout=120) / 1e6, ready.get(timeout=120)
            kubeconfig = kubeconfig_of(directory, f"https://127.0.0.1:{port}")
            runs = run_in_processes(count, "live", str(kubeconfig), str(number))
        finally:
            server.terminate()
            server.join()
        peak = max(r["mb"] for r in runs)
        peaks.append(peak)
        seconds = statistics.median(r["seconds"] for r in runs)
        cpu = statistics.median(r["cpu"] for r in runs)
        print(
            f"| {number:,} | {size:.0f} | {seconds:.2f} | {cpu:.2f} | {peak:.0f} "
            f"| {runs[0]['found']:.0f} |"
        )
    return max(peaks) <= TARGET_MB and peaks[1] <= peaks[0] * 1.1


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--megabytes", type=int, default=1000)
    parser.add_argument("--objects", type=int, default=50_000)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--measure", nargs="+", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.measure:
        method, *argv = args.measure
        print(json.dumps(METHODS[method](*argv)))
        return 0
    with tempfile.TemporaryDirectory() as name:
        fast = audit_table(Path(name), args.megabytes, args.runs)
        small = live_table(Path(name), args.objects, args.runs)
    labels = {True: "met", False: "MISSED"}
    print(
        f"\ntarget {TARGET_MB_S:g} MB/s: {labels[fast]}; {TARGET_MB:g} MB with no growth: "
        f"{labels[small]}"
    )
    return 0 if fast and small else 1


if __name__ == "__main__":
    sys.exit(main())
