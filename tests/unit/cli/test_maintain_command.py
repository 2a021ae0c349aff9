"""The options of `pawl maintain`, and the maintenance options of `pawl plan`."""

import shlex

import pytest

from pawl.cli.application import app
from pawl.cli.commands.plan import plan
from pawl.cli.goal import parse_goal
from pawl.core.model.errors import ConfigError
from pawl.core.model.plan import Target


def test_maintain_requires_some_work() -> None:
    with pytest.raises(ConfigError, match="specify the work to do"):
        parse_goal(reboot="never", pool="web", command="pawl maintain")


def test_suggested_command_requests_the_same_maintenance() -> None:
    target = Target(hooks=("a", "b"), reboot="if-required", defragment_etcd=True)
    command, bound, _ = app.parse_args(shlex.split(target.command)[1:], exit_on_error=False)
    assert command is plan
    assert bound.kwargs == {"hook": ["a", "b"], "reboot": "if-required", "defragment_etcd": True}


def test_plan_rejects_a_reboot_if_nodes_are_excluded() -> None:
    with pytest.raises(ConfigError, match="--reboot always: --only excludes nodes"):
        parse_goal(to="1.37", only=["control-plane"], reboot="always")


def test_upgrade_differs_from_maintain_only_by_its_version_options() -> None:
    upgrade, maintain = (
        {a.name for a in app[name].assemble_argument_collection()}
        for name in ("upgrade", "maintain")
    )
    assert upgrade ^ maintain == {"--to", "--etcd", "--release", "--rehearse", "--allow-untested"}


def test_empty_node_option_does_not_select_every_node() -> None:
    with pytest.raises(ConfigError, match="--node"):
        parse_goal(reboot="always", node=[""])
