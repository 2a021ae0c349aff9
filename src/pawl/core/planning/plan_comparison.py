"""Compare a stored plan with a plan that is computed locally for the same upgrade.

Every field must be equal, including fields that are added later, unless `_comparable` exempts it.
"""

from collections.abc import Iterator, Sequence
from itertools import zip_longest

from msgspec import UNSET, Struct
from msgspec.structs import replace

from pawl.core.model.actions import CheckSpread
from pawl.core.model.binaries import Binaries, HostComponent, approved_checksums
from pawl.core.model.dates import iso_date
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, RollbackPath, Source, Step
from pawl.core.model.waivers import Waiver


def differences(
    stored: Plan, local: Plan, state: ClusterState, waivers: Sequence[Waiver]
) -> list[str]:
    """Return one sentence for each difference in behavior between a stored plan and the locally
    computed plan for the same upgrade.

    Args:
        stored: The untrusted plan.
        local: The plan that this machine has just made for the same target.
        state: The live cluster state.
        waivers: The waivers in this machine's waiver file.
    """
    left, right = _comparable(stored), _comparable(local)
    found = [f"Its `{name}` differs." for name in _unequal(left, right) if name != "steps"]
    found += _first_step_difference(left.steps, right.steps)
    found += _checksum_differences(stored, local, state)
    found += _waiver_differences(stored, local, waivers)
    return list(dict.fromkeys(found))


def _comparable(plan: Plan) -> Plan:
    """Return a copy of the plan without the fields that are ignored when two plans are compared.

    Descriptions, estimates and findings are only displayed. `binaries` and waivers have their own
    comparisons below. `temporary_changes` depends on where pods run, and it only narrows what the
    drain itself finds necessary. `Slot.workloads` depends on replica counts, and it only lowers the
    concurrency that pawl.yaml allows. `rolling_restarts`, `downtime` and the spread of replicas
    also depend on where pods run. None can override a PDB or a Deployment's strategy. The steps
    compare `changes` with the live objects themselves.
    """
    no_rollback = RollbackPath(name="", description="")
    steps = tuple(
        replace(
            s,
            action=replace(s.action, before=()) if isinstance(s.action, CheckSpread) else s.action,
            slot=s.slot and replace(s.slot, workloads={}, spare=UNSET),
            why="",
            risk="",
            disruption="",
            seconds=0.0,
            estimate_source="default",
            estimate=UNSET,
            rollback=no_rollback,
        )
        for s in plan.steps
    )
    source = Source(
        taken_at=0.0,
        fingerprint="",
        versions=plan.source.versions,
        uid=plan.source.uid,
        members=plan.source.members,
        etcd_cluster=plan.source.etcd_cluster,
        disks=plan.source.disks,
    )
    return replace(
        plan,
        cluster="",  # compared with pawl.yaml before a run
        target=replace(plan.target, etcd_choice=UNSET),  # only the resulting version matters
        source=source,
        schema=0,  # every format that pawl can run has the same meaning
        pawl_version="",
        data_version=0,  # other data matters only if it leads to other steps or checksums
        findings=(),
        waivers=(),
        notes=(),
        validated_by=(),
        skipped_checks=(),
        temporary_changes=(),
        rolling_restarts=(),
        downtime=(),
        concurrency=(),
        probe_load=(),
        kubespray_inventory=UNSET,
        next_expiry=UNSET,
        changes=UNSET,
        binaries=(),
        steps=steps,
        digest="",
    )


def _unequal(left: Struct, right: Struct) -> list[str]:
    return [name for name in left.__struct_fields__ if getattr(left, name) != getattr(right, name)]


def _first_step_difference(stored: Sequence[Step], own: Sequence[Step]) -> list[str]:
    stored_ids, own_ids = [s.id for s in stored], [s.id for s in own]
    if missing := [name for name in own_ids if name not in stored_ids]:
        return [f"It lacks the step {missing[0]}."]
    for step, expected in zip_longest(stored, own):
        if expected is None or step.id not in own_ids:
            return [f"It has the additional step {step.id!r}."]
        if step.id != expected.id:
            return [f"Its step {step.id} comes too early."]
        if fields := _unequal(step, expected):
            return [f"Its step {step.id} differs in `{fields[0]}`."]
    return []


def _checksum_differences(stored: Plan, local: Plan, state: ClusterState) -> Iterator[str]:
    """Yield a message for each release whose checksums in the stored plan match neither those of
    the locally computed plan nor the binaries on the host."""
    needed = [p for step in local.steps for p in step.action.installs(state)]
    needed += [p for row in local.binaries for p in _places(row)]
    wrong = [
        p
        for p in needed
        if approved_checksums(stored.binaries, p) != approved_checksums(local.binaries, p)
    ]
    for row in stored.binaries:
        for install in _places(row):
            on_host = state.installed(install.host, install.component).staged.get(install.version)
            host = state.host(install.host)
            is_lost = install.host and (
                host is None or (host.roles == ("worker",) and not host.reachable)
            )
            if is_lost and any(
                r.files == row.files for r in local.binaries if r.version == row.version
            ):
                continue  # The worker is gone, and other hosts have the same files.
            if row not in local.binaries and row.files not in (
                approved_checksums(local.binaries, install),
                on_host,
            ):
                wrong.append(install)
    for install in wrong:
        yield f"Its checksums for {install.component} {install.version} differ."


def _places(row: Binaries) -> list[HostComponent]:
    return [
        HostComponent(host=h, component=row.component, version=row.version)
        for h in row.hosts or [""]
    ]


def _waiver_differences(stored: Plan, local: Plan, waivers: Sequence[Waiver]) -> Iterator[str]:
    """Yield a message for each waiver in the stored plan that the local waiver file does not
    grant."""
    current = [w for w in waivers if w.expires >= iso_date(local.source.taken_at)]
    for found in stored.findings:
        covered = local.accepts(found.code, found.subject) or any(w.covers(found) for w in current)
        if found.waived and not covered:
            yield f"It waives {found.code!r} for {found.subject}, but the waiver file does not."
    for waiver in stored.waivers:
        if waiver not in waivers:
            yield f"Its waiver of {waiver.code!r} is not in the waiver file."
