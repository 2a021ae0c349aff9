"""`pawl run --prepare` stages everything that a plan needs, and changes nothing else."""

from contextlib import suppress

import pytest
from msgspec.structs import replace

from pawl.app.operator_commands import approve
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.app.prepare import prepare
from pawl.app.run import run
from pawl.core.decision.approvals import approval_names
from pawl.core.model.errors import PawlError, StepFailed
from pawl.core.model.events import EffectDone
from pawl.core.model.plan import Plan
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.model.settings.schedule import Freeze
from pawl.core.ports.journal import PREPARATION
from pawl.simulator.cluster import SimCluster, SimSession
from support.sim.harness import Crash, CrashAtEachEffect, EffectRecorder, versions, virtual

POLICY = PolicyConfig(soak=SoakConfig(etcd=10.0, control_plane=10.0, node=10.0))
EVERYTHING = Goal(kubernetes="1.37.0", etcd="3.6.14")


def new_cluster(*, kubeadm: bool = False) -> SimCluster:
    return SimCluster(policy=POLICY, elections=None, workloads=False, kubeadm=kubeadm)


async def approved(session: SimSession) -> Plan:
    upgrade = await plan(session, EVERYTHING)
    approve(session, upgrade, *approval_names(upgrade), by="ana")
    return upgrade


@pytest.mark.parametrize("elsewhere", [False, True], ids=["same machine", "another machine"])
@pytest.mark.parametrize("kubeadm", [False, True])
@virtual
async def test_run_after_prepare_stages_nothing(kubeadm: bool, elsewhere: bool) -> None:
    cluster = new_cluster(kubeadm=kubeadm)
    session, before = cluster.session(), versions(cluster)
    await approved(session)
    preparation, upgrade = EffectRecorder(), EffectRecorder()
    assert (await prepare(session, hook=preparation)).done
    assert {e.name for e in preparation.effects} == {"stage"}
    assert (versions(cluster), cluster.journal.runs()) == (before, ())
    assert any(isinstance(e, EffectDone) for e in cluster.journal.events(PREPARATION))
    result = await run(cluster.session() if elsewhere else session, wait=False, hook=upgrade)
    assert result.done, result.ended
    assert [e for e in upgrade.effects if e.name == "stage"] == []


@virtual
async def test_new_plan_after_prepare_keeps_the_steps_that_check_flags() -> None:
    session = new_cluster().session()
    first = await approved(session)
    assert (await prepare(session)).done
    assert [s.id for s in (await plan(session, EVERYTHING)).steps] == [s.id for s in first.steps]


@virtual
async def test_prepare_ignores_a_freeze_that_holds_the_run() -> None:
    cluster = new_cluster()
    freeze = Freeze(begin="2000-01-01", until="2100-01-01", reason="holidays")
    cluster.config = replace(cluster.config, policy=replace(POLICY, freeze=(freeze,)))
    session = cluster.session()
    await approved(session)
    assert (await prepare(session)).done
    ended = (await run(session, wait=False)).ended
    assert ended is not None
    assert ended.outcome == "waiting"


@virtual
async def test_prepare_stages_an_unapproved_plan_by_name_without_running_kubeadm() -> None:
    cluster = new_cluster(kubeadm=True)
    cluster.world.unpullable_images = frozenset({"coredns"})  # Only kubeadm lists this image.
    session = cluster.session()
    upgrade = await plan(session, EVERYTHING)
    with pytest.raises(PawlError, match="pawl approve"):
        await prepare(session)
    assert (await prepare(session, upgrade.digest)).done
    assert {change.verb for change in cluster.world.changes} == {"stage"}
    approve(session, upgrade, "plan", by="ana")
    assert not (await prepare(session)).done


@virtual
async def test_prepare_completes_after_a_crash_at_every_effect() -> None:
    cluster, hook, again = new_cluster(), CrashAtEachEffect(), EffectRecorder()
    session = cluster.session()
    await approved(session)
    for _ in range(200):
        with suppress(Crash):
            assert (await prepare(session, hook=hook)).done
            break
    assert len(hook.cut) > 20
    assert (await prepare(session, hook=again)).done
    assert again.effects == []


@virtual
async def test_failing_or_unreachable_host_does_not_stop_the_others() -> None:
    cluster = new_cluster()
    session = cluster.session()
    await approved(session)
    cluster.world.power_off("worker-1")

    class FullDisk(EffectRecorder):
        async def before(self, effect: object) -> None:
            if "worker-2/" in str(effect):
                raise StepFailed("no space left on device. Fix it, then run `pawl run`.")

    ended = (await prepare(session, hook=FullDisk())).ended
    assert ended is not None
    assert ended.outcome == "failed"
    assert "no space left on device. Fix it, then run `pawl run --prepare`." in ended.why
    assert "Skipped as unreachable or missing: worker-1." in ended.why
    assert "1.37.0" in cluster.world.hosts["worker-3"].staged["kubelet"]
