"""The interface to the Git repository that declares the environments."""

from __future__ import annotations

from pathlib import Path
from typing import Protocol

import msgspec


class Commit(msgspec.Struct, frozen=True, kw_only=True):
    """A commit's full ID and the first line of its message."""

    id: str
    subject: str


class Repository(Protocol):
    """Reads Git commits and creates branches for proposed changes, without fetching, pushing or
    changing the working tree."""

    def head(self) -> Commit:
        """Return the commit that is checked out."""
        ...

    def text(self, path: Path, commit: str = "HEAD") -> str | None:
        """Return the content of a file at a commit, or None if the file does not exist there."""
        ...

    def uncommitted(self, path: Path) -> tuple[str, ...]:
        """Return the files in this directory that differ from HEAD."""
        ...

    def is_merged_into(self, branch: str) -> bool | None:
        """Return whether HEAD is merged into the branch, or None if the branch is unknown."""
        ...

    def newer_commit(self, branch: str, path: Path) -> Commit | None:
        """Return the latest commit on `branch` that changed `path` if the content of `path` on that
        branch differs from HEAD, or None otherwise."""
        ...

    def changes(self, path: Path) -> tuple[Commit, ...]:
        """Return the commits and merges that changed the file or directory, newest first."""
        ...

    def propose(self, branch: str, path: Path, text: str, message: str) -> Commit:
        """Create a branch from HEAD with one commit that writes `text` to `path`. Idempotent."""
        ...
