"""The control-plane part of a plan: API servers, the two-step finish, then the controllers.

Two steps, where the binary can emulate its predecessor (1.32 on): every API server first runs the
new binary as the old minor (`--emulated-version`), then soaks, and only after an approval runs as
itself. Until that finish the old binary is an open way back, because nothing was served or stored
that it does not know.

Without emulation, one canary API server is upgraded first and soaks (`pawl.rules.canary`). The
point of no return comes before the second API server.

kube-controller-manager, kube-scheduler and cloud-controller-manager wait for the finish of *every*
API server. The skew policy forbids them to be newer than what the oldest API server emulates
(KEP-4330), and they gain nothing from going earlier; at one minor older they are always legal.
Where they ask the API server beside them alone, they may share its restart (`control_plane_nodes`).

A replaced control-plane machine brings all components at once. So there the controllers emulate
the old minor as well, and finish after the API servers; without emulation such a machine would
bring a controller-manager newer than the oldest API server, which is refused.
"""

from __future__ import annotations

from collections.abc import Mapping

from pawl.model.actions import (
    AddControlPlane,
    FinishEmulation,
    PointOfNoReturn,
    RenewCertificates,
    RetireControlPlane,
    Soak,
    SwapApiServer,
    SwapController,
)
from pawl.model.actions.controllers import CONTROLLERS
from pawl.model.actions.gates import Guarded
from pawl.model.facts import edits, marks
from pawl.model.facts.cluster import ApiServer, ClusterState, Controller, Node
from pawl.model.facts.effective_version import effective
from pawl.model.version import Minor, Version
from pawl.planning.api_stops import API_SERVER, disruption
from pawl.planning.backups import back_up, point_of_no_return
from pawl.planning.control_plane_nodes import emulates, finish_with_kubelet, shares_restart
from pawl.planning.draft import BEFORE_A_STOP, Draft
from pawl.planning.kubeadm import plan_config_update
from pawl.rules import canary, renewal, skew
from pawl.rules.versions import apart, version_of

FINISH = "control-plane-finish"
Versions = Mapping[tuple[str, str], Version]
"""A version for each (component, host)."""


def plan_control_plane(draft: Draft, target: Version) -> None:
    """Add all steps that bring API servers and controllers to `target`, one minor up at most."""
    versions = [v for a in draft.state.api_servers if (v := version_of(API_SERVER, a, draft.state))]
    if not versions:
        draft.refuse("No API server's version could be read: fix `pawl status` first.", "P002")
        return
    if why := apart("API servers", versions, target):
        draft.refuse(why)
        return
    if target < max(versions):
        servers = [(API_SERVER, a.host) for a in draft.state.api_servers]
        controllers = [(c.component, c.host) for c in draft.state.controllers]
        go_back(draft, dict.fromkeys((*servers, *controllers), target))
        run = [version_of(c.component, c, draft.state) for c in draft.state.controllers]
        if any(v is not None and v < target for v in run):  # somebody has upgraded API servers only
            _stage(draft, target)
            _controllers(draft, target)
        return
    old = _oldest_effective(draft.state, versions)
    already = _any_at(draft.state, target.minor_line)
    two_step = draft.target.two_step and skew.can_emulate(target, old) and not already
    emulate = str(old) if two_step else ""
    crossing = old < target.minor_line
    gives_up_address = _gives_up_address(draft.state, target)
    if draft.target.control_plane_strategy == "replace":
        if crossing and not two_step and not already:
            draft.refuse(
                f"Replacing control-plane machines would bring a controller-manager of "
                f"{target.minor_line} beside API servers of {old}: use --strategy "
                "control-plane=in-place, or the two-step upgrade.",
                "P003",
            )
            return
        _replace(draft, target, emulate)
    else:
        _stage(draft, target)
        if _needs_canary(draft, target, versions):
            _plan_canary(draft, target)
        _swap_all(draft, target, emulate)
        plan_config_update(draft, "control-plane")
    _finish(draft, target, old, gives_up_address)
    _controllers(draft, target)


def _oldest_effective(state: ClusterState, versions: list[Version]) -> Minor:
    span = skew.api_range(state)
    return span[0] if span is not None else min(versions).minor_line


def _any_at(state: ClusterState, minor: Minor) -> bool:
    """Return whether an API server serves as `minor` already, so that the finish has begun."""
    return any((m := effective(a, state)) is not None and m >= minor for a in state.api_servers)


def _names(state: ClusterState) -> tuple[str, ...]:
    return tuple(sorted(a.host for a in state.api_servers))


