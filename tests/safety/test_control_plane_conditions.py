"""The conditions for stopping an etcd member or an API server."""

from collections.abc import Set
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.engine.context import Context
from pawl.core.model.actions import RepairComponent
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.rules.health import API_SERVER as API
from pawl.core.steps import control_plane_checks as checks
from pawl.simulator.cluster import SimCluster
from support.sim.harness import virtual
from support.sim.step_context import (
    Edit,
    edit,
    edited,
    outcome,
    perform_as,
    show,
    step_context,
    use,
)

HOST = "cp-2"
member, server = partial(edit, edits.member), partial(edit, edits.api_server)
etcd, api = (partial(edit, edits.installed, HOST, name) for name in ("etcd", API))
DRAINED = edit(edits.balancer, HOST, admin="drain")
NO_MEMBERS, NO_BALANCER = edit(replace, members=()), edit(replace, balancer=())
UNREACHABLE = edit(edits.host, HOST, reachable=False)


def unhealthy(*numbers: int, **changes: object) -> Edit:
    return lambda s: edited(s, *(member(f"cp-{n}", healthy=False, **changes) for n in numbers))


def unready(*numbers: int, **changes: object) -> Edit:
    return lambda s: edited(s, *(server(f"cp-{n}", ready=False, **changes) for n in numbers))


def restarted(seconds_ago: float, restarts: int = 1) -> Edit:
    def change(state: ClusterState) -> ClusterState:
        state = replace(state, taken_at=1000.0)
        return etcd(restarts=restarts, since=1000.0 - seconds_ago)(state)

    return change


def flapping(host: str) -> Edit:
    def change(state: ClusterState) -> ClusterState:
        state = edits.installed(state, host, "etcd", since=0.0)
        return edits.installed(state, host, API, restarts=2, since=state.taken_at - 30)

    return change


NO_API = unready(1, 2, 3)


def stacked(size: int) -> SimCluster:
    return SimCluster(etcd=size, control_planes=size, workers=1, stacked=True, elections=None)


async def check(ctx: Context, *components: str, has_failed: bool = False) -> str:
    (condition,) = checks.stop_conditions(ctx, HOST, components, has_failed=has_failed)
    return outcome(await condition())


@pytest.mark.parametrize(
    ("size", "components", "changes", "expected"),
    [
        (3, ["etcd"], [], "holds"),
        (3, ["etcd"], [unready(1)], "holds"),
        (3, ["etcd"], [NO_MEMBERS], "unknown"),
        (3, ["etcd"], [unhealthy(3)], "retry"),
        (3, ["etcd"], [member("cp-1", raft_index=10**6, applied_index=10**6)], "retry"),
        (3, ["etcd"], [unhealthy(2)], "holds"),
        (3, ["etcd"], [unhealthy(2, 3)], "unknown"),
        (3, ["etcd"], [unhealthy(1, 2, 3), NO_API], "holds"),
        (3, ["etcd"], [unhealthy(1, 2, 3)], "unknown"),
        (2, ["etcd"], [unhealthy(2)], "unknown"),
        (
            1,
            ["etcd"],
            [lambda s: replace(s, members=(replace(s.members[0], host=HOST, healthy=False),))],
            "holds",
        ),
        (3, ["etcd"], [unhealthy(2, 3), etcd(state="failed")], "holds"),
        (3, ["etcd", API], [unhealthy(2, 3), etcd(state="failed"), DRAINED], "holds"),
        (3, ["etcd", API], [unhealthy(2), etcd(state="failed"), DRAINED, unready(3)], "retry"),
        (3, [API], [DRAINED, flapping("cp-3")], "retry"),
        (3, [API], [DRAINED, flapping("cp-3"), flapping(HOST)], "holds"),
        (3, ["etcd", API], [DRAINED], "holds"),
        (3, ["etcd", API], [], "retry"),
        (3, [API], [], "retry"),
        (2, [API], [], "retry"),
        (3, [API], [DRAINED, unhealthy(3)], "holds"),
        (3, [API], [unready(2)], "holds"),
        (3, [API], [DRAINED, unready(3)], "retry"),
        (3, [API], [DRAINED, edit(edits.balancer, "cp-3", check="down")], "retry"),
        (3, [API], [unready(1, 2, 3), api(state="failed")], "holds"),
        (3, [API], [edit(replace, api_servers=())], "unknown"),
        (2, [API], [NO_BALANCER], "unknown"),
    ],
)
@virtual
async def test_component_stops_only_if_the_cluster_can_spare_it(
    size: int, components: list[str], changes: list[Edit], expected: str
) -> None:
    async with step_context(stacked(size)) as ctx:
        show(ctx, edited(ctx.state, *changes))
        assert await check(ctx, *components) == expected


