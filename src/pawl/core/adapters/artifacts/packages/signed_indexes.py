"""Keep the signed index of cached Debian packages, so that hosts can verify them without the
repository."""

import hashlib
from collections.abc import Collection
from pathlib import Path

import msgspec

from pawl.core.adapters.files import write_atomic
from pawl.core.model.json_input import decode_json
from pawl.core.ports.artifacts import SignedIndex


class SignedIndexes:
    """A directory with the latest signed index that listed each set of package checksums."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def save(self, checksums: Collection[str], index: SignedIndex) -> None:
        self._directory.mkdir(mode=0o700, exist_ok=True)
        write_atomic(self._path(checksums), msgspec.json.encode(index))

    def load(self, checksums: Collection[str]) -> SignedIndex | None:
        try:
            return decode_json(self._path(checksums).read_bytes(), SignedIndex)
        except OSError, msgspec.MsgspecError:
            return None

    def _path(self, checksums: Collection[str]) -> Path:
        return self._directory / hashlib.sha256(" ".join(sorted(checksums)).encode()).hexdigest()
