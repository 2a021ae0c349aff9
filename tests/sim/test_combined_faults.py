"""A rollback restores service when the new version breaks several things at once."""

import json
import re

import pytest

from pawl.cli import exit_codes
from support.sampling import full
from support.sim.drill import API, CONTROL_PLANE, NEW, OLD, Drill
from support.sim.harness import virtual
from support.sim.recovery import (
    ROLL_BACK,
    first_advice,
    follow_advice,
    runs_everywhere,
    small_drill,
)

MANAGER = "kube-controller-manager"
EMULATE = f"{ROLL_BACK} --emulate"


async def reboot_without_kubelet(*hosts: str) -> Drill:
    drill = await small_drill()
    drill.crash("kubelet", *hosts)
    for host in hosts:
        drill.world.reboot(host)
    await drill.wait(120)
    for host in hosts:  # With kubeadm's unit file, systemd never gives up.
        drill.world.hosts[host].units["kubelet"].state = "starting"
    return drill


@pytest.mark.full
@virtual
async def test_rebooted_control_plane_host_is_repaired_through_its_kubelet() -> None:
    drill = await reboot_without_kubelet("cp-2")
    assert await drill.pawl(EMULATE) == exit_codes.REFUSED
    assert first_advice(drill.out) == f"rollback --to {OLD}"
    assert await drill.pawl(ROLL_BACK) == 0
    assert runs_everywhere(drill)
    assert drill.world.violations == []


@virtual
async def test_kubelets_whose_crash_stops_the_api_are_repaired_over_ssh() -> None:
    drill = await reboot_without_kubelet("cp-2", "cp-3")
    assert await drill.pawl(ROLL_BACK) == 0
    assert runs_everywhere(drill)
    assert drill.world.violations == []


@pytest.mark.full
@pytest.mark.parametrize("component", [API, MANAGER])
@virtual
async def test_kubelet_and_static_pod_that_crash_on_one_host_are_repaired(component: str) -> None:
    drill = await small_drill()
    drill.crash("kubelet", "cp-2")
    drill.crash(component, "cp-2")
    await drill.wait(120)
    await follow_advice(drill, ROLL_BACK, lambda: runs_everywhere(drill))


@pytest.mark.full
@virtual
async def test_dead_worker_that_is_still_ready_after_the_repair_is_skipped() -> None:
    drill = await small_drill(workers=3)
    drill.crash(MANAGER, *CONTROL_PLANE)
    await drill.wait(120)
    # On a real cluster, an earlier failure looks the same: no controller has updated the Node.
    drill.world.on("after", "start", f"cp-3/{MANAGER}", lambda world: world.power_off("worker-2"))
    await drill.pawl(ROLL_BACK)
    assert "Skipped nodes: worker-2" in drill.out
    assert runs_everywhere(drill)


@pytest.mark.parametrize("option", ["--only controllers", full("--emulate")])
@virtual
async def test_ready_worker_without_ssh_blocks_only_a_rollback_that_needs_it(option: str) -> None:
    drill = await small_drill()
    drill.world.power_off("worker-2")
    drill.world.nodes["worker-2"].last_report = drill.world.now + 3600  # Its Node stays Ready.
    assert await drill.pawl(ROLL_BACK) == exit_codes.REFUSED
    assert first_advice(drill.out) == f"rollback --to {OLD} --emulate"
    assert "--only nodes" not in drill.out, "that rollback would be refused too"
    await drill.pawl(f"{ROLL_BACK} {option}")
    assert drill.versions(MANAGER) == [OLD] * 3
    assert drill.serves() == ["1.33" if option == "--emulate" else "1.34"] * 3


@pytest.mark.full
@pytest.mark.parametrize("resources", [["configmaps"], ["configmaps", "leases"]])
@virtual
async def test_emulation_repairs_a_webhook_that_rejects_the_writes_of_pawl(
    resources: list[str],
) -> None:
    drill = await small_drill()
    world = drill.world
    world.rejected_writes.update(resources)
    drill.once(lambda: drill.serves() == ["1.33"] * 3, world.rejected_writes.clear)
    assert await drill.pawl(ROLL_BACK) != 0
    assert "exempt kube-system from that webhook" in drill.out
    assert await drill.pawl(EMULATE) == 0
    assert await drill.pawl(ROLL_BACK) == 0
    assert runs_everywhere(drill)
    assert await drill.pawl("rollback --to 1.32.5") != 0
    assert "minimum compatibility version" in drill.out


