"""Which of the real Terraform core's plans pawl would apply (tests/support_plans.py made them)."""

from __future__ import annotations

import json
import re
from typing import Any

import pytest

from pawl.infra.terraform.plan import parse_plan
from pawl.infra.terraform.policy import apply_blockers, only_completes_replacement
from support_plans import CASES, PLANS, file_of, rejection_reasons


@pytest.mark.parametrize("name", CASES)
def test_a_plan_is_let_through_only_if_nothing_is_lost(name: str) -> None:
    case = CASES[name]
    said = rejection_reasons(case, parse_plan(file_of(name).read_text()))
    if case.says:
        assert any(case.says in sentence for sentence in said), "\n".join(said) or "let through"
    else:
        assert said == ()


@pytest.mark.parametrize("name", CASES)
def test_ids_may_be_numbers_where_a_machine_is_named(name: str) -> None:
    """Hetzner and DigitalOcean know a machine as "4711", and what hangs on it names it as 4711."""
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

    plan = parse_plan(json.dumps(numbered(json.loads(file_of(name).read_text()))))
    said = rejection_reasons(case, plan)
    assert any(case.says in sentence for sentence in said) if case.says else said == ()


@pytest.mark.parametrize(
    ("actions", "after"),
    [(["delete"], None), (["delete", "create"], {"server_id": 4711}), (["update"], {})],
)
def test_a_plain_apply_takes_from_no_machine_what_names_it(actions: list[str], after: Any) -> None:
    """A volume of Hetzner or Linode may name its machine itself, without an attachment beside it,
    and a module need not name the disks of its machines."""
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
            }
        ],
        "output_changes": {
            "pawl": {
                "actions": ["no-op"],
                "before": {
                    "etcd-1": {
                        "resource": "hcloud_server.member",
                        "id": "4711",
                        "address": "10.0.0.1",
                        "roles": ["etcd"],
                        "versions": {},
                    }
                },
            }
        },
    }
    [said] = apply_blockers(parse_plan(json.dumps(plan)))
    assert said.startswith('etcd-1: hcloud_volume.data["etcd-1"] would be')
    plan["resource_changes"][0]["change"] |= {  # type: ignore[index]
        "actions": ["update"],
        "after": {"id": "7", "size": 40, "server_id": 4711},
    }
    assert apply_blockers(parse_plan(json.dumps(plan))) == ()


def test_a_disk_that_a_tag_alone_names_is_not_attached() -> None:
    name = "disks no longer attached"
    plan = json.loads(file_of(name).read_text())
    [machine] = [r for r in plan["resource_changes"] if r["change"]["actions"][0] == "delete"
                 and r["type"] == "aws_instance"]  # fmt: skip
    disk = plan["output_changes"]["pawl"]["before"]["etcd-1"]["disk"]
    machine["change"]["after"]["tags"]["disk"] = disk
    said = rejection_reasons(CASES[name], parse_plan(json.dumps(plan)))
    assert any(f"would start without its data disk {disk}" in s for s in said)


@pytest.mark.parametrize("ends", [True, False])
def test_a_disk_that_the_cloud_deletes_with_its_machine_is_lost(ends: bool) -> None:
    """Terraform's plan says that it stays: who deletes it is the cloud, by order of the old one."""
    plan = json.loads(file_of("one member").read_text())
    [machine] = [r for r in plan["resource_changes"] if r["change"]["actions"][0] == "delete"
                 and r["type"] == "aws_instance"]  # fmt: skip
    disk = plan["output_changes"]["pawl"]["before"]["etcd-1"]["disk"]
    machine["change"]["before"]["ebs_block_device"] = [
        {"volume_id": "another", "delete_on_termination": True},
        {"volume_id": disk, "delete_on_termination": ends},
    ]
    said = rejection_reasons(CASES["one member"], parse_plan(json.dumps(plan)))
    assert [f"{disk} together with etcd-1" in s for s in said] == [True] * ends


@pytest.mark.parametrize(
    ("set_on_it", "told"),
    [
        ({"disable_api_termination": True, "force_destroy": False}, "disable_api_termination"),
        ({"disable_api_stop": True, "force_destroy": None}, "disable_api_stop"),
        ({"deletion_protection": True}, "deletion_protection"),
        ({"disable_api_termination": True, "force_destroy": True}, ""),
        ({"disable_api_termination": True}, ""),  # older providers take it back by themselves
        ({"disable_api_termination": False, "force_destroy": False}, ""),
    ],
)
def test_a_machine_that_the_cloud_would_not_end_keeps_its_disk(
    set_on_it: dict[str, Any], told: str
) -> None:
    """Terraform stops it and takes its disk off, and only then is refused."""
    plan = json.loads(file_of("one member").read_text())
    [machine] = [r for r in plan["resource_changes"] if r["change"]["actions"][0] == "delete"
                 and r["type"] == "aws_instance"]  # fmt: skip
    machine["change"]["before"] |= set_on_it
    said = rejection_reasons(CASES["one member"], parse_plan(json.dumps(plan)))
    assert [f"cannot be deleted: remove {told} and" in s for s in said] == [True] * bool(told)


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
def test_a_plain_apply_ends_no_machine_of_a_group(
    actions: list[str], after: dict[str, Any] | None, ends: bool
) -> None:
    """AWS does, by itself and all at once: Terraform's plan shows no machine."""
    plan = json.loads(file_of("nothing").read_text())
    group = {"address": "aws_autoscaling_group.web", "type": "aws_autoscaling_group", "name": "web"}
    change = {"actions": actions, "before": GROUP, "after": after}
    plan["resource_changes"].append({**group, "change": change})
    said = apply_blockers(parse_plan(json.dumps(plan)))
    assert ["aws_autoscaling_group.web would be" in s for s in said] == [True] * ends


