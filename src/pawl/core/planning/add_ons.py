"""Plans add-on upgrades and their rollbacks.

The add-ons that kubeadm manages are upgraded after the last API server. Add-ons that are configured
in pawl.yaml are upgraded at the start of the plan, after the last node, or in each hop.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import pairwise

from msgspec import UNSET
from msgspec.structs import replace

from pawl.core.model.actions import (
    ApplyCrds,
    InstallAddOn,
    SetAddOnImages,
    SyncKubeadmConfig,
    UpgradeAddOns,
)
from pawl.core.model.actions.add_ons import ProxyLimits
from pawl.core.model.changes import AnnouncedChange
from pawl.core.model.facts.add_ons import (
    KUBE_PROXY,
    KUBEADM_ADD_ONS,
    at_release,
    attempted_release,
    differs_from_kubeadm,
    name_of,
    release_of,
    workers,
    workloads_of,
)
from pawl.core.model.facts.charts import ChartPreview
from pawl.core.model.facts.cluster import CONTROL_PLANE_POOL, ClusterState
from pawl.core.model.plan import Step
from pawl.core.model.plural import abbreviate
from pawl.core.model.redaction import format_command
from pawl.core.model.settings.add_ons import AddOnConfig, with_version
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.policy import resolve_node_count
from pawl.core.model.version import Minor, Version
from pawl.core.planning.backups import add_finalization
from pawl.core.planning.draft import FINALIZE_APPROVAL, Draft
from pawl.core.planning.kubeadm import kubeadm_host
from pawl.core.release_data.add_on_matrix import identify, shipped
from pawl.core.release_data.add_on_path import When
from pawl.core.rules import coredns
from pawl.core.rules.add_ons import Schedule
from pawl.core.rules.rollback_limits import has_served_newer, serves_newer

_ROLLING_UPDATE_RISK = "A rolling update replaces the add-on's pods on all nodes."


def kept_add_ons(state: ClusterState, config: Config, target: Version) -> dict[str, str]:
    """Return the reason why kubeadm does not upgrade kube-proxy or CoreDNS, by workload."""
    configured = workloads_of(config.add_ons, state)
    reasons = {}
    for workload, name in KUBEADM_ADD_ONS.items():
        add_on = state.add_on(workload)
        if add_on is None:
            continue
        if workload in configured:
            reasons[workload] = "has its own version in pawl.yaml"
        elif add_on.externally_managed:
            reasons[workload] = "is managed by another tool"
        elif state.kubeadm and name in state.kubeadm.disabled_add_ons:
            reasons[workload] = "is disabled in kubeadm-config"
        elif not (kubeadm_host(state) or any(g.role == "control-plane" for g in state.groups)):
            reasons[workload] = "needs kubeadm, and pawl has no SSH access to the control plane"
        elif name == "coredns" and (why := coredns.migration_obstacle(state, target.minor_line)):
            reasons[workload] = why
    return reasons


def plan_kubeadm_add_ons(draft: Draft, target: Version) -> None:
    """Add the step in which kubeadm upgrades kube-proxy and CoreDNS, if they differ from `target`.

    kubeadm calls the API through the load balancer, so the step follows the last API server.
    """
    state = draft.state
    if state.kubeadm_version != str(target):
        return  # kubeadm would install the kube-proxy of that other version.
    kept = kept_add_ons(state, draft.config, target)
    managed = [a for a in state.add_ons if a.workload in KUBEADM_ADD_ONS and a.workload not in kept]
    actions = [step.action for step in draft.steps]
    # Any kubeadm release can ship a newer CoreDNS than pawl's table lists for its minor version.
    is_new_release = any(
        isinstance(a, SyncKubeadmConfig) and a.is_upgrade and a.target == str(target)
        for a in actions
    )
    if not any(
        is_new_release
        or (a.rolling and a.outdated)
        or differs_from_kubeadm(a, state.kubeadm, target)
        for a in managed
    ):
        return
    # The images that an earlier hop installs are unknown.
    earlier = {w: i for a in actions if isinstance(a, UpgradeAddOns) for w, i in a.old.items()}
    old = {a.workload: a.images or earlier[a.workload] for a in managed}
    draft.add(
        f"add-ons/{target}/kubeadm",
        UpgradeAddOns(
            host=kubeadm_host(state), target=str(target), old=old, limits=_limits(draft, old)
        ),
        phase="add-ons",
        why=f"Upgrades {' and '.join(map(name_of, old))} with kubeadm, now that all API "
        "servers are upgraded.",
        risk="Rolling updates replace the add-ons' pods on all nodes.",
        disruption=_disruption(draft, old),
    )


def _limits(draft: Draft, workloads: Collection[str]) -> ProxyLimits:
    if KUBE_PROXY not in workloads or draft.target.confirm_nodes:
        return UNSET
    limits = {
        pool: resolve_node_count(draft.config.policy.limits.for_pool(pool, "max_unavailable"), size)
        for pool, size in sorted(Counter(map(draft.state.pool_of, draft.state.nodes)).items())
    }
    return {pool: n for pool, n in limits.items() if n > 1 and pool != CONTROL_PLANE_POOL} or UNSET


def _disruption(draft: Draft, workloads: Collection[str]) -> str:
    """Describe the user impact of replacing the pods of these add-ons.

    On a test cluster with a single worker, requests through the load balancer failed for 6 s.
    """
    nodes = workers(draft.state)
    if KUBE_PROXY not in workloads or len(nodes) != 1:
        return "none"
    return (
        f"{nodes[0]} is the only worker: a load balancer that health-checks its kube-proxy (port "
        "10256) has no healthy backend for a few seconds"
    )


def are_selected(draft: Draft) -> bool:
    """Return whether a rollback includes the add-ons that follow the control plane."""
    target = draft.target
    if draft.includes("add-ons") or (draft.includes("nodes") and not target.selection):
        return True
    # kube-proxy and a cloud controller manager must not be newer than the API servers.
    has_api_servers = bool(target.kubernetes) and draft.includes("control-plane")
    return has_api_servers and has_served_newer(draft.state, Minor.parse(target.kubernetes))


def roll_back_kubeadm_add_ons(draft: Draft, release: Version) -> None:
    """Add a step for each of kubeadm's add-ons that is too new for `release`. Only the tag of the
    running image changes, so a registry that the operator has set is kept."""
    state, recorded = draft.state, draft.previous.coredns
    configured = workloads_of(draft.config.add_ons, state)
    for workload in KUBEADM_ADD_ONS:
        found = state.add_on(workload)
        version = running = release_of(found)
        if not (found and running) or found.externally_managed or workload in configured:
            continue
        if workload == KUBE_PROXY:
            current = Version.parse(running)
            # Outside a rollback, kubeadm raises an earlier patch release.
            if current > release or (draft.is_rollback and draft.target.reverts_node(current)):
                version = str(release)
        elif recorded or has_served_newer(state, release.minor_line):
            version = coredns.previous_version(running, release, recorded)
        if version == running:
            continue
        images = at_release(found.images, version)
        draft.add(
            f"add-ons/{release}/images/{name_of(workload)}",
            SetAddOnImages(workload=workload, images=images, limits=_limits(draft, (workload,))),
            phase="add-ons",
            why=f"Reverts the add-on's images to {', '.join(image for _, image in images)}.",
            risk=_ROLLING_UPDATE_RISK,
            disruption=_disruption(draft, (workload,)),
        )


def plan_configured_add_ons(draft: Draft, when: When) -> None:
    """Add an install step and a soak step to the plan for each add-on in pawl.yaml that is upgraded
    at this stage. `when` is "before" or "after" the rest of the upgrade."""
    for schedule in _reversible_first(draft):
        if not _is_in_hop(schedule) and schedule.config.when == when:
            _upgrade(draft, schedule, when, Minor.parse(draft.target.kubernetes))


def plan_hop_add_ons(draft: Draft, hop: Version, when: When) -> None:
    """Add the add-on upgrades that are due before or after the control plane reaches `hop`. This
    includes the releases that an interrupted upgrade did not install."""
    for schedule in _reversible_first(draft):
        if _is_in_hop(schedule):
            _upgrade(draft, schedule, when, hop.minor_line)


def _reversible_first(draft: Draft) -> list[Schedule]:
    return sorted(draft.add_ons, key=lambda schedule: schedule.goes_last)


def _is_in_hop(schedule: Schedule) -> bool:
    """Return whether an add-on is upgraded next to a hop. At the start of the plan, an irreversible
    upgrade would precede the reversible ones of the first hop."""
    add_on = schedule.config
    return _follows_hops(add_on) or (schedule.goes_last and add_on.when == "before")


def _follows_hops(add_on: AddOnConfig) -> bool:
    return bool(add_on.versions or add_on.release)


def _refusal(schedule: Schedule, action: InstallAddOn) -> str | None:
    """Return why an add-on cannot be upgraded to the action's version, or None if it can."""
    rules, chart = schedule.known.upgrades, schedule.config.chart
    update = "Run `helm repo update`, or change the add-on's `version` in pawl.yaml."
    if chart and action.new not in action.charts:
        return f"No chart in {chart} has the appVersion {action.new}. {update}"
    # This enforces only the vendor's limits. The path search and PAWL-A012 apply the default one.
    if skipped := rules.skipped(Version.parse(action.old), Version.parse(action.new), lines=()):
        remedy = f"Upgrade it to {skipped[0]} first, or list each release in its `versions`."
        return (
            f"The upgrade of {schedule.known.name} from {action.old} to {action.new} would skip "
            f"{', '.join(map(str, skipped))}, which the vendor does not support ({rules.source}). "
            f"{update if chart else remedy}"
        )
    return None


