"""Checks for plans that change the version of containerd."""

from __future__ import annotations

from collections.abc import Iterator

from pawl.core.model.findings import Finding, finding
from pawl.core.model.settings.layout import CONTAINERD
from pawl.core.model.version import Version
from pawl.core.preflight.checks.facts import Facts, check
from pawl.core.preflight.container_runtime import is_selected, planned_version, skip_reason


@check(
    H040="pawl cannot upgrade a node's container runtime",
    H041="containerd was installed by another method",
    H042="the plan downgrades containerd",
)
def containerd_upgrade(facts: Facts) -> Iterator[Finding]:
    """Report the nodes on which `--containerd` would not have the expected effect."""
    state, target = facts.state, facts.target
    uses_packages = bool(facts.config.artifacts.containerd_packages)
    for node in (n for n in state.nodes if is_selected(n, state, target)):
        if reason := skip_reason(node, state, target):
            message = f"{reason}, so the plan leaves its runtime unchanged."
            remedy = "Upgrade the runtime in an `after_drain` hook, or in the machine image."
            yield finding("H040", f"node {node.name}", message, remedy, warn=True)
        if not planned_version(node, state, target):
            continue
        installed = state.installed(node.host or node.name, CONTAINERD)
        subject = f"containerd on {node.name}"
        if uses_packages and not installed.packaged:
            yield finding(
                "H041",
                subject,
                "is not in /usr/bin, so installing a package would not replace it.",
                "Remove artifacts.containerd_packages to install the official archive instead.",
            )
        elif installed.packaged and not uses_packages:
            yield finding(
                "H041",
                subject,
                "is in /usr/bin, so an update of its package would overwrite the new binaries.",
                "Set artifacts.containerd_packages, or hold the package with `apt-mark hold` or "
                "`dnf versionlock`.",
                warn=True,
            )
        if Version.parse(installed.version) > Version.parse(target.containerd):
            message = f"is downgraded from {installed.version} to {target.containerd}."
            remedy = "To keep it, pass a newer version or select other nodes with --pool."
            yield finding("H042", subject, message, remedy, warn=True)
