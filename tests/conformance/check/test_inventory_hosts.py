"""The client inventory reads pod binaries and audit logs over a real sshd."""

import gzip
import json
import shutil
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from pawl.check.adapters.inventory import processes
from pawl.check.adapters.inventory.callers import CallerSummary, summarize_calls
from pawl.check.adapters.scan.audit import AuditLogReader, audit_log_from_flags
from pawl.check.inventory.facts import WorkloadFact
from pawl.core.adapters.hosts import Connections, Inventory
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import HostConfig
from support.sshd import SSHD, sshd

pytestmark = [pytest.mark.anyio, pytest.mark.skipif(not Path(SSHD).exists(), reason="no sshd")]
UID = "0f9c1c1e-7b1d-4a0e-8a3d-6f5f3a1c2b3d"
GO = shutil.which("containerd") or shutil.which("runc")


@pytest.fixture(scope="module")
def ssh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshConfig]:
    with sshd(tmp_path_factory.mktemp("sshd"), user="ops") as config:
        yield config


@pytest.fixture
async def connections(ssh: SshConfig) -> AsyncIterator[Connections]:
    hosts = (HostConfig(name="worker-1", address="127.0.0.1", roles=("worker",)),)
    created = Connections(ssh, Inventory(hosts))
    yield created
    await created.aclose()


def process(proc: Path, pid: int, cgroup: str, exe: Path) -> None:
    directory = proc / str(pid)
    directory.mkdir(parents=True)
    (directory / "cgroup").write_text(cgroup)
    (directory / "exe").symlink_to(exe)


def workload(name: str, uid: str, node: str = "node-1") -> WorkloadFact:
    return WorkloadFact(kind="Deployment", namespace="web", name=name, pods=((uid, node),))


@pytest.mark.skipif(GO is None, reason="no Go binary on this machine")
async def test_binary_of_a_pod_is_found_by_its_cgroup(
    connections: Connections, tmp_path: Path
) -> None:
    proc = tmp_path / "proc"
    assert GO
    dashes = UID
    under = UID.replace("-", "_").replace("0f9c", "1f9c")
    process(proc, 11, f"0::/kubepods.slice/kubepods-pod{under}.slice/cri-1.scope\n", Path(GO))
    process(proc, 12, f"0::/kubepods/burstable/pod{dashes}/ab\n", Path("/bin/sh"))
    process(proc, 13, f"0::/kubepods/burstable/pod{dashes}/cd\n", Path(GO))
    process(proc, 14, "0::/system.slice/containerd.service\n", Path(GO))
    process(proc, 15, "0::/kubepods/pod99999999-0000-0000-0000-000000000000/x\n", Path(GO))
    found, unread = await processes.read(
        connections,
        {"node-1": "worker-1"},
        [
            workload("cgroupfs", UID),
            workload("systemd", UID.replace("0f9c", "1f9c")),
            workload("elsewhere", UID.replace("0f9c", "2f9c"), node="node-9"),
        ],
        proc=str(proc),
    )
    assert unread == ()
    assert {b.workload for b in found} == {"Deployment web/cgroupfs", "Deployment web/systemd"}
    assert all(b.go.startswith("go1.") and b.where == "worker-1" for b in found)


async def test_binary_path_with_a_newline_cannot_forge_another_process(
    connections: Connections, tmp_path: Path
) -> None:
    """The path could be parsed as a "pid, pod, binary" record for another pod or a host file."""
    proc = tmp_path / "proc"
    exe = tmp_path / f"x\n../../secret\t{UID}\ty\n7\tnobody\tz"
    (tmp_path / "x\n..").mkdir()
    shutil.copy(str(GO), exe)
    process(proc, 11, f"0::/kubepods/pod{UID}/a\n", exe)
    process(proc, 7, "0::/system.slice/other.service\n", Path(str(GO)))
    found, unread = await processes.read(
        connections, {"node-1": "worker-1"}, [workload("x", UID)], proc=str(proc)
    )
    assert unread == ()
    (binary,) = found
    assert binary.path.isprintable()


@pytest.mark.skipif(GO is None, reason="no Go binary on this machine")
async def test_pod_cannot_impersonate_or_crowd_out_another_pod(
    connections: Connections, tmp_path: Path
) -> None:
    proc, hostile = tmp_path / "proc", UID.replace("0f9c", "1f9c")
    for pid in range(1000, 1000 + processes.MAX_PROCESSES):
        process(proc, pid, f"0::/kubepods/pod{hostile}/a/pod{UID}\n", Path("/bin/busybox"))
    shutil.copy(str(GO), tmp_path / "impostor")
    process(proc, 10, f"0::/kubepods/pod{hostile}/a/pod{UID}\n", tmp_path / "impostor")
    process(proc, 9, f"0::/kubepods/pod{UID}/a\n", Path(str(GO)))
    workloads = [workload("victim", UID), workload("hostile", hostile)]
    found, _ = await processes.read(connections, {"node-1": "worker-1"}, workloads, proc=str(proc))
    paths = {binary.workload: binary.path for binary in found}
    assert paths["Deployment web/victim"] == str(GO)


