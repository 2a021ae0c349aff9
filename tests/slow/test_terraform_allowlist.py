"""The Terraform policy against plans that the real Terraform core makes for edited modules."""

import json
import re
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
import pytest

from pawl.infra.terraform.policy import apply_blockers, replacement_blockers
from support import fake_aws_provider
from support.terraform_plans import (
    ATTACHED,
    IGNORED,
    KEPT,
    MEMBER,
    MODULE,
    NEW,
    OTHER,
    Case,
    TerraformCore,
    edited,
    with_members,
)

Edits = tuple[tuple[str, str], ...]
Verdict = Callable[..., tuple[str, ...]]


def add(*blocks: str) -> Edits:
    return (('output "size" ', "\n".join([*blocks, 'output "size" '])),)


def block(header: str, *lines: str) -> str:
    return "\n".join([f"{header} {{", *lines, "}\n"])


def resource(address: str, *lines: str) -> str:
    return block('resource "{}" "{}"'.format(*address.split(".")), *lines)


def defer(expression: str) -> str:
    """Return an expression with the same value that is unknown until the apply."""
    return f'(timestamp() == "" ? null : {expression})'


def tag(pair: str) -> Edits:
    return (("tags = { Name = each.key, ", f"tags = {{ {pair}, Name = each.key, "),)


def attach_to(expression: str) -> Edits:
    return ((ATTACHED, ATTACHED.replace("aws_instance.member[each.key].id", expression)),)


def stop(target: str) -> Edits:
    return add(block('action "aws_ec2_stop_instance" "it"', f"config {{ instance_id = {target} }}"))


