"""Access a cluster with only a kubeconfig, without a pawl.yaml."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from pawl.app import wiring
from pawl.app.session import complete
from pawl.app.session.apis import LIST_TIMEOUT_SECONDS
from pawl.check.ports.inventory import InventorySource
from pawl.check.ports.scan import AuditLogs, ScanSource
from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.core.adapters.clock import SystemClock
from pawl.core.adapters.files import write_atomic
from pawl.core.adapters.kube import KubeClient
from pawl.core.adapters.kube.workloads import ApiWorkloads
from pawl.core.adapters.observer.by_api import state_of
from pawl.core.kubeconfig.files import extract_context, kubeconfig_files
from pawl.core.kubeconfig.private_files import private_directory
from pawl.core.model.errors import ConfigError
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.settings.access import ApiConfig
from pawl.core.model.settings.config import Config
from pawl.core.ports.clock import Clock
lazy from pawl.check.adapters.inventory import LiveInventory
lazy from pawl.check.adapters.scan import AuditLogReader, LiveScan


class KubeconfigCluster:
    """A cluster that is accessed only through the Kubernetes API, for scans without a pawl.yaml.

    Hosts are not accessible, and the API servers are reached at their advertised addresses.
    """

    def __init__(self, client: KubeClient, config: Config) -> None:
        self.client = client
        self.config = config
        self.workloads = ApiWorkloads(client)
        self.clock: Clock = SystemClock()

    async def observe(self) -> ClusterState:
        """Read the cluster state from the API. Raises `Unreachable` if the API does not respond."""
        return await state_of(self.client, self.config.cluster, self.clock)

    async def uses(self) -> tuple[HostUse, ...]:
        """Return the flags and configuration files in use on each host. The result is always empty
        here, because SSH access to the hosts requires a pawl.yaml."""
        return ()

    def scan_source(
        self, verdicts: ApiVerdicts, state: ClusterState, logs: AuditLogs
    ) -> ScanSource:
        return LiveScan(self.client, verdicts, logs=AuditLogReader(files=logs.files))

    def inventory_source(
        self, state: ClusterState | None, logs: AuditLogs, *, clients: bool = True
    ) -> InventorySource:
        return LiveInventory(self.client, logs=AuditLogReader(files=logs.files))


@asynccontextmanager
async def open_cluster(
    config: Path | None, kubeconfig: Path | None, context: str = ""
) -> AsyncIterator[complete.Session | KubeconfigCluster]:
    """Connect to the cluster that pawl.yaml describes, or to the one in `kubeconfig`.

    `context` selects a context of `kubeconfig`, or of kubectl's default kubeconfig.

    Raises:
        ConfigError: Both files are given, or neither exists.
    """
    if config is not None and (kubeconfig is not None or context):
        other = "--kubeconfig" if kubeconfig else "--context"
        raise ConfigError(f"--config and {other}", ["these options are mutually exclusive"])
    async with AsyncExitStack() as stack:
        if context:
            extracted = extract_context(kubeconfig_files(kubeconfig), context)
            kubeconfig = stack.enter_context(private_directory("kubeconfig")) / "kubeconfig"
            write_atomic(kubeconfig, extracted)
        if kubeconfig is not None:
            yield await stack.enter_async_context(open_kubeconfig(kubeconfig, context))
            return
        try:
            session = await stack.enter_async_context(wiring.open_session(config))
        except ConfigError as error:
            if config is not None:
                raise
            hint = "or pass --kubeconfig FILE to read only the Kubernetes API, without a pawl.yaml"
            raise ConfigError(error.where, [*error.problems, hint]) from error
        yield session


@asynccontextmanager
async def open_kubeconfig(kubeconfig: Path, name: str = "") -> AsyncIterator[KubeconfigCluster]:
    """Connect to the cluster of a kubeconfig's current context. `name` defaults to the path."""
    client = KubeClient(kubeconfig, "", LIST_TIMEOUT_SECONDS)
    config = Config(
        cluster=name or str(kubeconfig),
        api=ApiConfig(endpoint="", kubeconfig=str(kubeconfig)),
    )
    try:
        yield KubeconfigCluster(client, config)
    finally:
        await client.aclose()
