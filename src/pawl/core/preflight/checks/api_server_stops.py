"""Checks that API servers shut down gracefully, so that clients see no errors."""

from collections.abc import Iterator

from pawl.core.model.facts import flags
from pawl.core.model.facts.cluster import Installed
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.rules import graceful_stop

BY_PLAN = "The plan sets it during the first restart"


@check(Exempt.CAN_WAIT)
def shutdown_delay(facts: Facts) -> Iterator[Finding]:
    if not facts.touches_control_plane or len(facts.state.api_servers) < 2:
        return
    for a in facts.state.api_servers:
        server = facts.state.installed(a.host, "kube-apiserver")
        if problem := _shutdown_problem(server, facts.config.load_balancer, facts.has_ssh(a.host)):
            yield finding(
                Code.SHUTDOWN_DELAY,
                f"API server {a.host}",
                *problem,
                where=facts.flags_at(a.host, "kube-apiserver"),
            )


@check(Exempt.CAN_WAIT)
def readiness_check(facts: Facts) -> Iterator[Finding]:
    balancer = facts.config.load_balancer
    restarts = facts.touches_control_plane and len(facts.state.api_servers) > 1
    if not restarts or balancer is None or not balancer.misses_shutdown:
        return
    known = {"tcp": "checks only the TCP connection", "none": "has no health check"}
    checks = known.get(balancer.health_check, f"checks {balancer.health_check}")
    yield finding(
        Code.BALANCER_MISSES_STOP,
        "load balancer",
        f"{checks}, so it cannot detect an API server's shutdown delay. At each API server "
        f"restart, {graceful_stop.missed_shutdown_impact(balancer)}. Clients that do not retry "
        "will see errors.",
    )


def _shutdown_problem(
    server: Installed, balancer: LoadBalancerConfig | None, editable: bool
) -> tuple[str, str] | None:
    """Return (message, remedy) for a problem with an API server's shutdown settings, or None.

    The plan adds unset settings to an `editable` static pod (`planning.api_server_stops`).
    """
    configured = flags.value_of(server.flags, graceful_stop.DELAY)
    delay, grace_period = (
        graceful_stop.delay_seconds(server),
        graceful_stop.grace_period_seconds(server),
    )
    needed, recommended = (
        graceful_stop.required_delay_seconds(balancer),
        graceful_stop.recommended_settings(server, balancer),
    )
    if not server.flags or not (configured or editable):  # PAWL-G010 covers machine groups.
        return None
    if not configured:
        fits = server.grace is None or needed + graceful_stop.EXIT_SECONDS <= server.grace
        return (
            "has no --shutdown-delay-duration, so it refuses connections as soon as it receives "
            "SIGTERM.",
            f"{BY_PLAN}. To make that restart graceful too, take the server out of the load "
            f"balancer and set these beforehand: {recommended}."
            if server.pod and fits
            else f"Set {recommended}.",
        )
    if balancer and balancer.detects_shutdown and delay < needed:
        return (
            f"stops {configured} after SIGTERM, but the load balancer needs {needed} s to detect "
            "the shutdown. New connections are refused in between.",
            f"Set {recommended}, or correct load_balancer.detection_time.",
        )
    if delay + graceful_stop.EXIT_SECONDS > grace_period:
        grace = graceful_stop.grace_for(delay)
        return (
            f"is killed {grace_period:g} s after SIGTERM, but its shutdown delay alone is "
            f"{configured}, so in-flight requests are interrupted.",
            f"{BY_PLAN} (terminationGracePeriodSeconds: {grace})."
            if editable and server.grace is None
            else f"Set terminationGracePeriodSeconds: {grace} in its manifest.",
        )
    return None
