"""The guard stores the cluster's history on a host, and the inspection script reads it back."""

import subprocess
from importlib import resources
from pathlib import Path

from pawl.core.adapters.hosts import reader
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import HostConfig

GUARD = str(resources.files("pawl.core.adapters.hosts").joinpath("guard.sh"))


def write(directory: Path, epoch: int, name: str, text: str) -> int:
    argv = ["sh", GUARD, f"{directory}/epoch", str(epoch), "5", "", "note", name, text]
    return subprocess.run(argv, capture_output=True, check=False).returncode


def read(directory: Path) -> dict[str, str]:
    argv = ["sh", "-s", "--", str(directory), f"{directory}/epoch", "", "no", "", "", "", ""]
    done = subprocess.run(argv, input=reader.SCRIPT, capture_output=True, text=True, check=True)
    host = HostConfig(name="cp-1", address="192.0.2.1", roles=("control-plane",))
    return reader.parse(host, done.stdout, LayoutConfig(), 0.0, 0.0).notes


def test_notes_are_fenced_and_read_back_unchanged(tmp_path: Path) -> None:
    assert read(tmp_path) == {}
    notes = {"served": "1.34", "run": '{"goal":"a \\" $HOME * %s -n"}'}
    assert [write(tmp_path, 5, name, text) for name, text in notes.items()] == [0, 0]
    assert write(tmp_path, 4, "served", "1.33") == 77
    assert read(tmp_path) == notes


def test_empty_or_unreadable_note_is_not_a_missing_one(tmp_path: Path) -> None:
    (tmp_path / "epoch.served").touch()
    (tmp_path / "epoch.run").mkdir()
    assert read(tmp_path) == {"served": "unreadable", "run": "unreadable"}
