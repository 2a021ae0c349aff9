"""Compute the matchers and duration of the Alertmanager silences for a host being upgraded.

A silence covers only the configured alerts for one host, never the whole cluster. It works like a
lease and expires soon after pawl dies, because a stuck upgrade should page someone. It never lasts
longer than `CAP`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence

TTL = 600.0
"""Seconds that a silence lasts unless it is renewed."""
RENEW = 60.0
TAIL = 300.0
"""Seconds that a silence continues after work on a host ends, because alerting rules look back five
minutes. This is the default of `metrics.silence_after`."""
CAP = 4 * 3600.0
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


def ends(began: float, now: float) -> float | None:
    """Return the new end time for a silence, or None if it has reached the maximum duration."""
    if now - began >= CAP:
        return None
    return min(now + TTL, began + CAP)
