"""Read a CloudFormation stack, and create, execute and delete its change sets."""

import json
import secrets
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any

import anyio
import msgspec

from pawl.core.model.errors import PawlError, Temporary
from pawl.infra.aws.api import Aws, AwsError

STACK_TAG, LOGICAL_ID_TAG = "aws:cloudformation:stack-name", "aws:cloudformation:logical-id"
"""The tags that CloudFormation puts on a group. Nobody else can set tags with this prefix."""
POLL_SECONDS = 2.0
CREATION_SECONDS = 300.0
"""Maximum seconds to wait until CloudFormation has computed a change set."""
CLEANUP_SECONDS = 30.0
"""Maximum seconds to spend on deleting a change set after an error or an interruption."""
_CAPABILITIES = ["CAPABILITY_NAMED_IAM", "CAPABILITY_AUTO_EXPAND"]
"""A template with IAM resources or macros needs these even if they do not change."""


class Stack(msgspec.Struct, frozen=True, kw_only=True):
    """The current state of a stack.

    Attributes:
        parameters: The values by name. That of a `NoEcho` parameter consists of asterisks.
        resolved: The values that the stack has read for its Systems Manager parameters.
        updated: Changes whenever an update begins.
    """

    id: str
    name: str
    status: str
    reason: str
    is_nested: bool
    parameters: dict[str, str]
    resolved: dict[str, str]
    updated: str

    @property
    def is_busy(self) -> bool:
        return self.status.endswith("_IN_PROGRESS")


class ChangeSet(msgspec.Struct, frozen=True, kw_only=True):
    """A change set that CloudFormation has computed.

    Attributes:
        failure: Why it cannot be executed, or "".
        changes: Its `ResourceChange` structures.
        resolved: The values that it has read for the Systems Manager parameters.
    """

    id: str
    failure: str
    changes: tuple[dict[str, Any], ...]
    resolved: dict[str, str]

    @property
    def is_empty(self) -> bool:
        """Return whether it failed for lack of changes, for which CloudFormation has no code."""
        return any(text in self.failure for text in ("didn't contain changes", "No updates are"))


async def describe(aws: Aws, name: str) -> Stack:
    """Fetch a stack by its name or ID."""
    stack = (await aws("cloudformation", "describe_stacks", StackName=name))["Stacks"][0]
    return Stack(
        id=stack.get("StackId", name),
        name=stack["StackName"],
        status=stack["StackStatus"],
        reason=stack.get("StackStatusReason", ""),
        is_nested="ParentId" in stack,
        parameters=_values(stack, "ParameterValue"),
        resolved=_values(stack, "ResolvedValue"),
        updated=str(stack.get("LastUpdatedTime", "")),
    )


async def template_body(aws: Aws, stack: str, stage: str = "Processed") -> object:
    """Fetch a stack's template, after its transforms or with the `stage` "Original"."""
    response = await aws("cloudformation", "get_template", StackName=stack, TemplateStage=stage)
    return response["TemplateBody"]


async def execute_nothing(aws: Aws, stack: str) -> None:
    """Execute a change set that does not exist. The error shows whether the caller may do that."""
    await aws("cloudformation", "execute_change_set", StackName=stack, ChangeSetName=_unique_name())