@virtual
async def test_only_api_server_and_unbalanced_ones_need_no_drain() -> None:
    async with step_context(stacked(3)) as ctx:
        state = ctx.state
        alone = replace(state, api_servers=state.api_servers[1:2])
        for each in (alone, NO_BALANCER(alone)):
            show(ctx, each)
            assert await check(ctx, API) == "holds"
        use(ctx, balancer=None)
        show(ctx, NO_BALANCER(state))
        assert await check(ctx, API) == "holds"
        assert checks.stop_conditions(ctx, HOST, ["kubelet"]) == []


@virtual
async def test_crash_counts_only_if_a_new_read_of_the_host_confirms_it() -> None:
    async with step_context(stacked(3)) as ctx:
        recovered = unready(1, 3)(ctx.state)
        crashing = edited(recovered, unready(2), api(state="failed"))
        show(ctx, crashing, crashing, recovered)
        assert await checks.are_crashing(ctx, HOST, [API])
        show(ctx, crashing, recovered)
        assert await check(ctx, API) == "retry"


@virtual
async def test_drain_needs_all_other_api_servers() -> None:
    async with step_context(stacked(3)) as ctx:
        assert outcome(await checks.can_drain(ctx, HOST)) == "holds"
        healthy = ctx.state
        show(ctx, unready(3)(healthy))
        ctx.state = healthy
        assert outcome(await checks.can_drain(ctx, HOST)) == "retry"


@pytest.mark.parametrize(
    ("size", "component", "changes", "expected"),
    [
        (3, "etcd", [], "holds"),
        (3, "etcd", [unready(1, 3)], "holds"),
        (3, "etcd", [unhealthy(3)], "retry"),
        (2, "etcd", [NO_MEMBERS], "holds"),
        (3, "etcd", [unhealthy(2)], "holds"),
        (3, "etcd", [unhealthy(2, 3)], "unknown"),
        (3, "etcd", [unhealthy(2, 3), etcd(state="down")], "holds"),
        (3, "etcd", [unhealthy(2, 3), etcd(state="down"), UNREACHABLE], "unknown"),
        (3, "etcd", [unhealthy(1, 2, 3), NO_API], "holds"),
        (3, "etcd", [unhealthy(1, 2, 3)], "unknown"),
        (3, "etcd", [unhealthy(1, 2, 3, version=None)], "unknown"),
        (3, "etcd", [NO_MEMBERS], "unknown"),
        (3, "etcd", [NO_MEMBERS, restarted(59)], "unknown"),
        (3, "etcd", [NO_MEMBERS, NO_API, restarted(59)], "holds"),
        (3, "etcd", [NO_MEMBERS, NO_API, restarted(60)], "unknown"),
        (3, "etcd", [NO_MEMBERS, NO_API, restarted(1, restarts=0)], "unknown"),
        (3, API, [unhealthy(3)], "holds"),
        (3, API, [unready(1)], "holds"),
        (3, API, [unready(1, 3)], "retry"),
        (2, API, [unready(1)], "retry"),
        (3, API, [lambda s: replace(s, api_servers=s.api_servers[1:2])], "holds"),
        (3, API, [edit(replace, api_servers=())], "unknown"),
        (3, API, [unready(1, 2, 3)], "holds"),
        (3, API, [NO_API, server(HOST, version=None)], "unknown"),
        (3, API, [unready(1, 2, 3, version=None), server("cp-1", ready=True)], "holds"),
        (3, "etcd", [unhealthy(2, 3), edit(replace, hosts=())], "unknown"),
        (3, API, [unready(1, 2, 3, version=None)], "unknown"),
        (3, API, [unready(1, 2, 3, version=None), api(state="starting")], "holds"),
    ],
)
@virtual
async def test_failed_component_stops_unless_it_may_have_become_essential(
    size: int, component: str, changes: list[Edit], expected: str
) -> None:
    async with step_context(stacked(size)) as ctx:
        show(ctx, edited(ctx.state, *changes))
        assert await check(ctx, component, has_failed=True) == expected


@virtual
async def test_failed_api_server_is_compared_with_a_new_observation_of_the_others() -> None:
    async def refresh(state: ClusterState, *_: str, parts: Set[str], **__: object) -> ClusterState:
        return unready(1, 3)(state) if "api" in parts else state

    async with step_context(stacked(3)) as ctx:
        use(ctx, observer=SimpleNamespace(refresh=refresh))
        assert await check(ctx, API, has_failed=True) == "retry"


@pytest.mark.parametrize("unknown", [{"members": {}}, {"disks": {}}])
@virtual
async def test_size_of_etcd_comes_from_its_members_or_their_disks(unknown: dict[str, Any]) -> None:
    async with step_context(stacked(3)) as ctx:
        ctx.plan = replace(ctx.plan, source=replace(ctx.plan.source, **unknown))
        show(ctx, unhealthy(3)(ctx.state))
        assert await check(ctx, "etcd", has_failed=True) == "retry"


