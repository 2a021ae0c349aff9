"""Apply `pawl lint --fix` to files, and record the reason for each finding that is not fixed."""

import contextlib
import errno
import functools
import os
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path

import msgspec

from pawl.check.adapters.manifests.files import display_path
from pawl.check.adapters.manifests.version_selectors import Selection, Selections
from pawl.check.lint import fix
from pawl.check.lint.finding import LintFinding
from pawl.core import user_files

_NOT_PLAIN = (
    "not fixed: the apiVersion is not a plain value that belongs only to this object "
    "(YAML alias, escape sequence, several objects on one line, or UTF-16)"
)
_NO_FILE = "not fixed: standard input"
_EXTERNAL_SYMLINK = (
    "not fixed: the file is a symlink to another directory; lint that directory instead"
)


class ManifestFixer:
    """Rewrites apiVersions in manifest files, unless that would break a kustomization.

    The fixer searches each file's Git repository for kustomizations that select its objects by
    version. For a file outside a repository, it searches the enclosing directory in `roots`,
    or otherwise the file's own directory.

    Args:
        files: The path to open for each reported path.
        roots: The paths that the user specified.
        skipped: Directory names to exclude from the search.
        versions_differ: Returns whether a finding's old and new API version differ in any field.
    """

    def __init__(
        self,
        files: Mapping[str, str],
        roots: Iterable[str],
        skipped: Sequence[str],
        versions_differ: Callable[[LintFinding], bool],
    ) -> None:
        self._files, self._skipped, self._versions_differ = files, skipped, versions_differ
        self._roots = [os.path.realpath(path) for path in roots if os.path.isdir(path)]

    def fixed(self, findings: Sequence[LintFinding]) -> list[LintFinding]:
        """Rewrite the files and return the findings in the same order, with their fix status."""
        out = [
            mark_unfixable(f, why) if (why := self._write_blocker(f.path)) else f for f in findings
        ]
        while any(f.fixable for f in out):
            before = list(out)
            self._block_unsafe_fixes(out)
            for path, numbers in self._by_file(out):
                self._fix_file(path, numbers, out)
            if out == before:  # no further fixes were blocked in this pass
                break
        for path, numbers in self._by_file(out):
            self._fix_file(path, numbers, out, write=True)
        return out

    def _write_blocker(self, path: str) -> str | None:
        """Return the reason why the file must not be rewritten, or None if it can be."""
        if path not in self._files:
            return _NO_FILE
        is_external = os.path.islink(self._files[path]) and not self._enclosing_root(
            os.path.dirname(os.path.realpath(self._files[path]))
        )
        return _EXTERNAL_SYMLINK if is_external and self._roots else None

    def _by_file(self, findings: Sequence[LintFinding]) -> list[tuple[str, list[int]]]:
        """Return each file that has a fixable lint finding, with the list indexes of all findings
        in that file."""
        indexes_by_path: dict[str, list[int]] = defaultdict(list)
        for number, finding in enumerate(findings):
            indexes_by_path[finding.path].append(number)
        return [(p, n) for p, n in indexes_by_path.items() if any(findings[i].fixable for i in n)]

    def _fix_file(
        self, path: str, numbers: list[int], findings: list[LintFinding], write: bool = False
    ) -> None:
        """Fix the apiVersions in a manifest file, and update the fix status of its lint findings.
        The file is written only if `write` is set."""
        locations: frozenset[fix.Place] = frozenset()
        why = _NOT_PLAIN
        real = os.path.realpath(self._files[path])
        try:
            old = user_files.read_bytes(real, user_files.MAX_DATA_BYTES)
            new, locations = fix.rewrite(old, [findings[n] for n in numbers])
            if not os.access(os.path.dirname(real), os.W_OK):
                raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
            if write and locations:
                _replace(real, new)
        except OSError as error:
            locations, why = frozenset(), f"not fixed: cannot be written ({error.strerror})"
        for number in numbers:
            found = findings[number]
            if not (found.fixable and (found.line, found.api_version) in locations):
                findings[number] = mark_unfixable(found, why)
            elif write:
                findings[number] = msgspec.structs.replace(found, fixed=True)

    def _block_unsafe_fixes(self, findings: list[LintFinding]) -> None:
        """Mark findings as unfixable if a kustomization selects their object by its old version.

        This repeats until nothing changes, so that an object and its patches are either all fixed
        or all left unchanged.
        """
        todo = {n: f for n, f in enumerate(findings) if f.fixable}
        selections = self._selections
        patches = {s.path for s in selections.selectors if s.patch}
        while todo:
            locations: dict[tuple[str, str, str], set[str]] = defaultdict(set)
            for f in todo.values():
                locations[f.api_version, f.kind, f.name].add(self._real(f))
            reasons = {
                n: reason
                for n, f in todo.items()
                if (
                    reason := self._fix_blocker(
                        f, locations[f.api_version, f.kind, f.name], selections, patches
                    )
                )
            }
            if not reasons:
                break
            for number, reason in reasons.items():
                findings[number] = mark_unfixable(todo.pop(number), reason)

    @functools.cached_property
    def _selections(self) -> Selections:
        trees, alone = set(), set()
        for directory in {os.path.dirname(os.path.realpath(f)) for f in self._files.values()}:
            if tree := _repository(directory) or self._enclosing_root(directory):
                trees.add(tree)
            else:
                alone.add(directory)
        return Selections(trees, alone, self._skipped)

    def _enclosing_root(self, directory: str) -> str:
        return next((n for n in self._roots if os.path.commonpath([n, directory]) == n), "")

    def _fix_blocker(
        self, f: LintFinding, locations: set[str], selections: Selections, patches: set[str]
    ) -> str | None:
        """Return the reason why an object's apiVersion must not be changed, or None if it can be.

        Args:
            locations: The files in which the object or its patches would be fixed.
        """
        real = self._real(f)
        for s in selections.matching_name(f.api_version, f.kind, f.name):
            if s.patch and (s.path, s.name) == (real, f.name):
                continue  # the selector is the patch being fixed
            if why := self._selector_conflict(
                s, f, fixed_together=s.patch and s.path in locations and s.name == f.name
            ):
                return f"not fixed: {display_path(os.path.relpath(s.path))}:{s.line} {why}"
        if real in patches and locations <= patches:
            return "not fixed: the object that this patch applies to is not being changed"
        return None

    def _selector_conflict(
        self, s: Selection, f: LintFinding, *, fixed_together: bool
    ) -> str | None:
        """Describe how the fix would change the effect of a kustomize selector, or return None.

        The content of a patch is not analyzed, so any patch is assumed to set a field that differs
        between the two API versions.

        Args:
            fixed_together: Whether the selector is a patch that is fixed together with the object.
        """
        old, new = f.api_version, f.replacement
        if s.loses(old, f.kind, new) and not fixed_together:
            return f"selects the object as {old} and would no longer match it"
        if s.matches_type(old, f.kind) is False:
            gains = not s.patch and s.matches_type(new, f.kind) is not False
            return f"does not select the object as {old}, but would as {new}" if gains else None
        if s.writes and self._versions_differ(f):
            return f"may patch the object, and some fields differ between {old} and {new}"
        return None

    def _real(self, finding: LintFinding) -> str:
        return os.path.realpath(self._files[finding.path])


def _repository(directory: str) -> str:
    here = Path(directory)
    return next((str(d) for d in (here, *here.parents) if (d / ".git").exists()), "")


def mark_unfixable(finding: LintFinding, why: str) -> LintFinding:
    """Return a copy of a lint finding that is marked as not automatically fixable, with the reason
    given in `why`."""
    if not finding.fixable:
        return finding
    return msgspec.structs.replace(finding, fixable=False, note=why)


def _replace(real: str, data: bytes) -> None:
    """Atomically replace a file, preserving its mode and owner. `real` must not be a symlink."""
    original = os.stat(real)
    handle, temporary = tempfile.mkstemp(prefix=".pawl-fix-", dir=os.path.dirname(real))
    try:
        with open(handle, "wb") as file:
            file.write(data)
        with contextlib.suppress(PermissionError):
            os.chown(temporary, original.st_uid, original.st_gid)
        os.chmod(temporary, original.st_mode & 0o7777)
        os.replace(temporary, real)
    except OSError:
        with contextlib.suppress(OSError):
            os.unlink(temporary)
        raise
