"""Select the kubectl versions that the operator needs during an upgrade.

kubectl is supported within one minor version of every API server
(https://kubernetes.io/releases/version-skew-policy/#kubectl). The result is not part of the plan,
because a plan and its digest must not depend on the workstation.
"""

from itertools import pairwise

from pawl.core.model.plan import Plan
from pawl.core.model.version import Minor, minor_of


def kubectl_advice(plan: Plan, installed: Minor | None) -> str | None:
    """Return which kubectl versions to install and when, or None if `installed` supports all hops.

    `installed` is None if the workstation's version is unknown.
    """
    start = minor_of(plan.source.releases.get("kubernetes", ""))
    target = minor_of(plan.target.kubernetes)
    if start is None or target is None:
        return None
    path = [start + n for n in range(target - start + 1)]
    current, changes = installed, []
    for old, new in list(pairwise(path)) or [(start, start)]:
        if current is None or not new + -1 <= current <= old + 1:
            when = "before you start" if old == start else f"once the control plane runs {old}"
            changes.append(f"kubectl {new} {when}")
            current = new
    if not changes:
        return None
    cause = f"kubectl {installed} on this workstation does not support the whole upgrade. "
    return f"{cause if installed else ''}Install {', and '.join(changes)}."
