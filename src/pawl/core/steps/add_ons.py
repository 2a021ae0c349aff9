"""Upgrade add-ons with kubeadm or a configured command, and wait for their rollouts."""

from collections.abc import Mapping
from functools import partial

from pawl.core.engine import gate
from pawl.core.engine.context import POLL_SECONDS, Context, poll_pause
from pawl.core.engine.run_journal import read_run_state
from pawl.core.formats.chart_diffs import Diff, exceeding, fields_of, unannounced
from pawl.core.model.actions import ApplyCrds, InstallAddOn, SetAddOnImages, UpgradeAddOns
from pawl.core.model.changes import UnannouncedChange
from pawl.core.model.commands import suggestion
from pawl.core.model.conditions import HOLDS, Verdict, Violated
from pawl.core.model.errors import StepFailed, Temporary
from pawl.core.model.events import ProxyRolloutStalled
from pawl.core.model.facts.add_ons import (
    KUBE_PROXY,
    KUBEADM_ADD_ONS,
    attempted_release,
    differs_from_kubeadm,
    name_of,
    release_of,
)
from pawl.core.model.facts.workloads import AddOn
from pawl.core.model.findings import Code
from pawl.core.model.plural import abbreviate
from pawl.core.model.redaction import seal_command
from pawl.core.model.settings.add_ons import HELM_RELEASE, AddOnConfig
from pawl.core.model.similar_findings import describe_unread
from pawl.core.model.version import Version, has_reached
from pawl.core.rules.add_ons import unfinished_remedy
from pawl.core.steps import component, kubeadm_objects, proxy_rollout, staging
from pawl.core.steps.destinations import admits_new_pods
from pawl.core.steps.executors import performs
from pawl.core.steps.kubeadm import is_superseded, require_kubeadm
from pawl.core.steps.pod_network import require_pod_network

INSTANCE_POLL_SECONDS = 5.0
"""Static pods, units and Helm releases are polled slowly, because each poll lists many objects."""
HELM_STARTED = "helm started"
"""The milestone of a step that may have left a pending revision in its Helm release."""


@performs(UpgradeAddOns)
async def upgrade_add_ons(action: UpgradeAddOns, ctx: Context) -> str:
    """Upgrade the installed kubeadm add-ons, kube-proxy and CoreDNS. kube-proxy goes first, because
    its rollout is slower.

    Missing add-ons are skipped. kubeadm would reinstall them, even if a network plugin has replaced
    kube-proxy (kubernetes/kubeadm#3137).
    """
    kubeadm, host, version = require_kubeadm(ctx), action.host, action.target
    config = await ctx.ports.kube.kubeadm_state()
    if is_superseded(ctx, version, config):
        return f"kubeadm-config already specifies Kubernetes {config.version}."
    if config.version != version:
        raise StepFailed(
            suggestion(
                t"kubeadm-config specifies {config.version or 'no version'} instead of {version}, "
                t"so kubeadm would install the wrong kube-proxy. Run `pawl runs abort`, then "
                t"`pawl plan {ctx.plan.target.options:raw}`."
            )
        )
    release = None
    if host:
        await staging.ensure_staged(ctx, *action.installs(ctx.state))
        release = component.approved_release(ctx, host, "kubelet", version)
    found = [await ctx.ports.add_ons.read(w) for w in KUBEADM_ADD_ONS if w in action.old]
    managed = {
        a.workload: KUBEADM_ADD_ONS[a.workload] for a in found if a and not a.externally_managed
    }
    previewed = await kubeadm_objects.preview(ctx, [ctx.step]) if managed else []
    updates = {update.part: update for update in previewed if update.part in managed.values()}
    for workload, name in managed.items():
        target = f"{host or 'runner'} {name} {version}"
        conditions = [partial(admits_new_pods, ctx, managed), partial(_is_managed, ctx, workload)]
        async with gate.destructive(
            ctx, "kubeadm-upgrade", target, conditions, on_host=bool(host)
        ) as permit:
            if release:
                await kubeadm.upgrade(host, name, release, permit.epoch, updates.get(name))
            elif name in updates:
                await kubeadm.write(updates[name])
        if name in updates:
            kubeadm_objects.report_unannounced(ctx, updates[name])
    note = "".join(
        [
            await _wait_for_rollout(ctx, w, action.limits or {}, may_lag=True)
            for w in reversed(managed)
        ]
    )
    for workload, name in managed.items():
        add_on = await _read(ctx, workload)
        if differs_from_kubeadm(add_on, config, Version.parse(version)):
            raise StepFailed(
                f"kubeadm {version} succeeded, but {name} runs "
                f"{release_of(add_on) or 'an image without a version'}. Check whether another "
                f"tool or an admission webhook changes {workload}, then run `pawl run`."
            )
    for update in updates.values():
        for change in await kubeadm.differences(update):
            ctx.report_change(change)
    if not managed:
        return "this cluster no longer has a kube-proxy or CoreDNS that kubeadm manages."
    await require_pod_network(ctx)
    return f"upgraded {' and '.join(sorted(managed.values()))} with kubeadm {version}.{note}"


