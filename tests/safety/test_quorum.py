"""The rules for stopping an etcd member, and the checks after it has restarted."""

from functools import partial
from types import SimpleNamespace

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.engine.context import Context, Interrupted, WaitTimeout
from pawl.core.model.errors import Temporary, UnexpectedState, Unreachable
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.ports.etcd import Hash
from pawl.core.rules import quorum
from pawl.core.steps import etcd_health, etcd_links
from pawl.simulator.cluster import SimCluster
from support.cluster_states import TAKEN_AT, cluster
from support.sim.harness import virtual
from support.sim.step_context import Edit, edit, edited, returning, show, step_context, use

member = partial(edit, edits.member)
NO_MEMBERS = edit(replace, members=())
NO_LEADER = edit(edits.leader, "")
LIMIT = 200
FLAPPING = {"restarts": 2, "since": TAKEN_AT - 30}


def unhealthy(number: int) -> Edit:
    return member(f"etcd-{number}", healthy=False)


def process(number: int, **changes: object) -> Edit:
    return edit(edits.installed, f"etcd-{number}", "etcd", **changes)


def with_stale_member(state: ClusterState) -> ClusterState:
    *members, last = state.members
    return replace(state, members=(*members, replace(last, host="etcd-2")))


def behind(number: int, entries: int) -> Edit:
    def change(state: ClusterState) -> ClusterState:
        for each in state.members:
            state = edits.member(state, each.host, raft_index=10_000, applied_index=10_000)
        return edits.member(state, f"etcd-{number}", applied_index=10_000 - entries)

    return change


@pytest.mark.parametrize(
    ("members", "changes", "reason"),
    [
        (3, [], None),
        (3, [NO_MEMBERS], "no etcd member is known"),
        (3, [unhealthy(3)], "only 1 of 2 etcd voters besides etcd-2 are healthy, and 2 are needed"),
        (4, [unhealthy(3)], "only 2 of 3 etcd voters besides etcd-2 are healthy, and 3 are needed"),
        (5, [unhealthy(3)], "etcd member etcd-3 is not healthy"),
        (2, [], None),
        (2, [unhealthy(1)], "etcd member etcd-1 is not healthy"),
        (3, [unhealthy(2), unhealthy(3)], "the quorum may depend on it"),
        (3, [unhealthy(2), unhealthy(3), process(2, state="failed")], None),
        (3, [unhealthy(2)], None),
        (3, [process(3, **FLAPPING)], "etcd-3 has crashed recently (2 restarts); pawl stops"),
        (3, [process(2, **FLAPPING), process(3, **FLAPPING)], None),
        (4, [member("etcd-4", learner=True)], "etcd-4 is a learner"),
        (3, [member("etcd-3", alarms=("NOSPACE",))], "alarm NOSPACE is active"),
        (4, [with_stale_member], "etcd lists 2 members on etcd-2 (abc1, abc3)"),
        (3, [behind(3, LIMIT)], None),
        (3, [behind(3, LIMIT + 1)], "etcd-3 is more than 200 entries behind"),
        (3, [behind(2, LIMIT + 1)], None),
        (3, [NO_LEADER], "etcd has no leader"),
        (2, [NO_LEADER], None),
        (3, [edit(edits.leader, "etcd-2")], "etcd-2 leads"),
        (2, [edit(edits.leader, "etcd-2")], "etcd-2 leads"),
    ],
)
def test_member_stops_only_if_the_others_can_do_without_it(
    members: int, changes: list[Edit], reason: str | None
) -> None:
    found = etcd_health.stop_blocker("etcd-2", LIMIT, edited(cluster(members=members), *changes))
    assert found is None if reason is None else reason in str(found)


def test_only_member_stops_although_it_leads_and_has_an_alarm() -> None:
    state = edits.member(cluster(members=1), "etcd-1", alarms=("NOSPACE",))
    assert etcd_health.stop_blocker("etcd-1", LIMIT, state) is None


