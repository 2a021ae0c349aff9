"""Select the canary clusters of a rollout wave: a small set of clusters whose upgrade plans
together exercise the features of all plans in the wave."""

from __future__ import annotations

from collections.abc import Mapping, Set

from pawl.core.model.plan import Plan


def plan_features(plan: Plan) -> frozenset[str]:
    """Return the features that running a plan would exercise: its step kinds, finding codes and
    source versions."""
    versions = (f"{c} {v}" for c, all_ in plan.source.versions.items() for v in all_)
    kinds = (s.action.kind for s in plan.steps)
    return frozenset((*kinds, *(f.code for f in plan.findings), *versions))


def select_canaries(clusters: Mapping[str, Set[str]], limit: int) -> tuple[str, ...]:
    """Greedily select up to `limit` clusters that together cover the most plan features.

    Each selected cluster is the one that adds the most features not yet covered.
    """
    chosen: list[str] = []
    covered: set[str] = set()
    while len(chosen) < min(limit, len(clusters)):
        candidates = sorted(set(clusters) - set(chosen))
        best = max(candidates, key=lambda name: len(clusters[name] - covered))
        if chosen and not clusters[best] - covered:
            break
        chosen.append(best)
        covered |= clusters[best]
    return tuple(chosen)
