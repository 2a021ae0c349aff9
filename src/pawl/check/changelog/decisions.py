"""Rules that decide whether specific urgent or breaking release notes apply.

The generic evaluation never dismisses such a note for lack of evidence, because the note may affect
more than the flags that it mentions. Each rule here is a model's reading of one note, and is
registered under its pull request number. If the required facts are unavailable, a rule returns
None, and the note falls back to the generic evaluation and requires manual review.
"""

from collections.abc import Callable, Iterator
from functools import partial

from pawl.check.changelog.facts import Facts
from pawl.core.model.facts import kubeadm_flags
from pawl.core.model.facts.flags import parse_bool
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.findings import Code, Location
from pawl.core.model.release_notes import ReleaseNote, Verdict
from pawl.core.model.settings.layout import CONTROL_PLANE

Decision = tuple[Verdict, tuple[str, ...]]
Rule = Callable[[Facts], Decision | None]
RULES: dict[int, Rule] = {}
"""Maps the pull request number of a Kubernetes release note to the function that decides whether
the note applies to a cluster."""

_ENFORCED = {
    **dict.fromkeys((122082, 130161, 133779), Code.FLAG_REMOVED),
    **dict.fromkeys((141741, 141789), Code.GATE_REMOVED),
    **dict.fromkeys((134298, 134744), Code.CGROUP_V1),
    **dict.fromkeys((108797, 111973), Code.API_REMOVED),
}
"""Maps the pull request number of a Kubernetes release note to the code of the preflight check that
detects and locates the problem that the note describes."""

TRUSTED = (
    "Group system:masters",
    "Group kubeadm:cluster-admins",
    "User kube-apiserver-kubelet-client",
    "User kube-apiserver",
    "User system:kube-apiserver",
)
"""RBAC subjects that already have full kubelet access: administrators and the API servers."""


def decide(item: ReleaseNote, facts: Facts) -> Decision | None:
    """Return whether this release note applies to the cluster according to its rule, or None if
    no rule can decide."""
    for pr in item.prs:
        if rule := RULES.get(pr):
            return rule(facts)
    return None


def enforcing_check(item: ReleaseNote, facts: Facts) -> str | None:
    """Return the code of the preflight check that detects the problem described in this release
    note, if there is one.

    These checks need the configuration of every host, so the result is None if any of it could not
    be read.
    """
    codes = (_ENFORCED[pr] for pr in item.prs if pr in _ENFORCED)
    return next(codes, None) if facts.files_read else None


def rule(*prs: int) -> Callable[[Rule], Rule]:
    """Return a decorator that registers a function as the rule that decides whether the release
    notes of the given pull requests apply to a cluster."""

    def register(function: Rule) -> Rule:
        RULES.update(dict.fromkeys(prs, function))
        return function

    return register


def _verdict(applies: list[str], otherwise: str) -> Decision:
    return ("applies", tuple(applies)) if applies else ("does not apply", (otherwise,))


def _kubelets(facts: Facts) -> Iterator[HostUse]:
    return (u for u in facts.in_use or () if "kubelet" in u.components)


@rule(139956)
def selinux_mount(facts: Facts) -> Decision | None:
    """Decide whether the Kubernetes 1.37 release note about SELinuxMount applies. Clusters without
    SELinux can ignore it."""
    kubelets = list(_kubelets(facts))
    if not facts.files_read or not kubelets or any(not u.selinux for u in kubelets):
        return None
    evidence = [f"SELinux is {u.selinux} on {u.host}" for u in kubelets if u.selinux != "disabled"]
    return _verdict(evidence, "SELinux is disabled on every host with a kubelet")


@rule(141345, 143213, 143214, 143215)
def subordinate_ids(facts: Facts) -> Decision | None:
    """Decide whether the cluster is affected by the release note in Kubernetes 1.35.11, 1.36.7,
    1.37.3 and 1.38 that the kubelet fails if its ID range reaches 2^32-1.

    The note's other case, a pod that was assigned that ID, is resolved by draining the node.
    """
    kubelets = list(_kubelets(facts))
    if not facts.files_read or not kubelets:
        return None
    invalid = [
        f"the kubelet's range in /etc/subuid or /etc/subgid on {u.host} reaches ID 4294967295"
        for u in kubelets
        if u.last_subordinate_id >= 2**32 - 1
    ]
    return _verdict(invalid, "no kubelet has a subordinate ID range that reaches 4294967295")


