"""`pawl fleet approve` shows the plans of a wave and approves exactly those plans."""

from __future__ import annotations

import io
import re
import time
from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.cli import exit_codes
from pawl.cli.main import main
from pawl.core.engine.run_journal import APPROVALS, read_run_state
from pawl.core.model.findings import Finding, Severity
from pawl.core.model.graceful_stop import GracefulStop
from pawl.core.model.plan import Plan
from pawl.fleet.plan_groups import group_plans
from support.fleet import Site, fleet_yaml, healthy_cluster_plan


def approved(site: Site, plan: Plan, name: str = "plan") -> bool:
    return read_run_state(site.journal, APPROVALS).approved(plan.digest, name)


class Answers(io.StringIO):
    """Simulated user input that can create a newer plan while the prompt is waiting."""

    def __init__(self, text: str, replanned_site: Site | None = None) -> None:
        super().__init__(text)
        self.replanned_site = replanned_site

    def readline(self, size: int | None = -1) -> str:
        if (site := self.replanned_site) is not None:
            newer = replace(site.plan, source=replace(site.plan.source, taken_at=time.time()))
            site.plan = newer.with_digest()
            site.planned()
        return super().readline(-1 if size is None else size)


class Shell:
    def __init__(self, at: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.file, self._capsys = fleet_yaml(at, ["dev", "prod"]), capsys

    def approve(self, *words: str) -> tuple[object, str, str]:
        with pytest.raises(SystemExit) as exited:
            main(["fleet", "approve", *words, "-f", str(self.file)])
        captured = self._capsys.readouterr()
        return exited.value.code, captured.out, captured.err


def test_exactly_the_plans_that_were_shown_are_approved(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    dev = [Site(tmp_path, f"dev-{n}").planned() for n in (1, 2)]
    prod, shown = Site(tmp_path, "prod-1").planned(), [site.plan for site in dev]
    shell = Shell(tmp_path, capsys)
    monkeypatch.setattr("sys.stdin", Answers("\n"))
    code, out, err = shell.approve("dev")
    assert code == exit_codes.FINDINGS
    assert "nothing was approved" in err
    assert not any(map(approved, dev, shown))
    monkeypatch.setattr("sys.stdin", Answers("y\n", replanned_site=dev[0]))
    code, out, _ = shell.approve("dev", "--by", "ana", "--reason", "change 1234")
    assert code == exit_codes.DONE
    assert out.startswith("2 plans: Kubernetes 1.36.0 -> 1.37.0, etcd 3.5.33 -> 3.6.14")
    assert all(f"{p.cluster} {p.digest[:12]}" in out for p in shown)
    assert re.search(r"\n  from \w{3} 20.+ UTC to \w{3} 20.+ UTC\n", out)
    assert out.count("Point of no return etcd-last-member: Once the last member is upgraded") == 1
    assert "approved 2 plans by ana" in out
    assert all(map(approved, dev, shown))
    assert dev[0].plan != shown[0]
    assert not approved(dev[0], dev[0].plan), "this plan was created while the prompt was open"
    assert not approved(prod, prod.plan)
    given = dev[1].journal.events(APPROVALS)[-1]
    assert (given.by, given.why) == ("ana", "change 1234")  # type: ignore[union-attr]


def test_points_of_no_return_are_approved_by_name(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    site, shell = Site(tmp_path, "dev-1").planned(), Shell(tmp_path, capsys)
    _, out, _ = shell.approve("dev", "--yes")
    names = "etcd-last-member", "control-plane-finalize"
    then = f"they will wait for: pawl fleet approve --fleet {shell.file} dev {' '.join(names)}\n"
    assert out.endswith(then)
    assert not any(approved(site, site.plan, name) for name in names)
    _, out, _ = shell.approve("dev", *names, "--yes")
    assert "approved etcd-last-member and control-plane-finalize of 1 plan by" in out
    assert all(approved(site, site.plan, name) for name in names)
    code, out, _ = shell.approve("dev")
    assert (code, out) == (exit_codes.DONE, "no plan in dev is waiting for this approval\n")


def test_unapprovable_clusters_are_listed_with_a_remedy(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    Site(tmp_path, "dev-1").with_completed_run()
    Site(tmp_path, "dev-2")
    broken = Site(tmp_path, "dev-3").planned()
    broken.file.write_text(broken.file.read_text() + "\nhosst: []\n")
    valid, back = Site(tmp_path, "dev-4").planned(), Site(tmp_path, "dev-5")
    steps = tuple(replace(s, id=f"rollback/{s.id}", after=()) for s in back.plan.steps[:2])
    back.plan = replace(back.plan, steps=steps).with_digest()
    back.planned()
    shell = Shell(tmp_path, capsys)
    code, out, err = shell.approve("dev", "--yes")
    assert code == exit_codes.DONE
    assert "approved 1 plan by" in out
    assert approved(valid, valid.plan)
    assert not approved(back, back.plan)
    assert "dev-1" not in err
    assert f"dev-2: No plan exists yet: pawl plan --config {tmp_path}/dev-2/pawl.yaml" in err
    assert "did you mean `hosts`?" in err
    assert f"separately: pawl approve --config {back.file} {back.plan.digest[:12]}" in err
    assert "did you mean `prod`?" in shell.approve("prd")[2]
    code, _, err = shell.approve("dev", "etcd-last-membr", "--yes")
    assert code == exit_codes.ERROR
    assert "has an approval 'etcd-last-membr'; available: control-plane-finalize, etcd-last" in err


@pytest.mark.parametrize("lost", ["dev-2", "prod-1"])
def test_unreadable_journal_skips_only_its_cluster(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], lost: str
) -> None:
    """Regression test: one corrupt journal blocked approvals for the whole fleet."""
    site, damaged = Site(tmp_path, "dev-1").planned(), Site(tmp_path, lost).planned()
    damaged.journal.close()
    (damaged.state / "journal.db").write_bytes(b"no database" * 100)
    code, out, err = Shell(tmp_path, capsys).approve("dev", "--yes")
    assert (code, approved(site, site.plan)) == (exit_codes.DONE, True)
    holds = "dev-2 has stopped and blocks dev: The journal cannot be read."
    assert (holds in out) == (lost == "dev-2")
    [left_out] = err.splitlines()
    assert left_out.startswith(f"pawl: skipped {lost}: the journal {damaged.state}")
    assert left_out.endswith("until you fix this or add the cluster to `skip`.")


def test_unreachable_database_is_not_reported_as_missing_plans(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The fleet database is opened lazily, on the first query."""
    Site(tmp_path, "dev-1", store="postgresql://127.0.0.1:1/pawl")
    with pytest.raises(SystemExit) as exited:
        main(["fleet", "status", "-f", str(fleet_yaml(tmp_path, ["dev"]))])
    captured = capsys.readouterr()
    assert (exited.value.code, captured.out) == (exit_codes.ERROR, "")
    assert "the journal pawl@127.0.0.1 cannot be opened" in captured.err


def test_plans_are_grouped_by_their_differences() -> None:
    found = Finding(
        code="PAWL-S017", severity=Severity.WARNING, subject="pods", message="m", remedy="r"
    )
    usual, other = (
        healthy_cluster_plan(),
        replace(healthy_cluster_plan(), findings=(found,), steps=healthy_cluster_plan().steps[:3]),
    )
    similar = replace(usual, cluster="b", digest="b")
    largest, rest = group_plans([other, usual, similar])
    assert largest.plans == (usual, similar)
    assert (largest.extra_traits, largest.missing_traits) == ((), ())
    assert rest.extra_traits == ("PAWL-S017",)
    assert "upgrade-etcd-member" in rest.missing_traits
    assert group_plans([]) == ()


def test_plans_that_write_extra_flags_form_their_own_group() -> None:
    more = GracefulStop(flags=("--shutdown-delay-duration=20s",), grace=80)
    with_flags = replace(healthy_cluster_plan(), graceful_stops={"cp-1": more, "cp-2": more})
    _, different = group_plans([healthy_cluster_plan(), healthy_cluster_plan(), with_flags])
    assert different.extra_traits == (f"kube-apiserver's manifest gets {more}",)
