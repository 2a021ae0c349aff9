"""The lab's own workloads, seen and planned on real machines."""

from lab.cluster import Lab
from support.lab.health import wait_until_healthy
from support.lab.pawl_process import Pawl


def test_the_labs_workloads_are_classified_and_their_edge_is_found(small_lab: Lab) -> None:
    wait_until_healthy(small_lab)
    pawl = Pawl(small_lab)
    inventory = pawl.json("check", "workloads", "--surge", "all", ok=(0, 1))
    assert inventory["complete"]
    found = {w["key"].partition("/")[2]: w for w in inventory["workloads"]}
    assert {k: (w["kind"], w["method"]) for k, w in found.items()} == {
        "Deployment/web": ("Deployment", "evict"),
        "Deployment/backend": ("Deployment", "evict"),
        "StatefulSet/redis": ("StatefulSet", "evict"),
    }
    assert found["Deployment/web"]["budgets"] == ["pawl-lab/web"]
    (edge,) = inventory["dependencies"]
    assert (edge["client"].rpartition("/")[2], edge["dependency"].rpartition("/")[2]) == (
        "backend",
        "redis",
    )
    sources = {e["source"] for e in edge["evidence"]}
    assert "address" in sources
    assert found["StatefulSet/redis"]["tier"] < found["Deployment/backend"]["tier"]
    moved = [m["pod"] for m in inventory["moves"]]
    assert len(moved) == len(set(moved)) == sum(w["moving"] for w in found.values())
    codes = {o["code"] for o in inventory["obstacles"]}
    assert "PAWL-W106" not in codes, "redis is annotated as safe to evict"
