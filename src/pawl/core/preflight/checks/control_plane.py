"""Checks of the API servers, the controllers, and the API load balancer."""

from collections.abc import Iterator
from itertools import product

from msgspec.structs import replace

from pawl.core.model.endpoints import host_and_port
from pawl.core.model.facts import flags, stacked
from pawl.core.model.facts.cluster import ClusterState, EtcdMember
from pawl.core.model.facts.flags import parse_bool
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.version import Version, minor_of
from pawl.core.model.version_table import EMULATION_FLOOR
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.rules import health, interrupted, skew
from pawl.core.rules.versions import skew_remedy


def _etcd_goes_first(facts: Facts) -> bool:
    if not facts.touches_etcd:
        return False
    target = Version.parse(facts.target.etcd)
    return any(m.version and Version.parse(m.version) != target for m in facts.state.members)


@check(Exempt.SYMPTOM)
def servers_ready(facts: Facts) -> Iterator[Finding]:
    """Report API servers that are not ready.

    A plan can restore a server that an interrupted step left out of service, but only if the plan
    starts with the control plane. An etcd or node step would wait for that server forever.
    """
    blocks = _etcd_goes_first(facts) or not facts.touches_control_plane
    for a in facts.state.api_servers:
        found = health.assess(facts.state, a.host, health.API_SERVER)
        if interrupted.is_server_interrupted(a, facts.state):
            yield finding(
                Code.COMPONENT_INTERRUPTED,
                f"API server {a.host}",
                interrupted.NEEDED
                if blocks
                else "was left out of service by an interrupted upgrade step.",
                interrupted.END_FIRST if blocks else interrupted.RESUMED_BY_PLAN,
                warn=not blocks,
            )
        elif not found.is_reliable or a.version is None:
            yield finding(
                Code.API_SERVER_NOT_READY,
                Subject("API server", a.host),
                "does not report its version." if found.is_reliable else f"{found.evidence}.",
                f"Check {facts.state.installed(a.host, 'kube-apiserver').log_hint} on {a.host}, "
                "and repair the API server before upgrading.",
            )


@check(Exempt.SYMPTOM)
def balanced(facts: Facts) -> Iterator[Finding]:
    """Report a load balancer with too few API servers to take one out of service.

    While one server is out, `limits.min_api_servers` others must keep serving. A group that adds
    the new machine first needs one server fewer.
    """
    state = facts.state
    if not facts.touches_control_plane:
        return
    servers = state.api_servers
    replacing = {g.surges for g in state.groups if g.role == "control-plane"} == {True}
    if len(servers) == 1 and not replacing:
        yield finding(
            Code.SINGLE_API_SERVER,
            "control plane",
            "has a single API server, so the API is down until its new machine is ready."
            if facts.replaced_groups("control-plane")
            else "has a single API server, so each restart causes about 25 s of API downtime.",
        )
        return
    if not state.balancer:
        if len(servers) > 1 and facts.config.load_balancer is None:
            yield finding(
                Code.BALANCER_MISSES_STOP,
                "control plane",
                f"has {len(servers)} API servers, but no load balancer is configured.",
                "Set load_balancer in pawl.yaml, so that servers are drained before they stop. Use "
                "`kind: health` for a load balancer that only polls /readyz.",
            )
        return
    serving = [
        a.host
        for a in servers
        if state.in_balancer(a.host) or interrupted.is_server_interrupted(a, state)
    ]
    minimum = facts.config.policy.limits.min_api_servers
    if minimum == len(servers) == len(serving) == 2 and not replacing:
        yield finding(
            Code.TOO_FEW_API_SERVERS,
            "load balancer",
            "has two API servers, so one handles all requests while the other restarts.",
            warn=True,
        )
        return
    needed = minimum if replacing else minimum + 1
    if replacing and len(servers) == 1:
        needed = 1
    drained = [b.host for b in state.balancer if b.admin != "ready" and b.host not in serving]
    if len(serving) < needed:
        yield finding(
            Code.TOO_FEW_API_SERVERS,
            "load balancer",
            f"has {len(serving)} API servers in service ({', '.join(serving) or 'none'}), but "
            f"{minimum} must remain while one restarts.",
            f"Re-enable {', '.join(drained)} in the load balancer. If an interrupted run drained "
            "it, use `pawl run` or `pawl runs abort`."
            if drained
            else "Add API servers, or lower policy.limits.min_api_servers.",
        )