def _upgrade(draft: Draft, schedule: Schedule, when: When, minor: Minor) -> None:
    add_on = schedule.config
    found = draft.state.add_on(add_on.workload)
    charts = (found.helm.charts if found and found.helm else None) or {}
    running = release_of(found)
    versions = schedule.pending(running, when, minor)
    irreversible = list(filter(schedule.is_irreversible, versions))
    for old, new in pairwise([running, *versions]):
        if new in irreversible[:1]:
            _add_finalization(draft, name_of(add_on.workload), old, irreversible[-1])
        action = replace(
            _version_change(draft, add_on, old, new, when, charts),
            hop=str(minor) if _follows_hops(add_on) else "",
            is_irreversible=new in irreversible,
        )
        if found and found.helm and found.helm.chart != name_of(add_on.chart):
            draft.refuse(
                f"Helm release {add_on.release} was installed from the chart {found.helm.chart}, "
                f"not {add_on.chart}. Correct its `chart` in pawl.yaml."
            )
        elif problem := _refusal(schedule, action):
            draft.refuse(problem)
        _apply_crds(draft, action)
        _install(draft, action)
        why = f"Monitors the cluster with the new version of {name_of(add_on.workload)}."
        draft.soak(f"{_step_id_prefix(action)}/soak", "add-on", why)


