"""The user's own `git`, called with a list of words.

A proposal is written with git's own plumbing and an index of its own: no file that lies there is
touched, no branch is switched, so it may be made on a runner that does something else meanwhile.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path

from pawl.adapters.call_log import run_logged
from pawl.model.errors import PASSWORD, PawlError, Refused, Unreachable
from pawl.ports.repository import Commit

_ALWAYS = {"GIT_OPTIONAL_LOCKS": "0", "GIT_LITERAL_PATHSPECS": "1", "LC_ALL": "C.UTF-8"}
_LOG = ("log", "--no-show-signature")
_COMMIT = "--format=%H%x00%s"


class Git:
    """The repository that holds `directory`."""

    def __init__(self, directory: Path) -> None:
        self._at = directory

    def head(self) -> Commit:
        return self._commits("-1")[0]

    def text(self, path: Path, commit: str = "HEAD") -> str | None:
        name = self._name(path)
        if not self._said("ls-tree", "--name-only", "--full-tree", commit, "--", name):
            return None
        return self._said("cat-file", "blob", f"{commit}:{name}")

    def uncommitted(self, path: Path) -> tuple[str, ...]:
        words = ("--porcelain", "-z", "--no-renames", "--untracked-files=normal")
        lines = self._said("status", *words, "--", _whole(path))
        return tuple(line[3:] for line in lines.split("\0") if line)

    def on(self, branch: str) -> bool | None:
        ref = self._ref(branch)
        if ref is None:
            return None
        return self._run("merge-base", "--is-ancestor", "HEAD", ref).returncode == 0

    def newer(self, branch: str, path: Path) -> Commit | None:
        ref = self._ref(branch)
        if (
            ref is None
            or self._run("diff", "--quiet", "HEAD", ref, "--", _whole(path)).returncode == 0
        ):
            return None
        there = (f"HEAD..{ref}", "--", _whole(path))
        found = self._commits("--first-parent", "-m", "-1", *there)
        return (found or self._commits("-1", ref))[0]

    def changes(self, path: Path) -> tuple[Commit, ...]:
        if self._said("rev-parse", "--is-shallow-repository").strip() == "true":
            raise Refused(
                ["this clone holds only a part of the history, whose first commit seems to change "
                 "everything: git fetch --unshallow"]
            )  # fmt: skip
        return self._commits("--first-parent", "-m", "-50", "--", _whole(path))

    def propose(self, branch: str, path: Path, text: str, message: str) -> Commit:
        ref, name = f"refs/heads/{branch}", self._name(path)
        if self._run("show-ref", "--verify", "--quiet", ref).returncode == 0:
            said = self._said(*_LOG, "-1", "--format=%B", ref)
            if self.text(path, ref) == text and said.strip() == message.strip():
                return self._commits("-1", ref)[0]
            raise Refused(
                [f"the branch {branch} is there with something else: git branch -D {branch}"]
            )
        with tempfile.TemporaryDirectory() as place:
            index = {"GIT_INDEX_FILE": f"{place}/index"}
            self._said("read-tree", "HEAD", env=index)
            blob = self._said("hash-object", "-w", "--stdin", given=text).strip()
            self._said("update-index", "--add", "--cacheinfo", f"100644,{blob},{name}", env=index)
            tree = self._said("write-tree", env=index).strip()
        commit = self._said("commit-tree", tree, "-p", "HEAD", given=message).strip()
        self._said("update-ref", ref, commit, "0" * len(commit))
        return self._commits("-1", ref)[0]

    def _ref(self, branch: str) -> str | None:
        """Return the branch as the forge has it, where that is known; None where nobody has it."""
        for ref in (f"refs/remotes/origin/{branch}", f"refs/heads/{branch}"):
            if self._run("show-ref", "--verify", "--quiet", ref).returncode == 0:
                return ref
        return None

    def _name(self, path: Path) -> str:
        """Return the path as commits have it."""
        top = Path(self._said("rev-parse", "--show-toplevel").rstrip("\n")).resolve()
        if not path.resolve().is_relative_to(top):
            raise Refused(
                [f"{path} lies outside of the repository {top}: all environments are in one"]
            )
        return path.resolve().relative_to(top).as_posix()

    def _commits(self, *words: str) -> tuple[Commit, ...]:
        lines = self._said(*_LOG, _COMMIT, *words).split("\n")  # a subject may hold other breaks
        found = (line.split("\0") for line in lines if line)
        return tuple(Commit(id=i, subject=subject) for i, subject in found)

    def _said(self, *words: str, given: str = "", env: Mapping[str, str] | None = None) -> str:
        done = self._run(*words, given=given, env=env)
        if done.returncode:
            told = done.stderr.decode(errors="replace").strip()
            raise PawlError(f"git {words[0]}: {PASSWORD.sub('…', told)[-400:]}")
        return done.stdout.decode(errors="replace")

    def _run(
        self, *words: str, given: str = "", env: Mapping[str, str] | None = None
    ) -> subprocess.CompletedProcess[bytes]:
        try:
            return run_logged(
                ["git", "-C", str(self._at), *words],
                env={**os.environ, **_ALWAYS, **(env or {})},
                input=given.encode(),
                capture_output=True,
                check=False,
            )
        except FileNotFoundError as error:
            raise Unreachable("git is not installed here, and holds what is to run") from error


def _whole(path: Path) -> str:
    """Return the path as git understands it, which runs in another folder than pawl."""
    return str(path.absolute())
