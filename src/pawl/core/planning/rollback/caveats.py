"""The warnings of a rollback plan."""

from collections.abc import Iterator

from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.facts.add_ons import KUBE_PROXY, attempted_release, release_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.plan import Origin
from pawl.core.model.settings.layout import CONTAINERD
from pawl.core.model.version import Version
from pawl.core.model.version_table import KUBEADM_COREDNS
from pawl.core.planning import early_emulation
from pawl.core.planning.draft import Draft
from pawl.core.planning.release_warnings import release_warnings
from pawl.core.planning.rollback.paths import describe_best_effort
from pawl.core.preflight.checks.etcd_store import downgrade_flag_warnings
from pawl.core.rules import coredns, rollback_limits
from pawl.core.rules.deletions import unfinished_replacements


def warnings(draft: Draft, state: ClusterState, origin: Origin) -> Iterator[Finding]:
    """Yield the warnings for a finished draft. `state` is the cluster before its first step."""
    if draft.target.kubernetes and draft.includes("control-plane"):
        yield from _downgrade_warnings(Version.parse(draft.target.kubernetes), state, origin)
    yield from early_emulation.warnings(draft, state)
    yield from _kept_versions(draft)
    yield from _drain_warnings(draft)
    if not origin.run:  # Otherwise, the cluster returns to releases that it has already run.
        yield from release_warnings(draft, state)
    yield from downgrade_flag_warnings(state, draft.target.etcd)
    replaced = {*draft.previous.templates, *(group for group, _ in draft.published)}
    yield from (f for f in unfinished_replacements(state, replaced) if not f.is_blocking)


def _downgrade_warnings(release: Version, state: ClusterState, origin: Origin) -> Iterator[Finding]:
    minor = release.minor_line
    if not rollback_limits.has_served_newer(state, minor):
        return
    if rollback_limits.is_canary_stage(state, minor):
        remedy = "If the old binary fails, restore the etcd snapshot from before the canary."
        yield finding(
            Code.BEST_EFFORT_ROLLBACK, "control plane", describe_best_effort(release), remedy
        )
    else:
        yield finding(
            Code.BEST_EFFORT_ROLLBACK,
            "control plane",
            f"returns to {minor} with its current data. Kubernetes does not support "
            "downgrades in general, and version emulation is an alpha feature. The tested versions "
            "are listed in docs/reference/support.md.",
        )
    if not origin.run:
        yield unknown_history(release)


def unknown_history(release: Version) -> Finding:
    """Return the warning that pawl has no record of the minor upgrade from `release`."""
    minor = release.minor_line
    return finding(
        Code.NO_UPGRADE_RECORD,
        "cluster history",
        f"pawl has no record of the upgrade to {minor + 1}. It cannot confirm that the cluster "
        f"ran {release} before, or that it never ran {minor + 2}.",
        "Check both in your own records, and roll back your other add-ons yourself.",
    )


def _kept_versions(draft: Draft) -> Iterator[Finding]:
    """Yield a warning for each add-on and runtime that does not return to its previous version."""

    def kept(subject: Subject | str, running: str, previous: str, why: str) -> Finding:
        message = f"stays at {running} instead of returning to {previous}, because {why}."
        remedy = "Check that this version supports the Kubernetes version after the rollback."
        return finding(Code.VERSION_KEPT, subject, message, remedy)

    final, changes = draft.state, draft.previous.add_ons
    is_whole = not draft.target.only
    for workload, oldest in {change.workload: change for change in changes}.items():
        running = attempted_release(final.add_on(workload)) or release_of(final.add_on(workload))
        if not running or running == oldest.previous:
            continue
        if all((c.workload, c.installed) != (workload, running) for c in changes):
            why = "it was changed after the upgrade"
        elif is_whole or any(c.is_irreversible for c in changes if c.workload == workload):
            why = "it cannot be downgraded"
        else:
            why = "this partial rollback does not include it"
        yield kept(workload, running, oldest.previous, why)
    if draft.target.kubernetes and is_whole:
        release = Version.parse(draft.target.kubernetes)
        dns = draft.previous.coredns or KUBEADM_COREDNS.get(release.minor_line)
        for workload, previous in ((KUBE_PROXY, str(release)), (coredns.WORKLOAD, dns)):
            running = release_of(final.add_on(workload))
            if running and previous and Version.parse(running) > Version.parse(previous):
                yield kept(workload, running, previous, "the upgrade did not install it")
    for host, change in draft.previous.containerd.items():
        running = final.installed(host, CONTAINERD).version
        if running not in ("", change.previous, change.installed):
            why = "it was changed after the upgrade"
            yield kept(Subject(CONTAINERD, host=host), running, change.previous, why)


def _drain_warnings(draft: Draft) -> Iterator[Finding]:
    """Yield the findings about the drains, with blockers as warnings."""
    stops_pods = any(
        isinstance(a, GroupAction) or a.maintenance.containerd
        for a in (step.action for step in draft.steps)
    )
    for obstacle in draft.moves.obstacles if draft.moves else ():
        if stops_pods or obstacle.code != Code.POD_CAN_RETURN:
            yield obstacle.without_details().as_warning(is_incident=True)
