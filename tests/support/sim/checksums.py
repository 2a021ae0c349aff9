"""Plan an upgrade of a simulated cluster, including the checksums that `pawl plan` would pin."""

from typing import Any

from pawl.core.model.binaries import Binaries
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.config import Config
from pawl.core.planning import planner
from pawl.simulator.machine import release_checksums


def plan_with_checksums(
    state: ClusterState, target: Target, config: Config, **options: Any
) -> Plan:
    """Plan an upgrade with `planner.plan`, using simulated checksums for the binaries. Raises
    `Refused` in the same cases as the planner."""
    first = planner.plan(state, target, config, **options)
    releases = {(p.component, p.version) for s in first.steps for p in s.action.installs(state)}
    rows = [
        Binaries(component=c, version=v, files=release_checksums(c, v)) for c, v in sorted(releases)
    ]
    for host in state.hosts:
        for installed in host.installed:
            rows += [
                Binaries(component=installed.component, version=v, files=files, hosts=(host.name,))
                for v, files in installed.staged.items()
                if (installed.component, v) not in releases and files
            ]
    return planner.plan(state, target, config, **options, binaries=rows)
