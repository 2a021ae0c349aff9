"""Remove old machine images from the cache."""

import re
import shutil
import time
from contextlib import suppress
from pathlib import Path

from pawl.core.adapters.files import flock

KEEP_NEWEST = 12
"""The number of most recently used images that are kept until they reach `MAX_IDLE_SECONDS`."""
MAX_IDLE_SECONDS = 14 * 86400.0
GRACE_SECONDS = 3 * 3600.0
"""Seconds after its last use during which an image is kept, because a lab may soon boot it."""
_IMAGE_NAME = re.compile("[0-9a-f]{20}")


def lock_file(image: Path) -> Path:
    """Return the file that locks an image. Its modification time is the image's last use."""
    return image.with_name(f".lock-{image.name}")


def draft_directory(image: Path) -> Path:
    """Return the directory that holds an image while it is incomplete."""
    return image.with_name(f".{image.name}.new")


def prune(images: Path, proc: Path = Path("/proc")) -> None:
    """Remove the expired and surplus images in the directory `images`, unless they are mounted."""
    found = [path for path in images.iterdir() if _IMAGE_NAME.fullmatch(path.name)]
    for rank, image in enumerate(sorted(found, key=_idle_seconds)):
        limit = MAX_IDLE_SECONDS if rank < KEEP_NEWEST else GRACE_SECONDS
        if _idle_seconds(image) <= limit:
            continue
        with flock(lock_file(image), wait=False) as locked:
            if locked and _idle_seconds(image) > limit and not _is_mounted(image, proc):
                # Rename first, so that an interrupted removal never leaves a partial image.
                shutil.rmtree(draft_directory(image), ignore_errors=True)
                with suppress(FileNotFoundError):  # another process has removed it
                    shutil.rmtree(image.rename(draft_directory(image)), ignore_errors=True)


def _idle_seconds(image: Path) -> float:
    try:
        return time.time() - lock_file(image).stat().st_mtime
    except FileNotFoundError:
        return 0.0


def _is_mounted(image: Path, proc: Path) -> bool:
    """Return whether the image is an overlay layer in the mount namespace of any process."""
    for mounts in proc.glob("[0-9]*/mountinfo"):
        with suppress(OSError):  # the process has exited
            if image.name.encode() in mounts.read_bytes():
                return True
    return False
