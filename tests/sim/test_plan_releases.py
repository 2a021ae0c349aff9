"""A plan names every release on its path, and `pawl artifact images` lists their images."""

import pytest

from pawl.core.model.errors import PawlError
from pawl.core.model.version import Version
from pawl.core.planning.plan_releases import official_images
from support.sim.drill import Drill
from support.sim.harness import virtual


@virtual
async def test_title_and_images_include_the_intermediate_releases() -> None:
    drill = Drill(kubernetes="1.35.0", etcd_version="3.6.6", workers=1)
    assert await drill.pawl("plan --to 1.37.0 --release 1.36=1.36.0 --no-changelog") == 0
    path = "Kubernetes 1.35.0 -> 1.36.0 -> 1.37.0, etcd 3.6.6 -> 3.6.11 -> 3.7.0"
    assert path in " ".join(drill.out.split())
    assert await drill.pawl("artifact images") == 0
    components = ("apiserver", "controller-manager", "scheduler")
    assert {line.removeprefix("registry.k8s.io/") for line in drill.out.splitlines()} == {
        *(f"kube-{name}:v{release}" for name in components for release in ("1.36.0", "1.37.0")),
        *("kube-proxy:v1.37.0", "coredns/coredns:v1.14.6", "pause:3.10.2"),
        *("etcd:3.6.11-0", "etcd:3.7.0-0"),
    }


@pytest.mark.parametrize(
    ("in_group", "options", "path"),
    [
        (False, "--etcd 3.7.1", "3.5.21 -> 3.5.32 -> 3.6.11 -> 3.7.1"),
        (False, "--etcd 3.6.14 --release 3.5=3.5.33", "3.5.21 -> 3.5.33 -> 3.6.14"),
        (True, "--etcd 3.6.14", "3.5.21 -> 3.5.32 -> 3.6.14"),
    ],
)
@virtual
async def test_intermediate_etcd_is_the_oldest_safe_release_unless_pinned(
    in_group: bool, options: str, path: str
) -> None:
    drill = Drill(["etcd"] if in_group else [], etcd_version="3.5.21", workers=1)
    # kubeadm 1.33 could not join a node with etcd 3.7.
    assert await drill.pawl("check waive PAWL-H070 'etcd on a joining node' --reason tested") == 0
    assert await drill.pawl(f"plan {options}") == 0
    assert f"etcd {path}" in " ".join(drill.out.split())


def test_unlisted_patch_release_gets_the_coredns_images_of_both_neighbors() -> None:
    images = official_images("coredns", Version(1, 30, 5))
    assert {image.rpartition(":")[2] for image in images} == {"v1.11.1", "v1.11.3"}
    with pytest.raises(PawlError, match="kubeadm config images list"):
        official_images("coredns", Version(1, 99, 0))
