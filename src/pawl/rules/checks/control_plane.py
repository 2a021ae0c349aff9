"""Risks of the API servers, controllers and the load balancer before them."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from pawl.model.actions.controllers import CONTROLLERS
from pawl.model.endpoints import host_and_port
from pawl.model.facts import flags, stacked
from pawl.model.facts.cluster import ClusterState
from pawl.model.findings import Finding, finding
from pawl.model.version import Version, minor_of
from pawl.model.version_table import EMULATION_FLOOR
from pawl.rules import interrupted, skew
from pawl.rules.checks.facts import Facts, check


def _etcd_goes_first(facts: Facts) -> bool:
    if not facts.touches_etcd:
        return False
    target = Version.parse(facts.target.etcd)
    return any(m.version and Version.parse(m.version) != target for m in facts.state.members)


@check(
    C001="an API server is not ready",
    C008="a control-plane component was left stopped by an interrupted step",
)
def servers_ready(facts: Facts) -> Iterator[Finding]:
    """Find API servers that are not ready.

    The plan itself puts back a server that an interrupted step left out, but only if it begins with
    the control plane: a step of etcd or of a node would wait for the server forever.
    """
    before = _etcd_goes_first(facts) or not facts.touches_control_plane
    for a in facts.state.api_servers:
        if interrupted.server(a, facts.state):
            yield finding(
                "C008",
                f"API server {a.host}",
                interrupted.NEEDED
                if before
                else "was taken out of service in the middle of an upgrade.",
                interrupted.END_FIRST if before else "Nothing to do: the plan finishes it first.",
                warn=not before,
            )
        elif not a.ready or a.version is None:
            bad = ", ".join(c.name for c in a.checks if not c.ok)
            yield finding(
                "C001",
                f"API server {a.host}",
                f"is not ready{f' ({bad})' if bad else ''}.",
                f"Look at {facts.state.installed(a.host, 'kube-apiserver').log_hint} on {a.host} "
                "and bring it back first.",
            )


@check(
    C002="too few API servers are in the load balancer",
    C003="there is a single API server",
    C009="no load balancer is known",
)
def balanced(facts: Facts) -> Iterator[Finding]:
    """Find too few API servers in the load balancer to take one out.

    While one is out, `limits.min_api_servers` others must serve. Replacing a machine adds the new
    one first, so it needs one less.
    """
    state = facts.state
    if not facts.touches_control_plane:
        return
    servers = state.api_servers
    replacing = facts.target.control_plane_strategy == "replace"
    if len(servers) == 1 and not replacing:
        yield finding(
            "C003",
            "control plane",
            "has a single API server: its restart is an outage of the API of some seconds.",
            "Announce it; workloads keep running meanwhile.",
            warn=True,
        )
        return
    if not state.balancer:
        if len(servers) > 1 and facts.config.load_balancer is None:
            yield finding(
                "C009",
                "control plane",
                f"has {len(servers)} API servers and no load balancer that pawl knows.",
                "Set load_balancer in pawl.yaml, so that servers leave it before they stop: `kind: "
                "health` for one that only asks /readyz.",
                warn=True,
            )
        return
    serving = [a.host for a in servers if state.in_balancer(a.host) or interrupted.server(a, state)]
    left = facts.config.policy.limits.min_api_servers
    if left == len(servers) == len(serving) == 2 and not replacing:
        yield finding(
            "C002",
            "load balancer",
            "has two API servers, so one handles all requests while the other restarts.",
            "Check that one API server can handle the full load, or add a third.",
            warn=True,
        )
        return
    needed = left if replacing else left + 1
    if replacing and len(servers) == 1:
        needed = 1
    drained = [b.host for b in state.balancer if b.admin != "ready" and b.host not in serving]
    if len(serving) < needed:
        yield finding(
            "C002",
            "load balancer",
            f"has {len(serving)} API servers in service ({', '.join(serving) or 'none'}); while "
            f"one is out, {left} must be left.",
            f"Put {', '.join(drained)} back. Where a run was cut off there, pawl run or pawl abort "
            "does that."
            if drained
            else "Bring more in, use --strategy control-plane=replace, or lower "
            "policy.limits.min_api_servers.",
        )


@check(C004="the version skew policy is breached already")
def skew_now(facts: Facts) -> Iterator[Finding]:
    """Find breaches of the version skew policy.

    One that the plan ends only warns: where somebody has left an upgrade half done, to finish it is
    the way out.
    """
    ends = not skew.breaches(_upgraded(facts))
    for breach in skew.breaches(facts.state):
        yield finding(
            "C004",
            "version skew",
            breach,
            "None needed: it ends with this plan."
            if ends
            else "Bring it within https://kubernetes.io/releases/version-skew-policy/ first.",
            warn=ends,
        )


def _upgraded(facts: Facts) -> ClusterState:
    """Return the cluster with the versions that the plan is to bring about."""
    state, target = facts.state, facts.target.kubernetes
    if facts.touches_control_plane:
        minor = str(Version.parse(target).minor_line)
        servers = (replace(a, version=target, emulation_version=minor) for a in state.api_servers)
        controllers = (replace(c, version=target) for c in state.controllers)
        state = replace(state, api_servers=tuple(servers), controllers=tuple(controllers))
    if facts.touches_nodes and not facts.target.pool:
        nodes = (
            replace(n, kubelet=target, kube_proxy=n.kube_proxy and target) for n in state.nodes
        )
        state = replace(state, nodes=tuple(nodes))
    return state


@check(C005="the two-step upgrade is not available")
def two_step(facts: Facts) -> Iterator[Finding]:
    if not facts.touches_control_plane:
        return
    target = Version.parse(facts.target.kubernetes)
    span = skew.api_range(facts.state)
    if span is None or span[0] >= target.minor_line:
        return
    if not facts.target.two_step:
        last, why = target.minor_line, "--single-step disables API server emulation"
        remedy = f"For targets after {EMULATION_FLOOR}, omit --single-step to keep a safe rollback."
    elif span[0] < EMULATION_FLOOR:
        last = min(target.minor_line, EMULATION_FLOOR)
        why = f"API servers cannot emulate a version before {EMULATION_FLOOR}"
        remedy = "Check the canary during its soak, before you approve the point of no return."
    else:
        return
    yield finding(
        "C005",
        "control plane",
        f"{why}, so each minor upgrade up to {last} starts with a canary API server. Rolling the "
        "canary back to the old binary is best effort. After the point of no return, only an etcd "
        "snapshot rolls the API servers back.",
        remedy,
        warn=True,
    )


@check(C015="alpha features are on while an old minor shall be emulated")
def alpha(facts: Facts) -> Iterator[Finding]:
    """Find alpha APIs and gates that are on beside an emulated version.

    Upstream calls that "unsupported, proceed at your own risk" (apiserver `api_enablement.go`,
    component-base `compatibility/registry.go`).
    """
    if not facts.touches_control_plane or not facts.target.two_step:
        return
    target = Version.parse(facts.target.kubernetes)
    span = skew.api_range(facts.state)
    if span is None or not skew.can_emulate(target, span[0]):
        return
    for a in facts.state.api_servers:
        in_use = facts.state.installed(a.host, "kube-apiserver").flags
        served = (flags.value_of(in_use, "--runtime-config") or "").split(",")
        gates = (flags.value_of(in_use, "--feature-gates") or "").split(",")
        on = [w for w in served if "alpha" in w and not w.endswith(("=false", "=0"))]
        on += [g for g in gates if g.split(":")[-1] == "AllAlpha=true"]
        if on:
            yield finding(
                "C015",
                f"API server {a.host}",
                f"has {', '.join(on)} on, which upstream does not support with an emulated "
                "version.",
                "Switch it off until the finish, or accept it.",
                warn=True,
                where=facts.flags_at(a.host, "kube-apiserver"),
            )


@check(C021="flags in use cannot be written back")
def writable(facts: Facts) -> Iterator[Finding]:
    """Find flags of units that systemd would split or expand, where pawl has to write them anew:
    `--emulated-version` comes and goes beside them."""
    span = skew.api_range(facts.state)
    if not facts.touches_control_plane or span is None:
        return
    minor = Version.parse(facts.target.kubernetes).minor_line
    emulates = facts.target.two_step and minor > max(span[0], EMULATION_FLOOR)
    replaces = facts.target.control_plane_strategy == "replace"  # controllers emulate there too
    for server in facts.state.api_servers:
        for component in ("kube-apiserver", *(CONTROLLERS if replaces else ())):
            it = facts.state.installed(server.host, component)
            odd = next((f for f in it.flags if not flags.plain(f)), "")
            if odd and not it.pod and (emulates or flags.emulated_minor(it.flags)):
                yield finding(
                    "C021",
                    f"{component} on {server.host}",
                    f"has the flag {odd!r}: systemd would split or expand it where pawl writes it "
                    f"anew, beside {flags.EMULATED_VERSION}.",
                    "Put this setting into a configuration file, or use --single-step, which "
                    "writes no flags and gives up the way back.",
                    where=facts.flags_at(server.host, component),
                )


@check(C007="a controller is not well")
def controllers(facts: Facts) -> Iterator[Finding]:
    for c in facts.state.controllers:
        subject, it = f"{c.component} on {c.host}", facts.state.installed(c.host, c.component)
        if interrupted.controller(c, facts.state):
            yield finding(
                "C008",
                subject,
                "was stopped in the middle of an upgrade.",
                "Nothing to do: the plan finishes it first.",
                warn=True,
            )
        elif c.healthy and it.pod and not it.chosen:
            continue  # H018 says why there is no version
        elif not c.healthy or c.version is None:
            yield finding(
                "C007",
                subject,
                "is not healthy." if not c.healthy else "does not tell its version.",
                f"Look at {it.log_hint} on {c.host}.",
            )


@check(C010="a binary of the target refuses what is in use")
def complaints(facts: Facts) -> Iterator[Finding]:
    """Find flags in use that the target's own binary refused when it was asked."""
    for c in facts.complaints:
        yield finding(
            "C010",
            f"{c.component} on {c.host}",
            f"{c.component} {c.version} refuses the flags in use: {c.complaint}",
            "Correct the file on the host; the running version must accept it too.",
            where=c.where,
        )


