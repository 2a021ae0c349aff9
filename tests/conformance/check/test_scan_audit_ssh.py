"""Audit logs, including rotated and compressed files, are filtered on the host over a real sshd."""

import gzip
import json
import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from pawl.check.adapters.scan.audit import AuditLog, read_remote_log
from pawl.check.scan.auditlog import DEPRECATED
from pawl.check.scan.facts import AuditLogFile, ClientCalls, ScanFact, ScanNote, UnavailableSource
from pawl.core.adapters.hosts import Connections, Inventory
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import HostConfig
from support.sshd import SSHD, sshd

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.skipif(not Path(SSHD).exists(), reason="no sshd on this machine"),
]
HOST = HostConfig(name="cp-1", address="127.0.0.1", roles=("control-plane",))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshConfig]:
    with sshd(tmp_path_factory.mktemp("sshd"), user="ops") as config:
        yield config


def record(agent: str, time_: str, *, deprecated: bool = True) -> bytes:
    notes = {"k8s.io/deprecated": "true", "k8s.io/removed-release": "1.25"} if deprecated else {}
    return json.dumps(
        {
            "stage": "ResponseComplete",
            "verb": "list",
            "user": {"username": "v"},
            "userAgent": agent,
            "objectRef": {
                "resource": "cronjobs",
                "apiGroup": "batch",
                "apiVersion": "v1beta1" if deprecated else "v1",
            },
            "requestReceivedTimestamp": time_,
            "annotations": notes,
        },
        separators=(",", ":"),
    ).encode()


async def read(server: SshConfig, path: str, days: float = 7.0) -> tuple[ScanFact, ...]:
    connections = Connections(server, Inventory((HOST,)))
    try:
        log = AuditLog(host="cp-1", path=path)
        return await read_remote_log(connections, log, [DEPRECATED], days)
    finally:
        await connections.aclose()


async def test_current_and_rotated_logs_are_read(server: SshConfig, tmp_path: Path) -> None:
    log = tmp_path / "audit.log"
    quiet = record("quiet/1", "2026-11-22T00:00:00Z", deprecated=False)
    log.write_bytes(
        b"\n".join([quiet, record("now/1", "2026-11-23T10:00:00Z"), quiet.replace(b"22T", b"23T")])
        + b"\n"
    )
    rotated = tmp_path / "audit-2026-11-21T00-00-00.000.log"
    rotated.write_bytes(record("rotated/1", "2026-11-21T10:00:00Z") + b"\n")
    packed = tmp_path / "audit-2026-11-20T00-00-00.000.log.gz"
    packed.write_bytes(gzip.compress(record("packed/1", "2026-11-20T10:00:00Z") + b"\n"))
    old = tmp_path / "audit-2025-01-01T00-00-00.000.log"
    old.write_bytes(record("old/1", "2025-01-01T10:00:00Z") + b"\n")
    os.utime(old, (time.time() - 90 * 86400,) * 2)
    (tmp_path / "audit-policy.yaml").write_text("not a log")
    facts = await read(server, str(log))
    assert {f.agent for f in facts if isinstance(f, ClientCalls)} == {
        "now/1",
        "rotated/1",
        "packed/1",
    }
    logs = {Path(f.file).name: f for f in facts if isinstance(f, AuditLogFile)}
    assert logs.keys() == {log.name, rotated.name, packed.name}
    assert logs[log.name].first[:10] == "2026-11-22"
    assert not [f for f in facts if isinstance(f, UnavailableSource)]


async def test_records_are_streamed_and_aggregated(server: SshConfig, tmp_path: Path) -> None:
    log = tmp_path / "audit.log"
    log.write_bytes((record("busy/1", "2026-11-23T10:00:00Z") + b"\n") * 20_000)
    (call,) = [f for f in await read(server, str(log)) if isinstance(f, ClientCalls)]
    assert call.count == 20_000


async def test_missing_log_is_reported_as_unavailable(server: SshConfig, tmp_path: Path) -> None:
    facts = await read(server, str(tmp_path / "none.log"))
    (missed,) = facts
    assert isinstance(missed, UnavailableSource)
    assert missed.where == f"hosts/cp-1{tmp_path}/none.log"
    (missed,) = await read(server, "?")
    assert isinstance(missed, UnavailableSource)


async def test_disabled_audit_logging_is_reported_as_a_note(server: SshConfig) -> None:
    (note,) = await read(server, "")
    assert isinstance(note, ScanNote)
    (note,) = await read(server, "-")
    assert isinstance(note, ScanNote)


@pytest.mark.parametrize("text", ["", '2026-11-23T10:00:00Z AUDIT: id="1" method="get"\n'])
async def test_log_without_json_records_gets_a_note(
    server: SshConfig, tmp_path: Path, text: str
) -> None:
    (tmp_path / "audit.log").write_text(text)
    *_, note = await read(server, str(tmp_path / "audit.log"))
    assert isinstance(note, ScanNote)


async def test_unreachable_host_is_reported_as_unavailable(
    server: SshConfig, tmp_path: Path
) -> None:
    gone = HostConfig(name="cp-1", address="127.0.0.9", roles=("control-plane",))
    connections = Connections(server, Inventory((gone,)))
    log = AuditLog(host="cp-1", path="/audit.log")
    (missed,) = await read_remote_log(connections, log, [DEPRECATED], 7.0)
    assert isinstance(missed, UnavailableSource)
    await connections.aclose()
