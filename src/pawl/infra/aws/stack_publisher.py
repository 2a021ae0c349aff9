"""Publish a group's template by updating its CloudFormation stack (docs/how-to/cloudformation.md).

The check before the approval and the update use the same function to create and check a change set.
"""

import json
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any

import anyio
from msgspec.structs import replace

from pawl.core.model.actions import PublishTemplate
from pawl.core.model.commands import command, suggestion
from pawl.core.model.errors import StepFailed, Temporary
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupProblem, ProblemKind
from pawl.core.model.facts.machines import size_before_surges
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.ports.groups import Gate
from pawl.infra.aws import change_policy, groups, problems, stack_templates, stacks
from pawl.infra.aws.api import Aws, AwsError
from pawl.infra.aws.groups import AutoScalingGroup
from pawl.infra.aws.stack_templates import Sizes
from pawl.infra.aws.stacks import LOGICAL_ID_TAG, STACK_TAG, ChangeSet, ChangeSets, Stack

MAX_BODY_BYTES = 51_200
"""The largest `TemplateBody` that CreateChangeSet accepts."""
MAX_UPDATES = 3
"""One update can correct the sizes, one sets the version, and a resize in between needs another."""
_USE_COMMAND = "replace the group's `cloudformation` with a `publish` command"


class UnsafeUpdate(StepFailed):
    """pawl does not update the stack. The plan reports `problem`, and a run stops with it."""

    def __init__(self, message: str, remedy: str, kind: ProblemKind = "unsafe-publish") -> None:
        super().__init__(f"{message} {remedy} Then run `pawl run`.")
        self.problem = GroupProblem(kind=kind, message=message, remedy=remedy)


