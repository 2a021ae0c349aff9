"""The git repository in which environments are declared."""

from __future__ import annotations

from pathlib import Path
from typing import Protocol

import msgspec


class Commit(msgspec.Struct, frozen=True, kw_only=True):
    """A commit's full ID and the first line of its message."""

    id: str
    subject: str


class Repository(Protocol):
    """Reads what is committed, and proposes a commit. Nothing is fetched or pushed, and the files
    that lie there are never changed."""

    def head(self) -> Commit:
        """Return the commit that is checked out."""
        ...

    def text(self, path: Path, commit: str = "HEAD") -> str | None:
        """Return a file as that commit has it; None where it has none."""
        ...

    def uncommitted(self, path: Path) -> tuple[str, ...]:
        """Return the files in this folder that are not as in the commit that is checked out."""
        ...

    def on(self, branch: str) -> bool | None:
        """Return whether what is checked out was merged into that branch; None where the branch is
        not known here."""
        ...

    def newer(self, branch: str, path: Path) -> Commit | None:
        """Return the newest commit by which that branch has another state of the path than what is
        checked out; None where it has the same."""
        ...

    def changes(self, path: Path) -> tuple[Commit, ...]:
        """Return the commits, or merges, that have changed the file or folder, newest first."""
        ...

    def propose(self, branch: str, path: Path, text: str, message: str) -> Commit:
        """Make a branch with one commit on top of what is checked out, in which the file holds this
        text. Repeated, it returns that commit."""
        ...