def acknowledge(refusals: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(map(json.loads, re.findall(r'add (".*") to `terraform', "\n".join(refusals))))


ETCD_2 = f"{OTHER}.id"
EACH = "for_each = var.members"
IGNORE_ALL = ((IGNORED, "ignore_changes = all"),)
INTERFACE = "aws_network_interface.address[each.key].id"
PRIMARY = f"primary_network_interface {{\n    network_interface_id = {INTERFACE}\n  }}"
SIZE, CAPACITY = "size              = 20", "desired_capacity = 3"
TRIGGER = block(
    "action_trigger", "events = [after_create]", "actions = [action.aws_ec2_stop_instance.it]"
)
TRIGGERED = ((f"{{ {IGNORED} }}", f"{{\n{IGNORED}\n{TRIGGER}}}"),)
PROVISIONER = block('provisioner "local-exec"', 'command = "true"')
RULE = resource(
    "aws_vpc_security_group_ingress_rule.peers",
    "security_group_id = aws_security_group.etcd.id",
    "from_port = 2380",
)
KEY = resource("aws_kms_key.disks", "is_enabled = true")
BUCKET = resource("aws_s3_bucket.new", 'bucket = "new"')
MACHINE = ('ami = "ami-1"', 'instance_type = "t3.small"')
CHILD = 'variable "volume" {}\nvariable "instance" {}\n' + resource(
    "aws_volume_attachment.this",
    'device_name = "/dev/sdf"',
    "volume_id = var.volume",
    "instance_id = var.instance",
)
BASE = (
    *add(
        RULE,
        KEY,
        resource("aws_security_group.etcd", 'name = "etcd"'),
        resource("aws_security_group.empty", 'name = "empty"'),
        resource("aws_lb.api", 'name = "api"'),
        resource("aws_eip.member", EACH),
        resource("aws_eip_association.member", EACH, "allocation_id = aws_eip.member[each.key].id",
                 "instance_id = aws_instance.member[each.key].id"),
        resource("aws_network_interface.spare", 'subnet_id = "a"', 'private_ip = "10.0.1.99"'),
        resource("aws_autoscaling_group.api", 'name = "api"', CAPACITY, "max_size = 4",
                 'vpc_zone_identifier = ["a", "b", "c"]'),
        resource("aws_ssm_association.patch", 'name = "reboot"', 'targets = ["tag:patch"]'),
    ),
    ("private_ip = each.value.address",
     "private_ip = each.value.address\nsecurity_groups = [aws_security_group.etcd.id]"),
)  # fmt: skip
"""The fixture with more resources."""

HARMFUL: dict[str, tuple[str, Edits]] = {
    "members stopped": ("aws_ec2_instance_state.s", add(resource(
        "aws_ec2_instance_state.s", EACH, "instance_id = aws_instance.member[each.key].id",
        'state = "stopped"'))),
    "empty security group": ("(security_groups)", (("[aws_security_group.etcd.id]",
                                                    "[aws_security_group.empty.id]"),)),
    "peer rule destroyed": ("peers would be destroyed", ((RULE, ""),)),
    "port opened to the internet": ("public would be created", add(
        RULE.replace("peers", "public").replace("2380", '2379\ncidr_ipv4 = "0.0.0.0/0"'))),
    "port opened to half of the internet": ("public would be created", add(
        RULE.replace("peers", "public").replace("2380", '2379\ncidr_ipv4 = "0.0.0.0/1"'))),
    "denying ACL": ("aws_network_acl_rule.deny", add(resource(
        "aws_network_acl_rule.deny", 'network_acl_id = "acl-1"', 'rule_action = "deny"'))),
    "key destroyed": ("disks would be destroyed", ((KEY, ""),)),
    "key disabled": ("(is_enabled)", (("is_enabled = true", "is_enabled = false"),)),
    "key forgotten": ("removed from the state", ((KEY, block(
        "removed", "from = aws_kms_key.disks", "lifecycle { destroy = false }")),)),
    "load balancer replaced": ("aws_lb.api would be replaced",
                               (('lb" "api" {\nname = "api"', 'lb" "api" {\nname = "x"'),)),
    "interfaces replaced": ("aws_network_interface.address", (
        *IGNORE_ALL, (KEPT, ""), ("= each.value.address", '= "${each.value.address}0"'))),
    "command on all members": ("aws_ssm_association.run", add(resource(
        "aws_ssm_association.run", 'name = "x"', "targets = values(aws_instance.member)[*].id"))),
    "scheduled scale-in": ("aws_autoscaling_schedule.zero", add(resource(
        "aws_autoscaling_schedule.zero", 'autoscaling_group_name = "api"'))),
    "instance lifetime": ("(max_instance_lifetime)",
                          ((CAPACITY, f"{CAPACITY}\nmax_instance_lifetime = 86400"),)),
    "group loses subnets": ("(vpc_zone_identifier)", (('["a", "b", "c"]', '["a"]'),)),
    "group shrinks": ("(desired_capacity)", ((CAPACITY, "desired_capacity = 1"),)),
    "unknown capacity": ("(desired_capacity)", ((CAPACITY, f"desired_capacity = {defer('4')}"),)),
    "disks shrink": ("(size)", ((SIZE, "size = 10"),)),
    "unknown tags": ("(tags)", ((SIZE, f"{SIZE}\ntags = {defer('{ a = 1 }')}"),)),
    "cloud controller tag": ("(tags)", tag('"kubernetes.io/cluster/shop" = "owned"')),
    "tag that selects a command": ("(tags)", tag('patch = "now"')),
    "tag with another instance type": ("instance_type", (*tag("cost = 1"), ("m6i.", "m7i."))),
    "public address moved": ("aws_eip_association.x", add(resource(
        "aws_eip_association.x", 'allocation_id = aws_eip.member["etcd-2"].id',
        f"instance_id = {MEMBER}.id"))),
    "new public address for a member": ("aws_eip.x", add(resource(
        "aws_eip.x", f"instance = {defer(ETCD_2)}"))),
    "disk of another member attached": ("aws_volume_attachment.x", add(resource(
        "aws_volume_attachment.x", 'device_name = "/dev/sdg"',
        'volume_id = aws_ebs_volume.data["etcd-2"].id', f"instance_id = {MEMBER}.id"))),
    "foreign disk attached": ("aws_volume_attachment.x", add(resource(
        "aws_volume_attachment.x", 'device_name = "/dev/sdg"', 'volume_id = "vol-foreign"',
        f"instance_id = {MEMBER}.id"))),
    "DNS record overwritten": ("aws_route53_record.api", add(resource(
        "aws_route53_record.api", 'name = "api"', 'records = ["x"]', "allow_overwrite = true"))),
    "new machine takes an interface": ("aws_instance.x", add(resource(
        "aws_instance.x", *MACHINE, PRIMARY.replace(
            INTERFACE, defer('aws_network_interface.address["etcd-2"].id'))))),
    "new machine takes an interface through a local value": ("aws_instance.x", add(
        block("locals", "taken = " + defer('aws_network_interface.address["etcd-2"].id')),
        resource("aws_instance.x", *MACHINE, PRIMARY.replace(INTERFACE, "local.taken")))),
    "new interface takes an address": ("aws_network_interface.x", add(resource(
        "aws_network_interface.x", 'subnet_id = "a"', 'private_ip = "10.0.1.10"'))),
    "provisioner": ("terraform_data.x would run provisioners",
                    add(resource("terraform_data.x", PROVISIONER))),
    "provisioner with a combining mark in its name": ("would run provisioners",
                    add(resource("terraform_data.e\u0301x", PROVISIONER))),
    "provisioner in a module": ("module.run.terraform_data.x would run provisioners", add(
        block('module "run"', 'for_each = toset(["a.b"])', 'source = "./run"'))),
    "data source with side effects": ("data.aws_lambda_invocation.x", add(block(
        'data "aws_lambda_invocation" "x"', f"input = {defer(ETCD_2)}"))),
    "action with an unknown target": ("would be invoked", (*stop(defer(ETCD_2)), *add(resource(
        "aws_s3_bucket.new", 'bucket = "new"', block("lifecycle", TRIGGER))))),
    "import with an update": ("aws_s3_bucket.new would be replaced", add(
        BUCKET, block("import", "to = aws_s3_bucket.new", 'id = "old"'))),
}  # fmt: skip

HARMLESS: dict[str, Edits] = {
    "no change": (),
    "new bucket": add(BUCKET),
    "new rule": add(RULE.replace("peers", "metrics").replace("2380", "2381")),
    "new DNS record": add(resource("aws_route53_record.x", 'name = "x"', 'records = ["x"]')),
    "new unattached address": add(resource("aws_eip.x")),
    "new unrelated machine": add(resource("aws_instance.bastion", *MACHINE)),
    "group grows": ((CAPACITY, "desired_capacity = 4"),),
    "disks grow": ((SIZE, "size = 40"),),
    "tag on disks": ((SIZE, f"{SIZE}\ntags = {{ cost = 42 }}"),),
    "tag on machines": tag("cost = 42"),
    "tag with an unknown value": tag("applied = timestamp()"),
    "description": (("is_enabled = true", 'is_enabled = true\ndescription = "disks"'),),
    "moved": (
        ('"aws_lb" "api"', '"aws_lb" "front"'),
        *add(block("moved", "from = aws_lb.api", "to = aws_lb.front")),
    ),
    "import": add(BUCKET, block("import", "to = aws_s3_bucket.new", 'id = "new"')),
    "deferred data source": add(
        block('data "aws_iam_policy_document" "x"', f"policy_id = {defer(ETCD_2)}")
    ),
}

HARMFUL_REPLACEMENTS: dict[str, tuple[str, Edits]] = {
    "another interface": ("without its address",
                          (*IGNORE_ALL, (INTERFACE, "aws_network_interface.spare.id"))),
    "no interface": ("without its address", (*IGNORE_ALL, (PRIMARY, ""))),
    "unknown interface": ("without its address", (*IGNORE_ALL, (INTERFACE, defer(INTERFACE)))),
    "interface of another member": ("which belongs to etcd-2", (
        *IGNORE_ALL, (INTERFACE, 'aws_network_interface.address["etcd-2"].id'))),
    "unknown subnet": ("an unknown subnet_id, but its disk",
                       (*IGNORE_ALL, (PRIMARY, f"{PRIMARY}\nsubnet_id = timestamp()"))),
    "action with an unknown target": ("would be invoked", (*TRIGGERED, *stop(defer(ETCD_2)))),
    "action with a sensitive target": ("would be invoked",
                                       (*TRIGGERED, *stop(f"sensitive({ETCD_2})"))),
    "provisioner": ("would run provisioners", ((PRIMARY, f"{PRIMARY}\n{PROVISIONER}"),)),
    "disk goes to another member": ("unknown instance_id", attach_to(
        f'each.key == "etcd-1" ? {defer(ETCD_2)} : aws_instance.member[each.key].id')),
    "disk goes to an unknown key": ("unknown instance_id", attach_to(
        'aws_instance.member[each.key == "etcd-1" ? timestamp() : each.key].id')),
    "second attachment with an unknown key": ("aws_volume_attachment.x", add(resource(
        "aws_volume_attachment.x", 'device_name = "/dev/sdg"',
        'volume_id = aws_ebs_volume.data["etcd-1"].id',
        "instance_id = aws_instance.member[timestamp()].id"))),
    "disk swapped": ("without its data disk", (("aws_ebs_volume.data[each.key]",
        'aws_ebs_volume.data[each.key == "etcd-1" ? "etcd-2" : each.key]'),)),
    "unknown disk": ("without its data disk", (("aws_ebs_volume.data[each.key].id",
        'each.key == "etcd-1" ? timestamp() : aws_ebs_volume.data[each.key].id'),)),
    "unknown device": ("a changed device_name",
                       (('"/dev/sdf"', 'each.key == "etcd-1" ? timestamp() : "/dev/sdf"'),)),
    "unknown public address": ("a changed allocation_id", (("aws_eip.member[each.key].id",
        'each.key == "etcd-1" ? timestamp() : aws_eip.member[each.key].id'),)),
}  # fmt: skip

HARMLESS_REPLACEMENTS: dict[str, Edits] = {
    "all attributes ignored": IGNORE_ALL,
    "null variable": (
        (PRIMARY, f"{PRIMARY}\nsubnet_id = var.subnet"),
        *add(block('variable "subnet"', "default = null")),
    ),
    "for_each over the machines": (
        *attach_to("each.value.id"),
        ("for_each    = var.members", "for_each = aws_instance.member"),
    ),
    "attachment in a module": (
        (ATTACHED, block('module "disk"', EACH, 'source = "./disk"',
                         "volume = aws_ebs_volume.data[each.key].id",
                         "instance = aws_instance.member[each.key].id")),
        *add(*(block("moved", f'from = aws_volume_attachment.data["etcd-{n}"]',
                     f'to = module.disk["etcd-{n}"].aws_volume_attachment.this') for n in "123")),
    ),
}  # fmt: skip


@pytest.fixture(scope="module")
def verdict(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Verdict]:
    """Yield a function that edits the applied module, plans it and returns the refusals."""
    server, reattach = fake_aws_provider.serve()
    base = Path(shutil.copytree(MODULE, tmp_path_factory.mktemp("base"), dirs_exist_ok=True))
    for name, text in (("disk", CHILD), ("run", resource("terraform_data.x", PROVISIONER))):
        (base / name).mkdir()
        (base / name / "main.tf").write_text(text)
    TerraformCore(base, reattach).apply_initial(Case(first=BASE))

    def check(
        edits: Edits, *options: str, replace: bool = False, entries: tuple[str, ...] = ()
    ) -> tuple[str, ...]:
        place = Path(shutil.copytree(base, tmp_path_factory.mktemp("case"), dirs_exist_ok=True))
        core, text = TerraformCore(place, reattach), edited((base / "main.tf").read_text(), edits)
        (place / "main.tf").write_text(text)
        if 'module "' in text:
            core.run("init")
        if replace:
            options += (f"-replace={MEMBER}",)
        core.run("plan", "-input=false", "-no-color", "-out=p", f"-var=etcd={NEW}", *options)
        plan = with_members(core.run("show", "-json", "p"))
        plan = msgspec.structs.replace(plan, acknowledged=entries)
        return replacement_blockers(plan, "etcd-1") if replace else apply_blockers(plan)

    yield check
    server.stop(None)


@pytest.mark.parametrize("replace", [False, True], ids=["merge", "replacement"])
@pytest.mark.parametrize("name", HARMFUL)
def test_harmful_change_is_refused(verdict: Verdict, name: str, replace: bool) -> None:
    message, edits = HARMFUL[name]
    assert message in "\n".join(verdict(edits, replace=replace))


@pytest.mark.parametrize("replace", [False, True], ids=["merge", "replacement"])
@pytest.mark.parametrize("name", HARMLESS)
def test_harmless_change_is_allowed(verdict: Verdict, name: str, replace: bool) -> None:
    assert verdict(HARMLESS[name], replace=replace) == ()


@pytest.mark.parametrize("name", HARMFUL_REPLACEMENTS)
def test_harmful_replacement_is_refused(verdict: Verdict, name: str) -> None:
    message, edits = HARMFUL_REPLACEMENTS[name]
    assert message in "\n".join(verdict(edits, replace=True))


@pytest.mark.parametrize("name", HARMLESS_REPLACEMENTS)
def test_harmless_replacement_is_allowed(verdict: Verdict, name: str) -> None:
    assert verdict(HARMLESS_REPLACEMENTS[name], replace=True) == ()


def test_acknowledgment_allows_only_the_reviewed_change(verdict: Verdict) -> None:
    two, one = (((CAPACITY, f"desired_capacity = {size}"),) for size in (2, 1))
    entry = acknowledge(verdict(two))
    assert verdict(two, entries=entry) == ()
    assert verdict(one, entries=entry)


def test_acknowledgment_does_not_apply_to_another_member_during_a_replacement(
    verdict: Verdict,
) -> None:
    resized = (("m6i.large", "m7i.large"),)
    entries = acknowledge(verdict(resized))
    assert verdict(resized, entries=entries) == ()
    assert "no other machine may change" in verdict(resized, replace=True, entries=entries)[0]


def test_acknowledgment_cannot_replace_etcd_members_after_a_merge(verdict: Verdict) -> None:
    options = [f'-replace=aws_instance.member["etcd-{n}"]' for n in "123"]
    refusals = verdict((), *options, entries=acknowledge(verdict((), *options)))
    assert ["cannot allow that for an etcd member" in r for r in refusals] == [True] * 3
