"""Build the live data sources for `pawl check scan` and `pawl check inventory`."""

from collections.abc import Sequence

from pawl.check.adapters.inventory import LiveInventory, processes
from pawl.check.adapters.scan import AuditLogReader, LiveScan, storage_versions
from pawl.check.adapters.scan.audit import audit_log_from_flags
from pawl.check.adapters.scan.live import LiveObjects, StorageVersionReader
from pawl.check.inventory.facts import WorkloadFact
from pawl.check.ports.inventory import InventorySource
from pawl.check.ports.scan import AuditLogs, ObjectSource, ScanSource
from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.facts import ScanFact
from pawl.check.scan.storage_versions import AtRiskResource
from pawl.core.adapters.etcd.members import client_url
from pawl.core.adapters.kube.apiserver import api_server_url
from pawl.core.model.facts.cluster import ClusterState
lazy from pawl.app.session.apis import ApiSession


def scan_source(
    session: ApiSession, verdicts: ApiVerdicts, state: ClusterState, logs: AuditLogs
) -> ScanSource:
    """Return the data source for `pawl check scan`, using `state` to locate the audit logs."""
    return LiveScan(
        session.list_client,
        verdicts,
        servers=_servers(session),
        logs=_logs(session, state, logs),
        stored=_storage_reader(session, state),
    )


def object_source(session: ApiSession, state: ClusterState, host: str) -> ObjectSource:
    """Return a reader of the objects that the API server on `host` serves."""
    url = dict(_servers(session)).get(host, "")
    return LiveObjects(session.list_client, url, _storage_reader(session, state))


def _storage_reader(session: ApiSession, state: ClusterState) -> StorageVersionReader | None:
    config, inventory = session.config, session.inventory
    flags = (h.component("kube-apiserver").flags for h in state.hosts if "control-plane" in h.roles)
    store = storage_versions.layout_from_flags(next(filter(None, flags), ()))
    members = [client_url(h, config.etcd_port) for h in inventory.with_role("etcd")]

    async def in_etcd(suspects: Sequence[AtRiskResource]) -> tuple[ScanFact, ...]:
        return await storage_versions.read(session.gateway, members, store, suspects)

    return in_etcd if config.etcd else None


def inventory_source(
    session: ApiSession, state: ClusterState | None, logs: AuditLogs, *, clients: bool
) -> InventorySource:
    """Return the data source for `pawl check inventory`.

    `state` is used to locate audit logs and binaries, which are skipped if it is None. If `clients`
    is false, the API servers' request counts are skipped too.
    """
    servers = _servers(session)
    reachable = {h.name for h in state.hosts if h.reachable} if state else set()
    nodes = {h.node_name: h.name for h in session.inventory.all() if h.name in reachable}

    async def read_binaries(found: Sequence[WorkloadFact]) -> processes.BinariesResult:
        return await processes.read(session.connections, nodes, found)

    return LiveInventory(
        session.list_client,
        servers=[url for _, url in servers],
        logs=_logs(session, state, logs),
        binaries=read_binaries if nodes else None,
        metrics_servers=servers if clients else (),
    )


def _servers(session: ApiSession) -> list[tuple[str, str]]:
    """Return the host name and direct URL of each API server."""
    if not session.config.api.direct:
        return [("the endpoint", session.config.api.endpoint.rstrip("/"))]
    port = session.config.api.port
    return [(h.name, api_server_url(h, port)) for h in session.inventory.with_role("control-plane")]


def _logs(session: ApiSession, state: ClusterState | None, logs: AuditLogs) -> AuditLogReader:
    """Return the audit logs of the API servers in `state`, plus the user-supplied log files."""
    flags = _api_flags(session, state) if state else {}
    host_paths = {host.name: host.audit_log for host in state.hosts} if state else {}
    return AuditLogReader(
        files=logs.files,
        hosts=[audit_log_from_flags(name, own, host_paths[name]) for name, own in flags.items()],
        connections=session.connections,
        days=logs.days,
    )


def _api_flags(session: ApiSession, state: ClusterState) -> dict[str, tuple[str, ...]]:
    """Return the kube-apiserver flags of each reachable control plane host."""
    reachable = {h.name: h for h in state.hosts if h.reachable}
    names = [h.name for h in session.inventory.with_role("control-plane")]
    return {n: reachable[n].component("kube-apiserver").flags for n in names if n in reachable}
