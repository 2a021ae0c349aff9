"""Plans the inventory changes that keep Kubespray's playbooks from reverting an upgrade.

Kubespray installs the versions in its inventory, even if newer ones are running. It derives the
default versions of etcd and of the pause image from `kube_version`. The variable names are those of
roles/kubespray_defaults in Kubespray 2.31.

A playbook that installs an older minor version of etcd stops every member. Wherever a run stops,
the inventory must therefore name no older minor version than any member runs. pawl raises
`etcd_version` before the first member of each new minor version, and lowers it only at the end.
"""

import re
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from pawl.core.model.actions import STAGING_ACTIONS, InstallAddOn, UpdateInventory
from pawl.core.model.actions.installer import PLAIN_VALUE
from pawl.core.model.facts import flags
from pawl.core.model.facts.add_ons import name_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.kubespray import API_SERVER_ARGS, Kubespray, Variables, yaml_lines
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plan import Plan, Step, Target
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.planning.draft import Draft
from pawl.core.release_data.checksums import published_checksums
from pawl.core.release_data.known_problems import known_problems
from pawl.core.rules import graceful_stop, versions

_ADD_ONS = {
    "calico-node": "calico_version",
    "cilium": "cilium_version",
    "coredns": "coredns_version",
    "kube-flannel": "flannel_version",
    "metrics-server": "metrics_server_version",
}
_ETCD_CHECKSUM = "etcd_binary_checksum"
_UNPREFIXED_SINCE = Minor(1, 32)
"""The first Kubernetes version that needs Kubespray 2.28, which removed the "v" from versions."""
_UNPREFIXED = ("containerd_version", "pod_infra_version")
_SUBJECT = "Kubespray inventory"
_FINAL_STEP = "inventory/update"


def uses_kubespray(state: ClusterState, config: Config) -> bool:
    """Return whether pawl.yaml or the installation shows that Kubespray manages the cluster."""
    files = {flags.value_of(h.component("kubelet").flags, "--config") for h in state.hosts}
    return config.kubespray is not None or config.layout.is_kubespray(files)


def newest_release(kubespray: Kubespray, limit: Version) -> Version:
    """Return the newest patch release of Kubernetes or etcd up to `limit` that Kubespray can
    install and that has no known bug. Return `limit` if there is none."""
    listed = kubespray.releases.get("kube_version" if limit.major == 1 else "etcd_version", ())
    patches = (v for v in listed if v.minor_line == limit.minor_line and v <= limit)
    return max((v for v in patches if not known_problems("etcd", v)), default=limit)


def inventory_blockers(state: ClusterState, target: Target, config: Config) -> Iterator[Finding]:
    """Report an etcd minor upgrade for which pawl cannot update the inventory."""
    oldest, goal = _oldest_etcd(state), minor_of(target.etcd)
    if not (oldest and goal and goal > oldest and target.includes("etcd")):
        return
    # For a static pod, the playbooks run kubeadm, which never downgrades etcd.
    has_units = any(not state.installed(m.host, "etcd").pod for m in state.members)
    if has_units and uses_kubespray(state, config) and not _has_inventory(config):
        yield finding(
            Code.KUBESPRAY_REVERTS,
            _SUBJECT,
            f"is not set in pawl.yaml. After the upgrade to etcd {goal}, a playbook that installs "
            f"{oldest} would stop every etcd member and the Kubernetes API.",
            "Set kubespray.inventory in pawl.yaml, so that pawl updates it. Otherwise, set "
            f"etcd_version to {target.etcd} in the inventory now, and waive this finding.",
        )


def plan_inventory(draft: Draft, before: ClusterState) -> None:
    """Add the steps that update the inventory. `before` precedes the draft's first step."""
    if not (_has_inventory(draft.config) and _installs_releases(draft.target, draft.steps)):
        return
    final = _final_update(draft, draft.steps)
    # A machine that verifies a stored plan may not have the inventory.
    is_outdated = _FINAL_STEP in draft.stored_steps or bool(
        draft.kubespray.hosts
        and draft.kubespray.outdated(variables(final, draft.kubespray, before))
    )
    if draft.steps or is_outdated:
        draft.steps = list(_with_etcd_updates(draft, before))
        why = (
            "Writes the cluster's versions to the Kubespray inventory, so that playbooks keep them."
        )
        draft.add(_FINAL_STEP, final, phase="verify", why=why)


