"""Compute the matchers and duration of the Alertmanager silences for a host being upgraded.

A silence covers only the configured alerts for one host, never the whole cluster. It works like a
lease and expires soon after pawl dies, because a stuck upgrade should page someone. It never lasts
longer than `MAX_SILENCE_SECONDS`.
"""

import re
from collections.abc import Collection, Sequence

TTL = 600.0
"""Seconds that a silence lasts unless it is renewed."""
RENEW_SECONDS = 60.0
TAIL_SECONDS = 300.0
"""Seconds that a silence continues after work on a host ends, because alerting rules look back five
minutes. This is the default of `metrics.silence_after`."""
MAX_SILENCE_SECONDS = 4 * 3600.0
"""Maximum duration of a silence. After this long, the upgrade is assumed stuck (as in tuppr)."""


def matchers(
    alerts: Sequence[str], names: Collection[str]
) -> tuple[tuple[tuple[str, str], ...], ...]:
    """Return the (label, anchored regular expression) matchers of each silence that a host needs.

    `names` holds the host name, node name and address. Alerts identify a host by the `node` label
    or by the `instance` label, which may include a port.
    """
    if not alerts or not names:
        return ()
    alert_matcher = ("alertname", "|".join(re.escape(a) for a in sorted(alerts)))
    machine = "|".join(re.escape(n) for n in sorted(names))
    return (
        (alert_matcher, ("node", machine)),
        (alert_matcher, ("instance", f"({machine})(:[0-9]+)?")),
    )


def expiry_time(started_at: float, now: float) -> float | None:
    """Return the new end time for a silence, or None if it has reached the maximum duration."""
    if now - started_at >= MAX_SILENCE_SECONDS:
        return None
    return min(now + TTL, started_at + MAX_SILENCE_SECONDS)
