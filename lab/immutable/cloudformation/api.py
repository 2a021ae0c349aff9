"""The operations of the CloudFormation API. Unless noted, the source is the API Reference.

An operation takes effect in the background. To be deterministic, it is reported as in progress
once, and ends at the next request for its status.
"""

import json
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from botocore.exceptions import ClientError

from lab.immutable.cloudformation import templates
from lab.immutable.cloudformation.resources import Resources
from lab.immutable.cloudformation.stack import Inputs, Stack

Request = dict[str, Any]
MAX_BODY_BYTES = 51_200
PAGE_SIZE = 1
"""The changes in a page. AWS limits a page by its size, so clients must not rely on a number."""
_NO_CHANGES = "The submitted information didn't contain changes."
_UPDATABLE = ("CREATE_COMPLETE", "UPDATE_COMPLETE", "UPDATE_ROLLBACK_COMPLETE")


class ApiError(Exception):
    def __init__(self, message: str, code: str = "ValidationError") -> None:
        super().__init__(message)
        self.code = code


@dataclass
class ChangeSet:
    id: str
    stack: Stack
    inputs: Inputs
    changes: list[dict[str, Any]]
    status: str = "CREATE_PENDING"


class CloudFormation:
    """The stacks of one region. Each public method is an operation.

    Attributes:
        parameter_store: The values in Systems Manager, by name.
        denied: The operations that IAM denies.
        failures: The reason with which the next operation in each status fails after its last
            resource, such as `{"UPDATE_IN_PROGRESS": "..."}`.
    """

    def __init__(self, region: str, endpoint: str = "api.example.com") -> None:
        self._arn = f"arn:aws:cloudformation:{region}:123456789012"
        self._resources = Resources(region, endpoint)
        self._pending: dict[str, list[Callable[[], object]]] = {}
        self.stacks: dict[str, Stack] = {}
        self.change_sets: dict[str, ChangeSet] = {}
        self.parameter_store: dict[str, str] = {}
        self.denied: set[str] = set()
        self.failures: dict[str, str] = {}

    def create_stack(self, request: Request) -> Request:
        name = request["StackName"]
        stack = Stack(
            name, f"{self._arn}:stack/{name}/{secrets.token_hex(8)}", self._inputs(request)
        )
        self.stacks[stack.id] = stack
        self._begin(stack, "CREATE", lambda: stack.apply(stack.inputs, self._resources))
        return {"StackId": stack.id}

    def delete_stack(self, request: Request) -> Request:
        def delete() -> None:
            for name in reversed(list(stack.resources)):
                self._resources.delete(stack.resources[name])
                del stack.resources[name]

        try:
            stack = self._stack(request)
        except ApiError:
            return {}
        self._begin(stack, "DELETE", delete)
        return {}

    def describe_stacks(self, request: Request) -> Request:
        stack = self._stack(request)
        if steps := self._pending.get(stack.id):
            steps.pop(0)()
        outputs = stack.inputs.template.get("Outputs", {}) if stack.status in _UPDATABLE else {}
        description = {
            "StackId": stack.id,
            "StackName": stack.name,
            "StackStatus": stack.status,
            "StackStatusReason": stack.reason or None,
            "ParentId": stack.parent,
            "LastUpdatedTime": stack.updated,
            "Parameters": _parameters(stack.inputs),
            "Outputs": [
                {"OutputKey": key, "OutputValue": stack.evaluate(stack.inputs, output["Value"])}
                for key, output in outputs.items()
            ],
        }
        return {"Stacks": [description]}

    def describe_stack_events(self, request: Request) -> Request:
        stack = self._stack(request)
        event = {"ResourceStatus": stack.status, "ResourceStatusReason": stack.reason}
        return {"StackEvents": [{"LogicalResourceId": stack.name, **event}]}

    def get_template(self, request: Request) -> Request:
        inputs = self._stack(request).inputs
        is_transformed = "Transform" in templates.parse(inputs.body)
        if is_transformed and request.get("TemplateStage") != "Original":
            return {"TemplateBody": json.dumps(inputs.template)}
        return {"TemplateBody": inputs.body}

    def create_change_set(self, request: Request) -> Request:
        stack = self._stack(request)
        if stack.status not in _UPDATABLE:
            raise ApiError(f"Stack:{stack.id} is in {stack.status} state and can not be updated.")
        inputs = self._inputs(request, stack.inputs)
        types = [resource["Type"] for resource in inputs.template["Resources"].values()]
        has_iam = any(kind.startswith("AWS::IAM::") for kind in types)
        if has_iam and "CAPABILITY_NAMED_IAM" not in request.get("Capabilities", ()):
            raise ApiError("Requires capabilities.", "InsufficientCapabilitiesException")
        arn = f"{self._arn}:changeSet/{request['ChangeSetName']}/{secrets.token_hex(8)}"
        self.change_sets[arn] = ChangeSet(arn, stack, inputs, stack.changes(inputs))
        return {"Id": arn, "StackId": stack.id}

    def describe_change_set(self, request: Request) -> Request:
        found = self._change_set(request)
        if found.status == "CREATE_PENDING":
            found.status = "CREATE_IN_PROGRESS"
            return {"Status": found.status, "ExecutionStatus": "UNAVAILABLE"}
        found.status = "CREATE_COMPLETE" if found.changes else "FAILED"
        start = int(request.get("NextToken", 0))
        end = start + PAGE_SIZE
        hidden = {} if request.get("IncludePropertyValues") else {"AfterContext": None}
        return {
            "ChangeSetId": found.id,
            "Status": found.status,
            "StatusReason": None if found.changes else _NO_CHANGES,
            "ExecutionStatus": "AVAILABLE" if found.changes else "UNAVAILABLE",
            "Parameters": _parameters(found.inputs),
            "Changes": [{"ResourceChange": change | hidden} for change in found.changes[start:end]],
            "NextToken": str(end) if found.changes[end:] else None,
        }

    def delete_change_set(self, request: Request) -> Request:
        found = self._change_set(request)
        if found.status in ("CREATE_PENDING", "CREATE_IN_PROGRESS"):
            raise ApiError(f"The change set is {found.status}.", "InvalidChangeSetStatus")
        del self.change_sets[found.id]
        return {}

    def execute_change_set(self, request: Request) -> Request:
        found = self._change_set(request)
        stack = found.stack
        if found.status != "CREATE_COMPLETE":
            raise ApiError(f"The change set is {found.status}.", "InvalidChangeSetStatus")
        # An update deletes the stack's other change sets.
        self.change_sets = {k: c for k, c in self.change_sets.items() if c.stack is not stack}
        stack.updated = time.time()
        self._begin(stack, "UPDATE", lambda: stack.apply(found.inputs, self._resources))
        return {}

    def _begin(self, stack: Stack, operation: str, work: Callable[[], None]) -> None:
        def end() -> None:
            stack.reason, previous = self.failures.pop(stack.status, ""), stack.inputs
            try:
                work()
            except ClientError as error:
                stack.reason = str(error)
            if stack.reason and operation == "UPDATE":
                # A rollback is an update to the previous parameters, so it also applies their
                # sizes (code-dot-org/code-dot-org#12252).
                stack.apply(previous, self._resources)
            failed = "UPDATE_ROLLBACK_COMPLETE" if operation == "UPDATE" else f"{operation}_FAILED"
            stack.status = failed if stack.reason else f"{operation}_COMPLETE"

        stack.status = f"{operation}_IN_PROGRESS"
        self._pending[stack.id] = [lambda: None, end]

    def _stack(self, request: Request) -> Stack:
        """Find a stack. A deleted one can be found only by its ID."""
        name = request["StackName"]
        for stack in self.stacks.values():
            if name == stack.id or (name == stack.name and stack.status != "DELETE_COMPLETE"):
                return stack
        raise ApiError(f"Stack with id {name} does not exist")

    def _change_set(self, request: Request) -> ChangeSet:
        name = request["ChangeSetName"]
        for arn, found in self.change_sets.items():
            if name in (arn, arn.split("/")[1]):
                return found
        raise ApiError(f"ChangeSet [{name}] does not exist", "ChangeSetNotFound")

    def _inputs(self, request: Request, previous: Inputs | None = None) -> Inputs:
        if previous and request.get("UsePreviousTemplate"):
            body, template = previous.body, previous.template
        else:
            body, template = request["TemplateBody"], templates.parse(request["TemplateBody"])
        if len(request.get("TemplateBody", "").encode()) > MAX_BODY_BYTES:
            raise ApiError(f"TemplateBody must not be longer than {MAX_BODY_BYTES} bytes.")
        declared = template.get("Parameters", {})
        # A parameter that a request omits gets its default, and not its previous value.
        values = {key: str(p["Default"]) for key, p in declared.items() if "Default" in p}
        for given in request.get("Parameters", ()):
            key, kept = given["ParameterKey"], previous and given.get("UsePreviousValue")
            values[key] = previous.parameters[key] if previous and kept else given["ParameterValue"]
        if wrong := sorted(values.keys() ^ declared.keys()):
            raise ApiError(f"Parameters: {wrong} must have values, and exist in the template")
        resolved = {}
        for key, parameter in declared.items():
            if values[key] not in parameter.get("AllowedValues", [values[key]]):
                raise ApiError(f"Parameter '{key}' must be one of AllowedValues")
            # `UsePreviousValue` keeps the name, and not the value (User Guide, "Parameters").
            if parameter["Type"].startswith("AWS::SSM::Parameter::Value"):
                if values[key] not in self.parameter_store:
                    raise ApiError(f"Unable to fetch parameters [{values[key]}].")
                resolved[key] = self.parameter_store[values[key]]
        return Inputs(body, templates.transform(template, values | resolved), values, resolved)


def _parameters(inputs: Inputs) -> list[Request]:
    found = []
    for key, value in inputs.parameters.items():
        shown = "****" if inputs.template["Parameters"][key].get("NoEcho") else value
        resolved = inputs.resolved.get(key)
        found.append({"ParameterKey": key, "ParameterValue": shown, "ResolvedValue": resolved})
    return found
