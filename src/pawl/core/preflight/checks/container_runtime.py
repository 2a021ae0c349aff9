"""Checks for plans that change the version of containerd."""

from collections.abc import Iterator

from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.settings.layout import CONTAINERD
from pawl.core.model.version import Minor, Version
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.rules.container_runtime import is_selected, planned_version, skip_reason

_REMOVED_FEATURES = {
    "pull-schema-1-image": Minor(2, 0),
    "aufs-snapshotter": Minor(2, 0),
    "cri-api-v1alpha2": Minor(2, 0),
    "restart-logpath": Minor(2, 0),
    "runtime-runc-v1": Minor(2, 0),
    "runtime-v1": Minor(2, 0),
    "go-plugin-library": Minor(2, 1),
}
"""The containerd version that removes or disables a feature, by the ID of its deprecation warning
(pkg/deprecation). The warnings' own dates are unreliable, because removals get postponed."""


@check(Exempt.NEW_VERSION)
def containerd_upgrade(facts: Facts) -> Iterator[Finding]:
    """Report the nodes on which `--containerd` would not have the expected effect."""
    state, target = facts.state, facts.target
    uses_packages = bool(facts.config.artifacts.containerd_packages)
    for node in (n for n in state.nodes if is_selected(n, state, target)):
        if reason := skip_reason(node, state):
            message = f"{reason}, so the plan leaves its runtime unchanged."
            remedy = "Upgrade the runtime in an `after_drain` hook, or in the machine image."
            yield finding(Code.RUNTIME_SKIPPED, f"node {node.name}", message, remedy)
        if not planned_version(node, state, target):
            continue
        installed = state.installed(node.host or node.name, CONTAINERD)
        subject = f"containerd on {node.name}"
        if uses_packages and not installed.packaged:
            yield finding(
                Code.CONTAINERD_METHOD,
                subject,
                "is not in /usr/bin, so installing a package would not replace it.",
            )
        elif installed.packaged and not uses_packages:
            yield finding(
                Code.CONTAINERD_METHOD,
                subject,
                "is in /usr/bin, so an update of its package would overwrite the new binaries.",
                "Set artifacts.containerd_packages, or hold the package with `apt-mark hold` or "
                "`dnf versionlock`.",
                warn=True,
            )
        if Version.parse(installed.version) > Version.parse(target.containerd):
            message = f"is downgraded from {installed.version} to {target.containerd}."
            remedy = "To keep it, pass a newer version or select other nodes with --pool."
            yield finding(Code.RUNTIME_SKIPPED, subject, message, remedy)


@check(Exempt.NEW_VERSION)
def containerd_deprecations(facts: Facts) -> Iterator[Finding]:
    """Report containerd's own deprecation warnings before it moves to a newer minor version."""
    for use in facts.evidence.uses if facts.evidence else ():
        node = facts.state.node_on(use.host)
        if not (node and node.containerd and planned_version(node, facts.state, facts.target)):
            continue
        old, new = Minor.parse(node.containerd), Minor.parse(facts.target.containerd)
        subject, used = f"containerd on {node.name}", use.runtime_deprecations
        if used is None and any(old < minor <= new for minor in _REMOVED_FEATURES.values()):
            message = f"may use features that {new} has removed: `ctr deprecations list` failed."
            remedy = "Old releases lack that command. Run the latest 1.6 or 1.7 release first."
            yield finding(Code.CONTAINERD_DEPRECATION, subject, message, remedy, warn=True)
        elif used and old < new:
            lost = {name for name, removed in _REMOVED_FEATURES.items() if removed <= new}
            features = (f"{n} (unavailable in {new})" if n in lost else n for n in sorted(used))
            message = f"has used deprecated features since it started: {', '.join(features)}."
            remedy = "Run `ctr deprecations list` on the host, and replace them before the upgrade."
            warn = lost.isdisjoint(used)
            yield finding(Code.CONTAINERD_DEPRECATION, subject, message, remedy, warn=warn)
