"""A rollback reverts the change that the operator means, and only that change."""

import json
import re
from typing import Any

import pytest

from pawl.cli import exit_codes
from pawl.core.model.facts.add_ons import KUBE_PROXY, at_release, release_of
from pawl.core.model.plan import Target
from pawl.core.model.version import Minor
from pawl.core.model.version_table import KUBEADM_COREDNS
from pawl.core.rules.coredns import WORKLOAD as DNS
from pawl.simulator.cluster import SimCluster
from support.sim.add_ons import CILIUM, INGRESS, with_add_ons
from support.sim.drill import API, NEW, OLD, Drill
from support.sim.group_runs import complete
from support.sim.harness import build_plan, run_plan, virtual
from support.sim.rollback import FAST_POLICY, roll_back, running_components

SMALL: dict[str, Any] = {"etcd": 1, "control_planes": 1, "workers": 2, "workloads": False}


def first_command(drill: Drill) -> str:
    """Return the first command that is printed on its own line in the last output."""
    return str(re.findall(r"^ +pawl (.*)$", drill.out, re.MULTILINE)[0])


async def assert_changes_nothing(drill: Drill, command: str, at: str = "first") -> None:
    count = len(drill.world.changes)
    assert await drill.pawl(command, at) == 0
    assert "Nothing to roll back" in drill.out
    assert len(drill.world.changes) == count


@virtual
async def test_other_workstation_reverts_the_failed_upgrade_and_not_the_one_before() -> None:
    drill = Drill(kubernetes="1.32.5", etcd_version="3.5.33", workers=1, workloads=False)
    await drill.upgrade(OLD)
    before = running_components(drill.cluster.state())
    drill.world.crashing.add((API, NEW))
    assert await drill.pawl(f"upgrade --to {NEW} --yes")
    await drill.wait(120)
    failed = running_components(drill.cluster.state())
    assert failed != before, "an etcd member was upgraded"

    assert await drill.pawl("rollback --yes", "second") == exit_codes.REFUSED
    assert running_components(drill.cluster.state()) == failed
    assert await drill.pawl(first_command(drill), "second") == 0
    command = first_command(drill)
    assert await drill.pawl(command, "second") == 0
    assert running_components(drill.cluster.state()) == before
    await assert_changes_nothing(drill, command, "second")


@pytest.mark.parametrize("at", ["first", "second"])
@virtual
async def test_rollback_of_the_second_hop_installs_the_coredns_of_the_first(at: str) -> None:
    drill = Drill(**SMALL | {"kubernetes": "1.32.5", "workers": 1})
    await drill.upgrade()
    assert await drill.pawl("rollback --to 1.33 --yes", at) == 0
    assert release_of(drill.cluster.state().add_on(DNS)) == KUBEADM_COREDNS[Minor(1, 33)]


@virtual
async def test_completed_upgrade_needs_a_target_and_keeps_a_later_coredns_image() -> None:
    drill = Drill(**SMALL)
    await drill.upgrade()
    patched = drill.world.add_ons[DNS].images = (("coredns", "mirror.example/coredns:v1.13.9"),)
    drill.world.add_ons[KUBE_PROXY].images = (("kube-proxy", f"mirror.example/kube-proxy:v{NEW}"),)
    assert await drill.pawl("rollback --yes") == exit_codes.REFUSED
    assert await drill.pawl("rollback") == 0
    assert "rollback/" not in drill.out, "the preview lists phases instead of steps"
    assert "stays at 1.13.9" in drill.out
    assert first_command(drill) == f"rollback --to {OLD} --yes"
    (run,) = re.findall(r"come from run (\S+)", drill.out)
    assert await drill.pawl(first_command(drill)) == 0
    assert drill.world.add_ons[DNS].images == patched
    assert drill.world.add_ons[KUBE_PROXY].images[0][1] == f"mirror.example/kube-proxy:v{OLD}"
    for at in ("first", "second"):
        for target in (run, "--to 1.33"):
            await assert_changes_nothing(drill, f"rollback {target} --yes", at)