@performs(SetAddOnImages)
async def set_add_on_images(action: SetAddOnImages, ctx: Context) -> str:
    workload = action.workload
    kubeadm, updates = ctx.ports.kubeadm, []
    if (await _read(ctx, workload)).images != action.images:
        updates = await kubeadm_objects.preview(ctx, [ctx.step])
        conditions = [partial(admits_new_pods, ctx, [workload])]
        async with gate.destructive(ctx, "set-images", workload, conditions, on_host=False):
            if kubeadm and updates:
                await kubeadm.write(*updates)
            else:
                await ctx.ports.add_ons.set_images(workload, action.images)
    await _wait_for_rollout(ctx, workload, action.limits or {})
    for change in await kubeadm.differences(*updates) if kubeadm and updates else ():
        ctx.report_change(change)
    return f"{name_of(workload)} runs {', '.join(image for _, image in action.images)} everywhere."


@performs(ApplyCrds)
async def apply_crds(action: ApplyCrds, ctx: Context) -> str:
    """Apply the approved CRDs of a chart, and wait until the API server serves them."""
    settings, port = _approved_settings(action, ctx), ctx.ports.add_ons
    running = release_of(await _read(ctx, action.workload))
    if running != action.new and has_reached(running, "", action.new):  # The journal was lost.
        return f"{name_of(action.workload)} already runs {running}."
    crds = await port.chart_crds(settings, action.chart)
    if missing := [name for name in action.names if name not in crds]:
        raise StepFailed(
            f"chart {action.chart} no longer has the CRD {missing[0]}. The chart or the release's "
            "values have changed. Create a new plan."
        )
    ctx.safe_point()

    async def is_unchanged() -> Verdict:
        return _runs_planned_version(action, await _read(ctx, action.workload))

    async def blocker() -> str | None:
        ctx.safe_point()
        waiting = [name for name in action.names if not await port.is_established(name)]
        return f"CRD {waiting[0]} is not established" if waiting else None

    async with gate.destructive(ctx, "apply-crds", action.workload, [is_unchanged], on_host=False):
        diffs = await port.apply_crds(settings, [crds[name] for name in action.names])
    _report_unannounced(diffs, ctx)
    if reason := await ctx.poll(blocker, settings.timeout, POLL_SECONDS):
        raise StepFailed(f"{reason}. Check it with `kubectl describe crd`, then run `pawl run`.")
    return f"applied {abbreviate(action.names)}."


@performs(InstallAddOn)
async def install_add_on(action: InstallAddOn, ctx: Context) -> str:
    """Install a new version of a cluster add-on, once the add-on is healthy and its install command
    passes a dry run for both the old and the new version.

    A downgrade skips these checks, because the add-on may be broken.
    """
    workload, name, settings = (
        action.workload,
        name_of(action.workload),
        _approved_settings(action, ctx),
    )
    found = await _read(ctx, workload)
    running = attempted_release(found) or release_of(found)
    if running in action.later:  # The journal was lost.
        return f"{name} already runs {running}."
    if settings.release:
        await _wait_for_helm(action, settings, ctx)
        found = await _read(ctx, workload)
        running = attempted_release(found) or release_of(found)
    if running == action.old and not action.is_rollback:
        await _check_upgrade(action, settings, ctx)
    if settings.release:
        await _deploy_release(action, settings, ctx)
    else:
        await _run_command(action, settings, ctx)
    await _wait_for_rollout(ctx, workload)
    await require_pod_network(ctx)
    return f"{name} runs {action.new} everywhere."


