"""The prober uses the same configuration as pawl and exits when the cluster is gone."""

import json
import os
import ssl
import time
from contextlib import closing
from pathlib import Path
from typing import NoReturn

import anyio
import msgspec
import pytest

from pawl.cli.commands import probe
from pawl.core.adapters.config import load_config
from pawl.core.model.errors import PawlError
from pawl.core.model.probe_records import AnyRecord, MemberSeen, Request, Started, Stopped
from pawl.core.model.settings.config import Config
from pawl.core.verify.prober import process
from pawl.core.verify.prober.etcd import MemberWatch
from pawl.core.verify.prober.etcdclient import Gateway
from pawl.core.verify.prober.prober import Prober
from pawl.core.verify.prober.sink import Sink
from pawl.core.verify.prober.throttle import Throttle
from pawl.core.verify.prober.transport import DialFailed
from pawl.simulator.virtual import run_virtual
from support.pki import KUBECONFIG, credentials

UNREACHABLE_CONFIG = """\
cluster: gone
hosts: [{name: cp-1, address: 127.0.0.1, roles: [control-plane, etcd]}]
ssh: {key: key, known_hosts: known_hosts}
etcd: {ca: DIR/ca.crt, cert: DIR/etcd.crt, key: DIR/etcd.key, client_port: 9}
api: {endpoint: "https://127.0.0.1:9", kubeconfig: DIR/kubeconfig}
probes: {timeout: 1}
"""


def test_prober_exits_when_the_cluster_stops_responding(tmp_path: Path) -> None:
    credentials(tmp_path)
    out = tmp_path / "evidence.jsonl"
    config = msgspec.yaml.decode(UNREACHABLE_CONFIG.replace("DIR", str(tmp_path)), type=Config)
    anyio.run(Prober(config, Sink(out), tmp_path / "load", unresponsive_seconds=2.0).run)
    records = [msgspec.json.decode(line, type=AnyRecord) for line in out.read_bytes().splitlines()]
    last = records[-1]
    assert isinstance(last, Stopped)
    assert last.why == "the cluster has not responded for 2 s"


def test_member_that_stays_down_is_redialed_less_often(tmp_path: Path) -> None:
    class DownGateway(Gateway):
        calls = 0

        async def call(self, path: str, body: object, timeout: float) -> NoReturn:
            self.calls += 1
            raise DialFailed("connection refused")

    gateway = DownGateway("127.0.0.1", 9, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))

    async def watch_for_five_minutes(sink: Sink) -> None:
        with anyio.move_on_after(300):
            await MemberWatch("cp-1", gateway, sink, Throttle(tmp_path, sink, (), 1), 50).run()

    with closing(Sink(tmp_path / "evidence.jsonl")) as sink:
        run_virtual(watch_for_five_minutes(sink))
    assert 30 * 50 < gateway.calls < 60 * 50


def test_prober_status_summarizes_its_records(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    credentials(tmp_path)
    file = tmp_path / "pawl.yaml"
    file.write_text(UNREACHABLE_CONFIG.replace("DIR", str(tmp_path)))
    out = process.directory(Path(load_config(file, offline=True).state))
    out.mkdir(parents=True)
    records = [
        Started(at=time.time() - 60.0, cluster="gone", pid=1, version="0", probes={"api new": 1.0}),
        Request(at=time.time() - 50.0, probe="api new", op="get", ms=7.0, status=200),
        Request(at=time.time() - 40.0, probe="api new", op="get", ms=9.0, status=0, error="reset"),
    ]
    (out / "probe-1.ndjson").write_bytes(b"\n".join(map(msgspec.json.encode, records)))
    started = process.start_time(os.getpid()) or 0
    handle = process.Handle(pid=os.getpid(), started=started, file=str(out / "probe-1.ndjson"))
    (out / process.PID_FILE).write_bytes(msgspec.json.encode(handle))
    assert probe.status(output="json", config=file) == 0
    status = json.loads(capsys.readouterr().out)
    assert (status["seconds"], status["requests"], status["requests_failed"]) == (60, 2, 1)
    assert status["requests_slowest_ms"] == 9.0
    later = msgspec.structs.replace(records[0], at=time.time() + 3600.0)
    (out / "probe-1.ndjson").write_bytes(msgspec.json.encode(later))
    assert probe.status(output="json", config=file) == 0, (
        "status must tolerate a clock that was set back"
    )


def test_prober_accepts_every_config_that_pawl_accepts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Covers unquoted dates and "~", which must not be resolved relative to pawl.yaml."""
    monkeypatch.setenv("HOME", str(tmp_path))
    file = tmp_path / "cluster" / "pawl.yaml"
    file.parent.mkdir()
    freeze = "policy: {freeze: [{from: 2027-12-20, until: 2028-01-05, reason: holidays}]}\n"
    file.write_text(UNREACHABLE_CONFIG.replace("DIR", "~") + freeze)
    own = load_config(file, offline=True)
    (tmp_path / "kubeconfig").write_text(KUBECONFIG)  # only the prober opens its CA file
    with pytest.raises(PawlError, match=f"No such file.*{tmp_path}/ca.crt") as ended:
        process.start(own, tmp_path / "probes")
    assert "within" not in str(ended.value), "it must exit immediately rather than time out"


@pytest.mark.parametrize("members", [set(), {"localhost:9"}])
def test_prober_without_ssh_probes_only_the_etcd_endpoints(
    tmp_path: Path, members: set[str]
) -> None:
    credentials(tmp_path)
    out = tmp_path / "evidence.jsonl"
    config = msgspec.yaml.decode(UNREACHABLE_CONFIG.replace("DIR", str(tmp_path)), type=Config)
    etcd = msgspec.structs.replace(config.etcd, endpoints=tuple(f"https://{m}" for m in members))
    config = msgspec.structs.replace(config, hosts=(), ssh=None, etcd=etcd if members else None)
    anyio.run(Prober(config, Sink(out), tmp_path / "load", unresponsive_seconds=2.0).run)
    records = [msgspec.json.decode(line, type=AnyRecord) for line in out.read_bytes().splitlines()]
    assert {r.host for r in records if isinstance(r, MemberSeen)} == members
    assert isinstance(records[-1], Stopped)
