"""A full upgrade on real machines completes even if pawl is killed repeatedly."""

import json
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from lab.cluster import Lab
from lab.groups import use_groups
from support.lab.fault_injection import Cluster
from support.lab.pawl_process import Event, PawlRun

KUBERNETES, ETCD = "1.37.0", "3.6.14"

KILLS: tuple[tuple[str, str, str], ...] = (
    # (event, effect, target prefix), before (intended) or after (done) an effect in each phase.
    ("effect-intended", "test-restore", "etcd-"),
    ("effect-intended", "stop", "etcd-"),
    ("effect-done", "switch", "etcd-"),
    ("effect-intended", "move-leader", "etcd-"),
    ("effect-done", "drain-balancer", "cp-"),
    ("effect-intended", "start", "cp-"),
    ("effect-done", "set-flags", "cp-"),
    ("effect-intended", "surge", "worker"),
    ("effect-done", "cordon", "worker-"),
)


def at(instant: tuple[str, str, str], event: Event) -> bool:
    name, effect, target = instant
    return (
        event["event"] == name
        and event["effect"] == effect
        and str(event["target"]).startswith(target)
    )


def custom_taints(node: dict[str, Any]) -> list[str]:
    """Return the node's taint keys, except those that Kubernetes sets for node conditions."""
    keys = [str(t["key"]) for t in node["taints"]]
    return [k for k in keys if not k.startswith("node.kubernetes.io/")]


@pytest.fixture(scope="module")
def cluster(lab_maker: Callable[..., Lab]) -> Lab:
    return lab_maker("upgrade", control_planes=2, etcd_members=3, workers=2)


def test_upgrade_completes_after_a_kill_in_every_phase(cluster: Lab, tmp_path: Path) -> None:
    pawl = Cluster(cluster, tmp_path).operator()
    use_groups(cluster, pawl.config, "worker")
    before = pawl.complete_status()
    pawl.plan("--to", KUBERNETES, "--etcd", ETCD)
    events: list[Event] = []
    for instant in KILLS:
        run = PawlRun(pawl, "--no-probe")
        assert run.kill_at(partial(at, instant)), f"{instant} was not reached\n{run.diagnostics()}"
        events += run.seen
    run = PawlRun(pawl, "--no-probe")
    assert run.finish() == 0, run.diagnostics()
    events += run.seen

    after = pawl.complete_status()
    assert {m["version"] for m in after["members"]} == {ETCD}
    assert {m["storage_version"] for m in after["members"]} == {"3.6.0"}
    ids = {m["host"]: m["member_id"] for m in before["members"]}
    assert {m["host"]: m["member_id"] for m in after["members"]} == ids
    assert {a["version"] for a in after["api_servers"]} == {KUBERNETES}
    assert {a["emulation_version"] for a in after["api_servers"]} == {"1.37"}
    assert {c["version"] for c in after["controllers"]} == {KUBERNETES}
    assert {n["kubelet"] for n in after["nodes"]} == {KUBERNETES}
    assert len(after["nodes"]) == len(before["nodes"])
    assert not any(n["unschedulable"] or custom_taints(n) for n in after["nodes"])
    assert {b["admin"] for b in after["balancer"]} == {"ready"}

    done = Counter((e["effect"], e["target"]) for e in events if e["event"] == "effect-done")
    switched = {k: n for k, n in done.items() if k[0] == "switch"}
    assert switched, "no binary was switched"
    assert set(switched.values()) == {1}, f"an effect was done twice: {switched}"

    out = tmp_path / "report"
    pawl("report", "--out", str(out), ok=(0, 1, 3))
    page = next(out.rglob("*.html")).read_text()
    assert "etcd" in page
    assert json.loads(next(out.rglob("*.json")).read_text())