@check(Exempt.SYMPTOM)
def skew_now(facts: Facts) -> Iterator[Finding]:
    """Report existing violations of the version skew policy.

    If the plan resolves all violations, they need no action, because completing a partial
    upgrade is the fix.
    """
    resolved = not skew.skew_violations(_upgraded(facts))
    for violation in skew.skew_violations(facts.state, grouped=True):
        yield finding(
            Code.VERSION_SKEW,
            "version skew",
            violation,
            "No action is required: this plan resolves the violation."
            if resolved
            else skew_remedy(facts.state),
            resolved=resolved,
        )


def _upgraded(facts: Facts) -> ClusterState:
    """Return a copy of the cluster state in which the components have the versions that they will
    run after the upgrade."""
    state, target = facts.state, facts.target.kubernetes
    if facts.touches_control_plane:
        minor = str(Version.parse(target).minor_line)
        servers = (replace(a, version=target, emulation_version=minor) for a in state.api_servers)
        controllers = (replace(c, version=target) for c in state.controllers)
        state = replace(state, api_servers=tuple(servers), controllers=tuple(controllers))
    if facts.touches_nodes and not facts.target.selection:
        nodes = (
            replace(n, kubelet=target, kube_proxy=n.kube_proxy and target) for n in state.nodes
        )
        state = replace(state, nodes=tuple(nodes))
    return state


@check(Exempt.NEW_VERSION)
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
        remedy = "Check the canary during its soak, before you approve the finalization."
    else:
        return
    if facts.replaced_groups("control-plane"):  # Its finalization approval precedes the canary.
        remedy = "Upgrade a test cluster with the same template first."
    yield finding(
        Code.NO_EMULATION,
        "control plane",
        f"{why}, so each minor upgrade up to {last} starts with a canary API server. Rolling the "
        "canary back to the old binary is best effort. After finalization, a rollback "
        "requires a readiness check.",
        remedy,
    )


@check(Exempt.NEW_VERSION)
def alpha(facts: Facts) -> Iterator[Finding]:
    """Report alpha APIs and feature gates that would be enabled with `--emulated-version`.

    Upstream calls this "unsupported, proceed at your own risk" (apiserver `api_enablement.go`,
    component-base `compatibility/registry.go`).
    """
    if not facts.touches_control_plane or not facts.target.two_step:
        return
    target = Version.parse(facts.target.kubernetes)
    span = skew.api_range(facts.state)
    if span is None or not skew.can_emulate(target, span[0]):
        return
    for a in (a for a in facts.state.api_servers if facts.has_ssh(a.host)):
        in_use = facts.state.installed(a.host, "kube-apiserver").flags
        served = (flags.value_of(in_use, "--runtime-config") or "").split(",")
        gates = (flags.value_of(in_use, "--feature-gates") or "").split(",")
        enabled = [
            w for w in served if "alpha" in w and parse_bool(w.partition("=")[2]) is not False
        ]
        enabled += [g for g in gates if "AllAlpha=" in g and parse_bool(g.partition("=")[2])]
        if enabled:
            yield finding(
                Code.NO_EMULATION,
                f"API server {a.host}",
                f"enables {', '.join(enabled)}, which Kubernetes does not support together with "
                "--emulated-version, so a rollback is best effort.",
                "Disable the alpha features until the upgrade is finalized, or accept the risk.",
                where=facts.flags_at(a.host, "kube-apiserver"),
            )


