"""The prober detects lost writes without endangering a real etcd and API server."""

import asyncio
import json
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from pawl.core.kubeconfig.tls import etcd_context
from pawl.core.model.probe_records import (
    AnyRecord,
    EtcdWrite,
    Note,
    ReadBack,
    Request,
    Writing,
    parse,
)
from pawl.core.model.settings.probes import MAX_ETCD_KEYS
from pawl.core.ports.prober import Load
from pawl.core.report.measured import EtcdStats, measure
from pawl.core.verify.prober import process
from pawl.core.verify.prober.etcd_writes import WriteProbe, Writer
from pawl.core.verify.prober.etcdclient import PREFIX, Gateway, b64
from pawl.core.verify.prober.sink import Sink
from support.binaries import binaries
from support.kube_apiserver import api_server, prober_config
from support.pki import Authority
from support.ports import free_ports

QUOTA = 8 << 20
FILLER = "x" * 10_000
FAST = {"etcd_writes_per_second": 200, "api_per_second": 20, "idle_per_second": 20}


def call(url: str, path: str, **body: object) -> Any:
    with urllib.request.urlopen(f"{url}/v3/{path}", json.dumps(body).encode()) as response:
        return json.load(response)


def stored(url: str, prefix: str = PREFIX) -> list[Any]:
    return list(call(url, "kv/range", key=b64(prefix), range_end=b64(f"{prefix}~")).get("kvs", ()))


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 180
    while time.monotonic() < deadline:
        with suppress(OSError):
            if condition():
                return
        time.sleep(0.2)
    pytest.fail("the condition was never met")


def records(path: Path, kind: Any = AnyRecord) -> list[Any]:
    return [r for r in parse(path.read_bytes().splitlines()) if isinstance(r, kind)]


def wait_for_more(path: Path, kind: type, count: int) -> None:
    wanted = len(records(path, kind)) + count
    wait_for(lambda: len(records(path, kind)) >= wanted)


def etcd_stats(path: Path) -> EtcdStats:
    found = records(path)
    measured = measure(found, found[0].at, time.time())
    assert measured
    assert measured.etcd
    return measured.etcd


class Member:
    """A single etcd member that can start from any data directory."""

    def __init__(self, directory: Path, version: str) -> None:
        authority = Authority(directory)
        crt, key = authority.issue("etcd")
        client, self._port, peer = free_ports(3)
        self.url, self._tls = f"http://127.0.0.1:{client}", etcd_context(authority.ca, crt, key)
        self._argv = [
            str(binaries("etcd", version, directory / "bin") / "etcd"),
            f"--listen-client-urls={self.url},https://127.0.0.1:{self._port}",
            f"--advertise-client-urls={self.url}",
            f"--listen-peer-urls=http://127.0.0.1:{peer}",
            f"--cert-file={crt}",
            f"--key-file={key}",
        ]

    def gateways(self) -> list[Gateway]:
        return [Gateway("127.0.0.1", self._port, self._tls)]

    @contextmanager
    def running(self, data: Path) -> Iterator[None]:
        argv = [*self._argv, f"--data-dir={data}"]
        with subprocess.Popen(argv, stderr=subprocess.DEVNULL) as etcd:
            try:
                wait_for(lambda: call(self.url, "kv/range", key=b64("ready")))
                yield
                # A single 3.4.16 member acknowledges a write before it is on disk
                # (https://github.com/etcd-io/etcd/issues/14370). This read waits for that.
                call(self.url, "kv/range", key=b64("flushed"))
            finally:
                etcd.kill()


@pytest.fixture(params=[pytest.param("3.4.16", marks=pytest.mark.conda), "3.5.33", "3.6.14"])
def member(tmp_path: Path, request: pytest.FixtureRequest) -> Member:
    return Member(tmp_path, request.param)


