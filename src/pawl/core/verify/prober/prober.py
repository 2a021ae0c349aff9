"""The prober's main loop, which runs all probes and verifies the etcd writes at the end."""

import asyncio
import contextlib
import os
import secrets
import signal
import ssl
import time
from collections.abc import Callable, Coroutine
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import msgspec

from pawl.core.kubeconfig.context import current_context
from pawl.core.kubeconfig.credential import Credential, CredentialsUnavailable
from pawl.core.kubeconfig.login import Login
from pawl.core.kubeconfig.tls import etcd_context
from pawl.core.model.durations import format_duration
from pawl.core.model.errors import ConfigError
from pawl.core.model.json_input import decode_json
from pawl.core.model.pawl_version import __version__
from pawl.core.model.probe_records import ENDPOINT_PROBE, Note, Started, Stopped
from pawl.core.model.settings.access import EtcdAddress
from pawl.core.model.settings.config import Config
from pawl.core.verify.prober import api, etcd, services, stacked_members
from pawl.core.verify.prober.access import ApiAccess
from pawl.core.verify.prober.apiclient import ApiClient, Pool
from pawl.core.verify.prober.control import ControlProbe
from pawl.core.verify.prober.etcd_writes import WriteProbe
from pawl.core.verify.prober.etcdclient import Gateway
from pawl.core.verify.prober.own_failures import Denials
from pawl.core.verify.prober.pacing import every, restart_on_error
from pawl.core.verify.prober.sink import Sink
from pawl.core.verify.prober.stacked_members import StackedMembers
from pawl.core.verify.prober.takeover import wait_for_takeover
from pawl.core.verify.prober.throttle import LOAD_FILE, Throttle
from pawl.core.verify.prober.transport import Tunnel

UNRESPONSIVE_SECONDS = 1800.0
"""Time without any response after which the prober assumes that the cluster is gone, and exits."""


def read_config(path: Path) -> Config:
    """Load the configuration that pawl wrote for the prober. Raise `ConfigError` if it is
    invalid."""
    try:
        return decode_json(path.read_bytes(), Config)
    except (OSError, msgspec.DecodeError) as error:
        raise ConfigError(str(path), [f"the prober cannot use it: {error}"]) from error


