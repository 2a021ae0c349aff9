"""Urgent and breaking notes that facts alone decide: read by a person once, written as a rule.

The general judge never rules such a note out by what it does not find, because a note's words
may say more than its flags do. Here each note was read, and the function next to its pull request
says which facts make it apply. Facts that were not read decide nothing: the note then goes the
general way, and needs a person.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from pawl.compat.changelog.facts import Facts
from pawl.compat.inuse.facts import HostUse, place
from pawl.model.facts import kubeadm_flags
from pawl.model.release_notes import Item, Verdict

Decision = tuple[Verdict, tuple[str, ...]]
Rule = Callable[[Facts], Decision | None]
RULES: dict[int, Rule] = {}
"""Pull request -> its rule."""

_ENFORCED = {
    **dict.fromkeys((122082, 130161, 133779), "PAWL-U003"),
    **dict.fromkeys((134298, 134744), "PAWL-U009"),
}
"""Pull request -> the preflight check that detects the same problem and names its location."""

TRUSTED = (
    "Group system:masters",
    "Group kubeadm:cluster-admins",
    "User kube-apiserver-kubelet-client",
    "User kube-apiserver",
    "User system:kube-apiserver",
)
"""Who may read everything of a kubelet anyway: administrators, and the API servers themselves."""


def decide(item: Item, facts: Facts) -> Decision | None:
    for pr in item.prs:
        if rule := RULES.get(pr):
            return rule(facts)
    return None


def enforcing_check(item: Item, facts: Facts) -> str | None:
    """Return the code of the preflight check that reports what this note is about, if any.

    These checks need the configuration of every host, so none is named if some of it is unread.
    """
    codes = (_ENFORCED[pr] for pr in item.prs if pr in _ENFORCED)
    return next(codes, None) if facts.files_read else None


def rule(*prs: int) -> Callable[[Rule], Rule]:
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
    """1.37, SELinuxMount: "clusters without SELinux enabled can ignore this"."""
    kubelets = list(_kubelets(facts))
    if not facts.files_read or not kubelets or any(not u.selinux for u in kubelets):
        return None
    on = [f"SELinux is {u.selinux} on {u.host}" for u in kubelets if u.selinux != "disabled"]
    return _verdict(on, f"SELinux is disabled on all {len(kubelets)} hosts with a kubelet")


@rule(143214, 143215)
def subordinate_ids(facts: Facts) -> Decision | None:
    """1.35.11 and 1.36.7: the kubelet does not start if its ID range reaches 2^32-1.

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


def _off_by_default(api: str) -> Rule:
    """Return a rule for an API that is only in use if a server is told to serve it."""
    group, _, version = api.partition("/")

    def judge(facts: Facts) -> Decision | None:
        servers = [u for u in facts.in_use or () if "kube-apiserver" in u.components]
        if not facts.files_read or not servers:
            return None
        words = ("api/all", "api/alpha", api)
        on = [
            f"kube-apiserver on {u.host} serves it: {place(u.host, f.path, f.line)} says "
            f"--runtime-config={f.value}"
            for u in servers
            for f in u.of("kube-apiserver")
            if f.name == "runtime-config"
            and any(
                part.partition("=")[0].startswith(words)
                and part.partition("=")[2].lower() not in ("false", "0")
                for part in f.value.split(",")
            )
        ]
        return _verdict(
            on,
            f"{group} {version} is off by default, and none of the {len(servers)} API servers is "
            "told to serve it",
        )

    return judge


RULES[138572] = _off_by_default("scheduling.k8s.io/v1alpha2")
RULES[134784] = _off_by_default("storagemigration.k8s.io/v1alpha1")


@rule(117119)
def event_record_qps(facts: Facts) -> Decision | None:
    """1.37: eventRecordQPS 0 means unlimited from now on; other values keep their meaning."""
    kubelets = list(_kubelets(facts))
    if not facts.files_read or not kubelets:
        return None
    zero = [
        f"kubelet on {u.host} says 0: {place(u.host, f.path, f.line)}"
        for u in kubelets
        for f in u.of("kubelet")
        if f.name == "event-qps" and f.value == "0"
    ]
    zero += [
        f"kubelet on {u.host} says 0: {place(u.host, d.path, s.line)}"
        for u in kubelets
        for d in u.config("kubelet")
        if (s := d.setting("eventRecordQPS")) and s.value == "0"
    ]
    return _verdict(zero, f"eventRecordQPS is 0 on none of the {len(kubelets)} kubelets")


