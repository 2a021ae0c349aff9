"""Finding machines in the plans of providers other than AWS, with hand-written attributes."""

from typing import Any

import pytest

from pawl.core.model.settings.groups import GroupConfig, TerraformGroupConfig
from pawl.infra.terraform.groups import instance_refresh_problems
from pawl.infra.terraform.machines import unique_id, with_machines
from pawl.infra.terraform.plan import Change, Resource, TerraformPlan


def resource(address: str, **state: Any) -> Resource:
    kind, name = address.split(".")[-2:]
    change = Change(actions=("no-op",), before=state, after=state)
    return Resource(address=address, type=kind, name=name, change=change)


def plan_of(wanted: str, *resources: Resource) -> TerraformPlan:
    config = TerraformGroupConfig(directory=".", resource=wanted)
    group = GroupConfig(name="etcd", role="etcd", terraform=config)
    return with_machines(TerraformPlan(format_version="1.2", resource_changes=resources), [group])


def test_private_network_and_volume_are_found_through_numeric_ids() -> None:
    plan = plan_of(
        "hcloud_server.this",
        resource("hcloud_server.this[0]", id="4711", ipv4_address="203.0.113.7"),
        resource("hcloud_server_network.this[0]", id="4711-1", server_id=4711, ip="10.0.0.2"),
        resource("hcloud_volume_attachment.this[0]", id="9", server_id=4711, volume_id=9),
        resource("hcloud_volume_attachment.other", id="8", server_id=4712, volume_id=8),
    )
    machine = plan.machines["etcd-0"]
    assert (machine.address, machine.disks, len(machine.links)) == ("10.0.0.2", ("9",), 2)


@pytest.mark.parametrize(
    ("module", "names"), [("module.vm", ["etcd-a", "etcd-b"]), ('module.vm["b"]', ["etcd-b"])]
)
def test_machines_can_be_instances_of_a_module(module: str, names: list[str]) -> None:
    kind, addresses = "proxmox_virtual_environment_vm.this", [["127.0.0.1"], ["10.0.0.2"]]
    machines = (resource(f'module.vm["{k}"].{kind}', id=k, ipv4_addresses=addresses) for k in "ab")
    found = plan_of(f"{module}.{kind}", *machines).machines
    assert {name: m.address for name, m in found.items()} == dict.fromkeys(names, "10.0.0.2")


@pytest.mark.parametrize(
    ("kind", "reused", "attribute"),
    [
        ("google_compute_instance", "zones/a/instances/b", "instance_id"),
        ("proxmox_vm_qemu", "101", "macaddr"),
    ],
)
def test_replacement_with_a_reused_id_is_distinguished(
    kind: str, reused: str, attribute: str
) -> None:
    old, new = (unique_id(resource(f"{kind}.a", id=reused, **{attribute: n})) for n in "12")
    assert old != new
    assert new.isalnum()


def test_instance_refresh_block_is_reported_for_its_own_group() -> None:
    plan = plan_of(
        "aws_instance.etcd",
        resource(
            "aws_autoscaling_group.web", name="web", instance_refresh=[{"strategy": "Rolling"}]
        ),
        resource("aws_autoscaling_group.api", name="api", instance_refresh=[]),
    )
    assert [p.kind for p in instance_refresh_problems(plan, "web")] == ["rollout-on-publish"]
    assert instance_refresh_problems(plan, "api") == []
