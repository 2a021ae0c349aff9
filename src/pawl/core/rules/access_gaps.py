"""Lists the checks that cannot run because pawl lacks access to hosts, etcd or API servers."""

from collections.abc import Iterator, Sequence

from pawl.core.model.facts.cluster import ClusterState, Host
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.plan import SkippedCheck
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.config import Config


def access_gaps(
    state: ClusterState, config: Config, uses: Sequence[HostUse] = ()
) -> Iterator[SkippedCheck]:
    """Yield the checks that cannot run. `uses` is the hosts' configuration, if it was read."""
    hosts = [h for h in state.hosts if not h.ssh]
    over_ssh = {u.host for u in uses if not u.from_api}
    no_configz = {u.host for u in uses if u.from_api and not u.config("kubelet")}
    by_api = [h for h in hosts if h.name not in over_ssh]
    for name, why, affected in (
        (
            "disk space, clocks, certificate files, cgroup version, binary checksums and "
            "audit logs",
            "not managed over SSH",
            hosts,
        ),
        ("configuration files, and the flags of systemd units", "no SSH access", by_api),
        (
            "control plane flags and controller health",
            "no mirror pods",
            [h for h in hosts if "control-plane" in h.roles and not h.installed],
        ),
        (
            "kubelet configuration",
            "/configz is unavailable",
            [h for h in hosts if h.name in no_configz],
        ),
    ):
        if affected:
            yield SkippedCheck(name=name, why=f"{why}: {_describe(affected)}")
    if not state.etcd_access:
        yield SkippedCheck(
            name="etcd's version, quorum, alarms and data consistency",
            why="pawl.yaml has no `etcd` section",
        )
    if not config.api.direct:
        yield SkippedCheck(name="/readyz and metrics of each API server", why="api.direct is false")


def _describe(hosts: Sequence[Host]) -> str:
    return abbreviate(sorted({f"group {h.group}" if h.group else h.name for h in hosts}))
