"""API servers that end before those who connect to them know of it."""

from __future__ import annotations

from collections.abc import Iterator

from pawl.model.facts import flags
from pawl.model.facts.cluster import Installed
from pawl.model.findings import Finding, finding
from pawl.model.settings.load_balancer import LoadBalancerConfig
from pawl.rules import graceful_stop
from pawl.rules.checks.facts import Facts, check

BY_PLAN = "Nothing to do: the plan sets it during the first restart"


@check(C012="API servers stop without a delay that suffices")
def shutdown_delay(facts: Facts) -> Iterator[Finding]:
    if not facts.touches_control_plane or len(facts.state.api_servers) < 2:
        return
    for a in facts.state.api_servers:
        server = facts.state.installed(a.host, "kube-apiserver")
        if told := _why(server, facts.config.load_balancer):
            yield finding(
                "C012",
                f"API server {a.host}",
                *told,
                warn=True,
                where=facts.flags_at(a.host, "kube-apiserver"),
            )


@check(C028="the load balancer does not check /readyz")
def readiness_check(facts: Facts) -> Iterator[Finding]:
    balancer = facts.config.load_balancer
    restarts = facts.touches_control_plane and len(facts.state.api_servers) > 1
    if not restarts or balancer is None or not balancer.misses_shutdown:
        return
    known = {"tcp": "checks only the TCP connection", "none": "has no health check"}
    checks = known.get(balancer.health_check, f"checks {balancer.health_check}")
    yield finding(
        "C028",
        "load balancer",
        f"{checks}, so it cannot detect an API server's shutdown delay. At each API server "
        f"restart, {graceful_stop.missed_shutdown_impact(balancer)}. Clients that do not retry "
        "will see errors.",
        "Make it check /readyz over HTTPS. In HAProxy's backend, replace the current check with "
        "`option httpchk GET /readyz`, give each server `check check-ssl verify none` (or your "
        "ca-file), and reload. Then set load_balancer.health_check to /readyz in pawl.yaml.",
        warn=True,
    )


def _why(server: Installed, balancer: LoadBalancerConfig | None) -> tuple[str, str] | None:
    """Return what is wrong with how it stops, and the remedy. What nobody has set for a static pod,
    the plan does (`planning.api_stops`)."""
    said = flags.value_of(server.flags, graceful_stop.DELAY)
    delay, killed = graceful_stop.delay(server), graceful_stop.killed(server)
    needed, all_of_it = graceful_stop.needed(balancer), graceful_stop.complete(server, balancer)
    if not server.flags:
        return None
    if not said:
        fits = server.grace is None or needed + graceful_stop.ENDING <= server.grace
        return (
            "has no --shutdown-delay-duration, so it refuses connections as soon as it is told to "
            "stop.",
            f"{BY_PLAN}. To spare users that one too, set these before, with the server out of the "
            f"load balancer: {all_of_it}."
            if server.pod and fits
            else f"Set {all_of_it}.",
        )
    if balancer and balancer.detects_shutdown and delay < needed:
        return (
            f"ends {said} after it is told to stop, and the load balancer needs {needed} s to "
            "notice: new connections are refused meanwhile.",
            f"Set {all_of_it}, or correct load_balancer.detection_time.",
        )
    if delay + graceful_stop.ENDING > killed:
        grace = graceful_stop.grace_for(delay)
        return (
            f"is killed {killed:g} s after it is told to stop, and its shutdown delay alone lasts "
            f"{said}: requests are cut off.",
            f"{BY_PLAN} (terminationGracePeriodSeconds: {grace})."
            if server.grace is None
            else f"Set terminationGracePeriodSeconds: {grace} in its manifest.",
        )
    return None
