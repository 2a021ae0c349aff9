"""Matching the entries of the etcd member list to hosts."""

from pawl.core.adapters.etcd.gateway import MemberEntry
from pawl.core.adapters.etcd.members import hosts_of
from pawl.core.model.settings.machines import HostConfig

HOSTS = tuple(
    HostConfig(name=f"etcd-{i}", address=f"198.18.0.{i}", roles=("etcd",)) for i in (1, 2, 3)
)


def listed(number: int, name: str, host: str) -> MemberEntry:
    return MemberEntry(id=number, name=name, peer_urls=(f"https://{host}:2380",))


def test_members_match_hosts_by_url_and_fall_back_to_name() -> None:
    members = (
        listed(10, "etcd-3", "198.18.0.99"),  # rebuilt at another address, and never removed
        listed(11, "a", "198.18.0.1"),
        listed(12, "b", "etcd-2"),
        listed(13, "etcd-3", "198.18.0.3"),
    )
    found = {number: host.name for number, host in hosts_of(members, HOSTS).items()}
    assert found == {11: "etcd-1", 12: "etcd-2", 13: "etcd-3"}
    by_name = (listed(10, "etcd-3", "etcd-3.example"),)
    assert {n: h.name for n, h in hosts_of(by_name, HOSTS).items()} == {10: "etcd-3"}
