"""The catalog of findings is complete, and keeps what pawl has published."""

import json
from pathlib import Path

import msgspec
import pytest
from findings_reference import with_entries

from pawl.app.check import waivers
from pawl.check.lint.finding import RULES as LINT_RULES
from pawl.check.scan.rules import CODES
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.model.errors import ConfigError
from pawl.core.model.findings import Code, Finding, Severity, Trait, finding
from pawl.core.model.findings.catalog import RETIRED
from pawl.core.model.findings.entry import texts
from pawl.core.model.waivers import Waiver, apply
from support.paths import ROOT

PUBLISHED = {
    release.name: json.loads((release / "findings.json").read_text())
    for release in (ROOT / "tests/releases").iterdir()
}
ENTRY = {"owner": "ada", "expires": "2999-01-01", "reason": "accepted"}


@pytest.mark.parametrize("release", sorted(PUBLISHED))
def test_published_code_is_reported_or_retired(release: str) -> None:
    assert set(PUBLISHED[release]["codes"]) - {*Code, *RETIRED} == set(), "add them to RETIRED"


def test_retired_code_is_not_reused() -> None:
    assert RETIRED.isdisjoint(Code)
    seen: set[str] = set()
    for release in sorted(PUBLISHED, key=lambda name: [int(part) for part in name.split(".")]):
        codes = set(PUBLISHED[release]["codes"])
        assert seen - codes <= RETIRED
        seen |= codes


@pytest.mark.parametrize("release", sorted(PUBLISHED))
def test_every_waiver_of_an_earlier_release_loads(release: str, tmp_path: Path) -> None:
    codes, rules = PUBLISHED[release]["waivable"], PUBLISHED[release]["rules"]
    entries = [ENTRY | {"code": code, "subject": "pod shop/db"} for code in codes]
    entries += [ENTRY | {"rule": rule} for rule in rules]
    (file := tmp_path / "waivers.yaml").write_text(json.dumps({"waivers": entries}))
    by_code, by_rule = waivers.load(file)
    assert ([w.code for w in by_code], [w.rule for w in by_rule]) == (codes, rules)


@pytest.mark.parametrize("code", sorted(RETIRED))
def test_waiver_of_a_retired_code_is_reported_as_unused(code: str, tmp_path: Path) -> None:
    (file := tmp_path / "waivers.yaml").write_text(json.dumps([ENTRY | {"code": code}]))
    found, used = apply([], waivers.load(file).by_code, "2027-01-01")
    assert ([each.code for each in found], used) == ([Code.WAIVER_UNUSED], ())
    with pytest.raises(ConfigError, match=f"no plan reports {code}"):
        waivers.add(file, [Waiver(code=code, **ENTRY)], "2027-01-01")


def test_every_name_has_a_text_and_every_text_a_name() -> None:
    assert sorted(texts()) == sorted(code.name for code in Code)


def test_reference_page_is_up_to_date() -> None:
    page = (ROOT / "docs/reference/findings.md").read_text()
    assert page == with_entries(page), "run `make pages`"
    assert [code for code in Code if page.count(f"### {code}: {code.text.title}\n") != 1] == []


def test_finding_takes_its_severity_and_remedy_from_the_catalog() -> None:
    found = finding(Code.WAIVER_UNUSED, "waiver", "covers no finding.")
    assert (found.severity, found.remedy) == (Severity.WARNING, "Remove the waiver.")
    assert finding(Code.DISK_FULL, "disk", "is full.").is_blocking
    assert not finding(Code.CLOCK_OFFSET, "host", "has no time.", warn=True).is_blocking


def test_only_a_blocker_can_cost_a_loss() -> None:
    blockers = {code for code in Code if code.severity is Severity.BLOCKER}
    assert {code for code in Code if code.text.cost.is_loss} <= blockers
    lowered = {code: code.text.warning_cost for code in Code if code.text.warning_cost}
    assert lowered.keys() <= blockers
    assert [code for code, cost in lowered.items() if cost.is_loss] == []


def test_no_way_to_create_a_finding_lowers_a_blocker_without_a_warning_cost() -> None:
    for code in (code for code in Code if code.severity is Severity.BLOCKER):
        blocker, given = finding(code, "a", "b"), {"code": code, "subject": "a", "message": "b"}
        lowered = [
            finding(code, "a", "b", warn=True),
            finding(code, "a", "b", resolved=True),
            blocker.as_warning(),
            Finding(**given, remedy="c", severity=Severity.WARNING),
            Obstacle(**given, severity=Severity.WARNING),
            Obstacle(**given, remedy="", resolution="restart"),
        ]
        assert {each.is_blocking for each in lowered} == {code.text.warning_cost is None}
        assert not blocker.as_warning(is_incident=True).is_blocking


def test_stored_warning_stays_a_warning_after_its_code_became_a_blocker() -> None:
    stored = json.loads(msgspec.json.encode(finding(Code.SINGLE_ETCD_ENDPOINT, "a", "b")))
    loaded = msgspec.convert(stored | {"severity": "warning"}, Finding)
    assert (loaded.severity, loaded.without_details().severity) == (Severity.WARNING,) * 2


def test_scan_can_lower_the_finding_of_every_lint_rule() -> None:
    """It does that for stale evidence, which must not block a plan."""
    assert [rule for rule in LINT_RULES if not CODES[rule].may_be_lowered] == []


def test_only_workload_findings_whose_risk_an_owner_can_accept_are_waivable() -> None:
    waivable = Code.having(Trait.WAIVABLE)
    numbers = sorted(int(code[-3:]) for code in waivable & Code.having(Trait.WORKLOAD))
    assert numbers == [0, 105, 106, 109, 110, 111, 117, 122, 126, 127, 128, 129, 130]
    assert Code.having(Trait.LOSES_DATA) <= waivable


def test_entry_lists_the_commands_in_its_remedies() -> None:
    assert Code.EPOCH_INVALID.commands == ("pawl run",)
    assert Code.KUBELET_WOULD_FAIL.commands == ()
