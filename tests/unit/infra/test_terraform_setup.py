"""Discovery of Terraform groups, edits of variables files, and unchecked publish commands."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import anyio
import pytest

from pawl.app.discovery.terraform import with_terraform_groups
from pawl.app.discovery.without_ssh import ApiDraft
from pawl.core.model.actions import PublishTemplate
from pawl.core.model.errors import Refused, StepFailed
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.settings.access import ApiConfig
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.groups import GroupConfig, TerraformGroupConfig
from pawl.infra.group_commands import GroupCommands
from pawl.infra.terraform.discovery import GroupFinder, Member
from pawl.infra.terraform.plan import TerraformPlan, parse_plan
from pawl.infra.terraform.replacement import unverified_arguments
from pawl.infra.terraform.variables import split_version, with_value
from pawl.infra.terraform_cli.driver import TerraformDriver
from pawl.infra.terraform_cli.root_module import RootModule
from pawl.infra.terraform_cli.templates import TerraformTemplates

NODE = Member("control-plane", frozenset({"10.0.0.1"}), "i-1", "1.30.3")
SERVER = {"aws_instance.api[0]": {"id": "i-1", "private_ip": "10.0.0.1"}}


def config(group: GroupConfig) -> Config:
    return Config(cluster="t", api=ApiConfig(endpoint="", kubeconfig=""), groups=(group,))


def plan(
    states: dict[str, Any], root: Any = None, unknown: Any = None, **values: str
) -> TerraformPlan:
    resources = [
        {
            "address": address,
            "type": address.split(".")[-2],
            "name": address.split(".")[-1].partition("[")[0],
            "change": {"actions": ["no-op"], "before": state, "after_unknown": unknown},
        }
        for address, state in states.items()
    ]
    document = {
        "format_version": "1.2",
        "resource_changes": resources,
        "variables": {name: {"value": value} for name, value in values.items()},
        "configuration": {"root_module": root or {}},
    }
    return parse_plan(json.dumps(document))


@pytest.mark.parametrize(
    "form", ["{version}", "v{version}", "{version}-1.1", "a.io/k8s:v{version}"]
)
def test_format_of_a_version_is_kept(form: str) -> None:
    assert split_version(form.format(version="1.30.3")) == ("1.30.3", form)


@pytest.mark.parametrize("value", ["1.30", "10.0.0.1", "k8s:v1.30.3@sha256:ab", "${x}-1.30.3", 1])
def test_other_values_are_not_versions(value: object) -> None:
    assert split_version(value) is None


def test_only_the_top_level_assignment_changes() -> None:
    others = '# v = "1"\n/* v = "1" */\nm = {\n v = "}"\n}\nh = <<-E\nv = "1"\n E\nxv = "a//b"\n'
    assert (
        with_value(f'{others}v  = "1" # x\r\n', "v", "2", is_json=False)
        == f'{others}v  = "2" # x\r\n'
    )
    assert with_value(others, "v", "2", is_json=False) == f'{others}v = "2"\n'


def test_version_goes_to_the_file_that_takes_precedence(tmp_path: Path) -> None:
    texts = {"terraform.tfvars": 'v = "1"', "a.auto.tfvars.json": '{"v": "1"}', "prod": "x = 1"}
    for name, text in texts.items():
        (tmp_path / name).write_text(text)
    automatic, given = tmp_path / "a.auto.tfvars.json", tmp_path / "prod"
    automatic.chmod(0o640)
    settings = TerraformGroupConfig(
        directory=str(tmp_path), var_files=(str(given),), resource="a.b", variable="v"
    )
    group = GroupConfig(name="web", role="worker", terraform=settings)
    module = RootModule(settings.root, config(group), tmp_path / "state")
    driver = TerraformDriver(group, module, tmp_path, GroupCommands(group, tmp_path, tmp_path, {}))

    async def edit_during_gate() -> None:
        await anyio.Path(automatic).write_text('{"v": "1", "size": 5}')

    anyio.run(driver.publish, "1.31.4", edit_during_gate)
    assert json.loads(automatic.read_text()) == {"v": "1.31.4", "size": 5}
    assert automatic.stat().st_mode & 0o777 == 0o640
    given.write_text("v = <<E\n1\nE\n")
    with pytest.raises(StepFailed, match="prod: v is not set to a quoted string"):
        module.store_version(group, "1.31.4")


def test_operator_chooses_between_version_variables() -> None:
    values = {"cni": "1.5.0", "k8s_version": "v1.31.4", "kubectl": "1.30.3", "secret": "1.30.3"}
    found = plan(SERVER, {"variables": {"secret": {"sensitive": True}}}, **values)
    (group,) = GroupFinder(found, [NODE], lambda _, options: options[0]).groups([])
    expected = {"resource": "aws_instance.api", "variable": "k8s_version", "value": "v{version}"}
    assert group == {"name": "api", "role": "control-plane", "terraform": expected}
    unanswered = GroupFinder(found, [NODE], lambda *_: "")
    assert "variable" not in unanswered.groups([])[0]["terraform"]
    assert [name for name in values if name in unanswered.notes[0]] == ["k8s_version", "kubectl"]


def test_empty_group_is_found_and_etcd_without_a_disk_is_omitted() -> None:
    states: dict[str, Any] = {
        f"aws_autoscaling_group.{name}": {
            "name": f"{cluster}-{name}",
            "desired_capacity": 0,
            "tag": [{"key": f"kubernetes.io/cluster/{cluster}", "value": "owned"}],
        }
        for name, cluster in {"web": "shop", "gpu": "shop", "other": "bank"}.items()
    }
    finder = GroupFinder(plan(states | SERVER), [Member("etcd", NODE.addresses)], lambda *_: "")
    groups = finder.groups([{"name": "web", "role": "worker", "asg": "shop-web"}])
    assert [group["name"] for group in groups] == ["web", "gpu"]
    assert "no separate data disks" in " ".join(finder.notes)


@pytest.mark.parametrize(
    ("states", "reason"),
    [
        ({"aws_instance.api": {"id": "i-9", "private_ip": "10.0.0.1"}}, "Check the workspace"),
        (SERVER | {"aws_instance.api[1]": {"id": "i-2"}}, "several roles.*in place"),
    ],
)
def test_unsuitable_state_is_refused(states: dict[str, Any], reason: str) -> None:
    members = [NODE, Member("worker", frozenset(), "i-2")]
    with pytest.raises(Refused, match=reason):
        GroupFinder(plan(states), members, lambda *_: "").groups([])


def test_stacked_etcd_is_refused_with_the_alternative(tmp_path: Path) -> None:
    draft = ApiDraft(config={}, hosts=(), notes=(), nodes=[NODE], etcd_urls=["https://10.0.0.1:1"])
    with pytest.raises(Refused, match=r"etcd runs on the control plane.*in place"):
        anyio.run(with_terraform_groups, draft, {}, tmp_path, lambda *_: "")


def test_unknown_argument_is_named_unless_it_is_harmless() -> None:
    names = {"root_block_device": "iops", "network_interface": "subnet"}
    expressions = {block: [{name: {"references": ["local.x"]}}] for block, name in names.items()}
    root = {"resources": [{"address": "aws_instance.api", "expressions": expressions}]}
    found = plan(SERVER, root, {block: [{name: True}] for block, name in names.items()})
    assert unverified_arguments(found, found.resource_changes[0]) == ["network_interface.0.subnet"]


@pytest.mark.parametrize(
    ("command", "file", "kind"),
    [
        (("env", "A=b", "terraform", "apply"), "notes", "unchecked-apply"),
        (("sh", "-c", "./publish web"), "publish", "unchecked-apply"),
        (("make", "web"), "Makefile", "unchecked-apply"),
        (("deploy",), "main.tf", "unchecked-apply"),
        (("kops", "update"), "notes", "unchecked-command"),
    ],
)
def test_command_that_may_run_terraform_is_a_blocker(
    tmp_path: Path, command: tuple[str, ...], file: str, kind: str
) -> None:
    (tmp_path / file).write_text("exec tofu apply")
    group = GroupConfig(name="web", role="worker", asg="web", publish=command)
    action = PublishTemplate(group="web", role="worker", source="", target="1.31.4")
    templates = TerraformTemplates(config(group), tmp_path, [], {})
    found = anyio.run(templates.preview, [action], ClusterState(cluster="t", taken_at=0))
    assert [problem.kind for problem in found["web"]] == [kind]
