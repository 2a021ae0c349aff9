"""Record in the journal when a host becomes unreachable, returns or reboots during a run."""

from collections.abc import Collection
from contextlib import suppress

from pawl.core.engine.run_journal import RunJournal
from pawl.core.model.errors import PawlError
from pawl.core.model.events import HostStatus
from pawl.core.model.facts.cluster import ClusterState


class HostOutages:
    """Compares each observation of a host with the previous one, for the report's incidents."""

    def __init__(self, journal: RunJournal) -> None:
        self._journal = journal
        self._reachable: dict[str, bool] = {}
        self._boot_ids: dict[str, str] = {}

    def observe(self, state: ClusterState, hosts: Collection[str] | None = None) -> None:
        """Record in the journal which of the `hosts` that were just polled have become unreachable,
        returned or rebooted. None means every host."""
        for host in state.hosts if hosts is None else filter(None, map(state.host, sorted(hosts))):
            if not host.ssh:
                continue
            previous_boot = self._boot_ids.get(host.name, host.boot_id)
            rebooted = host.reachable and bool(host.boot_id) and host.boot_id != previous_boot
            if rebooted or host.reachable != self._reachable.get(host.name, True):
                self._record(host.name, host.reachable, rebooted)
            self._reachable[host.name] = host.reachable
            if host.reachable and host.boot_id:
                self._boot_ids[host.name] = host.boot_id

    def _record(self, host: str, reachable: bool, rebooted: bool = False) -> None:
        # A journal failure must not interrupt a poll. The next side effect detects it.
        with suppress(PawlError):
            self._journal.append(
                HostStatus(
                    host=host, reachable=reachable, rebooted=rebooted, **self._journal.stamp()
                )
            )