def _version_change(
    draft: Draft, add_on: AddOnConfig, old: str, new: str, when: When, charts: Mapping[str, str]
) -> InstallAddOn:
    found = draft.state.add_on(add_on.workload)
    return InstallAddOn(
        workload=add_on.workload,
        old=old,
        new=new,
        install=add_on.command,
        when=when,
        instances=found.instances if found else 0,
        charts={version: charts[version] for version in (old, new) if version in charts},
    )


def _add_finalization(draft: Draft, name: str, old: str, new: str) -> None:
    """Add the approval of an irreversible add-on upgrade. It has no etcd snapshot, because a
    restore would not revert the add-on's own data."""
    consequence = f"After its upgrade to {new}, {name} cannot return to {old}, even in a rollback."
    approval = f"add-on-{name}-{new}"
    add_finalization(draft, "add-ons", f"{name}-{new}", approval, consequence)
    if FINALIZE_APPROVAL in draft.config.policy.approvals:
        draft.steps[-1] = replace(draft.steps[-1], approval=approval)


def _apply_crds(draft: Draft, install: InstallAddOn) -> None:
    preview = draft.charts.get((install.workload, install.new))
    if preview is None or not preview.crds:
        return
    action = ApplyCrds(
        workload=install.workload,
        old=install.old,
        new=install.new,
        install=install.install,
        chart=preview.chart.version,
        names=preview.crds,
    )
    why = (
        f"Applies the new and changed CRDs of {install.describe_chart()}, which Helm does not "
        f"upgrade and a rollback keeps: {abbreviate(preview.crds, 5)}."
    )
    draft.add(f"{_step_id_prefix(install)}/crds", action, phase="add-ons", why=why)


