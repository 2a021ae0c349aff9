"""Test pawl's write access to AWS with calls that change nothing.

Auto Scaling and Elastic Load Balancing have no dry run. Each call here is authorized by the same
statement of deploy/aws/iam/run.json as the calls that have no harmless form.
"""

import os
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Protocol

from pawl.core.model.facts.groups import Group
from pawl.core.model.settings.config import Config
from pawl.infra.aws import stacks
from pawl.infra.aws.api import Aws, is_denied
from pawl.infra.aws.groups import describe
from pawl.infra.kops.access import store_denials, template_denials

NO_INSTANCE = "i-00000000000000000"


class AwsWithCredentials(Aws, Protocol):
    @property
    def failure(self) -> str | None: ...
    @property
    def expires_at(self) -> float | None: ...


class AwsAccess:
    """Implements `CloudAccess`. It makes no call for a cluster that does not use AWS."""

    def __init__(
        self, aws: AwsWithCredentials, config: Config, environment: Mapping[str, str] = os.environ
    ) -> None:
        self._aws, self._config, self._environment = aws, config, environment

    @property
    def failure(self) -> str | None:
        return self._aws.failure

    @property
    def expires_at(self) -> float | None:
        return self._aws.expires_at

    async def denials(self, groups: Sequence[Group], *, drains_api: bool) -> list[str]:
        found = [denial for group in groups async for denial in self._group_denials(group)]
        names = {group.name for group in groups}
        for kops in dict.fromkeys(
            g.kops for g in self._config.groups if g.kops and g.name in names
        ):
            found += [each async for each in store_denials(self._aws, kops, self._environment)]
        balancers = {balancer.name for group in groups for balancer in group.balancers}
        api = self._config.load_balancer
        if drains_api and api and api.kind in ("aws-nlb", "aws-elb"):
            balancers.add(api.name)
        for name in sorted(balancers):
            if await is_denied(self._deregister_nothing(name)):
                found.append(f"deregister an instance from {name}.")
        return found

    async def _group_denials(self, group: Group) -> AsyncIterator[str]:
        aws, config = self._aws, next(g for g in self._config.groups if g.name == group.name)
        if config.asg:
            name = {"AutoScalingGroupName": config.asg}
            # An update keeps each property that it omits (UpdateAutoScalingGroup reference).
            is_refused = group.surges and await is_denied(
                aws("autoscaling", "update_auto_scaling_group", **name)
            )
            # The observation can be minutes old, and a suspended process must stay suspended.
            if not is_refused and "Launch" not in (await describe(aws, config.asg)).suspended:
                is_refused = await is_denied(
                    aws("autoscaling", "resume_processes", **name, ScalingProcesses=["Launch"])
                )
            if is_refused:
                yield f"change the Auto Scaling group {config.asg}."
            if config.cloudformation:
                stack = (await describe(aws, config.asg)).tags.get(stacks.STACK_TAG)
                if stack and await is_denied(stacks.execute_nothing(aws, stack)):
                    yield f"execute a change set of the CloudFormation stack {stack}."
            if config.kops:
                async for denial in template_denials(aws, config.asg, self._environment):
                    yield denial
        elif config.terraform and not config.terraform.stop and group.can_stop and group.active:
            ids = [machine.id for machine in group.active]
            if await is_denied(aws("ec2", "stop_instances", InstanceIds=ids, DryRun=True)):
                yield f"stop the instances of group {group.name}."

    async def _deregister_nothing(self, name: str) -> None:
        """Deregister an instance that does not exist, which DeregisterTargets ignores."""
        if name.startswith("arn:"):
            targets = [{"Id": NO_INSTANCE}]
            await self._aws("elbv2", "deregister_targets", TargetGroupArn=name, Targets=targets)
        else:
            arguments = {"LoadBalancerName": name, "Instances": [{"InstanceId": NO_INSTANCE}]}
            await self._aws("elb", "deregister_instances_from_load_balancer", **arguments)
