"""Discovery of Terraform groups, edits of variables files, and unchecked publish commands."""

import json
from base64 import b64encode
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import anyio
import pytest
from anyio.lowlevel import checkpoint

from pawl.app.discovery.methods import NO_METHOD, UpgradeMethods
from pawl.app.discovery.terraform import with_terraform_groups
from pawl.app.discovery.without_ssh import ApiDraft
from pawl.core.model.actions import PublishTemplate
from pawl.core.model.errors import Refused, StepFailed
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.settings.access import ApiConfig
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.groups import GroupConfig, TerraformGroupConfig
from pawl.infra.terraform.discovery import GroupFinder, Member
from pawl.infra.terraform.plan import TerraformPlan, parse_plan
from pawl.infra.terraform.replacement import unverified_arguments
from pawl.infra.terraform.variables import split_version, with_value
from pawl.infra.terraform_cli.publish import apply_template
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
            "change": {
                "actions": ["no-op"],
                "before": state,
                "after": state,
                "after_unknown": unknown,
            },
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


def worker_module(directory: Path, *var_files: str) -> tuple[RootModule, GroupConfig]:
    """Return a module whose Terraform lists no other workspace."""
    files = tuple(str(directory / name) for name in var_files)
    settings = TerraformGroupConfig(
        directory=str(directory), command=("true",), var_files=files, resource="a.b", variable="v"
    )
    group = GroupConfig(name="web", role="worker", terraform=settings)
    return RootModule(settings.root, config(group), directory / "state"), group


def test_version_goes_to_the_file_that_takes_precedence(tmp_path: Path) -> None:
    (tmp_path / "terraform.tfvars").write_text('v = "1"')
    automatic = tmp_path / "a.auto.tfvars.json"
    automatic.write_text('{"v": "1"}')
    automatic.chmod(0o640)
    module, group = worker_module(tmp_path)
    assert module.stored_version(group) == "1"

    async def edit_during_gate() -> None:
        await anyio.Path(automatic).write_text('{"v": "1", "size": 5}')

    anyio.run(apply_template, module, module.reader, group, "1.31.4", (), {}, edit_during_gate)
    assert json.loads(automatic.read_text()) == {"v": "1.31.4", "size": 5}
    assert automatic.stat().st_mode & 0o777 == 0o640
    assert module.stored_version(group) == "1.31.4"
    (tmp_path / "b.auto.tfvars").write_text("v = <<E\n1\nE\n")
    with pytest.raises(StepFailed, match="tfvars: line 1: v is not set to a quoted string"):
        module.store_version(group, "1.31.4")


@pytest.mark.parametrize(
    ("var_files", "expected"),
    [
        (["dev.tfvars"], "dev.tfvars"),
        (["../shared.tfvars", "t.tfvars", "dev.tfvars"], "t.tfvars"),
        (["t.tfvars", "../shared.tfvars"], None),
        (["../shared.tfvars", "dev.tfvars"], None),
        ([], None),
    ],
)
def test_version_goes_only_to_a_file_of_this_cluster(
    tmp_path: Path, var_files: list[str], expected: str | None
) -> None:
    root = tmp_path / "root"
    root.mkdir()
    (tmp_path / "shared.tfvars").write_text('v = "1"')
    (root / "terraform.tfvars").symlink_to("../shared.tfvars")
    module, group = worker_module(root, *var_files)
    arguments = (module, module.reader, group, "2", (), {}, checkpoint)
    if expected:
        anyio.run(apply_template, *arguments)
        assert (root / expected).read_text() == 'v = "2"\n'
    else:
        with pytest.raises(StepFailed, match=r"Create t\.tfvars"):
            anyio.run(apply_template, *arguments)
    assert (tmp_path / "shared.tfvars").read_text() == 'v = "1"'


