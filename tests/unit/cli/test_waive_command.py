"""`pawl check waive` writes a waiver that the next plan accepts."""

import re
import shlex
from pathlib import Path

import pytest

from pawl.app.check import waivers
from pawl.cli.main import main
from pawl.core.model import waivers as accept
from pawl.core.model.errors import ConfigError
from pawl.core.model.findings import Code, finding
from support.pki import CONFIG

EXISTING = "code: PAWL-U003, owner: ada, expires: 2099-01-01, reason: rebuilt"


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the waiver file of a pawl.yaml in the working directory, which has no credentials."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PAWL_CONFIG", raising=False)
    (tmp_path / "pawl.yaml").write_text(CONFIG)
    return tmp_path / ".pawl-waivers.yaml"


def pawl(*words: str) -> object:
    with pytest.raises(SystemExit) as exit_:
        main(words)
    return exit_.value.code


@pytest.mark.parametrize("subject", ["pod shop/debug", "-x [a]* $(id) 'b'; ?"])
def test_command_in_a_refusal_waives_exactly_that_finding(file: Path, subject: str) -> None:
    blocker = finding(Code.UNMANAGED_POD, subject, "has no controller.", "Delete the pod.")
    other = finding(Code.UNMANAGED_POD, subject.replace("*", "y").replace("debug", "db"), "", "")
    (command,) = re.findall(r"`pawl (check waive .*)`", accept.format_blocker(blocker))
    assert pawl(*shlex.split(command), "--expires", "2099-01-01") == 0
    marked, _ = accept.apply([blocker, other], waivers.load(file).by_code, "2027-01-01")
    assert [f.is_blocking for f in marked] == [False, True]


@pytest.mark.parametrize("code", [Code.ETCD_MEMBER_DOWN, Code.URGENT_NOTE])
def test_refusal_offers_no_waiver_for_a_finding_that_cannot_be_waived(code: Code) -> None:
    assert "pawl check waive" not in accept.format_blocker(
        finding(code, "etcd", "is down.", "Start it.")
    )


@pytest.mark.parametrize(
    "text",
    [
        f"# Reviewed by the platform team.\nwaivers:\n  - {{{EXISTING}}}  # until January",
        f"- {{{EXISTING}}}\n",
        "waivers: []\n",
    ],
)
def test_existing_entries_and_comments_are_kept(file: Path, text: str) -> None:
    file.write_text(text)
    before = waivers.load(file).by_code
    for _ in range(2):
        assert pawl("check", "waive", "w105", "pod a/b", "--reason", "yes: # 1", "--by", "bo") == 0
    *kept, added = waivers.load(file).by_code
    assert tuple(kept) == before
    assert (added.code, added.owner, added.reason) == ("PAWL-W105", "bo", "yes: # 1")
    assert file.read_text().startswith(text.replace(" []", ""))


@pytest.mark.parametrize(
    ("arguments", "text", "error"),
    [
        (["E001"], "waivers: []\n", "cannot be waived"),
        (["W106"], "waivers: []\n", "requires a subject"),
        (["X999"], "waivers: []\n", "there is no finding PAWL-X999"),
        (["U003", "--expires", "tomorrow"], "waivers: []\n", "expires must be a day"),
        (["U003", "--expires", "2020-01-01"], "waivers: []\n", "is in the past"),
        (["U003"], "waivers: [\n", "YAML"),
        (["U003"], f"waivers: [{{{EXISTING}}}]\n", "Add this entry"),
    ],
)
def test_invalid_input_leaves_the_file_unchanged(
    file: Path, capsys: pytest.CaptureFixture[str], arguments: list[str], text: str, error: str
) -> None:
    file.write_text(text)
    assert pawl("check", "waive", *arguments, "--reason", "accepted") == 4
    assert error in capsys.readouterr().err
    assert file.read_text() == text


@pytest.mark.parametrize("code", ["PAWL-W000", "PAWL-W105", "PAWL-W106"])
def test_waiver_file_cannot_accept_data_loss_for_every_object(file: Path, code: str) -> None:
    def load(subject: str) -> object:
        file.write_text(f"- {{{EXISTING.replace('PAWL-U003', code)}, subject: '{subject}'}}")
        return waivers.load(file).by_code

    for subject in ("*", "?*", "[a-z]*", "pod */*", "PersistentVolume *", "*/StatefulSet/*"):
        with pytest.raises(ConfigError, match="requires a subject"):
            load(subject)
    assert all(map(load, ("pod ci/*", "PersistentVolume cache-*", "shop/*", "workloads of Job")))