def _off_by_default(api: str, facts: Facts) -> Decision | None:
    """Decide a note about an API that is only served if --runtime-config enables it."""
    group, _, version = api.partition("/")
    servers = [u for u in facts.in_use or () if "kube-apiserver" in u.components]
    if not facts.flags_read("kube-apiserver") or not servers:
        return None
    words = ("api/all", "api/alpha", api)
    on = [
        f"kube-apiserver on {u.host} serves the API: "
        f"{Location(u.host, f.path, f.line)} sets "
        f"--runtime-config={f.value}"
        for u in servers
        for f in u.of("kube-apiserver")
        if f.name == "runtime-config"
        and any(
            part.partition("=")[0].startswith(words)
            and parse_bool(part.partition("=")[2]) is not False
            for part in f.value.split(",")
        )
    ]
    return _verdict(
        on,
        f"{group} {version} is disabled by default, and none of the {len(servers)} API servers "
        "enables it",
    )


RULES[138572] = partial(_off_by_default, "scheduling.k8s.io/v1alpha2")
RULES[134784] = partial(_off_by_default, "storagemigration.k8s.io/v1alpha1")


@rule(117119)
def event_record_qps(facts: Facts) -> Decision | None:
    """Decide whether the cluster is affected by the Kubernetes 1.37 release note that an
    eventRecordQPS of 0 now means unlimited.

    Other values keep their meaning.
    """
    kubelets = list(_kubelets(facts))
    if not facts.settings_read("kubelet") or not kubelets:
        return None
    zero = [
        f"kubelet on {u.host} sets --event-qps to 0: {Location(u.host, f.path, f.line)}"
        for u in kubelets
        for f in u.of("kubelet")
        if f.name == "event-qps" and f.value == "0"
    ]
    zero += [
        f"kubelet on {u.host} sets eventRecordQPS to 0: {Location(u.host, d.path, s.line)}"
        for u in kubelets
        for d in u.config("kubelet")
        if (s := d.setting("eventRecordQPS")) and s.value == "0"
    ]
    return _verdict(zero, f"none of the {len(kubelets)} kubelets sets eventRecordQPS to 0")


@rule(139837)
def kubelet_logs(facts: Facts) -> Decision | None:
    """Decide whether the cluster is affected by the Kubernetes 1.37 release note that kubelets log
    their configuration.

    Anyone with access to `nodes/log` can then read the configuration.
    """
    if facts.api.log_readers is None:
        return None
    others = [
        f"{subject} may read nodes/log"
        for subject in facts.api.log_readers
        if subject not in TRUSTED
    ]
    if not others and (
        not facts.settings_read("kube-apiserver", "kubelet") or not _only_rbac(facts)
    ):
        return None
    known = ", ".join(w for w in facts.api.log_readers if w in TRUSTED)
    allowed = f"{known} and " if known else ""
    return _verdict(
        others, f"RBAC allows only {allowed}the control plane's controllers to read nodes/log"
    )


def _only_rbac(facts: Facts) -> bool:
    """Return whether RBAC is the only authorizer that can grant users access to the kubelet API."""
    for use in facts.in_use or ():
        for flag in use.of("kube-apiserver"):
            if flag.name == "authorization-config" or (
                flag.name == "authorization-mode" and set(flag.value.split(",")) - {"RBAC", "Node"}
            ):
                return False
        modes = [f.value for f in use.of("kubelet") if f.name == "authorization-mode"]
        modes += [s.value for d in use.config("kubelet") if (s := d.setting("authorization.mode"))]
        if set(modes) - {"Webhook"}:  # in Webhook mode, the kubelet delegates to the API server
            return False
    return True


def _removed_flag_rule(component: str, flag: str, facts: Facts) -> Decision | None:
    if not facts.flags_read(component):
        return None
    return _verdict(facts.flag(flag, {component}), f"no {component} runs with --{flag}")


RULES[122082] = partial(_removed_flag_rule, "kubelet", "keep-terminated-pod-volumes")
RULES[130161] = partial(_removed_flag_rule, "kubelet", "cloud-config")


@rule(133779)
def pause_image_flag(facts: Facts) -> Decision | None:
    """Decide whether the cluster is affected by the removal of the kubelet flag
    --pod-infra-container-image in Kubernetes 1.35.

    pawl removes the flag from kubeadm's flags file, but not from any other file.
    """
    if not facts.files_read:
        return None
    name = "pod-infra-container-image"
    flags = [(u.host, f) for u in _kubelets(facts) for f in u.of("kubelet") if f.name == name]
    remaining = [
        f"kubelet on {host} runs with --{name}: {Location(host, flag.path, flag.line)}"
        for host, flag in flags
        if flag.path != kubeadm_flags.FILE
    ]
    removed = f"the plan removes --{name} from {kubeadm_flags.FILE}"
    return _verdict(remaining, removed if flags else f"no kubelet runs with --{name}")


