"""Verify a new machine, and put it into service."""

from itertools import product

from msgspec.structs import replace

from pawl.core.engine import gate
from pawl.core.engine.context import Context
from pawl.core.model.actions import ReplaceMachine
from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.commands import suggestion
from pawl.core.model.conditions import Unknown, Violated
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.model.facts.groups import GroupRole, Machine, Replacement
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.text import single_line
from pawl.core.model.version import release_prefix
from pawl.core.rules import health, skew
from pawl.core.steps import api_server, etcd_health
from pawl.core.steps.cordons import set_scale_down, uncordon
from pawl.core.steps.daemonsets import require_same_daemonsets, wait_for_daemonsets
from pawl.core.steps.groups import balancers, dependents, membership
from pawl.core.steps.groups.control import GroupControl, polled_nodes
from pawl.core.steps.groups.etcd_disk import DiskCheck
from pawl.core.steps.pod_network import require_pod_network

MAX_REASON_LENGTH = 500
POLL_SECONDS = 1.0
"""The pause between polls of a driver, whose API is usually rate limited."""


class BadMachine(StepFailed):
    """A new machine did not launch, did not become healthy, or differs from the plan."""


def has_mixed_api_servers(state: ClusterState) -> bool:
    """Return whether the API servers serve different minor versions. A new control plane node may
    then be unable to start its network plugin (kubernetes/kubernetes#127316)."""
    span = skew.api_range(state)
    return span is not None and span[0] != span[1]


def unhealthy_reason(role: GroupRole, host: str, state: ClusterState) -> str | None:
    """Return why a machine cannot serve in its role, or None if it can."""
    if role == "etcd":
        return health.unready_reason(host, "etcd", "", state)
    node = state.node_on(host)
    if role == "control-plane":
        if reason := _member_blocker(host, state):
            return reason
        version = machines.running_version(state, role, host)
        if reason := api_server.unready_reason(host, version, "", state):
            return reason
        for name in sorted({c.component for c in state.controllers}):
            if reason := health.unready_reason(host, name, "", state):
                return reason
            # This may be temporary, because the mirror pods of a reused node name linger.
            running = (c.version if (c := state.controller(name, host)) else None) or version
            if name in CONTROL_PLANE and release_prefix(running) != release_prefix(version):
                return f"{name} on {host} runs {running}, not {version}."
        if not any(state.node_on(a.host) for a in state.api_servers):
            return None
        if node and has_mixed_api_servers(state):
            return None
    if node is None:
        return f"machine {host} has not registered a node."
    return None if node.ready else f"node {node.name} is not Ready."


def _member_blocker(host: str, state: ClusterState) -> str | None:
    """Return why a control plane machine with stacked etcd has no healthy voter, or None."""
    if not machines.has_stacked_etcd(state):
        return None
    member = state.member(host)
    if member is None:
        down = abbreviate([m.host or m.member_id for m in state.members if not m.healthy])
        cause = f", and cannot add one while member {down} is unhealthy" if down else ""
        return f"machine {host} has no etcd member{cause}."
    if member.learner:
        return f"etcd member {host} is still a learner."
    return health.unready_reason(host, "etcd", "", state)


def _mismatch(action: ReplaceMachine, new: Machine, state: ClusterState) -> str | None:
    """Return how a new machine differs from the plan, or None. An empty target accepts it."""
    host, node = new.name, state.node_on(new.name)
    versions = {
        machines.COMPONENTS[action.role]: machines.running_version(state, action.role, host)
    }
    if action.role == "control-plane":
        versions["kubelet"] = (node.kubelet if node else "") or ""
    if node and node.is_lost:  # An earlier machine with this name or address may have left it.
        versions.pop("kubelet", None)
    for component, version in versions.items():
        if version and action.target and not machines.is_release(version, action.target):
            return f"{component} on the new machine {host} runs {version}, not {action.target}."
    etcd = machines.running_version(state, "etcd", host)
    if action.etcd and etcd and not machines.is_release(etcd, action.etcd.target):
        return f"etcd on the new machine {host} runs {etcd}, not {action.etcd.target}."
    if not action.etcd and action.role == "control-plane" and machines.has_other_etcd(state, host):
        return f"etcd on the new machine {host} does not have the tag in kubeadm-config."
    if action.target and new.outdated:
        return f"the new machine {host} was not created from the current template."
    return None


