"""A rollback chooses the right target although other tools or other runs changed the cluster."""

import json
from typing import Any

import pytest

from pawl.cli.exit_codes import REFUSED
from support.sim.drill import API, NEW, OLD, Drill
from support.sim.harness import virtual
from support.sim.mixed_states import install


def cluster_at(version: str, control_planes: int = 1) -> Drill:
    return Drill(
        kubernetes=version,
        etcd=control_planes,
        control_planes=control_planes,
        workers=2,
        workloads=False,
    )


def store(drill: Drill, previous: str, installed: str, run: str = "run", **fields: Any) -> None:
    """Store the record of another workstation's upgrade in the cluster."""
    minor = installed.rpartition(".")[0]
    change = {"previous": previous, "installed": installed}
    record = {"run": run, "minor": minor, "kubernetes": change, **fields}
    drill.world.records.setdefault(f"pawl-upgrade-{minor}", {})[f"run.{run}"] = json.dumps(record)


@pytest.mark.parametrize("component", [API, "kubelet"])
@virtual
async def test_minor_version_does_not_complete_a_patch_upgrade(component: str) -> None:
    drill = cluster_at(NEW, 3)
    install(drill.cluster, component, "1.34.1", "cp-1")
    store(drill, "1.34.1", NEW)
    assert await drill.pawl("rollback --to 1.34 --yes") == REFUSED
    assert "    pawl rollback --to 1.34.1\n" in drill.out


@pytest.mark.parametrize("later", ["1.33.9", NEW])
@virtual
async def test_later_upgrade_by_another_tool_is_the_one_to_revert(later: str) -> None:
    drill = cluster_at("1.33.1")
    await drill.upgrade(OLD)
    install(drill.cluster, API, later)
    assert await drill.pawl("rollback --yes") == REFUSED
    assert f"    pawl rollback --to {OLD}\n" in drill.out


@virtual
async def test_record_of_a_patch_upgrade_does_not_hide_an_unknown_history() -> None:
    drill = cluster_at(NEW)
    store(drill, "1.34.1", NEW)
    assert await drill.pawl("rollback --to 1.33") == 0
    assert "no record of the upgrade to 1.34" in drill.out


@virtual
async def test_minor_version_that_a_run_has_not_reached_is_ignored() -> None:
    drill = cluster_at(OLD, 3)
    install(drill.cluster, API, NEW, "cp-1")
    store(drill, OLD, NEW)
    store(drill, NEW, "1.35.1")
    assert await drill.pawl("rollback run --yes") == 0
    assert drill.versions(API) == [OLD] * 3

    assert await drill.pawl("rollback --to 1.32") == REFUSED, "the canary has stored 1.34 data"
    assert "minimum compatibility version is 1.33" in drill.out


@pytest.mark.parametrize("options", ["--only nodes", "--etcd 3.5.32"])
@virtual
async def test_options_do_not_widen_the_rollback_of_a_partial_run(options: str) -> None:
    drill = cluster_at(NEW)
    store(drill, OLD, NEW, only=["nodes"], nodes=["worker-1"])
    assert await drill.pawl(f"rollback run {options}") == 0
    assert f"API servers   1 on {NEW}" in drill.out
    assert f"2 on {NEW}" in drill.out.partition("  kubelets ")[2]


@virtual
async def test_control_plane_returns_to_its_own_release_and_not_that_of_the_nodes() -> None:
    drill = cluster_at(NEW)
    store(drill, OLD, NEW, at=1)
    store(drill, "1.33.1", NEW, "nodes", at=2, only=["nodes"], is_continuation=True)
    assert await drill.pawl("rollback --to 1.33") == 0
    assert f"API servers   1 on {OLD}" in drill.out


@virtual
async def test_skipped_node_or_unknown_target_is_not_a_success() -> None:
    drill = cluster_at("1.34.1")
    assert await drill.pawl("rollback --only etcd") == REFUSED
    assert "no record of a previous version" in drill.out
    drill.settings["policy"]["limits"] = {"max_quarantined": 1}
    install(drill.cluster, "kubelet", NEW, "worker-1")
    await drill.wait(1)
    drill.world.power_off("worker-1")
    await drill.wait(120)
    assert await drill.pawl("rollback --to 1.34.1 --yes") == REFUSED
    assert "left to roll back to 1.34.1: worker-1" in drill.out


@virtual
async def test_refusal_of_two_minor_versions_suggests_one() -> None:
    drill = cluster_at(NEW)
    store(drill, "0.0.0", NEW)
    assert await drill.pawl("rollback --to 1.32") == REFUSED
    assert drill.out.endswith("    pawl rollback --to 1.33\n")
    assert await drill.pawl("rollback --to 1.33") == 0
    assert "is not a valid record" in drill.out
