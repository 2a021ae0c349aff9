"""The catalog of findings is complete, and keeps what pawl has published."""

from __future__ import annotations

from findings_reference import with_entries

from pawl.core.model.findings import Code, Severity, Trait, finding
from pawl.core.model.findings.entry import texts
from support.paths import ROOT

PUBLISHED = {
    "A": "0-16",
    "B": "1-12 20-22",
    "C": "1-5 7-12 14-15 17-22 27-29",
    "E": "1-16 18-20 22-25 28-31 33-34 40-42",
    "G": "1-20 30-30 32-32 34-34",
    "H": "1-7 9-15 17-25 30-33 40-45 50-52 60-62",
    "K": "1-8 10-11",
    "N": "1-5 7-13 16-17",
    "P": "1-2 4-6 8-10",
    "R": "1-12",
    "S": "0-20",
    "U": "1-15 20-21",
    "W": "0-0 101-129",
}
"""The codes of release 0.5.0."""


def test_published_codes_stay() -> None:
    published = set()
    for letter, spans in PUBLISHED.items():
        for span in spans.split():
            first, last = map(int, span.split("-"))
            published |= {f"PAWL-{letter}{number:03}" for number in range(first, last + 1)}
    assert len(published) == 260
    assert published <= set(Code)


def test_every_name_has_a_text_and_every_text_a_name() -> None:
    assert list(texts()) == [code.name for code in Code]


def test_reference_page_is_up_to_date() -> None:
    page = (ROOT / "docs/reference/findings.md").read_text()
    assert page == with_entries(page), "run `make pages`"
    assert [code for code in Code if page.count(f"### {code}: {code.text.title}\n") != 1] == []


def test_finding_takes_its_severity_and_remedy_from_the_catalog() -> None:
    found = finding(Code.WAIVER_UNUSED, "waiver", "covers no finding.")
    assert (found.severity, found.remedy) == (Severity.WARNING, "Remove the waiver.")
    assert finding(Code.DISK_FULL, "disk", "is full.").is_blocking
    assert not finding(Code.DISK_FULL, "disk", "is full.", warn=True).is_blocking


def test_only_workload_findings_whose_risk_an_owner_can_accept_are_waivable() -> None:
    waivable = Code.having(Trait.WAIVABLE)
    numbers = sorted(int(code[-3:]) for code in waivable & Code.having(Trait.WORKLOAD))
    assert numbers == [0, 105, 106, 110, 111, 117, 126, 127, 128, 129, 130]
    assert Code.having(Trait.LOSES_DATA) <= waivable


def test_entry_lists_the_commands_in_its_remedies() -> None:
    assert Code.EPOCH_INVALID.commands == ("pawl run",)
    assert Code.SWAP_ON.commands == ()
