"""The tables of known problems, and their extraction from Kubernetes' release notes."""

import pytest
from tools.release_data import regressions

from pawl.core.model.version import Version
from pawl.core.release_data.add_on_matrix import shipped
from pawl.core.release_data.known_problems import all_problems, fixed_release


def test_every_row_has_a_known_component_a_source_and_a_remedy() -> None:
    components = {"Kubernetes", "etcd", "containerd", *(add_on.name for add_on in shipped())}
    for row in all_problems():
        assert row.component in components
        assert row.source
        assert row.fixed or row.workaround
        assert row.affects(Version.parse(row.first))
        assert row.component == "etcd" or not (row.never_target or row.as_source)


def test_fixed_release_skips_the_problems_of_later_releases() -> None:
    assert str(fixed_release("etcd", Version(3, 5, 1))) == "3.5.32"


@pytest.mark.parametrize(
    ("release", "note", "first"),
    [
        ("1.34.5", "Fixes a 1.34.3 regression in probes.", ["1.34.3"]),
        ("1.34.5", "Fixes a regression in v1.33.2 and v1.34.1.", ["1.34.1"]),
        ("1.34.5", "Probes run again. This resolves a\n  1.30+ regression.", ["1.34.0"]),
        ("1.34.5", "Fixes a typo.", []),
        ("1.34.5", "Fixes a CVE. Disable the gate if you see a regression.", []),
        ("1.34.5", "Client-go: Fixes a regression in informers.", []),
        ("1.34.0", "Fixes a regression in probes.", []),
    ],
)
def test_regression_notes_give_the_affected_range(
    release: str, note: str, first: list[str]
) -> None:
    text = f"# v{release}\n\n### Bug or Regression\n\n- {note} ([#123](url), @a) [SIG Node]\n"
    found = [(row["first"], row["fixed"], row["source"]) for row in regressions.table([text])]
    assert found == [(each, release, f"notes of {release}, kubernetes#123") for each in first]
