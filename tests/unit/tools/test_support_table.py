"""Every entry in the README's support table links to a recorded run or is listed as untested."""

import re
from pathlib import Path

import pytest
from shard_records import read_records, write_record
from support_table import ENTRIES, with_support_table
from tiers import SHARDS

from support.lab.finding_codes import record_codes
from support.paths import ROOT

README = (ROOT / "README.md").read_text()


def cells(readme: str, column: str) -> list[str]:
    """Return the entries in one column of the support table."""
    lines = readme[readme.index("| Area |") :].partition("\n\n")[0].splitlines()
    header, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
    assert header == ["Area", "Tested", "Untested"]
    return [entry for row in rows for entry in row[header.index(column)].split(", ") if entry]


def test_support_table_is_up_to_date() -> None:
    assert with_support_table(README) == README, "run `make pages`"


def test_every_tested_entry_links_to_a_shard_that_has_passed() -> None:
    assert cells(README, "Tested")
    for entry in cells(README, "Tested"):
        link = re.fullmatch(r"\[.+\]\((.+)#(.+)\)", entry)
        assert link, f"{entry} has no link"
        assert re.search(rf'id="{link[2]}".* commit `\w+`', (ROOT / link[1]).read_text()), entry


def test_entry_is_untested_until_its_shard_has_a_record(tmp_path: Path) -> None:
    before = with_support_table(README, tmp_path)
    assert cells(before, "Tested") == []
    assert "CRI-O" in cells(before, "Untested")
    write_record("kubeadm", "0123abcd", tmp_path, tmp_path)
    after = with_support_table(README, tmp_path)
    assert cells(after, "Tested") == ["[CRI-O](docs/reference/support.md#shard-kubeadm)"]
    assert "CRI-O" not in cells(after, "Untested")


def test_record_lists_each_reported_finding_code_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TEST_RESULTS", str(tmp_path))
    record_codes("PAWL-K001 release note a\nPAWL-K001 release note b\nPAWL-G008 control plane")
    record_codes('{"code": "PAWL-K001"}')
    write_record("kubeadm", "0123abcd", tmp_path, tmp_path)
    assert read_records(tmp_path)["kubeadm"].codes == ["PAWL-G008", "PAWL-K001"]


def test_shards_cover_only_entries_of_the_table() -> None:
    known = {entry for entries in ENTRIES.values() for entry in entries}
    assert {entry for tier in SHARDS.values() for entry in tier.covers} <= known