class StackPublisher:
    """Implements `CheckedPublisher` for `group`, which is one of the cluster's `all_groups`."""

    def __init__(
        self,
        group: GroupConfig,
        all_groups: Sequence[GroupConfig],
        aws: Aws,
        poll_seconds: float = stacks.POLL_SECONDS,
    ) -> None:
        assert group.cloudformation is not None
        self._group, self._config, self._all_groups = group, group.cloudformation, all_groups
        self._aws, self._change_sets = aws, ChangeSets(aws, poll_seconds)

    async def problems(
        self, actions: Sequence[PublishTemplate], state: ClusterState
    ) -> Sequence[GroupProblem]:
        versions = [action.target for action in actions if action.group == self._group.name]
        try:
            name, members = await self._members()
            for config in (g for g in self._all_groups if g.asg in members):
                # The run ends an unfinished surge before it publishes.
                if (size := size_before_surges(state, config.name)) is not None:
                    members[config.asg] = replace(members[config.asg], desired=size)
            stack = await stacks.describe(self._aws, name)
            for value in map(self._config.value_for, versions):
                if self._needs_update(stack, value):
                    async with self._next_change_set(stack, members, value):
                        pass
        except UnsafeUpdate as error:
            observed = state.group(self._group.name)
            is_reported = observed is not None and error.problem in observed.problems
            return [] if is_reported else [error.problem]
        except AwsError as error:
            message = f"pawl cannot update the group's CloudFormation stack: {error}"
            remedy = "Correct the stack, the permissions or the group's `cloudformation` settings."
            return [GroupProblem(kind="unsafe-publish", message=message, remedy=remedy)]
        return []

    async def publish(self, version: str, gate: Gate) -> None:
        value, (name, _) = self._config.value_for(version), await self._members()
        try:
            with anyio.fail_after(self._group.timeout):
                stack = await self._change_sets.settled(name)  # such as after pawl was killed
            for _ in range(MAX_UPDATES):
                if self._needs_update(stack, value):
                    stack = await self._update(stack, value, gate)
        except TimeoutError as error:
            raise StepFailed(
                f"the CloudFormation stack {name} is still being updated after "
                f"{self._group.timeout:g} s. Check `{_events_command(name)}`, then run `pawl run`."
            ) from error
        if self._needs_update(stack, value):
            raise StepFailed(
                f"the groups of the CloudFormation stack {name} keep changing their sizes, so pawl "
                f"could not set {self._config.parameter}. Stop their autoscaler, then run "
                "`pawl run`."
            )

    async def _update(self, stack: Stack, value: str, gate: Gate) -> Stack:
        """Pass the gate, execute the next change set, and return the updated stack."""
        _, members = await self._members()
        async with self._next_change_set(stack, members, value) as change_set:
            for before in members.values():
                if _sizes(await groups.describe(self._aws, before.name)) != _sizes(before):
                    raise Temporary(f"The group {before.name} has just been resized.", 5.0)
            await gate()
            with anyio.fail_after(self._group.timeout):
                stack = await self._change_sets.execute(stack, change_set)
        # A rollback of the update applies the template's limits too.
        for before in members.values():
            if change_policy.group_change(change_set.changes, before.name):
                await self._restore_limits(before)
        if stack.status != "UPDATE_COMPLETE":
            reason = f" ({stack.reason.rstrip('. ')})" if stack.reason else ""
            raise StepFailed(
                f"the update of the CloudFormation stack {stack.name} ended with {stack.status}"
                f"{reason}. Find the cause with `{_events_command(stack.name)}`, fix it, then run "
                "`pawl run`."
            )
        return stack

    async def _members(self) -> tuple[str, dict[str, AutoScalingGroup]]:
        """Return the stack's name, and its groups that use the version parameter by their names."""
        own = await groups.describe(self._aws, self._group.asg)
        if STACK_TAG not in own.tags:
            raise UnsafeUpdate(
                f"The Auto Scaling group {own.name} belongs to no CloudFormation stack.",
                f"Correct `asg`, or {_USE_COMMAND}.",
            )
        name, members = own.tags[STACK_TAG], {own.name: own}
        for other in self._all_groups:
            config = other.cloudformation
            if other == self._group or not config or config.parameter != self._config.parameter:
                continue
            group = await groups.describe(self._aws, other.asg)
            if group.tags.get(STACK_TAG) != name:
                continue
            if other.role != self._group.role:
                raise UnsafeUpdate(
                    f"The parameter {config.parameter} of the CloudFormation stack {name} also "
                    f"sets the version of group {other.name}, so a new worker could be newer than "
                    "the API servers.",
                    "Give the control plane and the workers separate parameters.",
                )
            members[group.name] = group
        return name, members

    def _needs_update(self, stack: Stack, value: str) -> bool:
        """Return whether the parameter has another value. Raise `UnsafeUpdate` if it cannot be set,
        or if the resources may not match it."""
        subject, parameter = f"The CloudFormation stack {stack.name}", self._config.parameter
        if stack.is_nested:
            raise UnsafeUpdate(
                f"{subject} is nested, so only its root stack may update it.",
                f"Move the group to a stack of its own, or {_USE_COMMAND}.",
            )
        if stack.is_busy:
            raise UnsafeUpdate(f"{subject} is in the state {stack.status}.", "Wait until it ends.")
        if not stack.status.endswith("_COMPLETE"):
            remedy = f"Find the cause with `{_events_command(stack.name)}`, and fix it."
            if verb := _RECOVERY.get(stack.status):
                remedy += suggestion(
                    t" Run `aws cloudformation {verb:raw} --stack-name {stack.name}`."
                )
            raise UnsafeUpdate(f"{subject} is in the state {stack.status}.", remedy)
        if parameter not in stack.parameters:
            raise UnsafeUpdate(
                f"{subject} has no parameter {parameter}.",
                "Set `cloudformation.parameter` to the parameter that selects the version. The "
                f"stack has {abbreviate(sorted(stack.parameters), 10) or 'none'}.",
            )
        if set(stack.parameters[parameter]) == {"*"}:
            raise UnsafeUpdate(
                f"{subject} hides the value of {parameter}.", "Remove `NoEcho` from that parameter."
            )
        return stack.parameters[parameter] != value

    @asynccontextmanager
    async def _next_change_set(
        self, stack: Stack, members: Mapping[str, AutoScalingGroup], value: str
    ) -> AsyncIterator[ChangeSet]:
        """Yield the change set to execute, or raise `UnsafeUpdate` if the version cannot be set.

        A failed update returns to the previous parameters, and thus to their sizes. If those differ
        from the live ones, the change set therefore corrects only the sizes.
        """
        template, body = await self._template(stack)
        sizes, declared = dict[str, str](), {}
        for name, group in members.items():
            for problem in await problems.stack_problems(self._aws, group, keeps_size=True):
                if problem.kind == "rollout-on-publish":
                    raise UnsafeUpdate(problem.message, problem.remedy, problem.kind)
            declared[name] = stack_templates.properties(template, group.tags[LOGICAL_ID_TAG])
            sizes |= stack_templates.parameters_that_keep_size(
                declared[name], stack.parameters, _sizes(group)
            )

        @asynccontextmanager
        async def checked(values: Mapping[str, str]) -> AsyncIterator[ChangeSet]:
            async with self._change_sets.create(stack, values, body) as change_set:
                self._require_only_templates(stack, members, values, change_set)
                parameters = stack.parameters | dict(values) | change_set.resolved
                for name, group in members.items():
                    if change_policy.group_change(change_set.changes, name):
                        await self._require_same_size(group, declared[name], parameters, change_set)
                yield change_set

        complete = {self._config.parameter: value, **sizes}
        if sizes:
            async with checked(complete):
                pass
        async with checked(sizes or complete) as change_set:
            yield change_set

    async def _template(self, stack: Stack) -> tuple[Mapping[str, Any], str]:
        """Return the template of the update, and its text if the request must contain it."""
        original = await stacks.template_body(self._aws, stack.id, "Original")
        template = stack_templates.parse(original)
        if template is None:
            raise UnsafeUpdate(
                f"pawl cannot parse the template of the CloudFormation stack {stack.name}.",
                f"Convert the template to JSON, or {_USE_COMMAND}.",
            )
        if "AWS::LanguageExtensions" not in str(template.get("Transform")):
            processed = await stacks.template_body(self._aws, stack.id)
            return stack_templates.parse(processed) or {}, ""
        # This transform has put the old values into the processed template, which
        # `UsePreviousTemplate` would reuse (CreateChangeSet, API Reference).
        body = (
            original if isinstance(original, str) else json.dumps(original, separators=(",", ":"))
        )
        if len(body.encode()) > MAX_BODY_BYTES:
            raise UnsafeUpdate(
                f"The template of the CloudFormation stack {stack.name} uses "
                "AWS::LanguageExtensions, and is too large to be sent again without S3.",
                f"Reduce it to {MAX_BODY_BYTES} bytes, or {_USE_COMMAND}.",
            )
        return template, body

    def _require_only_templates(
        self,
        stack: Stack,
        members: Mapping[str, AutoScalingGroup],
        changed: Collection[str],
        change_set: ChangeSet,
    ) -> None:
        """Check a change set that sets the `changed` parameters."""
        parameter, names = self._config.parameter, " and ".join(changed)
        subject = f"Setting {names} in the CloudFormation stack {stack.name}"
        if change_set.failure and not change_set.is_empty:
            raise UnsafeUpdate(
                f"{subject} fails: {change_set.failure.rstrip('. ')}.",
                "Correct the stack's template or the group's `cloudformation` settings.",
            )
        moved = [key for key, old in stack.resolved.items() if change_set.resolved.get(key) != old]
        if change_set.changes and (moved := [key for key in moved if key != parameter]):
            raise UnsafeUpdate(
                f"{subject} would also apply a new Systems Manager value of {abbreviate(moved)}.",
                "Apply that value first with a change set of your own, or give the parameter a "
                "fixed value.",
            )
        templates = {template.id for group in members.values() for template in group.templates}
        if others := change_policy.other_changes(change_set.changes, members, templates):
            raise UnsafeUpdate(
                f"{subject} would also {abbreviate(others, 10)}.",
                f"Use {names} only in the groups that have this role and this "
                "`cloudformation.parameter` in pawl.yaml, and in their launch templates. If that "
                f"is not possible, as with a nested stack, {_USE_COMMAND}.",
            )
        is_published = change_policy.changes_template(change_set.changes, self._group.asg)
        if parameter in changed and not is_published:
            raise UnsafeUpdate(
                f"{subject} would not change the template of {self._group.asg}.",
                f"Use {parameter} in the launch template, and set the group's template version to "
                "its `LatestVersionNumber`.",
            )

    async def _require_same_size(
        self,
        group: AutoScalingGroup,
        declared: Mapping[str, Any],
        parameters: Mapping[str, str],
        change_set: ChangeSet,
    ) -> None:
        size = stack_templates.size_after_update(declared, parameters, group.desired)
        if size is None:
            after = await self._change_sets.properties_after(change_set, group.tags[LOGICAL_ID_TAG])
            size = stack_templates.size_after_update(after, {}, group.desired)
        if size != group.desired:
            problem = problems.resize_problem(group, size)
            raise UnsafeUpdate(problem.message, problem.remedy)

    async def _restore_limits(self, before: AutoScalingGroup) -> None:
        """Restore a minimum or maximum size that differed from the template's."""
        now = await groups.describe(self._aws, before.name)
        # Limits that exclude the current size would launch or terminate instances.
        minimum, maximum = min(before.min_size, now.desired), max(before.max_size, now.desired)
        if (now.min_size, now.max_size) != (minimum, maximum):
            await self._aws(
                "autoscaling",
                "update_auto_scaling_group",
                AutoScalingGroupName=before.name,
                MinSize=minimum,
                MaxSize=maximum,
            )


_RECOVERY = {
    "UPDATE_ROLLBACK_FAILED": "continue-update-rollback",
    "UPDATE_FAILED": "rollback-stack",
}
"""The AWS CLI command that returns a stack from each failed state to a usable one."""


def _sizes(group: AutoScalingGroup) -> Sizes:
    return Sizes(group.min_size, group.max_size, group.desired)


def _events_command(stack: str) -> str:
    return command(t"aws cloudformation describe-stack-events --stack-name {stack}")
