"""Derive a run's temporary changes, such as cordons, and whether they were reverted, from the
operations recorded in its journal."""

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from pawl.core.model.events import AnyEvent, EffectDone, EffectIntended, StateObserved, StepDone
from pawl.core.model.facts.cluster import ClusterState


class TemporaryChangeRow(msgspec.Struct, frozen=True, kw_only=True):
    """A temporary change that pawl made. `reverted_at` is the Unix time when it was reverted, or
    None."""

    kind: str
    target: str
    at: float
    reverted_at: float | None = None
    by: str = ""


REVERTING_EFFECTS: dict[str, tuple[str, ...]] = {
    "drain-balancer": ("enable-balancer", "remove-from-balancer", "retire-machine"),
    "leave-balancer": ("join-balancer", "retire-machine"),
    "cordon": ("uncordon", "delete-node"),
    "disable-scale-down": ("restore-scale-down", "uncordon", "delete-node"),
    "leave-load-balancers": ("return-to-load-balancers", "delete-node"),
    "exclude-from-load-balancers": ("include-in-load-balancers", "delete-node"),
    "taint": ("untaint", "delete-node"),
    "stop": ("start", "recover"),
    "hold-group": ("restore-group",),
    "enable-downgrade": ("cancel-downgrade",),
    "always-allow": ("revert-always-allow",),
}
"""Maps each operation that makes a temporary change, such as a cordon, to the operations that
revert it. Deleting an object, such as a replaced node, also removes its cordon."""
SELF_REVERTING_EFFECTS = frozenset({"enable-downgrade"})
"""The operations whose temporary change pawl does not need to revert. etcd ends a downgrade
automatically once the last member is downgraded; the report's list of component versions shows the
result."""


def list_temporary_changes(events: Sequence[AnyEvent]) -> tuple[TemporaryChangeRow, ...]:
    """Return each temporary change of a run, and when it was reverted.

    A change that was started but never confirmed counts as made, because it may have happened. A
    revert that was interrupted by a crash counts as done once its step completes, because the
    resuming process has verified the step's end state.
    """
    rows: dict[tuple[str, str], TemporaryChangeRow] = {}
    reverted: list[TemporaryChangeRow] = []
    unconfirmed: dict[tuple[str, str], EffectIntended] = {}

    def mark_reverted(key: tuple[str, str], by: str, at: float) -> None:
        reverted.append(replace(rows.pop(key), reverted_at=at, by=by))
        unconfirmed.pop(key, None)

    for e in events:
        if isinstance(e, StepDone):
            for key, revert in list(unconfirmed.items()):
                if revert.step == e.step:
                    mark_reverted(key, revert.effect, e.at)
        if isinstance(e, StateObserved) and e.when == "after":
            for key in [k for k, row in rows.items() if _has_ended(row, e.state)]:
                mark_reverted(key, "observed at the final verification", e.at)
        if not isinstance(e, EffectIntended | EffectDone):
            continue
        target = e.target.split(" ")[0]
        if e.effect in REVERTING_EFFECTS:
            changed = e.effect, target
            rows.setdefault(changed, TemporaryChangeRow(kind=e.effect, target=target, at=e.at))
            unconfirmed.pop(changed, None)
        for key in [
            k for k in rows if e.effect in REVERTING_EFFECTS[k[0]] and _covers_target(k[1], target)
        ]:
            if isinstance(e, EffectDone):
                mark_reverted(key, e.effect, e.at)
            else:
                unconfirmed[key] = e
    remaining = [r for r in rows.values() if r.kind not in SELF_REVERTING_EFFECTS]
    return tuple(sorted([*reverted, *remaining], key=lambda r: r.at))


def _has_ended(change: TemporaryChangeRow, state: ClusterState) -> bool:
    """Return whether the cluster shows that a change was reverted without a journal entry, for
    example by an operator, a reboot or the deletion of the node."""
    if change.kind == "stop":
        host, _, component = change.target.partition("/")
        return state.host(host) is None or state.installed(host, component).up
    if change.kind == "drain-balancer" and state.balancer:
        return all(b.admin == "ready" for b in state.balancer if change.target in (b.host, b.name))
    if "delete-node" in REVERTING_EFFECTS[change.kind] and state.nodes:
        node = state.node(change.target)
        return node is None or (change.kind == "cordon" and not node.unschedulable)
    return False


def _covers_target(changed: str, reverted: str) -> bool:
    """Return whether an operation that reverts a temporary change applies to the changed object,
    either directly or through the host that the object runs on."""
    return changed == reverted or changed.split("/")[0] == reverted
