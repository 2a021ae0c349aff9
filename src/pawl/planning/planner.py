"""state + target + configuration -> plan: pure, deterministic, and with no clock of its own.

    plan(state, target, config) -> Plan        or Refused, with every reason at once

`state.taken_at` is the only time. The order is fixed (preflight, add-ons, etcd, API servers,
controllers, nodes, kube-proxy, add-ons, landed) and its reasons stand in the modules that plan each
part. What already stands in the cluster gives no step, so planning again after a crash gives
exactly what is left, under the same step ids.

Several minors are a chain: etcd first through all its hops, then the control plane at each minor;
nodes follow only where the skew policy demands it before the next minor, and at the end.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Mapping, Sequence

import msgspec

from pawl.compat.knowledge import bundle
from pawl.compat.knowledge.rows import newest
from pawl.compat.knowledge.store import Knowledge, shipped
from pawl.model import accept
from pawl.model.actions import Landed, PointOfNoReturn, Preflight
from pawl.model.binaries import Binaries
from pawl.model.dates import iso_date
from pawl.model.errors import Refused
from pawl.model.facts.cluster import ClusterState
from pawl.model.facts.effective_version import effective, effective_controller
from pawl.model.findings import Finding
from pawl.model.plan import Plan, Source, Step, Target, decode
from pawl.model.release_notes import URGENT
from pawl.model.settings.config import Config
from pawl.model.version import Minor, Version
from pawl.planning import add_ons, kubeadm, restarts
from pawl.planning.as_planned import as_planned, leaders
from pawl.planning.control_plane import plan_control_plane
from pawl.planning.downtime import with_downtime
from pawl.planning.draft import Draft
from pawl.planning.etcd import complete_etcd, plan_etcd
from pawl.planning.nodes import plan_nodes
from pawl.planning.ways_back.ways import with_exits
from pawl.rules import checks, skew
from pawl.rules.experience import Experience
from pawl.rules.plan_evidence import PlanEvidence
from pawl.rules.pool_sizes import pool_sizes
from pawl.rules.root_causes import OUTAGES, root_causes
from pawl.rules.versions import running, version_of


def plan(
    state: ClusterState,
    target: Target,
    config: Config,
    *,
    releases: Mapping[str, str] | None = None,
    complaints: Sequence[checks.FlagComplaint] = (),
    evidence: PlanEvidence | None = None,
    waivers: Sequence[accept.Waiver] = (),
    knowledge: Knowledge | None = None,
    binaries: Sequence[Binaries] = (),
    experience: Experience | None = None,
    as_of: Source | None = None,
) -> Plan:
    """Return the plan that brings the cluster from `state` to `target`.

    `releases` names the exact release for each minor in between ({"1.37": "1.37.3"}; for etcd
    {"3.5": "3.5.33"}, else the newest that the tables know). `complaints` are flags in use that
    binaries of the target refused, `evidence` what else was looked up. `binaries` are the
    checksums of what may run; without them the plan only says which are needed. `experience` is
    how long steps took in earlier runs of this cluster. `as_of` is the source of a stored plan that
    is being verified: the steps are then ordered as they were at that time.

    Raises Refused with every reason, from the checks and from planning itself.
    """
    tables = knowledge or shipped()
    facts = checks.Facts(
        state=state,
        target=target,
        config=config,
        complaints=tuple(complaints),
        evidence=evidence,
        knowledge=tables,
        moves=evidence.moves if evidence else None,
        binaries=tuple(binaries),
    )
    findings, used = accept.apply(checks.run(facts), tuple(waivers), iso_date(state.taken_at))
    blockers = [f for f in findings if f.refuses]
    for code in (accept.UNSUPPORTED_VERSION, accept.UNKNOWN_TARGET):
        if unsupported := [f.sentence() for f in blockers if f.code == code]:
            raise Refused(unsupported)  # the other results are incomplete for such a version
    state = as_planned(state, as_of)  # only after the checks, which need the live facts
    draft = Draft(
        state=state,
        target=target,
        config=config,
        releases={
            **newest(r for r in tables.releases if r.project == "etcd"),
            **{Minor.parse(m): Version.parse(v) for m, v in (releases or {}).items()},
        },
        drain_seconds=facts.moves.drain_seconds if facts.moves else {},
        experience=experience or {},
        binaries=facts.binaries,
    )
    if evidence and evidence.kubeadm:
        draft.kubeadm_flags = evidence.kubeadm.extra_args.get("kube-apiserver", ())
    _steps(draft)
    kubeadm.prepend_image_staging(draft, state)
    over = [f.sentence() for f in findings if f.code == accept.EXPIRED] if blockers else []
    reasons = (
        [
            accept.refusal(f)
            for f in root_causes(blockers, state, evidence.notes if evidence else ())
        ]
        + over
        + [p for p in draft.problems if not _said_already(p, blockers)]
    )
    if reasons:
        raise Refused(reasons)
    steps = _each_its_own_approval(_with_preflight(draft.steps))
    made = Plan(
        cluster=state.cluster,
        target=target,
        source=source_of(state),
        data_version=bundle.version(),
        findings=with_downtime(findings, steps, facts.moves),
        waivers=used,
        notes=tuple(j for j in evidence.notes if j.item.category in URGENT) if evidence else (),
        asked=evidence.asked if evidence else (),
        left_out=evidence.left_out if evidence else (),
        temporary_changes=evidence.moves.temporary_changes if evidence and evidence.moves else (),
        pace=config.policy.pace,
        binaries=facts.binaries,
        restarts=restarts.of_pods(steps, state),
        graceful_stops=draft.graceful_stops,
        api_away=restarts.of_the_api(steps, state),
        steps=with_exits(steps, state),
    ).sealed()
    try:
        return decode(msgspec.json.encode(made))
    except ValueError as error:
        raise Refused(
            [
                f"PAWL-P001 A name or version contains a character that is not allowed ({error}). "
                "Use letters, digits, dots, dashes and underscores."
            ]
        ) from error


def _said_already(problem: str, blockers: Sequence[Finding]) -> bool:
    """Return whether a check has reported the same problem, with its remedy."""
    if problem.startswith("PAWL-P004") and any(f.code in OUTAGES for f in blockers):
        return True  # while a component is down, every step that stops another one is unsafe
    bare = problem.partition(" ")[2].split(" is unsafe: ")[-1].split(" Check the components ")[0]
    return any(bare in f.message or bare.endswith(f"{f.message} {f.remedy}") for f in blockers)


def _steps(draft: Draft) -> None:
    add_ons.plan_own(draft, "before")
    if draft.wants("etcd"):
        plan_etcd(draft)
    if draft.target.kubernetes:
        _kubernetes(draft, Version.parse(draft.target.kubernetes))
    add_ons.plan_own(draft, "after")
    kubeadm.plan_config_update(draft, "landed")
    draft.add(
        "landed",
        Landed(),
        why="Checks that each component runs its new release, and that pawl has given back what it "
        "changed for a while.",
    )


def _with_preflight(steps: list[Step]) -> tuple[Step, ...]:
    """Put a preflight before all steps, unless the plan has nothing to do."""
    if len(steps) <= 1:
        return tuple(steps)
    first = Step(
        id="preflight",
        phase="preflight",
        action=Preflight(),
        why="Runs all checks again: the cluster may have changed since the plan was made.",
        seconds=2.0,
    )
    return (
        first,
        *(s if s.after else msgspec.structs.replace(s, after=(first.id,)) for s in steps),
    )


def _each_its_own_approval(steps: tuple[Step, ...]) -> tuple[Step, ...]:
    """Give each point of no return an approval of its own when a plan has several hops.

    The release is appended to the name, as in "etcd-last-member-3.7.1", so that one approval does
    not pass them all.
    """
    times = Counter(s.approval for s in steps if s.approval)

    def own(step: Step) -> Step:
        if times[step.approval] < 2 or not step.approval:
            return step
        name = f"{step.approval}-{step.id.split('/')[1]}"
        action = step.action
        if isinstance(action, PointOfNoReturn):
            action = msgspec.structs.replace(action, approval=name)
        return msgspec.structs.replace(step, action=action, approval=name)

    return tuple(own(s) for s in steps)


def _kubernetes(draft: Draft, target: Version) -> None:
    if not draft.wants("control-plane"):
        if draft.wants("nodes"):
            plan_nodes(draft, target)
        return
    path = _chain(draft, target)
    if not path:
        return
    for hop in path:
        if draft.wants("nodes"):
            _lagging_nodes(draft, hop)
        plan_control_plane(draft, hop)
    complete_etcd(draft)
    if draft.wants("nodes"):
        plan_nodes(draft, target)


def _chain(draft: Draft, target: Version) -> list[Version]:
    """Return the releases that the control plane passes, ending with `target`.

    Return an empty list if a release in between is not known.
    """
    span = skew.api_range(draft.state)
    known = [
        v
        for a in draft.state.api_servers
        if (v := version_of("kube-apiserver", a, draft.state)) is not None
    ]
    if span is not None:
        oldest = span[0]
    elif known:
        oldest = min(known).minor_line
    else:
        return [target]
    path: list[Version] = []
    if known and _controllers_behind(draft.state, oldest):
        path.append(min(known))  # an earlier hop is not finished: it comes first
    minor = oldest + 1
    while minor < target.minor_line:
        between = draft.releases.get(minor)
        if between is None:
            draft.refuse(
                f"The way from {oldest} to {target.minor_line} passes {minor}, and which release "
                f"of it to use is not known: say --release {minor}=X.Y.Z."
            )
            return []
        path.append(between)
        minor = minor + 1
    return path if path and path[-1] == target else [*path, target]


def _controllers_behind(state: ClusterState, minor: Minor) -> bool:
    """Return whether a controller runs or emulates an older minor than this."""
    for c in state.controllers:
        acts_as = effective_controller(c, state)
        at = version_of(c.component, c, state)
        if (acts_as is not None and acts_as < minor) or (at is not None and at.minor_line < minor):
            return True
    return False


def _lagging_nodes(draft: Draft, hop: Version) -> None:
    """Plan to upgrade nodes first that would be too old beside API servers of `hop`."""
    span = skew.api_range(draft.state)
    if span is None:
        return
    too_old = [
        n.name
        for n in draft.state.nodes
        for v in (version_of("kubelet", n, draft.state), version_of("kube-proxy", n, draft.state))
        if v is not None and hop.minor_line - v.minor_line > skew.node_may_lag(v.minor_line)
    ]
    if too_old:
        present = [
            v
            for a in draft.state.api_servers
            if (v := version_of("kube-apiserver", a, draft.state))
        ]
        plan_nodes(draft, min(present))


def source_of(state: ClusterState) -> Source:
    """Return what the plan was computed from: versions by component and a fingerprint."""
    return Source(
        taken_at=state.taken_at,
        fingerprint=fingerprint(state),
        versions=running(state),
        members={m.host: m.member_id for m in state.members},
        disks={h.name: h.etcd_data for h in state.hosts if h.etcd_data},
        leaders=leaders(state),
        pool_sizes=pool_sizes(state),
        cordoned={n.name: n.unschedulable for n in state.nodes},
    )


def fingerprint(state: ClusterState) -> str:
    """Return the SHA-256 of the facts that shape a plan: machines, versions, roles, flags."""
    facts: list[object] = [
        sorted(
            [m.host, m.member_id, m.version or "", m.cluster_version or "", m.leader, m.learner]
            for m in state.members
        ),
        sorted(
            [a.host, a.version or "", str(effective(a, state) or "")] for a in state.api_servers
        ),
        sorted([c.component, c.host, c.version or ""] for c in state.controllers),
        sorted(
            [n.name, n.host, n.kubelet or "", n.kube_proxy or "", state.pool_of(n)]
            for n in state.nodes
        ),
        sorted(
            [
                h.name,
                sorted([i.component, i.chosen, list(i.flags)] for i in h.installed if i.chosen),
            ]
            for h in state.hosts
        ),
    ]
    return hashlib.sha256(msgspec.json.encode(facts)).hexdigest()
