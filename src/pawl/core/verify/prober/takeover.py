"""Watch the run's Lease to detect that another machine has taken over the upgrade.

A prober keeps running if its pawl process is killed, so that measurement continues. A process that
resumes the run on the same machine adopts that prober. On another machine, it starts a new one.
"""

import asyncio

import msgspec

from pawl.core.model.json_input import decode_json
from pawl.core.ports.lease import LEASES, NAME
from pawl.core.verify.prober.apiclient import ApiClient
from pawl.core.verify.prober.transport import HttpRequest

POLL_SECONDS = 5.0


class _Spec(msgspec.Struct):
    holder: str | None = msgspec.field(name="holderIdentity", default=None)
    epoch: int | None = msgspec.field(name="leaseTransitions", default=None)


class _Lease(msgspec.Struct):
    spec: _Spec = msgspec.field(default_factory=_Spec)


def machine_of(holder: str) -> str:
    """Return the prefix of a Lease holder identity that identifies its machine."""
    return holder.rsplit("/", 2)[0] + "/"


async def wait_for_takeover(client: ApiClient, holder: str) -> str:
    """Wait until a process on another machine acquires the Lease, and return its identity.

    A previous holder that has not reacquired the Lease does not count.
    """
    machine = machine_of(holder)
    known_epoch: int | None = None
    while True:
        found = await client.request(
            "get lease", HttpRequest("GET", f"{LEASES}/{NAME}"), (200, 404)
        )
        if found.record.ok and found.answer:
            lease = decode_json(found.answer.body, _Lease).spec
            current_holder, epoch = lease.holder or "", lease.epoch or 0
            if current_holder.startswith(machine) or known_epoch is None:
                known_epoch = epoch
            elif current_holder and epoch > known_epoch:
                return current_holder
        await asyncio.sleep(POLL_SECONDS)
