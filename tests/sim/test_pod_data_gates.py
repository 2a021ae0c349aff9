"""With default settings, no run loses the data that a pod keeps on its node."""

import pytest

from pawl.core.model.kube.facts import PodShape
from pawl.core.model.kube.storage import StorageItem
from pawl.simulator.kubernetes.pods import Deployment
from support.sim.drill import NEW, Drill
from support.sim.harness import virtual

UPGRADE = f"upgrade --to {NEW} --yes"
EMPTY_DIR, HOST_PATH = PodShape(has_empty_dir=True), PodShape(host_paths=("/srv/db",))


async def running(db: Deployment, *groups: str) -> Drill:
    drill = Drill(groups, workers=2, workloads=False, kubeadm=False)
    drill.deploy(db)
    await drill.wait(60)
    return drill


@pytest.mark.parametrize(
    ("shape", "groups"), [(EMPTY_DIR, ()), (HOST_PATH, ()), (HOST_PATH, ("worker",))]
)
@virtual
async def test_data_blocks_the_plan(shape: PodShape, groups: tuple[str, ...]) -> None:
    drill = await running(Deployment("shop", "db", 1, shape=shape), *groups)
    assert await drill.pawl(UPGRADE) != 0
    assert "PAWL-W106" in drill.out
    assert not drill.world.changes


@pytest.mark.parametrize(
    ("size", "message"), [(4096, ""), (1 << 30, "stores data in an emptyDir"), (None, "is unknown")]
)
@virtual
async def test_drain_measures_an_empty_dir_again(size: int | None, message: str) -> None:
    db = Deployment("shop", "db", 1, shape=EMPTY_DIR, empty_dir_bytes=0)
    drill = await running(db)
    (pod,) = drill.world.pods.pods_of(db)
    drill.world.on("after", "cordon", pod.node, lambda _: setattr(db, "empty_dir_bytes", size))
    code = await drill.pawl("maintain --reboot always --pool default --yes")
    assert (code != 0, pod.uid in {p.uid for p in drill.world.pods.pods_of(db)}) == (
        bool(message),
        bool(message),
    ), drill.out
    assert message in " ".join(drill.out.split())


@virtual
async def test_degraded_storage_blocks_the_plan() -> None:
    drill = await running(Deployment("shop", "web", 1))
    drill.world.pods.storage[:] = [StorageItem(system="Rook Ceph", name="main", state="OSD_DOWN")]
    assert await drill.pawl(UPGRADE) != 0
    assert "PAWL-W127" in drill.out
    assert not drill.world.changes