async def test_unreadable_binary_is_reported(connections: Connections, tmp_path: Path) -> None:
    proc = tmp_path / "proc"
    process(proc, 11, f"0::/kubepods/pod{UID}/a\n", tmp_path)  # a directory cannot be opened
    found, unread = await processes.read(
        connections, {"node-1": "worker-1"}, [workload("x", UID)], proc=str(proc)
    )
    assert found == ()
    assert "1 binaries are not readable" in unread[0].why


def record(user: str, agent: str, time: str = "2026-11-20T10:00:00.000000Z", **more: object) -> str:
    """Build an audit record with the fields in the order that kube-apiserver writes them."""
    return json.dumps(
        {
            "kind": "Event",
            "apiVersion": "audit.k8s.io/v1",
            "level": "Metadata",
            "auditID": "1",
            "stage": "ResponseComplete",
            "requestURI": "/api",
            "verb": "list",
            "user": {"username": user, "uid": "u", "groups": ["system:authenticated"]},
            "sourceIPs": ["198.18.0.1"],
            "userAgent": agent,
            "requestReceivedTimestamp": time,
            **more,
        },
        separators=(",", ":"),
    )


def deprecated_fields(name: str) -> dict[str, object]:
    return {
        "objectRef": {
            "resource": "flowschemas",
            "namespace": 'a"}',
            "name": name,
            "apiGroup": "flowcontrol.apiserver.k8s.io",
            "apiVersion": "v1beta3",
            "resourceVersion": "7",
            "subresource": "status",
        },
        "annotations": {"k8s.io/deprecated": "true", "k8s.io/removed-release": "1.32"},
    }


SA = "system:serviceaccount:web:app"
LOG = [
    record(SA, "app/v1 (linux)"),
    record(SA, "app/v1 (linux)", "2026-11-20T11:00:00.000000Z", **deprecated_fields("x")),
    record(SA, "app/v1 (linux)", **deprecated_fields("y")),
    record("ada", 'odd "agent"\tx'),
    record("ada", "pawl/0.1.0"),
    record(SA, "app/v1 (linux)").replace("ResponseComplete", "RequestReceived"),
]
EXPECTED = {
    (SA, "app/v1 (linux)"): (
        3,
        "2026-11-20T11:00:00.000000Z",
        (("flowcontrol.apiserver.k8s.io/v1beta3/flowschemas", "1.32"),),
    ),
    ("ada", 'odd "agent"\tx'): (1, "2026-11-20T10:00:00.000000Z", ()),
    ("bob", "kubectl/v1.30"): (1, "2026-11-20T10:00:00.000000Z", ()),
}


async def summarize(logs: AuditLogReader) -> CallerSummary:
    return summarize_calls([fact async for facts in logs.read() for fact in facts])


def remote_reader(connections: Connections, *flags: str) -> AuditLogReader:
    return AuditLogReader(hosts=[audit_log_from_flags("worker-1", flags)], connections=connections)


async def test_remote_and_local_audit_logs_give_the_same_summary(
    connections: Connections, tmp_path: Path
) -> None:
    log, packed = tmp_path / "audit.log", tmp_path / "audit-2026-11-19T00-00-00.000.log.gz"
    log.write_text("\n".join(LOG) + "\n")
    with gzip.open(packed, "wt") as file:
        file.write(record("bob", "kubectl/v1.30") + "\n")
    for logs in (
        remote_reader(connections, "--v=2", f"--audit-log-path={log}"),
        AuditLogReader(files=[log, packed]),
    ):
        found = await summarize(logs)
        assert (found.unread, found.logged) == ((), True)
        by = {(c.user, c.agent): (c.count, c.last, c.deprecated) for c in found.calls}
        assert by == EXPECTED, "only pawl's own calls are omitted"


async def test_missing_audit_log_is_reported_but_disabled_auditing_is_not(
    connections: Connections, tmp_path: Path
) -> None:
    absent = await summarize(remote_reader(connections, "--audit-log-path=/no/such/audit.log"))
    assert not absent.logged
    assert [u.source for u in absent.unread] == ["hosts/worker-1/no/such/audit.log"]
    none = await summarize(remote_reader(connections, "--v=2"))
    assert (none.unread, none.logged) == ((), False)
    missing = await summarize(AuditLogReader(files=[tmp_path / "none"]))
    assert "No such file" in missing.unread[0].why


async def test_unparsable_audit_lines_are_counted(connections: Connections, tmp_path: Path) -> None:
    log = tmp_path / "audit.log"
    log.write_text(f"{LOG[0]}\npanic: something\n{{}}\n")
    for logs in (
        remote_reader(connections, f"--audit-log-path={log}"),
        AuditLogReader(files=[log]),
    ):
        found = await summarize(logs)
        assert [u.why for u in found.unread] == ["2 audit records could not be parsed"]
        assert len(found.calls) == 1