@pytest.mark.parametrize(
    ("other", "is_shared"),
    [
        ("prod.tfvars", True),
        ("environments/prod.tfvars.json", True),
        ("example.tfvars", False),
        ("terraform.tfvars.bak", False),
        ("module/prod.tfvars", False),
    ],
)
def test_version_is_not_written_to_a_file_that_another_environment_loads(
    tmp_path: Path, other: str, is_shared: bool
) -> None:
    for name in (other, "module/main.tf", "terraform.tfvars"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    module, group = worker_module(tmp_path)
    with pytest.raises(StepFailed, match=r"Create t\.tfvars") if is_shared else nullcontext():
        anyio.run(module.require_own_file, group, "2")
    (tmp_path / "t.tfvars").touch()
    module, group = worker_module(tmp_path, "t.tfvars")
    anyio.run(module.require_own_file, group, "2")


@pytest.mark.parametrize(("answer", "setting"), [("api", "boot_files"), ("none", "unrelated")])
def test_operator_assigns_the_files_that_no_user_data_names(answer: str, setting: str) -> None:
    states = {"aws_instance.api": {"id": "i-1", "user_data": "s3://b/named"}}
    for key, content in {"named": "1.30.3", "name": "1.30.3", "logo": ""}.items():
        states[f"aws_s3_object.{key}"] = {"bucket": "b", "key": key, "content": content}
    (group,) = GroupFinder(plan(states), [NODE], lambda *_: answer).groups([])
    assert group["terraform"] == {"resource": "aws_instance.api", setting: ["aws_s3_object.name"]}
    unanswered = GroupFinder(plan(states), [NODE], lambda *_: "")
    unanswered.groups([])
    assert "add aws_s3_object.name to `terraform.boot_files`" in unanswered.notes[-1]


def test_load_balancer_is_found_through_its_attachments() -> None:
    links = {
        f"aws_lb_target_group_attachment.p{port}": {
            "target_id": "i-1",
            "target_group_arn": f"arn:{port}",
            "port": port,
        }
        for port in (22, 6443)
    }
    finder = GroupFinder(plan(SERVER | links), [NODE], lambda *_: "")
    finder.groups([])
    assert finder.balancer_section(6443)["load_balancer"] == {"kind": "aws-nlb", "name": "arn:6443"}
    assert finder.balancer_section(443) == {}
    assert "set `load_balancer`" in finder.notes[-1]


def test_operator_chooses_between_version_variables() -> None:
    values = {"cni": "1.5.0", "k8s_version": "v1.31.4", "kubectl": "1.30.3", "secret": "1.30.3"}
    found = plan(SERVER, {"variables": {"secret": {"sensitive": True}}}, **values)
    (group,) = GroupFinder(found, [NODE], lambda _, options: options[0]).groups([])
    expected = {"resource": "aws_instance.api", "variable": "k8s_version", "value": "v{version}"}
    assert group == {"name": "api", "role": "control-plane", "terraform": expected}
    unanswered = GroupFinder(found, [NODE], lambda *_: "")
    assert "variable" not in unanswered.groups([])[0]["terraform"]
    assert [name for name in values if name in unanswered.notes[0]] == ["k8s_version", "kubectl"]


AMI = {"ami": {"constant_value": "ami-1"}}
JOIN = {"address": "terraform_data.join", "provisioners": [{"type": "remote-exec"}]}
TRIGGER = {"triggers_replace": {"references": ["aws_instance.api"]}}


@pytest.mark.parametrize(
    ("instance", "other", "joins"),
    [
        ({"expressions": AMI}, JOIN, False),
        ({"expressions": AMI}, JOIN | {"expressions": TRIGGER}, True),
        ({"expressions": AMI, "provisioners": JOIN["provisioners"]}, JOIN, True),
        ({"expressions": AMI | {"user_data": {"references": ["var.boot"]}}}, JOIN, True),
        ({"expressions": AMI | {"launch_template": [{}]}}, JOIN, True),
    ],
)
def test_instances_that_nothing_configures_are_not_replaced(
    instance: dict[str, Any], other: dict[str, Any], joins: bool
) -> None:
    """Kubespray's contrib/terraform/aws creates such instances, and Ansible then sets them up."""
    root = {"resources": [{"address": "aws_instance.api", **instance}, other]}
    finder = GroupFinder(plan(SERVER | {"terraform_data.join": {}}, root), [NODE], lambda *_: "")
    with nullcontext() if joins else pytest.raises(Refused, match=r"never join .* in place"):
        assert [group["name"] for group in finder.groups([])] == ["api"]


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
        (SERVER | {"aws_instance.api[1]": {"id": "i-2"}}, "several roles.*`moved` blocks"),
    ],
)
def test_unsuitable_state_is_refused(states: dict[str, Any], reason: str) -> None:
    members = [NODE, Member("worker", frozenset(), "i-2")]
    with pytest.raises(Refused, match=reason):
        GroupFinder(plan(states), members, lambda *_: "").groups([])


def test_nodes_without_provider_ids_are_not_blamed_on_the_workspace() -> None:
    found = plan({"aws_autoscaling_group.api": {"name": "api"}})
    with pytest.raises(Refused, match="no AWS provider ID"):
        GroupFinder(found, [Member("control-plane", NODE.addresses)], lambda *_: "").groups([])


@pytest.mark.parametrize(
    ("unit", "manager", "is_in_place_possible"),
    [
        ("docker run --rm tool\nExecStart=/opt/etcd --name etcd", None, True),
        ("ExecStart=/usr/bin/docker run -d \\\n  --name kubelet image", None, False),
        ("", ("RKE2", "its install script"), False),
    ],
)
def test_refusal_of_stacked_etcd_recommends_only_a_method_that_can_work(
    tmp_path: Path, unit: str, manager: tuple[str, str] | None, is_in_place_possible: bool
) -> None:
    instance = {"attributes": {"user_data": b64encode(json.dumps(unit).encode()).decode()}}
    template = {"mode": "managed", "type": "aws_instance", "name": "a", "instances": [instance]}
    command = ["sh", "-c", 'printf %s "$0"', json.dumps({"resources": [template]})]
    methods = UpgradeMethods(manager=manager, has_stacked_etcd=True)
    draft = ApiDraft(config={}, hosts=(), notes=(), nodes=[NODE], methods=methods)
    settings = {"directory": ".", "command": command}
    with pytest.raises(Refused, match=r"(?s)etcd runs on the control.*check scan") as refused:
        anyio.run(with_terraform_groups, draft, settings, tmp_path, lambda *_: "")
    assert ("with SSH access" in str(refused.value)) is is_in_place_possible
    assert (NO_METHOD in refused.value.reasons) is not is_in_place_possible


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
        (("kops", "update"), "notes", ""),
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
    assert [problem.kind for problem in found.get("web", ())] == kind.split()