def _hosts(state: ClusterState) -> list[ApiServer]:
    """Return the API servers in the order of work: interrupted and unready ones first.

    Who holds an address that moves comes last: so it moves once, to one that is done.
    """
    return sorted(
        state.api_servers,
        key=lambda a: (
            a.ready and state.in_balancer(a.host),
            state.holds_address(a.host),
            a.host,
        ),
    )


def _gives_up_address(state: ClusterState, target: Version) -> set[str]:
    """Return who has an address that moves, and loses it in the swap to `target`."""
    behind = (a for a in state.api_servers if version_of(API_SERVER, a, state) != target)
    return {a.host for a in behind if state.holds_address(a.host)}


def _stage(draft: Draft, target: Version) -> None:
    """Plan to put the new binaries on the control planes.

    If etcd soaks and runs on hosts of its own, that happens during the soak, so that nobody waits
    for the uploads.
    """
    earlier = None
    stacked = {m.host for m in draft.state.members} & {a.host for a in draft.state.api_servers}
    if draft.before_soak is not None and not stacked:
        earlier, draft.before_soak = draft.before_soak, None
    with draft.side_by_side(earlier):
        for server in sorted(draft.state.api_servers, key=lambda a: a.host):
            there: dict[str, ApiServer | Controller | Node] = {API_SERVER: server}
            there |= {c.component: c for c in draft.state.controllers if c.host == server.host}
            if node := shares_restart(draft, server.host, target):
                there["kubelet"] = node
            for component, fact in sorted(there.items()):
                if version_of(component, fact, draft.state) != target:
                    draft.stage("control-plane", server.host, component, target, BEFORE_A_STOP)


def _beside(state: ClusterState, host: str) -> list[str]:
    """Return the controllers on the host of an API server."""
    return sorted(c.component for c in state.controllers if c.host == host)


def _needs_canary(draft: Draft, target: Version, versions: list[Version]) -> bool:
    """Return whether this is a minor upgrade without emulation that is not past its canary."""
    new = target.minor_line
    if emulates(draft.target, target):
        return False
    return max(versions).minor_line < new or canary.canary_host(draft.state, new) is not None


def _plan_canary(draft: Draft, target: Version) -> None:
    """Plan a snapshot, the canary API server, its soak and the point of no return.

    A new plan for a cluster that already has its canary resumes with the soak.
    """
    base, new = f"control-plane/{target}", target.minor_line
    host = canary.canary_host(draft.state, new)
    if host is None:
        host = _hosts(draft.state)[0].host
        back_up(
            draft,
            f"{base}/{canary.BACKUP}",
            f"Takes the last snapshot that contains no data written by {new}.",
        )
    server = next(a for a in draft.state.api_servers if a.host == host)
    _renew(draft, server, target)
    _swap(draft, server, target, "")
    guards = Guarded(
        component=API_SERVER,
        version=str(target),
        new=(host,),
        held_back=tuple(name for name in _names(draft.state) if name != host),
    )
    draft.add(
        f"{base}/soak",
        Soak(gate="control-plane", seconds=draft.config.policy.soak.control_plane, guards=guards),
        why=f"Monitors the cluster while only the canary API server on {host} runs {new}. Rolling "
        "it back to the old binary is best effort.",
    )
    point_of_no_return(
        draft,
        base,
        PointOfNoReturn(
            approval=FINISH,
            loses=f"After this step, only an etcd snapshot rolls the API servers back from {new}. "
            f"Before it, the canary on {host} can return to the old binary as a best effort.",
            guards=guards,
        ),
    )


def _swap_all(draft: Draft, target: Version, emulate: str) -> None:
    for server in _hosts(draft.state):
        now = version_of(API_SERVER, server, draft.state)
        if now is None or now <= target:
            _renew(draft, server, target)
            _swap(draft, server, target, emulate)


def _renew(draft: Draft, server: ApiServer, target: Version) -> None:
    """Plan to renew certificates that are due, right before a restart that picks them up."""
    host = draft.state.host(server.host)
    due = renewal.due(host, draft.state, draft.target, draft.config) if host else ()
    if due:
        draft.add(
            f"control-plane/{target}/renew/{server.host}",
            RenewCertificates(host=server.host),
            why="Its components restart in the next steps, and take up new certificates then.",
            risk="kubeadm signs with the authorities on the host.",
        )


