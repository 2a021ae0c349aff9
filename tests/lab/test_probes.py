"""Runs the prober against real etcd, kube-apiserver and HAProxy processes."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from pawl.core.model import probe_records as ev
from pawl.core.report.measured import measure
from pawl.core.verify.prober import process
from support.lab.probe_environment import STARTUP_TIMEOUT_SECONDS, ProbeEnvironment
from support.lab.version_results import assert_no_user_impact


@pytest.fixture
def rig(tmp_path: Path) -> Iterator[ProbeEnvironment]:
    instance = ProbeEnvironment(tmp_path / "rig")
    try:
        instance.start()
        yield instance
    finally:
        instance.close()


def test_restart_of_a_drained_api_server_is_recorded_and_loses_nothing(
    rig: ProbeEnvironment,
) -> None:
    config, out = rig.config, rig.directory / "probes"
    handle = process.start(config, out)
    try:
        assert process.start(config, out) == handle
        time.sleep(3)
        rig.balancer("set server apiservers/s0 state drain")
        time.sleep(1)
        rig.end("api-0")
        rig.end("etcd-0")
        rig.start_etcd(0)
        rig.start_api(0)
        rig.wait_ready(0)
        rig.balancer("set server apiservers/s0 state ready")
        time.sleep(3)
    finally:
        assert process.stop(handle)
    records = tuple(ev.parse(handle.path.read_bytes().splitlines()))
    measured = measure(records, records[0].at, records[-1].at)
    assert measured is not None
    assert measured.exited_cleanly
    assert measured.etcd is not None
    assert measured.watch is not None
    assert_no_user_impact(measured)
    assert (measured.etcd.lost, measured.etcd.failed) == (0, 0)
    assert measured.etcd.read_back_from == 3
    assert "e0" in [span.host for span in measured.etcd.down], "the restart was detected"
    assert measured.etcd.hashes_equal
    assert (measured.watch.missed, measured.watch.relisted) == (0, 0)
    assert handle.path.stat().st_mode & 0o777 == 0o600
    _assert_prober_exits_when_orphaned(rig)


def _assert_prober_exits_when_orphaned(rig: ProbeEnvironment) -> None:
    """Delete the evidence file and the cluster, as when a lab is destroyed under a prober."""
    handle = process.start(rig.config, rig.directory / "probes")
    try:
        handle.path.unlink()
        rig.close()
        end = time.monotonic() + STARTUP_TIMEOUT_SECONDS
        while process.running(handle.path.parent):
            assert time.monotonic() < end, "the orphaned prober is still running"
            time.sleep(0.2)
    finally:
        process.stop(handle, 1.0)
