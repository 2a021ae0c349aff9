"""Plans the inventory changes that keep Kubespray's playbooks from reverting an upgrade.

Kubespray installs the versions in its inventory, even if newer ones are running. It derives the
default versions of etcd and of the pause image from `kube_version`. The variable names are those of
roles/kubespray_defaults in Kubespray 2.31.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from pawl.core.model.actions import InstallAddOn
from pawl.core.model.facts import flags
from pawl.core.model.facts.add_ons import name_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.facts.kubespray import API_SERVER_ARGS, Kubespray
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plan import Plan
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Minor, Version, minor_of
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
_PLAIN = re.compile(r"[\w.+-]{1,64}", re.ASCII)
"""The values from the cluster that are safe in an inventory, where Ansible evaluates templates."""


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


def with_inventory(
    plan: Plan, final: ClusterState, kubespray: Kubespray, uses: Sequence[HostUse] = ()
) -> Plan:
    """Return the plan with the inventory lines to commit, and with PAWL-U020 and PAWL-U021.

    Args:
        plan: An upgrade, maintenance or rollback plan.
        final: The predicted cluster state after the plan.
        kubespray: The operator's inventory and checkout.
        uses: The configuration of the hosts, which includes their pause image.
    """
    if not (plan.releases or any(step.action.maintenance.containerd for step in plan.steps)):
        return plan
    wanted = _versions(plan, final, kubespray.prefix, uses)
    if "etcd_version" in wanted and _needs_etcd_checksum(wanted["etcd_version"], kubespray):
        wanted[_ETCD_CHECKSUM] = _etcd_checksum(wanted["etcd_version"], final)
    lines = [f"{name}: {_yaml(value)}" for name, value in wanted.items()]
    outdated = [name for name, value in wanted.items() if kubespray.values(name) != {value}]
    if arguments := _shutdown_arguments(final):
        lines.append(f"{API_SERVER_ARGS}:  # keep any other entries")
        lines += [f"  {name}: {_yaml(value)}" for name, value in arguments.items()]
        entries = {f"{name}={value}" for name, value in arguments.items()}
        if not all(entries <= set(text.split()) for text in kubespray.values(API_SERVER_ARGS)):
            outdated.append(API_SERVER_ARGS)
    plan = replace(plan, findings=(*plan.findings, *_unlisted_releases(wanted, kubespray)))
    if not outdated:
        return plan
    warning = _outdated_inventory(plan, outdated, wanted.get("etcd_version", ""), kubespray)
    return replace(plan, findings=(warning, *plan.findings), kubespray_inventory=tuple(lines))


def version_prefix(upgrade: Plan) -> str | None:
    """Return the version prefix that an upgrade used, or None if it is unknown. A rollback uses
    the same Kubespray release."""
    if upgrade.kubespray_inventory:
        return "v" if "kube_version: v" in "".join(upgrade.kubespray_inventory) else ""
    minor = minor_of(upgrade.target.kubernetes)
    return "" if minor and minor >= _UNPREFIXED_SINCE else None


def _yaml(value: str) -> str:
    """Quote a value unless YAML reads it as a string. Without quotes, 3.10 would become 3.1."""
    is_string = re.fullmatch(r"v?\d+\.\d+\.\d+|\d+s|sha256:\w+", value)
    return value if is_string else json.dumps(value)


def _versions(
    plan: Plan, final: ClusterState, prefix: str | None, uses: Sequence[HostUse]
) -> dict[str, str]:
    running = versions.running(final)
    components = {"kube_version": "kube-apiserver", "etcd_version": "etcd"}
    found = {name: running[c][-1] for name, c in components.items() if running.get(c)}
    actions = [step.action for step in plan.steps]
    for action in actions:
        if isinstance(action, InstallAddOn) and (name := _ADD_ONS.get(name_of(action.workload))):
            found[name] = action.new.removeprefix("v")
    if prefix is None:
        minor = minor_of(found.get("kube_version", ""))
        prefix = "v" if minor and minor < _UNPREFIXED_SINCE else ""
    found = {name: prefix + version for name, version in found.items()}
    runtimes = (action.maintenance.containerd for action in actions)
    found["containerd_version"] = next(filter(None, runtimes), plan.target.containerd)
    # With a new pause image, cluster.yml restarts the container runtime on all nodes at once.
    tags = sorted(use.pause_tag for use in uses if use.pause_tag)
    found["pod_infra_version"] = max(dict.fromkeys(tags), key=tags.count, default="")
    return {name: value for name, value in found.items() if _PLAIN.fullmatch(value)}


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
        if _PLAIN.fullmatch(value)
    }


def _outdated_inventory(
    plan: Plan, names: Sequence[str], etcd_version: str, kubespray: Kubespray
) -> Finding:
    message = (
        f"does not match the result of this plan in {', '.join(names)}."
        if kubespray.hosts
        else "was not compared with this plan."
    )
    message += " A playbook with an outdated inventory reverts versions and settings."
    pinned = set(map(minor_of, kubespray.values("etcd_version")))
    if (minor := minor_of(etcd_version)) and any(p is None or p < minor for p in pinned):
        message += (
            f" If it installs an etcd release older than {minor}, every etcd member fails to "
            "start and the Kubernetes API is down."
        )
    remedy = "After the run, commit the report's inventory lines before anyone runs a playbook."
    if not (plan.is_rollback or (kubespray.hosts and kubespray.releases)):
        remedy += (
            " Set kubespray.inventory and kubespray.directory in pawl.yaml, so that pawl checks "
            "the inventory and chooses releases that your Kubespray supports."
        )
    return finding(Code.KUBESPRAY_REVERTS, "Kubespray inventory", message, remedy)


def _unlisted_releases(wanted: dict[str, str], kubespray: Kubespray) -> Iterator[Finding]:
    """Report releases without checksums. For etcd, the inventory lines supply the checksum."""
    for name, option in (("kube_version", "--to"), ("containerd_version", "--containerd")):
        if name not in wanted or not (listed := kubespray.releases.get(name)):
            continue
        version = Version.parse(wanted[name])
        if version not in listed:
            nearest = max((v for v in listed if v.minor_line == version.minor_line), default=None)
            yield finding(
                Code.KUBESPRAY_UNSUPPORTED,
                f"{name} {version}",
                "has no checksum in your Kubespray checkout, so its playbooks will fail.",
                "Update Kubespray to a release that supports this version"
                + (f", or plan with `{option} {nearest}`." if nearest else "."),
            )
