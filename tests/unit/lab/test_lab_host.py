"""The lab restores the kernel limits that it raises."""

from __future__ import annotations

from pathlib import Path

from lab.machines.host import raise_limits, restore_limits


def test_raised_limits_are_restored_unless_someone_else_changed_them(tmp_path: Path) -> None:
    inotify, originals = tmp_path / "fs/inotify", tmp_path / "originals"
    inotify.mkdir(parents=True)
    instances, watches = inotify / "max_user_instances", inotify / "max_user_watches"
    instances.write_text("128")
    watches.write_text("1000")
    for _lab in range(2):
        raise_limits(tmp_path, originals)
    assert instances.read_text() == "8192"
    watches.write_text("999999")
    restore_limits(tmp_path, originals)
    assert (instances.read_text(), watches.read_text()) == ("128", "999999")
