"""Measure the time and memory needed to read 20,000 pods.

A loopback TLS server returns pages of 500 realistic pods (about 6.7 kB each, 134 MB in total). Each
method runs in a separate process, so that peak memory is measured independently.

    python bench/status.py [--pods 20000] [--runs 3]
"""

from __future__ import annotations

import argparse
import asyncio
import datetime
import importlib.util
import ipaddress
import json
import multiprocessing
import resource
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

PAGE = 500
TARGET_SECONDS, TARGET_MB = 2.0, 150


def certificate(directory: Path) -> tuple[Path, Path]:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "bench")])
    now = datetime.datetime.now(datetime.UTC)
    signed = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(now - datetime.timedelta(minutes=5))
        .not_valid_after(now + datetime.timedelta(days=1))
        .add_extension(
            x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]), False
        )
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .sign(key, hashes.SHA256())
    )
    crt, pem = directory / "crt.pem", directory / "key.pem"
    crt.write_bytes(signed.public_bytes(serialization.Encoding.PEM))
    pem.touch(mode=0o600)
    pem.write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.TraditionalOpenSSL,
            serialization.NoEncryption(),
        )
    )
    return crt, pem


def pod(number: int) -> dict[str, object]:
    """Return a realistic pod object, most of which consists of managed fields."""
    app = f"app-{number % 400}"
    managed: dict[str, object] = {f"f:field-{i}": {"f:value": {}, "f:other": {}} for i in range(90)}
    container = {
        "name": "main",
        "image": f"registry.example/{app}:1.0",
        "env": [{"name": f"VARIABLE_{i}", "value": "x" * 20} for i in range(12)],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
        "volumeMounts": [{"name": "token", "mountPath": "/var/run/secrets", "readOnly": True}],
    }
    return {
        "metadata": {
            "name": f"{app}-5d8f7c9b6-{number:05d}",
            "namespace": f"ns-{number % 50}",
            "uid": f"00000000-0000-0000-0000-{number:012d}",
            "resourceVersion": str(number),
            "creationTimestamp": "2026-01-01T00:00:00Z",
            "labels": {"app": app, "pod-template-hash": "5d8f7c9b6"},
            "ownerReferences": [
                {
                    "apiVersion": "apps/v1",
                    "kind": "ReplicaSet",
                    "name": f"{app}-5d8f7c9b6",
                    "uid": "0",
                    "controller": True,
                }
            ],
            "managedFields": [
                {
                    "manager": m,
                    "operation": "Update",
                    "apiVersion": "v1",
                    "time": "2026-01-01T00:00:00Z",
                    "fieldsType": "FieldsV1",
                    "fieldsV1": managed,
                }
                for m in ("kube-controller-manager",)
            ],
        },
        "spec": {
            "nodeName": f"node-{number % 500}",
            "containers": [container],
            "volumes": [{"name": "token", "projected": {"sources": []}}],
            "tolerations": [{"key": f"t{i}", "operator": "Exists"} for i in range(4)],
        },
        "status": {
            "phase": "Running",
            "conditions": [
                {"type": t, "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}
                for t in ("Initialized", "Ready", "ContainersReady", "PodScheduled")
            ],
        },
    }


def serve(directory: Path, pods: int, ready: multiprocessing.Queue[int]) -> None:
    """Serve the pod list. The responses are built before the measurement starts."""
    bodies: dict[str, bytes] = {}
    for start in range(0, pods, PAGE):
        continue_token = str(start + PAGE) if start + PAGE < pods else ""
        page = {
            "kind": "PodList",
            "apiVersion": "v1",
            "metadata": {"continue": continue_token, "resourceVersion": "1"},
            "items": [pod(n) for n in range(start, min(start + PAGE, pods))],
        }
        key = f"/api/v1/pods#{start}" if start else "/api/v1/pods"
        bodies[key] = json.dumps(page, separators=(",", ":")).encode()
    ready.put(sum(map(len, bodies.values())))
    serve_bodies(directory, bodies, ready)


def serve_bodies(
    directory: Path, bodies: dict[str, bytes], ready: multiprocessing.Queue[int]
) -> None:
    """Serve `bodies` over HTTPS with keep-alive, and put the port into `ready`.

    Keys are a path or "path#continue". Other paths return an empty list. A watch stays open
    without any events.
    """
    empty = b'{"kind":"List","apiVersion":"v1","metadata":{"resourceVersion":"1"},"items":[]}'

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while line := await reader.readline():
            target = line.split()[1].decode()
            while (await reader.readline()).strip():
                pass
            path, _, query = target.partition("?")
            if "watch=1" in query:
                writer.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
                continue
            token = dict(p.split("=", 1) for p in query.split("&") if "=" in p).get("continue", "")
            body = bodies.get(f"{path}#{token}" if token else path, empty)
            head = (
                f"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
            )
            writer.write(head.encode() + b"\r\n\r\n" + body)
            await writer.drain()
        writer.close()

    async def run() -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(directory / "crt.pem", directory / "key.pem")
        server = await asyncio.start_server(handle, "127.0.0.1", 0, ssl=context)
        ready.put(server.sockets[0].getsockname()[1])
        await server.serve_forever()

    asyncio.run(run())


def read_for_status(kubeconfig: Path, url: str) -> int:
    """Read the pods as `pawl status` does."""
    from pawl.core.adapters.kube import KubeClient, KubeReader

    async def read() -> int:
        client = KubeClient(kubeconfig, url, 30.0)
        facts = await KubeReader(client)._pods()
        await client.aclose()
        return len(facts)

    return asyncio.run(read())


def read_for_plan(kubeconfig: Path, url: str) -> int:
    """Read the pods as `pawl plan` does, for the cluster state, add-ons and workload moves."""
    from pawl.check.adapters.inventory import workloads
    from pawl.core.adapters.kube import KubeClient, KubeReader
    from pawl.core.formats.workloads.collector import KIND_SCHEMAS, WorkloadCollector
    from pawl.core.model.kube.kinds import PATHS

    async def read() -> int:
        client = KubeClient(kubeconfig, url, 30.0)
        with client.gathered.gathering():
            facts = await KubeReader(client)._pods()
            running, _ = await workloads.pods(client)
            collector = WorkloadCollector()
            async for page in client.pages(PATHS["Pod"], KIND_SCHEMAS["Pod"]):
                collector.add("Pod", page)
        await client.aclose()
        counts_match = len(facts) == sum(map(len, running.values())) == len(collector.facts().pods)
        return len(facts) if counts_match else 0

    return asyncio.run(read())


def read_with_official_client(kubeconfig: Path, url: str) -> int:
    """Read the pods page by page with the official Python client and its models."""
    from kubernetes import client, config  # type: ignore[import-not-found]

    config.load_kube_config(str(kubeconfig))
    api = client.CoreV1Api()
    count, continue_token = 0, None
    while True:
        page = api.list_pod_for_all_namespaces(limit=PAGE, _continue=continue_token)
        count += len(page.items)
        continue_token = page.metadata._continue
        if not continue_token:
            return count


METHODS = {"pawl": read_for_status, "plan": read_for_plan, "official": read_with_official_client}


def measure(method: str, kubeconfig: Path, url: str) -> None:
    """Run one method, and print its duration, peak memory in MB and pod count as JSON."""
    started = time.perf_counter()
    count = METHODS[method](kubeconfig, url)
    seconds = time.perf_counter() - started
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    print(json.dumps({"seconds": seconds, "cpu": time.process_time(), "mb": peak, "pods": count}))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--pods", type=int, default=20_000)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--measure", nargs=3, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.measure:
        method, kubeconfig, url = args.measure
        measure(method, Path(kubeconfig), url)
        return 0
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        certificate(directory)
        ready: multiprocessing.Queue[int] = multiprocessing.Queue()
        server = multiprocessing.Process(target=serve, args=(directory, args.pods, ready))
        server.start()
        try:
            size, port = ready.get(timeout=120), ready.get(timeout=120)
            return report(directory, args, size, f"https://127.0.0.1:{port}")
        finally:
            server.terminate()
            server.join()


def kubeconfig_of(directory: Path, url: str) -> Path:
    kubeconfig = directory / "kubeconfig"
    kubeconfig.write_text(
        yaml.safe_dump(
            {
                "current-context": "b",
                "contexts": [{"name": "b", "context": {"cluster": "b", "user": "b"}}],
                "clusters": [
                    {
                        "name": "b",
                        "cluster": {
                            "server": url,
                            "certificate-authority": str(directory / "crt.pem"),
                        },
                    }
                ],
                "users": [{"name": "b", "user": {"token": "bench"}}],
            }
        )
    )
    return kubeconfig


def report(directory: Path, args: argparse.Namespace, size: int, url: str) -> int:
    kubeconfig = kubeconfig_of(directory, url)
    print(f"{args.pods} pods, {size / 1e6:.0f} MB of JSON over TLS, median of {args.runs}\n")
    print(
        "| method | seconds | CPU seconds, including imports | peak MB |\n| --- | --- | --- | --- |"
    )
    target_met = True
    for method in METHODS:
        if method == "official" and importlib.util.find_spec("kubernetes") is None:
            print("| official client | not installed | | |")
            continue
        runs = []
        for _ in range(args.runs if method == "pawl" else 1):
            argv = [sys.executable, __file__, "--measure", method, str(kubeconfig), url]
            result = subprocess.run(argv, check=True, capture_output=True, text=True)
            runs.append(json.loads(result.stdout))
        if any(r["pods"] != args.pods for r in runs):
            raise SystemExit(f"{method} read {runs[0]['pods']} pods")
        seconds = statistics.median(r["seconds"] for r in runs)
        peak = max(r["mb"] for r in runs)
        cpu = statistics.median(r["cpu"] for r in runs)
        print(f"| {method} | {seconds:.2f} | {cpu:.2f} | {peak:.0f} |")
        if method == "pawl":
            target_met = seconds <= TARGET_SECONDS and peak <= TARGET_MB
    print(f"\ntarget: {TARGET_SECONDS:g} s, {TARGET_MB} MB: {'met' if target_met else 'MISSED'}")
    return 0 if target_met else 1


if __name__ == "__main__":
    sys.exit(main())
