"""Set up monitoring for `pawl watch-upgrade` from a pawl.yaml or a kubeconfig."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec

from pawl.adapters.observer.by_api import ApiObserver
from pawl.app.watch_upgrade import Watched
from pawl.app.wiring import Session
from pawl.compat.app.api_only import ApiOnly, open_cluster
from pawl.model.settings.access import ApiConfig
from pawl.model.settings.config import Config
from pawl.ports.lock import check_free
from pawl.probes import process
from pawl.probes.kubeconfig import current


@asynccontextmanager
async def open_watched(
    config: Path | None, kubeconfig: Path | None, evidence: Path
) -> AsyncIterator[Watched]:
    """Yield the prober and observer for a cluster that another tool is about to upgrade.

    With only a kubeconfig, the prober writes its records under the `evidence` directory.

    Raises:
        ConfigError: Neither a pawl.yaml nor a kubeconfig is available.
        Locked: Another pawl process is running on this cluster and is already probing it.
    """
    async with open_cluster(config, kubeconfig) as cluster:
        if isinstance(cluster, Session):
            check_free(cluster.lock)
            yield Watched(
                clock=cluster.clock,
                prober=cluster.prober,
                observer=cluster.observer,
                before=cluster.config.probes.baseline,
                gating=cluster.gating,
                every=cluster.config.policy.gates.interval,
            )
        else:
            yield _by_api(cluster, evidence)


def _by_api(cluster: ApiOnly, evidence: Path) -> Watched:
    config = config_of(Path(cluster.config.api.kubeconfig), cluster.config)
    return Watched(
        clock=cluster.clock,
        prober=process.ProberProcess(config, process.directory(evidence.resolve())),
        observer=ApiObserver(cluster.client, config.cluster, cluster.clock),
        before=config.probes.baseline,
    )


def config_of(kubeconfig: Path, config: Config) -> Config:
    """Return `config` with the cluster name and API endpoint taken from a kubeconfig.

    The result refers to the kubeconfig by path and does not include its credentials.
    """
    context = current(kubeconfig)
    api = ApiConfig(endpoint=context.cluster.server, kubeconfig=str(kubeconfig.absolute()))
    return msgspec.structs.replace(config, cluster=context.cluster_name, api=api)
