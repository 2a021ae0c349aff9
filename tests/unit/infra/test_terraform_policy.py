"""Which real Terraform plans pawl would apply. support/terraform_plans.py generates them."""

import json
import re
from typing import Any

import pytest

from pawl.core.model.settings.machines import HostConfig
from pawl.infra.terraform.machines import with_machines
from pawl.infra.terraform.plan import parse_plan
from pawl.infra.terraform.policy import apply_blockers, completion_blockers, publish_blockers
from support.terraform_plans import CASES, PLANS, plan_file, rejection_reasons, with_members


@pytest.mark.parametrize("name", CASES)
def test_plan_is_allowed_only_if_nothing_is_lost(name: str) -> None:
    case = CASES[name]
    reasons = rejection_reasons(case, parse_plan(plan_file(name).read_text()))
    if case.error:
        assert any(case.error in sentence for sentence in reasons), (
            "\n".join(reasons) or "let through"
        )
    else:
        assert reasons == ()


@pytest.mark.parametrize("name", CASES)
def test_machine_ids_may_be_numbers(name: str) -> None:
    """Hetzner and DigitalOcean use "4711" as a machine's ID, but 4711 in resources that refer to
    it."""
    case = CASES[name]

    def numbered(value: Any, key: str = "") -> Any:
        if isinstance(value, dict):
            return {k: numbered(v, k) for k, v in value.items()}
        if isinstance(value, list):
            return [numbered(v) for v in value]
        if not isinstance(value, str) or not re.fullmatch("(ins|ebs)-[0-9a-f]{12}", value):
            return value
        number = int(value[4:], 16)
        return number if key in ("instance_id", "volume_id") else str(number)

    plan = parse_plan(json.dumps(numbered(json.loads(plan_file(name).read_text()))))
    reasons = rejection_reasons(case, plan)
    assert any(case.error in sentence for sentence in reasons) if case.error else reasons == ()


@pytest.mark.parametrize(
    ("actions", "after"),
    [(["delete"], None), (["delete", "create"], {"server_id": 4711}), (["update"], {})],
)
def test_plain_apply_does_not_detach_resources_from_a_machine(
    actions: list[str], after: Any
) -> None:
    """A Hetzner or Linode volume can refer to its machine directly, without an attachment
    resource."""
    plan = {
        "format_version": "1.2",
        "resource_changes": [
            {
                "address": 'hcloud_volume.data["etcd-1"]',
                "type": "hcloud_volume",
                "name": "data",
                "change": {
                    "actions": actions,
                    "before": {"id": "7", "size": 20, "server_id": 4711},
                    "after": after,
                },
            },
            {
                "address": "hcloud_server.member",
                "type": "hcloud_server",
                "name": "member",
                "change": {
                    "actions": ["no-op"],
                    "before": {"id": "4711", "network": [{"ip": "10.0.0.1"}]},
                },
            },
        ],
    }
    host = HostConfig(name="etcd-1", address="10.0.0.1", roles=("etcd",))
    [reasons] = apply_blockers(with_machines(parse_plan(json.dumps(plan)), (), [host]))
    assert reasons.startswith('etcd-1: hcloud_volume.data["etcd-1"] would be')
    plan["resource_changes"][0]["change"] |= {  # type: ignore[index]
        "actions": ["update"],
        "after": {"id": "7", "size": 40, "server_id": 4711},
    }
    assert apply_blockers(with_members(json.dumps(plan))) == ()


def test_disk_referenced_only_by_a_tag_is_not_attached() -> None:
    name = "disks no longer attached"
    plan = json.loads(plan_file(name).read_text())
    [machine] = [r for r in plan["resource_changes"] if r["change"]["actions"][0] == "delete"
                 and r["type"] == "aws_instance"]  # fmt: skip
    (disk,) = with_members(json.dumps(plan)).machines["etcd-1"].disks
    machine["change"]["after"]["tags"]["disk"] = disk
    reasons = rejection_reasons(CASES[name], parse_plan(json.dumps(plan)))
    assert any(f"would start without its data disk {disk}" in s for s in reasons)