@rule(131837)
def static_pod_references(facts: Facts) -> Decision | None:
    """Decide whether the cluster is affected by the Kubernetes 1.34 release note that the kubelet
    rejects static pods that reference API objects."""
    if not facts.files_read:
        return None
    rejected = [
        f"the static pod in {Location(use.host, reference.path, reference.line)} "
        f"uses {reference.field}"
        for use in facts.in_use or ()
        for reference in use.api_references
    ]
    return _verdict(rejected, "no static pod references an API object")


# 1.36: kubeadm no longer mounts the FlexVolume directory for the controller manager. The note
# applies only to clusters that pass this flag.
RULES[136423] = partial(_removed_flag_rule, "kube-controller-manager", "flex-volume-plugin-dir")


def _gate_is_set(gate: str, facts: Facts) -> Decision | None:
    """Decide a note that only matters if a feature gate is set, because the gate is off by default
    or is removed."""
    if not facts.settings_read(*CONTROL_PLANE, "kubelet"):
        return None
    return _verdict(facts.gate(gate), f"no component sets the feature gate {gate}")


RULES[126108] = partial(_gate_is_set, "RecoverVolumeExpansionFailure")
RULES[126620] = partial(_gate_is_set, "InPlacePodVerticalScaling")
RULES[130711] = partial(_gate_is_set, "ReduceDefaultCrashLoopBackOffDecay")
RULES[141741] = partial(_gate_is_set, "PodSchedulingReadiness")
RULES[141789] = partial(_gate_is_set, "SeparateTaintEvictionController")


@rule(144030)
def windows_memory_metrics(facts: Facts) -> Decision | None:
    """Decide whether the cluster is affected by the Kubernetes 1.38 release note that Windows nodes
    report more memory, which can scale workloads up."""
    nodes = facts.state.nodes if facts.state and facts.nodes_read else ()
    if not nodes or not all(node.os_image for node in nodes):
        return None
    windows = [f"{n.name} runs {n.os_image}" for n in nodes if "windows" in n.os_image.lower()]
    return _verdict(windows, "no node runs Windows")


@rule(134298, 134744)
def cgroup_v1(facts: Facts) -> Decision | None:
    """Decide whether the cluster is affected by the Kubernetes 1.35 release note that the kubelet
    rejects cgroup v1 unless failCgroupV1 is false.

    The preflight check PAWL-U009 inspects the failCgroupV1 setting.
    """
    state = facts.state
    read = {h.name: h.cgroup_version for h in state.hosts} if state else {}
    kubelets = [u.host for u in _kubelets(facts)]
    if not facts.files_read or not kubelets or any(read.get(h) is None for h in kubelets):
        return None
    old = [f"{host} has cgroup v1" for host in kubelets if read[host] == 1]
    return _verdict(old, "every host with a kubelet has cgroup v2")


@rule(125163, 124316, 134947)
def dynamic_resources(facts: Facts) -> Decision | None:
    """Decide whether the cluster is affected by the Kubernetes 1.31 and 1.36 release notes about
    Dynamic Resource Allocation drivers."""
    if facts.api.dynamic_resources is None:
        return None
    evidence = ["the cluster has DeviceClasses or ResourceSlices"] * facts.api.dynamic_resources
    return _verdict(evidence, "the cluster has no DeviceClasses or ResourceSlices")


@rule(130401)
def nftables_kernel_check(facts: Facts) -> Decision | None:
    """Decide whether the cluster is affected by the Kubernetes 1.33 release note about the
    kube-proxy kernel version check in nftables mode.

    An empty KUBE_PROXY_NFTABLES_SKIP_KERNEL_VERSION_CHECK no longer skips the check.
    """
    if not facts.files_read or (
        facts.api.proxies is None and facts.unread_components(["kube-proxy"])
    ):
        return None
    name = "KUBE_PROXY_NFTABLES_SKIP_KERNEL_VERSION_CHECK"
    empty = [
        f"{Location(u.host, v.path, v.line)} sets {name} to an empty value"
        for u in facts.all_configurations
        for v in u.variables
        if v.name == name and not v.value
    ]
    return _verdict(empty, f"no component sets {name} to an empty value")


def _api_server_flags(facts: Facts) -> dict[str, dict[str, str]]:
    """Return the flag values of each API server, by host and flag name.

    The flags come from the hosts' configuration files if those were read, and otherwise from the
    subset stored in the cluster state.
    """
    if facts.in_use is not None:
        host_flags = [(u.host, f.flag) for u in facts.in_use for f in u.of("kube-apiserver")]
    else:
        hosts = facts.state.hosts if facts.state else ()
        host_flags = [(h.name, flag) for h in hosts for flag in h.component("kube-apiserver").flags]
    out: dict[str, dict[str, str]] = {}
    for host, flag in host_flags:
        name, _, value = flag.lstrip("-").partition("=")
        out.setdefault(host, {})[name] = value.strip("\"'")
    return out


