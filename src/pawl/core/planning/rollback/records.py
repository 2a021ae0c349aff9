"""Summarizes a run as the versions that it replaces."""

from collections.abc import Iterator, Sequence

from pawl.core.model.actions import (
    EnableEtcdDowngrade,
    InstallAddOn,
    NodeAction,
    PublishTemplate,
    ReplaceMachine,
    UpgradeAddOns,
    UpgradeControlPlaneNode,
)
from pawl.core.model.actions.action import Action, ComponentAction
from pawl.core.model.actions.api_server import ApiServerAction
from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.facts import images, machines
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.pawl_version import __version__
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.layout import CONTROL_PLANE, WORKER
from pawl.core.model.upgrade_record import (
    AddOnChange,
    Part,
    TemplateChange,
    UpgradeRecord,
    VersionChange,
)
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.release_data.add_on_path import When
from pawl.core.rules import coredns


def records_of(plan: Plan, run: str, view: RunState | None = None) -> list[UpgradeRecord]:
    """Return a run's record for each Kubernetes minor version, oldest first. A rollback has none.
    With the run's `view`, the records cover only the steps that have started."""
    if plan.is_rollback:
        return []
    actions = [
        part
        for step in plan.steps
        if view is None or view.step(step.id).attempts or view.step(step.id).done
        for part in _parts(step.action)
    ]
    hops: list[list[Action]] = [[]]
    current = None
    for action in actions:
        minor = _hop_of(action)
        if minor and current and minor > current:
            hops.append([])
            current = None
        if minor and not isinstance(action, InstallAddOn):
            current = minor
        hops[-1].append(action)
    etcd = _etcd_releases(plan, actions)
    return [_record(plan, run, hop, etcd) for hop in hops]


def served_by_run(plan: Plan, view: RunState) -> Minor | None:
    """Return the highest minor version that a run's journal shows an API server to have served."""
    found = [minor_of(plan.origin.from_minor if plan.origin else "")]
    for action in (part for s in plan.steps if view.step(s.id).done for part in _parts(s.action)):
        match action:
            case ApiServerAction():
                found.append(minor_of(action.emulate or action.target))
            case ReplaceMachine(role="control-plane"):
                found.append(minor_of(action.target))
    return max(filter(None, found), default=None)


def _parts(action: Action) -> Iterator[Action]:
    yield action
    if isinstance(action, UpgradeControlPlaneNode | ApiServerAction):
        yield from action.changes
    elif isinstance(action, ReplaceMachine) and action.member:
        yield action.member


def _hop_of(action: Action) -> Minor | None:
    if isinstance(action, InstallAddOn):
        return minor_of(action.hop)
    change = _change([action], CONTROL_PLANE)
    return Minor.parse(change.installed) if change else None


def _change(actions: Sequence[Action], components: Sequence[str]) -> VersionChange | None:
    """Return how the actions change the version of these components, or None if they do not."""
    sources, installed = set(), ""
    for action in actions:
        if isinstance(action, UpgradeAddOns) and KUBE_PROXY in action.old:
            component, source = "kube-proxy", images.version_of(action.old[KUBE_PROXY][0][1])
        elif isinstance(action, GroupAction):
            component, source = machines.COMPONENTS[action.role], action.source
        elif isinstance(action, ComponentAction):
            component, source = action.component, action.source
        else:
            continue
        if component in components and source not in ("", action.target):
            sources.add(Version.parse(source))
            installed = action.target
    if not sources:
        return None
    previous = max(v for v in sources if v.minor_line == min(sources).minor_line)
    return VersionChange(previous=str(previous), installed=installed)


def _etcd_releases(plan: Plan, actions: Sequence[Action]) -> tuple[str, ...]:
    before = plan.source.versions.get("etcd", ())
    path = [change.installed for a in actions if (change := _change([a], ["etcd"]))]
    if any(isinstance(a, EnableEtcdDowngrade) for a in actions):
        path.append(plan.target.etcd)
    previous = [version for version in before if version not in path]
    return tuple(dict.fromkeys([previous[0], *path])) if path and previous else ()


def _record(
    plan: Plan, run: str, actions: Sequence[Action], etcd: tuple[str, ...]
) -> UpgradeRecord:
    target, before = plan.target, plan.source.versions
    control_plane = _change(actions, ["kube-apiserver"]) or _change(actions, CONTROL_PLANE)
    kubernetes = control_plane or _change(actions, WORKER)
    # No component may be newer than the API servers, so their minor version takes all with it.
    is_whole = control_plane is not None and control_plane.is_minor_upgrade
    servers = before.get("kube-apiserver", ("",))
    add_ons, runtimes, templates, dns = [], {}, {}, None
    for index, action in enumerate(actions):
        if isinstance(action, InstallAddOn):
            is_early = _change(actions[index:], ["kube-apiserver"]) is not None
            add_ons.append(_add_on_change(action, "before" if is_early else action.when))
        elif isinstance(action, UpgradeAddOns) and coredns.WORKLOAD in action.old:
            dns = dns or images.version_of(action.old[coredns.WORKLOAD][0][1]) or None
        elif isinstance(action, PublishTemplate) and action.changes_version:
            group = plan.source.group(action.group)
            templates[action.group] = TemplateChange(
                previous=action.source,
                installed=action.target,
                identity=group.identity,
                revision=group.revision,
            )
        elif isinstance(action, NodeAction) and (work := action.maintenance).previous_containerd:
            host = plan.source.placement.get(action.node, (action.node,))[0]
            runtimes[host] = VersionChange(
                previous=work.previous_containerd, installed=work.containerd
            )
    only: list[Part] = ["nodes"] if kubernetes and not control_plane else [*target.only]
    if only and etcd and "etcd" not in only:
        only.append("etcd")
    if only and add_ons:
        only.append("add-ons")
    return UpgradeRecord(
        run=run,
        plan=plan.digest,
        pawl_version=__version__,
        at=plan.source.taken_at,
        minor=str(minor_of(control_plane.installed if control_plane else servers[-1]) or ""),
        goal=target.kubernetes or None,
        kubernetes=kubernetes,
        two_step=target.two_step,
        only=() if is_whole else tuple(only),
        pool="" if is_whole else target.pool,
        nodes=() if is_whole else target.nodes or (),
        kubelets=tuple(str(Version.parse(v)) for v in before.get("kubelet", ())),
        is_continuation=kubernetes is not None and kubernetes.installed in servers,
        etcd=etcd,
        add_ons=tuple(add_ons),
        coredns=dns,
        containerd=runtimes,
        templates=templates,
    )


def _add_on_change(action: InstallAddOn, when: When) -> AddOnChange:
    return AddOnChange(
        workload=action.workload,
        previous=action.old,
        installed=action.new,
        chart=action.charts.get(action.old, ""),
        when=when,
        is_irreversible=action.is_irreversible,
    )