@check()
def writable(facts: Facts) -> Iterator[Finding]:
    """Report control plane units whose flags pawl cannot edit.

    pawl rewrites the flags to add and remove `--emulated-version`.
    """
    span = skew.api_range(facts.state)
    if not facts.touches_control_plane or span is None:
        return
    minor = Version.parse(facts.target.kubernetes).minor_line
    emulates = facts.target.two_step and minor > max(span[0], EMULATION_FLOOR)
    servers = [(server.host, "kube-apiserver") for server in facts.state.api_servers]
    for host, component in (*servers, *((c.host, c.component) for c in facts.state.controllers)):
        installed = facts.state.installed(host, component)
        adds_flag = emulates and component == "kube-apiserver"
        if installed.read_only_flags and (adds_flag or flags.emulated_minor(installed.flags)):
            yield finding(
                Code.UNKNOWN_INSTALLATION,
                f"{component} on {host}",
                "is started by a script or from a file that is not valid UTF-8, so pawl cannot "
                f"set {flags.EMULATED_VERSION}.",
                "Make ExecStart run the binary directly and save the file as UTF-8, or use "
                "--single-step, which changes no flags but has no safe rollback.",
                where=facts.flags_at(host, component),
            )


@check(Exempt.SYMPTOM)
def controllers(facts: Facts) -> Iterator[Finding]:
    for c in facts.state.controllers:
        subject = Subject(c.component, host=c.host)
        installed = facts.state.installed(c.host, c.component)
        found = health.assess(facts.state, c.host, c.component)
        if interrupted.is_controller_interrupted(c, facts.state):
            yield finding(
                Code.COMPONENT_INTERRUPTED,
                subject,
                "was left stopped by an interrupted upgrade step.",
                interrupted.RESUMED_BY_PLAN,
                warn=True,
            )
        elif found.works and installed.pod and not installed.selected_version:
            continue  # H018 reports why the version is unknown.
        elif found.status != "healthy" or c.version is None:
            yield finding(
                Code.CONTROLLER_UNHEALTHY,
                subject,
                "does not report its version."
                if found.status == "healthy"
                else f"{found.evidence}.",
                f"Check {installed.log_hint} on {c.host}.",
                warn=found.is_reliable and c.version is not None,
            )


@check(Exempt.NEW_VERSION)
def complaints(facts: Facts) -> Iterator[Finding]:
    """Report flags that the target version's binary rejected in a trial run."""
    for c in facts.complaints:
        yield finding(
            Code.BINARY_REJECTS_CONFIG,
            f"{c.component} on {c.host}",
            f"{c.component} {c.version} rejects the current flags: {c.complaint}",
            where=c.where,
        )


@check(Exempt.CAN_WAIT)
def endpoints(facts: Facts) -> Iterator[Finding]:
    """Report API servers whose only etcd endpoint is a member that the plan stops.

    A member on the same host, as kubeadm configures it, is not reported, because its step takes
    both out of service together. With fewer than three members, the plan announces the downtime.
    """
    state = facts.state
    stopped = [m for m in state.voters if len(state.voters) > 2 and _stops_member(facts, m)]
    for a, member in product(state.api_servers, stopped):
        in_use = state.installed(a.host, "kube-apiserver").flags
        servers = flags.value_of(in_use, "--etcd-servers") or ""
        if stacked.is_only_etcd_endpoint(a.host, state):
            continue
        # Any other name is a load balancer or a proxy, which selects another member.
        names = {host_and_port(url)[0] for url in (member.client_url, *member.peer_urls)}
        names |= stacked.names_of(member.host, state)
        if servers and {host_and_port(url)[0] for url in servers.split(",")} <= names:
            yield finding(
                Code.SINGLE_ETCD_ENDPOINT,
                f"API server {a.host}",
                f"uses only the etcd member {member.name} ({servers}), so its requests fail while "
                "the plan stops that member.",
                where=facts.flags_at(a.host, "kube-apiserver"),
            )


