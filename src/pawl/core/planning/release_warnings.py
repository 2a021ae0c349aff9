"""Warns about the known problems of the releases that a plan installs, including intermediate ones.

Most problems affect only some configurations, so none of these findings blocks a plan.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from pawl.core.model.actions import STAGING_ACTIONS, InstallAddOn, ReplaceMachine, UpgradeAddOns
from pawl.core.model.facts.add_ons import release_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plural import counted
from pawl.core.model.settings.layout import CONTAINERD
from pawl.core.model.version import Minor, Version
from pawl.core.model.version_table import KUBEADM_COREDNS
from pawl.core.planning.draft import Draft
from pawl.core.release_data.known_problems import (
    COREDNS,
    KUBERNETES,
    KnownProblem,
    fixed_release,
    known_problems,
)
from pawl.core.rules import coredns


def release_warnings(draft: Draft, state: ClusterState) -> Iterator[Finding]:
    """Yield one warning per affected release. `state` is the cluster before the first step."""
    replaced: dict[tuple[str, str], set[str]] = defaultdict(set)
    for component, old, new in _installations(draft, state):
        replaced[component, new].add(old)
    for (component, release), previous in sorted(replaced.items()):
        version = Version.parse(release)
        problems = [p for p in known_problems(component, version) if _applies(p, previous, draft)]
        if component == "etcd" and release == draft.target.etcd and not draft.is_rollback:
            problems = [p for p in problems if not p.never_target]  # PAWL-E011 reports those.
        if problems:
            count = f"has {counted(len(problems), 'known problem')}"
            details = "; ".join(f"{p.fault} ({p.source})" for p in problems)
            remedy = _remedy(component, version, problems, draft)
            found = finding(
                Code.KNOWN_PROBLEM, f"{component} {release}", f"{count}: {details}.", remedy
            )
            # The problems of Kubernetes are quotations from the notes of its patch releases.
            yield replace(found, brief=f"{count}.") if component == KUBERNETES else found


def _installations(draft: Draft, state: ClusterState) -> Iterator[tuple[str, str, str]]:
    """Yield (component, old version or "", new version) for the changes of each step."""
    add_on_names = {each.config.workload: each.known.name for each in draft.add_ons}
    for action in (step.action for step in draft.steps):
        if isinstance(action, STAGING_ACTIONS):
            continue
        member = action.member if isinstance(action, ReplaceMachine) else None
        if member and member.source != member.target:
            yield "etcd", member.source, member.target
        if isinstance(action, InstallAddOn):
            yield add_on_names.get(action.workload, ""), action.old, action.new
        elif isinstance(action, ReplaceMachine) and action.changes_version:
            yield "etcd" if action.role == "etcd" else KUBERNETES, action.source, action.target
        elif isinstance(action, UpgradeAddOns) and coredns.WORKLOAD in action.old:
            running = release_of(state.add_on(coredns.WORKLOAD))
            bundled = KUBEADM_COREDNS.get(Minor.parse(action.target))
            if bundled and bundled != running:
                yield COREDNS, running, bundled
        for each in action.installs(state):
            if each.component in ("etcd", CONTAINERD):
                old = state.installed(each.host, each.component).version
                yield each.component, old, each.version
            elif draft.target.kubernetes and each.component.startswith("kube"):
                # A rollback also restarts the release that it leaves, to emulate the target.
                if draft.is_rollback and each.version != draft.target.kubernetes:
                    continue
                yield KUBERNETES, "", each.version


def _applies(problem: KnownProblem, previous: set[str], draft: Draft) -> bool:
    """Return whether a problem concerns a plan that replaces the `previous` versions."""
    if problem.packages_only and not draft.config.artifacts.containerd_packages:
        return False
    # A permanent change matters only in the upgrade that introduces it.
    return bool(problem.fixed) or not all(v and problem.affects(Version.parse(v)) for v in previous)


def _remedy(
    component: str, version: Version, problems: Sequence[KnownProblem], draft: Draft
) -> str:
    sentences = [p.workaround for p in problems if p.workaround]
    if (fixed := fixed_release(component, version)) != version:
        is_configured = any(each.known.name == component for each in draft.add_ons)
        # The operator cannot choose the CoreDNS release that kubeadm installs.
        if draft.is_rollback or (component == COREDNS and not is_configured):
            sentences.append(f"If you are affected, upgrade to {component} {fixed} afterward.")
        else:
            sentences.append(f"Use {component} {fixed} or a later patch release.")
    return " ".join(sentences)