@rule(131411)
def one_ca_for_clients_and_proxy(facts: Facts) -> Decision | None:
    """Decide whether the cluster is affected by the Kubernetes 1.35 release note about using the
    same CA for clients and for the front proxy.

    The API server exits if both CA files contain the same certificate and
    --requestheader-allowed-names is not set (pkg/kubeapiserver/options/authentication.go).
    Different paths do not rule this out, because both files can contain the same certificate.
    """
    servers = _api_server_flags(facts)
    unrestricted = {
        host: flags
        for host, flags in servers.items()
        if flags.get("requestheader-client-ca-file")
        and not flags.get("requestheader-allowed-names")
    }
    shared_ca = [
        f"kube-apiserver on {host} uses {flags['client-ca-file']} for both clients and the front "
        "proxy without --requestheader-allowed-names, so it will not start"
        for host, flags in unrestricted.items()
        if flags["requestheader-client-ca-file"] == flags.get("client-ca-file")
    ]
    if not shared_ca and (unrestricted or not facts.flags_read("kube-apiserver")):
        return None
    return _verdict(
        shared_ca, "every API server with a front proxy CA sets --requestheader-allowed-names"
    )


@rule(136478)
def audit_logs_are_deleted(facts: Facts) -> Decision | None:
    """Decide whether the cluster is affected by the Kubernetes 1.36 release note that audit logs
    are kept for 366 days or 100 files by default."""
    if not facts.flags_read("kube-apiserver"):
        return None
    evidence = [
        f"kube-apiserver on {host} writes {flags['audit-log-path']} without "
        + " and ".join(f"--{name}" for name in _LIMITS if name not in flags)
        for host, flags in _api_server_flags(facts).items()
        if flags.get("audit-log-path", "-") not in ("", "-")
        and any(n not in flags for n in _LIMITS)
    ]
    return _verdict(evidence, "no API server relies on the default audit log retention limits")


_LIMITS = ("audit-log-maxage", "audit-log-maxbackup")


@rule(132617)
def token_cache_type(facts: Facts) -> Decision | None:
    """Decide whether the cluster is affected by the Kubernetes 1.34 release note that adds a field
    to the credential provider configuration."""
    name = "image-credential-provider-config"
    if not facts.files_read or facts.flag(name, {"kubelet"}):
        return None
    return _verdict([], f"no kubelet runs with --{name}")


def _removed_apis(minor: str, facts: Facts) -> Decision | None:
    """Decide the note that lists the APIs that a minor version stops serving."""
    if facts.scan is None:
        return None
    uses = [
        f"{found.subject}: {found.message}"
        for found in facts.scan
        if found.code in (Code.API_REMOVED, Code.KIND_DROPPED) and found.minor == minor
    ]
    return _verdict(uses, f"the scan found no use of an API that {minor} removes")


RULES[108797] = partial(_removed_apis, "1.25")
RULES[111973] = partial(_removed_apis, "1.26")


def _legacy_feature(name: str, facts: Facts, cloud_provider: str = "") -> Decision | None:
    """Decide a note about one of `ApiFacts.legacy_features`, and about the in-tree cloud provider
    that was removed with it, if any."""
    features = facts.api.legacy_features
    uses = [f"{user} uses {name}" for user in (features or {}).get(name, ())]
    uses += [
        f"{flag.component} on {use.host} runs with --cloud-provider={cloud_provider}"
        for use in facts.in_use or ()
        for flag in use.flags
        if cloud_provider and (flag.name, flag.value) == ("cloud-provider", cloud_provider)
    ]
    if not uses and (features is None or (cloud_provider and not facts.files_read)):
        return None
    flags = f", and no component runs with --cloud-provider={cloud_provider}"
    return _verdict(uses, f"no object depends on {name}{flags if cloud_provider else ''}")


RULES[111618] = partial(_legacy_feature, "flocker")
RULES[111619] = partial(_legacy_feature, "quobyte")
RULES[111620] = partial(_legacy_feature, "storageos")
RULES[112015] = partial(_legacy_feature, "glusterfs")
RULES[67782] = partial(_legacy_feature, "cinder", cloud_provider="openstack")
RULES[115838] = partial(_legacy_feature, "aws-ebs", cloud_provider="aws")
RULES[116255] = partial(_legacy_feature, "IPv6DualStack")
RULES[118143] = partial(_legacy_feature, "cephfs")
RULES[118303] = RULES[118552] = partial(_legacy_feature, "rbd")
RULES[143221] = partial(_legacy_feature, "fileKeyRef")  # 1.38 parses these files more strictly.

# 1.25: KMS encryption changes its cipher.
RULES[111119] = partial(_removed_flag_rule, "kube-apiserver", "encryption-provider-config")