def _swap(draft: Draft, server: ApiServer, target: Version, emulate: str) -> None:
    now = version_of(API_SERVER, server, draft.state)
    acts_as = effective(server, draft.state)
    if now == target and acts_as is not None and acts_as < target.minor_line:
        emulate = str(acts_as)  # already swapped; only the finish is left
    draft.add(
        f"control-plane/{target}/swap/{server.host}",
        SwapApiServer(
            host=server.host,
            source=str(now) if now else "",
            target=str(target),
            emulate=emulate,
        ),
        why=f"Restarts the API server with the new binary, which emulates {emulate}: nothing new "
        "is served or stored yet."
        if emulate
        else "Restarts the API server with the new binary.",
        disruption=disruption(server.host, draft.state, draft.config),
    )


def _replace(draft: Draft, target: Version, emulate: str) -> None:
    servers = _hosts(draft.state)
    old = [
        a for a in servers if (v := version_of(API_SERVER, a, draft.state)) is None or v < target
    ]
    for server in old:
        host = draft.state.host(server.host)
        pool = host.pool if host else "default"
        name = marks.successor(server.host, str(target))
        if name == server.host:  # it was made for this release, and went back to an older binary
            for component in (API_SERVER, *_beside(draft.state, server.host)):
                draft.stage("control-plane", server.host, component, target)
            _swap(draft, server, target, emulate)
            continue
        source = str(version_of(API_SERVER, server, draft.state) or "")
        draft.add(
            f"control-plane/{target}/add/{name}",
            AddControlPlane(
                machine=name,
                pool=pool,
                target=str(target),
                emulate=emulate,
                replaces=server.host,
                source=source,
            ),
            why="Makes a machine that takes the place of the old one: it is checked first, and "
            "then in the load balancer.",
            risk="A new machine needs room at the provider.",
        )
        draft.add(
            f"control-plane/{target}/retire/{server.host}",
            RetireControlPlane(host=server.host, successor=name, source=source),
            why="Takes it out of the load balancer, lets its requests end, and removes it.",
            disruption=disruption(server.host, draft.state, draft.config),
        )


def _finish(draft: Draft, target: Version, old: Minor, gave_up_address: set[str]) -> None:
    """Plan to end the emulation of the old minor, in the reverse order of the swaps.

    Clients keep a connection until its server ends it, so the server that restarted last has almost
    none. With three servers, a kept connection (and each watch on it) is then ended 2.8 times in
    both rounds together instead of 3.6 times. But a member of etcd that leads, and restarts too,
    comes late: its lead then moves once, to one that is done.

    So does who holds an address that moves. Nobody can tell who will after the swaps, but not the
    one that gave it up in the last of them: that comes first, so that the address finds one that is
    done. Among three it then moves 1.25 times on average, and 1.9 times with that one last.
    """

    def leads(host: str) -> bool:
        return edits.is_leader(draft.state, host) and bool(shares_restart(draft, host, target))

    emulating = [
        a
        for a in sorted(
            draft.state.api_servers,
            key=lambda a: (
                a.host in gave_up_address,
                not draft.state.holds_address(a.host),
                not leads(a.host),
                a.host,
            ),
            reverse=True,
        )
        if version_of(API_SERVER, a, draft.state) == target
        and FinishEmulation(host=a.host, target=str(target)).reached(draft.state) is not True
    ]
    if not emulating:
        return
    if not _any_at(draft.state, target.minor_line):
        guards = Guarded(
            component="kube-apiserver",
            version=str(target),
            new=_names(draft.state),
            acting_as=str(old),
        )
        draft.add(
            f"control-plane/{target}/soak",
            Soak(
                gate="control-plane",
                seconds=draft.config.policy.soak.control_plane,
                guards=guards,
            ),
            why=f"Watches the cluster. As long as all API servers emulate {old}, they can go back "
            "to the old binary.",
        )
        point_of_no_return(
            draft,
            f"control-plane/{target}",
            PointOfNoReturn(
                approval=FINISH,
                loses=f"From then on API servers serve and store {target.minor_line}: the {old} "
                "binary is no longer a safe way back.",
                guards=guards,
            ),
        )
    for server in emulating:
        if node := shares_restart(draft, server.host, target):
            finish_with_kubelet(draft, server, node, target)
            continue
        draft.add(
            f"control-plane/{target}/finish/{server.host}",
            FinishEmulation(host=server.host, target=str(target)),
            why=f"Restarts the API server without emulation: it serves {target.minor_line} now.",
            disruption=disruption(server.host, draft.state, draft.config),
        )


def _controllers(draft: Draft, target: Version) -> None:
    for component in CONTROLLERS:
        mine = [c for c in draft.state.controllers if c.component == component]
        for c in sorted(mine, key=lambda c: (c.healthy, c.leader, c.host)):
            now = version_of(c.component, c, draft.state)
            if now is not None and now > target:
                continue
            draft.add(
                f"control-plane/{target}/{component}/{c.host}",
                SwapController(
                    component=component,
                    host=c.host,
                    source=str(now) if now else "",
                    target=str(target),
                ),
                why="Restarts it with the new binary, as all API servers serve the new minor now. "
                "The holder of the Lease comes last.",
                disruption="control loops pause for some seconds, until another has the Lease",
            )


