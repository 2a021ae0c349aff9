"""The evidence for a diagnosis, which the real scripts read from real files."""

import base64
import json
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from pawl.core.adapters.hosts import crash_evidence, inuse
from pawl.core.adapters.hosts.runtimes import pods
from pawl.core.adapters.hosts.snapshot import HostSnapshot, evaluate
from pawl.core.adapters.hosts.startup import inspection
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import ApiServer, ClusterState, Host, Installed
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.rules.diagnosis import Cause, diagnose

pytestmark = pytest.mark.anyio
API = "kube-apiserver"
MANIFEST = """\
kind: Pod
metadata: {{name: kube-apiserver, namespace: kube-system}}
spec:
  containers:
  - name: kube-apiserver
    image: registry.k8s.io/kube-apiserver:v1.34.3
    command: [kube-apiserver, --authorization-mode=RBAC, --audit-policy-file=/audit/policy.yaml]
    volumeMounts: [{{name: audit, mountPath: /audit}}]
  volumes: [{{name: audit, hostPath: {{path: "{root}"}}}}]
"""
LOG = (
    "2027-01-05T17:33:22Z stderr F E0105 17:33:22.37 1 run.go:72] command failed: cannot load "
    "{path} with token=s3cr3tvalue \x1b[2J\n2027-01-05T17:33:23Z stderr F I0105 17:33:23.1 1 bye\n"
)


class LocalShell:
    """Runs the commands for a host on this machine."""

    async def query(self, name: str, argv: Sequence[str], *, stdin: str = "", **_: Any) -> Any:
        done = subprocess.run(argv, input=stdin, capture_output=True, text=True, check=False)
        return SimpleNamespace(out=done.stdout, code=done.returncode, error_line=done.stderr)

    async def query_timed(self, *arguments: Any, **options: Any) -> Any:
        return await self.query(*arguments, **options), 0.0, 0.0


class LaterPolicy(LocalShell):
    """Reports that the audit policy was changed an hour later, because a ctime cannot be set."""

    async def query(self, *arguments: Any, **options: Any) -> Any:
        result = await super().query(*arguments, **options)
        line = r"(?m)^\d+(?=\t.*/policy\.yaml$)"
        result.out = re.sub(line, lambda seconds: str(int(seconds[0]) + 3600), result.out)
        return result


class LostConnection:
    async def query(self, *arguments: Any, **options: Any) -> Any:
        raise Unreachable("timed out")


@pytest.fixture
def root(tmp_path: Path) -> Path:
    logs = tmp_path / f"logs/kube-system_{API}-cp-1_uid/{API}"
    logs.mkdir(parents=True)
    (logs / "4.log").write_text(LOG.format(path=tmp_path / "policy.yaml"))
    (tmp_path / "manifests").mkdir()
    (tmp_path / f"manifests/{API}.yaml").write_text(MANIFEST.format(root=tmp_path))
    (tmp_path / "policy.yaml").write_text("kind: Policy\n")
    return tmp_path


async def first_cause(root: Path, connections: Any = None) -> Cause:
    layout = LayoutConfig(kind="kubeadm", manifests=f"{root}/manifests", root=f"{root}/opt")
    it = Installed(component=API, selected_version="1.34.3", state="starting", restarts=4, pod=True)
    host = Host(name="cp-1", address="x", roles=("control-plane",), reachable=True, installed=(it,))
    needed: dict[str, set[str]] = {}
    shell: Any = LocalShell()
    host = await evaluate(
        shell, "cp-1", lambda files: inspection.inspect(host, layout, files, needed=needed), 10.0
    )
    logs = f"{root}/logs"
    host = await crash_evidence.read(connections or shell, host, "cp-1", layout, needed, logs)
    servers = (ApiServer(host="cp-1", url=""),)
    return diagnose(ClusterState(cluster="c", taken_at=2e9, hosts=(host,), api_servers=servers))[0]


async def test_last_error_is_redacted_and_escaped(root: Path) -> None:
    cause = await first_cause(root)
    (line,) = cause.evidence
    assert line.startswith("Last error on cp-1 after 4 restarts: E0105")
    assert "token=[redacted]" in line
    assert line.isprintable()
    assert cause.version == "may-be"


async def test_warning_of_a_killed_component_is_not_its_error(root: Path) -> None:
    (log,) = root.glob("logs/*/*/4.log")
    log.write_text(
        "2027-01-05T21:13:53Z stderr F W0105 21:13:53.09 1 logging.go:55] [core] grpc: "
        'addrConn.createTransport failed to connect to {Addr: "127.0.0.1:2379"}\n'
    )
    cause = await first_cause(root)
    assert (cause.component, cause.evidence) == (API, ())


async def test_error_of_etcd_has_no_stack_trace(root: Path) -> None:
    (log,) = root.glob("logs/*/*/4.log")
    entry = {"level": "fatal", "ts": "2027", "msg": "discovery failed", "stacktrace": "main.go:31"}
    log.write_text(f"2027-01-05T21:13:53Z stderr F {json.dumps(entry, separators=(',', ':'))}\n")
    (line,) = (await first_cause(root)).evidence
    assert line.endswith('{"level":"fatal","msg":"discovery failed"}')


async def test_missing_file_is_the_cause_even_if_the_log_cannot_be_read(root: Path) -> None:
    (root / "policy.yaml").unlink()
    cause = await first_cause(root, LostConnection())
    assert (cause.version, cause.path) == ("is-not", f"{root}/policy.yaml")


async def test_changed_file_that_the_error_names_is_the_cause(root: Path) -> None:
    cause = await first_cause(root, LaterPolicy())
    assert (cause.version, cause.path) == ("is-not", f"{root}/policy.yaml")
    assert "revert the change" in cause.remedy


async def test_second_manifest_adds_no_flags_and_its_remedy_works(root: Path) -> None:
    (root / f"manifests/a copy; of {API}.bak").write_text(MANIFEST.format(root=root))

    def flags(files: HostSnapshot) -> list[tuple[str, str]]:
        collector = inuse._Collector(files)
        collector.add_manifests(f"{root}/manifests")
        return [(Path(f.path).name, f.flag) for f in collector.flags if "authorization" in f.flag]

    shell: Any = LocalShell()
    found = await evaluate(shell, "cp-1", flags, 10.0)
    assert found == [(f"{API}.yaml", "--authorization-mode=RBAC")]
    cause = await first_cause(root)
    assert cause.version == "is-not"
    subprocess.run(["/bin/sh", "-c", cause.command.removeprefix("sudo ")], check=True)
    assert (await first_cause(root)).version == "may-be"


async def test_crashing_version_comes_from_the_container() -> None:
    labels = {"io.kubernetes.pod.name": f"{API}-cp-1", "io.kubernetes.container.name": API}
    exited = {"imageRef": "id", "state": pods.EXITED, "createdAt": "9000000000", "labels": labels}
    image = {"id": "id", "repoTags": [f"registry.k8s.io/{API}:v1.35.1"]}
    replies = ({"containers": [exited]}, {"images": [image]})
    runtime = pods.RuntimeState(
        *(base64.b64encode(json.dumps(r).encode()).decode() for r in replies)
    )
    assert pods.facts_of(API, "cp-1", "", {API: 5.0}, runtime)["crashed_version"] == "1.35.1"
    assert "crashed_version" not in pods.facts_of(API, "cp-1", "", {API: 10.0}, runtime)
