"""Check whether a cluster is ready to return to the previous minor version.

The checks compare the cluster with the release data, and a rehearsal finds the remaining problems.
Both only read from the cluster.
"""

from collections.abc import Iterable, Iterator, Sequence

from msgspec import UNSET
from msgspec.structs import replace

from pawl.app.check.inventory import load_ownership, owner_lookup
from pawl.app.check.plan_evidence import validate_flags_locally
from pawl.app.check.release_data import load_addon_table, release_data_for
from pawl.app.check.waivers import load as load_waivers
from pawl.app.cluster import Cluster
from pawl.app.planning.late_findings import with_findings
from pawl.app.planning.plan import skipped_checks
from pawl.app.rollbacks.rehearsal import RollbackRehearsal
from pawl.check.adapters.rollback import check_objects, find_downgrade, unread_source
from pawl.check.inventory.facts import InventoryFacts
from pawl.check.ports.scan import AuditLogs
from pawl.check.rollback.components import add_on_findings, new_settings
from pawl.check.rollback.objects import ObjectCheck
from pawl.check.rollback.versions import Downgrade
from pawl.core.model.actions import BackupEtcd, CheckRollbackReadiness, RepairComponent
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, Location, Subject, finding
from pawl.core.model.plan import Plan, SkippedCheck, Step
from pawl.core.model.settings.layout import CONTROL_PLANE, WORKER
from pawl.core.model.version import Version
from pawl.core.planning.repair import repair_blockers
from pawl.core.ports.artifacts import ArtifactProgress, ProgressCallback, ignore_progress
from pawl.core.ports.inuse import HostConfigSnapshot
from pawl.core.preflight.incident import incident_findings
from pawl.core.report.runbook import OwnerLookup
from pawl.core.rules import health
from pawl.core.rules.removed import ComponentUpgrade, security_remedy

REHEARSAL_SECONDS = 105.0
"""The duration of a rollback's rehearsal for a test cluster, on two cores."""


async def with_readiness(
    cluster: Cluster,
    plan: Plan,
    state: ClusterState,
    report: ProgressCallback = ignore_progress,
    *,
    is_preview: bool = True,
) -> Plan:
    """Return a plan that lowers the API servers' minor version, with its readiness findings.

    Args:
        plan: The rollback plan. Its target is the old Kubernetes release.
        state: The cluster state from which the plan was made.
        report: Receives the progress of the checks and the rehearsal.
        is_preview: If false, the plan starts now, so a later step rehearses it if possible.

    Raises:
        Refused: A blocker has no waiver. The error lists all such blockers.
    """
    config, old = cluster.config, Version.parse(plan.target.kubernetes)
    report(ArtifactProgress(text=f"Checking whether the cluster is ready for Kubernetes {old}"))
    readings = [r for r in await cluster.read_host_usage() if state.host(r.use.host)]
    host, new, downgrade = find_downgrade(release_data_for(config), state, readings, old)
    skipped = {name: why for name, why in skipped_checks((), config).items() if name != "changelog"}
    objects, facts = ObjectCheck(downgrade), InventoryFacts()
    found = [*incident_findings(plan, state, config), *repair_blockers(state, plan)]
    if not downgrade.data.covers(downgrade.new):
        found.append(
            unread_source("release data", f"this pawl version ends at {downgrade.data.newest}")
        )
    api_problem = _api_problem(plan, state)
    from_api: list[Finding] = []
    if api_problem:
        skipped |= dict.fromkeys(("scan", "inventory"), api_problem)
    if "scan" not in skipped:
        from_api += await check_objects(cluster.object_source(state, host), objects)
    if "hosts" not in skipped:
        found += await _check_settings(cluster, plan, state, readings, downgrade)
    if "inventory" not in skipped:
        try:
            facts = await cluster.inventory_source(None, AuditLogs(), clients=False).read()
        except PawlError as error:
            from_api.append(unread_source("add-ons", str(error)))
        # The API servers that a repair replaces cannot report their metrics.
        down = [a.url for a in state.api_servers if plan.is_repair and a.url and not a.ready]
        unread = (each for each in facts.unread if not each.source.endswith(tuple(down)))
        from_api += (unread_source(each.source, each.why) for each in unread)
        addons = load_addon_table(config.findings.addons)
        found += add_on_findings(facts, addons, new, old, _reverted_add_ons(plan, state))
    complete = [each for each in from_api if each.code != Code.READINESS_UNREAD]
    if complete != from_api and await _has_lost_api_server(cluster, state):
        api_problem, from_api = "an API server failed during the checks", complete
    found += [*from_api, _unchecked_objects(plan, api_problem)] if api_problem else from_api
    accepted = load_waivers(config.findings.waivers, skip_invalid=True).by_code
    rehearsal, reason = RollbackRehearsal(cluster, plan, state, readings, objects), ""
    may_wait = config.etcd is not None and not (
        is_preview or rehearsal.earlier_result() or cluster.sandbox_blocker()
    )
    if plan.is_repair:
        reason = "a repair does not wait for it"
        # The approval of the repair accepts what is unknown, but not what is known to be harmful.
        found = [
            f.as_warning(is_incident=True) if f.code == Code.READINESS_UNREAD else f for f in found
        ]
    elif api_problem:
        reason = api_problem
    elif plan.target.emulate:
        reason = "it precedes the old API server binary, which this plan does not start"
    elif may_wait and any(isinstance(s.action, CheckRollbackReadiness) for s in plan.steps):
        plan = replace(plan, steps=tuple(map(_with_rehearsal, plan.steps)))
    else:
        rehearsed, reason = await rehearsal.findings(accepted, report)
        found += rehearsed
    skipped |= {"rehearsal of the rollback": reason.rstrip(".")} if reason else {}

    lookup = owner_lookup(facts, load_ownership(config.findings.owners))
    owned = sorted(_with_owners(found, objects, lookup), key=lambda f: (f.severity.rank, f.code))
    gaps = (SkippedCheck(name=name, why=why) for name, why in skipped.items())
    plan = replace(plan, skipped_checks=(*plan.skipped_checks, *gaps))
    return with_findings(cluster, plan, state, owned)


