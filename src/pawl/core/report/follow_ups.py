"""List what the operator still has to do after a run."""

from collections.abc import Iterator, Sequence

from pawl.core.model.actions import SetEtcdTag, UpdateInventory, UpgradeNode
from pawl.core.model.actions.spread import LOST_SPREAD
from pawl.core.model.commands import suggestion
from pawl.core.model.events import (
    AnyEvent,
    ChangeFound,
    EffectDone,
    Milestone,
    NodesLeftOut,
    ProxyRolloutStalled,
    Quarantined,
    RunEnded,
    TerraformChecked,
    of_type,
)
from pawl.core.model.facts.kubespray import INVENTORY_UPDATED
from pawl.core.model.findings import Severity, Trait
from pawl.core.model.plan import SCHEMA_WITHOUT_KIND, Plan
from pawl.core.model.plural import abbreviate
from pawl.core.model.similar_findings import merge_similar
from pawl.core.model.version import minor_of
from pawl.core.report.incidents import incidents
from pawl.core.report.story import Story
from pawl.core.report.temporary_changes import TemporaryChangeRow


def follow_ups(
    plan: Plan,
    events: Sequence[AnyEvent],
    changes: Sequence[TemporaryChangeRow],
    *,
    completed: bool,
    repairs: Sequence[tuple[Plan, Sequence[AnyEvent]]] = (),
    story: Story | None = None,
) -> tuple[str, ...]:
    """Return what the operator still has to do after a run, the most urgent task first.

    Args:
        plan: The plan of the run.
        events: The journal of the run.
        changes: The run's temporary changes.
        completed: Whether every step of the plan has completed.
        repairs: The plan and the journal of each repair that the run continues.
        story: The story, if the run is a rollback or was rolled back.
    """
    tasks = [*_foreign_change_tasks(events), *([story.next_step] if story else [])]
    if story and not plan.is_rollback:  # The rollback has made the upgrade's other tasks obsolete.
        return (*tasks, *_credential_tasks(events))
    tasks += [
        f"Restore SSH access to host {i.subject}. It was still unreachable when the run ended."
        for i in incidents(plan, events)
        if i.kind == "lost host" and i.until is None
    ]
    if not (completed or story):
        tasks.append(_next_command(events))
    if open_changes := [f"{c.kind} {c.target}" for c in changes if c.reverted_at is None]:
        task = f"Revert the temporary changes that remain: {abbreviate(open_changes, 5)}."
        resumable = not completed and not _aborted(events)
        tasks.append(f"{task} `pawl run` or `pawl runs abort` does that." if resumable else task)
    tasks += [
        f"Node {e.node} is still cordoned and was not upgraded. Fix its drain, then plan again."
        for e in events
        if isinstance(e, Quarantined) and not e.host
    ]
    tasks += _remaining_workers(plan, events)
    tasks += [
        f"Spread the replicas of {e.name.removeprefix(LOST_SPREAD)}, which run on fewer nodes or "
        "in fewer zones than before."
        for e in of_type(events, Milestone)
        if e.name.startswith(LOST_SPREAD)
    ]
    tasks += [task for e in [*of_type(events, TerraformChecked)][-1:] for task in e.tasks]
    if plan.kubespray_inventory:
        is_partial = bool(plan.target.kubernetes and (plan.target.only or plan.target.selection))
        is_partial |= any(_remaining_workers(plan, events)) or any(
            isinstance(e, Quarantined) for e in events
        )
        tasks += _kubespray_tasks(plan, events, completed=completed, is_partial=is_partial)
    if completed:
        tasks += _after_completion(plan)
    runs = [*repairs, (plan, events)]
    codes = sorted({waiver.code for each, _ in runs for waiver in each.waivers})
    if completed and codes:
        kind = "rollback" if plan.is_rollback else "upgrade"
        tasks.append(f"Remove the waivers that only this {kind} needed: {abbreviate(codes, 5)}.")
    return (*tasks, *_credential_tasks([e for _, journal in runs for e in journal]))


def _foreign_change_tasks(events: Sequence[AnyEvent]) -> Iterator[str]:
    changes = (e.change for e in of_type(events, ChangeFound) if e.change.foreign_at is not None)
    for change in {change.subject: change for change in changes}.values():
        yield (
            f"{change.foreign_sentence()} Stop the tool that writes it, or update its copy. "
            "Otherwise it can undo the run's changes."
        )


def _credential_tasks(events: Sequence[AnyEvent]) -> Iterator[str]:
    effects = [e.effect for e in events if isinstance(e, EffectDone)]
    if "renew-certificates" in effects:
        yield "Replace your copies of admin.conf. They keep their old expiry date."
    if "snapshot" in effects:
        yield (
            "Protect the etcd snapshots in backup.directory, because they contain every Secret. "
            "Delete them when you no longer need them for a rollback."
        )


