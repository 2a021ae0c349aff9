"""Every test belongs to a tier, every shard has a schedule, and only a stall repeats a part."""

import os
import re
import runpy
from collections import Counter
from collections.abc import Iterable
from datetime import date, timedelta
from pathlib import Path
from typing import get_args

import pytest
from shard_records import read_records
from tiers import (
    CLUSTER,
    REQUIRED,
    ROTATION_WEEKS,
    SHARDS,
    SIM,
    TEST,
    TIERS,
    WEEKLY,
    Suite,
    Tier,
    scheduled_shards,
)

from lab.spec import Layout
from lab.versions import RECENT_UPGRADES
from pawl.core.model.version_table import NEWEST_TESTED
from support.paths import ROOT, TESTS

SUITES = [suite for tier in TIERS.values() for suite in tier.all_suites]


def marker_expressions(module: Path, suites: Iterable[Suite]) -> set[str]:
    """Return the marker expressions of the suites that include a test module."""
    return {
        suite.markers
        for suite in suites
        if any(module.is_relative_to(ROOT / path.partition("::")[0]) for path in suite.paths)
    }


def is_covered(module: Path) -> bool:
    expressions = marker_expressions(module, SUITES)
    exclusions = [re.findall(r"not (\w+)", e) for e in expressions if e.startswith("not ")]
    return "" in expressions or any(
        all(
            marker in expressions or f"mark.{marker}" not in module.read_text()
            for marker in markers
        )
        for markers in exclusions
    )


def test_every_test_module_belongs_to_a_tier() -> None:
    assert [str(m) for m in TESTS.rglob("test_*.py") if not is_covered(m)] == []


@pytest.mark.parametrize("tiers", [(TEST, CLUSTER), (TEST, SIM)], ids=["CI", "pull request"])
def test_every_python_test_runs_before_a_merge(tiers: tuple[Tier, ...]) -> None:
    suites = [suite for tier in tiers for suite in tier.all_suites]
    for directory in TESTS.iterdir():
        if directory.name not in ("conformance", "lab", "security", "slow"):
            for module in directory.rglob("test_*.py"):
                assert "not system and not full" in marker_expressions(module, suites), module


def test_background_part_has_a_lower_priority_and_keeps_its_arguments(tmp_path: Path) -> None:
    tool, log = runpy.run_path(str(ROOT / "tools/check")), tmp_path / "two words"
    part = "part", ("sh", "-c", 'nice >"$0"', str(log))
    tool["Check"]().run([tool["at_low_priority"](part)])
    assert int(log.read_text()) == min(os.nice(0) + 10, 19)


def test_every_path_of_a_tier_exists() -> None:
    for path in (path for suite in SUITES for path in suite.paths):
        file, _, test = path.partition("::")
        assert (ROOT / file).exists()
        assert not test or f"def {test.partition('[')[0]}(" in (ROOT / file).read_text()


def test_modules_of_one_suite_have_distinct_names() -> None:
    """pytest imports a module by its file name, and cannot collect two that share one."""
    for suite in SUITES:
        directories = [ROOT / path for path in suite.paths if (ROOT / path).is_dir()]
        names = Counter(m.name for path in directories for m in path.rglob("test_*.py"))
        assert [name for name, count in names.items() if count > 1] == [], suite.name


def test_every_kubeadm_version_pair_and_every_record_has_a_shard() -> None:
    pairs = re.findall(r'Upgrade\("(.+?)", "(.+?)"', (TESTS / "lab/test_versions.py").read_text())
    pairs += RECENT_UPGRADES
    assert {f"kubeadm-{a}-{b}" for a, b in pairs} == {s for s in SHARDS if s.startswith("kubeadm-")}
    assert read_records().keys() <= SHARDS.keys()


@pytest.mark.parametrize(
    ("first", "second", "runs", "passes"),
    [(0, 1, 1, True), (1, 0, 1, False), (75, 0, 2, True), (75, 75, 2, False), (75, 1, 2, False)],
)
def test_part_is_repeated_once_and_only_after_a_stall(
    tmp_path: Path, first: int, second: int, runs: int, passes: bool
) -> None:
    log = tmp_path / "runs"
    script = f'[ -e "$0" ] && code={second} || code={first}; echo run >>"$0"; exit $code'
    check = runpy.run_path(str(ROOT / "tools/check"))["Check"]()
    check.run([("part", ("sh", "-c", script, str(log)))])
    assert log.read_text() == "run\n" * runs
    assert check.failed == ([] if passes else ["part"])
    assert check.repeated == ["part"] * (runs - 1)


def test_newest_tested_version_has_recorded_runs() -> None:
    shards = {name for name in SHARDS if name.endswith(f"-{NEWEST_TESTED}")}
    assert shards
    assert shards <= read_records().keys()


def slow_modules(shard: str) -> list[Path]:
    """Return a shard's test modules in tests/lab and tests/slow."""
    modules = []
    for suite in SHARDS[shard].all_suites:
        for name in suite.paths:
            if name.startswith(("tests/lab/", "tests/slow/")):
                path = ROOT / name.partition("::")[0]
                modules += path.rglob("test_*.py") if path.is_dir() else [path]
    return modules


def lab_layouts(module: Path) -> set[str]:
    """Return the layouts of the labs that a test module creates, or gets from a fixture."""
    source = module.read_text()
    named = re.findall(r'\blayout(?:=|": )"(\w+)"', source)
    named += re.findall(r"\b(kubeadm|kubespray)_lab\b", source)
    return set(named) or ({"pawl"} if "lab_maker(" in source else set())


def test_required_shards_cover_each_layout_and_the_fault_campaign() -> None:
    modules = {module for shard in REQUIRED for module in slow_modules(shard)}
    layouts = {layout for module in modules for layout in lab_layouts(module)}
    assert layouts == set(get_args(Layout)) - {"bare"}  # bare machines have no cluster
    assert TESTS / "lab/test_fault_campaign.py" in modules
    assert [shard for shard in REQUIRED if SHARDS[shard].tester_input] == []


def test_each_shard_declares_the_input_that_its_tests_read() -> None:
    optional = {"PAWL_TEST_LAB", "PAWL_TEST_NEWEST", "PAWL_TEST_SEEDS"}
    helpers = {path.stem: path.read_text() for path in (TESTS / "support/lab").glob("*.py")}
    for shard, tier in SHARDS.items():
        source = "".join(module.read_text() for module in slow_modules(shard))
        imported = re.findall(r"from support\.lab(?:\.| import )(\w+)", source)
        source += "".join(helpers.get(name, "") for name in imported)
        variables = set(re.findall(r"PAWL_TEST_\w+", source)) - optional
        assert variables == {tier.tester_input} - {""}, shard


def test_every_rotation_runs_each_shard_that_needs_no_input() -> None:
    expected = {shard: 1 for shard, tier in SHARDS.items() if not tier.tester_input}
    expected |= dict.fromkeys(WEEKLY, ROTATION_WEEKS)
    for start in range(400):  # includes the turn of two years
        first = date(2026, 12, 1) + timedelta(days=start)
        days = (first + timedelta(weeks=week) for week in range(ROTATION_WEEKS))
        assert Counter(shard for day in days for shard in scheduled_shards(day)) == expected
