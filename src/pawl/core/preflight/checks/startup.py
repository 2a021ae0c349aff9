"""Checks that each component on a host could start again after a stop.

They run when the plan is made, at preflight, and through `restart_blockers` before each stop.
"""

from collections.abc import Callable, Iterator

from msgspec.structs import replace

from pawl.core.drain.planning.forecast import nodes_to_drain
from pawl.core.model.commands import suggestion
from pawl.core.model.facts.cluster import Certificate, ClusterState, Host
from pawl.core.model.facts.startup import StartupProblem
from pawl.core.model.findings import Code, Finding, Severity, Subject, finding
from pawl.core.model.plan import Target
from pawl.core.model.plural import counted
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.layout import WORKER
from pawl.core.preflight.checks.etcd import data_directory, setting_sources
from pawl.core.preflight.checks.etcd_store import v2_store
from pawl.core.preflight.checks.facts import Facts, check
from pawl.core.rules import renewal

_DAY = 86_400.0
_CLOCK_SKEW = 300.0
"""The seconds by which a certificate's notBefore time may be in the future, to allow for clock
skew. Beyond that, the certificate is reported as not yet valid."""
_ADMIN_REMEDY = (
    "Copy it from another control plane node, or generate it with "
    "`kubeadm init phase kubeconfig admin`."
)
_HOST_REMEDIES = {
    "kernel-defaults": "Set these parameters with `sysctl -w` and in /etc/sysctl.d.",
    "checkpoint": "Restore the previous policy, or drain the node, delete the state file and "
    "restart the kubelet.",
    "cgroup-driver": "Restore the previous cgroupDriver. It must match SystemdCgroup in "
    "containerd's configuration.",
    "runtime-socket": "Set it to the socket of the container runtime that the node uses.",
    "static-pod-path": "Set it to that directory.",
}


def _restart_test(facts: Facts) -> Callable[[Host, str], bool]:
    """Return a function that tests whether the upgrade may restart a component on a host.

    It is always true for control plane components, which restart when etcd or the API server does.
    """
    names = set(nodes_to_drain(facts.state, facts.target, facts.config.hooks))
    upgraded = {node.host or node.name for node in facts.state.nodes if node.name in names}

    def restarts(host: Host, component: str) -> bool:
        if component == "kubeadm":  # It renews certificates even if it cannot use admin.conf.
            return False
        if component not in WORKER:
            return True
        if not facts.touches_nodes:
            return component == "kubelet" and host.name in upgraded
        if host.group:
            return False
        if component == "kubelet":
            return host.name in upgraded
        return facts.target.selects_host(host, facts.state)

    return restarts


@check()
def certificates(facts: Facts) -> Iterator[Finding]:
    """Find certificates that expire soon and that neither the kubelet nor the plan renews."""
    limit, now = facts.config.policy.limits.certificate_days, facts.state.taken_at
    restarts = _restart_test(facts)
    for host in facts.state.hosts:
        renewed = renewal.due(host, facts.state, facts.target, facts.config)
        for c in host.certificates:
            days = (c.not_after - now) / _DAY
            if c.not_before > now + _CLOCK_SKEW and c.expiry != "harmless":
                when = "is not valid yet."
            elif c in renewed or not c.needs_renewal(now, limit):
                continue
            elif days < 0:
                when = "has expired."
            else:
                when = f"expires in {counted(round(days), 'day')}; the minimum is {limit:.0f} days."
            yield finding(
                Code.HOST_CERTIFICATE,
                Subject("certificate", c.where, host=host.name, part=c.subject),
                f"({c.subject}) {when}",
                _renewal_remedy(c, host, now),
                # Without SSH, replacing the machine may be the only way to renew it.
                warn=c.expiry != "fatal" or not host.ssh or not restarts(host, c.component),
            )


def _renewal_remedy(certificate: Certificate, host: Host, now: float) -> str:
    if not host.ssh:
        return "Renew it in the template, unless each new machine gets a new certificate."
    identity = host.kubelet_identity
    if identity and certificate.where == identity.certificate_file and certificate.not_after < now:
        return suggestion(
            t"The kubelet cannot renew an expired client certificate. Create a new "
            t"kubelet.conf on a control plane node with `kubeadm kubeconfig user --org "
            t"system:nodes --client-name system:node:{identity.certificate_node or 'NODE'}`, "
            t"copy it to this host, delete kubelet-client* from the kubelet's pki directory, "
            t"and restart the kubelet."
        )
    if certificate.rotated:
        return (
            "The kubelet has not rotated it. Check `kubectl get csr` for pending requests and "
            "`journalctl -u kubelet` for errors."
        )
    current = next(
        (c for c in host.certificates if identity and c.where == identity.certificate_file), None
    )
    if (
        current
        and current.rotated
        and current.not_after > now
        and certificate.subject.startswith(("CN=system:node", "O=system:nodes"))
    ):
        return (
            "The kubelet runs with a rotated certificate, but needs this one to start. Set "
            f"client-certificate and client-key in its kubeconfig to {current.where}, and remove "
            "client-certificate-data and client-key-data."
        )
    return "Renew it, and restart the components that use it."


