"""The prober's main loop, which runs all probes and verifies the etcd writes at the end."""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import secrets
import signal
import ssl
import time
from collections.abc import Callable, Coroutine
from functools import cached_property, partial
from pathlib import Path
from typing import Any
from zlib import crc32

import msgspec

from pawl import __version__
from pawl.core.model.durations import format_duration
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config
from pawl.core.report.evidence import Note, Started, Stopped
from pawl.core.verify.prober import api, etcd, kubeconfig, services
from pawl.core.verify.prober.apiclient import ApiClient, Pool
from pawl.core.verify.prober.control import ControlProbe
from pawl.core.verify.prober.etcdclient import UPGRADE_PREFIX, Gateway
from pawl.core.verify.prober.pacing import restart_on_error
from pawl.core.verify.prober.sink import Sink
from pawl.core.verify.prober.takeover import machine_of, wait_for_takeover
from pawl.core.verify.prober.transport import AttemptFailed, HttpRequest

MAX_ETCD_WRITERS = 6
"""Maximum number of concurrent etcd writers, which is two per member of a typical cluster."""
MIN_WRITES_PER_WRITER = 5.0
"""Writes per second for each writer. A low `probes.etcd_writes_per_second` needs fewer writers."""
UNRESPONSIVE_SECONDS = 1800.0
"""Time without any response after which the prober assumes that the cluster is gone, and exits."""