async def _check_upgrade(action: InstallAddOn, settings: AddOnConfig, ctx: Context) -> None:
    """Wait until the add-on is healthy, and make a dry run of its install command."""
    name = name_of(action.workload)
    await _wait_for_rollout(ctx, action.workload)
    if settings.release:
        await gate.require(ctx, partial(_can_install, action, ctx))
        await _require_announced_edits(settings, await _chart(action, settings, ctx), ctx)
    else:
        for version in (action.old, action.new):
            ctx.waiting(f"a dry run of the command that installs {name} {version} is in progress.")
            await ctx.ports.add_ons.install(settings, version, dry_run=True)
    ctx.safe_point()


async def _require_announced_edits(settings: AddOnConfig, chart: str, ctx: Context) -> None:
    """Make Helm's dry run, and raise `StepFailed` if it reverts a manual edit that was made after
    the plan."""
    edits = await ctx.ports.add_ons.reverted_edits(settings, chart)
    announced = ctx.plan.changes_of(ctx.step.id)
    # A diff hides most values, so a new edit can look like a change that the chart makes anyway.
    has_planned_edits = any(
        (f.code, f.subject) == (Code.HELM_REVERTS_EDIT, f"add-on {settings.workload}")
        and (f.waived or ctx.plan.is_rollback)
        for f in ctx.plan.findings
    )
    for edit in edits if announced else ():
        # Only the values that are lost count, because a chart can generate the new ones.
        lost = [line for line in edit.diff if not line.lstrip().startswith("+")]
        planned = announced.get(edit.subject, ()) if has_planned_edits else ()
        if edit.is_manual and exceeding(lost, planned):
            raise StepFailed(
                f"Helm would overwrite {abbreviate(fields_of(edit.diff))} of {edit.subject}, which "
                "was edited after the plan was made. Add the edit to the release's values with "
                "`helm upgrade` and the current chart, or revert it. Then run `pawl run`."
            )


def _report_unannounced(diffs: Mapping[str, Diff], ctx: Context) -> None:
    """Report the fields that a Helm or CRD step has changed, and that its plan did not list."""
    announced = ctx.plan.changes_of(ctx.step.id)
    for subject, diff in diffs.items() if announced else ():  # Otherwise, no chart was rendered.
        if lines := unannounced(diff, announced.get(subject, ())):
            ctx.report_change(UnannouncedChange(subject=subject, diff=lines))


async def _run_command(action: InstallAddOn, settings: AddOnConfig, ctx: Context) -> None:
    workload, name = action.workload, name_of(action.workload)
    ctx.waiting(f"the command that installs {name} {action.new} is running.")
    target, conditions = f"{workload} {action.new}", [partial(_can_install, action, ctx)]
    async with gate.destructive(ctx, "install-add-on", target, conditions, on_host=False):
        await ctx.ports.add_ons.install(settings, action.new)
    if action.instances:
        await _wait_for_instances(action, ctx)
    if (running := release_of(await _read(ctx, workload))) != action.new:
        raise StepFailed(
            f"the command that installs {name} {action.new} succeeded, but {workload} runs "
            f"{running or 'an image without a version'}. Check the add-on's `install` in pawl.yaml."
        )


async def _wait_for_helm(action: InstallAddOn, settings: AddOnConfig, ctx: Context) -> None:
    """Wait until a release has no pending operation, except one of pawl's that was killed."""

    async def pending_operation() -> str | None:
        ctx.safe_point()
        helm = (await _read(ctx, action.workload)).helm
        return (
            f"Helm release {settings.release} is {helm.status}"
            if helm and helm.is_pending
            else None
        )

    # Helm can outlive a killed pawl process. It was killed too if it exceeds its own timeout.
    why = await ctx.poll(pending_operation, settings.timeout, INSTANCE_POLL_SECONDS)
    if why and not await _has_own_pending_upgrade(action, ctx):
        found = await _read(ctx, action.workload)
        revision = found.helm.revision if found.helm and not action.is_irreversible else 0
        remedy = unfinished_remedy(settings.release, revision, is_pending=True)
        raise StepFailed(f"{why}. {remedy} Then run `pawl run`.")


async def _has_own_pending_upgrade(action: InstallAddOn, ctx: Context) -> bool:
    """Return whether this step, or the run that it reverts, has left a pending Helm revision."""
    started = [action.new] if ctx.has_reached(HELM_STARTED) else []
    if (origin := ctx.plan.origin) and origin.run:
        steps = read_run_state(ctx.ports.journal, origin.run).steps.values()
        if any(HELM_STARTED in step.milestones and not step.done for step in steps):
            started.append(action.old)
    helm = (await _read(ctx, action.workload)).helm if started else None
    return helm is not None and helm.status == "pending-upgrade" and helm.attempted in started


