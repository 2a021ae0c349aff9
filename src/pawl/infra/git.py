"""Runs the user's `git` binary, without a shell.

Proposed changes are committed with plumbing commands and a temporary index. The working tree and
the current branch are unchanged, so the checkout can be used for other work at the same time.
"""

import os
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path

import msgspec

from pawl.core import user_files
from pawl.core.adapters.call_log import run_logged
from pawl.core.model.environment import without_sudo_password
from pawl.core.model.errors import PASSWORD, PawlError, Refused, Unreachable

_ALWAYS = {"GIT_OPTIONAL_LOCKS": "0", "GIT_LITERAL_PATHSPECS": "1", "LC_ALL": "C.UTF-8"}
_LOG = ("log", "--no-show-signature")
_COMMIT = "--format=%H%x00%s"


class Commit(msgspec.Struct, frozen=True, kw_only=True):
    """A commit's full ID and the first line of its message."""

    id: str
    subject: str


class Git:
    """The Git repository that contains `directory`. pawl never fetches or pushes."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def head(self) -> Commit:
        """Return the commit that is checked out."""
        return self._commits("-1")[0]

    def text(self, path: Path, commit: str = "HEAD") -> str | None:
        """Return the content of a file at a commit, or None if the file does not exist there."""
        data = self._content(path, commit)
        return None if data is None else user_files.decode(data, path, "surrogateescape")

    def uncommitted(self, path: Path) -> tuple[str, ...]:
        """Return the files in this directory that differ from HEAD. A .gitignore does not count,
        because pawl adds its own files to it."""
        args = ("--porcelain", "-z", "--no-renames", "--untracked-files=all")
        lines = self._output("status", *args, "--", _absolute_path(path))
        names = (line[3:] for line in lines.split("\0") if line)
        return tuple(name for name in names if Path(name).name != ".gitignore")

    def is_merged_into(self, branch: str) -> bool | None:
        """Return whether HEAD is merged into the branch, or None if the branch is unknown."""
        ref = self._ref(branch)
        if ref is None:
            return None
        return self._run("merge-base", "--is-ancestor", "HEAD", ref).returncode == 0

    def newer_commit(self, branch: str, path: Path) -> Commit | None:
        """Return the latest commit on `branch` that changed `path` if the content of `path` on that
        branch differs from HEAD, or None otherwise."""
        ref = self._ref(branch)
        if (
            ref is None
            or self._run("diff", "--quiet", "HEAD", ref, "--", _absolute_path(path)).returncode == 0
        ):
            return None
        revisions = (f"HEAD..{ref}", "--", _absolute_path(path))
        found = self._commits("--first-parent", "-m", "-1", *revisions)
        return (found or self._commits("-1", ref))[0]

    def changes(self, path: Path) -> tuple[Commit, ...]:
        """Return the commits and merges that changed the file or directory, newest first."""
        if self._output("rev-parse", "--is-shallow-repository").strip() == "true":
            raise Refused(
                ["this is a shallow clone, whose first commit appears to change every file; run "
                 "git fetch --unshallow"]
            )  # fmt: skip
        return self._commits("--first-parent", "-m", "-50", "--", _absolute_path(path))

    def propose(self, branch: str, path: Path, text: str, message: str) -> Commit:
        """Create a branch from HEAD with one commit that writes `text` to `path`. Idempotent."""
        ref, name = f"refs/heads/{branch}", self._repo_path(path)
        if self._run("show-ref", "--verify", "--quiet", ref).returncode == 0:
            existing_message = self._output(*_LOG, "-1", "--format=%B", ref)
            if self.text(path, ref) == text and existing_message.strip() == message.strip():
                return self._commits("-1", ref)[0]
            raise Refused(
                [
                    f"the branch {branch} already exists with different content; run "
                    f"git branch -D {branch}"
                ]
            )
        with tempfile.TemporaryDirectory() as directory:
            index = {"GIT_INDEX_FILE": f"{directory}/index"}
            self._output("read-tree", "HEAD", env=index)
            encoding = user_files.encoding_of(self._content(path, "HEAD") or b"")
            data = text.encode(encoding, "surrogateescape")
            blob = self._output("hash-object", "-w", "--stdin", stdin=data).strip()
            self._output("update-index", "--add", "--cacheinfo", f"100644,{blob},{name}", env=index)
            tree = self._output("write-tree", env=index).strip()
        commit = self._output("commit-tree", tree, "-p", "HEAD", stdin=message.encode()).strip()
        self._output("update-ref", ref, commit, "0" * len(commit))
        return self._commits("-1", ref)[0]

    def _content(self, path: Path, commit: str) -> bytes | None:
        name = self._repo_path(path)
        if not self._output("ls-tree", "--name-only", "--full-tree", commit, "--", name):
            return None
        size = int(self._output("cat-file", "-s", f"{commit}:{name}"))
        user_files.check_size(size, user_files.MAX_BYTES, path)
        return self._raw_output("cat-file", "blob", f"{commit}:{name}")

    def _ref(self, branch: str) -> str | None:
        """Return the ref of a branch, preferring origin over the local branch, or None."""
        for ref in (f"refs/remotes/origin/{branch}", f"refs/heads/{branch}"):
            if self._run("show-ref", "--verify", "--quiet", ref).returncode == 0:
                return ref
        return None

    def _repo_path(self, path: Path) -> str:
        """Return a path relative to the repository root."""
        top = Path(self._output("rev-parse", "--show-toplevel").rstrip("\n")).resolve()
        if not path.resolve().is_relative_to(top):
            raise Refused(
                [
                    f"{path} is outside the repository {top}; all environments must be in the "
                    "same repository"
                ]
            )
        return path.resolve().relative_to(top).as_posix()

    def _commits(self, *args: str) -> tuple[Commit, ...]:
        lines = self._output(*_LOG, _COMMIT, *args).split("\n")  # subjects may contain other breaks
        found = (line.split("\0") for line in lines if line)
        return tuple(Commit(id=i, subject=subject) for i, subject in found)

    def _output(self, *args: str, stdin: bytes = b"", env: Mapping[str, str] | None = None) -> str:
        return self._raw_output(*args, stdin=stdin, env=env).decode(errors="replace")

    def _raw_output(
        self, *args: str, stdin: bytes = b"", env: Mapping[str, str] | None = None
    ) -> bytes:
        result = self._run(*args, stdin=stdin, env=env)
        if result.returncode:
            stderr = result.stderr.decode(errors="replace").strip()
            raise PawlError(f"git {args[0]}: {PASSWORD.sub('…', stderr)[-400:]}")
        return result.stdout

    def _run(
        self, *args: str, stdin: bytes = b"", env: Mapping[str, str] | None = None
    ) -> subprocess.CompletedProcess[bytes]:
        try:
            return run_logged(
                ["git", "-C", str(self._directory), *args],
                env={**without_sudo_password(os.environ), **_ALWAYS, **(env or {})},
                input=stdin,
                capture_output=True,
                check=False,
            )
        except FileNotFoundError as error:
            raise Unreachable(
                "git is not installed, but is needed to read the repository"
            ) from error


def _absolute_path(path: Path) -> str:
    """Return an absolute path, because git runs in a different working directory than pawl."""
    return str(path.absolute())