def _stops_member(facts: Facts, member: EtcdMember) -> bool:
    """Return whether the plan upgrades, defragments or reboots an etcd member in place."""
    target, host = facts.target, facts.state.host(member.host)
    if host is None or host.group:
        return False
    if target.defragment_etcd or (facts.touches_etcd and member.version != target.etcd):
        return True
    restarts_pod = host.component("etcd").pod and facts.drains_nodes
    return target.selects_host(host, facts.state) and (restarts_pod or target.reboots(host))


@check(Exempt.CAN_WAIT)
def direct(facts: Facts) -> Iterator[Finding]:
    """Report clients that bypass the load balancer and so cannot fail over during a restart.

    A control plane node's kubelet is exempt, because kubeadm points it at the local API server by
    design (kubernetes#127316).
    """
    servers = {h.address: h.name for h in facts.state.hosts if facts.state.api_server(h.name)}
    if not facts.touches_control_plane or len(servers) < 2:
        return
    for host in facts.state.hosts:
        server = servers.get(host_and_port(host.api_server_urls.get("kubelet", ""))[0], host.name)
        if server != host.name:
            file = flags.value_of(host.component("kubelet").flags, "--kubeconfig")
            yield finding(
                Code.BALANCER_BYPASSED,
                f"kubelet on {host.name}",
                f"connects directly to the API server on {server}. While that server restarts, no "
                f"pods can start on {host.name}, and the node may become NotReady.",
                where=f"{host.name}:{file or '/etc/kubernetes/kubelet.conf'}",
                warn=server == facts.config.endpoint_host,  # The plan announces that downtime.
            )
    address = host_and_port(facts.config.api.endpoint)[0]
    if endpoint_host := servers.get(address, facts.config.endpoint_host):
        yield finding(
            Code.BALANCER_BYPASSED,
            "api.endpoint",
            f"points directly at the API server on {endpoint_host}, so its clients fail while "
            "that server restarts.",
            "Put a load balancer in front of the API servers, or announce the downtime.",
            warn=True,
        )


@check()
def runtimes(facts: Facts) -> Iterator[Finding]:
    """Report static pods whose images pawl cannot verify against the plan before they start.

    Verification uses core/adapters/hosts/extract.sh, which supports only these runtimes.
    """
    if not facts.touches_control_plane and not facts.touches_etcd:
        return
    for node in facts.state.nodes:
        known = not node.runtime or node.runtime.startswith(("containerd:", "cri-o:", "docker:"))
        if (
            not known
            and facts.has_ssh(node.host)
            and stacked.static_pods_of(node.host, facts.state)
        ):
            yield finding(
                Code.UNKNOWN_INSTALLATION,
                f"node {node.name}",
                f"runs its static pods in {node.runtime.replace('://', ' ')}. pawl can inspect "
                "images only in containerd, CRI-O and Docker, so it could not verify new images.",
                "Upgrade etcd and the control plane with `kubeadm upgrade`.",
            )


@check()
def haproxy_rewrite(facts: Facts) -> Iterator[Finding]:
    """Check that pawl can add API servers to the load balancer and remove them, if the plan
    replaces control plane machines."""
    balancer = facts.config.load_balancer
    problem = next((m.rewrite_blocker for m in facts.state.balancer if m.rewrite_blocker), None)
    if problem and facts.changes_api_backends:
        yield finding(
            Code.HAPROXY_UNEDITABLE,
            "load balancer",
            f"cannot be updated with the new control plane machines: {problem}.",
            where=f"{balancer.host}:{balancer.config}" if balancer else "",
        )


@check(Exempt.CAN_WAIT)
def kubectl(facts: Facts) -> Iterator[Finding]:
    """Report kubectl binaries that are more than one minor version older or newer than the target,
    which the version skew policy does not support."""
    if not facts.touches_control_plane:
        return
    target = Version.parse(facts.target.kubernetes).minor_line
    for host in facts.state.hosts:
        minor = minor_of(host.component("kubectl").selected_version)
        if minor is not None and abs(target - minor) > 1:
            yield finding(
                Code.KUBECTL_SKEW,
                f"kubectl on {host.name}",
                f"is {minor}, more than one minor version away from {target}.",
                f"Install kubectl {target}.",
            )
