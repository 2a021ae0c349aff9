"""Time pawl's commands, the Python API and the web UI, on a small input and one ten times larger.

    tools/setup python python bench/commands.py [PART...] [--runs 3]

lint       `pawl lint`, pluto and kubeconform, with 1,000 and 10,000 manifests.
audit      `pawl check scan` and grep, with 100 and 1,000 MB of audit logs and an empty cluster.
scan       `pawl check scan` and kubent, with 2,000 and 20,000 objects in a real API server.
snapshot   `pawl etcd snapshot`, and etcdctl followed by etcdutl, with the etcd of that server.
live       The other commands that read that server, without SSH.
local      The commands that need no cluster, such as `check changelog` with 300 and 3,000 notes.
simulated  Commands that change a cluster, and the Python API, with 10 and 100 simulated workers.
artifacts  The `artifact` commands, with a binary of 20 and 200 MB and an empty cache.
verify     `pawl verify` with 100 and 1,000 pods in Prometheus, and a pack of 3 and 30 commands.
web        The pages of `pawl serve`, with 100 and 1,000 clusters.

The first five parts need etcd and kube-apiserver in pawl's cache (`tools/artifacts cluster`). The
other tools are taken from PATH, and the exit code is 1 if one is missing. kubeconform uses the
API server's schemas, so it downloads nothing. The tools do not check the same things: kubeconform
validates every field, and `pawl check scan` reads every kind of object and forecasts the drains.

Each figure is the median for whole processes, including their start. It excludes the servers' CPU
time, but includes that of the simulator.
"""

import argparse
import compileall
import json
import os
import sys
import tempfile
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

import _inputs
import _simulated
import _verification
import _web_ui
from _live_api import LiveApi, live_api
from _timing import PAWL, SIZES, Command, Table, measure

import pawl
from support.fake_releases import fake_binary, write_checksum_files
from support.versions import NEW, NEW_MINOR

APPLICATIONS, RELEASE_NOTES, AUDIT_LOG_BYTES, BINARY_BYTES = 200, 300, 100_000_000, 20_000_000
"""The sizes of the small inputs."""
OBJECTS = 10 * APPLICATIONS
FIXED_COST_COMMANDS = (
    "--version",
    "--help",
    "run --help",
    "config schema",
    "config completion bash",
    "demo --speed 10000000",
)


def last_outdated_application(size: int) -> str:
    return f"app-{max(filter(_inputs.is_outdated, range(APPLICATIONS * size)))}"


def compare_lint(table: Table, size: int, directory: Path, server: LiveApi) -> None:
    numbers = range(APPLICATIONS * size)
    texts = [text for number in numbers for text in _inputs.documents(number)]
    items = [o for n in numbers for o in _inputs.application(n, outdated=_inputs.is_outdated(n))]
    as_json = json.dumps({"apiVersion": "v1", "items": items, "kind": "List"}, indent=4)
    layouts = {
        "documents in one file": {"all.yaml": "---\n".join(texts)},
        "one YAML List": {"all.yaml": _inputs.as_list(texts)},
        "one JSON List": {"all.json": as_json},
        "one file per object": {f"{number}.yaml": text for number, text in enumerate(texts)},
    }
    server.write_schemas(directory / "schemas", {item["kind"] for item in items})
    schemas = "schemas/{{.ResourceKind}}-{{.ResourceAPIVersion}}.json"
    for label, files in layouts.items():
        manifests = Path(tempfile.mkdtemp(dir=directory))
        for name, text in files.items():
            (manifests / name).write_text(text)
        tools: dict[str, list[Command]] = {
            "pawl": [[*PAWL, "lint", "--kube-version", NEW_MINOR, manifests.name]],
            "pluto": [["pluto", "detect-files", "-t", f"k8s=v{NEW}", "-d", manifests.name]],
            "kubeconform": [["kubeconform", "-schema-location", schemas, manifests.name]],
        }
        table.compare(f"lint, {label}", size, directory, tools, last_outdated_application(size))


def compare_scan(table: Table, size: int, _: Path, server: LiveApi) -> None:
    kubeconfig = server.api.kubeconfig
    tools: dict[str, list[Command]] = {
        "pawl": [
            [*PAWL, "check", "scan", "--to", NEW_MINOR, "--kubeconfig", kubeconfig, "-o", "json"]
        ],
        "kubent": [["kubent", "--target-version", NEW, "--kubeconfig", kubeconfig]],
    }
    # kubent resolves the paths in a kubeconfig from the working directory.
    table.compare("check scan", size, kubeconfig.parent, tools, last_outdated_application(size))


def compare_snapshot(table: Table, size: int, directory: Path, server: LiveApi) -> None:
    url, ca, certificate, key = server.etcd_access
    credentials = (f"--endpoints={url}", f"--cacert={ca}", f"--cert={certificate}", f"--key={key}")
    save: Command = ["etcdctl", *credentials, "snapshot", "save", "saved.db"]
    tools: dict[str, list[Command]] = {
        "pawl": [[*PAWL, "etcd", "snapshot"]],
        "etcdctl": [save],
        "etcdctl and etcdutl": [save, ["etcdutl", "snapshot", "status", "saved.db"]],
    }
    table.compare("etcd snapshot", size, directory, tools)
    megabytes = next((directory / "backups").glob("*.db")).stat().st_size / 1e6
    print(f"The snapshot of {OBJECTS * size:,} objects has {megabytes:.0f} MB.")