def chart_changes(
    steps: Iterable[Step], previews: Mapping[tuple[str, str], ChartPreview]
) -> Iterator[AnnouncedChange]:
    """Yield the changes of the Helm and CRD steps. `previews` is like `PlanEvidence.charts`."""
    for step in steps:
        action = step.action
        if not isinstance(action, InstallAddOn | ApplyCrds):
            continue
        if preview := previews.get((action.workload, action.new)):
            diffs = preview.crd_diffs if isinstance(action, ApplyCrds) else preview.diffs
            for subject, diff in diffs.items():
                yield AnnouncedChange(step=step.id, kind="object", subject=subject, diff=diff)


def roll_back_configured_add_ons(draft: Draft, when: When) -> None:
    """Add the steps that reinstall the previous versions of the add-ons in pawl.yaml that were
    upgraded `when` ("before" or "after") the control plane. An add-on that the operator has changed
    since keeps its version."""
    is_selected = are_selected(draft)
    if when == "before":  # Their old versions may not support the new API servers.
        release = draft.target.kubernetes
        is_safe = not (release and serves_newer(draft.state, Minor.parse(release)))
        is_selected = draft.includes("add-ons") and is_safe
    configured = {add_on.workload: add_on for add_on in draft.config.add_ons}
    for change in draft.previous.add_ons if is_selected else ():
        found = draft.state.add_on(change.workload)
        if change.when != when or change.workload not in configured or found is None:
            continue
        known = identify(shipped(), found)
        if change.is_irreversible or (known and not known.upgrades.downgrade):
            continue
        is_older = Version.parse(change.previous) < Version.parse(change.installed)
        # After a failed Helm operation, some objects can have the new version.
        versions = (change.previous, change.installed)
        running, attempted = release_of(found), attempted_release(found)
        is_partial = running in versions and attempted in versions
        if is_older and (is_partial if attempted else running == change.installed):
            add_on, old, new = configured[change.workload], change.installed, change.previous
            charts = {new: change.chart} if change.chart else {}
            _install(draft, _version_change(draft, add_on, old, new, when, charts))


def _step_id_prefix(action: InstallAddOn) -> str:
    return f"add-ons/{name_of(action.workload)}-{action.new}"


def _install(draft: Draft, action: InstallAddOn) -> None:
    for index, step in enumerate(draft.steps):
        if isinstance(step.action, InstallAddOn) and step.action.workload == action.workload:
            superseded = replace(step.action, later=(*step.action.later, action.new))
            draft.steps[index] = replace(step, action=superseded)
    version = action.charts.get(action.new, action.new)
    command = format_command(with_version(action.install, version))
    found = draft.state.add_on(action.workload)
    if found and found.helm and found.helm.owner:
        why = (
            f"Pauses until you commit {action.describe_chart()} and {found.helm.owner} deploys it."
        )
    elif found and found.helm and action.new not in action.charts:
        why = f"Runs `helm upgrade` with {action.describe_chart()} and the current values."
    else:
        checked = "" if action.is_rollback else ", after a dry run"
        why = f"Runs this command on the runner{checked}: {command}"
    if (preview := draft.charts.get((action.workload, action.new))) and preview.templated_crds:
        why = f"Creates or updates the CRDs {abbreviate(preview.templated_crds, 5)}. {why}"
    draft.add(
        f"{_step_id_prefix(action)}/install",
        action,
        phase="add-ons",
        why=why,
        risk=_ROLLING_UPDATE_RISK,
    )