def _remaining_workers(plan: Plan, events: Sequence[AnyEvent]) -> Iterator[str]:
    """Yield the tasks for the workers that the run skipped or that the plan did not include."""
    finish = "create a new plan"
    if plan.target.kubernetes and not plan.is_rollback:
        finish = suggestion(t"run `pawl plan {plan.target.options:raw}`")
    for e in events:
        if isinstance(e, Quarantined) and e.host:
            yield f"Node {e.node} was skipped. {e.why} If the node returns, {finish}."
    for names in [e.nodes for e in of_type(events, NodesLeftOut)][-1:]:
        yield (
            f"This plan did not include {abbreviate(names, 10)}, where an older kubelet runs. To "
            f"finish the upgrade, {finish}."
        )
    for names in [e.nodes for e in of_type(events, ProxyRolloutStalled)][-1:]:
        yield (
            f"Repair or delete {abbreviate(names, 10)}, so that the kube-proxy rollout continues. "
            "Check it with `kubectl -n kube-system rollout status daemonset/kube-proxy`."
        )


def is_inventory_updated(plan: Plan, events: Sequence[AnyEvent]) -> bool:
    """Return whether the run has written the final versions to the Kubespray inventory."""
    updates = [step.id for step in plan.steps if isinstance(step.action, UpdateInventory)]
    reached = (e.step for e in of_type(events, Milestone) if e.name == INVENTORY_UPDATED)
    return bool(updates) and updates[-1] in reached


def _kubespray_tasks(
    plan: Plan, events: Sequence[AnyEvent], *, completed: bool, is_partial: bool
) -> Iterator[str]:
    if any(e.effect == "update-inventory" for e in of_type(events, EffectDone)):
        yield (
            "Commit and push pawl's changes to the Kubespray inventory, so that nobody runs a "
            "playbook from an outdated copy."
        )
    if completed and not is_inventory_updated(plan, events):
        yield (
            'Commit the lines under "Kubespray inventory" before anyone runs a playbook. Replace '
            "the existing values, and add the others to group_vars/all. A playbook that installs "
            "an older minor version of etcd stops every etcd member."
        )
    if is_partial or not completed or plan.is_rollback:
        yield (
            "Run no Kubespray playbook until `pawl status` shows the inventory's versions on every "
            "host. Kubespray would replace etcd and the kubelets without checks or drains."
        )
    elif plan.target.kubernetes:
        yield (
            "Then run `ansible-playbook -i INVENTORY --become cluster.yml` to update the "
            "components that pawl leaves to Kubespray: CoreDNS, NodeLocal DNSCache, the CNI plugin "
            "and other add-ons, runc, crictl, nerdctl, the API proxy and kube-vip pods, and the "
            "configuration files. The pause image stays at pod_infra_version. To change that "
            "image or containerd, use upgrade-cluster.yml, which drains each node."
        )


def _aborted(events: Sequence[AnyEvent]) -> bool:
    ends = [e for e in events if isinstance(e, RunEnded)]
    return bool(ends) and ends[-1].outcome == "aborted"


def _next_command(events: Sequence[AnyEvent]) -> str:
    if _aborted(events):
        return "The run was aborted. Check the versions with `pawl status`, then make a new plan."
    return "Finish the run with `pawl run`, or review the rollback with `pawl rollback`."


def _after_completion(plan: Plan) -> Iterator[str]:
    target = plan.target
    if target.emulate:
        yield (
            suggestion(
                t"The nodes are newer than the emulated version. Complete the rollback with `pawl "
                t"rollback --to {target.kubernetes}`, or fix the cause and run `pawl upgrade --to "
                t"{plan.source.versions['kube-apiserver'][-1]}`, which needs no drain."
            )
        )
    elif target.kubernetes and (target.only or target.selection):
        yield "This plan covered only part of the cluster. Check what remains with `pawl status`."
    for action in (step.action for step in plan.steps):
        if isinstance(action, SetEtcdTag) and action.is_recorded:
            yield (
                "If you next upgrade with kubeadm, and it installs a newer etcd than "
                f"{action.image_tag}, first remove etcd.local.imageTag from kubeadm-config."
            )
    # Before pawl 0.6.0, a plan had no step for the package sources.
    if plan.schema <= SCHEMA_WITHOUT_KIND and not plan.kubespray_inventory:
        minors = {minor_of(version) for version in plan.source.versions.get("kubelet", ())}
        minor = minor_of(target.kubernetes)
        if minors != {minor} and any(isinstance(s.action, UpgradeNode) for s in plan.steps):
            yield (
                f"If the kubelets come from packages, point the Kubernetes package repository on "
                f"each host at v{minor} (in /etc/apt/sources.list.d or /etc/yum.repos.d)."
            )
    if plan.releases and not plan.kubespray_inventory:
        versions = " and ".join(f"{name} {version}" for name, version in plan.releases.items())
        versions = versions.replace("kubernetes", "Kubernetes")
        sources = "your configuration management and machine images"
        others = "newer" if plan.is_rollback else "previous"
        yield f"Record {versions} in {sources}, so that the {others} versions are not reinstalled."
    lasting = (
        (f"{f.code} {f.subject}", f"{f.message} {f.remedy}")
        for f in plan.findings
        if f.has(Trait.LASTING) and f.severity is Severity.WARNING
    )
    yield from (f"{subject}: {text}" for subject, text in merge_similar(lasting))