async def _chart(action: InstallAddOn, settings: AddOnConfig, ctx: Context) -> str:
    """Return the planned chart version, or else the newest one that installs the target."""
    charts = action.charts
    if action.new not in charts:
        charts = dict(await ctx.ports.add_ons.charts(settings, action.new))
    if action.new not in charts:
        raise StepFailed(
            f"no version of the chart {settings.chart} installs {action.new}. Install that version "
            "with `helm upgrade`, then run `pawl run`."
        )
    return charts[action.new]


async def _deploy_release(action: InstallAddOn, settings: AddOnConfig, ctx: Context) -> None:
    """Change the version of a Helm release, and keep its current values.

    `helm rollback` would also restore the old values, and delete the objects that were added since.
    """
    workload = action.workload

    async def is_deployed() -> bool:
        helm = (await _read(ctx, workload)).helm
        return helm is not None and (helm.version, helm.status) == (action.new, "deployed")

    if await is_deployed():
        return
    conditions = [partial(_can_install, action, ctx)]
    await gate.require(ctx, *conditions)
    chart = await _chart(action, settings, ctx)
    was_killed = await _has_own_pending_upgrade(action, ctx)
    ctx.reach(HELM_STARTED)
    ctx.waiting(f"Helm is installing {name_of(workload)} {action.new}.")
    target = f"{workload} {action.new}"
    async with gate.destructive(ctx, "install-add-on", target, conditions, on_host=False):
        if was_killed:
            await ctx.ports.add_ons.unlock(settings)
        diffs = await ctx.ports.add_ons.install(settings, chart)
    _report_unannounced(diffs, ctx)
    if not await is_deployed():
        raise StepFailed(
            f"Helm succeeded, but release {settings.release} does not have version {action.new}. "
            "Check it with `helm history`."
        )


async def _is_managed(ctx: Context, workload: str) -> Verdict:
    """Check that an add-on still exists, and that no other tool has taken it over from kubeadm."""
    found = await ctx.ports.add_ons.read(workload)
    is_managed = found is not None and not found.externally_managed
    return HOLDS if is_managed else Violated(f"kubeadm no longer manages {workload}.")


def _runs_planned_version(action: InstallAddOn | ApplyCrds, found: AddOn) -> Verdict:
    for running in (release_of(found), attempted_release(found) or action.new):
        if running not in (action.old, action.new):
            return Violated(
                f"{name_of(action.workload)} runs {running or 'an image without a version'}, but "
                f"the plan changes it from {action.old} to {action.new}. It was changed outside "
                "pawl. Create a new plan.",
                "fail",
            )
    return HOLDS


async def _can_install(action: InstallAddOn, ctx: Context) -> Verdict:
    """Check that an add-on runs a planned version, is healthy if its upgrade has not begun, and
    can create new pods."""
    found = await _read(ctx, action.workload)
    if isinstance(verdict := _runs_planned_version(action, found), Violated):
        return verdict
    running = attempted_release(found) or release_of(found)
    if found.helm and (owner := found.helm.owner):
        return Violated(
            f"{owner} manages {action.workload}. Commit {action.describe_chart()} to Git, wait "
            f"until {owner} has deployed it, then run `pawl run`.",
            "pause",
        )
    is_upgrade = running != action.new and not action.is_rollback
    is_healthy = found.is_rolled_out(len(ctx.exclusion().dead_nodes))
    if is_upgrade and ctx.timeouts.daemonsets_ready and not is_healthy:
        return Violated(found.rolling)
    return await admits_new_pods(ctx, found.workloads)


def _approved_settings(action: InstallAddOn | ApplyCrds, ctx: Context) -> AddOnConfig:
    """Return an add-on's settings from pawl.yaml. Raises `StepFailed` if its install command
    differs from the one in the approved plan."""
    for settings in ctx.ports.config.add_ons:
        if (settings.workload, seal_command(settings.command)) == (action.workload, action.install):
            return settings
    raise StepFailed(
        f"the install command for {action.workload} in pawl.yaml differs from the approved one. "
        "Restore it, or create a new plan."
    )


async def _find(ctx: Context, workload: str) -> AddOn | None:
    if workload.split("/")[1] not in ("Pod", "Unit"):
        return await ctx.ports.add_ons.read(workload)
    await ctx.observe_all()
    found = ctx.state.add_on(workload)
    if found is None and not ctx.state.complete:
        raise Temporary(f"cannot read {workload}: {describe_unread(ctx.state.unread)}", 5.0)
    return found


