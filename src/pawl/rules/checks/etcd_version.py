"""Compare the etcd version that a plan ends with against the target Kubernetes version."""

from __future__ import annotations

from collections.abc import Iterator

from pawl.compat.knowledge.rows import newest
from pawl.model.findings import Finding, finding
from pawl.model.version import Minor, Version, minor_of
from pawl.rules import etcd
from pawl.rules.checks.facts import Facts, check

MINIMUM = "kubeadm minimum external"
DEFAULT = "kubeadm default"
"""Names of rows in the `demands` knowledge table."""


@check(E025="etcd stays on an outdated release")
def outdated_etcd(facts: Facts) -> Iterator[Finding]:
    """Warn once if etcd stays older than the target's kubeadm expects, or has a known bug.

    This is not a blocker: kube-apiserver starts with an older etcd, and kubeadm enforces its
    minimum version only in `init` and `join` (`ExternalEtcdVersionCheck`).
    """
    running = [Version.parse(m.version) for m in facts.state.members if m.version]
    if not facts.touches_control_plane or not running:
        return
    final = Version.parse(facts.target.etcd) if facts.touches_etcd else min(running)
    minor = Minor.parse(facts.target.kubernetes)
    stacked = any(facts.state.installed(m.host, "etcd").pod for m in facts.state.members)
    problems, needed = [], final
    if (minimum := _required(facts, MINIMUM, minor)) and final < minimum:
        problems.append(f"kubeadm {minor} supports only etcd {minimum} or later.")
        needed = minimum
    if stacked and (default := _required(facts, DEFAULT, minor)) and final < default:
        problems.append(
            f"kubeadm {minor} installs etcd {default}, also on control planes that join later."
        )
        needed = max(needed, default)
    if not facts.touches_etcd:  # otherwise E010 and E011 report the bugs
        problems += [f"Known bug: {row.fault} ({row.source})." for row in etcd.bad(final)]
    if problems:
        latest = newest(r for r in facts.knowledge.releases if r.project == "etcd")
        release = max(needed, latest.get(needed.minor_line, needed))
        yield finding(
            "E025",
            "etcd",
            f"runs {final} after this plan. {' '.join(problems)}",
            f"To upgrade etcd too, pass --etcd {release}.",
            warn=True,
        )


@check(E032="etcd is too old for pawl to compare its members' data")
def hash_comparison(facts: Facts) -> Iterator[Finding]:
    """Warn that the run skips its data consistency check while a member is too old for it."""
    old = sorted(m.name for m in facts.state.members if etcd.lacks_hash_kv(m.version))
    if old and len(facts.state.members) > 1:
        yield finding(
            "E032",
            "etcd",
            f"has members older than {etcd.HASH_KV_SINCE} ({', '.join(old)}), so pawl cannot "
            "verify that all members hold the same data.",
            "Before the run, check that `etcdctl endpoint hashkv --cluster` prints equal hashes.",
            warn=True,
        )


def _required(facts: Facts, demand: str, minor: Minor) -> Version | None:
    """Return the etcd version in the given row for a Kubernetes minor version, if there is one."""
    for row in facts.knowledge.demands:
        if (row.on, row.demand, minor_of(row.minor)) == ("etcd", demand, minor):
            return Version.parse(row.value)
    return None
