"""One hand-edited file contains both the waivers and the release note acknowledgments."""

import json
from pathlib import Path

import pytest

from pawl.app.check import waivers
from pawl.core.model.errors import ConfigError
from pawl.core.model.findings import Code, Trait
from pawl.core.model.release_notes import Acknowledgement
from pawl.core.model.waivers import Waiver

TODAY = "2027-01-01"


@pytest.mark.parametrize(
    "text",
    [
        "# Empty\n",
        "acknowledgments:\n",
        "waivers: []\n",
        "waivers: []\n\n# Notes\nacknowledgments: []\n",
    ],
)
def test_waivers_and_acknowledgments_are_added_in_any_order(tmp_path: Path, text: str) -> None:
    file = tmp_path / "waivers.yaml"
    file.write_text(text)
    notes = [Acknowledgement(item=item, by="Ada", at=TODAY) for item in ("1-a", "2-b")]
    accepted = [Waiver(code="PAWL-H019", owner=by, expires=TODAY, reason="x") for by in "ab"]
    for note, waiver in 2 * [*zip(notes, accepted, strict=True)]:
        waivers.acknowledge(file, note)
        waivers.add(file, [waiver], TODAY)
    assert list(waivers.load_acknowledgments(file)) == notes
    assert list(waivers.load(file).by_code) == accepted
    assert ("# Notes\nacknowledgments" in file.read_text()) == ("# Notes" in text)


def test_acknowledgment_needs_an_author(tmp_path: Path) -> None:
    file = tmp_path / "waivers.yaml"
    file.write_text(f"acknowledgments: [{{item: 1-a, by: '', at: {TODAY}}}]")
    with pytest.raises(ConfigError, match=r"acknowledgments: .*\[0\]\.by"):
        waivers.load_acknowledgments(file)
    file.write_text(file.read_text().replace("''", "Ada"))
    assert waivers.load_acknowledgments(file)[0].at == TODAY


def test_file_accepts_every_waivable_code(tmp_path: Path) -> None:
    codes = sorted(map(str, Code.having(Trait.WAIVABLE)))
    entry = {"subject": "a", "owner": "ada", "expires": TODAY, "reason": "accepted"}
    file = tmp_path / "waivers.yaml"
    file.write_text(json.dumps({"waivers": [entry | {"code": code} for code in codes]}))
    assert [waiver.code for waiver in waivers.load(file).by_code] == codes
