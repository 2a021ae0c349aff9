"""When a soak begins, ends, fails or pauses, on a cluster that changes at given times."""

from collections.abc import Callable
from math import inf
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.model.actions import Soak
from pawl.core.model.actions.checkpoints import FINAL_SOAK, CheckpointCondition
from pawl.core.model.errors import StepFailed, Temporary
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, Unread
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.rules.health import API_SERVER as API
from pawl.core.steps.soak import soak
from pawl.simulator.virtual import run_virtual
from support.cluster_states import TAKEN_AT, cluster
from support.sim.step_context import Edit, edit, edited

SCHEDULER = "kube-scheduler"
STATE = cluster(stacked=True, workers=1)
BEGAN, RECOVERY, EXTENSION = 1000.0, 25, 40
POLICY = PolicyConfig(recovery_timeout=RECOVERY)
POLICY = replace(POLICY, metric_checks=replace(POLICY.metric_checks, soak_extension=EXTENSION))


class Paused(Exception):
    pass


class Soaking:
    """The context of a soak. The cluster has the `changes` from second `start` to second `end`."""

    def __init__(
        self, *changes: Edit, start: float = 5, end: float = inf, state: ClusterState = STATE
    ) -> None:
        self.state, self._before, self._during = state, state, edited(state, *changes)
        self._start, self._end, self.elapsed = start, end, 0.0
        self.policy, self.quarantined = POLICY, set[str]()
        self.plan = SimpleNamespace(is_rollback=False)
        self.ports = SimpleNamespace(etcd=self)
        self.applications = self
        self.aborted, self.metric_checks, self._pause = False, None, ""
        self.gates: Callable[[float], str | None] = lambda since: None
        self.degraded_until, self.gap = 0.0, ""
        self.waits: list[str] = []
        self.reads: list[tuple[float, str]] = []
        self.hosts_read: dict[float, tuple[str, ...]] = {}

    def run(self, seconds: float = 30, scope: str = "test", **fields: Any) -> str:
        context: Any = self
        return run_virtual(soak(Soak(scope=scope, seconds=seconds, **fields), context))

    def now(self) -> float:
        return BEGAN + self.elapsed

    async def sleep(self, seconds: float) -> None:
        assert seconds > 0
        self.elapsed += seconds
        assert self.elapsed < 200, "the soak does not end"

    async def observe(self, *hosts: str, **_: object) -> ClusterState:
        self.hosts_read[self.elapsed] = hosts or self.hosts_read.get(self.elapsed, ())
        self.state = self._during if self._start <= self.elapsed < self._end else self._before
        return self.state

    async def observe_all(self) -> ClusterState:
        self.reads.append((self.elapsed, "everything"))
        return self.state

    async def hashes(self, hosts: object, *, only_ready: bool) -> list[object]:
        self.reads.append((self.elapsed, "cached hashes" if only_ready else "hashes"))
        return []

    @property
    def network_baseline(self) -> tuple[()]:
        self.reads.append((self.elapsed, "pod network"))
        return ()

    def view(self) -> Soaking:
        return self

    def regressions(self, since: float) -> list[SimpleNamespace]:
        found = SimpleNamespace(is_lasting=False, problem="shop is down.")
        return [found] if self.elapsed < self.degraded_until else []

    def prober_gap(self) -> str:
        return self.gap

    def exclusion(self) -> SimpleNamespace:
        return SimpleNamespace(apply=lambda state: state)

    def waiting(self, why: str) -> None:
        self.waits.append(why)

    def pause(self, why: str, by: str) -> None:
        self._pause = why

    def safe_point(self) -> None:
        if self._pause:
            raise Paused(self._pause)

    def rollback_advice(self) -> str:
        return "Roll back."


def restarted(host: str, component: str, restarts: int = 1) -> Edit:
    return edit(edits.installed, host, component, restarts=restarts, since=TAKEN_AT)


def unread(source: str) -> Edit:
    return edit(replace, unread=(Unread(source=source, why="timed out"),))


API_DOWN = edit(edits.api_server, "cp-1", ready=False)
MEMBER_DOWN = edit(edits.member, "cp-1", healthy=False)
SCHEDULER_DOWN = edit(edits.controller, SCHEDULER, "cp-1", healthy=False)
CHECK_FAILS = edit(edits.balancer, "cp-1", check="down")
NOT_READY = edit(edits.node, "worker-1", ready=False)
UNREACHABLE = edit(edits.host, "worker-1", reachable=False)
NO_SSH = edit(edits.host, "worker-1", reachable=False, ssh=False)
ETCD_JUST_STARTED = restarted("cp-1", "etcd", 0)


