"""A runner with no local state continues the run of a killed runner through PostgreSQL."""

import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from lab.cluster import Lab
from pawl.app.factories.store import open_journal
from pawl.core.adapters.config import load_config
from pawl.core.model.events import AnyEvent, EffectDone, RunStarted
from pawl.core.ports.journal import Journal
from pawl.core.verify.prober import process
from support.lab.fault_injection import NEW, Cluster, eventually
from support.lab.pawl_process import COMMAND_TIMEOUT_SECONDS
from support.lab.version_results import assert_no_user_impact
from support.postgres import Postgres
from support.step_order import failures, out_of_order

PROBES = {"baseline": 2, "etcd_writes_per_second": 50}


class Machine:
    """A runner with its own state directory and its own hostname."""

    def __init__(self, name: str, cluster: Cluster, store: str, at: Path) -> None:
        self.name, self.state = name, at / name
        self.pawl = cluster.operator(state=self.state, store=store, probes=PROBES)

    @contextmanager
    def runs(self) -> Iterator[subprocess.Popen[bytes]]:
        """Run the approved plan, or continue the unfinished run."""
        named = ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', self.name]
        runner = subprocess.Popen([*named, *self.pawl.argv("run", "--no-resume")])
        try:
            yield runner
        finally:
            runner.kill()
            runner.wait()
            if left := process.running(process.directory(self.state)):
                process.stop(left)


def events(journal: Journal) -> tuple[AnyEvent, ...]:
    """Return the events of the newest run."""
    return journal.events(journal.runs()[0]) if journal.runs() else ()


def test_upgrade_completes_although_its_first_runner_is_killed(
    lab_maker: Callable[..., Lab], postgres: Postgres, tmp_path: Path
) -> None:
    cluster = Cluster(lab_maker("left", control_planes=1, etcd_members=3, workers=0), tmp_path)
    one, two = (Machine(name, cluster, postgres.url, tmp_path) for name in ("one", "two"))
    digest = one.pawl.plan("--only", "etcd", "--etcd", NEW)
    journal = open_journal(load_config(two.pawl.config, offline=True))

    def upgraded() -> bool:
        return any(isinstance(e, EffectDone) and e.effect == "switch" for e in events(journal))

    with one.runs() as first:
        eventually("a member is upgraded", upgraded, COMMAND_TIMEOUT_SECONDS)
        first.kill()
        first.wait()
        with two.runs() as second:
            assert second.wait(COMMAND_TIMEOUT_SECONDS) == 0
        probes = process.directory(one.state)
        eventually("the first prober has ended", lambda: process.running(probes) is None)

    runners = [e.operator.split("/")[0] for e in events(journal) if isinstance(e, RunStarted)]
    assert runners == ["one", "two"]
    assert set(cluster.etcd_versions().values()) == {NEW}
    assert failures(events(journal)) == []
    assert out_of_order(journal.plan(digest), events(journal)) == []
    assert_no_user_impact(two.pawl.measured())
