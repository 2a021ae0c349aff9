"""etcd upgrade paths, minimum patch versions, dropped flags and quorum rules."""

import pytest
from msgspec.structs import replace

from pawl.core.model.facts import edits
from pawl.core.model.version import Minor, Version
from pawl.core.rules import etcd, quorum
from support.cluster_states import cluster

KNOWN = {Minor.parse(v): Version.parse(v) for v in ("3.4.45", "3.5.33", "3.6.14", "3.7.1")}


def path(start: str, end: str) -> list[str]:
    hops, problems = etcd.hops(Version.parse(start), Version.parse(end), KNOWN)
    assert problems == ()
    return [str(v) for v in hops]


@pytest.mark.parametrize(
    ("start", "end", "expected"),
    [
        ("3.5.33", "3.6.14", ["3.6.14"]),
        ("3.5.31", "3.6.14", ["3.5.33", "3.6.14"]),
        ("3.5.32", "3.6.14", ["3.6.14"]),
        ("3.6.10", "3.7.1", ["3.6.14", "3.7.1"]),
        ("3.4.30", "3.7.1", ["3.5.33", "3.6.14", "3.7.1"]),
        ("3.5.20", "3.5.33", ["3.5.33"]),
        ("3.5.33", "3.5.33", []),
    ],
)
def test_upgrade_path_includes_required_intermediate_versions(
    start: str, end: str, expected: list[str]
) -> None:
    assert path(start, end) == expected


def test_hop_below_the_minimum_patch_version_is_reported() -> None:
    low = {Minor(3, 5): Version.parse("3.5.30")}
    _, problems = etcd.hops(Version.parse("3.5.20"), Version.parse("3.6.14"), low)
    assert "3.5.32 or newer" in problems[0]


def test_path_through_an_unknown_minor_is_rejected() -> None:
    _, problems = etcd.hops(Version.parse("3.7.1"), Version.parse("3.9.0"), KNOWN)
    assert "No intermediate release of etcd 3.8 is known" in problems[0]


@pytest.mark.parametrize(
    ("flag", "target", "refused"),
    [
        ("--logger=capnslog", "3.5.33", True),
        ("--logger=zap", "3.5.33", False),
        ("--experimental-backend-bbolt-freelist-type=map", "3.5.33", True),
        ("--enable-v2=true", "3.6.14", True),
        ("--enable-v2=true", "3.5.33", False),
        ("--proxy-dial-timeout=1", "3.6.14", True),
        ("--experimental-initial-corrupt-check", "3.6.14", False),
        ("--experimental-initial-corrupt-check", "3.7.1", True),
        ("--name=a", "3.7.1", False),
    ],
)
def test_dropped_flags_are_detected_per_target_version(
    flag: str, target: str, refused: bool
) -> None:
    assert bool(etcd.dropped_flags((flag,), Version.parse(target))) is refused


def test_dropped_flag_is_reported_once_with_its_own_remedy() -> None:
    flag = "--experimental-enable-v2v3=/v2"
    ((_, row),) = etcd.dropped_flags((flag,), Version.parse("3.7.1"))
    assert etcd.remedy(flag, row, Version.parse("3.7.1")) == "remove it"


def test_every_row_names_its_source() -> None:
    rules = etcd.rules()
    rows = [*rules.floors, *rules.dropped, *rules.downgrades]
    assert all(r.source for r in rows)


@pytest.mark.parametrize(
    ("members", "unhealthy", "allowed"),
    [
        (1, (), True),
        (2, (), True),  # the plan announces the downtime
        (2, (1,), False),
        (3, (), True),
        (3, (1,), False),
        (4, (), True),
        (4, (1,), False),
        (5, (1,), False),  # quorum would hold, but a voluntary stop needs all peers healthy
        (7, (), True),
    ],
)
def test_member_may_stop_only_if_the_others_are_healthy(
    members: int, unhealthy: tuple[int, ...], allowed: bool
) -> None:
    state = cluster(members=members)
    state = replace(
        state,
        members=tuple(replace(m, healthy=i not in unhealthy) for i, m in enumerate(state.members)),
    )
    assert (quorum.stop_blocker(state, "etcd-1") is None) is allowed


def test_stopped_member_may_be_upgraded_even_if_another_failed() -> None:
    state = cluster()
    down = tuple(replace(m, healthy=m.host == "etcd-3") for m in state.members)
    state = replace(state, members=down)
    assert "the quorum may depend on it" in quorum.stop_blocker(state, "etcd-1")
    assert quorum.stop_blocker(edits.stopped(state, "etcd-1", "etcd"), "etcd-1") is None
    assert "only 0 of 2" in quorum.stop_blocker(state, "etcd-3")


def test_running_member_is_selected_when_a_host_has_two() -> None:
    """The stale member was rebuilt and never removed. It is listed first and does not respond."""
    state = cluster()
    lost = replace(state.members[0], member_id="f00", healthy=False, version=None)
    state = replace(state, members=(lost, *state.members))
    assert state.member("etcd-1") == state.members[1]
    assert "etcd lists 2 members on etcd-1 (f00, " in quorum.stop_blocker(state, "etcd-1")