@pytest.mark.parametrize(
    ("before", "lost", "after"),
    [(20, 0, 20), (20, 1, 0), (20, 7, 200), (0, 9, 20)],
    ids=["restart", "last write", "overwritten since", "keys and leases"],
)
def test_writes_that_an_old_disk_lacks_are_counted_as_lost(
    member: Member, tmp_path: Path, before: int, lost: int, after: int
) -> None:
    async def scenario(probe: WriteProbe) -> None:
        with member.running(tmp_path / "disk"):
            for _ in range(before):
                await probe.write()
        shutil.copytree(tmp_path / "disk", tmp_path / "old-disk")
        with member.running(tmp_path / "disk"):
            for _ in range(lost):
                await probe.write()
        with member.running(tmp_path / "old-disk"):
            for _ in range(after):
                await probe.write()
            await probe.read_back()
            assert len(stored(member.url)) == MAX_ETCD_KEYS
            await probe.delete_keys()
            assert not stored(member.url)

    with closing(Sink(tmp_path / "out")) as sink:
        asyncio.run(scenario(WriteProbe("r", member.gateways, sink, per_second=50, deadline=60)))
    stats = etcd_stats(tmp_path / "out")
    assert (stats.acked, stats.failed, stats.lost) == (before + lost + after, 0, lost)


def test_abandoned_key_expires_and_is_not_a_loss(member: Member, tmp_path: Path) -> None:
    async def scenario(writer: Writer) -> EtcdWrite:
        assert (await writer.write()).version == 1
        wait_for(lambda: not stored(member.url))
        return await writer.write()

    with member.running(tmp_path / "disk"):
        write = asyncio.run(scenario(Writer(0, "r", member.gateways(), 60, lease_seconds=3)))
    assert (write.error, write.version, write.lost) == ("", 1, 0)


def assert_only_reads(url: str, path: Path) -> None:
    def probe_data() -> list[Any]:
        return stored(url) + stored(url, "/registry/configmaps/pawl-probe/")

    wait_for(lambda: records(path, ReadBack))
    wait_for_more(path, Request, 40)  # for the writes that were in flight
    before = probe_data()
    wait_for_more(path, Request, 120)
    assert probe_data() == before != []


def test_prober_stops_writing_before_etcd_reaches_its_quota(tmp_path: Path) -> None:
    """Nothing compacts etcd during the test, so the prober's own history would fill the quota."""
    with api_server(tmp_path, f"--quota-backend-bytes={QUOTA}") as api:
        while (missing := 0.8 * QUOTA - int(call(api.etcd, "maintenance/status")["dbSize"])) > 0:
            for _ in range(1 + int(missing / 2 / len(FILLER))):
                call(api.etcd, "kv/put", key=b64("filler"), value=b64(FILLER))
            call(api.etcd, "maintenance/defragment")  # free pages would delay the growth
        handle = process.start(prober_config(api, **FAST), tmp_path / "probes")
        try:
            wait_for(lambda: any(w.near_quota for w in records(handle.path, Writing)))
            assert_only_reads(api.etcd, handle.path)
        finally:
            assert process.stop(handle)
        assert etcd_stats(handle.path).lost == 0
        assert any("quota" in note.text for note in records(handle.path, Note))

        late = process.start(prober_config(api, **FAST), tmp_path / "late")
        try:
            wait_for_more(late.path, Request, 80)
        finally:
            assert process.stop(late)
        assert not records(late.path, EtcdWrite)
        results = {(r.op, r.ok) for r in records(late.path, Request)}
        assert results == {("get", True), ("list", True)}
        assert "alarms" not in call(api.etcd, "maintenance/alarm", action="GET")


def test_paused_prober_only_reads_and_reports_no_stall(tmp_path: Path) -> None:
    with api_server(tmp_path) as api:
        config, directory = prober_config(api, **FAST), tmp_path / "probes"
        handle, prober = process.start(config, directory), process.ProberProcess(config, directory)
        try:
            wait_for_more(handle.path, Request, 80)
            prober.set_load(Load.PAUSED)
            assert_only_reads(api.etcd, handle.path)
            prober.set_load(Load.FULL)
            wait_for_more(handle.path, EtcdWrite, 400)
        finally:
            assert process.stop(handle)
    stats, (paused, resumed, *_) = etcd_stats(handle.path), records(handle.path, Writing)
    middle = (paused.at + resumed.at) / 2
    assert not [gap for gap in stats.gaps if gap.at < middle < gap.at + gap.ms / 1000]
    assert (stats.lost, stats.failed) == (0, 0)
    assert all(r.ok for r in records(handle.path, Request))
