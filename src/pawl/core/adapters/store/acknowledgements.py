"""Storage for release note acknowledgements: the cluster's journal, or a JSON file if there is no
journal."""

from __future__ import annotations

import time
from pathlib import Path

import msgspec

from pawl.core.adapters.files import lock_for_update, write_atomic
from pawl.core.model.errors import ConfigError
from pawl.core.model.events import Evidence
from pawl.core.model.release_notes import Acknowledgement
from pawl.core.ports.journal import Journal

FILE = "acknowledgements.json"
EVIDENCE_NAME = "acknowledgement"


class JournalAcknowledgements:
    """Stores release note acknowledgements in the cluster's journal, where every machine that runs
    pawl for the cluster can read them."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal

    def known(self) -> tuple[Acknowledgement, ...]:
        """Return the latest acknowledgement of each release note."""
        stored = (
            msgspec.json.decode(e.data, type=Acknowledgement)
            for e in self._journal.evidence(EVIDENCE_NAME)
        )
        return tuple({a.item: a for a in stored}.values())

    def add(self, new: tuple[Acknowledgement, ...]) -> None:
        for acknowledgement in new:
            data = msgspec.json.encode(acknowledgement).decode()
            self._journal.append(Evidence(at=time.time(), run="", name=EVIDENCE_NAME, data=data))


class FileAcknowledgements:
    """Stores release note acknowledgements in a JSON file."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def known(self) -> tuple[Acknowledgement, ...]:
        """Return the stored acknowledgements, or an empty tuple if the file does not exist.

        Raises:
            ConfigError: The file is unreadable or invalid.
        """
        if not self._path.exists():
            return ()
        try:
            return msgspec.json.decode(self._path.read_bytes(), type=tuple[Acknowledgement, ...])
        except (OSError, msgspec.DecodeError) as error:
            problem = f"not a list of acknowledgements: {error}"
            raise ConfigError(str(self._path), [problem]) from error

    def add(self, new: tuple[Acknowledgement, ...]) -> None:
        """Store acknowledgements atomically, replacing older ones for the same release note."""
        with lock_for_update(self._path):
            merged = {a.item: a for a in (*self.known(), *new)}
            data = msgspec.json.format(msgspec.json.encode(list(merged.values())), indent=2)
            write_atomic(self._path, data + b"\n")
