"""Shut down an EC2 instance, before Terraform detaches its disk and network interface."""

from contextlib import suppress

import anyio

from pawl.core.model.errors import StepFailed, Temporary
from pawl.core.ports.groups import Gate
from pawl.infra.aws.api import Aws

POLL_SECONDS = 1.0
_OFF = ("stopped", "terminated")


async def instance_state(aws: Aws, instance_id: str) -> str:
    """Return a state such as "running". Raise `StepFailed` if the account lacks the instance."""
    response = await aws("ec2", "describe_instances", InstanceIds=[instance_id])
    for reservation in response.get("Reservations", ()):
        for instance in reservation["Instances"]:
            return str(instance["State"]["Name"])
    raise StepFailed(f"AWS does not list the instance {instance_id}.")


async def stop_instance(aws: Aws, instance_id: str, gate: Gate, seconds: float) -> None:
    """Pass the gate, stop the instance, and raise `StepFailed` unless it is off in `seconds`."""
    state = await instance_state(aws, instance_id)
    await gate()
    if state not in ("shutting-down", "terminated"):
        await aws("ec2", "stop_instances", InstanceIds=[instance_id])
    with anyio.move_on_after(seconds):
        while True:
            with suppress(Temporary):
                if await instance_state(aws, instance_id) in _OFF:
                    return
            await anyio.sleep(POLL_SECONDS)
    raise StepFailed(
        f"the instance {instance_id} did not stop within {seconds:g} s. Stop it with "
        "`aws ec2 stop-instances --force`, then run `pawl run`."
    )