def _with_etcd_updates(draft: Draft, before: ClusterState) -> Iterator[Step]:
    """Yield the draft's steps, and an inventory update before each new etcd minor version."""
    minor = _oldest_etcd(before)
    for step in draft.steps:
        installs = () if isinstance(step.action, STAGING_ACTIONS) else step.action.installs(before)
        releases = [i.version for i in installs if i.component == "etcd"]
        release = max(releases, key=Version.parse, default="")
        if not (release and minor and Minor.parse(release) > minor):
            yield step
            continue
        minor = Minor.parse(release)
        # Nothing on the workstation may block a rollback.
        action = UpdateInventory(
            versions={"etcd_version": release}, is_required=not draft.is_rollback
        )
        update = Step(
            id=f"inventory/etcd/{release}",
            phase=step.phase,
            action=action,
            after=step.after,
            why=f"Writes etcd {release} to the Kubespray inventory first, because a playbook that "
            "installs an older minor version stops every member.",
            disruption="none",
            seconds=action.SECONDS,
        )
        yield update
        yield replace(step, after=(*step.after, update.id))


def variables(update: UpdateInventory, kubespray: Kubespray, state: ClusterState) -> Variables:
    """Return an update's variables in the format of the operator's Kubespray release."""
    prefix = kubespray.prefix
    if prefix is None:
        running = versions.running(state).get("kube-apiserver", ("",))[-1]
        minor = minor_of(update.versions.get("kube_version", running))
        prefix = "v" if minor and minor < _UNPREFIXED_SINCE else ""
    found: Variables = {
        name: version if name in _UNPREFIXED else prefix + version
        for name, version in update.versions.items()
    }
    if "etcd_version" in update.versions:
        etcd = prefix + update.versions["etcd_version"]
        if _needs_etcd_checksum(etcd, kubespray):
            found[_ETCD_CHECKSUM] = _etcd_checksum(etcd, state)
    if update.api_server_args:
        found[API_SERVER_ARGS] = update.api_server_args
    return found


def with_inventory(plan: Plan, draft: Draft) -> Plan:
    """Return the plan with PAWL-U021, and with the lines that the inventory needs. The operator
    sees those lines only if pawl does not write them."""
    if not _installs_releases(plan.target, plan.steps):
        return plan
    kubespray = draft.kubespray
    wanted = variables(_final_update(draft, plan.steps), kubespray, draft.state)
    plan = replace(plan, findings=(*plan.findings, *_unlisted_releases(wanted, kubespray)))
    if not kubespray.outdated(wanted):
        return plan
    plan = replace(plan, kubespray_inventory=tuple(yaml_lines(wanted)))
    if _has_inventory(draft.config):
        return plan
    return with_manual_update(plan, "is not set in pawl.yaml (kubespray.inventory).")


def with_manual_update(plan: Plan, cause: str) -> Plan:
    """Return the plan with a warning that pawl cannot update the inventory because of `cause`."""
    if any(f.code == Code.KUBESPRAY_REVERTS for f in plan.findings):
        return plan
    warning = finding(
        Code.KUBESPRAY_REVERTS,
        _SUBJECT,
        f"{cause} A playbook with an outdated inventory reverts versions and settings.",
        "After the run, commit the report's inventory lines before anyone runs a playbook.",
        warn=True,
    )
    return replace(plan, findings=(warning, *plan.findings))


def version_prefix(upgrade: Plan) -> str | None:
    """Return the version prefix that an upgrade used, or None if it is unknown. A rollback uses
    the same Kubespray release."""
    if upgrade.kubespray_inventory:
        return "v" if "kube_version: v" in "".join(upgrade.kubespray_inventory) else ""
    minor = minor_of(upgrade.target.kubernetes)
    return "" if minor and minor >= _UNPREFIXED_SINCE else None


