"""Store the previous versions of each run in the cluster, for a rollback without the journal.

Each Kubernetes minor version has a ConfigMap in kube-system. Its content is untrusted (see
`pawl.core.model.upgrade_record`).
"""

import base64
import zlib

import msgspec

from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.engine.plan_records import write_note, write_to_api
from pawl.core.model.actions import PublishTemplate
from pawl.core.model.errors import PawlError, Refused, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.json_input import decode_json
from pawl.core.model.plan import Plan, decode
from pawl.core.model.upgrade_record import UpgradeRecord
from pawl.core.model.version import Minor, minor_of
from pawl.core.planning.rollback.records import records_of
from pawl.core.ports.kube import Kube
from pawl.core.rules.rollback_history import highest_served, noted_minor, trusted
from pawl.core.rules.rollback_limits import api_server_versions, downgrade_blocker, serves_newer

MAX_PLAN_BYTES = 64 << 20
_ROLLED_BACK, _RUN, _TEMPLATE = "rolled-back-by", "run.", "template."


class Records(msgspec.Struct, kw_only=True):
    """The records of the running minor version and of the next one.

    Attributes:
        upgrades: The valid records, in no particular order.
        damaged: The location of each invalid record.
        rolled_back: The highest minor version that was rolled back. Its data is still in etcd, so
            two rollbacks must not add up to two minor versions.
        restored: The run, group and new revision of each template that a rollback has restored.
    """

    upgrades: list[UpgradeRecord] = []
    damaged: list[str] = []
    rolled_back: Minor | None = None
    restored: set[tuple[str, str, str]] = set()


def _name(minor: Minor | str) -> str:
    return f"pawl-upgrade-{minor}"


async def write(kube: Kube, plan: Plan, run: str) -> str | None:
    """Record the versions that a plan replaces. Return a warning if the write fails."""
    try:
        for record in records_of(plan, run):
            if record.has_changes and record.minor:
                data = {_RUN + run: msgspec.json.encode(record).decode()}
                await kube.write_record(_name(record.minor), data)
    except PawlError as error:
        return (
            "Cannot store the previous versions in the cluster, so a rollback needs this journal "
            f"or --to: {error}"
        )
    return None


async def note_served(ports: ClusterPorts, plan: Plan, state: ClusterState, epoch: int) -> None:
    """Store the highest served minor version on the hosts, before a rollback removes the binaries
    that show it. One host is enough, because a full disk must not prevent a repair.

    Raises:
        Refused: The plan exceeds the limit by now.
        Unreachable: No host has the note.
    """
    if not (plan.origin and (target := minor_of(plan.target.kubernetes))):
        return
    planned = minor_of(plan.origin.from_minor)
    if planned and (blocker := downgrade_blocker(state, target)):
        raise Refused([f"{Code.NO_ROLLBACK} {blocker}"])
    highest = max(highest_served(state) or target, planned or target)
    hosts = [host for host in trusted(state) if host.reachable]
    outdated = [host.name for host in hosts if highest > target and noted_minor(host) != highest]
    errors = await write_note(ports, outdated, "served", str(highest), epoch)
    if errors and len(errors) == len(hosts):
        raise Unreachable(f"No host can record that the cluster has run {highest}: {errors[0]}")


async def record_rollback(ports: ClusterPorts, plan: Plan, state: ClusterState) -> None:
    """Record that a plan rolls back a minor version, if it does. Raise `Unreachable` if the write
    fails, because this record also limits the next rollback if all hosts are replaced."""
    data, target = {_ROLLED_BACK: plan.digest}, plan.target
    if plan.origin and plan.origin.from_minor:
        # Emulation keeps the new binary, and may be the fix for a webhook that fails this write.
        await write_to_api(ports, _name(plan.origin.from_minor), data, required=not target.emulate)
    elif plan.origin and target.kubernetes and target.includes("control-plane"):
        minor = Minor.parse(target.kubernetes)
        # A canary has also stored new data. It may be what fails this write, so continue anyway.
        if serves_newer(state, minor):
            await write_to_api(ports, _name(minor + 1), data, required=False)


async def record_restored_templates(ports: ClusterPorts, plan: Plan, state: ClusterState) -> None:
    """Record the revisions that a rollback has published. The machines that it kept can count as
    outdated, so a repeated rollback would otherwise publish the templates again."""
    names = {s.action.group for s in plan.steps if isinstance(s.action, PublishTemplate)}
    if plan.origin and names:
        groups = (group for group in state.groups if group.name in names)
        data = {_TEMPLATE + g.name: f"{plan.origin.run} {g.revision}" for g in groups}
        minor = max(api_server_versions(state)).minor_line
        await write_to_api(ports, _name(minor), data, required=False)


async def read(kube: Kube, state: ClusterState) -> Records:
    """Return the cluster's records, or none while no API server is ready. A plan that lowers the
    served version then needs a waiver (PAWL-B006), and the hosts' notes still limit it.

    Raises:
        Unreachable: The API does not respond.
    """
    found = Records()
    if not state.has_api:
        return found
    running = max(api_server_versions(state)).minor_line
    for minor in (running, running + 1):
        data = await kube.read_record(_name(minor))
        if _ROLLED_BACK in data:
            found.rolled_back = minor
        for key, value in data.items():
            if key.startswith(_TEMPLATE):
                run, _, revision = value.partition(" ")
                found.restored.add((run, key.removeprefix(_TEMPLATE), revision))
            elif key.startswith(_RUN) or key == "plan":
                try:
                    found.upgrades.append(_decode(key, data, minor))
                except ValueError, IndexError, msgspec.DecodeError, zlib.error:
                    found.damaged.append(f"key {key} of the ConfigMap kube-system/{_name(minor)}")
    return found


def _decode(key: str, data: dict[str, str], minor: Minor) -> UpgradeRecord:
    text = data[key].encode()
    if key == "plan":  # pawl 0.4 stored the compressed plan.
        packed = zlib.decompressobj().decompress(base64.b64decode(text), MAX_PLAN_BYTES)
        records = records_of(decode(packed, allow_other_schema=True), data.get("run", ""))
        text = msgspec.json.encode(next((r for r in records if r.minor == str(minor)), None))
    record = decode_json(text, UpgradeRecord)
    if record.minor != str(minor):
        raise ValueError(f"the record belongs to {record.minor}")
    change = record.kubernetes
    if change and Minor.parse(change.previous).major != minor.major:
        raise ValueError(f"{change.previous} is not a Kubernetes release")
    if any(Minor.parse(release).major != 3 for release in record.etcd):
        raise ValueError(f"{record.etcd} are not etcd releases")
    return record