@pytest.mark.parametrize(
    ("members", "down", "has_quorum"),
    [(0, 0, True), (1, 1, False), (2, 1, False), (3, 1, True), (3, 2, False), (4, 2, False)],
)
def test_quorum_is_a_majority(members: int, down: int, has_quorum: bool) -> None:
    state = edited(cluster(members=members), *map(unhealthy, range(1, down + 1)))
    assert quorum.has_quorum(state) is has_quorum
    assert quorum.restart_causes_outage(state) is (members in (1, 2))


def links(state: ClusterState, *broken: str, error: str = "") -> SimpleNamespace:
    """Return an etcd client. `broken` has pairs such as "23", for which etcd-2 misses etcd-3."""

    async def connected_peers(host: str, peer_count: int) -> frozenset[str]:
        assert peer_count == sum(bool(m.version) for m in state.members) - 1
        if host == error:
            raise Unreachable("no metrics.")
        return frozenset(m.member_id for m in state.members if host[-1] + m.host[-1] not in broken)

    return SimpleNamespace(connected_peers=connected_peers)


@pytest.mark.parametrize(
    ("changes", "stopping", "broken", "error", "reason"),
    [
        ([], "", ["23", "32"], "", "etcd-2 and etcd-3 is down"),
        ([], "", ["23"], "", None),
        ([], "", ["32"], "", None),
        ([], "", ["23"], "etcd-3", "could not be checked: no metrics."),
        ([], "", ["32"], "etcd-2", "could not be checked: no metrics."),
        ([], "", ["12", "21"], "", None),
        ([edit(edits.leader, "etcd-2")], "", ["12", "21"], "", None),
        ([unhealthy(2)], "", ["12", "21"], "", "etcd-1 and etcd-2 is down"),
        ([unhealthy(1)], "", ["12", "21"], "", "etcd-1 and etcd-2 is down"),
        ([unhealthy(2)], "etcd-3", ["12", "21"], "", "etcd-1 and etcd-2 is down"),
        ([unhealthy(2)], "", ["23", "32"], "", "etcd-2 and etcd-3 is down"),
        ([], "etcd-1", ["23", "32"], "", "etcd-2 and etcd-3 is down"),
        ([], "etcd-2", ["23", "32"], "", None),
        ([unhealthy(1)], "etcd-1", ["23", "32"], "", None),
        ([edit(edits.etcd_down, "etcd-1"), unhealthy(2)], "etcd-1", ["23", "32"], "", None),
        (
            [edit(edits.member, "etcd-1", healthy=False, version=None), unhealthy(2)],
            "etcd-1",
            ["23", "32"],
            "",
            "etcd-2 and etcd-3 is down",
        ),
        ([edit(edits.etcd_down, "etcd-3")], "", ["23", "32"], "", None),
    ],
)
@virtual
async def test_link_blocks_unless_one_end_confirms_it_or_it_is_not_needed(
    changes: list[Edit], stopping: str, broken: list[str], error: str, reason: str | None
) -> None:
    state = edited(cluster(), *changes)
    found = await etcd_links.link_blocker(links(state, *broken, error=error), state, stopping)
    assert found is None if reason is None else reason in str(found)


@pytest.mark.parametrize(
    ("stopping", "expected"), [("etcd-1", ["etcd-2", "etcd-3"]), ("etcd-2", []), ("cp-1", [])]
)
@virtual
async def test_only_the_links_that_a_stop_needs_are_sampled(
    stopping: str, expected: list[str]
) -> None:
    sampled = []

    async def sample_traffic(host: str) -> None:
        sampled.append(host)

    etcd = SimpleNamespace(sample_traffic=sample_traffic)
    await etcd_links.with_link_sampling(etcd, cluster(), stopping, partial(anyio.sleep, 1))
    assert sampled == expected


@virtual
async def test_empty_member_list_is_unreadable() -> None:
    async with step_context() as ctx:
        assert (await etcd_health.observe_members(ctx)).members
        show(ctx, NO_MEMBERS(ctx.state))
        with pytest.raises(Unreachable):
            await etcd_health.observe_members(ctx)
        with pytest.raises(WaitTimeout, match="members could not be read"):
            await etcd_health.wait_for_links(ctx)


