"""`pawl status` lists unread sources first, followed by health problems."""

import io
from collections.abc import Callable, Sequence
from typing import Any

import msgspec
import pytest
from rich.console import Group

from pawl.app.reporting.status import Problems, problems
from pawl.cli import status_tables
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import (
    BalancerMember,
    ClusterState,
    EtcdMember,
    Host,
    Node,
    Unread,
)
from pawl.core.model.facts.workloads import AddOn, ApiService
from pawl.core.model.plan import Target
from pawl.core.preflight import checks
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


def tables(state: ClusterState, run: Sequence[str] = ()) -> Group:
    settings = config(state)
    return Group(*status_tables.render(state, settings, problems(state, settings), 0.5, run))


def shown(state: ClusterState) -> str:
    PlainConsole(file=(out := io.StringIO()), width=400).print(tables(state))
    return out.getvalue()


def test_healthy_cluster_has_no_problems() -> None:
    assert problems(cluster(), config(cluster())) == Problems((), ())


def test_unavailable_api_service_is_listed() -> None:
    api = ApiService(name="v1beta1.metrics.k8s.io", problem="FailedDiscoveryCheck")
    text = shown(msgspec.structs.replace(GOOD, unavailable_apis=(api,)))
    assert "APIService v1beta1.metrics.k8s.io: unavailable: FailedDiscoveryCheck" in text


def test_unread_sources_are_listed_first() -> None:
    state = edits.node(cluster(), "worker-1", unschedulable=True)
    text = shown(msgspec.structs.replace(state, unread=(Unread(source="host cp-2", why="no"),)))
    assert text.index("host cp-2: could not be read: no") < text.index("worker-1: is cordoned")


@pytest.mark.parametrize(
    ("change", "name", "fields", "is_broken"),
    [
        (edits.host, "cp-1", {"clock_offset": -30.0}, True),
        (edits.host, "worker-1", {"disk_free": {"/": 10}}, True),
        (edits.member, "etcd-1", {"db_size": 10**12, "db_in_use": 10**12}, True),
        (edits.node, "worker-1", {"ready": False}, True),
        (edits.host, "worker-1", {"clock_offset": None}, False),
    ],
)
def test_status_lists_what_the_preflight_finds(
    change: Callable[..., ClusterState], name: str, fields: dict[str, Any], is_broken: bool
) -> None:
    state, target = change(cluster(), name, **fields), Target(kubernetes="1.37.0")
    before, after = (
        {f.code for f in checks.run(checks.Facts(state=s, target=target, config=config(s)))}
        for s in (cluster(), state)
    )
    found = problems(state, config(state))
    assert found.findings
    assert {f.code for f in found.findings} <= after - before
    assert all(f.code in shown(state) for f in found.findings)
    assert found.is_broken is is_broken


def test_tables_show_whether_the_observation_is_complete() -> None:
    def text(state: ClusterState) -> str:
        console = PlainConsole(file=io.StringIO(), width=160)
        console.print(tables(state))
        return console.file.getvalue()  # type: ignore[attr-defined,no-any-return]

    assert "status collected in 0.5 s, complete" in text(GOOD)
    unread = (Unread(source="nodes", why="[red]odd[/] text"),)
    output = text(msgspec.structs.replace(GOOD, unread=unread))
    assert "incomplete" in output
    assert "[red]odd[/] text" in output
    assert "3.5.33" in output
    apart = (Node(name="win-1", unmanaged_kind="Windows"),)
    assert "win-1" in text(msgspec.structs.replace(GOOD, unmanaged_nodes=apart))


def test_status_shows_the_version_of_the_kube_proxy_daemon_set() -> None:
    images = (("kube-proxy", "registry.k8s.io/kube-proxy:v1.35.7"),)
    add_on = AddOn(workload="kube-system/DaemonSet/kube-proxy", images=images)
    nodes = (Node(name="linux"), Node(name="windows", unmanaged_kind="Windows"))
    state = msgspec.structs.replace(GOOD, nodes=nodes, add_ons=(add_on,))
    console = PlainConsole(file=(out := io.StringIO()), width=200)
    console.print(tables(state))
    assert [line.split()[0] for line in out.getvalue().splitlines() if "1.35.7" in line] == [
        "linux"
    ]


def test_status_fits_80_columns_without_wrapping_a_table_row() -> None:
    def lines(width: int) -> list[str]:
        console = PlainConsole(file=(out := io.StringIO()), width=width)
        console.print(tables(cluster()))
        return out.getvalue().splitlines()

    assert lines(80) == lines(200)


def test_status_does_not_wrap_a_command() -> None:
    command = f"pawl run --config /{'long/' * 20}pawl.yaml run-1"
    console = PlainConsole(file=(out := io.StringIO()), width=80)
    run = [f"To continue, run: {command}"]
    console.print(tables(GOOD, run), crop=False)
    assert f" {command}\n" in out.getvalue()


def test_large_cluster_lists_only_the_workers_with_problems() -> None:
    names = [f"w-{number}" for number in range(1000)]
    state = msgspec.structs.replace(
        GOOD,
        hosts=tuple(
            Host(
                name=n,
                address=n,
                roles=("worker",),
                pool="web",
                reachable=n != "w-9",
                clock_offset=0.0,
            )
            for n in names
        ),
        nodes=tuple(
            Node(name=n, host=n, kubelet="1.36.0", ready=n != "w-7", pods=2) for n in names
        ),
    )
    state, out = edits.node(state, "w-8", kubelet="1.37.0"), io.StringIO()
    PlainConsole(file=out, width=200).print(tables(state))
    rows = [" ".join(line.split()) for line in out.getvalue().splitlines()]
    assert {"web 1.36.0 - 997 1994", "web 1.37.0 - 1 2"} <= set(rows)
    assert {row.split()[0] for row in rows if row.startswith("w-")} == {"w-7", "w-9"}