@check(C011="API servers know one etcd endpoint only")
def endpoints(facts: Facts) -> Iterator[Finding]:
    """Find API servers that know a single etcd member and are not ready while it restarts.

    If that member runs on the same machine, as kubeadm sets it up, the step takes both out of
    service together, and there is nothing to report.
    """
    if not facts.touches_etcd or len(facts.state.voters) < 2:
        return
    for a in facts.state.api_servers:
        in_use = facts.state.installed(a.host, "kube-apiserver").flags
        said = flags.value_of(in_use, "--etcd-servers")
        beside = facts.state.member(a.host)
        if said and "," not in said and not (beside and stacked.asks_only(beside, facts.state)):
            yield finding(
                "C011",
                f"API server {a.host}",
                f"knows one etcd endpoint only ({said}), and is not ready while that restarts.",
                "List all members in --etcd-servers.",
                warn=True,
                where=facts.flags_at(a.host, "kube-apiserver"),
            )


@check(
    C017="a kubelet reaches the API by one API server alone",
    C018="users reach the API by one API server alone",
)
def direct(facts: Facts) -> Iterator[Finding]:
    """Nobody moves such a client to another server while that one is worked on. A control plane's
    own kubelet asks the API server beside it, as kubeadm wants it (kubernetes#127316)."""
    servers = {h.address: h.name for h in facts.state.hosts if facts.state.api_server(h.name)}
    if not facts.touches_control_plane or len(servers) < 2:
        return
    for host in facts.state.hosts:
        named = servers.get(host_and_port(host.asks.get("kubelet", ""))[0], host.name)
        if named != host.name:
            file = flags.value_of(host.of("kubelet").flags, "--kubeconfig")
            yield finding(
                "C017",
                f"kubelet on {host.name}",
                f"asks the API server on {named} alone: while that is worked on, no pod starts on "
                f"{host.name}, and its node may become NotReady.",
                "Name the load balancer as `server` in its kubeconfig, and restart it.",
                warn=True,
                where=f"{host.name}:{file or '/etc/kubernetes/kubelet.conf'}",
            )
    if alone := servers.get(host_and_port(facts.config.api.endpoint)[0], ""):
        yield finding(
            "C018",
            "api.endpoint",
            f"is the API server on {alone} itself: whoever connects there waits while that is "
            "worked on.",
            "Put a load balancer before the API servers, or tell its users.",
            warn=True,
        )


