"""Reading lab files while another process changes them."""

from pathlib import Path

import pytest

from lab.spec import MachineSpec
from lab.store import LabDir, MachineDir
from pawl.core.model.errors import Refused


class VanishingMachineDir(MachineDir):
    """A machine directory that is removed just before it is read."""

    def read(self) -> MachineSpec:
        self.spec_file.unlink()
        return super().read()


class ChangingLabDir(LabDir):
    """A lab from which etcd-1 is being removed."""

    def machine(self, name: str) -> MachineDir:
        return VanishingMachineDir(self.path, name) if name == "etcd-1" else super().machine(name)


def test_machine_removed_during_listing_is_skipped(tmp_path: Path) -> None:
    lab = LabDir(tmp_path, "x")
    for slot, name in enumerate(("etcd-1", "etcd-2")):
        spec = MachineSpec(name=name, role="etcd", slot=slot, versions={"etcd": "3.5.33"})
        lab.machine(name).save(spec)
    assert [m.name for m in ChangingLabDir(tmp_path, "x").machines()] == ["etcd-2"]


def test_only_a_directory_with_a_lab_record_is_removed(tmp_path: Path) -> None:
    """Regression test: `tools/lab down --name data` removed any `data` in the lab root."""
    for name in ("x", "data"):
        (tmp_path / name / "disks").mkdir(parents=True)
        (tmp_path / name / ".lock").touch()
    (tmp_path / "x" / "lab.json").touch()
    for name in ("x", "data"):
        LabDir(tmp_path, name).remove()
    assert [p.name for p in tmp_path.rglob("*")] == ["data", "disks"]


class ContendedLabDir(LabDir):
    """Simulates another process that tries to recreate the lab during its deletion."""

    def exists(self) -> bool:
        with (
            pytest.raises(Refused, match="another"),
            LabDir(self.root, self.name).locked(exclusive=True),
        ):
            pass
        return super().exists()


def test_lab_stays_locked_until_its_files_are_deleted(tmp_path: Path) -> None:
    lab = ContendedLabDir(tmp_path, "x")
    with lab.locked(exclusive=True):
        lab.spec_file.touch()
        lab.remove()
    assert not lab.path.exists()


def test_index_is_read_from_a_lab_with_an_unknown_layout(tmp_path: Path) -> None:
    (tmp_path / "other").mkdir()
    (tmp_path / "other/lab.json").write_text('{"index": 3, "layout": "unknown"}')
    assert LabDir(tmp_path, "other").index() == 3