class ChangeSets:
    """Creates and executes change sets, and polls CloudFormation every `poll_seconds`."""

    def __init__(self, aws: Aws, poll_seconds: float = POLL_SECONDS) -> None:
        self._aws, self._poll_seconds = aws, poll_seconds
        self._executed: set[str] = set()

    @asynccontextmanager
    async def create(
        self, stack: Stack, values: Mapping[str, str], body: str = ""
    ) -> AsyncIterator[ChangeSet]:
        """Yield a change set that sets some parameters and keeps the others. Unless it has been
        executed, it is deleted afterward. Without `body`, it keeps the stack's template."""
        parameters: list[dict[str, Any]] = []
        for key in stack.parameters:
            value = {"ParameterValue": values[key]} if key in values else {"UsePreviousValue": True}
            parameters.append({"ParameterKey": key, **value})
        template = {"TemplateBody": body} if body else {"UsePreviousTemplate": True}
        name = _unique_name()
        response = await self._aws(
            "cloudformation",
            "create_change_set",
            StackName=stack.id,
            ChangeSetName=name,
            ClientToken=name,  # botocore repeats a request whose response is lost
            Description="Created by pawl. It can be deleted if pawl is not running.",
            Parameters=parameters,
            Capabilities=_CAPABILITIES,
            **template,
        )
        try:
            yield await self._computed(response["Id"])
        except BaseException:
            with anyio.move_on_after(CLEANUP_SECONDS, shield=True), suppress(PawlError):
                await self._delete(response["Id"])
            raise
        await self._delete(response["Id"])

    async def properties_after(self, change_set: ChangeSet, logical_id: str) -> Mapping[str, Any]:
        """Return a resource's properties as CloudFormation evaluates them, or none.

        This is a separate request, because a response with values can omit whole changes
        (aws/aws-cdk-cli#1780).
        """
        detailed = await self._read(change_set.id, IncludePropertyValues=True)
        for change in detailed["Changes"]:
            if change.get("LogicalResourceId") == logical_id:
                with suppress(KeyError, TypeError, ValueError):
                    return dict(json.loads(change["AfterContext"])["Properties"])
        return {}

    async def execute(self, stack: Stack, change_set: ChangeSet) -> Stack:
        """Execute a change set, and return the stack when its update has ended."""
        await self._aws(
            "cloudformation",
            "execute_change_set",
            ChangeSetName=change_set.id,
            ClientRequestToken=_unique_name(),
        )
        self._executed.add(change_set.id)
        return await self.settled(stack.id, outdated=stack)

    async def settled(self, name: str, outdated: Stack | None = None) -> Stack:
        """Wait until no operation is in progress, and return the stack. A response from before the
        update that follows `outdated` does not count."""
        while True:
            with suppress(Temporary):
                stack = await describe(self._aws, name)
                if not stack.is_busy and (outdated is None or stack.updated != outdated.updated):
                    return stack
            await anyio.sleep(self._poll_seconds)

    async def _computed(self, change_set_id: str) -> ChangeSet:
        with anyio.move_on_after(CREATION_SECONDS):
            while True:
                response = await self._read(change_set_id)
                status = response["Status"]
                if status not in ("CREATE_PENDING", "CREATE_IN_PROGRESS"):
                    is_ready = response.get("ExecutionStatus") == "AVAILABLE"
                    return ChangeSet(
                        id=change_set_id,
                        failure="" if is_ready else response.get("StatusReason") or status,
                        changes=tuple(response["Changes"]),
                        resolved=_values(response, "ResolvedValue"),
                    )
                await anyio.sleep(self._poll_seconds)
        raise Temporary(f"CloudFormation has not computed the change set {change_set_id}.", 5.0)

    async def _read(self, change_set_id: str, **options: Any) -> dict[str, Any]:
        response = await self._aws(
            "cloudformation", "describe_change_set", ChangeSetName=change_set_id, **options
        )
        changes = [change.get("ResourceChange", {}) for change in response.get("Changes", ())]
        return response | {"Changes": changes}

    async def _delete(self, change_set_id: str) -> None:
        if change_set_id in self._executed:
            return
        try:
            await self._computed(change_set_id)  # It cannot be deleted earlier.
            await self._aws("cloudformation", "delete_change_set", ChangeSetName=change_set_id)
        except AwsError as error:
            if error.code != "ChangeSetNotFound":  # Each update deletes the other change sets.
                raise


def _unique_name() -> str:
    return f"pawl-{secrets.token_hex(8)}"


def _values(owner: Mapping[str, Any], field: str) -> dict[str, str]:
    """Return one field of each parameter. Only a `ParameterValue` is implied if it is missing."""
    return {
        parameter["ParameterKey"]: parameter.get(field, "")
        for parameter in owner.get("Parameters", ())
        if field in parameter or field == "ParameterValue"
    }
