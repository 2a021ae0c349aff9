"""Report the names in pawl.yaml that only the hosts or the metrics server can confirm.

A system that does not respond causes no finding here, because the run reports its errors.
"""

from contextlib import suppress

from pawl.core.adapters.prometheus.server import PrometheusMetrics
from pawl.core.model.actions import NodeAction
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plan import Plan
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.ports.hosts import Hosts
from pawl.core.preflight.checks.references import one_of, unmatched


async def host_findings(
    config: Config, plan: Plan, state: ClusterState, hosts: Hosts
) -> list[Finding]:
    """Return a warning for each planned host hook whose program is missing. The hosts of a pool
    are usually alike, so one of them is checked."""
    found = []
    for index, hook in enumerate(config.hooks):
        if hook.run_on != "host":
            continue
        actions = (s.action for s in plan.steps if hook.name in s.action.maintenance.hooks)
        targets = (state.host(a.on(state)) for a in actions if isinstance(a, NodeAction))
        samples = {h.maintenance_pool: h.name for h in targets if h and h.ssh and h.reachable}
        for name in samples.values():
            with suppress(PawlError):
                if not await hosts.has_program(name, hook.command[0]):
                    problem = (
                        f"`{hook.command[0]}` is not a program on {name}, so the hook {hook.name} "
                        "would fail there, unless an earlier hook installs it."
                    )
                    setting = f"hooks[{index}].command"
                    found.append(finding(Code.NAME_UNMATCHED, setting, problem, warn=True))
    return found


async def metrics_findings(
    config: MetricsConfig, server: PrometheusMetrics, now: float
) -> list[Finding]:
    """Return a warning if `labels` select no series, and one for each unknown alert to silence."""
    found = []
    # The default list is meant for many setups, so a server has only some of its alerts.
    defaults = set(MetricsConfig(url="").silenced_alerts)
    with suppress(PawlError):
        if config.labels and not await server.query("count(up)", now):
            problem = "no `up` series has these labels, so the metric checks may have no data."
            found.append(finding(Code.NAME_UNMATCHED, "metrics.labels", problem, warn=True))
        has_own_names = config.alertmanager and not defaults.issuperset(config.silenced_alerts)
        if has_own_names and (names := await server.alert_names()):
            rule = one_of(names | defaults, "alerting rule", "the intended alert is not silenced")
            found += unmatched(config, {"silenced_alerts": rule}, "metrics.")
    return found
