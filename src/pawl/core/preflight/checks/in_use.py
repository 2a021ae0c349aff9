"""Checks for feature gates, flags, plugins and configuration kinds that the upgrade removes.

The rules are defined in `pawl.core.rules.removed`, and this module applies them to
every component that the plan restarts. If the target binary is available, pawl also tests the
configuration against it (PAWL-C010).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.findings import Finding, Subject, finding
from pawl.core.model.settings.layout import WORKER
from pawl.core.model.version import Minor
from pawl.core.preflight.checks.facts import Facts, check
from pawl.core.rules import removed

CONTROL_PLANE = ("kube-apiserver", *CONTROLLERS)


def target_minor(facts: Facts) -> str:
    """Return the Kubernetes minor version of the target, such as "1.37".

    Return "" if Kubernetes is not upgraded, or if the minor version predates the release data. A
    minor version that is newer than the data is returned, because all known removals also apply to
    it.
    """
    if not facts.target.kubernetes:
        return ""
    minor = str(Minor.parse(facts.target.kubernetes))
    return minor if facts.release_data.covered_up_to(minor) else ""


def upgraded_components(facts: Facts) -> Iterator[tuple[HostUse, str]]:
    """Yield a (host, component) pair for each component that the plan restarts at a new minor
    version."""
    for use in facts.evidence.uses if facts.evidence else ():
        host = facts.state.host(use.host)
        is_selected = (
            facts.target.selects_host(host, facts.state) if host else not facts.target.selection
        )
        parts: tuple[str, ...] = CONTROL_PLANE if facts.touches_control_plane else ()
        parts += WORKER if facts.touches_nodes and is_selected else ()
        yield from ((use, component) for component in use.components if component in parts)


def _each(
    facts: Facts, rule: Callable[[removed.ComponentUpgrade], Iterable[Finding]]
) -> Iterator[Finding]:
    target = target_minor(facts)
    if target:
        for use, component in upgraded_components(facts):
            yield from rule(removed.ComponentUpgrade(use, component, target, facts.release_data))


@check(
    U001="the upgrade removes a feature gate in use",
    U002="the upgrade locks a feature gate in use to a different value",
)
def feature_gates(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.feature_gates)


@check(U003="the upgrade removes a flag in use")
def removed_flags(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.removed_flags)


@check(U004="the upgrade removes an admission plugin in use")
def admission_plugins(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.admission_plugins)


@check(U005="the upgrade removes the kind of a configuration file in use")
def configuration(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.configuration)


@check(
    U006="the upgrade removes an API version that an API server enables",
    U007="an API server serves removed APIs for one more release",
)
def served_apis(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.served_apis)


@check(U012="a component's configuration could not be read")
def unread(facts: Facts) -> Iterator[Finding]:
    """Report component configuration on the hosts that pawl could not read."""
    for use in facts.evidence.uses if facts.evidence else ():
        for source in use.unread:
            yield finding(
                "U012",
                Subject(name=source.source, host=use.host, part=source.path or source.source),
                f"could not be read: {source.why}",
                "Make it readable by the SSH user (directly or with sudo), or waive this finding.",
                where=use.host,
            )
