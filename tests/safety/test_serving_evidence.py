"""Whether an API server is serving, by its own responses and by the load balancer's check."""

from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest

from pawl.core.adapters.balancer import runtime
from pawl.core.adapters.kube.apiserver import read_api_server
from pawl.core.adapters.kube.client import KubeRefused
from pawl.core.adapters.kube.objects import Failure, VersionInfo
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import ApiServer, BalancerMember, HealthCheck, Unread
from pawl.core.model.settings.machines import HostConfig
from pawl.simulator.virtual import run_virtual
from support.sim.step_context import returning

HOST = HostConfig(name="cp-1", address="198.18.0.1", roles=("control-plane",))
URL = "https://198.18.0.1:6443"
VERSION = VersionInfo(git_version="v1.36.0", emulation_major="1", emulation_minor="35")
READY, UNREADY = (200, "[+]etcd ok\n"), (500, "[+]ping ok\n[-]etcd failed\nreadyz check failed\n")


def read(
    version: object, readiness: object, **options: Any
) -> tuple[ApiServer, tuple[Unread, ...]]:
    async def lines(*_: object) -> AsyncIterator[str]:
        yield "apiserver_current_inflight_requests 3"

    client: Any = SimpleNamespace(get=returning(version), text=returning(readiness), lines=lines)
    return run_virtual(read_api_server(client, HOST, 6443, **{"load": False} | options))


def test_api_server_is_ready_only_with_status_200() -> None:
    server, unread = read(VERSION, UNREADY)
    assert unread == ()
    assert server == ApiServer(
        host="cp-1",
        url=URL,
        version="1.36.0",
        emulation_version="1.35",
        checks=(HealthCheck(name="ping", ok=True), HealthCheck(name="etcd", ok=False)),
    )
    server, _ = read(VERSION, READY, load=True, url="https://198.18.0.9")
    assert (server.ready, server.inflight, server.url) == (True, 3, "https://198.18.0.9")


def test_failed_request_is_unread_and_no_failed_check() -> None:
    server, unread = read(Unreachable("timed out"), Unreachable("timed out"))
    assert server == ApiServer(host="cp-1", url=URL)
    assert unread == (Unread(source="kube-apiserver on cp-1", why="timed out"),)
    with pytest.raises(ZeroDivisionError):
        read(VERSION, ZeroDivisionError())


@pytest.mark.parametrize(
    ("code", "readiness", "is_starting"),
    [(403, UNREADY, True), (403, READY, False), (401, UNREADY, False)],
)
def test_denial_means_starting_only_while_the_server_is_not_ready(
    code: int, readiness: object, is_starting: bool
) -> None:
    _, (unread,) = read(KubeRefused("denied", code, Failure()), readiness)
    assert ("is starting" in unread.why) is is_starting


def balanced(
    operational: int, admin: int, name: str = "cp-1", address: str = "198.18.0.9"
) -> BalancerMember:
    text = (
        "# be_id be_name srv_name srv_addr srv_port srv_op_state srv_admin_state\n"
        f"1 api {name} {address} 6443 {operational} {admin}\n"
        "2 ingress cp-1 198.18.0.1 443 0 0\n\n"
        "# pxname,svname,scur\napi,cp-1,4\n"
    )
    (member,) = runtime.parse(text, "api", [HOST])
    return member


@pytest.mark.parametrize(
    ("operational", "admin", "expected"),
    [
        (2, 0, ("ready", "up")),
        (1, 0, ("ready", "up")),
        (0, 0, ("ready", "down")),
        *((2, bit, ("drain", "up")) for bit in (0x08, 0x10)),
        *((0, bit, ("maint", "unknown")) for bit in (0x01, 0x02, 0x04, 0x20, 0x09)),
    ],
)
def test_server_in_maintenance_has_not_failed_its_health_check(
    operational: int, admin: int, expected: tuple[str, str]
) -> None:
    member = balanced(operational, admin)
    assert (member.admin, member.check, member.sessions) == (*expected, 4)


def test_check_belongs_to_the_host_with_the_servers_name_or_address() -> None:
    assert balanced(0, 0).host == balanced(0, 0, "first", HOST.address).host == "cp-1"
    assert balanced(0, 0, "first").host == ""


def test_response_without_the_servers_is_no_evidence() -> None:
    with pytest.raises(Unreachable, match="cannot parse"):
        runtime.parse("Permission denied", "api", [HOST])
