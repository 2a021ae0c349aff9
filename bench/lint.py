"""Benchmark `pawl lint` with 10,000 documents of 2 KB, in one file and in 10,000 files.

The target is at most 1 s. The documents are a realistic mix of Deployments, Services, ConfigMaps,
Ingresses and other kinds. One in 200 uses an API that is removed in the target version.

A second table times complete processes, as a pre-commit hook would start them, on one small file,
the same documents and TREE if given. It includes pluto and kubent if they are installed.

    python bench/lint.py [DOCUMENTS [TREE]]
"""

from __future__ import annotations

import json
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from pawl.check.adapters.manifests.linting import Linter
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.core.release_data.store import ReleaseData

SIZE = 2048
REMOVED_API = {"apiVersion": "policy/v1beta1", "kind": "PodDisruptionBudget"}
COMMON = (
    ("apps/v1", "Deployment"),
    ("v1", "Service"),
    ("v1", "ConfigMap"),
    ("networking.k8s.io/v1", "Ingress"),
    ("batch/v1", "CronJob"),
    ("monitoring.coreos.com/v1", "ServiceMonitor"),
)


INGRESS = """\
  rules:
  - http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: web, port: {number: 80}}}
"""


def document(number: int) -> bytes:
    api, kind = COMMON[number % len(COMMON)] if number % 200 else tuple(REMOVED_API.values())
    text = (
        f"apiVersion: {api}\nkind: {kind}\nmetadata:\n  name: object-{number}\n"
        f"  namespace: team-{number % 40}\nspec:\n{INGRESS if kind == 'Ingress' else ''}"
        "  template:\n    spec:\n      containers:\n"
    )
    line = 0
    while len(text) < SIZE:
        text += f"        - name: c{line}\n          image: registry.example/app:{number}.{line}\n"
        text += "          resources: {limits: {cpu: 1}}\n"
        text += "          volumeMounts: [{name: x, readOnly: true}]\n"
        line += 1
    return text.encode()


def measure(label: str, run: Callable[[Linter], None]) -> None:
    seconds, cpu = [], []
    linter = None
    for _ in range(3):
        started, cpu_started = time.perf_counter(), time.process_time()
        linter = Linter(ManifestChecker(ReleaseData(), "1.37"))
        run(linter)
        seconds.append(time.perf_counter() - started)
        cpu.append(time.process_time() - cpu_started)
    assert linter is not None
    wall = sorted(seconds)[1]
    print(
        f"| {label} | {linter.documents:,} | {linter.files:,} | {len(linter.findings)} "
        f"| {wall:.2f} s | {sorted(cpu)[1]:.2f} s | {linter.documents / wall:,.0f} |"
    )


OTHER_TOOLS = {
    "pluto": ("pluto", "detect-files", "--ignore-deprecations", "--ignore-removals", "-d"),
    "kubent": ("kubent", "--cluster=false", "--helm3=false", "--filename"),
}
"""Comparable tools, with the command that scans a directory."""


def compare_processes(label: str, directory: Path) -> None:
    """Print each tool's CPU time for scanning `directory`, as the median of five runs."""
    pawl = (sys.executable, "-m", "pawl", "lint", "--kube-version", "1.37")
    commands = {"pawl": pawl} | {n: argv for n, argv in OTHER_TOOLS.items() if shutil.which(n)}
    for name, argv in commands.items():
        cpu = []
        for _ in range(6):  # the first run warms the page cache
            before = resource.getrusage(resource.RUSAGE_CHILDREN)
            result = subprocess.run([*argv, str(directory)], capture_output=True)
            if result.returncode and not result.stdout:  # Findings also set an exit code.
                raise RuntimeError(f"{name} failed: {result.stderr.decode(errors='replace')}")
            after = resource.getrusage(resource.RUSAGE_CHILDREN)
            used = after.ru_utime - before.ru_utime + after.ru_stime - before.ru_stime
            cpu.append(used)
        print(f"| {label} | {name} | {sorted(cpu[1:])[2]:.2f} s |")


def main() -> None:
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 10_000
    documents = [document(n) for n in range(count)]
    with tempfile.TemporaryDirectory() as directory:
        one, many = Path(directory, "one"), Path(directory, "many")
        one.mkdir()
        many.mkdir()
        (one / "all.yaml").write_bytes(b"---\n".join(documents))
        for number, data in enumerate(documents):
            (many / f"{number}.yaml").write_bytes(data)
        items = [
            {
                "apiVersion": api,
                "kind": kind,
                "metadata": {"name": f"o{n}"},
                "data": {"x": "y" * 1900},
            }
            for n in range(count)
            for api, kind in [COMMON[n % len(COMMON)]]
        ]
        list_file = Path(directory, "list.json")
        list_file.write_text(
            json.dumps({"apiVersion": "v1", "kind": "List", "items": items}, indent=1)
        )
        print(
            "| input | documents | files | findings | wall time, median of 3 | CPU time | "
            "documents/s |"
        )
        print("|---|---|---|---|---|---|---|")
        measure("one YAML file", lambda linter: linter.path(str(one)))
        measure("one file per document", lambda linter: linter.path(str(many)))
        measure("one JSON list", lambda linter: linter.path(str(list_file)))
        small = Path(directory, "small")
        small.mkdir()
        (small / "one.yaml").write_bytes(document(1))
        print("\n| input | tool | CPU time, median of 5 |\n|---|---|---|")
        compare_processes("one small file", small)
        compare_processes(f"{count:,} files", many)
        if len(sys.argv) > 2:
            compare_processes(Path(sys.argv[2]).name, Path(sys.argv[2]))


if __name__ == "__main__":
    main()