class Prober:
    """Runs the API, etcd and Service probes against one cluster and records the results."""

    def __init__(
        self,
        config: Config,
        sink: Sink,
        load_file: Path,
        holder: str = "",
        *,
        credential: Credential | None = None,
        tunnel: Tunnel | None = None,
        unresponsive_seconds: float = UNRESPONSIVE_SECONDS,
    ) -> None:
        """Create a prober. `holder` is the Lease identity of the upgrade process, or "" if none."""
        self._config = config
        self._tunnel = tunnel
        self._sink = sink
        self._holder = holder
        self._unresponsive_seconds = unresponsive_seconds
        self._name = secrets.token_hex(3)
        self._run = f"{int(time.time())}-{self._name}"
        self._deadline = config.probes.timeout
        login = Login(current_context(Path(config.api.kubeconfig)), credential)
        access = ApiAccess(login, config.api.endpoint, tunnel)
        self._pools = [Pool(access, config.failover_addresses) for _ in range(3)]
        members = config.etcd_addresses
        self._etcd_hosts = members
        self._stop = asyncio.Event()
        self._stop_reason = "the maximum run time was reached"
        names = [member.name for member in members]
        self._throttle = Throttle(load_file, sink, names, config.probes.idle_per_second)

    @cached_property
    def _etcd_context(self) -> ssl.SSLContext:
        """Build the etcd TLS context lazily, because API-only clusters have no etcd
        certificates."""
        etcd = self._config.etcd
        assert etcd is not None  # Otherwise, there are no members.
        return etcd_context(Path(etcd.ca), Path(etcd.cert), Path(etcd.key))

    def _connect(self, address: str) -> Gateway:
        return Gateway(address, self._config.etcd_port, self._etcd_context, self._tunnel)

    def _gateways(self) -> list[Gateway]:
        return [
            Gateway(m.address, m.port, self._etcd_context, self._tunnel) for m in self._etcd_hosts
        ]

    def stop(self, why: str) -> None:
        self._stop_reason = why
        self._stop.set()

    async def run(self) -> None:
        """Probe until `stop` is called or `max_hours` elapse, then verify the writes and clean
        up."""
        p = self._config.probes
        new_pool, reused_pool, helper_pool = self._pools
        helper = ApiClient(helper_pool, "api prober", fresh=False, deadline=self._deadline)
        stacked = StackedMembers(helper, self._config.etcd_port, self._connect)
        if self._config.has_joining_members:
            self._etcd_hosts = await stacked.read()
            self._throttle.expect(member.name for member in self._etcd_hosts)
        writes = p.etcd_writes_per_second if self._etcd_hosts else 0.0
        probes = {
            "api new": p.api_per_second,
            "api reused": p.api_per_second,
            "etcd": writes,
        } | {f"service {s.name}": p.service_per_second for s in p.services}
        if self._config.failover_addresses and p.api_per_second:
            probes[ENDPOINT_PROBE] = p.api_per_second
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
        fresh = ApiClient(new_pool, "api new", fresh=True, deadline=self._deadline)
        reused = ApiClient(reused_pool, "api reused", fresh=False, deadline=self._deadline)
        namespace = api.ProbeNamespace(helper, self._throttle)
        ledger = api.WatchTracker(self._sink, self._name)
        watch = api.Watch(reused_pool, self._sink, ledger, helper)
        nodes = services.NodeList(helper)
        writers = WriteProbe(
            self._run, self._gateways, self._sink, per_second=writes, deadline=self._deadline
        )
        watchers += [
            self._supervise("watch", watch.run),
            self._supervise("watch ledger", watch.sweep),
            self._supervise("control", ControlProbe(self._sink).run),
            self._supervise("throttle", self._throttle.run),
            self._supervise("etcd", writers.record_orphaned_writes),
        ]
        if self._holder:
            watchers.append(self._supervise("lease", partial(self._stop_on_takeover, helper)))
        probes_running = [self._supervise("api", namespace.run)]
        if any(s.node_port for s in p.services):
            watchers.append(self._supervise("nodes", nodes.run))
        if self._config.has_joining_members and self._etcd_hosts:
            watchers.append(self._supervise("etcd", partial(self._follow, stacked, writers)))
        else:
            watchers += map(self._watch_member, self._etcd_hosts)
        try:
            await asyncio.wait_for(watch.ready.wait(), self._deadline)
        except TimeoutError:
            self._note("watch", "the watch could not be opened at startup; retrying")
        for name, client in (("new", fresh), ("reused", reused)):
            probe = api.ApiProbe(name, client, self._sink, ledger, namespace)
            send = partial(probe.run, self._throttle, p.api_per_second)
            probes_running.append(self._supervise(f"api {name}", send))
        if ENDPOINT_PROBE in probes:
            probes_running.append(self._supervise(ENDPOINT_PROBE, self._probe_endpoint))
        probes_running.append(self._supervise("etcd", partial(writers.run, self._throttle)))
        for s in p.services:
            service = services.ServiceProber(
                s,
                nodes,
                self._sink,
                per_second=p.service_per_second,
                deadline=self._deadline,
                tunnel=self._tunnel,
            )
            probes_running.append(self._supervise(f"service {s.name}", service.run))
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._stop.wait(), p.max_hours * 3600)
        await self._shut_down(probes_running, watchers, ledger, writers, helper)

    def _watch_member(self, host: EtcdAddress) -> asyncio.Task[None]:
        gateway = Gateway(host.address, host.port, self._etcd_context, self._tunnel)
        rate = self._config.probes.etcd_writes_per_second
        member = etcd.MemberWatch(host.name, gateway, self._sink, self._throttle, rate)
        return self._supervise(f"member {host.name}", member.run)

    async def _follow(self, stacked: StackedMembers, writers: WriteProbe) -> None:
        """Watch and write to the members of stacked etcd, which change with each replacement."""
        watches: dict[EtcdAddress, asyncio.Task[None]] = {}
        try:
            while True:
                for host in watches.keys() - self._etcd_hosts:
                    await _cancel([watches.pop(host)])
                    self._throttle.record_quota_usage(host.name, 0.0)
                watches |= {h: self._watch_member(h) for h in self._etcd_hosts if h not in watches}
                await asyncio.sleep(stacked_members.POLL_SECONDS)
                self._etcd_hosts = await stacked.read() or self._etcd_hosts
                writers.follow_members()
        finally:
            await _cancel(list(watches.values()))

    async def _probe_endpoint(self) -> None:
        """Read from `api.endpoint` without failover, as kubectl does."""
        pool = Pool(self._pools[0].access)
        client = ApiClient(pool, ENDPOINT_PROBE, fresh=True, deadline=self._deadline)
        denials = Denials()

        async def send() -> None:
            outcome = await client.request("get", api.GET)
            for record in denials.records(outcome.record, outcome.credential):
                self._sink.write(record)

        await every(partial(self._throttle.interval, self._config.probes.api_per_second), send)

    async def _shut_down(
        self,
        probes: list[asyncio.Task[None]],
        watchers: list[asyncio.Task[None]],
        ledger: api.WatchTracker,
        writers: WriteProbe,
        helper: ApiClient,
    ) -> None:
        await _cancel(probes)
        await ledger.wait_for_pending()
        await writers.read_back()
        await etcd.record_hashes(self._gateways(), self._sink)
        await writers.delete_keys()
        await _cancel(watchers)
        if ledger.is_only_prober():
            try:
                removed = await asyncio.wait_for(api.remove_namespace(helper), 5 * self._deadline)
                problem = removed.record.error
            except (CredentialsUnavailable, TimeoutError) as error:
                problem = str(error) or "the login timed out"
            if problem:
                self._note("api", f"namespace pawl-probe was not removed: {problem}")
        for pool in self._pools:
            pool.close()
        self._sink.write(Stopped(at=time.time(), why=self._stop_reason))
        self._sink.close()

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
        """Stop the prober when another machine takes over the upgrade and starts its own."""
        new_holder = await wait_for_takeover(client, self._holder)
        self.stop(f"{new_holder} has taken over the upgrade")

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


async def main(
    config: Config,
    out: Path,
    max_hours: float | None = None,
    holder: str = "",
    credential: Credential | None = None,
    tunnel: Tunnel | None = None,
) -> None:
    """Run the prober until SIGTERM or SIGINT, then verify its etcd writes and exit."""
    if max_hours is not None:
        probes = msgspec.structs.replace(config.probes, max_hours=max_hours)
        config = msgspec.structs.replace(config, probes=probes)
    sink = Sink(out)
    prober = Prober(
        config, sink, out.with_name(LOAD_FILE), holder, credential=credential, tunnel=tunnel
    )
    loop = asyncio.get_running_loop()
    for number, name in ((signal.SIGTERM, "stopped"), (signal.SIGINT, "interrupted")):
        loop.add_signal_handler(number, prober.stop, name)
    await prober.run()