@pytest.mark.parametrize("ends", [True, False])
def test_disk_deleted_on_termination_is_detected(ends: bool) -> None:
    """The Terraform plan keeps the disk, but the cloud deletes it along with the old machine."""
    plan = json.loads(plan_file("one member").read_text())
    [machine] = [r for r in plan["resource_changes"] if r["change"]["actions"][0] == "delete"
                 and r["type"] == "aws_instance"]  # fmt: skip
    (disk,) = with_members(json.dumps(plan)).machines["etcd-1"].disks
    machine["change"]["before"]["ebs_block_device"] = [
        {"volume_id": "another", "delete_on_termination": True},
        {"volume_id": disk, "delete_on_termination": ends},
    ]
    reasons = rejection_reasons(CASES["one member"], parse_plan(json.dumps(plan)))
    assert [f"{disk} together with etcd-1" in s for s in reasons] == [True] * ends


@pytest.mark.parametrize(
    ("set_on_it", "setting"),
    [
        ({"disable_api_termination": True, "force_destroy": False}, "disable_api_termination"),
        ({"disable_api_stop": True, "force_destroy": None}, "disable_api_stop"),
        ({"deletion_protection": True}, "deletion_protection"),
        ({"disable_api_termination": True, "force_destroy": True}, ""),
        # older providers remove the protection automatically
        ({"disable_api_termination": True}, ""),
        ({"disable_api_termination": False, "force_destroy": False}, ""),
    ],
)
def test_deletion_protected_machine_is_not_replaced(
    set_on_it: dict[str, Any], setting: str
) -> None:
    """Terraform would stop the machine and detach its disk before the deletion fails."""
    plan = json.loads(plan_file("one member").read_text())
    [machine] = [r for r in plan["resource_changes"] if r["change"]["actions"][0] == "delete"
                 and r["type"] == "aws_instance"]  # fmt: skip
    machine["change"]["before"] |= set_on_it
    reasons = rejection_reasons(CASES["one member"], parse_plan(json.dumps(plan)))
    assert [f"cannot be deleted: remove {setting} and" in s for s in reasons] == [True] * bool(
        setting
    )


GROUP = {"desired_capacity": 3, "max_size": 4, "launch_template": [{"version": "7"}]}


@pytest.mark.parametrize(
    ("actions", "after", "ends"),
    [
        (["delete"], None, True),
        (["delete", "create"], GROUP, True),
        (["update"], GROUP | {"launch_template": [{"version": "8"}]}, False),
        (["update"], GROUP | {"max_size": 5}, False),
        (["update"], GROUP | {"desired_capacity": 2}, True),
        (["update"], GROUP | {"max_size": 2}, True),
        (["update"], GROUP | {"instance_refresh": [{"strategy": "Rolling"}]}, True),
    ],
)
def test_plain_apply_does_not_terminate_machines_of_a_group(
    actions: list[str], after: dict[str, Any] | None, ends: bool
) -> None:
    """AWS would terminate them all at once, although the Terraform plan shows no machines."""
    plan = json.loads(plan_file("nothing").read_text())
    group = {"address": "aws_autoscaling_group.web", "type": "aws_autoscaling_group", "name": "web"}
    change = {"actions": actions, "before": GROUP, "after": after}
    plan["resource_changes"].append({**group, "change": change})
    reasons = apply_blockers(with_members(json.dumps(plan)))
    assert ["aws_autoscaling_group.web would be" in s for s in reasons] == [True] * ends


def test_empty_state_is_not_treated_as_a_new_cluster() -> None:
    """With the state of another workspace, for example, every machine would be duplicated."""
    plan = json.loads(plan_file("nothing").read_text())
    for resource in plan["resource_changes"]:
        resource["change"] |= {"actions": ["create"], "before": None}
    [reasons] = apply_blockers(with_members(json.dumps(plan)))
    assert "all of them would be created again" in reasons


def test_every_stored_plan_belongs_to_a_case() -> None:
    assert {p.name for p in PLANS.iterdir()} == {plan_file(name).name for name in CASES}


def test_rejection_reasons_are_unique_single_line_sentences() -> None:
    for name, case in CASES.items():
        reasons = rejection_reasons(case, parse_plan(plan_file(name).read_text()))
        assert len(set(reasons)) == len(reasons)
        assert all(" " in s and "\n" not in s for s in reasons), reasons


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("", "cannot be read"),
        ("[]", "cannot be read"),
        ('{"format_version": "2.0"}', "is not supported"),
        ('{"format_version": "1.2", "resource_changes": [{"address": 1}]}', "cannot be read"),
    ],
)
def test_invalid_plan_json_is_rejected(text: str, error: str) -> None:
    with pytest.raises(ValueError, match=error):
        parse_plan(text)


