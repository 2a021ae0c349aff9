"""Plan how the pods of a cluster would leave their nodes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from pawl.model.errors import ConfigError
from pawl.model.settings.policy import PolicyConfig
from pawl.moves.moves import MovePlan
from pawl.moves.planner import plan
from pawl.moves.scenario import replace_all
from pawl.workloads.facts import Workloads


@dataclass(frozen=True, slots=True)
class Seen:
    """The workloads of a cluster, and the policy that limits a run there."""

    facts: Workloads
    policy: PolicyConfig


async def live(config: Path | None) -> Seen:
    """Read the workloads of a cluster from the same source that plans and runs use."""
    from pawl.app.wiring import open_session

    async with open_session(config) as session:
        facts = await session.workloads.read()
        return Seen(facts, session.config.policy)


def plan_moves(
    seen: Seen, release: str = "", *, nodes: Sequence[str] = (), surge: int | None = None
) -> MovePlan:
    """Plan the moves of a roll to `release`.

    `nodes`: only these. `surge`: new nodes at a time, 0 for all; without it a cluster's own limit,
    behind a canary. Raises ConfigError for a node that is not there.
    """
    if unknown := sorted(set(nodes) - {n.name for n in seen.facts.nodes}):
        raise ConfigError("--node", [f"there is no node {name}" for name in unknown])
    policy, canary = seen.policy, surge is None
    size = policy.limits.max_surge if surge is None else surge
    scenario = replace_all(seen.facts, version=release, only=nodes, surge=size, canary=canary)
    return plan(seen.facts, scenario, pace=policy.pace, patience=policy.timeouts.eviction)
