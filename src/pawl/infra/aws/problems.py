"""Detect the settings of an Auto Scaling group that prevent or disturb replacing its instances."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from shlex import quote
from typing import Any

from pawl.core.model.facts.groups import GroupProblem
from pawl.infra.aws import stack_templates, stacks
from pawl.infra.aws.api import Aws, AwsError
from pawl.infra.aws.attachments import is_load_balancer
from pawl.infra.aws.groups import AutoScalingGroup, LifecycleHook
from pawl.infra.aws.stacks import LOGICAL_ID_TAG, STACK_TAG

FINAL_REFRESH_STATES = ("Successful", "Failed", "Cancelled", "RollbackFailed", "RollbackSuccessful")
"""States of an instance refresh that has ended."""


def setting_problems(group: AutoScalingGroup) -> Iterator[GroupProblem]:
    """Yield the problems that the group's description shows."""
    subject = f"The Auto Scaling group {group.name}"
    if processes := sorted(group.suspended & {"Launch", "Terminate"}):
        yield GroupProblem(
            kind="cannot-replace",
            message=f"{subject} has suspended {' and '.join(processes)}.",
            remedy=_command("resume-processes", group, "--scaling-processes", *processes),
        )
    if standby := [i.id for i in group.instances if "Standby" in i.lifecycle]:
        yield GroupProblem(
            kind="cannot-replace",
            message=f"{subject} has instances in Standby, which it would not replace.",
            remedy=_command("exit-standby", group, "--instance-ids", *standby),
        )
    if any(i.weight != 1 for i in group.instances):
        yield GroupProblem(
            kind="cannot-replace",
            message=f"{subject} uses instance weights, so its capacity is not an instance count.",
            remedy="Remove the weights, or manage the group with the `command` driver.",
        )
    if others := sorted(name for name in group.balancers if not is_load_balancer(name)):
        yield GroupProblem(
            kind="disruption",
            message=f"{subject} gets traffic from {', '.join(others)}, from which pawl cannot "
            "deregister an instance before it drains the node.",
            remedy="Deregister the instance in a `before_drain` hook, and waive this finding.",
        )
    if group.has_warm_pool:
        yield GroupProblem(
            kind="interference",
            message=f"{subject} has a warm pool, which can supply instances with the old template.",
            remedy=_command("delete-warm-pool", group) + " Create it again after the upgrade.",
        )
    if group.max_lifetime:
        yield GroupProblem(
            kind="disruption",
            message=f"{subject} has a maximum instance lifetime, so AWS can terminate an instance "
            "during the upgrade.",
            remedy="Set the maximum instance lifetime to 0 until the upgrade is complete.",
        )


async def refresh_problems(
    aws: Aws, group: AutoScalingGroup, *, is_checked: bool
) -> list[GroupProblem]:
    """Return a problem if an instance refresh is active. A recent one matters too, unless pawl
    publishes the template itself and checks that this starts none (`is_checked`)."""
    response = await aws(
        "autoscaling", "describe_instance_refreshes", AutoScalingGroupName=group.name
    )
    states = [refresh["Status"] for refresh in response.get("InstanceRefreshes", ())]
    active = GroupProblem(
        kind="rollout-active",
        message=f"An instance refresh is replacing the instances of {group.name}.",
        remedy=_command("cancel-instance-refresh", group),
    )
    earlier = GroupProblem(
        kind="disruption",
        message=f"The Auto Scaling group {group.name} had an instance refresh recently, so a "
        "template change may start another.",
        remedy="Waive this finding if updating the template starts no instance refresh.",
    )
    if any(state not in FINAL_REFRESH_STATES for state in states):
        return [active]
    return [earlier] if states and not is_checked else []


def hook_problems(group: AutoScalingGroup, hooks: list[LifecycleHook]) -> list[GroupProblem]:
    """Return a problem for each lifecycle hook, because it delays every replacement."""
    return [
        GroupProblem(
            kind="interference",
            message=f"The lifecycle hook {hook.name} of {group.name} can delay "
            f"each replacement by up to {hook.timeout:g} s.",
            remedy="Check that its handler also completes the hook for a node that is already "
            "drained.",
        )
        for hook in hooks
    ]


async def stack_problems(
    aws: Aws, group: AutoScalingGroup, *, keeps_size: bool
) -> list[GroupProblem]:
    """Return a problem if an update of the group's CloudFormation stack would replace or terminate
    instances. With `keeps_size`, pawl performs that update, and checks the size itself."""
    if STACK_TAG not in group.tags:
        return []
    stack, resource = group.tags[STACK_TAG], group.tags.get(LOGICAL_ID_TAG, "")
    try:
        template = stack_templates.parse(await stacks.template_body(aws, stack))
    except AwsError as error:
        if error.code == "ValidationError":  # A retained group keeps the tags of a deleted stack.
            return []
        raise
    if template is None:
        message = f"pawl cannot parse the template of the CloudFormation stack {stack}."
        remedy = f"Check that {resource} has no UpdatePolicy, and the size of {group.name}."
        return [GroupProblem(kind="disruption", message=message, remedy=remedy)]
    found = []
    if _replaces_instances(stack_templates.resource(template, resource).get("UpdatePolicy")):
        found.append(
            GroupProblem(
                kind="rollout-on-publish",
                message=f"The CloudFormation stack {stack} has an UpdatePolicy that replaces the "
                f"instances of {group.name} without a drain.",
                remedy=f"Remove the UpdatePolicy of {resource}, and update the stack.",
            )
        )
    declared, parameters = stack_templates.properties(template, resource), {}
    if keeps_size or declared.keys().isdisjoint(stack_templates.SIZE_PROPERTIES):
        return found
    if stack_templates.size_parameters(declared):
        with suppress(AwsError):  # The size is then reported as unknown.
            described = await stacks.describe(aws, stack)
            parameters = described.parameters | described.resolved
    size = stack_templates.size_after_update(declared, parameters, group.desired)
    return found if size == group.desired else [*found, resize_problem(group, size)]


def resize_problem(group: AutoScalingGroup, size: int | None) -> GroupProblem:
    """Return the problem that a stack update gives the group another size, or an unknown one."""
    update = f"An update of the CloudFormation stack {group.tags[STACK_TAG]}"
    remedy = (
        f"Update the stack so that {group.tags.get(LOGICAL_ID_TAG)} has no DesiredCapacity, and "
        f"its MinSize and MaxSize allow {group.desired}."
    )
    if size is None:
        message = f"{update} may resize {group.name}: pawl cannot evaluate the template's sizes."
        return GroupProblem(kind="resizing-publish", message=message, remedy=remedy)
    message = f"{update} would resize {group.name} from {group.desired} to {size}"
    message += ", and terminate nodes without a drain." if size < group.desired else "."
    return GroupProblem(kind="resizing-publish", message=message, remedy=remedy)


def _replaces_instances(policy: Any) -> bool:
    """Return whether an UpdatePolicy can replace instances. Conditions count as true."""
    if not isinstance(policy, Mapping):
        return bool(policy)
    replacing = policy.get("AutoScalingReplacingUpdate", {})
    will_replace = replacing.get("WillReplace", False) if isinstance(replacing, Mapping) else True
    others = policy.keys() - {"AutoScalingReplacingUpdate", "AutoScalingScheduledAction"}
    return bool(others) or str(will_replace).lower() != "false"


def _command(verb: str, group: AutoScalingGroup, *arguments: str) -> str:
    words = ("aws", "autoscaling", verb, "--auto-scaling-group-name", group.name, *arguments)
    return f"Run `{' '.join(map(quote, words))}`."
