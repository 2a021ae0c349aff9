"""Several runners probe one cluster, with a real kube-apiserver and etcd.

When another runner takes over the upgrade, the old prober stops without disturbing the new one. The
new prober also reads back the keys of a killed one.
"""

import json
import os
import signal
import time
import urllib.request
from pathlib import Path
from typing import Any

import anyio

from pawl.core.adapters.clock import SystemClock
from pawl.core.adapters.kube import ApiLease, KubeClient
from pawl.core.model.probe_records import AnyRecord, EtcdWrite, ReadBack, Request, Stopped, parse
from pawl.core.ports.lease import LeaseRecord
from pawl.core.report.measured import measure
from pawl.core.verify.prober import process
from pawl.core.verify.prober.api import NAMESPACE
from pawl.core.verify.prober.etcdclient import PREFIX, b64, unb64
from pawl.core.verify.prober.takeover import POLL_SECONDS
from support.kube_apiserver import Api, api_server, prober_config

LOST, ONE, TWO = "lost/boot/1/7/70", "one/boot/1/7/70", "two/boot/1/7/70"


async def transfer_lease(api: Api) -> None:
    """Transfer the Lease from the first runner to the second."""
    client = KubeClient(api.kubeconfig, api.url, 10.0)
    lease = ApiLease(client, SystemClock())
    over = None
    for epoch, holder in enumerate((ONE, TWO), 1):
        over = await lease.write(LeaseRecord(holder=holder, epoch=epoch, duration=12.0), over)
        assert over
    await client.aclose()


async def is_namespace_deleted(api: Api) -> bool:
    """Return whether the namespace was deleted. It stays Terminating because no controllers run."""
    client = KubeClient(api.kubeconfig, api.url, 10.0)
    found = await client.find(f"/api/v1/namespaces/{NAMESPACE}", dict[str, Any])
    await client.aclose()
    return found is not None and "deletionTimestamp" in found["metadata"]


def probe_keys(api: Api) -> list[Any]:
    """Return the prober's keys in etcd."""
    body = {"key": b64(PREFIX), "range_end": b64(f"{PREFIX}~")}
    with urllib.request.urlopen(f"{api.etcd}/v3/kv/range", json.dumps(body).encode()) as response:
        return list(json.load(response)["kvs"])


def evidence(handle: process.Handle) -> tuple[AnyRecord, ...]:
    return tuple(parse(handle.path.read_bytes().splitlines()))


def test_prober_stops_after_a_takeover_and_leaves_the_namespace_to_its_successor(
    tmp_path: Path,
) -> None:
    with api_server(tmp_path) as api:
        config = prober_config(api)
        killed = process.start(config, tmp_path / "lost", holder=LOST)
        while not any(isinstance(r, EtcdWrite) for r in evidence(killed)):
            time.sleep(0.1)
        os.kill(killed.pid, signal.SIGKILL)
        first = process.start(config, tmp_path / "one", holder=ONE)
        second = process.start(config, tmp_path / "two", holder=TWO)
        try:
            anyio.run(transfer_lease, api)
            while process.running(tmp_path / "one"):
                time.sleep(0.1)
            ended = time.time()
            while max((r.at for r in evidence(second)), default=0.0) < ended + POLL_SECONDS + 1.0:
                time.sleep(0.5)
        finally:
            assert process.stop(second)
            assert process.stop(first)
        *_, last = evidence(first)
        assert isinstance(last, Stopped)
        assert last.why == f"{TWO} has taken over the upgrade"
        for handle in (first, second):
            assert [r for r in evidence(handle) if isinstance(r, Request) and not r.ok] == []
        assert anyio.run(is_namespace_deleted, api), "the last prober deletes it"
        assert [r.lost for r in evidence(first) if isinstance(r, ReadBack)] == [0]
        left = probe_keys(api)
        assert len({unb64(pair["key"]).split("/")[2] for pair in left}) == 1
        assert all(pair["lease"] for pair in left), "the keys of the killed prober expire"
        records = [r for handle in (killed, first, second) for r in evidence(handle)]
        measured = measure(records, records[0].at, time.time())
        assert measured
        assert measured.etcd
        assert (measured.etcd.lost, measured.etcd.read_back_from) == (0, 1)
        assert not any(isinstance(r, ReadBack) for r in evidence(killed))