@virtual
async def test_links_are_awaited_only_with_three_members() -> None:
    async with step_context() as ctx:
        use(ctx, etcd=links(ctx.state, "23", "32"))
        with pytest.raises(WaitTimeout, match="is down"):
            await etcd_health.wait_for_links(ctx)
    async with step_context(SimCluster(etcd=2)) as ctx:
        show(ctx, NO_MEMBERS(ctx.state))
        await etcd_health.wait_for_links(ctx)


@pytest.mark.parametrize(
    ("host", "data", "expected"),
    [
        ("etcd-1", "data-of-etcd-1", None),
        ("etcd-1", None, None),
        ("etcd-1", "", "an empty data disk"),
        ("etcd-1", "other", "another data disk"),
        ("cp-1", "other", None),
        ("unknown", "other", None),
    ],
)
@virtual
async def test_data_disk_is_compared_with_the_plan(
    host: str, data: str | None, expected: str | None
) -> None:
    async with step_context() as ctx:
        found = edits.host(ctx.state, host, etcd_data=data).host(host)
        assert etcd_health.disk_mismatch(ctx, found) == expected


def record_transfers(ctx: Context, error: Exception | None = None) -> list[str]:
    targets = []

    async def move_leader(_leader: str, target: str, _timeout: float) -> None:
        targets.append(target)
        if error:
            raise error

    use(ctx, etcd=SimpleNamespace(move_leader=move_leader))
    return targets


@pytest.mark.parametrize(
    ("changes", "prefer", "expected"),
    [
        ([], (), "etcd-2"),
        ([], ("etcd-3",), "etcd-3"),
        ([unhealthy(3)], ("etcd-3",), "etcd-2"),
        ([behind(2, 99)], (), "etcd-2"),
        ([behind(2, 100)], (), "etcd-3"),
    ],
)
@virtual
async def test_leadership_moves_to_a_healthy_member_that_has_caught_up(
    changes: list[Edit], prefer: tuple[str, ...], expected: str
) -> None:
    async with step_context() as ctx:
        state, targets = edited(ctx.state, *changes), record_transfers(ctx)
        show(ctx, state, NO_LEADER(state), edits.leader(state, expected))
        await etcd_health.leave_leadership(ctx, "etcd-1", prefer)
        assert (targets, ctx.state.leader) == ([expected], ctx.state.member(expected))


@pytest.mark.parametrize(
    ("members", "host", "changes"),
    [(3, "etcd-2", []), (3, "etcd-1", [NO_LEADER]), (1, "etcd-1", [])],
)
@virtual
async def test_only_the_leader_of_several_members_transfers_its_leadership(
    members: int, host: str, changes: list[Edit]
) -> None:
    async with step_context(SimCluster(etcd=members)) as ctx:
        targets = record_transfers(ctx)
        show(ctx, edited(ctx.state, *changes))
        await etcd_health.leave_leadership(ctx, host)
        assert targets == []


@pytest.mark.parametrize(
    ("changes", "tried", "reason"),
    [
        ([], ["etcd-2", "etcd-3"], r"still the leader after two transfers \(tried etcd-2, etcd-3"),
        ([unhealthy(3)], ["etcd-2"], r"cannot be transferred .* \(tried etcd-2\)"),
        ([unhealthy(2), unhealthy(3)], [], r"cannot be transferred .* of it\."),
    ],
)
@virtual
async def test_leader_that_cannot_transfer_its_leadership_is_not_stopped(
    changes: list[Edit], tried: list[str], reason: str
) -> None:
    async with step_context() as ctx:
        targets = record_transfers(ctx, Unreachable("timed out"))
        show(ctx, edited(ctx.state, *changes))
        with pytest.raises(Temporary, match=reason):
            await etcd_health.leave_leadership(ctx, "etcd-1")
        assert targets == tried


