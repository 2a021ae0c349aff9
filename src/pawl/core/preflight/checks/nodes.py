"""Checks of node readiness, cordons, and the capacity to drain nodes."""

from collections import defaultdict
from collections.abc import Iterator

from pawl.core.drain.planning.forecast import nodes_to_drain
from pawl.core.drain.planning.scenario import is_only_node
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import PRESSURE
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.settings.config import Config
from pawl.core.model.version import minor_of
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.rules import interrupted, skew
from pawl.core.verify.analysis.checks import first_sample_deadline


@check(Exempt.SYMPTOM)
def ready(facts: Facts) -> Iterator[Finding]:
    for n in facts.state.nodes:
        if interrupted.is_node_interrupted(n, facts.state):
            yield finding(
                Code.COMPONENT_INTERRUPTED,
                f"node {n.name}",
                "is in the middle of an upgrade (cordoned by pawl, or new and not Ready).",
                interrupted.RESUMED_BY_PLAN,
                warn=True,
            )
        elif not n.ready:
            yield finding(
                Code.NODE_NOT_READY,
                Subject("node", n.name),
                "is not Ready.",
                warn=not facts.drains_nodes,
            )


@check(Exempt.IN_PLANNER)
def skipped_workers(facts: Facts) -> Iterator[Finding]:
    """Report the unavailable workers that the plan leaves out."""
    for worker in facts.excluded.unavailable:
        yield finding(
            Code.WORKER_SKIPPED,
            f"node {worker.node}",
            f"{worker.problem}, so this plan leaves it out.",
        )


@check(Exempt.SYMPTOM)
def pressure(facts: Facts) -> Iterator[Finding]:
    for n in facts.state.nodes:
        conditions = [c for c in n.conditions if c in (*PRESSURE, "NetworkUnavailable")]
        if conditions:
            yield finding(
                Code.NODE_NOT_READY,
                f"node {n.name}",
                f"reports {', '.join(conditions)}.",
                "Resolve the condition before evicted pods are scheduled on this node.",
                warn=True,
            )


@check(Exempt.SYMPTOM)
def versions(facts: Facts) -> Iterator[Finding]:
    if not facts.touches_nodes:
        return
    for n in facts.state.nodes:
        if not n.kubelet and not interrupted.is_node_interrupted(n, facts.state):
            yield finding(
                Code.NODE_NOT_READY,
                f"node {n.name}",
                "does not report its kubelet version.",
                "Check that its kubelet reports to the API server.",
            )


@check(Exempt.IN_PLANNER)
def spare_capacity(facts: Facts) -> Iterator[Finding]:
    """Report a cluster that has no second schedulable node to receive the pods of a drained
    node."""
    nodes, planned = (
        facts.state.nodes,
        nodes_to_drain(facts.state, facts.target, facts.config.hooks),
    )
    groups = (machines.group_of(facts.state, n.host) for n in map(facts.state.node, planned) if n)
    if all(g and g.surges for g in groups):
        return
    schedulable = [
        n
        for n in nodes
        if n.ready and not n.unschedulable and all(t.effect == "PreferNoSchedule" for t in n.taints)
    ]
    if only := next((n.name for n in nodes if is_only_node(n.name, nodes)), None):
        if only in planned:
            yield finding(
                Code.NO_SPARE_NODE,
                "nodes",
                f"only {only} runs workloads, so pawl does not drain it. A new kubelet can restart "
                "its containers, and a reboot stops them regardless of their PDBs.",
            )
    elif len(schedulable) < 2:
        yield finding(
            Code.NO_SPARE_NODE,
            "nodes",
            f"{counted(len(schedulable), 'node', 'accept')} pods, so evicted pods stay Pending "
            "until the drained node is uncordoned.",
            "Announce the downtime, or add a node.",
        )


@check(Exempt.IN_PLANNER)
def known_hosts(facts: Facts) -> Iterator[Finding]:
    """Report nodes that must be upgraded but whose host is not listed in pawl.yaml. The run would
    stop when it reached such a node.

    The check applies only at plan time, because a run ignores nodes that joined after planning.
    """
    for name in (
        nodes_to_drain(facts.state, facts.target, facts.config.hooks) if facts.evidence else ()
    ):
        node = facts.state.node(name)
        if facts.state.host((node.host if node else "") or name) is None:
            yield finding(
                Code.HOST_UNKNOWN,
                f"node {name}",
                "does not match any host in pawl.yaml, so its kubelet cannot be upgraded.",
                unknown_host_remedy(facts.config),
            )


def unknown_host_remedy(config: Config) -> str:
    """Return the remedy for PAWL-N009, which also blocks a rollback."""
    if config.ssh:
        return (
            "Set workers.from_api, or add its host under `hosts` and set `node` if the names "
            "differ. If the host no longer exists, delete the node."
        )
    return (
        "Add its machine group under `groups`, or select another pool with --pool. If the machine "
        "no longer exists, delete the node."
    )