def _has_inventory(config: Config) -> bool:
    return bool(config.kubespray and config.kubespray.inventory)


def _installs_releases(target: Target, steps: Sequence[Step]) -> bool:
    runtimes = (step.action.maintenance.containerd for step in steps)
    return bool(target.kubernetes or target.etcd) or any(runtimes)


def _oldest_etcd(state: ClusterState) -> Minor | None:
    found = (versions.version_of("etcd", member, state) for member in state.members)
    return min((version.minor_line for version in found if version), default=None)


def _final_update(draft: Draft, steps: Sequence[Step]) -> UpdateInventory:
    """Return the update for the predicted state after the steps."""
    running = versions.running(draft.state)
    components = {"kube_version": "kube-apiserver", "etcd_version": "etcd"}
    found = {name: running[c][-1] for name, c in components.items() if running.get(c)}
    actions = [step.action for step in steps]
    for action in actions:
        if isinstance(action, InstallAddOn) and (name := _ADD_ONS.get(name_of(action.workload))):
            found[name] = action.new.removeprefix("v")
    runtimes = (action.maintenance.containerd for action in actions)
    found["containerd_version"] = next(filter(None, runtimes), draft.target.containerd)
    # With a new pause image, cluster.yml restarts the container runtime on all nodes at once.
    tags = sorted(use.pause_tag for use in draft.uses if use.pause_tag)
    found["pod_infra_version"] = max(dict.fromkeys(tags), key=tags.count, default="")
    return UpdateInventory(
        versions={name: value for name, value in found.items() if re.match(PLAIN_VALUE, value)},
        api_server_args=_shutdown_arguments(draft.state),
    )


def _needs_etcd_checksum(version: str, kubespray: Kubespray) -> bool:
    if any(kubespray.values(_ETCD_CHECKSUM)):  # it belongs to the inventory's etcd_version
        return kubespray.values("etcd_version") != {version}
    return Version.parse(version) not in kubespray.releases.get("etcd_version", ())


def _etcd_checksum(version: str, state: ClusterState) -> str:
    """Return the checksum of the official archive, or a URL from which Ansible reads it."""
    architectures = {h.architecture or "amd64" for h in state.hosts if "etcd" in h.roles}
    rows = [published_checksums("etcd", version.lstrip("v"), f"linux-{a}") for a in architectures]
    known = rows[0].archive if len(rows) == 1 and rows[0] else ""
    checksum = known or "sha256:{{ etcd_download_url | dirname }}/SHA256SUMS"
    # The releases that prefix versions with "v" add the algorithm themselves.
    return checksum.removeprefix("sha256:") if version.startswith("v") else checksum


def _shutdown_arguments(state: ClusterState) -> dict[str, str]:
    return {
        flag.removeprefix("--"): value
        for server in state.api_servers
        for flag in (graceful_stop.DELAY, graceful_stop.WATCHES)
        if (value := flags.value_of(state.installed(server.host, "kube-apiserver").flags, flag))
        if re.match(PLAIN_VALUE, value)
    }


def _unlisted_releases(wanted: Variables, kubespray: Kubespray) -> Iterator[Finding]:
    """Report releases without checksums. For etcd, the inventory lines supply the checksum."""
    for name, option in (("kube_version", "--to"), ("containerd_version", "--containerd")):
        if name not in wanted or not (listed := kubespray.releases.get(name)):
            continue
        version = Version.parse(str(wanted[name]))
        if version not in listed:
            nearest = max((v for v in listed if v.minor_line == version.minor_line), default=None)
            yield finding(
                Code.KUBESPRAY_UNSUPPORTED,
                f"{name} {version}",
                "has no checksum in your Kubespray checkout, so its playbooks will fail.",
                "Update Kubespray to a release that supports this version"
                + (f", or plan with `{option} {nearest}`." if nearest else "."),
            )
