"""Explains the outages that an operator must end before pawl can roll back."""

from collections.abc import Iterator, Sequence

from pawl.core.model.actions import CheckRollbackReadiness
from pawl.core.model.commands import suggestion
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState, Host
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.plan import Plan, Target
from pawl.core.model.plural import abbreviate
from pawl.core.planning.repair import can_repair
from pawl.core.rules import health, outages
from pawl.core.rules.diagnosis import can_version_help
from pawl.core.rules.excluded_workers import Exclusion


def instructions(state: ClusterState, target: Target) -> Iterator[str]:
    """Yield the remedy for each lost host, for an unreadable load balancer, and for each component
    that the target cannot repair."""
    if can_repair(state, target):
        options = Target(kubernetes=target.kubernetes, etcd=target.etcd).options
        yield f"The control plane is broken. To roll it back too:\n    pawl rollback {options}"
        return
    lost = []
    for host in state.hosts:
        if host.ssh_failed and {"etcd", "control-plane"} & set(host.roles):
            if any(health.works(state, host.name, name) for name in ("etcd", health.API_SERVER)):
                yield (
                    f"{host.name} is running, but is unreachable over SSH. Restore SSH access to "
                    "it."
                )
            else:
                lost.append(host)
        elif host.ssh_failed and host.roles == ("worker",) and state.node_on(host.name):
            yield (
                f"Restore SSH access to {host.name}, or power it off. pawl skips it once its node "
                "is NotReady."
            )
    if lost:
        yield _lost_hosts(lost, state)
    if any(unread.source == "load balancer" for unread in state.unread):
        yield (
            "Restore pawl's access to the load balancer. Alternatively, replace `load_balancer` in "
            "pawl.yaml with `{kind: health}`, and remove the load balancer from `hosts`. pawl then "
            "restarts the API servers without draining them, so some requests can fail."
        )
    stalled = [h.name for h in state.hosts if h.ssh and outages.lacks_kubelet(state, h.name)]
    if stalled:
        kubelet = state.installed(stalled[0], "kubelet")
        yield (
            f"The kubelet is down on {abbreviate(stalled)}, so the static pods there cannot start. "
            f"If kubelet {kubelet.selected_version} is the cause, install the previous version "
            "manually. Start the kubelet, and repeat this command."
        )
    reachable = {host.name for host in state.hosts if host.reachable}
    for name in health.COMPONENTS:
        failed = outages.failed_hosts(state, name)
        failed = [host for host in failed if host in reachable and host not in stalled]
        if any(can_version_help(state, host, name) for host in failed):
            option = "--etcd VERSION" if name == "etcd" else "--to VERSION"
            yield (
                suggestion(
                    t"This rollback has no other version of {name} that can start, so fix its "
                    t"error. If a later patch release fixes it, run `pawl upgrade {option:raw}`. "
                    t"If an earlier one works, run `pawl rollback {option:raw}`."
                )
            )
    for group in (g for g in state.groups if g.role != "worker"):
        name = "etcd" if group.role == "etcd" else health.API_SERVER
        unhealthy = (m.name for m in group.active if not health.works(state, m.name, name))
        if broken := [
            host for host in unhealthy if not outages.lacks_dependency(state, host, name)
        ]:
            if machines.has_stacked_etcd(state):
                yield _STACKED_REPAIR.format(hosts=abbreviate(broken))
                continue
            version = (target.etcd if name == "etcd" else target.kubernetes) or "a working release"
            yield (
                f"{name} does not respond on {abbreviate(broken)}, and pawl has no SSH access "
                f"there. Check that it is down. Then set the template of group {group.name} to "
                f"{version}, replace these machines one at a time"
                f"{' with their data disks' if name == 'etcd' else ''}, and repeat this command."
            )


_STACKED_REPAIR = (
    "kube-apiserver does not respond on {hosts}, and pawl has no SSH access there. Do not delete "
    "these machines: they hold etcd's data, and `kubeadm join` needs the API. Log in to them, fix "
    "the error or set the previous image in /etc/kubernetes/manifests, and repeat this command."
)


def _lost_hosts(lost: Sequence[Host], state: ClusterState) -> str:
    """Return the steps that remove control plane and etcd hosts that will not return."""
    members = [member for host in lost if (member := state.member(host.name))]
    nodes = [node.name for host in lost if (node := state.node_on(host.name))]
    steps = ["Power it off permanently, because it must not return with the new version."]
    has_quorum = health.has_proven_quorum(state)
    for member in members if has_quorum else ():
        steps.append(
            suggestion(t"On another member, run `etcdctl member remove {member.member_id}`.")
        )
    if nodes:
        steps.append(suggestion(t"Run `kubectl delete node {nodes}`."))
    if any("control-plane" in host.roles for host in lost):
        steps.append("Remove its backend from the API load balancer.")
    steps.append("Remove it from `hosts` in pawl.yaml.")
    # Without quorum, etcd lists no members, so the roles show whether a majority is left.
    etcd_hosts = [host for host in state.hosts if "etcd" in host.roles]
    lost_members = sum("etcd" in host.roles for host in lost)
    if not has_quorum and (members or 2 * lost_members >= len(etcd_hosts) > 0):
        steps.append("etcd has no quorum, so restore a snapshot with `pawl etcd restore FILE`.")
    steps.append("Repeat this command, and add a new host after the rollback.")
    numbered = (f"    {number}. {step}" for number, step in enumerate(steps, 1))
    names = abbreviate([host.name for host in lost])
    condition = "it is permanently lost" if len(lost) == 1 else "none can return, for each host"
    summary = f"Bring {names} back, and repeat this command. If {condition}:"
    return "\n".join([summary, *numbered])


def skipped_workers(excluded: Exclusion, plan: Plan) -> Iterator[Finding]:
    """Yield a warning for each unavailable worker that keeps a version that the target reverts."""
    target = plan.target
    cordons = any(isinstance(step.action, CheckRollbackReadiness) for step in plan.steps)
    for worker in (w for w in excluded.unavailable if w.is_ahead_of(target)):
        command = suggestion(t"`pawl rollback --to {target.kubernetes}`")
        remedy = (
            f"The rollback cordons it. When it returns, run {command} again."
            if cordons and worker.is_down
            else suggestion(
                t"Run `kubectl cordon {worker.node}` before it returns. Then run {command} again, "
                t"and uncordon it."
            )
        )
        yield finding(
            Code.ROLLBACK_SKIPS_WORKER,
            Subject("node", worker.node),
            f"{worker.problem}, so it is skipped, and may be newer than the API servers.",
            remedy,
        )