def image_mismatch(state: ClusterState, host: str) -> str | None:
    """Return how the images of a new machine's static pods contradict their tags, or None.

    Machines from one template must run the same image, and different versions must not.
    """
    group = machines.group_of(state, host)
    for other, name in product(group.active if group else (), CONTROL_PLANE):
        new, known = state.installed(host, name), state.installed(other.name, name)
        if not (new.image_id and known.image_id and new.version and known.version):
            continue
        source, _, digest = new.image_id.rpartition("@")
        known_source, _, known_digest = known.image_id.rpartition("@")
        subject = f"{name} {new.version} on the new machine {host} runs the image {digest}"
        if digest == known_digest and release_prefix(new.version) != release_prefix(known.version):
            return f"{subject}, which is {known.version} on {other.name}."
        is_same_tag = (source, new.version) == (known_source, known.version)
        if is_same_tag and digest != known_digest and not other.outdated:
            return f"{subject}, but {other.name} runs {known_digest}. Pin the image by digest."
    return None


async def wait_until_healthy(
    ctx: Context, action: ReplaceMachine, control: GroupControl
) -> Machine:
    """Wait until the replacement has a healthy new machine, and return that machine.

    Raises:
        BadMachine: There is none after `timeouts.machine_ready` and the timeout of the lifecycle
            hooks, or it differs from the plan.
    """
    seconds = ctx.timeouts.machine_ready + (await control.describe()).hook_seconds
    deadline = ctx.now() + seconds
    # After a failure, the operator may have rebuilt the member and made a new plan.
    is_rebuilt = control.record.failed and not action.target
    disk = DiskCheck(ctx, control) if action.role == "etcd" and not is_rebuilt else None
    while True:
        ctx.safe_point()
        new = await control.successor()
        if membership.is_stacked(ctx, action.role):
            await membership.clear_way(ctx, control, new)
        # The gate lists the nodes before the old machine is deleted.
        state = await ctx.observe(nodes=polled_nodes(action.role))
        reason: str | None = f"group {action.group} has not launched a new machine."
        if new is not None:
            ctx.for_action(replace(action, successor=new.name))  # Alerts about it are expected.
            if failure := (disk and await disk.failure(new)) or _mismatch(action, new, state):
                raise BadMachine(failure)
            # The machines that are being reverted may have the wrong image themselves.
            checks_images = action.role == "control-plane" and not (
                ctx.plan.is_rollback or ctx.view().aborted
            )
            image = image_mismatch(state, new.name) if checks_images else None
            if image and not new.keeps_name:  # The mirror pods of a reused node name linger.
                raise BadMachine(image)
            reason = unhealthy_reason(action.role, new.name, state) or image
            if (
                not reason
                and action.role != "etcd"
                and action.node
                and state.node_on(new.name) is None
            ):
                reason = f"machine {new.name} has not registered a node."
            if not reason and action.role == "control-plane":
                reason = await _flag_blocker(ctx, control, new)
            if not (reason := " ".join(filter(None, (reason, new.pending)))):
                return new
            server = state.api_server(new.name)
            is_unready = action.role == "control-plane" and not (server and server.ready)
            if is_unready and state.has_api and not new.pending:
                await balancers.withhold(ctx, control, new)
        if ctx.now() >= deadline:
            raise BadMachine(f"{reason} pawl waited for {seconds:.0f} s.")
        ctx.waiting(str(reason))
        await ctx.sleep(POLL_SECONDS)


