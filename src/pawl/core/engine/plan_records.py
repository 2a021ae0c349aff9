"""Record on the etcd and control plane hosts which plans pawl has verified and started.

A half-finished plan cannot be verified by planning again, and the journal may be a database that
others can write to. Only root can write these records, so they let another machine resume or roll
back a run. Workers' records are never read, because a worker is less trusted than the control
plane. If pawl has no SSH access to any such host, a ConfigMap in kube-system has the records.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import get_args

from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.engine.concurrent import gather
from pawl.core.model.commands import suggestion
from pawl.core.model.errors import PawlError, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, digest_of
from pawl.core.ports.hosts import NoteName, PlanStatus
from pawl.core.rules.rollback_history import TRUSTED_ROLES, trusted

API_ATTEMPTS = 3
CONFIG_MAP = "pawl-plans"


def trusted_hosts(state: ClusterState) -> list[str]:
    """Return the reachable etcd and control plane hosts, which store the status of verified
    plans."""
    return [host.name for host in trusted(state) if host.reachable]


async def write(
    ports: ClusterPorts, names: Iterable[str], plan: Plan, status: PlanStatus, epoch: int
) -> None:
    """Record the plan's status on these hosts. A host on which the write fails is skipped, because
    a record on one host is enough.

    A plan without steps is not recorded; `pawl runs abort` uses one in place of an unverified plan.
    Neither is a repair of machine groups without the API, which can be planned again at any point.
    """
    if plan.steps and not plan.replaces_without_api:
        await _write(ports, names, digest_of(plan), status, epoch)


async def _write(
    ports: ClusterPorts, names: Iterable[str], digest: str, status: PlanStatus, epoch: int
) -> None:
    async def record(name: str) -> None:
        with suppress(PawlError):
            await ports.hosts.record_plan(name, digest, status, epoch)

    if _configured_hosts(ports):
        await gather(record, names)
    else:
        # A run without a record could not be rolled back. A run that has ended keeps its result.
        await write_to_api(ports, CONFIG_MAP, {digest: status}, required=status == "running")


async def write_note(
    ports: ClusterPorts, names: Iterable[str], name: NoteName, text: str, epoch: int
) -> list[PawlError]:
    """Store a note on these hosts, and return the error of each host on which that fails."""
    errors: list[PawlError] = []

    async def store(host: str) -> None:
        try:
            await ports.hosts.write_note(host, name, text, epoch)
        except PawlError as error:
            errors.append(error)

    await gather(store, names)
    return errors


def _configured_hosts(ports: ClusterPorts) -> set[str]:
    return {h.name for h in ports.config.hosts if TRUSTED_ROLES.intersection(h.roles)}


async def write_to_api(
    ports: ClusterPorts, name: str, data: dict[str, str], *, required: bool = True
) -> None:
    """Add entries to a ConfigMap, with retries. Raise `Unreachable` if a required write fails."""
    for attempts_left in reversed(range(API_ATTEMPTS)):
        try:
            return await ports.kube.write_record(name, data)
        except PawlError as error:
            if not attempts_left and required:
                raise Unreachable(
                    f"Cannot record the plan in the ConfigMap kube-system/{name}: "
                    f"{str(error).rstrip('.')}. If an admission webhook rejects the write, exempt "
                    "kube-system from that webhook. Then repeat this command."
                ) from error
        await ports.clock.sleep(1.0)


async def end_origin(ports: ClusterPorts, names: Iterable[str], plan: Plan, epoch: int) -> None:
    """If the plan is a rollback, record on the hosts that the upgrade plan which it reverts has
    ended.

    Otherwise that plan would count as in progress forever, and could run again unverified.
    """
    digest = plan.origin.plan if plan.origin else ""
    with suppress(Unreachable):
        # The digest is untrusted, and a new record would make its plan count as verified.
        if digest and "running" in await _read(ports, digest):
            await _write(ports, names, digest, "ended", epoch)


async def read(ports: ClusterPorts, plan: Plan) -> set[PlanStatus]:
    """Return the statuses that the etcd and control plane hosts have recorded for the plan.

    Raises:
        Unreachable: None of these hosts responds or, without such hosts, the API does not.
    """
    return set() if plan.replaces_without_api else await _read(ports, digest_of(plan))


async def _read(ports: ClusterPorts, digest: str) -> set[PlanStatus]:
    names = _configured_hosts(ports)
    if not names:
        found = (await ports.kube.read_record(CONFIG_MAP)).get(digest)
        return {status for status in get_args(PlanStatus) if status == found}
    errors: list[PawlError] = []

    async def status(name: str) -> PlanStatus | None:
        try:
            return await ports.hosts.plan_status(name, digest)
        except PawlError as error:
            errors.append(error)
            return None

    statuses = await gather(status, sorted(names))
    if errors and len(errors) == len(names):
        raise Unreachable(
            f"Cannot verify plan {digest[:12]}, because no etcd or control plane host responds: "
            f"{errors[0]}"
        )
    return {result for result in statuses if result is not None}


def manual_record_command(ports: ClusterPorts, plan: Plan) -> str:
    """Return the command with which an operator restores a plan's record, and where to run it."""
    digest, path = digest_of(plan), f"{ports.config.layout.epoch_file}.plans"
    if hosts := _configured_hosts(ports):
        return suggestion(
            t"`mkdir -p {path} && echo ended > {path}/{digest}` as root on {min(hosts)}"
        )
    return suggestion(
        t"`kubectl -n kube-system create configmap {CONFIG_MAP}; kubectl -n kube-system patch "
        t'configmap {CONFIG_MAP} -p \'{{"data":{{"{digest}":"ended"}}}}\'`'
    )
