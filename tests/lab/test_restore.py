"""Restores a snapshot with `pawl rollback` on real machines."""

from support.lab.fault_injection import Cluster, eventually
from support.versions import NEW, NEW_MINOR, OLD, OLD_MINOR

KEY = "restored-or-not"


def api_server(cluster: Cluster) -> tuple[str, str]:
    """Return the version and the emulation version of the only API server."""
    (server,) = cluster.complete_status()["api_servers"]
    return server["version"], server["emulation_version"]


def test_snapshot_restore_rolls_back_a_finalized_control_plane(etcd_cluster: Cluster) -> None:
    cluster = etcd_cluster
    cluster.etcdctl("etcd-1", "put", KEY, "before")
    pawl = cluster.operator()
    pawl.plan("--to", NEW, "--only", "control-plane")
    (backup,) = [s["id"] for s in pawl.steps if s["action"]["kind"] == "backup-etcd"]
    pawl.run()
    run = pawl.json("runs")[0]["run"]
    assert api_server(cluster) == (NEW, NEW_MINOR)
    cluster.etcdctl("etcd-1", "put", KEY, "after")

    words = ("rollback", run, "--restore", backup, "--yes", "--no-probe")
    assert "done: " in pawl(*words)  # reverts the controllers, and stages the old binaries
    assert api_server(cluster) == (NEW, NEW_MINOR)
    refused = pawl.ended(*words)
    assert refused.returncode == 2, refused
    assert f" {run} --restore {backup} --yes --allow-data-loss" in refused.stderr

    output = pawl("rollback", run, "--restore", backup, "--yes", "--allow-data-loss")
    assert "Restored and verified" in output
    eventually("the old API server serves", lambda: api_server(cluster) == (OLD, OLD_MINOR))
    assert cluster.etcdctl("etcd-2", "get", KEY, "--print-value-only") == "before"

    saved = pawl.json("etcd", "snapshot")
    cluster.etcdctl("etcd-1", "put", KEY, "after the manual snapshot")
    restored = pawl.json("etcd", "restore", saved["path"], "--yes")
    assert (len(restored["revisions"]), restored["warnings"]) == (3, [])
    assert cluster.etcdctl("etcd-3", "get", KEY, "--print-value-only") == "before"
    eventually("the API server serves again", lambda: api_server(cluster) == (OLD, OLD_MINOR))
    assert len(cluster.members()) == 3
    again = cluster.operator()
    again.plan("--to", NEW, "--only", "control-plane", approve=())
    assert any("/finalize/" in s["id"] for s in again.steps)
