"""The options of `pawl maintain`, and the maintenance options of `pawl plan`."""

from __future__ import annotations

import shlex

import pytest

from pawl.cli.application import app
from pawl.cli.commands.maintain import maintain
from pawl.cli.goal import parse_goal
from pawl.core.model.errors import ConfigError
from pawl.core.model.plan import Target


def test_maintain_requires_some_work() -> None:
    with pytest.raises(ConfigError, match="specify the work to do"):
        maintain(reboot="never", pool="web")


def test_suggested_command_requests_the_same_maintenance() -> None:
    target = Target(hooks=("a", "b"), reboot="if-required", defragment_etcd=True)
    command, bound, _ = app.parse_args(shlex.split(target.command)[1:], exit_on_error=False)
    assert command is maintain
    assert bound.kwargs == {"hook": ["a", "b"], "reboot": "if-required", "defragment_etcd": True}


def test_plan_rejects_a_reboot_if_nodes_are_excluded() -> None:
    with pytest.raises(ConfigError, match="--reboot always: --only excludes nodes"):
        parse_goal(to="1.37", only=["control-plane"], reboot="always")
