"""Recognize connection problems, which would otherwise look like many failures in the cluster."""

from collections.abc import Sequence

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.plural import abbreviate
from pawl.core.rules.outages import has_outage

_CHECK_ROUTE = (
    "Check the route from this machine and the credentials. If a firewall blocks the port, set "
    "`ssh.forward: true`."
)


def connection_failure(blockers: Sequence[Finding], state: ClusterState) -> Finding | None:
    """Return a finding that replaces all blockers if pawl cannot connect to any control plane
    host, to any API server or to any etcd member. The other blockers are then based on missing
    data. Components that their hosts report as stopped are not a connection problem.
    """
    if not any(f.code == Code.STATE_UNREAD for f in blockers):
        return None
    errors = {u.source: u for u in state.unread}
    planes = [h for h in state.hosts if "control-plane" in h.roles]
    if planes and all(h.ssh_failed and f"host {h.name}" in errors for h in planes):
        failed = [h.name for h in state.hosts if h.ssh_failed]
        return finding(
            Code.STATE_UNREAD,
            Subject("hosts" if len(failed) > 1 else "host", abbreviate(failed)),
            f"could not be read: {errors[f'host {planes[0].name}'].why}",
            "Fix the cause, and test the connection with `pawl config check --hosts`.",
        )
    components = [h.component(name) for h in state.hosts for name in ("etcd", "kube-apiserver")]
    if any(c.state in ("down", "failed") for c in components):
        return None
    if "nodes" in errors and not any(a.version or a.checks for a in state.api_servers):
        why = errors["nodes"].why
        remedy = "Run `pawl status` for the cause." if has_outage(state) else _CHECK_ROUTE
        return finding(
            Code.STATE_UNREAD, Subject("Kubernetes API"), f"could not be read: {why}", remedy
        )
    if why := next((u.why for u in state.unread if u.cause == "connection"), ""):
        return finding(
            Code.STATE_UNREAD, Subject("etcd"), f"could not be read: {why}", _CHECK_ROUTE
        )
    return None
