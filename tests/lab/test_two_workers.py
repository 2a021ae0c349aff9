"""Fleet workers on separate hosts share a PostgreSQL database and upgrade real clusters."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import yaml

from lab.cluster import Lab
from pawl.app.factories.store import open_journal
from pawl.core.adapters.config import load_config
from pawl.core.model.events import AnyEvent, EffectDone, RunStarted
from pawl.core.model.replay import fold
from pawl.core.ports.journal import Journal
from pawl.core.verify.prober import process
from support.lab.fault_injection import NEW, Cluster, eventually
from support.lab.pawl_process import COMMAND_TIMEOUT_SECONDS, Pawl
from support.lab.version_results import assert_no_user_impact
from support.postgres import Postgres
from support.step_order import failures, out_of_order

PROBES = {"baseline": 2, "etcd_writes_per_second": 50}


class Machine:
    """A worker host with the files of all clusters, its own state and its own hostname."""

    def __init__(self, name: str, clusters: list[Cluster], store: str, at: Path) -> None:
        self.name, self.at = name, at / name
        self.pawls = [
            c.operator(state=self.at / c.lab.name, store=store, probes=PROBES) for c in clusters
        ]
        self.at.mkdir()
        files = [str(p.config) for p in self.pawls]
        waves = [{"name": "all", "clusters": ["*"], "max_concurrent": 2}]
        self.fleet = self.at / "fleet.yaml"
        self.fleet.write_text(yaml.safe_dump({"clusters": files, "waves": waves}))

    @contextmanager
    def works(self, *clusters: str) -> Iterator[subprocess.Popen[bytes]]:
        """Run a worker for these clusters. Its output goes to the file `worker.log`."""
        argv = [sys.executable, "-m", "pawl", "fleet", "work", *clusters, "-f", str(self.fleet)]
        named = ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', self.name]
        with (self.at / "worker.log").open("a") as log:
            worker = subprocess.Popen([*named, *argv], stdout=log, stderr=log)
        try:
            yield worker
        finally:
            worker.kill()
            worker.wait()
            for left in filter(None, map(process.running, self.at.glob("*/probes"))):
                process.stop(left)

    def measures(self, pawl: Pawl) -> bool:
        state = Path(load_config(pawl.config, offline=True).state)
        return process.running(process.directory(state)) is not None


def events(journal: Journal) -> tuple[AnyEvent, ...]:
    """Return the events of the newest run."""
    return journal.events(journal.runs()[0]) if journal.runs() else ()


def test_both_upgrades_complete_although_one_worker_is_killed(
    lab_maker: Callable[..., Lab], postgres: Postgres, tmp_path: Path
) -> None:
    clusters = []
    for word in ("left", "right"):
        (tmp_path / word).mkdir()
        lab = lab_maker(word, control_planes=1, etcd_members=3, workers=0)
        clusters.append(Cluster(lab, tmp_path / word))
    one, two = (Machine(name, clusters, postgres.url, tmp_path) for name in ("one", "two"))
    for pawl in two.pawls:
        pawl.plan("--only", "etcd", "--etcd", NEW)
    journals = [open_journal(load_config(p.config, offline=True)) for p in two.pawls]
    left = journals[0]

    def upgraded() -> bool:
        return any(isinstance(e, EffectDone) and e.effect == "switch" for e in events(left))

    def done() -> bool:
        assert second.poll() is None
        return all(fold(events(j)).outcome == "done" for j in journals)

    with one.works(clusters[0].lab.name) as first:
        eventually("the first worker begins", lambda: bool(events(left)))
        with two.works() as second:
            eventually("a member is upgraded", upgraded, COMMAND_TIMEOUT_SECONDS)
            first.kill()
            eventually("both upgrades are done", done, COMMAND_TIMEOUT_SECONDS)
            eventually("its prober has ended", lambda: not one.measures(one.pawls[0]))
            second.terminate()
            assert second.wait(COMMAND_TIMEOUT_SECONDS) == 0

    runners = [
        [e.operator.split("/")[0] for e in events(j) if isinstance(e, RunStarted)] for j in journals
    ]
    assert runners == [["one", "two"], ["two"]]
    for cluster, pawl, journal in zip(clusters, two.pawls, journals, strict=True):
        assert set(cluster.etcd_versions().values()) == {NEW}
        assert failures(events(journal)) == []
        assert out_of_order(journal.plan(pawl.digest), events(journal)) == []
        assert_no_user_impact(pawl.measured())
