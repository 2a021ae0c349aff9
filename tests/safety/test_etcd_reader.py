"""What the etcd reader concludes from the responses, errors and silence of each endpoint."""

import errno
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.adapters.etcd import gateway as api
from pawl.core.adapters.etcd.reader import EtcdReader
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import EtcdMember, Unread
from pawl.core.model.settings.machines import HostConfig
from pawl.simulator.virtual import run_virtual

CLUSTER, OTHER_CLUSTER = 0xC1, 0xC2
REQUESTS = ("status", "versions", "read", "members", "alarms", "metrics")
Responses = dict[str, object]


def url(number: int) -> str:
    return f"https://198.18.0.{number}:2379"


def entry(number: int) -> api.MemberEntry:
    return api.MemberEntry(id=number, name=f"m{number}", client_urls=(url(number),))


def metrics(*peers: int) -> str:
    gauges = (f'etcd_network_active_peers{{Local="f",Remote="{peer}"}} 1' for peer in peers)
    return "\n".join(("etcd_server_has_leader 1", *gauges))


def status(number: int, cluster: int = CLUSTER, **fields: Any) -> api.Status:
    header = api.Header(cluster_id=cluster, member_id=number)
    return api.Status(header=header, **{"version": "3.6.4", "leader": 1, "term": 7} | fields)


def running(number: int, **changes: object) -> Responses:
    return {
        "status": status(number),
        "versions": api.Versions(cluster="3.6.0", storage="3.6.1"),
        "read": api.Range(),
        "members": api.MemberList(members=(entry(3), entry(2), entry(1))),
        "alarms": api.Alarms(),
        "metrics": metrics(1, 2),
    } | changes


def without_quorum(number: int, **changes: object) -> Responses:
    error = api.EtcdBusy("no leader", "no leader", 503)
    return running(number, read=error, members=error) | changes


def founder(number: int) -> Responses:
    """Return the responses of a machine that has founded its own cluster on an empty disk."""
    own = api.MemberList(members=(entry(number),))
    return running(number, status=status(number, OTHER_CLUSTER, leader=number), members=own)


def failing(code: int) -> Responses:
    error = Unreachable(errno.errorcode[code])
    error.__cause__ = OSError(code, "failed")
    return dict.fromkeys(REQUESTS, error)


CLOSED, SILENT = failing(errno.ECONNREFUSED), failing(errno.ETIMEDOUT)


def read(*endpoints: Responses) -> tuple[tuple[EtcdMember, ...], tuple[Unread, ...]]:
    """Read the hosts h1, h2 and so on, which give these responses."""
    numbers = range(1, len(endpoints) + 1)
    by_url = dict(zip(map(url, numbers), endpoints, strict=True))

    async def respond(request: str, address: str) -> object:
        if isinstance(response := by_url[address][request], Exception):
            raise response
        return response

    gateway: Any = SimpleNamespace(**{name: partial(respond, name) for name in REQUESTS})
    hosts = [HostConfig(name=f"h{n}", address=f"198.18.0.{n}", roles=("etcd",)) for n in numbers]
    return run_virtual(EtcdReader(gateway, 2379).read(hosts))


def unlisted(*endpoints: Responses) -> tuple[EtcdMember, ...]:
    members, unread = read(*endpoints)
    assert members == ()
    return unread[-1].endpoints


def test_each_member_reports_its_own_status() -> None:
    alarms = api.Alarms(alarms=(api.Alarm(member=2, alarm="NOSPACE"),))
    downgrading = status(
        2, storage_version="3.5.0", downgrade=api.Downgrade(enabled=True, target="3.5")
    )
    (first, second, third), unread = read(
        running(1, alarms=alarms, status=status(1, downgrade=api.Downgrade(target="3.5"))),
        running(2, status=downgrading, versions=api.Versions()),
        running(3, versions=api.Versions()),
    )
    assert unread == ()
    assert first == EtcdMember(
        name="m1",
        host="h1",
        member_id="1",
        client_url=url(1),
        cluster_id="c1",
        version="3.6.4",
        cluster_version="3.6.0",
        storage_version="3.6.1",
        leader=True,
        healthy=True,
        term=7,
    )
    assert (second.alarms, second.leader, second.downgrade_target) == (("NOSPACE",), False, "3.5")
    assert (second.cluster_version, second.storage_version) == (None, "3.5.0")
    assert third.storage_version == ""
    assert read() == ((), ())


@pytest.mark.parametrize("code", [errno.ETIMEDOUT, errno.EHOSTUNREACH, errno.ECONNRESET])
def test_only_a_refused_connection_is_a_closed_port(code: int) -> None:
    (*_, member), unread = read(running(1), running(2), failing(code))
    assert member == EtcdMember(name="m3", host="h3", member_id="3", client_url=url(3))
    assert [each.source for each in unread] == ["etcd alarms at h3"]
    assert unlisted(without_quorum(1), failing(code))[1].endpoint == ""


@pytest.mark.parametrize(
    ("second_metrics", "is_connected"),
    [
        (metrics(1), False),
        (metrics(1, 3), True),
        (Unreachable("timed out"), None),
        ("<html>Sign in</html>", None),
    ],
)
def test_member_with_a_closed_port_is_disconnected_only_if_every_peer_reports_that(
    second_metrics: object, is_connected: bool | None
) -> None:
    (first, _, third), _ = read(running(1), running(2, metrics=second_metrics), CLOSED)
    assert (third.endpoint, third.is_connected, third.healthy) == ("closed", is_connected, False)
    assert first.is_connected is None


def test_peers_of_another_cluster_are_no_evidence() -> None:
    (*_, third), _ = read(running(1), founder(2) | {"metrics": metrics(3)}, CLOSED)
    assert third.is_connected is False


