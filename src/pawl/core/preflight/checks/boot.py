"""Checks that a host would return to service after a reboot.

They run when the plan is made, and through `boot_blockers` after the hooks of each node.
"""

from collections.abc import Collection, Iterator

from pawl.core.drain.planning.forecast import nodes_to_drain, nodes_to_upgrade
from pawl.core.model.facts.cluster import ClusterState, Host
from pawl.core.model.facts.startup import BootProblemKind
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.settings.hooks import RebootPolicy
from pawl.core.model.settings.layout import CONTAINERD, CONTROL_PLANE, WORKER
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.rules.container_runtime import planned_version

_REMEDIES: dict[BootProblemKind, str] = {
    "swap": "Remove that swap configuration or mask its systemd unit, or set failSwapOn: false in "
    "the kubelet configuration.",
    "disabled": "Enable it with `systemctl enable`.",
    "unit-file": "Unmask or restore the unit file, and run `systemctl daemon-reload`.",
    "firewall": "Run `systemctl disable firewalld`, or open the cluster's ports and start it.",
    "config": "Correct the file.",
    "initramfs": "Check the free space in /boot, and reinstall the kernel package.",
    "cgroup": "Unless you intend this change, correct systemd.unified_cgroup_hierarchy and run "
    "`update-grub`, or use `grubby`.",
    "selinux": "Set SELINUX=permissive, or run `setenforce 1` and check that the node works.",
    "module": "Add the module to a file in that directory.",
    "sysctl": "Persist the required value there.",
    "hostname": "Set the node's name with `hostnamectl set-hostname`.",
    "device": "Correct or remove the entry, or add the option nofail.",
    "mount": "Keep the data on a disk that is listed in /etc/fstab.",
}


@check()
def stored_state(facts: Facts) -> Iterator[Finding]:
    """Report the boot problems of the hosts that the plan reboots. They are warnings for a host
    that reboots only if a hook makes that necessary."""
    state, target = facts.state, facts.target
    hosts = [h for h in state.hosts if not h.group and (h.boot_problems or h.awaits_reboot is None)]
    if not hosts:
        return
    drained, upgraded = (
        set(nodes_to_drain(state, target, facts.config.hooks)),
        set(nodes_to_upgrade(state, target)),
    )
    for host in hosts:
        policy = _reboot_policy(facts, host, drained) if facts.kind == "upgrade" else "never"
        reboots = policy == "always" or (policy == "if-required" and bool(host.awaits_reboot))
        restarted = _restarted_components(facts, host, upgraded)
        yield from _findings(host, state, restarted, reboots, may_reboot=policy != "never")
        if policy == "if-required" and host.awaits_reboot is None:
            has_other_work = target.hooks or target.containerd or target.kubernetes
            yield unknown_reboot_status(host, warn=bool(has_other_work))


def unknown_reboot_status(host: Host, *, warn: bool = False) -> Finding:
    """Return the finding for a host that does not report whether it needs a reboot."""
    return finding(
        Code.REBOOT_UNKNOWN,
        Subject("host", host.name),
        "may need a reboot, but pawl cannot determine that: /run/reboot-required does not exist, "
        "and `needs-restarting -r` is missing, failed or timed out.",
        warn=warn,
    )


def boot_blockers(
    host: Host, state: ClusterState, restarted: Collection[str], *, reboots: bool
) -> list[Finding]:
    """Return the findings that forbid restarting the components in `restarted` now, or the whole
    host if `reboots` is set."""
    return [f for f in _findings(host, state, restarted, reboots) if f.is_blocking]


def _reboot_policy(facts: Facts, host: Host, drained: Collection[str]) -> RebootPolicy:
    target, node = facts.target, facts.state.node_on(host.name)
    pool = host.maintenance_pool
    has_hook = any(h.name in target.hooks and pool in h.pools for h in facts.config.hooks)
    is_selected = target.selects_host(host, facts.state) and host.roles != ("load-balancer",)
    if (node and node.name in drained) or (is_selected and (target.reboot or has_hook)):
        return target.reboot or facts.config.policy.reboot
    return "never"


def _restarted_components(facts: Facts, host: Host, upgraded: Collection[str]) -> list[str]:
    node = facts.state.node_on(host.name)
    restarted = ["etcd"] if facts.touches_etcd else []
    restarted += CONTROL_PLANE if facts.touches_control_plane else ()
    restarted += WORKER if node and node.name in upgraded else ()
    if node and planned_version(node, facts.state, facts.target):
        restarted += (CONTAINERD, "kubelet")
    return restarted


def _findings(
    host: Host,
    state: ClusterState,
    restarted: Collection[str],
    reboots: bool,
    *,
    may_reboot: bool = False,
) -> Iterator[Finding]:
    node = state.node_on(host.name)
    runtime = node.runtime.partition(":")[0] if node else ""
    for problem in host.boot_problems:
        restarts = problem.component in restarted
        if problem.runtime in ("", runtime) and (reboots or restarts or may_reboot):
            yield finding(
                Code.BOOT_PROBLEM,
                Subject(name=problem.source, host=host.name),
                f"{problem.detail}, so the host {'may' if problem.warning else 'would'} not "
                f"return to service after a {'restart' if restarts else 'reboot'}.",
                _REMEDIES[problem.kind],
                warn=problem.warning or not (reboots or restarts),
            )


@check(Exempt.CAN_WAIT)
def watchdog(facts: Facts) -> Iterator[Finding]:
    for host in (h for h in facts.state.hosts if not h.can_run_watchdog):
        yield finding(
            Code.NO_WATCHDOG,
            Subject("host", host.name),
            "cannot run pawl's watchdog, because /etc/systemd/system is not writable. If pawl "
            "dies, a stopped component stays down until the next `pawl run`.",
        )
