"""Compute how long a run left etcd or the API servers with one instance fewer than usual."""

from collections.abc import Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from pawl.core.model import events as journal
from pawl.core.model.durations import format_duration
from pawl.core.model.events import AnyEvent, Rollback
from pawl.core.model.plan import Plan
from pawl.core.model.probe_records import Interval
from pawl.core.report.incidents import Incident
from pawl.core.report.measured import MIN_LEADERLESS_SECONDS, EtcdStats, ProbeResults
from pawl.core.scheduling.predict import busy_seconds

ETCD, API_SERVER = "etcd", "kube-apiserver"
DISRUPTING_EFFECTS = {"drain-balancer": API_SERVER}
"""Maps each operation that takes a control plane component out of service, other than `stop`, to
the component that it affects."""


class Outage(msgspec.Struct, frozen=True, kw_only=True):
    """An etcd member or API server that was out of service from `at` (Unix time) for `seconds`."""

    component: str
    host: str
    at: float
    seconds: float

    @property
    def until(self) -> float:
        return self.at + self.seconds


class Redundancy(msgspec.Struct, frozen=True, kw_only=True):
    """The periods of reduced control plane redundancy. `seconds` is the total time during which at
    least one outage was in progress."""

    seconds: float = 0.0
    outages: tuple[Outage, ...] = ()

    def sentence(self) -> str:
        """Describe the total time at reduced redundancy, and the total and longest outage of each
        component."""
        parts = []
        for component, name in ((ETCD, "an etcd member"), (API_SERVER, "an API server")):
            if affected := [o for o in self.outages if o.component == component]:
                longest = max(affected, key=lambda o: o.seconds)
                parts.append(
                    f"{name} was out of service for {format_duration(_union_seconds(affected))} "
                    f"(longest: {format_duration(longest.seconds)} on {longest.host})"
                )
        if not parts:
            return "No etcd member or API server was out of service."
        return (
            f"Time at reduced redundancy: {format_duration(self.seconds)}; {', and '.join(parts)}."
        )


def redundancy(
    plan: Plan,
    events: Sequence[AnyEvent],
    measured: ProbeResults | None,
    lost_hosts: Sequence[Incident],
    hosts: dict[str, set[str]],
) -> Redundancy:
    """Return the outages of etcd members and API servers, planned and unplanned.

    The prober measures etcd exactly. Everything else comes from the journal and is an upper bound,
    because an outage counts until pawl has verified the component. An API server that fails by
    itself counts from the first poll that finds it down.

    Args:
        plan: The plan of the run.
        events: The journal of the run.
        measured: The prober's results, if it ran.
        lost_hosts: The incidents in which a host was unreachable.
        hosts: The names of the hosts that run each component.
    """
    end = max(event.at for event in events)
    outages = [*planned_outages(plan, events, end)]
    outages += [
        Outage(component=component, host=i.subject, at=i.at, seconds=(i.until or end) - i.at)
        for i in lost_hosts
        for component in (ETCD, API_SERVER)
        if i.subject in hosts.get(component, ())
    ]
    explained = [o for o in outages if o.component == API_SERVER]
    outages += [
        failure
        for failure in _api_server_failures(events, end)
        if not any(o.host == failure.host and o.at <= failure.at <= o.until for o in explained)
    ]
    if measured and measured.etcd and measured.etcd.max_members_down is not None:
        if not measured.gaps:
            outages = [o for o in outages if o.component != ETCD]
        outages += [
            Outage(component=ETCD, host=d.host, at=d.at, seconds=d.seconds)
            for d in (*measured.etcd.down, *measured.etcd.leaderless)
        ]
    return Redundancy(
        seconds=_union_seconds(outages), outages=tuple(sorted(outages, key=lambda o: o.at))
    )


def _api_server_failures(events: Sequence[AnyEvent], end: float) -> Iterator[Outage]:
    """Yield the periods in which the run's polls found an API server down."""
    down: dict[str, float] = {}
    retired: set[str] = set()

    def outage(host: str, until: float) -> Outage:
        at = down.pop(host)
        return Outage(component=API_SERVER, host=host, at=at, seconds=until - at)

    for event in events:
        ended: list[str] = []
        if isinstance(event, journal.ApiServerStatus):
            if not event.is_down:
                ended = [event.host]
            elif event.host not in retired:
                down.setdefault(event.host, event.at)
        elif isinstance(event, journal.EffectIntended) and event.effect == "retire-machine":
            ended = event.target.split()[:1]
            retired.update(ended)
        elif isinstance(event, journal.RunStarted):
            ended = list(down)  # The new process records those that are still down.
        yield from (outage(host, event.at) for host in ended if host in down)
    yield from (outage(host, end) for host in list(down))


