"""Store the plan of each minor version upgrade in the cluster, for a rollback without the journal.

Each minor version has a ConfigMap in kube-system. Its content is untrusted, so a caller must check
the plan's digest against `plan_records`.
"""

from __future__ import annotations

import base64
import re
import zlib

import msgspec
from msgspec.structs import replace

from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.engine.plan_records import write_to_api
from pawl.core.model.actions import UpgradeAddOns, UpgradeApiServer
from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.errors import PawlError, Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, decode
from pawl.core.model.run_state import RunState, StepState
from pawl.core.model.version import Minor, minor_of
from pawl.core.ports.kube import Kube

MAX_PLAN_BYTES = 64 << 20
_ROLLED_BACK = "rolled-back-by"


def _name(minor: Minor | str) -> str:
    return f"pawl-upgrade-{minor}"


def _running_minor(state: ClusterState) -> Minor | None:
    return max((m for a in state.api_servers if (m := minor_of(a.version or ""))), default=None)


async def record_rollback(ports: ClusterPorts, plan: Plan) -> None:
    """Record that a plan rolls back a minor version, if it does. Raise `Unreachable` if the write
    fails, because only this record prevents a rollback by a second minor version."""
    if plan.origin and plan.origin.from_minor:
        await write_to_api(ports, _name(plan.origin.from_minor), {_ROLLED_BACK: plan.digest})


async def write(kube: Kube, plan: Plan, run: str) -> str | None:
    """Record a minor version upgrade. Return a warning if the write fails."""
    try:
        for minor in _new_minors(plan):
            packed = base64.b64encode(zlib.compress(msgspec.json.encode(plan))).decode()
            await kube.write_record(_name(minor), {"run": run, "plan": packed})
    except PawlError as error:
        return f"Cannot store the plan in the cluster, so a rollback needs this journal: {error}"
    return None


def _new_minors(plan: Plan) -> set[Minor]:
    return {
        Minor.parse(a.target)
        for a in (step.action for step in plan.steps)
        if isinstance(a, UpgradeApiServer)
        or (isinstance(a, GroupAction) and a.role == "control-plane")
        if a.source and Minor.parse(a.source) < Minor.parse(a.target)
    }


async def read(kube: Kube, state: ClusterState) -> tuple[Plan, RunState] | None:
    """Return the upgrade that installed the API servers' minor version, or None without a record.

    Every step counts as attempted, so the cluster state decides which changes are in effect.

    Raises:
        Refused: The record is damaged, or was written by an incompatible version of pawl.
        Unreachable: The API does not respond.
    """
    minor = _running_minor(state)
    if minor is None or "plan" not in (data := await kube.read_record(_name(minor))):
        return None
    try:
        packed = base64.b64decode(data["plan"])
        plan = decode(zlib.decompressobj().decompress(packed, MAX_PLAN_BYTES))
        if not re.fullmatch(r"\w[\w-]{0,63}", data.get("run", ""), re.ASCII):
            raise ValueError("its run ID is invalid")
        if minor not in _new_minors(plan):
            raise ValueError(f"its plan does not upgrade to {minor}")
        # Without SSH, only another ConfigMap confirms the plan, so it must not select images.
        has_ssh = any(h.ssh and "control-plane" in h.roles for h in state.hosts)
        if not has_ssh and any(isinstance(s.action, UpgradeAddOns) for s in plan.steps):
            raise ValueError("its plan runs kubeadm, but pawl has no SSH access to the hosts")
    except (ValueError, zlib.error) as error:
        reason = (
            f"PAWL-P008 Cannot read the ConfigMap kube-system/{_name(minor)}: {error}. Use the "
            "journal and the version of pawl that ran the upgrade."
        )
        raise Refused([reason]) from error
    steps = {step.id: StepState(id=step.id, attempts=1) for step in plan.steps}
    return plan, RunState(run=data["run"], plan=plan.digest, outcome="done", steps=steps)


async def with_compatibility_floor(kube: Kube, state: ClusterState) -> ClusterState:
    """Raise the API servers' minimum compatibility version if the next minor version was rolled
    back. Its data is still in etcd, so two rollbacks must not add up to two minor versions."""
    minor = _running_minor(state)
    if minor is None or not any(a.ready for a in state.api_servers):
        return state
    if _ROLLED_BACK not in await kube.read_record(_name(minor + 1)):
        return state
    servers = (replace(a, min_compatibility_version=str(minor)) for a in state.api_servers)
    return replace(state, api_servers=tuple(servers))
