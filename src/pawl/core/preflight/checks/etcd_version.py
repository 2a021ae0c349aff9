"""Check that the etcd version after the upgrade is suitable for the target Kubernetes version."""

from collections.abc import Iterator

from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.version import Minor, Version
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.release_data.known_problems import known_problems
from pawl.core.release_data.rows import latest_patches_by_minor
from pawl.core.rules.default_etcd import (
    DEFAULT,
    MINIMUM,
    is_managed,
    pinned_tag,
    required,
    version_in,
)


@check(Exempt.NEW_VERSION)
def kubeadm_etcd(facts: Facts) -> Iterator[Finding]:
    """Explain why pawl chose the target etcd version, if the operator did not specify one."""
    if not facts.touches_etcd:
        return
    target = Version.parse(facts.target.etcd)
    pinned = version_in(pinned_tag(facts.state))
    if facts.target.etcd_choice == "kubeadm":
        minor = Minor.parse(facts.target.kubernetes)
        default = pinned or required(facts.release_data, DEFAULT, minor) or target
        origin = (
            "etcd.local.imageTag in kubeadm-config is" if pinned else f"kubeadm {minor} installs"
        )
        bugs = ", a release with known bugs" if known_problems("etcd", default) else ""
        yield finding(
            Code.ETCD_DEFAULT_UPGRADE,
            "etcd",
            f"is upgraded to {target}, because {origin} {default}{bugs}.",
        )


@check(Exempt.CAN_WAIT)
def outdated_etcd(facts: Facts) -> Iterator[Finding]:
    """Report a single warning if the etcd version after the upgrade is older than the target
    version of kubeadm expects, or has a known bug.

    This is not a blocker: kube-apiserver starts with an older etcd, and kubeadm enforces its
    minimum version only in `init` and `join` (`ExternalEtcdVersionCheck`).
    """
    running = [Version.parse(m.version) for m in facts.state.members if m.version]
    if not facts.touches_control_plane or not running:
        return
    final = Version.parse(facts.target.etcd) if facts.touches_etcd else min(running)
    minor = Minor.parse(facts.target.kubernetes)
    unpinned = is_managed(facts.state) and not pinned_tag(facts.state)
    problems, needed = [], final
    if (minimum := required(facts.release_data, MINIMUM, minor)) and final < minimum:
        problems.append(f"kubeadm {minor} supports only etcd {minimum} or later.")
        needed = minimum
    if unpinned and (default := required(facts.release_data, DEFAULT, minor)) and final < default:
        problems.append(
            f"kubeadm {minor} installs etcd {default}, including on control plane nodes that join "
            "later."
        )
        needed = max(needed, default)
    if not facts.touches_etcd:  # otherwise PAWL-E011 reports the bugs
        problems += [
            f"Known bug: {row.fault} ({row.source})." for row in known_problems("etcd", final)
        ]
    if problems:
        latest = latest_patches_by_minor(
            r for r in facts.release_data.releases if r.project == "etcd"
        )
        release = max(needed, latest.get(needed.minor_line, needed))
        yield finding(
            Code.ETCD_OUTDATED,
            "etcd",
            f"runs {final} after this plan. {' '.join(problems)}",
            f"To upgrade etcd too, pass `--etcd {release}`.",
        )