@pytest.mark.full
@virtual
async def test_kubelet_is_not_blamed_for_api_servers_that_crash_during_its_step() -> None:
    drill = await small_drill()
    drill.world.on("after", "stop", "worker-1/kubelet", lambda _: drill.crash(API, *CONTROL_PLANE))
    assert await drill.pawl(ROLL_BACK) == 0
    assert "fix the kubelet error" not in drill.out
    assert f"worker-1/kubelet to {NEW}" not in [change.target for change in drill.world.changes]
    assert runs_everywhere(drill)


@virtual
async def test_rollback_that_has_ended_after_its_repair_is_visible_and_continues() -> None:
    drill = await small_drill()
    drill.crash(API, *CONTROL_PLANE)
    await drill.wait(120)
    await follow_advice(drill, f"{ROLL_BACK} --only control-plane", lambda: bool(drill.serves()))
    await drill.pawl("status", at="second")
    assert "newer than the oldest API server" in " ".join(drill.out.split())
    assert await drill.pawl("rollback", at="second") == 0
    assert first_advice(drill.out) == ROLL_BACK


@pytest.mark.full
@virtual
async def test_patch_upgrade_is_the_likely_target_without_the_journal_and_the_api() -> None:
    drill = await small_drill("1.34.1")
    await drill.upgrade(options="--etcd keep")
    drill.crash(API, *CONTROL_PLANE)
    await drill.wait(120)
    assert await drill.pawl("rollback", at="second") == 0
    assert first_advice(drill.out) == "rollback --to 1.34.1 --yes"


@pytest.mark.parametrize("host", ["cp-1", full("cp-2"), full("cp-3")])
@virtual
async def test_full_disk_delays_only_the_repair_of_its_own_host(host: str) -> None:
    drill = await small_drill()
    drill.crash(API, *CONTROL_PLANE)
    drill.world.hosts[host].disk_free = 0
    await drill.wait(120)
    await follow_advice(drill, ROLL_BACK, lambda: drill.versions(API).count(OLD) == 2)
    assert f"disk / on {host}" in drill.out
    drill.world.hosts[host].disk_free = 50_000_000_000
    await follow_advice(drill, ROLL_BACK, lambda: runs_everywhere(drill))


@virtual
async def test_rollback_works_without_draining_if_the_load_balancer_is_unreadable() -> None:
    drill = await small_drill()
    drill.world.balancer_up = False
    assert await drill.pawl(ROLL_BACK) == exit_codes.REFUSED
    assert "`{kind: health}`" in " ".join(drill.out.split())
    drill.settings["load_balancer"] = {"kind": "health"}
    drill.settings["hosts"] = [
        host for host in drill.settings["hosts"] if host["name"] != drill.world.balancer_host
    ]
    drill.world.has_balancer = False  # The simulator takes the kind from the cluster.
    assert await drill.pawl(ROLL_BACK) == 0
    assert runs_everywhere(drill)


@virtual
async def test_both_plans_of_a_repair_start_from_the_crashing_version() -> None:
    drill = await small_drill()
    drill.crash(API, *CONTROL_PLANE)
    await drill.wait(120)
    await drill.pawl("status")
    assert f"{API} {NEW} is in a crash loop on cp-1, cp-2, cp-3" in drill.out
    await follow_advice(drill, ROLL_BACK, lambda: runs_everywhere(drill))
    assert drill.out.count(f"Kubernetes {NEW} -> {OLD}") == 1
    assert f"repair of {API} {NEW} -> {OLD} on cp-1, cp-2, cp-3" in drill.out
    report = " ".join(drill.out.rpartition("For details")[2].split())
    assert f"{API} on cp-1" in report.partition("recovered during the preceding repair")[0]
    assert report.count("recovered during the preceding repair") == 1
    assert "Protect the etcd snapshots" in report  # The repair took one.
    repair = re.findall(r"For details: pawl report (\S+)", drill.out)[0]
    await drill.pawl(f"report {repair} -o json")
    rows = [row for row in json.loads(drill.out)["inventory"] if row["kind"] == "API server"]
    assert [row["after"] for row in rows] == [OLD] * 3
    await drill.wait(600)
    await drill.pawl(f"plan --to {NEW}")
    assert f"PAWL-P011  Kubernetes {NEW}: was rolled back on" in drill.out


@virtual
async def test_rollback_to_the_crashing_version_does_not_succeed() -> None:
    drill = await small_drill()
    drill.crash(MANAGER, *CONTROL_PLANE)
    await drill.wait(120)
    assert await drill.pawl("rollback --to 1.34 --yes") == exit_codes.REFUSED
    assert f"{MANAGER} {NEW} is in a crash loop" in drill.out
    assert "pawl rollback --to VERSION" in drill.out