def _with_rehearsal(step: Step) -> Step:
    if not isinstance(step.action, CheckRollbackReadiness):
        return step
    why = f"{step.why} Rehearses the old API server on an etcd snapshot."
    step = replace(step, action=CheckRollbackReadiness(rehearse=True), why=why)
    return replace(step, seconds=REHEARSAL_SECONDS, estimate_source="default", estimate=UNSET)


async def check_again(
    cluster: Cluster, plan: Plan, state: ClusterState, *, rehearse: bool
) -> tuple[list[Finding], str]:
    """Check the objects during a rollback. See `ClusterPorts.rollback_findings`."""
    config, old = cluster.config, Version.parse(plan.target.kubernetes)
    readings = [r for r in await cluster.read_host_usage() if state.host(r.use.host)]
    host, _, downgrade = find_downgrade(release_data_for(config), state, readings, old)
    objects = ObjectCheck(downgrade)
    found = await check_objects(cluster.object_source(state, host), objects)
    if not rehearse:
        return found, ""
    accepted = load_waivers(config.findings.waivers, skip_invalid=True).by_code
    rehearsal = RollbackRehearsal(cluster, plan, state, readings, objects)
    rehearsed, reason = await rehearsal.findings(accepted)
    return [*found, *rehearsed], reason


def _api_problem(plan: Plan, state: ClusterState) -> str:
    """Return why the objects are not checked, or "" if they are."""
    if not state.has_api:
        return "the API is down"
    servers = (health.assess(state, a.host, health.API_SERVER) for a in state.api_servers)
    is_flapping = any(each.status == "unstable" for each in servers)
    return "the API is unstable" if plan.is_repair and is_flapping else ""


async def _has_lost_api_server(cluster: Cluster, before: ClusterState) -> bool:
    """Return whether an API server has failed or restarted since an observation."""
    hosts = [server.host for server in before.api_servers if server.ready]
    now, name = await cluster.observer.refresh(before, *hosts), health.API_SERVER
    return any(
        not health.works(now, host, name)
        or now.installed(host, name).restarts != before.installed(host, name).restarts
        for host in hosts
    )


def _unchecked_objects(plan: Plan, problem: str) -> Finding:
    old = Version.parse(plan.target.kubernetes)
    new, remedy = old.minor_line + 1, "Repeat the command, which then begins with a repair."
    if plan.is_repair:
        has_snapshot = any(isinstance(step.action, BackupEtcd) for step in plan.steps)
        snapshot = "The repair begins with" if has_snapshot else "Before the repair, take"
        remedy = f"Running this plan accepts the risk. {snapshot} an etcd snapshot."
    return finding(
        Code.READINESS_UNREAD,
        f"objects of Kubernetes {new}",
        f"cannot be checked, because {problem}. Kubernetes {old} hides the objects and "
        f"fields that only {new} supports, and may fail if the cluster has ever run {new + 1}.",
        remedy,
    )