@rule(139837)
def kubelet_logs(facts: Facts) -> Decision | None:
    """1.37: kubelets log their configuration; whoever may read `nodes/log` sees it."""
    if facts.api.log_readers is None:
        return None
    others = [f"{who} may read nodes/log" for who in facts.api.log_readers if who not in TRUSTED]
    if not others and (not facts.files_read or not _only_rbac(facts)):
        return None
    known = ", ".join(w for w in facts.api.log_readers if w in TRUSTED) or "nobody"
    return _verdict(
        others, f"by RBAC only {known} and the control plane's controllers may read nodes/log"
    )


def _only_rbac(facts: Facts) -> bool:
    """Whether nothing in use lets another authorizer than RBAC say who may read from a kubelet."""
    for use in facts.in_use or ():
        for flag in use.of("kube-apiserver"):
            if flag.name == "authorization-config" or (
                flag.name == "authorization-mode" and set(flag.value.split(",")) - {"RBAC", "Node"}
            ):
                return False
        modes = [f.value for f in use.of("kubelet") if f.name == "authorization-mode"]
        modes += [s.value for d in use.config("kubelet") if (s := d.setting("authorization.mode"))]
        if set(modes) - {"Webhook"}:  # a kubelet's Webhook asks the API server
            return False
    return True


def _flag_gone(component: str, flag: str) -> Rule:
    def judge(facts: Facts) -> Decision | None:
        if not facts.files_read:
            return None
        return _verdict(facts.flag(flag, {component}), f"no {component} runs with --{flag}")

    return judge


RULES[122082] = _flag_gone("kubelet", "keep-terminated-pod-volumes")
RULES[130161] = _flag_gone("kubelet", "cloud-config")


@rule(133779)
def pause_image_flag(facts: Facts) -> Decision | None:
    """1.35 removes a kubelet flag. pawl deletes it from kubeadm's file, but from no other."""
    if not facts.files_read:
        return None
    name = "pod-infra-container-image"
    flags = [(u.host, f) for u in _kubelets(facts) for f in u.of("kubelet") if f.name == name]
    remaining = [
        f"kubelet on {host} runs with --{name}: {place(host, flag.path, flag.line)}"
        for host, flag in flags
        if flag.path != kubeadm_flags.FILE
    ]
    removed = f"the plan removes --{name} from {kubeadm_flags.FILE}"
    return _verdict(remaining, removed if flags else f"no kubelet runs with --{name}")


@rule(131837)
def static_pod_references(facts: Facts) -> Decision | None:
    """1.34: the kubelet rejects a static pod that references API objects."""
    if not facts.files_read:
        return None
    rejected = [
        f"the static pod in {place(use.host, reference.path, reference.line)} "
        f"uses {reference.field}"
        for use in facts.in_use or ()
        for reference in use.api_references
    ]
    return _verdict(rejected, "no static pod references an API object")


# 1.36: kubeadm no longer mounts the FlexVolume directory for the controller manager. The note
# applies only to clusters that pass this flag.
RULES[136423] = _flag_gone("kube-controller-manager", "flex-volume-plugin-dir")


def _opt_in(gate: str) -> Rule:
    """Return a rule for a note about a feature that somebody must have switched on."""

    def judge(facts: Facts) -> Decision | None:
        if not facts.files_read:
            return None
        return _verdict(facts.gate(gate), f"nobody sets the gate {gate}, which is off by default")

    return judge


RULES[126108] = _opt_in("RecoverVolumeExpansionFailure")
RULES[130711] = _opt_in("ReduceDefaultCrashLoopBackOffDecay")