def go_back(draft: Draft, to: Versions, *, best_effort: bool = False) -> None:
    """Add the steps that roll each (component, host) back to the version that `to` gives.

    A replacement machine whose predecessor still exists is retired instead.

    Args:
        draft: The plan to extend. It is refused if an API server already serves a newer minor.
        to: The old version for each (component, host).
        best_effort: Roll back a canary API server although it serves a newer minor.
    """
    state = draft.state
    beyond = [
        a.host
        for a in state.api_servers
        if (target := to.get((API_SERVER, a.host))) is not None
        and (m := effective(a, state)) is not None
        and m > target.minor_line
    ]
    if beyond and not best_effort:
        draft.refuse(
            f"API server {', '.join(beyond)} already serves a newer minor than "
            f"{min(to.values()).minor_line}, so the old binary might not be able to read all "
            "stored data. Run `pawl rollback` to list the rollback paths of the upgrade run.",
            "P005",
        )
        return
    retired = set()
    for component, host in to:
        old = marks.predecessors(state).get(host) if component == API_SERVER else None
        if old and (not state.balancer or state.balancer_member(old) is not None):
            _old_machine_again(draft, old, host)
            retired.add(host)
        elif old:
            _retire(draft, old, host, "It was being retired, and has left the balancer already.")
    remaining = {(name, host): old for (name, host), old in to.items() if host not in retired}
    # Controllers must not be newer than an API server, so they normally roll back first. A canary
    # is a minor ahead of them already, and would be two ahead after their rollback.
    parts = (_roll_back_controllers, _roll_back_api_servers)
    for roll_back in reversed(parts) if best_effort else parts:
        roll_back(draft, state, remaining)


def _roll_back_controllers(draft: Draft, state: ClusterState, to: Versions) -> None:
    for component in CONTROLLERS:
        for c in state.controllers:
            now, target = version_of(c.component, c, state), to.get((component, c.host))
            if c.component == component and now and target and now > target:
                _swap_back(draft, c, now, target)


def _roll_back_api_servers(draft: Draft, state: ClusterState, to: Versions) -> None:
    for server in _hosts(state):
        now, target = version_of(API_SERVER, server, state), to.get((API_SERVER, server.host))
        if target is None:
            continue
        action = SwapApiServer(host=server.host, source=str(now or ""), target=str(target))
        if now == target and action.reached(draft.state):
            continue
        serves = effective(server, state)
        draft.stage("control-plane", server.host, API_SERVER, target)
        draft.add(
            f"control-plane/{target}/swap/{server.host}",
            action,
            why="Restarts the canary API server with the old binary (best effort)."
            if serves and serves > target.minor_line
            else "Back to the old binary, which knows everything that was stored meanwhile.",
            disruption=disruption(server.host, draft.state, draft.config),
        )


def _old_machine_again(draft: Draft, old: str, new: str) -> None:
    """Let the old machine serve, which a retirement that was cut off may have ended, and retire the
    new one."""
    server = draft.state.api_server(old)
    version = version_of(API_SERVER, server, draft.state) if server else None
    if version is None:
        draft.refuse(f"The version of API server {old} is not known: bring it back first.", "P002")
        return
    for c in draft.state.controllers:
        if c.host == old:
            _swap_back(draft, c, version, version)
    draft.add(
        f"control-plane/{version}/swap/{old}",
        SwapApiServer(host=old, source=str(version), target=str(version)),
        why="It was being retired, and is needed again.",
    )
    _retire(draft, new, old, f"{old} still stands.")


def _retire(draft: Draft, host: str, successor: str, why: str) -> None:
    server = draft.state.api_server(successor)
    version = str(version_of(API_SERVER, server, draft.state) or "") if server else ""
    draft.add(
        f"control-plane/{version}/retire/{host}",
        RetireControlPlane(host=host, successor=successor, source=version),
        why=why,
        disruption=disruption(host, draft.state, draft.config),
    )


def _swap_back(draft: Draft, c: Controller, now: Version, target: Version) -> None:
    draft.stage("control-plane", c.host, c.component, target)
    draft.add(
        f"control-plane/{target}/{c.component}/{c.host}",
        SwapController(component=c.component, host=c.host, source=str(now), target=str(target)),
        why="Controllers go back before API servers: they must not be newer.",
    )
