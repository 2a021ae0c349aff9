"""Changes to kubeadm's objects in the plan, during staging, and in the verdict."""

import re

from pawl.core.model.changes import ObjectUpdate, UnannouncedChange
from support.sim.drill import Drill
from support.sim.harness import virtual
from support.sim.settings import NEW

SUBJECT = "kube-system/ConfigMap/coredns"


def prepare(drill: Drill, *, replicas: int = 60, conflicts: tuple[str, ...] = ()) -> None:
    drill.world.object_updates = (
        ObjectUpdate(
            step=f"add-ons/{NEW}/kubeadm",
            part="coredns",
            version=NEW,
            before={SUBJECT: {"spec": {"replicas": 30}}},
            after={SUBJECT: {"spec": {"replicas": replicas}}},
            conflicts={SUBJECT: conflicts} if conflicts else {},
        ),
    )


def small_drill() -> Drill:
    drill = Drill(workers=1)
    drill.settings.setdefault("policy", {})["approvals"] = ["plan"]
    prepare(drill)
    return drill


async def approve(drill: Drill) -> None:
    assert await drill.pawl(f"plan --to {NEW}") == 0
    assert await drill.pawl(f"approve {re.findall(r'Plan ([0-9a-f]{12})', drill.out)[0]}") == 0


@virtual
async def test_plan_counts_the_objects_and_details_show_their_diffs() -> None:
    drill = small_drill()
    assert await drill.pawl(f"plan --to {NEW}") == 0
    assert re.search(r"Changes +6 objects", drill.out)  # with kubeadm-config and four Nodes
    assert "spec.replicas" not in drill.out
    assert await drill.pawl(f"plan --to {NEW} --details") == 0
    assert f"  {SUBJECT}\n    - spec.replicas: 30\n    + spec.replicas: 60\n" in drill.out
    assert "    systemctl stop kubelet.service\n" in drill.out


@virtual
async def test_conflict_blocks_the_plan_until_it_is_waived() -> None:
    drill = small_drill()
    prepare(drill, conflicts=("data.port",))
    assert await drill.pawl(f"plan --to {NEW}") != 0
    message = " ".join(drill.out.split())
    assert "PAWL-C040" in message
    assert "data.port" in message
    command = re.findall(r"pawl (check waive .*) TEXT", message)[0]
    assert await drill.pawl(f"{command} tested") == 0
    assert await drill.pawl(f"plan --to {NEW} --details") == 0
    assert "+ spec.replicas: 60" in drill.out
    await drill.upgrade()


@virtual
async def test_staging_stops_before_the_first_change_if_the_result_differs() -> None:
    drill = small_drill()
    await approve(drill)
    prepare(drill, replicas=90)
    assert await drill.pawl("run") != 0
    assert "+ spec.replicas: 90" in " ".join(drill.out.split())
    assert {change.verb for change in drill.world.changes} <= {"stage"}
    assert await drill.pawl("runs abort") == 0
    await approve(drill)
    assert await drill.pawl("run") == 0


@virtual
async def test_unannounced_change_is_a_problem_in_the_verdict() -> None:
    drill = small_drill()
    drill.world.foreign_changes = (UnannouncedChange(subject=SUBJECT, diff=("+ data.a: 1",)),)
    assert await drill.pawl(f"upgrade --to {NEW} --yes") != 0
    assert f"Unannounced changes to {SUBJECT}" in " ".join(drill.out.split())
    await drill.pawl("report")
    assert "data.a: 1" in drill.out
