"""`pawl status` lists unread sources first, followed by health problems."""

import io

import msgspec
from rich.console import Group

from pawl.cli import status_tables
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import (
    BalancerMember,
    Certificate,
    ClusterState,
    EtcdMember,
    Host,
    Node,
    Unread,
)
from pawl.core.model.facts.workloads import AddOn, ApiService
from pawl.core.model.settings.policy import LimitConfig
from pawl.output.plain_console import PlainConsole
from support.cluster_states import cluster, config

GOOD = ClusterState(
    cluster="shop",
    taken_at=1_000_000.0,
    members=(
        EtcdMember(
            name="etcd-1", host="etcd-1", member_id="a1", client_url="https://x", healthy=True,
            version="3.5.33", leader=True,
        ),
    ),
    nodes=(Node(name="w-1", kubelet="1.36.0", ready=True),),
    balancer=(BalancerMember(name="cp-1", address="198.18.0.1:6443", check="up"),),
)  # fmt: skip


def problems(state: ClusterState) -> list[tuple[str, str]]:
    return list(status_tables.problems(state, LimitConfig()))


def test_healthy_cluster_has_no_problems() -> None:
    assert problems(GOOD) == []


def test_unavailable_api_service_is_a_problem() -> None:
    api = ApiService(name="v1beta1.metrics.k8s.io", problem="FailedDiscoveryCheck")
    assert problems(msgspec.structs.replace(GOOD, unavailable_apis=(api,))) == [
        ("APIService v1beta1.metrics.k8s.io", "unavailable: FailedDiscoveryCheck")
    ]


def test_unread_sources_are_listed_first() -> None:
    bad = msgspec.structs.replace(
        GOOD,
        unread=(Unread(source="host cp-2", why="no answer"),),
        nodes=(Node(name="w-1", unschedulable=True),),
        balancer=(BalancerMember(name="cp-1", address="x", admin="drain", check="up"),),
        hosts=(
            Host(
                name="cp-1",
                address="x",
                clock_offset=-3.0,
                disk_free={"/": 10},
                certificates=(
                    Certificate(where="/a.crt", subject="CN=a", not_after=1_000_000.0 + 86400),
                ),
            ),
        ),
    )
    found = problems(bad)
    assert found[0] == ("host cp-2", "could not be read: no answer")
    lines = {f"{what}: {why}" for what, why in found}
    assert "load balancer member cp-1: admin state drain, check up" in lines
    assert "node w-1: not Ready" in lines
    assert "node w-1: cordoned by someone other than pawl" in lines
    assert "host cp-1: clock is off by -3.0 s" in lines
    assert "host cp-1: 10 B free on /" in lines
    assert "host cp-1: certificate /a.crt (CN=a) expires in 1 day" in lines


def test_tables_show_whether_the_observation_is_complete() -> None:
    def text(state: ClusterState) -> str:
        console = PlainConsole(file=io.StringIO(), width=160)
        console.print(Group(*status_tables.render(state, config(state), 0.5)))
        return console.file.getvalue()  # type: ignore[attr-defined,no-any-return]

    assert "status collected in 0.5 s, complete" in text(GOOD)
    unread = (Unread(source="nodes", why="[red]odd[/] text"),)
    shown = text(msgspec.structs.replace(GOOD, unread=unread))
    assert "incomplete" in shown
    assert "[red]odd[/] text" in shown
    assert "3.5.33" in shown
    apart = (Node(name="win-1", unmanaged_kind="Windows"),)
    assert "win-1" in text(msgspec.structs.replace(GOOD, unmanaged_nodes=apart))


def test_status_shows_the_version_of_the_kube_proxy_daemon_set() -> None:
    images = (("kube-proxy", "registry.k8s.io/kube-proxy:v1.35.7"),)
    add_on = AddOn(workload="kube-system/DaemonSet/kube-proxy", images=images)
    nodes = (Node(name="linux"), Node(name="windows", unmanaged_kind="Windows"))
    state = msgspec.structs.replace(GOOD, nodes=nodes, add_ons=(add_on,))
    console = PlainConsole(file=(out := io.StringIO()), width=200)
    console.print(Group(*status_tables.render(state, config(state), 0.0)))
    assert [line.split()[0] for line in out.getvalue().splitlines() if "1.35.7" in line] == [
        "linux"
    ]


def test_status_fits_80_columns_without_wrapping_a_table_row() -> None:
    def lines(width: int) -> list[str]:
        console = PlainConsole(file=(out := io.StringIO()), width=width)
        console.print(Group(*status_tables.render(cluster(), config(cluster()), 0.0)))
        return out.getvalue().splitlines()

    assert lines(80) == lines(200)


def test_status_does_not_wrap_a_command() -> None:
    command = f"pawl run --config /{'long/' * 20}pawl.yaml run-1"
    console = PlainConsole(file=(out := io.StringIO()), width=80)
    run = [f"To continue, run: {command}"]
    console.print(Group(*status_tables.render(GOOD, config(GOOD), 0.0, run)), crop=False)
    assert f" {command}\n" in out.getvalue()


def test_large_cluster_lists_only_the_workers_with_problems() -> None:
    names = [f"w-{number}" for number in range(1000)]
    state = msgspec.structs.replace(
        GOOD,
        hosts=tuple(
            Host(name=n, address=n, roles=("worker",), pool="web", reachable=n != "w-9")
            for n in names
        ),
        nodes=tuple(
            Node(name=n, host=n, kubelet="1.36.0", ready=n != "w-7", pods=2) for n in names
        ),
    )
    state, out = edits.node(state, "w-8", kubelet="1.37.0"), io.StringIO()
    PlainConsole(file=out, width=200).print(Group(*status_tables.render(state, config(GOOD), 0.1)))
    rows = [" ".join(line.split()) for line in out.getvalue().splitlines()]
    assert {"web 1.36.0 - 997 1994", "web 1.37.0 - 1 2"} <= set(rows)
    assert {row.split()[0] for row in rows if row.startswith("w-")} == {"w-7", "w-9"}
