"""Publish the launch template of a kOps instance group, and try that before the approval.

The cluster's spec always has the control plane's version. Workers get theirs from a private copy,
so they can be rolled back first, and a stopped run cannot make kOps downgrade the control plane.
"""

from collections.abc import Sequence
from typing import NamedTuple

from pawl.core.model.actions import PublishTemplate
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupProblem
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.settings.kops import KopsConfig
from pawl.core.ports.groups import Gate
from pawl.infra.aws.api import Aws
from pawl.infra.aws.groups import describe_all
from pawl.infra.kops import rules
from pawl.infra.kops.changes import Change
from pawl.infra.kops.command import Kops
from pawl.infra.kops.spec import Spec


class _Update(NamedTuple):
    """The instance groups that one `kops update cluster` covers, and its changes."""

    groups: set[str]
    changes: list[Change]


class KopsPublisher:
    """Implements `CheckedPublisher` for `group`. `groups` are all groups in pawl.yaml."""

    def __init__(
        self,
        group: GroupConfig,
        config: KopsConfig,
        groups: Sequence[GroupConfig],
        kops: Kops,
        aws: Aws,
    ) -> None:
        self._group, self._config, self._groups, self._kops = group, config, groups, kops
        self._aws = aws

    async def publish(self, version: str, gate: Gate) -> None:
        kops = self._kops
        await kops.wait()
        spec = await kops.spec()
        self._require_none(await self._spec_problems(spec, [self._group]))
        update = await self._prepare(spec, self._group, version, await self._preview(spec, version))
        self._require_none(list(rules.change_problems(self._config, update.changes)))
        await gate()
        if self._group.role == "control-plane" and spec.version != version:
            await kops.set_version(version)
        if not rules.is_published(update.changes):
            await kops.update(spec, version, update.groups, rules.kept_kinds(update.changes))

    async def problems(
        self, actions: Sequence[PublishTemplate], state: ClusterState
    ) -> Sequence[GroupProblem]:
        """Return the problems of the whole kOps cluster, if this is its first group in the plan.
        That takes a constant number of previews, however many groups there are."""
        members = {group.name: group for group in self._groups if group.kops == self._config}
        rollouts = [(members[a.group], a) for a in actions if a.group in members]
        if rollouts[0][0] != self._group:
            return []
        try:
            spec = await self._kops.spec()
            found = await self._spec_problems(spec, [group for group, _ in rollouts])
            if not found:
                found = await self._update_problems(spec, rollouts)
                found += await self._rollback_problems(spec, rollouts[0][1])
            live = await describe_all(self._aws, [group.asg for group in spec.groups])
            found += rules.template_problems(live.values())
        except StepFailed as error:
            return [rules.blocker(f"cannot be previewed: {error}", "Fix that error.")]
        return list(dict.fromkeys((*found, *rules.autoscaler_problems(spec))))

    async def _spec_problems(self, spec: Spec, groups: Sequence[GroupConfig]) -> list[GroupProblem]:
        found = [problem for group in groups for problem in rules.group_problems(spec, group)]
        found += rules.karpenter_problems(spec)
        if rules.unpinned_etcd(spec):
            applied = await self._kops.applied_etcd_versions()
            found.append(rules.pin_problem(spec, self._config, applied))
        return found

    async def _update_problems(
        self, spec: Spec, rollouts: Sequence[tuple[GroupConfig, PublishTemplate]]
    ) -> list[GroupProblem]:
        """Preview each version in full, and for the first group of each role."""
        found: list[GroupProblem] = []
        for version in dict.fromkeys(action.target for _, action in rollouts):
            full = await self._preview(spec, version)
            found += rules.upgrade_problems(self._config, full)
            firsts: dict[str, GroupConfig] = {}
            for group, action in rollouts:
                if action.target == version:
                    firsts.setdefault(group.role, group)
            found += rules.change_problems(self._config, full)
            for group in firsts.values():
                update = await self._prepare(spec, group, version, full)
                added = [change for change in update.changes if change not in full]
                found += rules.change_problems(self._config, added)
        return found

    async def _rollback_problems(self, spec: Spec, first: PublishTemplate) -> list[GroupProblem]:
        """Check that kOps can also publish the version that an upgrade starts from."""
        if first.is_downgrade or first.source == first.target:
            return []
        try:
            await self._preview(spec, first.source)
        except StepFailed as error:
            message = f"could not be rolled back to {first.source}: {error}"
            return [
                rules.upgrade_blocker(message, "Use a kOps release that supports both versions.")
            ]
        return []

    async def _preview(self, spec: Spec, version: str) -> list[Change]:
        return await self._kops.preview(spec, version, [group.name for group in spec.groups])

    async def _prepare(
        self, spec: Spec, config: GroupConfig, version: str, full: list[Change]
    ) -> _Update:
        """Return the update that publishes a group. `full` has the changes of a full update."""
        group = spec.group_of(config.asg)
        assert group is not None  # `group_problems` has checked it.
        groups = rules.scope(spec, group, self._groups, full)
        if len(groups) == len(spec.groups):
            return _Update(groups, full)
        return _Update(groups, await self._kops.preview(spec, version, groups))

    def _require_none(self, problems: Sequence[GroupProblem]) -> None:
        for problem in problems:
            raise StepFailed(
                f"group {self._group.name} {problem.message} {problem.remedy} Then run `pawl run`."
            )