@check()
def files(facts: Facts) -> Iterator[Finding]:
    """Find missing or invalid files that a component needs to start, or that kubeadm needs."""
    restarts = _restart_test(facts)
    for host in facts.state.hosts:
        missing = [
            StartupProblem(component=component, kind="missing", path=path, detail="does not exist")
            for path, component in sorted(host.missing.items())
        ]
        broken: dict[str, StartupProblem] = {}
        for problem in (*missing, *host.startup_problems):
            if problem.kind in ("missing", "invalid"):
                earlier = broken.setdefault(problem.path, problem)
                if earlier.warning or not restarts(host, earlier.component):
                    broken[problem.path] = problem
        for problem in broken.values():
            effect, remedy = f"{problem.component} would not start again", "Restore the file."
            if problem.component == "kubeadm":
                effect = "kubeadm would renew certificates with its default settings"
                remedy = _ADMIN_REMEDY
            elif problem.warning:
                effect = problem.warning
            yield finding(
                Code.FILE_MISSING,
                Subject(name=problem.path, host=host.name),
                f"{problem.detail}, so {effect}.",
                remedy,
                warn=bool(problem.warning) or not restarts(host, problem.component),
            )


@check()
def node_names(facts: Facts) -> Iterator[Finding]:
    """Report kubelets whose hostname, `--hostname-override` or client certificate does not match
    the name of their node."""
    restarts = _restart_test(facts)
    nodes = {node.host: node.name for node in facts.state.nodes}
    for host in facts.state.hosts:
        identity, node = host.kubelet_identity, nodes.get(host.name)
        if identity is None or node is None:
            continue
        if identity.node_name not in ("", node):
            where = identity.override_file or "/etc/hostname"
            source = "--hostname-override" if identity.override_file else "the hostname"
            message = f"would restart as node {identity.node_name}, not {node}: {source} changed."
            remedy = f"Restore {source}, or set --hostname-override={node} in the kubelet's flags."
            if identity.override_file:
                remedy = f"Set --hostname-override={node}."
        elif identity.certificate_node not in ("", node):
            where = identity.certificate_file
            message = (
                f"would restart with the client certificate of node {identity.certificate_node}, "
                f"which is not authorized for node {node}."
            )
            remedy = f"Install a client certificate for system:node:{node}."
        else:
            continue
        yield finding(
            Code.KUBELET_WOULD_FAIL,
            f"kubelet on {host.name}",
            message,
            remedy,
            warn=not restarts(host, "kubelet"),
            where=f"{host.name}:{where}",
        )


@check()
def mutual_trust(facts: Facts) -> Iterator[Finding]:
    """Report kubelets whose credentials on disk belong to a certificate authority other than the
    one that the cluster uses."""
    servers = [host.api_server_trust for host in facts.state.hosts if host.api_server_trust]
    restarts = _restart_test(facts)
    for host in facts.state.hosts if servers else ():
        identity = host.kubelet_identity
        if identity is None:
            continue
        accepted = not identity.unknown_issuers or any(
            not server.client_cas
            or any(ca.matches(i) for ca in server.client_cas for i in identity.unknown_issuers)
            for server in servers
        )
        verifies = not identity.server_cas or any(
            not server.serving_anchors or set(server.serving_anchors) & set(identity.server_cas)
            for server in servers
        )
        if not accepted:
            where = identity.certificate_file
            message = "the API servers do not trust the CA that issued its client certificate"
            remedy = "Install a client certificate that the cluster's CA has signed."
        elif not verifies:
            where = identity.kubeconfig
            message = "the CA in its kubeconfig did not issue the API servers' certificates"
            remedy = "Put the cluster's CA certificate into the kubeconfig."
        else:
            continue
        yield finding(
            Code.KUBELET_UNTRUSTED,
            f"kubelet on {host.name}",
            f"could not connect after a restart: {message}.",
            remedy,
            warn=not restarts(host, "kubelet"),
            where=f"{host.name}:{where}",
        )