def test_an_empty_state_is_not_taken_for_a_new_cluster() -> None:
    """That of another workspace, say: all machines would be made beside those that are there."""
    plan = json.loads(file_of("nothing").read_text())
    for resource in plan["resource_changes"]:
        resource["change"] |= {"actions": ["create"], "before": None}
    plan["output_changes"]["pawl"] |= {"actions": ["create"], "before": None}
    [said] = apply_blockers(parse_plan(json.dumps(plan)))
    assert "all of them would be created again" in said


def test_every_plan_that_is_kept_belongs_to_a_case() -> None:
    assert {p.name for p in PLANS.iterdir()} == {file_of(name).name for name in CASES}


def test_a_refusal_is_a_sentence_and_said_once() -> None:
    for name, case in CASES.items():
        said = rejection_reasons(case, parse_plan(file_of(name).read_text()))
        assert len(set(said)) == len(said)
        assert all(" " in s and "\n" not in s for s in said), said


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", "cannot be read"),
        ("[]", "cannot be read"),
        ('{"format_version": "2.0"}', "is not supported"),
        ('{"format_version": "1.2", "resource_changes": [{"address": 1}]}', "cannot be read"),
    ],
)
def test_what_is_no_plan_is_told(text: str, says: str) -> None:
    with pytest.raises(ValueError, match=says):
        parse_plan(text)


def test_an_output_of_another_shape_is_told() -> None:
    plan = json.loads(file_of("one member").read_text())
    plan["output_changes"]["pawl"]["before"]["etcd-1"]["roles"] = 7
    assert (
        "the output `pawl` cannot be read"
        in rejection_reasons(CASES["one member"], parse_plan(json.dumps(plan)))[0]
    )


def test_something_new_touches_no_machine_that_has_no_disk() -> None:
    plan = json.loads(file_of("something new beside it").read_text())
    plan["resource_changes"] = [
        r for r in plan["resource_changes"] if r["type"] == "aws_secretsmanager_secret"
    ]
    for machine in plan["output_changes"]["pawl"]["before"].values():
        del machine["disk"]
    plan["output_changes"]["pawl"]["actions"] = ["no-op"]
    assert parse_plan(json.dumps(plan)).changes
    assert apply_blockers(parse_plan(json.dumps(plan))) == ()


@pytest.mark.parametrize(
    ("named", "kind"),
    [
        ("no machine", "aws_instance"),
        ("another machine", "aws_instance"),
        ("another machine", "vsphere_virtual_machine"),
    ],
)
def test_a_plain_apply_touches_no_machine_that_the_output_does_not_name(
    named: str, kind: str
) -> None:
    """Workers are often none of the output's, and an output may have been renamed."""
    plan = json.loads(file_of("another member alone").read_text().replace("aws_instance", kind))
    machines = plan["output_changes"]["pawl"]["before"]
    left = {} if named == "no machine" else {"etcd-1": machines["etcd-1"]}
    plan["output_changes"]["pawl"]["before"] = left
    said = apply_blockers(parse_plan(json.dumps(plan)))
    assert any(s.startswith(f'{kind}.member["etcd-2"] would be replaced') for s in said)


def test_a_plain_apply_does_nothing_to_a_machine_by_an_action() -> None:
    """An action that stops a machine stands in no change of a resource."""
    plan = json.loads(file_of("an action on another machine").read_text())
    plan["resource_changes"] = []
    plan["output_changes"]["pawl"]["actions"] = ["no-op"]
    [said] = apply_blockers(parse_plan(json.dumps(plan)))
    assert said.startswith("action.aws_ec2_stop_instance.other would be invoked")


def test_what_ties_a_disk_to_a_machine_may_name_it_otherwise_than_by_its_id() -> None:
    """Google's attachments name a machine by its `self_link`."""
    plan = json.loads(file_of("disks no longer attached").read_text())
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
        for s in apply_blockers(parse_plan(json.dumps(plan)))
    )


def test_an_apply_that_was_cut_off_is_finished_where_a_link_names_the_machine_otherwise() -> None:
    """Else the machine that it had made is made anew once more."""
    plan = json.loads(file_of("an apply that was killed before the disk was attached").read_text())
    for resource in plan["resource_changes"]:
        change = resource["change"]
        if resource["type"] == "aws_instance":
            change["before"]["self_link"] = "link/" + change["before"]["id"]
        if change["actions"] == ["create"]:
            change["after"]["instance_id"] = "link/" + change["after"]["instance_id"]
    assert only_completes_replacement(parse_plan(json.dumps(plan)), "etcd-1")
