"""Plans and runs check the stored state that a host's next boot or etcd's next start uses."""

import pytest

from pawl.core.model.errors import Refused
from pawl.core.model.facts.startup import BootProblem
from pawl.core.model.plan import Target
from pawl.simulator.world import World
from support.sim.harness import build_plan, resume, run_plan, virtual
from support.sim.maintenance import cluster_with, hook

SWAP = BootProblem("swap", "/etc/fstab", "swap is enabled at boot")


@virtual
async def test_boot_problem_refuses_only_a_plan_that_reboots_the_host() -> None:
    cluster = cluster_with(hook("update", "after_drain", on_demand=True))
    cluster.world.hosts["worker-2"].boot_problems = (SWAP,)
    with pytest.raises(Refused, match="PAWL-H060 /etc/fstab on worker-2"):
        build_plan(cluster, Target(reboot="always"))
    for target, warns in (
        (Target(hooks=("update",)), False),
        (Target(reboot="always", pool="etcd"), False),
        (Target(hooks=("update",), reboot="if-required"), True),
    ):
        assert any(f.code == "PAWL-H060" for f in build_plan(cluster, target).findings) == warns


@pytest.mark.parametrize(("problems", "pending"), [((SWAP,), True), ((), None)])
@virtual
async def test_host_is_checked_again_after_its_hooks(
    problems: tuple[BootProblem, ...], pending: bool | None
) -> None:
    cluster = cluster_with(hook("update", "after_drain", on_demand=True))
    host = cluster.world.hosts["worker-1"]
    boot_id = host.boot_id

    def update(_: World) -> None:
        host.boot_problems, host.awaits_reboot = problems, pending

    cluster.world.on("after", "run-hook", "update worker-1", update)
    plan = build_plan(cluster, Target(hooks=("update",), reboot="if-required"))
    assert ("PAWL-H060" if problems else "PAWL-H061") in repr(await run_plan(cluster, plan))
    assert host.boot_id == boot_id
    host.boot_problems, host.awaits_reboot = (), True
    resume(cluster)
    assert (await run_plan(cluster, plan)).outcome == "done"
    assert host.boot_id != boot_id


@virtual
async def test_v2_data_in_the_log_stops_the_run_before_a_member_is_upgraded() -> None:
    cluster = cluster_with()
    cluster.world.hosts["etcd-2"].has_v2_requests = True
    result = await run_plan(cluster, build_plan(cluster, Target(etcd="3.6.14")))
    assert "PAWL-E040 etcd on etcd-2" in repr(result)
    assert "3.6.14" not in {host.current.get("etcd") for host in cluster.world.hosts.values()}
