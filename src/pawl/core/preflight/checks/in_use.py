"""Checks for feature gates, flags, plugins and configuration kinds that the upgrade removes.

The rules are defined in `pawl.core.rules.removed`, and this module applies them to
every component that the plan restarts. If the target binary is available, pawl also tests the
configuration against it (PAWL-C010).
"""

from collections.abc import Callable, Iterable, Iterator

from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.settings.layout import WORKER
from pawl.core.model.version import Minor
from pawl.core.preflight.checks.facts import Exempt, Facts, check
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


@check(Exempt.NEW_VERSION)
def feature_gates(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.feature_gates)


@check(Exempt.NEW_VERSION)
def removed_flags(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.removed_flags)


@check(Exempt.NEW_VERSION)
def admission_plugins(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.admission_plugins)


@check(Exempt.NEW_VERSION)
def configuration(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.configuration)


@check(Exempt.NEW_VERSION)
def served_apis(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.served_apis)


@check(Exempt.NEW_VERSION)
def unread(facts: Facts) -> Iterator[Finding]:
    """Report component configuration on the hosts that pawl could not read."""
    for use in facts.evidence.uses if facts.evidence else ():
        for source in use.unread:
            yield finding(
                Code.CONFIG_UNREAD,
                Subject(name=source.source, host=use.host, part=source.path or source.source),
                f"could not be read: {source.why}",
                where=use.host,
            )
