"""Poll all Auto Scaling groups of a cluster together.

All Auto Scaling calls of an account and region share one rate limit, also with its autoscalers.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from pawl.core.model.errors import PawlError
from pawl.infra.aws import groups
from pawl.infra.aws.api import Aws, AwsError
from pawl.infra.aws.groups import AutoScalingGroup, Template
from pawl.infra.group_cache import GroupCache

SHARED_SECONDS = 1.0
"""Seconds for which a response serves the other groups. Each driver then caches its own result."""


class _Poll(NamedTuple):
    groups: dict[str, AutoScalingGroup]
    resolved: dict[Template, Template]


class GroupReader:
    """Shares one poll of the groups with these names between their drivers."""

    def __init__(self, aws: Aws, names: Sequence[str]) -> None:
        self._aws, self._names = aws, names
        self._cache = GroupCache[_Poll | PawlError](SHARED_SECONDS)

    async def read(self, name: str, *, fresh: bool) -> tuple[AutoScalingGroup, list[Template]]:
        """Return a group and its templates, with `$Latest` and `$Default` as numbers."""
        if fresh:
            await self.clear()  # The next poll must not be older than this result.
        poll = await (self._poll([name]) if fresh else self._cache.get(self._poll_all, fresh=False))
        if isinstance(poll, PawlError):
            raise poll
        if name not in poll.groups:
            raise groups.missing(name)
        group, resolved = poll.groups[name], poll.resolved
        if not group.templates <= resolved.keys():
            resolved = await groups.resolve(self._aws, group.templates)
        return group, [resolved[template] for template in group.templates]

    async def clear(self) -> None:
        await self._cache.clear()

    async def _poll_all(self) -> _Poll | PawlError:
        try:
            return await self._poll(self._names)
        except PawlError as error:  # Otherwise, each group would repeat the failing request.
            return error

    async def _poll(self, names: Sequence[str]) -> _Poll:
        found, resolved = await groups.describe_all(self._aws, names), {}
        with suppress(AwsError):  # One deleted template must fail only its own group.
            templates = {template for group in found.values() for template in group.templates}
            resolved = await groups.resolve(self._aws, templates)
        return _Poll(found, resolved)
