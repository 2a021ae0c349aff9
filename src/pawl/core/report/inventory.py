"""Compare the versions and health of a cluster's components before and after a run."""

import msgspec

from pawl.core.model.facts.cluster import ClusterState


class InventoryRow(msgspec.Struct, frozen=True, kw_only=True):
    """The state of one component before and after a run.

    None means that the cluster state is unavailable, and "absent" that the component did not exist.
    """

    kind: str
    name: str
    before: str | None
    after: str | None


def compare(before: ClusterState | None, after: ClusterState | None) -> tuple[InventoryRow, ...]:
    """Return one row per component with its state before and after the run, or no rows if neither
    cluster state was recorded."""
    old = _describe_components(before) if before else {}
    new = _describe_components(after) if after else {}
    return tuple(
        InventoryRow(
            kind=kind,
            name=name,
            before=old.get((kind, name), "absent" if before and before.complete else None),
            after=new.get((kind, name), "absent" if after and after.complete else None),
        )
        for kind, name in dict.fromkeys([*old, *new])
    )


def _describe_components(state: ClusterState) -> dict[tuple[str, str], str]:
    descriptions: dict[tuple[str, str], str] = {}
    for m in state.members:
        cluster = f", cluster version {m.cluster_version}" if m.cluster_version else ""
        role = ", learner" if m.learner else ""
        member_id = f", id {m.member_id}" if m.member_id else ""
        health = "" if m.healthy else ", not healthy"
        descriptions["etcd member", m.host or m.name] = (
            f"{m.version or 'unknown'}{cluster}{member_id}{role}{health}"
        )
    for a in state.api_servers:
        emulated = (
            f" as {a.emulation_version}"
            if a.emulation_version and not (a.version or "").startswith(a.emulation_version + ".")
            else ""
        )
        ready = "" if a.ready else ", not ready"
        descriptions["API server", a.host] = f"{a.version or 'unknown'}{emulated}{ready}"
    for c in state.controllers:
        ok = "" if c.healthy else ", not healthy"
        descriptions[c.component, c.host] = f"{c.version or 'unknown'}{ok}"
    for n in state.nodes:
        marks = [] if n.ready else ["not ready"]
        marks += ["cordoned"] if n.unschedulable else []
        marks += [f"taint {t.key}" for t in n.taints if t.key.startswith("pawl")]
        proxy = f", kube-proxy {n.kube_proxy}" if n.kube_proxy else ""
        tail = f", {', '.join(marks)}" if marks else ""
        descriptions["node", n.name] = f"kubelet {n.kubelet or 'unknown'}{proxy}{tail}"
    for b in state.balancer:
        descriptions["load balancer member", b.host or b.name] = f"{b.admin}, {b.check}"
    for w in state.workloads:
        descriptions["workload", f"{w.namespace}/{w.name}"] = f"{w.ready} of {w.desired} ready"
    return descriptions
