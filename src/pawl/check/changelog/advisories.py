"""Identify the Kubernetes release notes that are marked as urgent but cannot harm a cluster during
its upgrade.

Kubernetes marks notes as "action required" for many readers other than cluster operators. Such a
note is a warning in the plan and needs no acknowledgement.
"""

import re

from pawl.core.model.release_notes import ReleaseNote

DEVELOPERS = "developers who build against the Kubernetes Go packages"
MONITORING = "dashboards and alerting rules that use these metrics"
HARDENING = "security policy, and recommends an optional restriction"

_REVIEWED = {
    **dict.fromkeys((109111, 126465, 129023, 129370, 130720, 135393), DEVELOPERS),
    **dict.fromkeys((136254, 142118, 143439, 143796), DEVELOPERS),
    **dict.fromkeys((131845, 136399, 136483, 143180, 143357), MONITORING),
    **dict.fromkeys((128971, 139837), HARDENING),
    109938: "registry mirrors and admission policies, which must allow registry.k8s.io",
    111119: "clusters with KMS encryption, and requires no action",
    115331: "custom controllers that assume that a pod with restartPolicy Always never succeeds",
    120788: "scripts that run `kubeadm upgrade plan --config`, which pawl does not use",
    121305: "users of kubeadm's admin.conf, which keeps its administrator permissions",
}
"""Maps the pull request number of a release note, from Kubernetes 1.25 onward, to the audience that
it concerns. The rows are model-labelled."""

_FOR_DEVELOPERS = re.compile(
    r"\W*(?:client-go|k8s\.io/[\w./-]+)`?:"
    r"|.*\baction[ -]required\W+for (?:[\w-]+ ){0,4}(?:plugin|driver) (?:developers|authors)\b",
    re.I | re.S,
)
"""Matches release notes that explicitly address developers. A note that was not reviewed is treated
as advisory only if it matches."""
_FOR_OPERATORS = re.compile(r"\b(?:admins?|administrators?|operators?|before upgrading)\b", re.I)


def audience(item: ReleaseNote) -> str | None:
    """Return the audience that a purely informational release note concerns, such as developers, or
    None if the note may require operator action."""
    reviewed = next((_REVIEWED[pr] for pr in item.prs if pr in _REVIEWED), None)
    only_developers = _FOR_DEVELOPERS.match(item.text) and not _FOR_OPERATORS.search(item.text)
    return reviewed or (DEVELOPERS if only_developers else None)