async def _flag_blocker(ctx: Context, control: GroupControl, new: Machine) -> str | None:
    """Return why a new machine's flags are not known yet, or None. Raise `BadMachine` if it lacks
    one of its predecessor's. If that machine is already gone, the other old ones stand in."""
    old = [control.record.machine]
    if not control.record.surge:
        old = [m for m in (await control.describe()).active if m.outdated]
    match dependents.keeps_flags(ctx, old, [new]):
        case Violated(reason):
            raise BadMachine(reason)
        case Unknown(reason):
            return reason
    return None


def check_inheritance(ctx: Context, record: Replacement, node: Node) -> str:
    """Return a note if the successor's kubelet took over the old Node before pawl could delete it.
    A kubelet applies its configured labels, taints and provider ID only to a Node that it creates.

    Raises:
        Interrupted: The Node has the deleted machine's provider ID, and the run was paused.
    """
    if not node.uid or node.uid != record.node_uid:
        return ""
    if node.instance_id == record.machine.id:
        why = suggestion(
            t"The new machine has inherited Node {node.name} with the provider ID of the "
            t"deleted machine {record.machine.id}. Run `kubectl delete node {node.name}`, "
            t"restart the new machine or its kubelet, then run `pawl run`."
        )
        gate.enforce(ctx, Violated(why, "pause"))
    return f"; it has inherited Node {node.name} with its previous labels and taints"


async def enter_service(ctx: Context, action: GroupAction, new: Machine) -> None:
    """Wait until a new etcd member has caught up, and add a new API server to the load balancer."""
    role = action.role
    if role == "etcd" or membership.is_stacked(ctx, role):
        await etcd_health.wait_until_caught_up(ctx, new.name)
    if role == "control-plane":
        await add_backend(ctx, new)
        await api_server.enter_balancer(ctx, new.name)


async def add_backend(ctx: Context, machine: Machine) -> None:
    """Add a disabled backend for a machine's API server, unless the load balancer has one."""
    balancer, name = ctx.ports.balancer, machine.name
    if balancer and await api_server.balancer_entry(balancer, name, ctx.state) is None:
        async with ctx.effect("add-to-balancer", name, on_host=False) as epoch:
            await balancer.add(name, machine.address, epoch)
        # `enter_balancer` ignores a server that is not listed.
        unlisted = f"the load balancer does not list {name}, although pawl has added it."
        await ctx.until(
            lambda state: None if state.balancer_member(name) else unlisted,
            seconds=ctx.policy.recovery_timeout,
            parts=frozenset({"balancer"}),
        )


async def check_node(ctx: Context, action: ReplaceMachine, new: Machine) -> str:
    """Check a new machine's DaemonSets and pod network. Return a note about missing pods."""
    node = ctx.state.node_on(new.name)
    if node is None:
        return ""
    if action.role == "control-plane" and has_mixed_api_servers(ctx.state):
        await require_same_daemonsets(ctx, action.node, node.name, taints=False)
        return ""
    await set_scale_down(ctx, node.name, disabled=True)  # It is empty until the drain.
    await require_same_daemonsets(ctx, action.node, node.name, taints=True)
    note = await wait_for_daemonsets(ctx, node.name)
    await check_network(ctx, node.name)
    return note


async def check_network(ctx: Context, name: str) -> None:
    """Test the pod network of a new node whose DaemonSets are Ready."""
    await require_pod_network(ctx, name)
    if (node := (await ctx.observe(nodes=[name])).node(name)) and node.cordoned_by:
        await uncordon(ctx, name)  # A failed network check has cordoned it.


async def launch_details(ctx: Context, control: GroupControl) -> str:
    """Return a line with the reason for a failed launch or the location of the console output, or
    "". A boot script can print secrets in any format, so its output goes only to a private file."""
    machine = control.record.successor
    text = await control.driver.console_output(machine)
    if text and machine:
        location = ctx.ports.hooks.save_output(f"console.{machine}", text)
        return f"\nCheck the machine's console: {location}."
    return text and f"\n  | {single_line(text)[:MAX_REASON_LENGTH]}"