def test_new_resource_does_not_affect_machines_without_disks() -> None:
    plan = json.loads(plan_file("an unrelated new resource").read_text())
    plan["resource_changes"] = [
        r
        for r in plan["resource_changes"]
        if r["type"] == "aws_secretsmanager_secret"
        or (r["type"] == "aws_instance" and r["index"] != "etcd-1")
    ]
    assert parse_plan(json.dumps(plan)).changes
    assert apply_blockers(with_members(json.dumps(plan))) == ()


def test_group_machines_may_change_in_a_preview_but_not_in_a_plain_apply() -> None:
    plan = with_members(plan_file("two members").read_text())
    assert apply_blockers(plan, before_rollout=True) == ()
    assert "cannot allow that for an etcd member" in apply_blockers(plan)[0]
    for name in ("a member dropped", "a disk from a snapshot", "disks no longer attached"):
        assert apply_blockers(with_members(plan_file(name).read_text()), before_rollout=True)


def test_plain_apply_rejects_an_incomplete_plan() -> None:
    plan = with_members(plan_file("a plan limited by -target").read_text())
    assert "the Terraform plan is incomplete" in apply_blockers(plan)[0]


@pytest.mark.parametrize("kind", ["aws_instance", "vsphere_virtual_machine"])
def test_plain_apply_protects_machines_outside_groups(kind: str) -> None:
    plan = parse_plan(plan_file("only another member").read_text().replace("aws_instance", kind))
    reasons = apply_blockers(plan, before_rollout=True)
    assert any(s.startswith(f'{kind}.member["etcd-2"] would be replaced') for s in reasons)


def test_plain_apply_rejects_actions_on_a_machine() -> None:
    """An action that stops a machine does not appear in any resource change."""
    plan = json.loads(plan_file("an action on another machine").read_text())
    plan["resource_changes"] = []
    [reasons] = apply_blockers(with_members(json.dumps(plan)))
    assert reasons.startswith("action.aws_ec2_stop_instance.other would be invoked")


def test_attachment_may_refer_to_a_machine_by_self_link() -> None:
    """Google Cloud attachments refer to a machine by its `self_link`."""
    plan = json.loads(plan_file("disks no longer attached").read_text())
    plan["resource_changes"] = [
        r
        for r in plan["resource_changes"]
        if r["type"] == "aws_volume_attachment" or r["change"]["actions"] == ["no-op"]
    ]
    for resource in plan["resource_changes"]:
        if resource["type"] == "aws_instance":
            resource["change"]["before"]["self_link"] = "link/" + resource["change"]["before"]["id"]
        if resource["type"] == "aws_volume_attachment":
            resource["change"]["before"]["instance_id"] = (
                "link/" + resource["change"]["before"]["instance_id"]
            )
    assert any(
        s.startswith("etcd-2: aws_volume_attachment")
        for s in apply_blockers(with_members(json.dumps(plan)))
    )


def test_interrupted_apply_is_completed_when_the_attachment_uses_a_self_link() -> None:
    """Otherwise the machine that the interrupted apply created would be replaced again."""
    plan = json.loads(
        plan_file("an apply that was killed before the disk was attached").read_text()
    )
    for resource in plan["resource_changes"]:
        change = resource["change"]
        if resource["type"] == "aws_instance":
            change["before"]["self_link"] = "link/" + change["before"]["id"]
        if change["actions"] == ["create"]:
            change["after"]["instance_id"] = "link/" + change["after"]["instance_id"]
    assert not completion_blockers(with_members(json.dumps(plan)), "etcd-1")


def test_publish_may_not_change_the_template_of_another_role() -> None:
    group = {"name": "web", "launch_template": [{"id": "lt-1", "version": "$Latest"}]}
    changes = {
        "aws_autoscaling_group": {"actions": ["no-op"], "before": group, "after": group},
        "aws_launch_template": {"actions": ["update"], "before": {"id": "lt-1"}, "after": {}},
    }
    resources = [
        {"address": f"{k}.web", "type": k, "name": "web", "change": c} for k, c in changes.items()
    ]
    plan = parse_plan(json.dumps({"format_version": "1.2", "resource_changes": resources}))
    assert publish_blockers(plan, ["api"]) == ()
    assert "aws_autoscaling_group.web would change too" in publish_blockers(plan, ["web"])[0]