@pytest.mark.parametrize(("is_repair", "expected"), [(True, "holds"), (False, "unknown")])
@virtual
async def test_repair_accepts_the_load_balancer_as_evidence(is_repair: bool, expected: str) -> None:
    action = RepairComponent(host=HOST, component=API, source="1.36.1", target="1.36.0")
    async with step_context(stacked(3)) as ctx:
        ctx.plan = replace(ctx.plan, kind="repair" if is_repair else "upgrade")
        perform_as(ctx, action)
        silent = unready(1, 2, 3, version=None)(ctx.state)
        show(ctx, silent)
        assert await check(ctx, API) == "unknown"
        show(ctx, edits.balancer(silent, HOST, check="down"))
        assert await check(ctx, API) == expected


@virtual
async def test_repair_needs_evidence_for_each_component_that_it_stops() -> None:
    async with step_context(stacked(3)) as ctx:
        ctx.plan = replace(ctx.plan, kind="repair")
        action = RepairComponent(host=HOST, component=API, source="1.36.1", target="1.36.0")
        perform_as(ctx, action, is_last=True)
        show(ctx, edited(ctx.state, unready(2), api(state="failed"), unhealthy(3)))
        assert await check(ctx, API, "etcd", has_failed=True) == "retry"


@pytest.mark.parametrize(
    ("size", "component", "changes", "expected"),
    [
        (3, "etcd", [unhealthy(2, 3, version=None, endpoint="closed")], "unknown"),
        (3, "etcd", [unhealthy(2, 3, version=None), restarted(1, restarts=5)], "unknown"),
        (3, "etcd", [unhealthy(2, version=None, endpoint="closed")], "holds"),
        (2, "etcd", [], "retry"),
        (2, "etcd", [unhealthy(2, version=None), etcd(state="failed")], "unknown"),
        (2, "etcd", [unhealthy(1, 2), unready(1, 2), etcd(state="failed")], "holds"),
        (3, API, [unready(1, 3)], "retry"),
        (3, API, [unready(1), edit(edits.balancer, "cp-3", admin="drain")], "retry"),
        (3, API, [lambda s: replace(s, api_servers=s.api_servers[1:2])], "retry"),
    ],
)
@virtual
async def test_repair_keeps_the_quorum_and_the_last_serving_api_server(
    size: int, component: str, changes: list[Edit], expected: str
) -> None:
    async with step_context(stacked(size)) as ctx:
        ctx.plan = replace(ctx.plan, kind="repair")
        perform_as(ctx, RepairComponent(host=HOST, component=API, source="1.36.1", target="1.36.0"))
        show(ctx, edited(ctx.state, *changes))
        assert await check(ctx, component) == expected


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ([], "unknown"),
        ([DRAINED], "holds"),
        ([edit(edits.balancer, HOST, check="down")], "holds"),
        ([api(state="starting", restarts=1)], "holds"),
    ],
)
@virtual
async def test_repair_does_not_stop_a_server_that_only_the_workstation_cannot_reach(
    changes: list[Edit], expected: str
) -> None:
    async with step_context(stacked(3)) as ctx:
        ctx.plan = replace(ctx.plan, kind="repair")
        perform_as(ctx, RepairComponent(host=HOST, component=API, source="1.36.1", target="1.36.0"))
        show(ctx, edited(ctx.state, unready(2, version=None), *changes))
        assert await check(ctx, API) == expected


@pytest.mark.parametrize(
    ("changes", "expected"),
    [([], "holds"), ([UNREACHABLE], "unknown"), ([edit(replace, hosts=())], "unknown")],
)
@virtual
async def test_last_api_server_may_stop_only_if_its_host_reports_that_it_is_still_starting(
    changes: list[Edit], expected: str
) -> None:
    async with step_context(stacked(3)) as ctx:
        starting = api(state="starting", since=ctx.state.taken_at)
        show(ctx, edited(ctx.state, unready(1, 2, 3, version=None), starting, *changes))
        assert await check(ctx, API, has_failed=True) == expected


@pytest.mark.parametrize(
    ("component", "change", "reason"),
    [
        ("etcd", unhealthy(3), "works again, and the quorum depends on it"),
        (API, unready(1, 2, 3, version=None), "not confirmed to be down, and the API may depend"),
    ],
)
@virtual
async def test_refusal_names_what_depends_on_the_component(
    component: str, change: Edit, reason: str
) -> None:
    async with step_context(stacked(3)) as ctx:
        show(ctx, change(ctx.state))
        (condition,) = checks.stop_conditions(ctx, HOST, [component], has_failed=True)
        assert reason in repr(await condition())


@virtual
async def test_repair_needs_only_one_other_api_server_and_may_stop_one_that_is_starting() -> None:
    async with step_context(stacked(3)) as ctx:
        ctx.plan = replace(ctx.plan, kind="repair")
        perform_as(ctx, RepairComponent(host=HOST, component=API, source="1.36.1", target="1.36.0"))
        state = unready(3)(ctx.state)
        show(ctx, state)
        assert outcome(await checks.can_drain(ctx, HOST)) == "holds"
        starting = api(state="starting", since=state.taken_at)
        show(ctx, edited(state, unready(2, version=None), starting))
        assert await check(ctx, API) == "holds"
