"""Find the add-on releases that keep an add-on supported throughout a Kubernetes upgrade."""

import heapq
from collections.abc import Collection, Iterable, Sequence
from typing import Literal, NamedTuple

from pawl.core.model.version import Minor, Version
from pawl.core.release_data.add_on_matrix import Addon

When = Literal["before", "after"]


class Install(NamedTuple):
    """An add-on version to install before or after the control plane's upgrade to `minor`."""

    version: str
    when: When
    minor: Minor


class _Cost(NamedTuple):
    """The drawbacks of a path, from the most to the least serious."""

    premature_installs: int = 0
    """Installations on a Kubernetes version that is too old for the release."""
    unsupported_hop_ends: int = 0
    excluded_installs: int = 0
    """Installations that Helm would reject. If one is unavoidable, PAWL-A005 reports it."""
    unsupported_installs: int = 0
    installs: int = 0
    hops_in_advance: int = 0
    rank: int = 0

    def plus(self, other: _Cost) -> _Cost:
        return _Cost(*(a + b for a, b in zip(self, other, strict=True)))


def find_path(
    addon: Addon,
    installed: Version,
    minors: Sequence[Minor],
    available: Iterable[Version],
    goal: Version | None = None,
    excluded: Collection[tuple[str, str]] = (),
) -> list[Install] | None:
    """Return the add-on's upgrades in order, or None if `goal` cannot be reached.

    The path never skips a required version. It leaves the supported range as rarely as possible,
    and then has the fewest upgrades, each to the newest suitable patch of the oldest suitable line.

    Args:
        minors: The consecutive Kubernetes versions, starting with the current one.
        available: The releases that can be installed.
        goal: The release to end with, which must be newer than `installed`.
        excluded: Pairs of a release and a Kubernetes minor version that its chart excludes.
    """
    newest_patches = {
        (v.minor_line, addon.row(v)): v for v in sorted(available) if installed < v <= (goal or v)
    }
    newer = sorted(newest_patches.values(), key=lambda v: (v.minor_line, -v.patch))
    rows = {version: addon.row(version) for version in (installed, *newer)}
    last, lines = len(minors) - 1, {version.minor_line for version in newer}

    def is_unsupported(version: Version, index: int) -> bool:
        row = rows[version]
        return row is None or not row.supports(minors[min(index, last)])

    # Dijkstra's algorithm over the pairs (index of the Kubernetes version, add-on version).
    queue: list[tuple[_Cost, int, Version, list[Install]]] = [(_Cost(), 0, installed, [])]
    visited = set()
    while queue:
        cost, index, version, path = heapq.heappop(queue)
        if index > last and goal in (None, version):
            return path
        if index > last or (index, version) in visited:
            continue
        visited.add((index, version))
        ends = is_unsupported(version, index) + is_unsupported(version, index + 1)
        heapq.heappush(
            queue, (cost.plus(_Cost(unsupported_hop_ends=ends)), index + 1, version, path)
        )
        is_after = index > 0 and (index == last or is_unsupported(version, index))
        is_after &= not (path and path[-1].minor > minors[index])
        when: When = "after" if is_after else "before"
        hop = minors[index if is_after else min(index + 1, last)]
        for rank, new in enumerate(newer):
            if new > version and not addon.upgrades.skipped(version, new, lines):
                row = rows[new]
                step = _Cost(
                    premature_installs=row is not None and minors[index] < Minor.parse(row.oldest),
                    excluded_installs=(str(new), str(minors[index])) in excluded,
                    unsupported_installs=is_unsupported(new, index),
                    installs=1,
                    hops_in_advance=last - index or len(minors),  # prefers "before" to "after"
                    rank=rank,
                )
                heapq.heappush(
                    queue, (cost.plus(step), index, new, [*path, Install(str(new), when, hop)])
                )
    return None


def release_lines(addon: Addon, installed: Version) -> dict[Version, str]:
    """Return the first release of each row and of each required version in between, with its name,
    such as "1.18". These are the candidates for advice when no list of releases is available."""
    lines = {}
    for row in addon.rows:
        first = row.first
        while (other := addon.row(first)) and other != row and other.line == str(first):
            first = Version(first.major, first.minor, first.patch + 1)  # It has its own row.
        lines[first] = row.line.rstrip("+") if first == row.first else str(first)
    between = addon.upgrades.skipped(installed, max(lines, default=installed))
    return {Version(m.major, m.minor, 0): str(m) for m in between} | lines
