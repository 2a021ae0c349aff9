"""The assignment of Terraform changes to groups, with attributes that the fake provider lacks."""

from typing import Any

import msgspec
import pytest

from pawl.core.model.settings.groups import GroupConfig, TerraformGroupConfig
from pawl.infra.terraform import accounting, boot_files, policy
from pawl.infra.terraform.machines import with_machines
from pawl.infra.terraform.plan import Change, Resource, TerraformPlan, parse_plan

MACHINE = "aws_instance.api"
GROUP = GroupConfig(
    name="api",
    role="control-plane",
    terraform=TerraformGroupConfig(directory=".", resource=MACHINE),
)


def resource(address: str, actions: str, before: Any, after: Any = None, **more: Any) -> Resource:
    kind, name = address.split(".")
    change = Change(actions=tuple(actions.split()), before=before, after=after or before, **more)
    return Resource(address=address, type=kind, name=name, change=change)


def plan(*resources: Resource, dependent: str = "") -> TerraformPlan:
    """Return a plan in which the resource `dependent` depends on the machine."""
    state = [{"address": dependent, "depends_on": [MACHINE]}] if dependent else []
    document = {
        "format_version": "1.2",
        "resource_changes": resources,
        "prior_state": {"values": {"root_module": {"resources": state}}},
    }
    return with_machines(parse_plan(msgspec.json.encode(document)), [GROUP])


def reader(url: str) -> Resource:
    return resource(MACHINE, "no-op", {"id": "i-1", "user_data": url})


@pytest.mark.parametrize(
    ("declared_interface", "value", "is_unrelated"),
    [
        ("eni-1", "10.0.0.10", True),
        ("eni-2", "10.0.0.10", False),
        ("eni-1", "10.0.0.10 kubelet:v1.30.3", False),
    ],
)
def test_unknown_value_is_unrelated_only_with_a_fixed_address_and_no_version(
    declared_interface: str, value: str, is_unrelated: bool
) -> None:
    interfaces = [{"network_interface_id": "eni-1"}]
    old = {"id": "i-1", "private_ip": "10.0.0.10", "primary_network_interface": interfaces}
    machine = resource(MACHINE, "delete create", old, {"ami": "ami-2"})
    interface = resource("aws_network_interface.a", "no-op", {"id": declared_interface})
    key = resource(
        "consul_keys.a", "update", {"key": value}, {"key": None}, after_unknown={"key": True}
    )
    found = accounting.unassigned(plan(machine, interface, key, dependent=key.address))
    assert found == ([] if is_unrelated else [key])


@pytest.mark.parametrize("key", ["node", "node.json", "node/api"])
def test_url_does_not_name_a_file_whose_key_is_its_prefix(key: str) -> None:
    file = resource("aws_s3_object.a", "no-op", {"bucket": "b", "key": "node"})
    found = boot_files.of_group(plan(reader(f"https://b.s3.amazonaws.com/{key}"), file), GROUP)
    assert found == ([file] if key == "node" else [])


def test_listed_file_that_depends_on_its_reader_is_reported() -> None:
    file = resource("proxmox_virtual_environment_file.a", "update", {"data": "1"}, {"data": "2"})
    settings = TerraformGroupConfig(directory=".", resource=MACHINE, boot_files=(file.address,))
    group = msgspec.structs.replace(GROUP, terraform=settings)
    assert not list(accounting.late_file_problems(plan(reader(""), file), group))
    (problem,) = accounting.late_file_problems(
        plan(reader(""), file, dependent=file.address), group
    )
    assert file.address in problem.message


def test_reference_that_breaks_in_another_boot_file_is_reported() -> None:
    files = []
    for key, content in (("index", "s3://b/part-"), ("part-1", "version ")):
        old, new = ({"bucket": "b", "key": key, "content": content + n} for n in "12")
        files.append(resource(f"aws_s3_object.{key}", "update", old, new))
    (error,) = boot_files.broken_references(plan(reader("s3://b/index"), *files), GROUP)
    assert "content of aws_s3_object.index no longer names its boot file" in error


@pytest.mark.parametrize(
    ("actions", "name", "advice"),
    [
        ("create delete", "old", "Remove `create_before_destroy`"),
        ("delete create", "new", "Set its `name` to the current value"),
    ],
)
def test_replacement_of_a_boot_file_must_leave_the_new_content_in_place(
    actions: str, name: str, advice: str
) -> None:
    def blockers(actions: str, name: str) -> tuple[str, ...]:
        old = {"storage_container_name": "b", "name": "old", "source_content": "1"}
        new = old | {"name": name, "source_content": "2"}
        paths = tuple((key,) for key in old if old[key] != new[key])
        file = resource("azurerm_storage_blob.a", actions, old, new, replace_paths=paths)
        return policy.apply_blockers(plan(reader("b/old"), file))

    (blocker,) = blockers(actions, name)
    assert advice in blocker
    assert blockers("delete create", "old") == ()
