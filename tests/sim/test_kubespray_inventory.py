"""Wherever a run or its rollback stops, no playbook would install an older etcd minor version."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.app.planning.inventory_changes import with_inventory_changes
from pawl.core.adapters.config.kubespray import InventoryFiles
from pawl.core.engine.effects import Effect
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.config import KubesprayConfig
from pawl.core.model.version import Minor
from pawl.core.report import report
from pawl.simulator.cluster import SimCluster, SimSession
from support.sim.harness import RUN, build_plan, run_plan, virtual
from support.sim.rollback import crash_upgrade, planned_rollback, rollback_plan_for

VERSIONS = "# Reviewed in March.\nkube_version: 1.36.0  # see the wiki\netcd_version: '3.5.33'\n"
TARGET = Target(kubernetes="1.37.0", etcd="3.6.14")


class Site:
    """A simulated cluster with a real inventory, which is checked around every change."""

    def __init__(self, directory: Path, etcd: str = "3.5.33") -> None:
        self.cluster = SimCluster(elections=None, workers=1, etcd_version=etcd)
        self.hosts, self.variables = directory / "hosts.ini", directory / "group_vars/all.yml"
        self.hosts.write_text("[etcd]\netcd-[1:3]\n[kube_control_plane]\ncp-[1:3]\n")
        self.variables.parent.mkdir()
        self.variables.write_text(VERSIONS.replace("3.5.33", etcd))
        config = KubesprayConfig(inventory=str(self.hosts))
        self.cluster.config = replace(self.cluster.config, kubespray=config)
        self.files, self.seen = InventoryFiles(config), list[str]()

    def plan(self, target: Target, **options: Any) -> Plan:
        plan = build_plan(self.cluster, target, **options)
        return with_inventory_changes(plan, self.cluster.state(), self.cluster.config).with_digest()

    def session(self) -> SimSession:
        session = self.cluster.session()
        session.kubespray = self.files
        return session

    async def before(self, effect: Effect) -> None:
        world = self.cluster.world
        (version,) = self.files.read(self.cluster.state()).values("etcd_version")
        selected = (world.hosts[name].current["etcd"] for name in world.etcd.members)
        assert Minor.parse(version) >= max(map(Minor.parse, selected)), effect
        self.seen += [] if version in self.seen[-1:] else [version]

    after = before

    async def complete(self, plan: Plan, run: str = RUN) -> report.Report:
        ended = await run_plan(self.cluster, plan, session=self.session(), hook=self, run=run)
        assert ended.outcome == "done", ended.why
        return report.build(plan, self.cluster.journal.events(run), None)


@virtual
async def test_upgrade_and_rollback_keep_the_inventory_safe(tmp_path: Path) -> None:
    site = Site(tmp_path)
    result = await site.complete(site.plan(TARGET))
    upgraded = VERSIONS.replace("1.36.0", "1.37.0").replace("3.5.33'", '3.6.14"').replace("'", '"')
    assert site.variables.read_text().startswith(upgraded)
    assert not result.kubespray_inventory
    assert any(task.startswith("Commit and push") for task in result.follow_ups)

    back = await planned_rollback(site.session(), kubernetes="1.36.0", etcd="3.5.33")
    assert {Path(change.subject) for change in back.changes or ()} == {site.variables}
    await site.complete(back, "run-back")
    assert site.variables.read_text().startswith(VERSIONS.replace("'", '"'))
    assert site.seen == ["3.5.33", "3.6.14", "3.5.33"]


@virtual
async def test_inventory_is_never_two_minor_versions_ahead(tmp_path: Path) -> None:
    site = Site(tmp_path)
    plan = site.plan(Target(etcd="3.7.1"), releases={"3.6": "3.6.14"})
    await site.complete(plan)
    assert site.seen == ["3.5.33", "3.6.14", "3.7.1"]


@pytest.mark.parametrize(("etcd", "outcome"), [("3.6.14", "failed"), ("3.5.37", "done")])
@virtual
async def test_missing_inventory_stops_only_a_minor_upgrade(
    tmp_path: Path, etcd: str, outcome: str
) -> None:
    site = Site(tmp_path)
    plan = site.plan(Target(etcd=etcd))
    site.hosts.unlink()
    ended = await run_plan(site.cluster, plan, session=site.session())
    assert ended.outcome == outcome, ended.why
    assert all(Minor.parse(m.version or "") == Minor(3, 5) for m in site.cluster.state().members)
    lines = report.build(plan, site.cluster.journal.events(RUN), None).kubespray_inventory or ()
    assert (f"etcd_version: {etcd}" in lines) == (outcome == "done")


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("group_vars/all.yml", VERSIONS.replace("3.5.33", "3.5.34")),
        ("group_vars/etcd.yml", "etcd_version: 3.5.33\n"),
        ("hosts.ini", "[etcd]\nprod-[1:3]\n"),
        ("production.ini", "[etcd]\nprod-[1:3]\n"),
    ],
)
@virtual
async def test_inventory_that_has_changed_since_the_plan_is_not_edited(
    tmp_path: Path, name: str, text: str
) -> None:
    site = Site(tmp_path)
    plan = site.plan(Target(etcd="3.6.14"))
    (tmp_path / name).write_text(text)
    ended = await run_plan(site.cluster, plan, session=site.session())
    assert "cannot update the Kubespray inventory" in ended.why
    assert not any("3.6.14" in file.read_text() for file in tmp_path.rglob("*.yml"))


@virtual
async def test_rollback_without_an_inventory_prints_the_previous_version() -> None:
    cluster = SimCluster(elections=None)
    cluster.config = replace(cluster.config, kubespray=KubesprayConfig())
    target = Target(kubernetes="1.37.0", only=("control-plane",))
    plan = await crash_upgrade(cluster, target, "control-plane/1.37.0/upgrade/cp-2", "start")
    assert "kube_version: 1.37.0" in (plan.kubespray_inventory or ())
    assert "kube_version: 1.36.0" in (rollback_plan_for(cluster, plan).kubespray_inventory or ())