@check()
def host_requirements(facts: Facts) -> Iterator[Finding]:
    """Find kubelets that would not restart because the host no longer meets a requirement of their
    configuration, such as disabled swap."""
    restarts = _restart_test(facts)
    runtimes = {node.host: node.runtime for node in facts.state.nodes}
    for host in facts.state.hosts:
        # Newer runtimes report their cgroup driver, and the kubelet ignores its own setting.
        uses_own_driver = runtimes.get(host.name, "").startswith("containerd://1.")
        for problem in host.startup_problems:
            if problem.kind == "swap":
                code = Code.KUBELET_WOULD_FAIL
                remedy = (
                    "Run `swapoff -a` and remove swap from /etc/fstab, or set failSwapOn: false in "
                    "the kubelet configuration and remove any --fail-swap-on flag."
                )
            elif problem.kind in _HOST_REMEDIES:
                code, remedy = Code.KUBELET_HOST_MISMATCH, _HOST_REMEDIES[problem.kind]
            else:
                continue
            if problem.kind != "cgroup-driver" or uses_own_driver:
                yield finding(
                    code,
                    f"kubelet on {host.name}",
                    f"would fail after a restart: {problem.detail}.",
                    remedy,
                    warn=not restarts(host, "kubelet"),
                    where=f"{host.name}:{problem.path}",
                )


@check()
def manifest_edits(facts: Facts) -> Iterator[Finding]:
    """Report static pod manifests that pawl cannot edit safely, because a trial edit changed more
    than the image and the flags."""
    edited = {
        "etcd": facts.touches_etcd,
        "kube-apiserver": facts.touches_etcd or facts.touches_control_plane,
    }
    for host in facts.state.hosts:
        for problem in host.startup_problems:
            if problem.kind == "manifest" and edited.get(
                problem.component, facts.touches_control_plane
            ):
                yield finding(
                    Code.MANIFEST_UNEDITABLE,
                    f"{problem.component} on {host.name}",
                    f"has a manifest that pawl cannot edit safely: {problem.detail}.",
                    where=f"{host.name}:{problem.path}",
                )


def running_components(host: Host) -> Host:
    """Return a host without the startup problems of its components that are not running. Refusing
    to start those would only prolong their downtime."""
    down = {each.component for each in host.installed if each.state not in ("", "up")}
    if "etcd" in down:
        etcd = replace(host.component("etcd"), flags=(), settings=None)
        installed = tuple(etcd if each.component == "etcd" else each for each in host.installed)
        host = replace(host, installed=installed, has_v2_data=False)
    return replace(
        host,
        certificates=tuple(c for c in host.certificates if c.component not in down),
        missing={path: by for path, by in host.missing.items() if by not in down},
        startup_problems=tuple(p for p in host.startup_problems if p.component not in down),
        kubelet_identity=None if "kubelet" in down else host.kubelet_identity,
    )


def without_expiry_margin(config: Config) -> Config:
    """Return a configuration with which a certificate is reported only once it has expired."""
    limits = replace(config.policy.limits, certificate_days=0.0, certificate_renewal_days=0.0)
    return replace(config, policy=replace(config.policy, limits=limits))


@check()
def manifests(facts: Facts) -> Iterator[Finding]:
    """Report duplicate manifests in the kubelet's static pod directory.

    The kubelet runs the first manifest by name, and the next as soon as the first is removed. pawl
    could not stop the pod, and an outdated control plane component would start instead.
    """
    balancer = facts.config.load_balancer
    vip_service = balancer.vip_service if balancer else ""
    for host in facts.state.hosts:
        for pod, paths in sorted(host.manifests.items()):
            if len(paths) > 1 and (host.component(pod).pod or vip_service in paths):
                yield finding(
                    Code.DUPLICATE_MANIFEST,
                    f"{pod} on {host.name}",
                    f"is defined in {' and '.join(paths)}. The kubelet runs one of these "
                    "manifests, and starts another as soon as pawl removes that one.",
                )


def restart_blockers(
    host: Host, state: ClusterState, target: Target, config: Config
) -> tuple[Finding, ...]:
    """Return findings for the problems that would prevent a running component on this host from
    starting again after a stop."""
    # Other hosts contribute only the authorities of their API servers.
    others = (
        Host(name=h.name, address=h.address, api_server_trust=h.api_server_trust)
        for h in state.hosts
        if h.api_server_trust and h.name != host.name
    )
    # Other nodes matter only by their versions, which decide whether this host's node is upgraded.
    by_version = {n.kubelet: n for n in state.nodes}
    nodes = (*by_version.values(), *filter(None, [state.node_on(host.name)]))
    facts = Facts(
        state=replace(state, hosts=(running_components(host), *others), nodes=nodes),
        target=target,
        config=without_expiry_margin(config),
    )
    checks = [files, certificates, node_names, mutual_trust, host_requirements, manifest_edits]
    checks += [manifests, setting_sources, data_directory, v2_store]
    return tuple(f for each in checks for f in each(facts) if f.severity is Severity.BLOCKER)