def init_command(server: LiveApi) -> str:
    url, ca, certificate, key = server.etcd_access
    etcd = f"--etcd-endpoints {url} --etcd-ca {ca} --etcd-cert {certificate} --etcd-key {key}"
    return f"init --no-ssh --force --kubeconfig {server.api.kubeconfig} {etcd}"


def time_live(table: Table, size: int, directory: Path, server: LiveApi) -> None:
    table.pawl("init --no-ssh", size, directory, init_command(server))
    for line in ("config check", "status", "check versions", "check inventory", "check workloads"):
        table.pawl(line, size, directory, line)
    table.pawl("plan --no-binaries", size, directory, f"plan --to {NEW} --no-binaries")
    table.pawl("etcd verify", size, directory, "etcd verify --revision 1")
    for line in ("verify probe start", "verify probe status", "verify probe stop"):
        table.pawl(line, size, directory, line, once=True)


def time_local(table: Table, size: int, directory: Path) -> None:
    (directory / "CHANGELOG-1.34.md").write_text(_inputs.changelog(RELEASE_NOTES * size))
    table.pawl("check changelog", size, directory, "check changelog 1.33 1.34 --source .")
    if size == SIZES[0]:
        for line in FIXED_COST_COMMANDS:
            table.pawl(line, size, directory, line)


def time_artifacts(table: Table, size: int, directory: Path) -> None:
    binary = fake_binary("kubelet", "1.99.0") + os.urandom(BINARY_BYTES * size)
    (directory / "kubelet").write_bytes(binary)
    write_checksum_files(directory)
    commands = {
        "import": ". kubelet 1.99.0",
        "fetch": "kubelet 1.99.0 --source cache",
        "list": "",
        "prune": "--max-gb 0 --now",
    }
    with mock.patch.dict(os.environ, PAWL_CACHE=str(directory / "cache")):
        for name, arguments in commands.items():
            sample, _ = measure([*PAWL, "artifact", name, *arguments.split()], directory)
            table.add(f"artifact {name}", "pawl", size, sample)


def compare_audit_log(table: Table, size: int, directory: Path, server: LiveApi) -> None:
    records = (_inputs.audit_record(number, deprecated=number == 0) for number in range(5000))
    block = b"\n".join(records) + b"\n"
    with (directory / "audit.log").open("wb") as log:
        log.writelines([block] * (AUDIT_LOG_BYTES * size // len(block)))
    scan = ("check", "scan", "--to", NEW_MINOR, "--audit-log=audit.log", "--audit-days=10000")
    tools: dict[str, list[Command]] = {
        "pawl": [[*PAWL, *scan, "--kubeconfig", server.api.kubeconfig]],
        "grep": [["grep", "-aF", "k8s.io/deprecated", "audit.log"]],
    }
    table.compare("check scan --audit-log", size, directory, tools, "operator-0")


SERVER_PARTS = {
    "lint": compare_lint,
    "audit": compare_audit_log,
    "scan": compare_scan,
    "snapshot": compare_snapshot,
    "live": time_live,
}
OTHER_PARTS = {
    "local": time_local,
    "simulated": _simulated.time_all,
    "artifacts": time_artifacts,
    "verify": _verification.time_all,
    "web": _web_ui.time_pages,
}
PARTS = (*SERVER_PARTS, *OTHER_PARTS)


def time_with_server(table: Table, size: int, parts: set[str]) -> None:
    with tempfile.TemporaryDirectory() as name, live_api(Path(name)) as server:
        directory = Path(name, "workstation")
        directory.mkdir()
        for part, function in SERVER_PARTS.items():
            if part not in parts:
                continue
            if part not in ("lint", "audit") and not (directory / "pawl.yaml").exists():
                server.fill(OBJECTS * size)
                measure([*PAWL, *init_command(server).split()], directory)
            function(table, size, directory, server)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: all")
    parser.add_argument("--runs", type=int, default=3)
    args = parser.parse_args()
    parts = set(args.parts or PARTS)
    if unknown := parts.difference(PARTS):
        parser.error(f"unknown part {min(unknown)}; choose from {', '.join(PARTS)}")
    table = Table(args.runs)
    compileall.compile_dir(Path(pawl.__file__).parent, quiet=1)  # as pip does at installation
    for size in SIZES:
        if not parts.isdisjoint(SERVER_PARTS):
            time_with_server(table, size, parts)
        for part, function in OTHER_PARTS.items():
            if part in parts:
                with tempfile.TemporaryDirectory() as directory:
                    function(table, size, Path(directory))
    print(f"\n{table.markdown()}")
    if table.missing:
        print(f"\nNot compared, because not on PATH: {', '.join(sorted(table.missing))}")
    return 1 if table.missing else 0


if __name__ == "__main__":
    sys.exit(main())
