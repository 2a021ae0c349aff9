"""scan and versions use the same pawl.yaml settings and report errors early."""

from pathlib import Path

import anyio
import pytest
from msgspec.structs import replace

from pawl.app.check.release_data import release_data_for
from pawl.app.check.scanning import scan_live
from pawl.app.planning.releases import known_releases
from pawl.check.lint.finding import Report
from pawl.check.ports.scan import FactSink
from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.facts import LintedObjects, UnavailableSource
from pawl.check.versions import advise
from pawl.cli.check import inventory, scan
from pawl.core.adapters.clock import SystemClock
from pawl.core.formats.yaml_node import from_python
from pawl.core.model.errors import ConfigError
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.settings.config import Config
from support.cluster_states import cluster, config

WIDGET = {"apiVersion": "acme.example/v1alpha1", "kind": "Widget", "metadata": {"name": "w"}}
CORRECTIONS = """\
apis:
- {group: acme.example, version: v1alpha1, kind: Widget, removed: "1.36", source: acme 3.0}
"""
WAIVERS = "waivers:\n- {rule: api-removed, owner: ada, expires: 2999-01-01, reason: goes}\n"


class Widgets:
    """A scan source with one Widget and an optional unreadable source."""

    def __init__(self, verdicts: ApiVerdicts, missed: UnavailableSource | None = None) -> None:
        self._lens, self._missed = verdicts, missed

    async def read(self, take: FactSink) -> None:
        found = self._lens.checker.check(from_python(WIDGET, 1), "live/Widget/w")
        take((LintedObjects(findings=tuple(found)),))
        take((self._missed,) if self._missed else ())


class NoWorkloads:
    async def read(self) -> Workloads:
        return Workloads()


class Session:
    """A fake session for a cluster that contains one Widget."""

    clock = SystemClock()
    missed: UnavailableSource | None = None

    def __init__(self, configured: Config) -> None:
        self.workloads = NoWorkloads()
        self.config = configured

    async def observe(self) -> ClusterState:
        return cluster()

    async def uses(self) -> tuple[object, ...]:
        return ()

    def scan_source(self, verdicts: ApiVerdicts, *_: object) -> Widgets:
        return Widgets(verdicts, self.missed)

    def scan(self, to: str) -> Report:
        async def scenario() -> Report:
            return await scan_live(self, to)  # type: ignore[arg-type]

        return anyio.run(scenario)


@pytest.fixture
def session(tmp_path: Path) -> Session:
    own, waivers = tmp_path / "own.yaml", tmp_path / "waivers.yaml"
    own.write_text(CORRECTIONS)
    configured = config(cluster())
    found = replace(configured.findings, corrections=str(own), waivers=str(waivers))
    return Session(replace(configured, findings=found))


def test_scan_uses_configured_corrections_and_waivers(session: Session) -> None:
    report = session.scan("1.37")
    assert report.exit_code == 2
    assert "Widget is removed in 1.36" in scan.render_report(report, "text")
    Path(session.config.findings.waivers).write_text(WAIVERS)
    report = session.scan("1.37")
    assert report.exit_code < 2
    assert "waived by ada" in scan.render_report(report, "text")


def test_waiver_can_cover_an_unreadable_scan_source(session: Session) -> None:
    """Regression test: one corrupt Helm release kept the exit code at 3 regardless of waivers."""
    session.missed = UnavailableSource(where="helm/shop/web", why="it is cut short")
    waivers = Path(session.config.findings.waivers)
    waivers.write_text(WAIVERS)
    assert session.scan("1.37").exit_code == 3
    more = "- {rule: not-read, path: 'helm/shop/*', owner: bob, expires: 2999-01-01, reason: old}\n"
    waivers.write_text(WAIVERS + more)
    report = session.scan("1.37")
    assert report.exit_code == 1
    assert "waived by bob" in scan.render_report(report, "text")


def test_versions_uses_configured_vendor_dates(session: Session) -> None:
    Path(session.config.findings.corrections).write_text(
        "releases:\n- {project: kubernetes, minor: '1.36', released: '2026-04-22',"
        " end_of_life: '2031-01-01', source: vendor}\n"
    )
    rows, as_of = known_releases(release_data_for(session.config))
    assert advise(rows, "1.36.0", "2026-11-28", as_of).end_of_life == "2031-01-01"


def test_every_command_uses_the_same_release_data(session: Session, tmp_path: Path) -> None:
    assert (
        release_data_for(session.config).by_api["acme.example/v1alpha1", "Widget"].removed == "1.36"
    )
    later = tmp_path / "later.yaml"
    later.write_text(CORRECTIONS.replace("1.36", "1.37"))
    both = release_data_for(session.config, (later,))
    assert both.by_api["acme.example/v1alpha1", "Widget"].removed == "1.37"


def test_invalid_options_are_reported_before_anything_is_read(
    session: Session, tmp_path: Path
) -> None:
    nowhere = tmp_path / "there is no such.yaml"
    for command in (scan.scan, inventory.inventory):
        with pytest.raises(ConfigError, match=r"no release data for Kubernetes 2\.0"):
            command(to="2.0", config=nowhere)
        with pytest.raises(ConfigError, match="--audit-days -1"):
            command(to="1.37", audit_days=-1.0, config=nowhere)
    with pytest.raises(ConfigError, match="--notify"):
        scan.scan(notify=True, kubeconfig=nowhere)
