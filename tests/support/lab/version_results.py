"""Check the prober's measurements of a real upgrade, and record them for the support matrix.

A passing test writes its result to the directory TEST_RESULTS. If the whole shard passes,
tools/check adds the result to the shard's record.
"""

import json
import os
from pathlib import Path
from typing import Any

from pawl.core.model.version import Version
from pawl.core.report.measured import ProbeResults
from support.lab.leader_transfers import overlaps_transfer

API_PROBES = ("api new", "api reused")


def assert_no_user_impact(measured: ProbeResults) -> None:
    """Assert that no etcd write was lost, no watch event was missed and no API request failed.

    The exception is a write during a transfer of etcd's leadership.
    """
    assert measured.etcd is not None
    assert measured.watch is not None
    assert measured.etcd.acked > 0
    assert (measured.etcd.lost, measured.watch.missed) == (0, 0)
    probes = [probe for probe in measured.probes if probe.name in API_PROBES]
    assert [probe.requests > 0 for probe in probes] == [True, True]
    failures = [(probe.name, slow) for probe in probes for slow in probe.slowest if slow.error]
    dropped = [
        request
        for _, request in failures
        if request.error == "status 500" and request.op in ("create", "patch", "delete")
        if overlaps_transfer(request.at, request.at + request.ms / 1000)
    ]
    assert sum(probe.failed for probe in probes) == len(dropped), failures


def record(
    name: str, layout: str, before: Any, after: Any, measured: ProbeResults, note: str = ""
) -> None:
    """Write the result of a test if recording is on. Call it after the test's last assertion.

    Args:
        name: The name of the result file, without a suffix.
        layout: "kubeadm", "kubespray", "immutable" or "systemd".
        before: The output of `pawl status -o json` before the upgrade.
        after: The same after the upgrade.
        measured: The prober's measurements of the run.
        note: Anything else that the test verified, for the support matrix.
    """
    directory = os.environ.get("TEST_RESULTS")
    if not directory:
        return
    assert measured.etcd is not None
    probes = [probe for probe in measured.probes if probe.name in API_PROBES]
    result = {
        "layout": layout,
        "kubernetes": [_oldest(state["api_servers"]) for state in (before, after)],
        "etcd": [_oldest(state["members"]) for state in (before, after)],
        "control_planes": len(after["api_servers"]),
        "etcd_members": len(after["members"]),
        "seconds": round(measured.end - measured.start),
        "api_requests": sum(probe.requests for probe in probes),
        "failed_api_requests": sum(probe.failed for probe in probes),
        "etcd_writes": measured.etcd.acked,
        "lost_writes": measured.etcd.lost,
        "note": note,
    }
    Path(directory, f"{name}.json").write_text(json.dumps(result, indent=2) + "\n")


def _oldest(components: list[dict[str, Any]]) -> str:
    return str(min(Version.parse(component["version"]) for component in components))