@rule(134298, 134744)
def cgroup_v1(facts: Facts) -> Decision | None:
    """1.35: kubelets refuse cgroup v1 unless failCgroupV1 is false (PAWL-U009 judges that)."""
    state = facts.state
    read = {h.name: h.cgroup_version for h in state.hosts} if state else {}
    kubelets = [u.host for u in _kubelets(facts)]
    if not facts.files_read or not kubelets or any(read.get(h) is None for h in kubelets):
        return None
    old = [f"{host} has cgroup v1" for host in kubelets if read[host] == 1]
    return _verdict(old, f"all {len(kubelets)} hosts with a kubelet have cgroup v2")


@rule(125163, 124316, 134947)
def dynamic_resources(facts: Facts) -> Decision | None:
    """1.31 and 1.36: for drivers of Dynamic Resource Allocation."""
    if facts.api.dynamic_resources is None:
        return None
    there = ["device classes or resource slices are there"] * facts.api.dynamic_resources
    return _verdict(there, "no device class and no resource slice is there")


@rule(130401)
def nftables_kernel_check(facts: Facts) -> Decision | None:
    """1.33: an empty KUBE_PROXY_NFTABLES_SKIP_KERNEL_VERSION_CHECK no longer skips the check."""
    if not facts.files_read or (facts.api.proxies is None and facts.unseen(["kube-proxy"])):
        return None
    name = "KUBE_PROXY_NFTABLES_SKIP_KERNEL_VERSION_CHECK"
    empty = [
        f"{place(u.host, v.path, v.line)} sets {name} to nothing"
        for u in facts.everywhere
        for v in u.variables
        if v.name == name and not v.value
    ]
    return _verdict(empty, f"nobody sets {name} to nothing")


def _api_servers(facts: Facts) -> dict[str, dict[str, str]]:
    """Host -> flag -> value of its API server: all flags where files were read, else those that the
    state holds."""
    if facts.in_use is not None:
        told = [(u.host, f.flag) for u in facts.in_use for f in u.of("kube-apiserver")]
    else:
        hosts = facts.state.hosts if facts.state else ()
        told = [(h.name, flag) for h in hosts for flag in h.of("kube-apiserver").flags]
    out: dict[str, dict[str, str]] = {}
    for host, flag in told:
        name, _, value = flag.lstrip("-").partition("=")
        out.setdefault(host, {})[name] = value.strip("\"'")
    return out


@rule(131411)
def one_ca_for_clients_and_proxy(facts: Facts) -> Decision | None:
    """1.35: an API server exits when both CA files hold one certificate and the front proxy's names
    are not given (pkg/kubeapiserver/options/authentication.go). Two files may hold the same one."""
    servers = _api_servers(facts)
    asked = {
        host: flags
        for host, flags in servers.items()
        if flags.get("requestheader-client-ca-file")
        and not flags.get("requestheader-allowed-names")
    }
    one = [
        f"kube-apiserver on {host} takes {flags['client-ca-file']} for clients and for the front "
        "proxy, without --requestheader-allowed-names: it will not start"
        for host, flags in asked.items()
        if flags["requestheader-client-ca-file"] == flags.get("client-ca-file")
    ]
    if not one and (asked or not facts.files_read):
        return None
    return _verdict(one, "each API server that has a front proxy's CA names who may use it")


@rule(136478)
def audit_logs_are_deleted(facts: Facts) -> Decision | None:
    """1.36: rotated audit logs go after 366 days or 100 files, where the flags do not say else."""
    if not facts.files_read:
        return None
    kept = [
        f"kube-apiserver on {host} writes {flags['audit-log-path']} without "
        + " and ".join(f"--{name}" for name in _LIMITS if name not in flags)
        for host, flags in _api_servers(facts).items()
        if flags.get("audit-log-path", "-") not in ("", "-")
        and any(n not in flags for n in _LIMITS)
    ]
    return _verdict(kept, "no API server leaves the limits of its audit log files to the default")


_LIMITS = ("audit-log-maxage", "audit-log-maxbackup")


@rule(132617)
def token_cache_type(facts: Facts) -> Decision | None:
    """1.34: a field more in the configuration of credential providers."""
    name = "image-credential-provider-config"
    if not facts.files_read or facts.flag(name, {"kubelet"}):
        return None
    return _verdict([], f"no kubelet runs with --{name}")
