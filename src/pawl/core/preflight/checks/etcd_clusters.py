"""Checks of the etcd clusters that the API servers use, but that pawl does not manage."""

from collections.abc import Iterator

from pawl.core.model.commands import suggestion
from pawl.core.model.endpoints import host_and_port
from pawl.core.model.facts import flags
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plural import abbreviate
from pawl.core.model.version import minor_of
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.rules import skew

EXPIRING = ("events", "events.events.k8s.io", "leases.coordination.k8s.io")
"""The resources that need no backup. Events expire, and the holder of a Lease creates it again."""


def _separate_clusters(state: ClusterState) -> Iterator[tuple[str, bool]]:
    """Yield each resource that an API server stores outside the main etcd cluster, and whether
    that other cluster shares a host with the main one."""
    for server in state.api_servers:
        in_use = state.installed(server.host, "kube-apiserver").flags
        main = {
            host_and_port(url)
            for url in (flags.value_of(in_use, "--etcd-servers") or "").split(",")
        }
        # The format is group/resource#url;url,group/resource#url.
        for override in (flags.value_of(in_use, "--etcd-servers-overrides") or "").split(","):
            path, _, urls = override.partition("#")
            endpoints = {host_and_port(url) for url in urls.split(";") if url}
            if endpoints and not endpoints & main:
                group, _, resource = path.strip().partition("/")
                shared = {host for host, _ in endpoints} & {host for host, _ in main}
                yield f"{resource}.{group}".rstrip("."), bool(shared)


@check(Exempt.NEW_VERSION)
def backups_before_finalization(facts: Facts) -> Iterator[Finding]:
    """Report the etcd data that is missing from the snapshot before a finalization."""
    span, target = skew.api_range(facts.state), minor_of(facts.target.kubernetes)
    if not (facts.touches_control_plane and span and target and span[0] < target):
        return
    if not facts.state.etcd_access:
        yield finding(
            Code.NO_SNAPSHOT,
            "etcd",
            "is not accessible to pawl, so the plan takes no snapshot before the finalization.",
        )
        return
    for resource in sorted({name for name, _ in _separate_clusters(facts.state)} - {*EXPIRING}):
        yield finding(
            Code.NO_SNAPSHOT,
            f"etcd for {resource}",
            "is a separate cluster (--etcd-servers-overrides), so the snapshot before the "
            "finalization does not include it.",
            "Back up that cluster with its own tooling, and waive this finding.",
        )


@check()
def shared_etcd_binary(facts: Facts) -> Iterator[Finding]:
    """Report a second etcd cluster whose binary the plan would replace, such as Kubespray's
    cluster for events. A static pod has its own image."""
    if not facts.touches_etcd or facts.config.layout.is_pod("etcd"):
        return
    in_place = {host.name for host in facts.ssh_hosts if not host.group}
    changed = {m.version for m in facts.state.members if m.host in in_place} - {facts.target.etcd}
    resources = {name for name, is_shared in _separate_clusters(facts.state) if is_shared}
    if not changed or not resources:
        return
    subject, target = f"etcd for {abbreviate(sorted(resources))}", minor_of(facts.target.etcd)
    oldest = min(filter(None, (minor_of(version or "") for version in changed)), default=None)
    if oldest and target and target > oldest + 1:
        yield finding(
            Code.INVALID_TARGET,
            subject,
            f"can share the main cluster's binary, and would skip etcd {oldest + 1} at its next "
            "start.",
            suggestion(t"Upgrade both clusters with `--etcd {oldest + 1}` first."),
        )
        return
    yield finding(
        Code.SHARED_ETCD_BINARY,
        subject,
        "is a separate cluster on the main cluster's hosts, which pawl does not restart. If it "
        f"uses the same binary, each member changes to etcd {facts.target.etcd} at its next start.",
    )