@check(C020="several manifests describe one static pod")
def manifests(facts: Facts) -> Iterator[Finding]:
    """Find copies of a manifest beside it.

    The kubelet runs the first of them by name, and the next one as soon as that is away: pawl could
    not end the pod, and a control plane of long ago would start.
    """
    balancer = facts.config.load_balancer
    mover = balancer.mover if balancer else ""
    for host in facts.state.hosts:
        for pod, files in sorted(host.manifests.items()):
            if len(files) > 1 and (host.of(pod).pod or mover in files):
                yield finding(
                    "C020",
                    f"{pod} on {host.name}",
                    f"stands in {' and '.join(files)}: the kubelet runs one of them, and another "
                    "one as soon as that is taken away.",
                    "Move the copies out of that directory: the kubelet reads every file there "
                    "whose name does not begin with a dot.",
                )


@check(C019="static pods run in another runtime than containerd or CRI-O")
def runtimes(facts: Facts) -> Iterator[Finding]:
    """Find static pods whose images pawl cannot compare with the plan before they run
    (adapters/hosts/extract.sh)."""
    if not facts.touches_control_plane and not facts.touches_etcd:
        return
    for node in facts.state.nodes:
        known = not node.runtime or node.runtime.startswith(("containerd:", "cri-o:"))
        if not known and stacked.pods_of(node.host, facts.state):
            yield finding(
                "C019",
                f"node {node.name}",
                f"runs its static pods in {node.runtime.replace('://', ' ')}: pawl can look into "
                "images of containerd and CRI-O alone, so it would not know what it starts.",
                "Use `kubeadm upgrade` there; pawl scan, lint and inventory help all the same.",
            )