async def _wait_for_instances(action: InstallAddOn, ctx: Context) -> None:
    """Wait until all static pods or systemd units of the add-on run the new version.

    The kubelet replaces a mirror pod some time after its manifest has changed, and does not
    recreate the pod if the manifest is invalid.
    """

    async def blocker() -> str | None:
        ctx.safe_point()
        found = await _find(ctx, action.workload)
        if found is None or found.instances < action.instances:
            return f"{action.workload} has fewer instances than the planned {action.instances}"
        if release_of(found) != action.new:
            return f"{action.workload} does not run {action.new}"
        return found.rolling or None

    if reason := await ctx.poll(blocker, ctx.timeouts.daemonsets_ready, INSTANCE_POLL_SECONDS):
        raise StepFailed(
            f"{reason}. Check its manifest or systemd unit on each host, then run `pawl run`. "
            f"{ctx.rollback_advice()}"
        )


async def _read(ctx: Context, workload: str) -> AddOn:
    found = await _find(ctx, workload)
    if found is None:
        raise StepFailed(f"{workload} no longer exists. Find out why, then create a new plan.")
    return found


async def _wait_for_rollout(
    ctx: Context, workload: str, limits: dict[str, int] | None = None, *, may_lag: bool = False
) -> str:
    """Wait until the workload's rollout is complete on all nodes but the skipped ones.

    If such nodes stall the rollout of kube-proxy, pawl replaces its pods, or returns a note if it
    `may_lag` behind. Raises `StepFailed` if the rollout makes no progress for
    `timeouts.daemonsets_ready` seconds. `limits` is the concurrency of kube-proxy in each pool.
    """
    attempted: dict[str, set[str]] = {}

    async def blocker() -> str | None:
        ctx.safe_point()
        add_on = await _read(ctx, workload)
        reason = add_on.rolling
        dead = len(ctx.exclusion().dead_nodes)
        is_stalled = not may_lag and 0 < dead == add_on.unready
        if workload == KUBE_PROXY and (is_stalled or (add_on.is_on_delete and add_on.outdated)):
            await proxy_rollout.replace_stalled_pod(ctx, dead)
        elif limits and workload == KUBE_PROXY and add_on.outdated:
            await proxy_rollout.replace_batch(ctx, limits, attempted)
            if reason and add_on.unready > 1:
                reason += proxy_rollout.SUSPENDED
        return None if add_on.is_rolled_out(dead) else reason

    every = INSTANCE_POLL_SECONDS if workload.split("/")[1] == HELM_RELEASE else POLL_SECONDS
    seconds = ctx.timeouts.daemonsets_ready
    progressed_at = ctx.now()
    seen: set[str] = set()  # A crash loop alternates between two states, which is not progress.
    while seconds and (reason := await blocker()):
        ctx.waiting(reason)
        reason = reason.removesuffix(proxy_rollout.SUSPENDED)
        if reason not in seen:
            seen.add(reason)
            progressed_at = ctx.now()
        if (waited := ctx.now() - progressed_at) < seconds:
            await ctx.sleep(poll_pause(every, waited))
            continue
        known_dead = set(ctx.exclusion().dead_nodes)
        await ctx.observe_all()
        if set(ctx.exclusion().dead_nodes) - known_dead:  # It has failed during the rollout.
            progressed_at = ctx.now()
            continue
        namespace, kind, name = reason.partition(": ")[0].split("/")
        remedy = suggestion(t"Check `kubectl -n {namespace} describe {kind.lower()}/{name}`")
        # The pod on a dead node never terminates, and counts against the DaemonSet's
        # maxUnavailable (kubernetes/kubernetes, pkg/controller/daemon/update.go).
        dead = ctx.exclusion().dead_nodes
        if 0 < (await _read(ctx, workload)).unready <= len(dead):
            if workload == KUBE_PROXY and may_lag:
                ctx.record(ProxyRolloutStalled(nodes=tuple(dead), **ctx.stamp()))
                return f" The rollout is stalled until {abbreviate(dead)} is Ready or deleted."
            remedy = f"Repair or delete {abbreviate(dead)}, or raise the DaemonSet's maxUnavailable"
        raise StepFailed(
            f"{reason}, with no progress for {seconds:.0f} s. {remedy}, then run `pawl run`. "
            f"{ctx.rollback_advice()}"
        )
    return ""