async def _check_settings(
    cluster: Cluster,
    plan: Plan,
    state: ClusterState,
    readings: Sequence[HostConfigSnapshot],
    downgrade: Downgrade,
) -> list[Finding]:
    """Compare the hosts' settings with the release data, and then test them with old binaries.

    A repair over SSH is checked only for what it starts, and tests the binaries on the hosts.
    """
    old = Version.parse(plan.target.kubernetes)
    repairs = [s.action for s in plan.steps if isinstance(s.action, RepairComponent)]
    started = {(it.host, it.component) for it in repairs}
    readings = [r for r in readings if not repairs or any(it.host == r.use.host for it in repairs)]
    api = await cluster.api_facts() if state.has_api and not repairs else None
    joining = [api.kubelet_config] if api and api.kubelet_config else []

    def report(
        host: str, name: str, problem: str, where: Location | str, remedy: str | None
    ) -> Finding:
        # pawl cannot read the settings of the template that replaces a machine.
        is_replaced = bool((facts := state.host(host)) and facts.group)
        if remedy is None and is_replaced:
            remedy = "Check that the template for the old version does not have this setting."
        elif remedy is None and any(use.host == host for use in joining):
            remedy = "Remove the setting from the ConfigMap, or new nodes will fail to join."
        elif remedy is None:
            remedy = "Remove the setting and restart the component, one host at a time."
        subject = Subject(name, host=host, part=f"{where} {problem}")
        return finding(
            Code.SETTING_NEEDS_NEW, subject, problem, remedy, warn=is_replaced, where=where
        )

    names, proxies = (*CONTROL_PLANE, *WORKER), api.proxies if api else ()
    uses = (*(reading.use for reading in readings), *(proxies or ()), *joining)
    found = [
        report(
            use.host,
            name,
            f"uses {setting}, which {name} {old} does not have.",
            where,
            security_remedy(setting),
        )
        for use in uses
        for name in names
        if not repairs or (use.host, name) in started
        for setting, where in new_settings(
            ComponentUpgrade(use, name, downgrade.old, downgrade.data)
        )
    ]
    if not (found or repairs) and "binaries" not in cluster.config.findings.skip:
        binaries = [(name, str(old)) for name in names if any(r.use.of(name) for r in readings)]
        _, _, rejected = await validate_flags_locally(
            cluster.flag_validator, readings, binaries, ""
        )
        # The error can concern any setting, including one that must never be removed.
        correct = "Correct the setting, so that both versions accept it, one host at a time."
        found += (
            report(
                r.host, r.component, f"would not start with {old}: {r.complaint}", r.where, correct
            )
            for r in rejected
        )
    if proxies is None:
        found.append(unread_source("kube-proxy configuration", "an API request failed."))
    unread = (unread_source(f"{u.source} on {use.host}", u.why) for use in uses for u in use.unread)
    return [*found, *unread]


def _reverted_add_ons(plan: Plan, state: ClusterState) -> set[str]:
    after = state
    for step in plan.steps:
        after = step.action.after(after)
    # PAWL-B011 and PAWL-B020 cover the add-ons that stay new until the rest of the rollback.
    later = set(KUBEADM_ADD_ONS if plan.is_repair or plan.target.emulate else ())
    if plan.is_repair and (previous := plan.target.previous):
        later |= {change.workload for change in previous.add_ons if not change.is_irreversible}
    reverted = [a for a in state.add_ons if a.workload in later or after.add_on(a.workload) != a]
    return {name for add_on in reverted for name in add_on.workloads}


def _with_owners(
    found: Iterable[Finding], objects: ObjectCheck, lookup: OwnerLookup
) -> Iterator[Finding]:
    """Yield the first finding for each problem, with the object's owner or else its writers."""
    unique: dict[tuple[str, str], Finding] = {}
    for each in found:
        unique.setdefault((each.subject, each.about.part or each.message), each)
    for each in unique.values():
        about, writers = each.about, objects.writers.get(each.subject)
        owner = objects.owners.get(each.subject) or lookup(about.namespace, about.kind, about.name)
        origin = f" Owner: {owner}." if owner else f" Written by {writers}." if writers else ""
        yield replace(each, message=f"{each.message.rstrip('.')}.{origin}")
