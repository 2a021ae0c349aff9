"""Share the latest run and the rolled-back releases with workstations that have another journal.

The etcd and control plane hosts store the latest run, so that it is also visible while the API is
down. Without SSH, a ConfigMap does. A run never depends on these records, so a failed write is
ignored. Their text is untrusted, and is only displayed.
"""

from contextlib import suppress
from textwrap import shorten
from typing import Annotated

import msgspec
from msgspec.structs import replace

from pawl.core.engine import plan_records
from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.engine.run_journal import APPROVALS, close_run, read_run_state
from pawl.core.model.actions.action import ComponentAction
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import PawlError
from pawl.core.model.events import Approved, RunStarted, of_type, recoveries
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.json_input import decode_json
from pawl.core.model.plan import Plan
from pawl.core.model.plural import abbreviate
from pawl.core.model.run_state import ENDED, SUPERSEDED
from pawl.core.model.version import Version, release_prefix
from pawl.core.ports.journal import Journal
from pawl.core.report.verdict import describe_goal
from pawl.core.rules.rollback_history import trusted

CONFIG_MAP = "pawl-history"
MAX_TEXT_LENGTH = 300
_COMPONENTS = {
    "kubernetes": ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet"),
    "etcd": ("etcd",),
}


class RunRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The latest run of any workstation.

    Attributes:
        holder: The identity of its process.
        outcome: That of its last `RunEnded` event, or "" until then.
        supersedes: The epoch of the latest rollback or completed upgrade. An unfinished run with a
            lower epoch was planned for versions that have changed since.
    """

    run: Annotated[str, msgspec.Meta(pattern=r"\A\w[\w-]{0,63}\Z")]
    goal: str
    approver: str
    holder: str
    epoch: int
    outcome: str = ""
    supersedes: int = 0


async def latest_run(ports: ClusterPorts, state: ClusterState) -> RunRecord | None:
    """Return the newest valid record, or None if none can be read."""
    texts = [host.notes.get("run", "") for host in trusted(state) if host.ssh]
    if not texts and state.has_api:
        with suppress(PawlError):
            texts = [(await ports.kube.read_record(CONFIG_MAP)).get("run", "")]
    records = []
    for text in texts:
        with suppress(msgspec.DecodeError):
            records.append(decode_json(text.encode(), RunRecord))
    return max(records, key=lambda record: (record.epoch, record.outcome), default=None)


async def publish(
    ports: ClusterPorts, state: ClusterState, plan: Plan, started: RunStarted, outcome: str = ""
) -> None:
    """Record the start or the end of a run. The end of a rollback also records its cause."""
    approvals = [e for e in of_type(ports.journal.events(APPROVALS), Approved) if e.name == "plan"]
    earlier = await latest_run(ports, state)
    record = RunRecord(
        run=started.run,
        goal=describe_goal(plan)[:MAX_TEXT_LENGTH],
        approver=next((e.by[:100] for e in reversed(approvals) if e.digest == plan.digest), ""),
        holder=started.operator,
        epoch=started.epoch,
        outcome=outcome,
        supersedes=earlier.supersedes if earlier else 0,
    )
    if plan.is_rollback or (plan.releases and outcome == "done"):
        record = replace(record, supersedes=started.epoch)
    text = msgspec.json.encode(record).decode()
    data = rollback_causes(ports.journal, started.run, plan) if outcome else {}
    if hosts := plan_records.trusted_hosts(state):
        await plan_records.write_note(ports, hosts, "run", text, started.epoch)
    else:
        data["run"] = text
    if data and state.has_api:
        with suppress(PawlError):
            await ports.kube.write_record(CONFIG_MAP, data)


async def close_if_superseded(ports: ClusterPorts, state: ClusterState, run: str = "") -> bool:
    """Close an unfinished run, by default the journal's latest, if the cluster shows that another
    one has superseded it. Return whether it was closed."""
    view = read_run_state(ports.journal, run or next(iter(ports.journal.runs()), ""))
    # An abort that has begun must still revert the run's temporary changes.
    if not view.run or view.outcome in ENDED or view.aborted:
        return False
    record = await latest_run(ports, state)
    if record is None or record.run == view.run or record.supersedes <= view.epoch:
        return False
    if not ports.journal.plan(view.plan, past=True).releases:
        return False  # Maintenance does not depend on the versions.
    why = f"A later run has superseded this one. The cluster's latest run is {record.run}."
    close_run(ports.journal, view.run, ports.clock.now(), why, SUPERSEDED)
    return True


def release_key(product: str, release: str) -> str:
    """Return the ConfigMap key for the rollback of a release."""
    return f"rolled-back.{product}-{release_prefix(release)}"


def rollback_causes(journal: Journal, run: str, plan: Plan) -> dict[str, str]:
    """Return the date, the run and the observed cause of a rollback, by the `release_key` of each
    release that it reverts."""
    if plan.origin is None:
        return {}
    down = [r.subject for r in recoveries(journal.events(run)) if r.before_upgrade != "down"]
    upgrade = read_run_state(journal, plan.origin.run)
    cause = "pawl saw no outage at that time."
    if down:
        cause = f"Down at that time: {abbreviate(down)}."
    elif upgrade.paused:
        cause = f"The upgrade had paused: {upgrade.paused}"
    text = f"on {iso_date(plan.source.taken_at)} by run {run}. {cause}"
    found = {}
    for product, target in plan.releases.items():
        names = _COMPONENTS[product]
        versions = [version for name in names for version in plan.source.versions.get(name, ())]
        for action in (step.action for step in plan.steps):
            if isinstance(action, ComponentAction) and action.component in names:
                versions.append(action.source or target)  # A crashed component reports no version.
        newest = max(filter(None, map(release_prefix, (target, *versions))), key=Version.parse)
        if newest != release_prefix(target):
            found[release_key(product, newest)] = shorten(text, MAX_TEXT_LENGTH)
    return found
