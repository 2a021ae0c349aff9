"""Render the cluster state as tables, with its problems listed first."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence

from rich.console import RenderableType
from rich.table import Table
from rich.text import Text

from pawl.app.reporting.status import Problems
from pawl.core.model.facts.add_ons import KUBE_PROXY, release_of
from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.model.kube.quantity import format_bytes
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.config import Config
from pawl.core.model.similar_findings import merge_similar, merge_unread
from pawl.core.rules import diagnosis
from pawl.core.rules.access_gaps import access_gaps
from pawl.output.paragraph import Paragraph

DAY = 86400.0
MAX_LISTED_WORKERS = 20
"""If a cluster has more workers without a problem, the tables summarize them."""


def render(
    state: ClusterState, config: Config, problems: Problems, seconds: float, run: Sequence[str] = ()
) -> list[RenderableType]:
    """Render the lines about an unfinished `run`, a title, the problems, and one table for each
    part of the cluster, such as etcd or the nodes, that has data."""
    title = Text.assemble(
        (state.cluster, "bold"),
        f": status collected in {seconds:.1f} s, ",
        "complete" if state.complete else ("incomplete", "bold red"),
    )
    parts: list[RenderableType] = [Paragraph(line, "yellow") for line in run]
    parts += ["", title] if run else [title]
    causes = problems.causes
    if causes:
        lines = "\n".join(diagnosis.describe(causes)).splitlines()
        parts += ["", Text("Diagnosis", "bold"), *(Paragraph(line, "red") for line in lines)]
    # An unfinished run and a diagnosis have their own next command, which comes first.
    if lines := _problem_lines(state, problems, with_remedies=not (run or causes)):
        parts += ["", Text("Other problems" if causes else "Problems", "bold")]
        parts += [Paragraph(line, "red") for line in lines]
    if lines := [*_notes(state)]:
        parts += ["", Text("Notes", "bold"), *(Paragraph(line, "yellow") for line in lines)]
    names = {host for cause in causes for host in cause.hosts}
    names |= {word for found in problems.findings for word in found.subject.split()}
    summarized = _summarized_nodes(state, names)
    parts += [part for t in _layers(state, summarized) if t.row_count for part in ("", t)]
    if gaps := [Paragraph(str(gap), "dim") for gap in access_gaps(state, config)]:
        parts += ["", *gaps]
    return parts


def _problem_lines(state: ClusterState, problems: Problems, *, with_remedies: bool) -> list[str]:
    """Return the unreadable sources, the findings with similar ones merged, and their remedies."""
    unread = merge_unread(diagnosis.unexplained_sources(state, problems.causes))
    entries = [(source, f"could not be read: {why}") for source, why in unread]
    entries += ((f"{found.code} {found.subject}", found.message) for found in problems.findings)
    remedies = dict.fromkeys(f.remedy for f in problems.findings if with_remedies and f.is_blocking)
    return [*(f"{subject}: {text}" for subject, text in merge_similar(entries)), *remedies]


def _notes(state: ClusterState) -> Iterator[str]:
    """Yield what the state reports about cordons, machine groups and applications. Whether it
    matters depends on the plan."""
    if cordoned := [node.name for node in state.nodes if node.unschedulable]:
        yield f"node {abbreviate(cordoned)}: is cordoned"
    for group in state.groups:
        yield from (f"group {group.name}: {problem.message}" for problem in group.problems)
    for api in state.unavailable_apis:
        yield f"APIService {api.name}: unavailable: {api.problem}"
    for w in state.workloads:
        if w.ready < w.desired:
            yield f"{w.kind} {w.namespace}/{w.name}: {w.ready} of {w.desired} ready"
    for p in state.budgets:
        if p.allowed == 0 and p.expected:
            yield (
                f"PDB {p.namespace}/{p.name}: allows no disruptions ({p.healthy} healthy, "
                f"{p.desired_healthy} required)"
            )


def _summarized_nodes(state: ClusterState, names: Collection[str]) -> list[Node]:
    """Return the workers that need no rows of their own. `names` have a problem."""
    leaving = {m.name for group in state.groups for m in group.machines if m.terminating}
    healthy = []
    for node in state.nodes:
        host = state.host(node.host)
        has_problem = node.name in names or node.host in names or node.unschedulable
        is_readable = host is not None and not host.ssh_failed and host.name not in leaving
        if is_readable and state.is_worker(node.name) and not has_problem:
            healthy.append(node)
    return healthy if len(healthy) > MAX_LISTED_WORKERS else []


def _worker_summary(state: ClusterState, nodes: Sequence[Node]) -> Table:
    table = _table("Healthy workers", "pool", "kubelet", "kube-proxy", "runtime", "nodes", "pods")
    rows: dict[tuple[str, ...], list[Node]] = defaultdict(list)
    for node in nodes:
        rows[(state.pool_of(node), *_versions(state, node))].append(node)
    for row, members in sorted(rows.items()):
        table.add_row(*row, str(len(members)), str(sum(node.pods for node in members)))
    return table


def _versions(state: ClusterState, node: Node) -> tuple[str, str, str]:
    proxy = node.kube_proxy or (not node.unmanaged_kind and _daemon_set_proxy(state))
    return node.kubelet or "?", proxy or "-", node.runtime


def _layers(state: ClusterState, summarized: Sequence[Node]) -> Iterator[Table]:
    summarized_hosts = {node.host for node in summarized}
    etcd = _table("etcd", "host", "version", "cluster", "storage", "role", "applied", "db")
    for m in state.members:
        role = "leader" if m.leader else "learner" if m.learner else "follower"
        etcd.add_row(
            m.host or m.name or m.member_id,
            m.version or "?",
            m.cluster_version or "?",
            m.storage_version or "-",
            role,
            str(m.applied_index),
            f"{format_bytes(m.db_in_use)} of {format_bytes(m.db_size)}",
        )
    yield etcd
    api = _table(
        "API servers", "host", "version", "emulates", "compatible from", "ready", "requests"
    )
    for a in state.api_servers:
        checks = f" ({sum(c.ok for c in a.checks)}/{len(a.checks)} checks)" if a.checks else ""
        api.add_row(
            a.host,
            a.version or "?",
            a.emulation_version or "-",
            a.min_compatibility_version or "-",
            f"{'yes' if a.ready else 'NO'}{checks}",
            "-" if a.inflight is None else str(a.inflight),
        )
    yield api
    balancer = _table("Load balancer", "member", "address", "admin state", "check", "sessions")
    for b in state.balancer:
        balancer.add_row(b.name, b.address, b.admin, b.check, str(b.sessions))
    yield balancer
    controllers = _table("Controllers", "component", "host", "version", "unit", "leader")
    for c in state.controllers:
        controllers.add_row(
            c.component,
            c.host,
            c.version or "?",
            "active" if c.healthy else "NOT ACTIVE",
            "yes" if c.leader else "",
        )
    yield controllers
    nodes = _table("Nodes", "node", "kubelet", "kube-proxy", "runtime", "ready", "pods")
    for n in (*state.nodes, *state.unmanaged_nodes):
        if n.host in summarized_hosts:
            continue
        cordoned = " cordoned" if n.unschedulable else ""
        nodes.add_row(
            n.name,
            *_versions(state, n),
            f"{'yes' if n.ready else 'NO'}{cordoned}",
            str(n.pods),
        )
    yield nodes
    yield _worker_summary(state, summarized)
    tainted: dict[str, list[str]] = {}
    for n in (*state.nodes, *state.unmanaged_nodes):
        for taint in n.taints:
            tainted.setdefault(f"{taint.key}:{taint.effect}", []).append(n.name)
    taints = _table("Taints", "taint", "nodes")
    taints.columns[0].no_wrap = True
    for name, members in tainted.items():
        taints.add_row(
            name, abbreviate(members) if len(members) > MAX_LISTED_WORKERS else " ".join(members)
        )
    yield taints
    hosts = _table("Hosts", "host", "roles", "cgroup", "clock", "free disk", "certs expire")
    for h in (h for h in state.hosts if h.ssh and h.name not in summarized_hosts):
        expiry = min((c.not_after for c in h.certificates if c.expiry != "harmless"), default=None)
        offset = h.clock_offset
        hosts.add_row(
            h.name if h.reachable else f"{h.name} (unreachable)",
            " ".join(h.roles),
            f"v{h.cgroup_version}" if h.cgroup_version else "?",
            "?" if offset is None else "ok" if offset == 0 else f"{offset:+.2f} s",
            format_bytes(min(h.disk_free.values())) if h.disk_free else "?",
            "-" if expiry is None else f"{(expiry - state.taken_at) / DAY:.0f} d",
        )
    yield hosts
    machines = _table("Machine groups", "group", "role", "machine", "address", "node", "template")
    for group in state.groups:
        for template, is_outdated in (("current", False), ("outdated", True)):
            names = {m.name for m in group.machines if bool(m.outdated) == is_outdated}
            if count := len(names & summarized_hosts):
                machines.add_row(group.name, group.role, f"({count} healthy)", "-", "-", template)
        for machine in (m for m in group.machines if m.name not in summarized_hosts):
            node = state.node_on(machine.name)
            template = "outdated" if machine.outdated else "current"
            machines.add_row(
                group.name,
                group.role,
                machine.name + (" (terminating)" if machine.terminating else ""),
                machine.address or "-",
                node.name if node else "-",
                "unknown" if group.is_template_unknown else template,
            )
    yield machines


def _daemon_set_proxy(state: ClusterState) -> str:
    """Return the version of the kube-proxy DaemonSet, or "" if the cluster has none."""
    add_on = state.add_on(KUBE_PROXY)
    version = release_of(add_on)
    return f"{version} (rolling out)" if version and add_on and add_on.rolling else version


def _table(title: str, *columns: str) -> Table:
    table = Table(title=title, title_justify="left", title_style="bold", box=None, pad_edge=False)
    for column in columns:
        table.add_column(column, header_style="dim", overflow="fold")
    return table