@virtual
async def test_upgrade_by_another_tool_is_rolled_back_by_one_minor_version() -> None:
    """See scality/metalk8s#1750."""
    drill = Drill(kubernetes=NEW, **SMALL)
    assert await drill.pawl(f"plan --to {OLD}") == exit_codes.REFUSED
    (advice,) = re.findall(r"Run `pawl (rollback.*?)`", drill.out)
    assert await drill.pawl(advice) == 0
    assert "PAWL-B009" in drill.out
    assert "Readiness check" in drill.out
    assert await drill.pawl(first_command(drill)) == 0
    expected = running_components(Drill(**SMALL).cluster.state())
    assert running_components(drill.cluster.state()) == expected
    assert drill.cluster.state().kubeadm_version == OLD
    await assert_changes_nothing(drill, "rollback --to 1.33 --yes")
    assert await drill.pawl("rollback --to 1.32 --yes", "second") == exit_codes.REFUSED
    assert "minimum compatibility version is 1.33" in drill.out


@pytest.mark.parametrize("command", ["upgrade", "rollback"])
@virtual
async def test_patch_downgrade_includes_kube_proxy_and_kubeadm_config(command: str) -> None:
    drill = Drill(kubernetes="1.35.5", **SMALL)
    assert await drill.pawl(f"{command} --to 1.35.4 --etcd keep --yes") == 0
    state = drill.cluster.state()
    assert release_of(state.add_on(KUBE_PROXY)) == state.kubeadm_version == "1.35.4"
    assert {*drill.versions(API), *drill.versions("kubelet")} == {"1.35.4"}


@virtual
async def test_forged_record_selects_no_image_command_or_upgrade() -> None:
    drill = Drill(**SMALL)
    await drill.upgrade()
    stored = drill.world.records["pawl-upgrade-1.34"]
    ((key, text),) = stored.items()
    assert "/" not in text, "the record contains no image or path"
    for forged in (
        {"coredns": "forged.example/coredns:v1.0.0"},
        {"kubernetes": {"previous": "1.33.4 --forged", "installed": NEW}},
        {"run": "--forged"},
        {"plan": "../forged"},
        {"minor": "1.35"},
    ):
        stored[key] = json.dumps(json.loads(text) | forged)
        assert await drill.pawl("rollback -o json", "second") == 0
        assert "is not a valid record" in drill.out
        assert "forged" not in drill.out
    stored[key] = json.dumps(json.loads(text) | {"etcd": ["3.7.1", "3.6.1"]})
    assert await drill.pawl("rollback", "second") == exit_codes.REFUSED
    assert "is an upgrade" in drill.out


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("--to 1.35.0", "pawl upgrade --to 1.35.0"),
        ("--etcd 3.6.14", "pawl upgrade --etcd 3.6.14"),
        ("--to 1.32.0 --only nodes", "only one minor version"),
        ("--to 1.32.0", "only one minor version"),
        (f"--to {OLD} --only control-plane", "would be newer than the API servers"),
        (f"--to {OLD} --pool gpu", "Pool gpu does not exist"),
        (f"--to {OLD} --node worker-9", "Node worker-9 does not exist"),
        (f"--to {OLD} --restore step", "--restore applies to the whole cluster"),
        ("yesterday", "no run 'yesterday'"),
    ],
)
@virtual
async def test_invalid_request_changes_nothing(options: str, error: str) -> None:
    drill = Drill(kubernetes=NEW, **SMALL)
    assert await drill.pawl(f"rollback {options} --yes")
    assert error in drill.out
    assert drill.world.changes == []


@virtual
async def test_add_on_that_was_changed_after_the_upgrade_is_kept_and_named() -> None:
    cluster = with_add_ons(SimCluster(policy=FAST_POLICY, kubeadm=True, **SMALL), INGRESS)
    await complete(cluster, build_plan(cluster, Target(kubernetes="1.36.1")))
    ingress = cluster.world.add_ons[INGRESS.workload]
    patched = ingress.images = at_release(ingress.images, "9.9.9")
    (kept,) = (f for f in (await roll_back(cluster)).findings if f.code == "PAWL-B010")
    assert "changed after the upgrade" in kept.message
    assert ingress.images == patched


@virtual
async def test_version_also_selects_a_run_that_stopped_at_its_first_add_on() -> None:
    cluster = with_add_ons(SimCluster(policy=FAST_POLICY, kubeadm=True, **SMALL), CILIUM)
    before = running_components(cluster.state())
    cluster.world.add_ons[CILIUM.workload].broken.add(CILIUM.version)
    upgrade = build_plan(cluster, Target(kubernetes="1.37.0"))
    assert (await run_plan(cluster, upgrade)).outcome == "failed"
    await roll_back(cluster, run="", kubernetes="1.36", only=("add-ons",))
    assert running_components(cluster.state()) == before