@virtual
async def test_stop_is_prepared_again_if_a_peer_fails_during_the_transfer() -> None:
    simulated = SimCluster(elections=None)
    world = simulated.world
    async with step_context(simulated) as ctx:
        move_leader = ctx.ports.etcd.move_leader

        async def move_and_lose_a_peer(leader: str, target: str, timeout: float) -> None:
            await move_leader(leader, target, timeout)
            world.reboot("etcd-3", seconds=20)

        vars(ctx.ports.etcd)["move_leader"] = move_and_lose_a_peer
        await etcd_health.prepare_stop(ctx, "etcd-1", (), 60)
        assert world.runs("etcd-3", "etcd")
        assert world.etcd.leader == "etcd-2"


@virtual
async def test_member_that_keeps_claiming_to_lead_ends_the_wait() -> None:
    async with step_context(SimCluster(elections=None)) as ctx:
        use(ctx, etcd=links(ctx.state))
        show(ctx, edited(ctx.state, edit(edits.leader, "etcd-1"), member("etcd-2", leader=True)))
        with pytest.raises(WaitTimeout, match="etcd-2 leads"):
            await etcd_health.prepare_stop(ctx, "etcd-2", (), 5)


@pytest.mark.parametrize(
    ("changes", "error", "reason"),
    [
        ([NO_MEMBERS], WaitTimeout, "etcd-2 does not respond"),
        ([unhealthy(2)], WaitTimeout, "etcd-2 cannot serve a linearizable read"),
        ([behind(2, 100)], WaitTimeout, "etcd-2 is 100 entries behind"),
        ([member("etcd-2", member_id="f")], UnexpectedState, "came back with the id f, not 222"),
    ],
)
@virtual
async def test_restarted_member_must_catch_up_with_its_own_id(
    changes: list[Edit], error: type[Exception], reason: str
) -> None:
    async with step_context() as ctx:
        show(ctx, edited(ctx.state, *changes))
        with pytest.raises(error, match=reason):
            await etcd_health.wait_until_caught_up(ctx, "etcd-2")


@virtual
async def test_member_id_is_required_only_if_the_plan_has_one() -> None:
    async with step_context() as ctx:
        added = replace(ctx.state, members=(replace(ctx.state.members[0], host="new"),))
        etcd_health.require_same_member(ctx, "new", added)
        with pytest.raises(UnexpectedState, match="no longer has a member"):
            etcd_health.require_same_member(ctx, "etcd-2", NO_MEMBERS(ctx.state))
        assert ctx.state.member("etcd-2").healthy


def hashes(*values: int, compacted: int = 0) -> tuple[Hash, ...]:
    return tuple(
        Hash(host=f"etcd-{n}", hash=value, revision=9, compact_revision=n * compacted)
        for n, value in enumerate(values, 1)
    )


@pytest.mark.parametrize(
    ("changes", "compared"),
    [
        ([behind(2, 99)], [("etcd-2", "etcd-3")]),
        ([unhealthy(3)], [("etcd-2", "etcd-1")]),
        ([unhealthy(1), unhealthy(3)], []),
        ([edit(replace, etcd_access=False)], []),
    ],
)
@virtual
async def test_restarted_member_is_compared_with_a_healthy_peer(
    changes: list[Edit], compared: list[tuple[str, ...]]
) -> None:
    requests = []

    async def read(hosts: tuple[str, ...], *, only_ready: bool) -> tuple[Hash, ...]:
        assert not only_ready
        requests.append(hosts)
        return hashes(1, 1)

    async with step_context() as ctx:
        use(ctx, etcd=SimpleNamespace(hashes=read))
        show(ctx, edited(ctx.state, *changes))
        ctx.pause("lunch", by="test")
        with pytest.raises(Interrupted):
            await etcd_health.wait_until_caught_up(ctx, "etcd-2")
        await etcd_health.wait_until_caught_up(ctx, "etcd-2", can_pause=False)
        assert requests == compared


