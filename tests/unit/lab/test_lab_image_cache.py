"""Pruning of the lab's machine images."""

import os
import time
from pathlib import Path

from lab.machines.image_cache import GRACE_SECONDS, KEEP_NEWEST, MAX_IDLE_SECONDS, lock_file, prune
from pawl.core.adapters.files import flock


def create_image(directory: Path, number: int, idle_seconds: float) -> Path:
    image = directory / f"{number:020x}"
    (image / "etc").mkdir(parents=True)
    lock_file(image).touch()
    os.utime(lock_file(image), (time.time() - idle_seconds,) * 2)
    return image


def test_only_the_most_recently_used_images_are_kept(tmp_path: Path) -> None:
    images = [create_image(tmp_path, n, 2 * GRACE_SECONDS + n) for n in range(KEEP_NEWEST + 2)]
    prune(tmp_path, tmp_path / "proc")
    assert sorted(path for path in tmp_path.iterdir() if path.is_dir()) == images[:KEEP_NEWEST]


def test_images_within_the_grace_period_are_kept_regardless_of_their_number(tmp_path: Path) -> None:
    images = [create_image(tmp_path, n, n) for n in range(KEEP_NEWEST + 2)]
    prune(tmp_path, tmp_path / "proc")
    assert all(image.exists() for image in images)


def test_expired_image_is_removed_unless_it_is_mounted_or_locked(tmp_path: Path) -> None:
    unused, mounted, locked = (create_image(tmp_path, n, 2 * MAX_IDLE_SECONDS) for n in range(3))
    (tmp_path / "proc/7").mkdir(parents=True)
    (tmp_path / "proc/7/mountinfo").write_text(f"1 0 0:1 / / rw - overlay x lowerdir={mounted}:/b")
    with flock(lock_file(locked)):
        prune(tmp_path, tmp_path / "proc")
    assert (unused.exists(), mounted.exists(), locked.exists()) == (False, True, True)
