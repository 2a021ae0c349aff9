"""etcd's upgrade rules as data: hops, patch floors, bad releases, dropped flags, downgrades.

Each row names its source. Nothing here is code that knows a version; a new etcd release changes
rows. Snapshot of the rules: 2026-08. Which releases there are stands in the knowledge tables.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from pawl.model.facts import etcd_flags
from pawl.model.facts import flags as flag_list
from pawl.model.version import Minor, Version


def _v(text: str) -> Version:
    return Version.parse(text)


@dataclass(frozen=True, slots=True)
class Floor:
    """Before the first member of `into` starts, every member must run at least `at_least`."""

    into: Minor
    at_least: Version
    why: str
    source: str


@dataclass(frozen=True, slots=True)
class BadRange:
    """Releases `first`..`last` with a fault. `never_target`: pawl does not install them.
    `as_source`: a remedy that the owner must know of before an upgrade from them."""

    first: Version
    last: Version
    fault: str
    source: str
    never_target: bool = True
    as_source: str = ""


@dataclass(frozen=True, slots=True)
class Dropped:
    """Flags that stop a binary of minor `since` from starting. `prefix` matches by beginning.
    `known`: the first minor that knows what takes their place, where that is newer than 3.5."""

    since: Minor
    name: str
    remedy: str
    source: str
    prefix: bool = False
    known: Minor | None = None


@dataclass(frozen=True, slots=True)
class Downgrade:
    """An online downgrade that the servers support."""

    source_minor: Minor
    target_minor: Minor
    at_least: Version
    source: str


FLOORS: tuple[Floor, ...] = (
    Floor(
        into=Minor(3, 6),
        at_least=_v("3.5.32"),
        why="older releases leave learner promotions or zombie members in the v3 store, which 3.6 "
        "reads as the truth",
        source="https://etcd.io/docs/v3.6/upgrades/upgrade_3_6/ (etcd#19557, etcd#20967)",
    ),
    Floor(
        into=Minor(3, 7),
        at_least=_v("3.6.11"),
        why="3.7 starts from the v3 store alone, which only 3.6.11 keeps complete",
        source="https://etcd.io/docs/v3.7/upgrades/upgrade_3_7/",
    ),
)

BAD: tuple[BadRange, ...] = (
    BadRange(
        first=_v("3.4.0"),
        last=_v("3.4.7"),
        fault="members' data can differ",
        source="etcd#11651",
        as_source="compare HashKV on all members before the upgrade",
    ),
    BadRange(
        first=_v("3.4.20"),
        last=_v("3.4.21"),
        fault="with auth a new member gets inconsistent data",
        source="etcd CHANGELOG-3.4",
    ),
    BadRange(
        first=_v("3.5.0"),
        last=_v("3.5.2"),
        fault="killed under load, a member's data can differ from the others'",
        source="etcd#13766",
        as_source="compare HashKV on all members, then move to the latest 3.5 first",
    ),
    BadRange(
        first=_v("3.5.3"),
        last=_v("3.5.3"),
        fault="panics at start when auth is on",
        source="etcd CHANGELOG-3.5",
    ),
    BadRange(
        first=_v("3.5.4"),
        last=_v("3.5.5"),
        fault="a crash during defragmentation, or auth with a new member, corrupts data",
        source="etcd#14685",
        as_source="do not defragment before the upgrade",
    ),
    BadRange(
        first=_v("3.5.6"),
        last=_v("3.5.31"),
        fault="learner promotion and member removal may not reach the v3 store",
        source="etcd#19557, etcd#20793, etcd#20967",
        never_target=False,
        as_source="move every member to 3.5.32 or newer before 3.6",
    ),
    BadRange(
        first=_v("3.6.0"),
        last=_v("3.6.10"),
        fault="learner replay, snapshot with defragmentation, and refused member add while one is "
        "down",
        source="etcd CHANGELOG-3.6 (3.6.4, 3.6.5, 3.6.11)",
    ),
)

DROPPED: tuple[Dropped, ...] = (
    *(
        Dropped(since=Minor(3, 5), name=name, remedy=remedy, source="seen: etcd 3.5.1 exits 2")
        for name, remedy in (
            ("--debug", "use --log-level=debug"),
            ("--log-output", "use --log-outputs"),
            ("--log-package-levels", "use --log-level"),
        )
    ),
    *(
        Dropped(
            since=Minor(3, 6),
            name=name,
            remedy=remedy,
            source="seen: `etcd --help` of 3.5.33 against 3.6.14",
            prefix=prefix,
        )
        for name, remedy, prefix in (
            ("--enable-v2", "remove it, after `etcdutl check v2store` finds nothing", False),
            ("--experimental-enable-v2v3", "remove it", False),
            ("--proxy", "use the grpc-proxy command", True),
        )
    ),
    Dropped(
        since=Minor(3, 7),
        name="--experimental-",
        remedy="use what has taken its place",
        source="https://etcd.io/docs/v3.7/upgrades/upgrade_3_7/",
        prefix=True,
        known=Minor(3, 6),
    ),
)

DOWNGRADES: tuple[Downgrade, ...] = (
    Downgrade(
        source_minor=Minor(3, 6),
        target_minor=Minor(3, 5),
        at_least=_v("3.5.32"),
        source="https://etcd.io/docs/v3.6/downgrades/downgrade_3_6/; seen with 3.6.14 to 3.5.33",
    ),
    Downgrade(
        source_minor=Minor(3, 7),
        target_minor=Minor(3, 6),
        at_least=_v("3.6.11"),
        source="https://etcd.io/docs/v3.7/downgrades/",
    ),
)


def floor_for(into: Minor) -> Floor | None:
    return next((f for f in FLOORS if f.into == into), None)


def bad(version: Version) -> tuple[BadRange, ...]:
    return tuple(r for r in BAD if r.first <= version <= r.last)


def dropped_flags(flags: tuple[str, ...], target: Version) -> tuple[tuple[str, Dropped], ...]:
    """Return the flags in use that a binary of `target` refuses, each with the rule.

    `--logger=capnslog` is a refused value, not a refused flag: asking the staged binary finds it.
    """
    found = []
    for flag in flags:
        name = flag_list.name_of(flag)
        for row in DROPPED:
            hit = name.startswith(row.name) if row.prefix else name == row.name
            if hit and target.minor_line >= row.since:
                found.append((flag, row))
                break  # the release that dropped it knows the remedy
    return tuple(found)


def remedy(flag: str, row: Dropped, target: Version) -> str:
    """Return what to do about a flag that a binary of `target` refuses: "use --x=1"."""
    (instead,) = etcd_flags.taken_by(str(target), (flag,))
    return row.remedy if instead == flag else f"use {instead}"


def downgrade_rule(source: Minor, target: Minor) -> Downgrade | None:
    return next(
        (d for d in DOWNGRADES if d.source_minor == source and d.target_minor == target), None
    )


def hops(
    lowest: Version, target: Version, releases: Mapping[Minor, Version]
) -> tuple[tuple[Version, ...], tuple[str, ...]]:
    """Return the releases from the oldest member to `target`, and why that is impossible.

    The second value is empty if it is possible. Each hop crosses one minor; a patch release of the
    running minor is added only if the next minor requires it. `releases` names the exact release
    for each minor in between.
    """
    path: list[Version] = []
    here = lowest
    while here.minor_line < target.minor_line:
        into = here.minor_line + 1
        floor = floor_for(into)
        if floor is not None and here < floor.at_least:
            patch = releases.get(here.minor_line)
            if patch is None or patch < floor.at_least:
                return tuple(path), (
                    f"etcd {into} needs every member at {floor.at_least} or newer "
                    f"({floor.why}), and no such release of {here.minor_line} is known. "
                    f"Upgrade to it first with --etcd {floor.at_least}.",
                )
            path.append(patch)
        if into == target.minor_line:
            nxt: Version | None = target
        else:
            nxt = releases.get(into)
        if nxt is None:
            return tuple(path), (
                f"no release of etcd {into} is known to pass through. Name one with --release "
                f"{into}={into}.Z.",
            )
        path.append(nxt)
        here = nxt
    if here < target:
        path.append(target)
    return tuple(path), ()