def test_healthy_cluster_is_polled_until_the_end_and_then_read_completely() -> None:
    ctx = Soaking(state=cluster(stacked=True, workers=12))
    canary = CheckpointCondition(component="kubelet", version="1.36.0", new=("worker-12",))
    assert ctx.run(12, condition=canary).startswith("12 s without a regression, while")
    assert {at: len(hosts) for at, hosts in ctx.hosts_read.items()} == {
        0: 15,
        5: 14,
        10: 13,
        12: 15,
    }
    assert ctx.waits == [f"soaking: {percent} % of 12 s." for percent in (0, 40, 80)]
    assert ctx.reads == []


def test_etcd_data_is_compared_every_minute_unless_the_cluster_is_unhealthy() -> None:
    ctx = Soaking(API_DOWN, start=120, end=122)
    assert ctx.run(125) == "125 s without a regression."
    assert ctx.reads == [(60, "cached hashes"), (122, "cached hashes")]


def test_soak_of_an_add_on_also_reads_the_add_ons_and_tests_the_pod_network() -> None:
    ctx = Soaking()
    ctx.run(5, "add-on")
    assert ctx.reads == [(0, "everything"), (5, "pod network")]


@pytest.mark.parametrize("start", [0, 5])
def test_versions_are_checked_at_both_ends(start: int) -> None:
    ctx = Soaking(
        edit(edits.node, "worker-1", kubelet="1.35.0"),
        edit(edits.installed, "worker-1", "kubelet", running_version="1.35.0"),
        start=start,
    )
    with pytest.raises(StepFailed, match="changed outside pawl"):
        ctx.run(
            5,
            condition=CheckpointCondition(component="kubelet", version="1.36.0", new=("worker-1",)),
        )
    assert ctx.elapsed == start


def test_soak_does_not_begin_during_an_outage() -> None:
    with pytest.raises(Temporary, match="cannot begin: API server cp-1"):
        Soaking(API_DOWN, ETCD_JUST_STARTED, start=0).run()


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ([API_DOWN], "API server cp-1 is not ready"),
        ([SCHEDULER_DOWN], "kube-scheduler on cp-1 is not ready"),
        ([edit(edits.member, "cp-1", alarms=("NOSPACE",))], "etcd alarm NOSPACE"),
        ([CHECK_FAILS], "does not send traffic to cp-1"),
        ([edit(edits.balancer, "cp-1", check="down", name="first")], "traffic to cp-1"),
        ([edit(replace, balancer=(replace(STATE.balancer[0], host="", check="down"),))], "to cp-1"),
        ([NOT_READY], "node worker-1 is no longer Ready"),
        ([edit(edits.node, "worker-1", ready=False, is_lost=True)], "no longer Ready"),
        ([restarted("cp-1", SCHEDULER)], "kube-scheduler on cp-1 has crashed"),
        ([restarted("cp-1", API), ETCD_JUST_STARTED], "kube-apiserver on cp-1 has crashed"),
        ([unread("nodes")], "nodes could not be read"),
    ],
)
def test_regression_fails_the_soak_after_15_seconds(changes: list[Edit], problem: str) -> None:
    assert Soaking(*changes, end=15).run(10).startswith("10 s without")
    with pytest.raises(StepFailed, match=f"{problem}.* 15 s into the soak. Roll back"):
        Soaking(*changes).run(10)


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ([UNREACHABLE, NOT_READY, unread("host worker-1")], "no longer Ready"),
        ([UNREACHABLE], "worker-1 is unreachable"),
        ([NO_SSH, edit(edits.node, "worker-1", ready=False, is_lost=True)], "no longer Ready"),
        ([SCHEDULER_DOWN, ETCD_JUST_STARTED], "kube-scheduler on cp-1"),
        (
            [
                edit(edits.host, "cp-1", boot_id="new"),
                restarted("cp-1", "etcd"),
                CHECK_FAILS,
                MEMBER_DOWN,
                API_DOWN,
                SCHEDULER_DOWN,
            ],
            "etcd member cp-1",
        ),
    ],
)
def test_reboot_and_a_controller_that_follows_a_restart_have_the_recovery_timeout(
    changes: list[Edit], problem: str
) -> None:
    with pytest.raises(StepFailed, match=f"{problem}.* {RECOVERY} s into the soak"):
        Soaking(*changes).run()


@pytest.mark.parametrize(
    "change",
    [
        MEMBER_DOWN,
        API_DOWN,
        SCHEDULER_DOWN,
        CHECK_FAILS,
        restarted("cp-1", API),
        unread("host cp-1"),
    ],
)
def test_reboot_excuses_no_other_host(change: Edit) -> None:
    with pytest.raises(StepFailed, match=r"cp-1.* 15 s into the soak"):
        Soaking(change, NOT_READY, edit(edits.host, "worker-1", boot_id="new")).run()