@check()
def impostors(facts: Facts) -> Iterator[Finding]:
    """Report nodes that would direct a node's upgrade, reboot or replacement to another host.

    pawl matches nodes to hosts by name, and any holder of a bootstrap token can register any name.
    """
    yield from _misdirected_members(facts)
    listed = {h.name: h for h in facts.config.hosts}
    for node in facts.state.nodes:
        host = facts.state.host(node.host or node.name)
        if host is None:
            continue
        entry = listed.get(host.name)
        is_trusted = "worker" in host.roles and bool(entry or not facts.config.workers.from_api)
        kubelet = host.component("kubelet")
        remedy = (
            "Find out which machine registered the node. Then delete the node, or correct the "
            "host's `name`, `node` and `roles` in pawl.yaml."
        )
        # A containerized kubelet can have its own machine ID, and a boot ID can be outdated.
        ids = ((node.machine_id, host.machine_id), (node.boot_id, host.boot_id))
        is_other_machine = host.reachable and all(a and b and a != b for a, b in ids)
        if is_other_machine:
            reason = "has another machine ID and boot ID"
            remedy = f"Check that the host's address and SSH alias lead to this cluster. {remedy}"
        elif not node.host and entry and entry.node_name != node.name:
            reason = f"runs the node {entry.node_name} according to pawl.yaml"
        elif is_trusted or not host.reachable:
            continue
        elif not (kubelet.version or kubelet.flags or kubelet.up):
            reason = "has no kubelet"
            if (
                "worker" not in host.roles
                and host.machine_id
                and node.machine_id == host.machine_id
            ):
                reason = "lacks the worker role, so pawl does not manage its kubelet"
                remedy = "Add `worker` to the host's `roles` in pawl.yaml."
        elif host.roles == ("etcd",) and node.machine_id != host.machine_id:
            reason = "has another machine ID"  # Its kubelet may only run etcd's static pod.
        else:
            continue
        yield finding(
            Code.WRONG_HOST,
            f"node {node.name}",
            f"matches the host {host.name}, but that host {reason}.",
            remedy,
            warn=not (facts.drains_nodes or is_other_machine),
        )


def _misdirected_members(facts: Facts) -> Iterator[Finding]:
    """Report the etcd hosts without a node that lack the certificate that their member serves.

    etcd reads that file for each connection. A container can still see a file that was replaced,
    so another certificate from the same CA is only a warning.
    """
    for member in facts.state.members:
        host, served = facts.state.host(member.host), member.certificate
        if not (host and served) or facts.state.node_on(host.name):
            continue
        related = [c for c in host.certificates if c.issuer == served.issuer]
        is_stored = any(
            (c.subject, c.not_before) == (served.subject, served.not_before) for c in related
        )
        if not is_stored and any(c.component == "etcd" for c in host.certificates):
            yield finding(
                Code.WRONG_HOST,
                f"etcd member {member.name}",
                f"matches the host {host.name}, but serves a certificate that the host lacks.",
                warn=bool(related),
            )


@check(Exempt.NEW_VERSION)
def unsupported_nodes(facts: Facts) -> Iterator[Finding]:
    """Report the Windows and virtual nodes that the plan does not upgrade.

    A Windows kubelet that would be too old for the target API servers is a blocker. The version of
    a virtual node is meaningless and is ignored.
    """
    target = minor_of(facts.target.kubernetes or "") if facts.touches_control_plane else None
    found: dict[tuple[str, bool], list[str]] = defaultdict(list)
    for n in facts.state.unmanaged_nodes:
        minor = minor_of(n.kubelet or "") if n.unmanaged_kind == "Windows" else None
        too_old = bool(minor and target and target - minor > skew.max_node_skew(minor))
        found[n.unmanaged_kind, too_old].append(n.name)
    for (kind, too_old), names in sorted(found.items()):
        yield finding(
            Code.NODE_NOT_LINUX,
            f"{kind} nodes",
            f"are not upgraded by pawl: {abbreviate(names, 5)}."
            + (f" Their kubelets are too old for {target} API servers." if too_old else ""),
            "Upgrade them first, with their own tooling."
            if too_old
            else "Upgrade them afterward, with their own tooling.",
            warn=not too_old,
        )


@check(Exempt.NEW_VERSION)
def soak_lengths(facts: Facts) -> Iterator[Finding]:
    """Report soak times that are too short for the metric checks to measure the pods on upgraded
    nodes."""
    metrics, policy = facts.config.metrics, facts.config.policy
    if (
        metrics is None
        or policy.metric_checks.mode in ("off", "advisory")
        or not facts.touches_nodes
    ):
        return
    needs = first_sample_deadline(metrics)
    if policy.soak.node < needs:
        yield finding(
            Code.SOAK_TOO_SHORT,
            "policy.soak.node",
            f"is {policy.soak.node:g} s, but pods on the canary are first measured {needs:g} s "
            f"after they start (warm-up {metrics.warm_up:g} s, rate window "
            f"{metrics.rate_window:g} s, poll interval {metrics.step:g} s).",
            f"Set policy.soak.node to {needs:g} or more, or lower metrics.warm_up.",
        )