@check(C027="servers in haproxy.cfg cannot be replaced safely")
def haproxy_rewrite(facts: Facts) -> Iterator[Finding]:
    """Check that pawl can add and remove servers, if the plan replaces control plane machines."""
    balancer = facts.config.load_balancer
    problem = next((m.rewrite_blocker for m in facts.state.balancer if m.rewrite_blocker), None)
    if problem and facts.touches_control_plane and facts.target.control_plane_strategy == "replace":
        yield finding(
            "C027",
            "load balancer",
            f"cannot be updated with the new control plane machines: {problem}.",
            "Give all servers of the backend the same options, outside any .if block, and remove "
            "per-server options such as id and addr. Or use --strategy control-plane=in-place.",
            where=f"{balancer.host}:{balancer.config}" if balancer else "",
        )


@check(C013="control-plane machines cannot be replaced")
def replaceable(facts: Facts) -> Iterator[Finding]:
    if not facts.touches_control_plane or facts.target.control_plane_strategy != "replace":
        return
    if not facts.config.machines.adds:
        yield finding(
            "C013",
            "control plane",
            "machines shall be replaced, but pawl.yaml names no provider that adds and removes "
            "machines.",
            "Set machines.provider, or use --strategy control-plane=in-place.",
        )
    if any(m.fixed for m in facts.state.balancer):
        yield finding(
            "C013",
            "load balancer",
            "is an HAProxy that takes no new server while it runs: it is older than 2.6, or its "
            "backend balances by a static algorithm (static-rr, or a hash that is map-based).",
            "Upgrade HAProxy, set `balance leastconn` or `hash-type consistent` there, or use "
            "--strategy control-plane=in-place.",
        )
    kubelets = {n.host or n.name for n in facts.state.nodes}
    for host in facts.state.hosts:
        if "control-plane" not in host.roles:
            continue
        if "etcd" in host.roles:
            yield finding(
                "C013",
                f"host {host.name}",
                "carries an etcd member: replacing it would take that with it.",
                "Use --strategy control-plane=in-place.",
            )
        if host.name in kubelets:
            yield finding(
                "C013",
                f"host {host.name}",
                "runs a kubelet; a new machine's kubelet would be newer than the oldest API "
                "server.",
                "Use --strategy control-plane=in-place.",
            )


@check(C014="kubectl on a host is too far from the target")
def kubectl(facts: Facts) -> Iterator[Finding]:
    """Find kubectl binaries more than one minor away from the API server (skew policy)."""
    if not facts.touches_control_plane:
        return
    target = Version.parse(facts.target.kubernetes).minor_line
    for host in facts.state.hosts:
        at = minor_of(host.of("kubectl").chosen)
        if at is not None and abs(target - at) > 1:
            yield finding(
                "C014",
                f"kubectl on {host.name}",
                f"is {at}, more than one minor away from {target}.",
                f"Install kubectl {target}.",
                warn=True,
            )