def with_member_hosts(measured: ProbeResults | None, ids: Mapping[str, str]) -> ProbeResults | None:
    """Return the prober's results with each etcd member named after its host, as in the journal.

    The prober knows members in `etcd.endpoints` only by their URLs. `ids` maps hosts to member IDs.
    """
    if measured is None or (etcd := measured.etcd) is None:
        return measured
    hosts = {member_id: host for host, member_id in ids.items()}

    def host_of(name: str) -> str:
        return name if name in ids else hosts.get(etcd.ids_before.get(name, ""), name)

    renamed = replace(
        etcd,
        leaders=tuple(replace(leader, host=host_of(leader.host)) for leader in etcd.leaders),
        down=tuple(replace(outage, host=host_of(outage.host)) for outage in etcd.down),
        leaderless=tuple(replace(outage, host=host_of(outage.host)) for outage in etcd.leaderless),
        ids_before={host_of(name): member for name, member in etcd.ids_before.items()},
        ids_after={host_of(name): member for name, member in etcd.ids_after.items()},
    )
    return replace(measured, etcd=renamed)


def unplanned_etcd_outages(
    plan: Plan,
    events: Sequence[AnyEvent],
    etcd: EtcdStats,
    announced: Sequence[Interval],
    measured_until: float,
) -> Iterator[Incident]:
    """Yield an incident for each measured outage of an etcd member that the run had not stopped,
    unless it started during `announced` downtime, and for each period without any etcd write."""

    def resolved_at(end: float) -> float | None:
        # An outage that outlasts the measurement ends with it, apart from rounding.
        return end if end < measured_until - 0.001 else None

    for gap in etcd.gaps:
        if gap.ms / 1000 >= MIN_LEADERLESS_SECONDS:
            yield Incident(
                kind="outage",
                at=gap.at,
                until=resolved_at(gap.at + gap.ms / 1000),
                subject=ETCD,
                detail="No etcd member acknowledged a write from the prober.",
            )
    stops = [
        o for o in planned_outages(plan, events, max(e.at for e in events)) if o.component == ETCD
    ]
    details = {
        **dict.fromkeys(etcd.down, "did not respond to the prober, and pawl had not stopped it"),
        **dict.fromkeys(etcd.leaderless, "had no leader, so it could not serve requests"),
    }
    for outage, detail in details.items():
        if any(window.contains(outage.at) for window in announced):
            continue
        if not any(o.host == outage.host and o.at <= outage.at <= o.until for o in stops):
            yield Incident(
                kind="etcd member outage",
                at=outage.at,
                until=resolved_at(outage.at + outage.seconds),
                subject=outage.host,
                detail=f"The member {detail}.",
            )


def planned_outages(plan: Plan, events: Sequence[AnyEvent], end: float) -> Iterator[Outage]:
    """Yield the intervals from when a run took a component out of service until it verified that
    the component was back."""
    out: dict[tuple[str, str], journal.EffectIntended] = {}
    etcd_steps = {step.id for step in plan.steps if step.phase == "etcd"}
    for event in events:
        if isinstance(event, journal.EffectIntended):
            host, _, component = event.target.split(" ")[0].partition("/")
            component = (
                component if event.effect == "stop" else DISRUPTING_EFFECTS.get(event.effect, "")
            )
            if event.effect == "retire-machine" and event.step in etcd_steps:
                component = ETCD
            if component in (ETCD, API_SERVER):
                out.setdefault((host, component), event)
        for (host, component), cause in list(out.items()):
            if _restores(event, cause, host, component):
                del out[host, component]
                yield Outage(
                    component=component, host=host, at=cause.at, seconds=event.at - cause.at
                )
    for (host, component), cause in out.items():
        yield Outage(component=component, host=host, at=cause.at, seconds=end - cause.at)


def _restores(event: AnyEvent, cause: journal.EffectIntended, host: str, component: str) -> bool:
    """Return whether a journal event shows that a component is back in service after the earlier
    event `cause` took it out of service."""
    if isinstance(event, journal.StepDone):
        return event.step == cause.step
    if isinstance(event, journal.EffectDone):
        # A restart does not re-enable the load balancer backend.
        if cause.effect == "drain-balancer":
            return (event.effect, event.target) == ("enable-balancer", host)
        return (event.effect, event.target) == ("recover", f"{host}/{component}")
    return isinstance(event, Rollback) and event.host == host and not event.error


def _union_seconds(outages: Sequence[Outage]) -> float:
    return busy_seconds((o.at, o.until) for o in outages)