def read_config(path: Path) -> Config:
    """Load the configuration that pawl wrote for the prober. Raise `ConfigError` if it is
    invalid."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=Config)
    except (OSError, msgspec.DecodeError) as error:
        raise ConfigError(str(path), [f"the prober cannot use it: {error}"]) from error


class Prober:
    """Runs the API, etcd and Service probes against one cluster and records the results."""

    def __init__(
        self,
        config: Config,
        sink: Sink,
        holder: str = "",
        *,
        unresponsive_seconds: float = UNRESPONSIVE_SECONDS,
    ) -> None:
        """Create a prober. `holder` is the Lease identity of the upgrade process, or "" if none."""
        self._config = config
        self._sink = sink
        self._holder = holder
        self._unresponsive_seconds = unresponsive_seconds
        self._name = secrets.token_hex(3)
        machine = f"{crc32(machine_of(holder).encode()):08x}"
        self._machine = f"{UPGRADE_PREFIX}{machine}-" if holder else ""
        self._run = f"{self._machine}{int(time.time())}-{self._name}"
        self._deadline = config.probes.timeout
        access = kubeconfig.load(Path(config.api.kubeconfig), config.api.endpoint)
        self._pools = [Pool(access), Pool(access), Pool(access)]
        members = () if config.uses_ssh_tunnel else config.etcd_addresses
        self._etcd_hosts = members
        self._stop = asyncio.Event()
        self._stop_reason = "the maximum run time was reached"
        self._running_here, self._taken_over = asyncio.Event(), False

    @cached_property
    def _etcd_context(self) -> ssl.SSLContext:
        """Build the etcd TLS context lazily, because API-only clusters have no etcd
        certificates."""
        etcd = self._config.etcd
        assert etcd is not None  # Otherwise, there are no members.
        return kubeconfig.etcd_context(Path(etcd.ca), Path(etcd.cert), Path(etcd.key))

    def _gateways(self) -> list[Gateway]:
        return [Gateway(m.address, m.port, self._etcd_context) for m in self._etcd_hosts]

    def _named_gateways(self) -> list[tuple[str, Gateway]]:
        names = [member.name for member in self._etcd_hosts]
        return list(zip(names, self._gateways(), strict=True))

    def stop(self, why: str) -> None:
        self._stop_reason = why
        self._stop.set()

    async def run(self) -> None:
        """Probe until `stop` is called or `max_hours` elapse, then verify the writes and clean
        up."""
        p = self._config.probes
        writes = p.etcd_writes_per_second if self._etcd_hosts else 0.0
        probes = {
            "api new": p.api_per_second,
            "api reused": p.api_per_second,
            "etcd": writes,
        } | {f"service {s.name}": p.service_per_second for s in p.services}
        self._sink.write(
            Started(
                at=time.time(),
                cluster=self._config.cluster,
                pid=os.getpid(),
                version=__version__,
                probes=probes,
                writes=self._run,
            )
        )
        self._sink.flush()
        watchers = [self._supervise("evidence", self._stop_if_abandoned)]
        new_pool, reused_pool, helper_pool = self._pools
        fresh = ApiClient(new_pool, "api new", fresh=True, deadline=self._deadline)
        reused = ApiClient(reused_pool, "api reused", fresh=False, deadline=self._deadline)
        helper = ApiClient(helper_pool, "api prober", fresh=False, deadline=self._deadline)
        await self._prepare(helper)
        ledger = api.WatchTracker(self._sink, self._name)
        watch = api.Watch(reused_pool, self._sink, ledger, helper)
        nodes = services.NodeList(helper)
        writers = etcd.Writers(
            self._run,
            self._gateways,
            self._sink,
            count=min(MAX_ETCD_WRITERS, math.ceil(writes / MIN_WRITES_PER_WRITER)),
            per_second=writes,
            deadline=self._deadline,
        )
        watchers += [
            self._supervise("watch", watch.run),
            self._supervise("watch ledger", watch.sweep),
            self._supervise("control", ControlProbe(self._sink).run),
        ]
        if self._holder:
            watchers.append(self._supervise("lease", partial(self._stop_on_takeover, helper)))
        probes_running: list[asyncio.Task[None]] = []
        if any(s.node_port for s in p.services):
            watchers.append(self._supervise("nodes", nodes.run))
        for host, gateway in self._named_gateways():
            member = etcd.MemberWatch(host, gateway, self._sink)
            watchers.append(self._supervise(f"member {host}", member.run))
        try:
            await asyncio.wait_for(watch.ready.wait(), self._deadline)
        except TimeoutError:
            self._note("watch", "the watch could not be opened at startup; retrying")
        for name, client in (("new", fresh), ("reused", reused)):
            probe = api.ApiProbe(f"api {name}", client, self._sink, ledger, p.api_per_second)
            probes_running.append(self._supervise(probe.name, probe.run))
        probes_running.append(self._supervise("etcd", writers.run))
        for s in p.services:
            service = services.ServiceProber(
                s, nodes, self._sink, per_second=p.service_per_second, deadline=self._deadline
            )
            probes_running.append(self._supervise(f"service {s.name}", service.run))
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._stop.wait(), p.max_hours * 3600)
        await self._shut_down(probes_running, watchers, ledger, writers, helper)

    async def _shut_down(
        self,
        probes: list[asyncio.Task[None]],
        watchers: list[asyncio.Task[None]],
        ledger: api.WatchTracker,
        writers: etcd.Writers,
        helper: ApiClient,
    ) -> None:
        await _cancel(probes)
        await ledger.wait_for_pending()
        if not self._taken_over:
            await self._read_back(writers)
        await _cancel(watchers)
        if ledger.is_only_prober():
            removed = await api.remove_namespace(helper)
            if not removed.record.ok:
                self._note("api", f"namespace pawl-probe was not removed: {removed.record.error}")
        for pool in self._pools:
            pool.close()
        self._sink.write(Stopped(at=time.time(), why=self._stop_reason))
        self._sink.close()

    async def _read_back(self, writers: etcd.Writers) -> None:
        """Read back the keys that this prober wrote to etcd, to verify that none was lost. If
        several machines share the journal, also verify the keys of earlier probers on other
        machines."""
        members = self._named_gateways()
        await etcd.read_back(members, self._run, writers.acked, self._sink)
        await etcd.record_hashes([gateway for _, gateway in members], self._sink)
        ranges = [(writer, 0, len(acked)) for writer, acked in enumerate(writers.acked)]
        if why := await etcd.try_delete_keys(members, self._run, ranges):
            self._note("etcd", f"the keys under /pawl-probe/{self._run}/ were not removed: {why}")
        if self._running_here.is_set() and self._config.store:
            try:
                await etcd.collect_orphaned_writes(members, self._machine, self._sink)
            except (AttemptFailed, TimeoutError) as failure:
                self._note("etcd", f"could not verify the writes of other probers: {failure}")

    async def _stop_if_abandoned(self) -> None:
        """Stop the prober if its output file is deleted or the cluster appears to be gone.

        A cluster that has not responded for `unresponsive_seconds` is assumed to be shut down.
        """
        silence = self._unresponsive_seconds
        while True:
            await asyncio.sleep(1.0)
            if self._sink.gone:
                return self.stop("its evidence file was removed")
            if self._sink.seconds_since_success > silence:
                return self.stop(f"the cluster has not responded for {format_duration(silence)}")

    async def _stop_on_takeover(self, client: ApiClient) -> None:
        """Stop the prober when another machine takes over the upgrade and starts its own prober.

        In a fleet, reports combine the records of both probers, and the new prober verifies this
        prober's writes.
        """
        new_holder = await wait_for_takeover(client, self._holder, self._running_here)
        self._taken_over = bool(self._config.store)
        self.stop(f"{new_holder} has taken over the upgrade")

    async def _prepare(self, helper: ApiClient) -> None:
        """Create the probe namespace and ConfigMap, retrying if an old namespace is terminating."""
        for _ in range(30):
            namespace = await api.ensure_namespace(helper)
            if self._stop.is_set():
                return
            if namespace.record.ok:
                request = HttpRequest(
                    "POST", api.CONFIGMAPS, api.config_map("kept", "kept"), api.JSON
                )
                created = await helper.request("create", request, (201, 409))
                if created.record.ok:
                    return
            await asyncio.sleep(0.5)
        self._note("api", "could not set up the namespace pawl-probe; the API probes will fail")

    def _note(self, probe: str, text: str) -> None:
        self._sink.write(Note(at=time.time(), probe=probe, text=text))

    def _supervise(
        self, probe: str, work: Callable[[], Coroutine[Any, Any, None]]
    ) -> asyncio.Task[None]:
        """Start a probe task that is restarted after a crash and does not affect other probes."""
        return asyncio.create_task(restart_on_error(work, partial(self._note, probe)))


async def _cancel(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def main(config: Config, out: Path, max_hours: float | None = None, holder: str = "") -> None:
    """Run the prober until SIGTERM or SIGINT, then verify its etcd writes and exit."""
    if max_hours is not None:
        probes = msgspec.structs.replace(config.probes, max_hours=max_hours)
        config = msgspec.structs.replace(config, probes=probes)
    sink = Sink(out)
    prober = Prober(config, sink, holder)
    loop = asyncio.get_running_loop()
    for number, name in ((signal.SIGTERM, "stopped"), (signal.SIGINT, "interrupted")):
        loop.add_signal_handler(number, prober.stop, name)
    await prober.run()
