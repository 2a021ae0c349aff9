"""Check the version skew of the cloud controller manager in every hop of a plan.

It must not be newer than any API server, and may be one minor version older
(https://kubernetes.io/releases/version-skew-policy/).
"""

from collections.abc import Iterator, Sequence
from itertools import pairwise

from pawl.check.inventory.report import Inventory
from pawl.core.model.facts import flags
from pawl.core.model.facts.add_ons import CLOUD_CONTROLLER_UNIT, release_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.version import Minor
from pawl.core.release_data.add_on_matrix import Addon, cloud_controller_minor
from pawl.core.rules.add_ons import Schedule
from pawl.core.rules.skew import CONTROLLER_OLDER


def skew_findings(
    inventory: Inventory,
    addons: Sequence[Addon],
    state: ClusterState,
    upgrades: Sequence[Schedule],
) -> Iterator[Finding]:
    """Report each cloud controller manager that the plan would take out of the supported skew.

    Args:
        addons: The compatibility data, which identifies the cloud controller managers.
        upgrades: The add-ons that the plan upgrades.
    """
    names = {addon.name for addon in addons if addon.rule == "cloud-controller"}
    versions = {c.workload: c.version for c in inventory.clients if c.addon in names}
    if unit := state.add_on(CLOUD_CONTROLLER_UNIT):
        versions[unit.workload] = release_of(unit)
    path = [Minor.parse(minor) for minor in inventory.path]
    if not versions and len(path) > 1 and _uses_external_provider(state):
        yield finding(
            Code.ADD_ON_UNKNOWN,
            "cloud controller manager",
            "the cluster uses --cloud-provider=external, but pawl does not recognize its "
            "cloud controller manager and cannot check the version skew.",
            f"Check that it supports Kubernetes {', '.join(inventory.path[1:])}.",
        )
    has_template = any(group.role == "control-plane" for group in state.groups)
    for workload, version in versions.items():
        upgrade = next((u for u in upgrades if workload in u.workloads), None)
        running = release_of(state.add_on(workload)) or version
        if violation := _first_violation(running, upgrade, path):
            namespace, kind, name = workload.split("/")
            is_replaced = has_template and kind in ("Pod", "Unit")
            yield finding(
                Code.CLOUD_CONTROLLER_SKEW,
                Subject(kind, name, namespace),
                violation,
                "Make sure that the control plane's template upgrades it in each hop."
                if is_replaced
                else f"List `{workload}` under `add_ons` in pawl.yaml, with `when: after` and a "
                "matching release for each minor version in `versions` (docs/how-to/add-ons.md).",
                warn=is_replaced,
            )


def _uses_external_provider(state: ClusterState) -> bool:
    installed = (component for host in state.hosts for component in host.installed)
    return any(flags.value_of(c.flags, "--cloud-provider") == "external" for c in installed)


def _first_violation(running: str, upgrade: Schedule | None, path: list[Minor]) -> str | None:
    """Describe the first skew violation that the plan causes, or return None."""
    for start, minor in pairwise(path):
        before = upgrade.pending(running, "before", minor) if upgrade else []
        after = upgrade.pending(running, "after", minor) if upgrade else []
        for releases, served in ((before, start), (after, minor)):
            if releases and (cloud_controller_minor(releases[-1]) or served) > served:
                return (
                    f"the plan would install version {releases[-1]} while the API servers run "
                    f"{served}, but a cloud controller manager must not be newer than they are."
                )
        during = [running, *before][-1]
        if minor - (cloud_controller_minor(during) or minor) > CONTROLLER_OLDER:
            return (
                f"would run version {during} when the API servers reach {minor}, but a cloud "
                "controller manager may be at most one minor version older."
            )
    return None
