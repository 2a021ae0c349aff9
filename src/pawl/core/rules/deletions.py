"""The rules for deleting a group's machines that both the preflight checks and the gate apply."""

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.endpoints import LOOPBACK, host_and_port, is_ip
from pawl.core.model.facts import flags
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import Group, Machine, PlannedGroup
from pawl.core.model.facts.machines import added_machines
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.plural import abbreviate


def runs_no_etcd(state: ClusterState, group: Group, machines: Collection[Machine]) -> Verdict:
    """Check that no etcd member runs on these machines of a control plane or worker group.

    Without access to etcd, the API servers' `--etcd-servers` must list only the IP addresses of
    other machines. A worker is suspected only if that flag lists it. Each reason continues a
    sentence that begins with the group.
    """
    urls = [url for m in state.members for url in (m.client_url, *m.peer_urls)]
    addresses = {host_and_port(url)[0] for url in urls} - {""}
    if stacked := [
        m.name
        for m in machines
        if state.member(m.name) or state.installed(m.name, "etcd").pod or m.address in addresses
    ]:
        reason = f"runs etcd on {abbreviate(stacked)}, and a replacement would lose that member."
        return Violated(reason, "fail")
    if state.members:
        return HOLDS
    given = (state.installed(a.host, "kube-apiserver").flags for a in state.api_servers)
    urls = [url for f in given for url in (flags.value_of(f, "--etcd-servers") or "").split(",")]
    endpoints = {host_and_port(url)[0] for url in urls if url}
    suspects = endpoints & {m.address for m in machines}
    if group.role == "control-plane":
        suspects |= {host for host in endpoints if host in LOOPBACK or not is_ip(host)}
        if not endpoints:
            return Unknown("may run etcd: pawl can read neither its members nor --etcd-servers.")
    if suspects:
        return Unknown(
            "may run etcd: pawl cannot read its members, and --etcd-servers lists "
            f"{abbreviate(sorted(suspects))}."
        )
    return HOLDS


def unknown_etcd_location(group: Group, reason: str) -> Finding:
    """Return the blocker for a group that may run etcd, if pawl has no access to etcd."""
    return finding(
        Code.GROUP_MAY_RUN_ETCD,
        Subject("group", group.name),
        f"{reason} Deleting such machines can destroy the cluster's data.",
    )


def planned_group(state: ClusterState, group: Group, identity: str = "") -> PlannedGroup:
    """Return a plan's record of a group. A rollback passes the `identity` at the upgrade."""
    added = {m.id for m in added_machines(state, group)}
    return PlannedGroup(
        identity=identity or group.identity,
        revision=group.revision,
        established=tuple(m.id for m in group.machines if m.id not in added),
    )


def unfinished_replacements(state: ClusterState, replaced: Collection[str]) -> Iterator[Finding]:
    """Yield a finding for each replacement in pawl's Lease, with which a plan authorizes its
    completion. It is a blocker if that could delete a machine outside the `replaced` groups."""
    for progress in state.progress:
        group = state.group(progress.group)
        added = ", ".join(m.name for m in added_machines(state, group)) if group else ""
        for record in progress.replacements if group else ():
            if record.retiring or record.discarding:
                outcome = "completes it, which deletes this machine if it still exists"
            else:
                outcome = "cancels it, and deletes any machine that was added for it"
                outcome += f" (added so far: {added})" if added else ""
            deletes = group is not None and (
                (record.surge and group.size > progress.size)
                or any(m.id == record.machine.id for m in group.active)
            )
            found = finding(
                Code.REPLACEMENT_UNFINISHED,
                Subject("machine", record.machine.name),
                f"has an unfinished replacement in pawl's Lease. This plan first {outcome}.",
                "If no pawl run began it, run `kubectl -n kube-system delete lease pawl`.",
                warn=progress.group in replaced or not deletes,
            )
            yield replace(found, uid=record.machine.id)
