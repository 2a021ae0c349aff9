"""Converting etcd flags between releases. tests/conformance checks against the real binaries."""

import pytest

from pawl.core.model.facts import etcd_flags
from support.cluster_states import cluster

OLD = "--experimental-initial-corrupt-check"


@pytest.mark.parametrize(
    ("version", "before", "after"),
    [
        ("3.7.1", (OLD,), ("--feature-gates=InitialCorruptCheck=true",)),
        ("3.7.1", (f"{OLD}=false",), ("--feature-gates=InitialCorruptCheck=false",)),
        (
            "3.7.1",
            ("--feature-gates=AllBeta=true", "--name=a", f"{OLD}=true"),
            ("--feature-gates=AllBeta=true,InitialCorruptCheck=true", "--name=a"),
        ),
        (
            "3.7.1",
            ("--feature-gates=A=true", OLD, "--feature-gates=B=false"),
            ("--feature-gates=A=true,B=false,InitialCorruptCheck=true",),
        ),
        (
            "3.5.33",
            ("--feature-gates=InitialCorruptCheck=true", "--feature-gates=LeaseCheckpoint=true"),
            (f"{OLD}=true", "--experimental-enable-lease-checkpoint=true"),
        ),
        ("3.7.1", ("--experimental-unheard-of=1",), ("--experimental-unheard-of=1",)),
        (
            "3.7.1",
            (OLD, "--experimental-distributed-tracing-service-name=a b"),
            (OLD, "--experimental-distributed-tracing-service-name=a b"),
        ),
        ("3.6.14", (OLD, "--memory-mlock"), (OLD, "--memory-mlock")),
        (
            "3.5.33",
            ("--feature-gates=AllBeta=true,InitialCorruptCheck=true", "--memory-mlock"),
            ("--feature-gates=AllBeta=true", "--experimental-memory-mlock", f"{OLD}=true"),
        ),
        ("", (OLD,), (OLD,)),
    ],
)
def test_flags_are_converted_for_the_target_release(
    version: str, before: tuple[str, ...], after: tuple[str, ...]
) -> None:
    assert etcd_flags.for_version(version, before) == after
    assert etcd_flags.for_version(version, after) == after


def test_complete_initial_cluster_list_is_unchanged() -> None:
    members = cluster().members
    alone = (f"--initial-cluster={members[0].name}={members[0].peer_urls[0]}", "--name=a")
    complete = etcd_flags.with_all_members(members, alone)
    assert complete[0].count("=https://") == len(members)
    assert complete[1:] == ("--name=a", "--initial-cluster-state=existing")
    assert etcd_flags.with_all_members(members, complete) is complete
    assert etcd_flags.with_all_members(members, ("--discovery-srv=a",)) == ("--discovery-srv=a",)
