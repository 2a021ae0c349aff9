"""Reports the names in pawl.yaml that match nothing, and would otherwise be ignored silently.

Each rule belongs to one setting. `app/check/references.py` has the rules that read the workstation.
Most findings are warnings, because a plan can run on another machine.
tests/unit/project/test_references.py fails for a text setting that nobody has audited.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any

from pawl.core.model.facts.cluster import CONTROL_PLANE_POOL, Host
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.config import Config
from pawl.core.preflight.checks.facts import Facts, check

Rule = Callable[[str, Any], str | None]
"""Takes a name and the section that contains it, and returns why it matches nothing, or None."""


def unmatched(
    document: object, rules: Mapping[str, Rule], prefix: str = "", required: Collection[str] = ()
) -> Iterator[Finding]:
    """Apply each rule to the values of its setting, such as "hooks.pools", in a decoded file. The
    findings for the `required` settings are blockers."""
    for setting, rule in rules.items():
        for location, name, section in _values(document, setting.split("."), ""):
            if problem := rule(name, section):
                warn = setting not in required
                yield finding(Code.NAME_UNMATCHED, prefix + location, problem, warn=warn)


def _values(section: object, keys: Sequence[str], parent: str) -> Iterator[tuple[str, str, Any]]:
    """Yield the location, the text and the section of each value that `keys` lead to."""
    value, location = getattr(section, keys[0], None), parent + keys[0]
    if not keys[1:]:
        for name in [value] if isinstance(value, str) else value or ():
            if name:
                yield f"{location}.{name}" if isinstance(value, dict) else location, name, section
    elif isinstance(value, tuple):
        for index, item in enumerate(value):
            yield from _values(item, keys[1:], f"{location}[{index}].")
    else:
        yield from _values(value, keys[1:], f"{location}.")


def one_of(known: Collection[str], kind: str, effect: str) -> Rule:
    """Return a rule that accepts the names in `known`. `effect` may contain `{section.name}`."""

    def rule(name: str, section: Any) -> str | None:
        if name in known:
            return None
        return (
            f"there is no {kind} `{name}`, so {effect.format(section=section)}. "
            f"Valid names: {abbreviate(sorted(known), 10) or 'none'}."
        )

    return rule


def cluster_rules(config: Config, observed: Sequence[Host]) -> dict[str, Rule]:
    """Return the rules for the names of pools. A skipped worker or an empty group still counts."""
    hosts = [
        *observed,
        *(Host(name=h.name, address="", roles=h.roles, pool=h.pool) for h in config.hosts),
        *(Host(name=g.name, address="", roles=(g.role,), pool=g.name) for g in config.groups),
    ]
    pools = {h.maintenance_pool for h in hosts if h.roles != ("load-balancer",)}
    worker_pools = {h.node_pool for h in hosts if "worker" in h.roles} - {CONTROL_PLANE_POOL}
    listed = {host.name for host in config.hosts}
    from_api = {h.pool for h in observed if h.ssh and h.name not in listed}

    def pool_label(label: str, _: object) -> str | None:
        if not config.workers.from_api:
            return f"`{label}` has no effect without `workers.from_api`."
        if from_api == {"default"}:
            return f"the label `{label}` selects no pool, so all workers are in the pool `default`."
        return None

    return {
        "hooks.pools": one_of(pools, "pool", "the hook {section.name} never runs there"),
        "policy.limits.pools": one_of(worker_pools, "worker pool", "its limits have no effect"),
        "workers.pool_label": pool_label,
    }


@check()
def pool_names(facts: Facts) -> Iterator[Finding]:
    """Report unknown pools. A misspelled one would be drained without its hooks and limits."""
    required = ("hooks.pools", "policy.limits.pools") if facts.drains_nodes else ()
    rules = cluster_rules(facts.config, facts.state.hosts)
    yield from unmatched(facts.config, rules, required=required)
