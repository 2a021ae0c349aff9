"""Upgrade a cluster that runs flannel, Traefik, CloudNativePG, metrics-server and Argo CD."""

import json
from pathlib import Path

import pytest

from lab.kubeadm.releases import plan_options
from lab.sources import ecosystem
from support.lab.discovery import initialized_pawl
from support.lab.ecosystem.clients import traffic
from support.lab.ecosystem.cluster import WORKERS, Ecosystem
from support.lab.kubeadm import PROBES
from support.lab.machines import LabMaker
from support.lab.pawl_process import PawlRun
from support.versions import NEW, OLD


@pytest.fixture(scope="module")
def cluster(lab_maker: LabMaker, tmp_path_factory: pytest.TempPathFactory) -> Ecosystem:
    software = ecosystem.ensure()
    lab = lab_maker("eco", layout="kubeadm", kubernetes=OLD, workers=len(WORKERS))
    cluster = Ecosystem(lab, tmp_path_factory.mktemp("ecosystem"))
    cluster.install(software)
    return cluster


def test_upgrade_reports_every_outage_and_loses_no_database_write(
    cluster: Ecosystem, tmp_path: Path
) -> None:
    pawl = initialized_pawl(cluster.lab, tmp_path, probes=PROBES)
    pawl.plan(*plan_options(cluster.lab.spec))

    with traffic(cluster.requests) as responses:
        run = PawlRun(pawl)
        run.finish()

    outages = [(name, *span) for name, each in responses.items() for span in each.outages()]
    counts = {name: (len(each.succeeded), len(each.failed)) for name, each in responses.items()}
    (tmp_path / "clients.json").write_text(json.dumps({"outages": outages, "requests": counts}))
    run.assert_completes()
    assert {n["status"]["nodeInfo"]["kubeletVersion"] for n in cluster.get("nodes")} == {f"v{NEW}"}
    cluster.wait_until_healthy()
    assert cluster.database.lost_writes() == set()

    rows = [row for row in pawl.json("report", ok=(0, 1))["applications"] if row["observed"]]
    for name, start, end in outages:
        listed = [(r["at"], r["at"] + r["observed"]) for r in rows if r["application"] == name]
        assert any(at < end and start < until for at, until in listed), (name, start, end, rows)
    assert {name for name, _, _ in outages} == {"db/Cluster/pg"}
    assert [row for row in rows if row["result"] == "unannounced"] == []
    assert set(WORKERS) <= set(run.done("test-network"))
    assert "Not checked on" not in pawl("report", ok=(0, 1))
