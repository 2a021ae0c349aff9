"""Set up monitoring for `pawl verify watch-upgrade` from a pawl.yaml or a kubeconfig."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec

from pawl.app.check.api_only import KubeconfigCluster, open_cluster
from pawl.app.session.complete import Session
from pawl.app.watch_upgrade import WatchedCluster
from pawl.core.adapters.kube import ApiKube
from pawl.core.adapters.observer.by_api import ApiObserver
from pawl.core.kubeconfig.context import current_context
from pawl.core.model.settings.access import ApiConfig
from pawl.core.model.settings.config import Config
from pawl.core.ports.lock import check_free
from pawl.core.verify.prober import process


@asynccontextmanager
async def open_watched(
    config: Path | None, kubeconfig: Path | None, evidence: Path, context: str = ""
) -> AsyncIterator[WatchedCluster]:
    """Yield the availability prober and the cluster state reader for a cluster that another tool is
    about to upgrade.

    With only a kubeconfig, the prober writes its records under the `evidence` directory.

    Raises:
        ConfigError: Neither a pawl.yaml nor a kubeconfig is available.
        Locked: Another pawl process is running on this cluster and is already probing it.
    """
    async with open_cluster(config, kubeconfig, context) as cluster:
        if isinstance(cluster, Session):
            check_free(cluster.lock)
            yield WatchedCluster(
                clock=cluster.clock,
                prober=cluster.prober,
                observer=cluster.observer,
                kube=cluster.kube,
                before=cluster.config.probes.baseline,
                gating=cluster.health_checks,
                check_interval_seconds=cluster.config.policy.metric_checks.interval,
            )
        else:
            yield _from_kubeconfig(cluster, evidence)


def _from_kubeconfig(cluster: KubeconfigCluster, evidence: Path) -> WatchedCluster:
    config = config_for_kubeconfig(Path(cluster.config.api.kubeconfig), cluster.config)
    return WatchedCluster(
        clock=cluster.clock,
        prober=process.ProberProcess(config, process.directory(evidence.resolve())),
        observer=ApiObserver(cluster.client, config.cluster, cluster.clock),
        kube=ApiKube(cluster.client),
        before=config.probes.baseline,
    )


def config_for_kubeconfig(kubeconfig: Path, config: Config) -> Config:
    """Return `config` with the cluster name and API endpoint taken from a kubeconfig.

    The result refers to the kubeconfig by path and does not include its credentials.
    """
    context = current_context(kubeconfig)
    api = ApiConfig(endpoint=context.cluster.server, kubeconfig=str(kubeconfig.absolute()))
    return msgspec.structs.replace(config, cluster=context.cluster_name, api=api)