def test_closed_port_proves_nothing_if_no_peer_reports_its_status() -> None:
    (*_, third), _ = read(running(1, status=SILENT["status"]), SILENT, CLOSED)
    assert (third.endpoint, third.is_connected) == ("closed", None)


@pytest.mark.parametrize(("peers", "is_connected"), [((1,), False), ((2,), None)])
def test_endpoints_are_reported_without_a_member_list(
    peers: tuple[int], is_connected: bool | None
) -> None:
    first, second = unlisted(without_quorum(1, metrics=metrics(*peers)), CLOSED)
    blank = EtcdMember(name="h1", host="h1", member_id="", client_url=url(1))
    assert first == replace(blank, cluster_id="c1", version="3.6.4", cluster_version="3.6.0")
    assert (second.endpoint, second.is_connected, second.cluster_id) == ("closed", is_connected, "")


@pytest.mark.parametrize("answered", ["status", "versions", "read", "members"])
def test_any_response_shows_that_the_connection_works(answered: str) -> None:
    _, unread = read(SILENT | {answered: running(1, versions=api.Versions())[answered]}, SILENT)
    assert "connection" not in [each.cause for each in unread]
    if answered != "members":
        first = unread[-1].endpoints[0]
        assert (first.healthy, first.cluster_version) == (answered == "read", None)


def test_member_list_is_unread_if_nothing_responds_or_a_user_is_required() -> None:
    members, (*_, last) = read(CLOSED, SILENT)
    assert (members, last.cause, last.endpoints) == ((), "connection", ())
    members, (only,) = read(running(1), running(2, read=api.EtcdUserRequired("denied", "", 400)))
    assert (members, only.cause) == ((), "etcd-auth")


def test_member_without_a_linearizable_read_is_not_healthy() -> None:
    members, _ = read(without_quorum(1), running(2), running(3))
    assert [member.healthy for member in members] == [False, True, True]


@pytest.mark.parametrize("stranger", [founder(1), running(1, status=status(9))])
def test_response_of_another_member_or_cluster_is_not_that_of_the_listed_member(
    stranger: Responses,
) -> None:
    (first, _, _), _ = read(stranger, running(2), running(3))
    assert (first.endpoint, first.healthy, first.leader) == ("foreign", False, False)


def test_status_of_another_member_is_discarded() -> None:
    (first, _, _), _ = read(running(1, status=status(9)), running(2), running(3))
    assert first == EtcdMember(
        name="m1", host="h1", member_id="1", client_url=url(1), endpoint="foreign"
    )


def test_read_without_a_status_does_not_identify_a_healthy_member() -> None:
    (first, _, _), _ = read(running(1, status=SILENT["status"]), running(2), running(3))
    assert (first.healthy, first.endpoint) == (False, "")


@pytest.mark.parametrize("survivors", [1, 2])
@pytest.mark.parametrize("is_first", [True, False])
def test_cluster_that_an_empty_disk_founded_proves_no_quorum(
    survivors: int, is_first: bool
) -> None:
    number = 1 if is_first else 5
    endpoints = [CLOSED, without_quorum(2), without_quorum(3) if survivors > 1 else CLOSED] + [
        CLOSED
    ] * 2
    endpoints[number - 1] = founder(number)
    found = unlisted(*endpoints)
    assert not any(member.healthy for member in found)
    assert [member.name for member in found if member.endpoint == "foreign"] == [f"h{number}"]


def test_member_without_a_host_and_host_without_a_member_are_unread() -> None:
    stale = api.MemberEntry(id=8, name="h1", client_urls=(url(8),))
    listing = api.MemberList(members=(entry(1), stale, api.MemberEntry(id=9)))
    members, unread = read(running(1, members=listing), running(2, members=listing))
    assert [(m.host, m.client_url, m.healthy) for m in members] == [
        ("", "", False),
        ("", url(8), False),
        ("h1", url(1), True),
    ]
    assert [each.source for each in unread] == ["etcd member h1", "etcd member 9", "etcd at h2"]
    assert "etcdctl member remove 8" in unread[0].why
    assert "another member with this name is running" in unread[0].why
    assert "add the host to pawl.yaml" in unread[1].why


@pytest.mark.parametrize("broken", REQUESTS)
def test_programming_error_is_not_reported_as_an_outage(broken: str) -> None:
    with pytest.raises(ZeroDivisionError):
        read(running(1, **{broken: ZeroDivisionError()}), running(2), CLOSED)


def test_member_whose_version_request_fails_has_no_cluster_version() -> None:
    (first, _, _), _ = read(running(1, versions=SILENT["versions"]), running(2), running(3))
    assert (first.healthy, first.cluster_version) == (True, None)


def test_listed_members_win_a_tie_against_a_cluster_of_one() -> None:
    members, _ = read(founder(1), running(2), SILENT)
    assert [(m.endpoint, m.healthy) for m in members] == [
        ("foreign", False),
        ("", True),
        ("", False),
    ]


def test_member_is_read_at_its_hosts_address_instead_of_its_advertised_one() -> None:
    listing = api.MemberList(members=(api.MemberEntry(id=1, name="h1", client_urls=(url(9),)),))
    (member,), _ = read(running(1, members=listing))
    assert (member.client_url, member.healthy) == (url(1), True)


@pytest.mark.parametrize("alarm", ["NOSPACE", "CORRUPT"])
def test_alarm_of_a_removed_member_belongs_to_the_cluster(alarm: str) -> None:
    alarms = api.Alarms(alarms=(api.Alarm(member=9, alarm=alarm),))
    members, _ = read(running(1, alarms=alarms), running(2), running(3))
    assert [m.alarms for m in members] == [(f"{alarm} (of a removed member)",)] * 3