@pytest.mark.parametrize(
    ("hosts", "results", "error", "reason"),
    [
        (2, [hashes(1, 2)], UnexpectedState, "different data at revision 9"),
        (2, [hashes(1, 1, compacted=1)], Temporary, "being compacted"),
        (2, [hashes(1, 2, compacted=1)], Temporary, "being compacted"),
        (2, [hashes(1)], Temporary, "not every etcd member"),
        (0, [()], Temporary, "not every etcd member"),
    ],
)
@virtual
async def test_different_or_missing_hashes_stop_the_step(
    hosts: int, results: list[tuple[Hash, ...]], error: type[Exception], reason: str
) -> None:
    async with step_context() as ctx:
        use(ctx, etcd=SimpleNamespace(hashes=returning(*results)))
        with pytest.raises(error, match=reason):
            await etcd_health.compare_hashes(ctx, ("etcd-1", "etcd-2")[:hosts])


@virtual
async def test_compaction_has_two_seconds_to_reach_every_member() -> None:
    async with step_context() as ctx:
        ends_at = ctx.now() + 1.5

        async def read(*_: object, **__: object) -> tuple[Hash, ...]:
            return hashes(1, 2) if ctx.now() < ends_at else hashes(3, 3)

        use(ctx, etcd=SimpleNamespace(hashes=read))
        await etcd_health.compare_hashes(ctx)


@virtual
async def test_hashes_may_differ_briefly_or_not_be_cached() -> None:
    async with step_context() as ctx:
        read = returning(hashes(1, 2), hashes(1, 2), hashes(3, 3), hashes(1), (), hashes(1, 2))
        use(ctx, etcd=SimpleNamespace(hashes=read))
        await etcd_health.compare_hashes(ctx)
        await etcd_health.compare_hashes(ctx)
        await etcd_health.compare_hashes(ctx, only_ready=True)
        with pytest.raises(UnexpectedState):
            await etcd_health.compare_hashes(ctx, only_ready=True)


@virtual
async def test_peer_blocks_a_stop_if_it_lags_or_has_lost_a_link() -> None:
    async with step_context() as ctx:
        use(ctx, etcd=links(ctx.state, "23", "32"))
        assert "is down" in str(await etcd_health.peer_blocker(ctx, "etcd-1"))
        use(ctx, etcd=links(ctx.state))
        show(ctx, behind(3, 9999)(ctx.state))
        assert "entries behind" in str(await etcd_health.peer_blocker(ctx, "etcd-2"))


@virtual
async def test_stop_is_prepared_only_with_working_links_and_a_stable_quorum() -> None:
    async with step_context() as ctx:
        healthy = ctx.state
        use(ctx, etcd=links(healthy, "23", "32"))
        with pytest.raises(WaitTimeout, match="is down"):
            await etcd_health.prepare_stop(ctx, "etcd-1", (), 5)

        use(ctx, etcd=links(healthy))
        show(ctx, unhealthy(3)(healthy), healthy)
        recovered_at = ctx.now()
        await etcd_health.prepare_stop(ctx, "etcd-2", (), 5)
        assert ctx.now() >= recovered_at + etcd_health.STABLE_QUORUM_SECONDS


@virtual
async def test_failed_transfer_is_journaled_with_its_cause() -> None:
    simulated = SimCluster(elections=None, workloads=False)
    async with step_context(simulated) as ctx:
        record_transfers(ctx, Unreachable("timed out"))
        with pytest.raises(Temporary):
            await etcd_health.leave_leadership(ctx, "etcd-1")
    journal = repr(simulated.journal.entries)
    assert "move-leader" in journal
    assert "leadership did not move to etcd-2: timed out" in journal


@pytest.mark.parametrize(
    ("alarm", "start"),
    [("NOSPACE", "Compact"), ("CORRUPT", "Compare"), ("CORRUPT (of a removed member)", "Run")],
)
def test_only_the_alarm_of_a_present_member_needs_a_repair(alarm: str, start: str) -> None:
    assert quorum.alarm_remedy(alarm).split()[0] == start
