"""Risks of what the hosts have in use: gates, flags, plugins and configuration that a minor on the
way does not know any more.

The rules stand in `pawl.compat.inuse.removed`; here they are asked for every component that the
plan restarts. The target's own binary is asked too where one is at hand (PAWL-C010)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from pawl.compat.inuse import removed
from pawl.compat.inuse.facts import HostUse
from pawl.model.actions.controllers import CONTROLLERS
from pawl.model.findings import Finding, finding
from pawl.model.settings.layout import WORKER
from pawl.model.version import Minor
from pawl.rules.checks.facts import Facts, check

CONTROL_PLANE = ("kube-apiserver", *CONTROLLERS)


def target_minor(facts: Facts) -> str:
    """Return the Kubernetes minor of the target, such as "1.37".

    Return "" if Kubernetes stays as it is, or if the minor is older than the tables. A newer minor
    is returned, because everything that the tables list as removed is removed there too.
    """
    if not facts.target.kubernetes:
        return ""
    minor = str(Minor.parse(facts.target.kubernetes))
    return minor if facts.knowledge.covered_up_to(minor) else ""


def judged(facts: Facts) -> Iterator[tuple[HostUse, str]]:
    """Yield each (host, component) that the plan restarts at a new minor."""
    for use in facts.evidence.uses if facts.evidence else ():
        host = facts.state.host(use.host)
        in_pool = not facts.target.pool or (host and host.node_pool == facts.target.pool)
        parts: tuple[str, ...] = CONTROL_PLANE if facts.touches_control_plane else ()
        parts += WORKER if facts.touches_nodes and in_pool else ()
        yield from ((use, component) for component in use.components if component in parts)


def _each(facts: Facts, rule: Callable[[removed.Used], Iterable[Finding]]) -> Iterator[Finding]:
    target = target_minor(facts)
    if target:
        for use, component in judged(facts):
            yield from rule(removed.Used(use, component, target, facts.knowledge))


@check(
    U001="a feature gate in use is removed on the way",
    U002="a feature gate in use is locked to the other value on the way",
)
def feature_gates(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.feature_gates)


@check(U003="a flag in use is removed on the way")
def removed_flags(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.removed_flags)


@check(U004="an admission plugin in use is removed on the way")
def admission_plugins(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.admission_plugins)


@check(U005="a configuration file in use has a kind that is removed on the way")
def configuration(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.configuration)


@check(
    U006="an API server is told to serve an API version that is removed on the way",
    U007="an API server serves removed APIs for one release more",
)
def served_apis(facts: Facts) -> Iterator[Finding]:
    return _each(facts, removed.served_apis)


@check(U012="something on a host that a component reads could not be read")
def unread(facts: Facts) -> Iterator[Finding]:
    """Find configuration on hosts that could not be read."""
    for use in facts.evidence.uses if facts.evidence else ():
        for source in use.unread:
            yield finding(
                "U012",
                f"{source.source} on {use.host}",
                f"could not be read: {source.why}",
                "Make it readable for the SSH user (or its sudo), or waive it by name.",
                where=use.host,
            )