def test_node_without_ssh_is_rebooting_only_if_its_kubelet_is_silent() -> None:
    with pytest.raises(StepFailed, match=" 15 s into the soak"):
        Soaking(NOT_READY, state=NO_SSH(STATE)).run()


def test_timeouts_count_from_the_last_healthy_poll() -> None:
    ctx = Soaking(API_DOWN, start=30, end=39)
    ctx.run(35)
    assert (ctx.elapsed, ctx.waits[-1]) == (39, "API server cp-1 is not ready.")


def test_unstable_api_server_delays_the_end_but_not_the_start() -> None:
    with pytest.raises(StepFailed, match=f"has crashed recently.* {RECOVERY} s into"):
        Soaking(state=restarted("cp-1", API, 2)(STATE)).run(0)


UNKNOWN_PROCESS = edit(edits.installed, "worker-1", "kubelet", state="")
BOOTING = edit(edits.installed, "worker-1", "kubelet", state="starting")
KUBELET_RESTARTS = restarted("worker-1", "kubelet")
NEW_NODE = replace(STATE.nodes[0], name="new", host="new", ready=False)
NEW_HOST = replace(STATE.hosts[-1], name="new", reachable=False)


@pytest.mark.parametrize(
    ("before", "changes"),
    [
        ([NOT_READY, UNREACHABLE, unread("nodes")], []),
        ([restarted("cp-1", SCHEDULER, 2)], []),
        ([], [edit(edits.balancer, "cp-1", admin="drain", check="down")]),
        ([], [restarted("cp-1", SCHEDULER), ETCD_JUST_STARTED]),
        ([], [edit(replace, nodes=(*STATE.nodes, NEW_NODE), hosts=(*STATE.hosts, NEW_HOST))]),
        ([UNKNOWN_PROCESS], [KUBELET_RESTARTS]),
        ([UNREACHABLE], [KUBELET_RESTARTS]),
        ([NO_SSH, BOOTING], [KUBELET_RESTARTS]),
        ([edit(edits.host, "worker-1", ssh=False), BOOTING], [KUBELET_RESTARTS]),
    ],
)
def test_known_or_expected_problem_is_no_regression(
    before: list[Edit], changes: list[Edit]
) -> None:
    ctx = Soaking(*changes, state=edited(STATE, *before))
    ctx.run(5)
    assert ctx.elapsed == 5


@pytest.mark.parametrize("before", [NO_SSH, BOOTING])
def test_crash_is_found_over_ssh_and_in_a_mirror_pod(before: Edit) -> None:
    with pytest.raises(StepFailed, match="kubelet on worker-1 has crashed"):
        Soaking(KUBELET_RESTARTS, state=before(STATE)).run()


def test_soak_ends_only_after_the_applications_have_recovered() -> None:
    ctx = Soaking()
    ctx.degraded_until, ctx.gap = 15, "the prober was stopped."
    assert ctx.run(5) == "5 s without a regression, but the prober was stopped."
    assert (ctx.elapsed, set(ctx.waits)) == (16, {"shop is down.", "soaking: 100 % of 5 s."})


@pytest.mark.parametrize(("scope", "lacks_data"), [("test", False), (FINAL_SOAK, True)])
def test_inconclusive_metrics_pause_the_run_after_the_extension(
    scope: str, lacks_data: bool
) -> None:
    ctx = Soaking()
    ctx.gates, ctx.metric_checks = lambda since: "no data.", SimpleNamespace(lacks_data=lacks_data)
    with pytest.raises(Paused, match="The soak is over, but no data"):
        ctx.run(5, scope)
    assert ctx.elapsed == 5 + EXTENSION
    assert ctx.waits[:2] == ["soaking: 0 % of 5 s.", "soaked, but no data."]


@pytest.mark.parametrize(
    ("seconds", "metrics"), [(10, None), (50, SimpleNamespace(lacks_data=False))]
)
def test_final_soak_reports_inconclusive_metrics_instead_of_pausing(
    seconds: int, metrics: Any
) -> None:
    ctx = Soaking()
    ctx.gates, ctx.metric_checks = lambda since: "too noisy.", metrics
    assert ctx.run(seconds, FINAL_SOAK).endswith(", but too noisy.")
    assert ctx.elapsed == seconds + min(seconds, EXTENSION) + 1


def test_long_wait_for_an_application_is_no_pause_for_the_metrics() -> None:
    ctx = Soaking()
    ctx.degraded_until = 2 * EXTENSION
    assert ctx.run(5) == "5 s without a regression."
