"""Files of a lab, while somebody else changes them."""

from __future__ import annotations

from pathlib import Path

import pytest

from pawl.core.model.errors import Refused
from pawl.lab.spec import MachineSpec
from pawl.lab.store import LabDir, MachineDir


class Removed(MachineDir):
    """Somebody removes the machine right before it is read."""

    def read(self) -> MachineSpec:
        self.spec_file.unlink()
        return super().read()


class Busy(LabDir):
    """A lab from which etcd-1 is being removed."""

    def machine(self, name: str) -> MachineDir:
        return Removed(self.path, name) if name == "etcd-1" else super().machine(name)


def test_a_machine_that_is_removed_while_all_are_read_is_none(tmp_path: Path) -> None:
    lab = LabDir(tmp_path, "x")
    for slot, name in enumerate(("etcd-1", "etcd-2")):
        spec = MachineSpec(name=name, role="etcd", slot=slot, versions={"etcd": "3.5.33"})
        lab.machine(name).save(spec)
    assert [m.name for m in Busy(tmp_path, "x").machines()] == ["etcd-2"]


def test_only_a_directory_with_the_record_of_a_lab_is_removed(tmp_path: Path) -> None:
    """`pawl lab down --name data` removed any `data` where the labs are kept."""
    for name in ("x", "data"):
        (tmp_path / name / "disks").mkdir(parents=True)
        (tmp_path / name / ".lock").touch()
    (tmp_path / "x" / "lab.json").touch()
    for name in ("x", "data"):
        LabDir(tmp_path, name).remove()
    assert [p.name for p in tmp_path.rglob("*")] == ["data", "disks"]


class Awaited(LabDir):
    """Somebody wants to raise the lab anew while its files are still being deleted."""

    def exists(self) -> bool:
        with (
            pytest.raises(Refused, match="another"),
            LabDir(self.root, self.name).locked(exclusive=True),
        ):
            pass
        return super().exists()


def test_a_lab_is_held_until_its_files_are_gone(tmp_path: Path) -> None:
    lab = Awaited(tmp_path, "x")
    with lab.locked(exclusive=True):
        lab.spec_file.touch()
        lab.remove()
    assert not lab.path.exists()
