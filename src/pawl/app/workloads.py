"""Plan how the pods of a cluster, or of manifests, would leave their nodes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from pawl.model.errors import ConfigError
from pawl.model.facts.cluster import Unread
from pawl.model.settings.policy import PolicyConfig
from pawl.moves.moves import MovePlan
from pawl.moves.planner import plan
from pawl.moves.scenario import replace_all
from pawl.workloads.facts import Workloads


@dataclass(frozen=True, slots=True)
class Seen:
    """`cluster` is its name; `policy` what limits a run there, None of manifests."""

    facts: Workloads
    cluster: str = "manifests"
    policy: PolicyConfig | None = None


async def live(config: Path | None) -> Seen:
    """Read the workloads of a cluster from the same source that plans and runs use."""
    from pawl.app.wiring import open_session

    async with open_session(config) as session:
        facts = await session.workloads.read()
        return Seen(facts, session.config.cluster, session.config.policy)


def of_manifests(sources: Sequence[str], release: str = "") -> Seen:
    """Read workloads from files, and assume the pods that they would run. Files without any are
    incomplete: what runs is then described elsewhere."""
    from pawl.compat.adapters.manifests.workload_files import read_workloads
    from pawl.model.version import Minor
    from pawl.moves.scheduler.assumed_pods import with_assumed_pods

    minor = str(Minor.parse(release)) if release else ""
    facts = with_assumed_pods(read_workloads(sources, target=minor))
    if not (facts.pods or facts.controllers):
        named = ", ".join("standard input" if s == "-" else s for s in sources)
        nothing = Unread(source=named, why="holds no workload: no Deployment, no Pod …")
        facts = replace(facts, unread=(*facts.unread, nothing))
    return Seen(facts)


def plan_moves(
    seen: Seen, release: str = "", *, nodes: Sequence[str] = (), surge: int | None = None
) -> MovePlan:
    """Plan the moves of a roll to `release`.

    `nodes`: only these. `surge`: new nodes at a time, 0 for all; without it a cluster's own limit,
    behind a canary. Raises ConfigError for a node that is not there.
    """
    if unknown := sorted(set(nodes) - {n.name for n in seen.facts.nodes}):
        raise ConfigError("--node", [f"there is no node {name}" for name in unknown])
    policy, canary = seen.policy or PolicyConfig(), surge is None and seen.policy is not None
    size = (policy.limits.max_surge if canary else 0) if surge is None else surge
    scenario = replace_all(seen.facts, version=release, only=nodes, surge=size, canary=canary)
    return plan(seen.facts, scenario, pace=policy.pace, patience=policy.timeouts.eviction)
