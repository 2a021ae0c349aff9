"""Record in the journal when a host or an API server fails or returns during a run."""

from collections.abc import Collection
from contextlib import suppress

from pawl.core.engine.run_journal import RunJournal
from pawl.core.model.errors import PawlError
from pawl.core.model.events import AnyEvent, ApiServerStatus, HostStatus
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.rules import health


class HostOutages:
    """Compares each observation of a host with the previous one, for the report's incidents."""

    def __init__(self, journal: RunJournal) -> None:
        self._journal = journal
        self._reachable: dict[str, bool] = {}
        self._boot_ids: dict[str, str] = {}
        self._is_api_server_down: dict[str, bool] = {}

    def observe(self, state: ClusterState, hosts: Collection[str] | None = None) -> None:
        """Record in the journal which of the `hosts` that were just polled have become unreachable,
        returned or rebooted. None means every host."""
        self._observe_api_servers(state, hosts)
        for host in state.hosts if hosts is None else filter(None, map(state.host, sorted(hosts))):
            if not host.ssh:
                continue
            previous_boot = self._boot_ids.get(host.name, host.boot_id)
            rebooted = host.reachable and bool(host.boot_id) and host.boot_id != previous_boot
            if rebooted or host.reachable != self._reachable.get(host.name, True):
                self._record(
                    HostStatus(
                        host=host.name,
                        reachable=host.reachable,
                        rebooted=rebooted,
                        **self._journal.stamp(),
                    )
                )
            self._reachable[host.name] = host.reachable
            if host.reachable and host.boot_id:
                self._boot_ids[host.name] = host.boot_id

    def _observe_api_servers(self, state: ClusterState, hosts: Collection[str] | None) -> None:
        known = self._is_api_server_down
        if not known:
            known |= {server.host: False for server in state.api_servers}
        for server in state.api_servers:
            if hosts is not None and server.host not in hosts:
                continue
            if server.ready:
                is_down = False
            elif server.host not in known:
                continue  # A new machine adds redundancy only once it has served.
            else:
                found = health.assess(state, server.host, "kube-apiserver")
                is_down = known[server.host] or (found.status == "down" and not found.is_planned)
            if is_down != known.get(server.host, False):
                stamp = self._journal.stamp()
                self._record(ApiServerStatus(host=server.host, is_down=is_down, **stamp))
            known[server.host] = is_down

    def _record(self, event: AnyEvent) -> None:
        # A journal failure must not interrupt a poll. The next side effect detects it.
        with suppress(PawlError):
            self._journal.append(event)
