"""Generates safe and unsafe plans for tests/fixtures/etcd_on_aws with the real Terraform core.

To regenerate the named cases in tests/cases/terraform, or all cases if none is named, run:

    tools/setup python sh -c "PYTHONPATH=src:tests python -m support.terraform_plans [CASE...]"

Each case modifies the module or its environment, and then requests the replacement of etcd-1 with
etcd 3.5.4. The plans have no `-target`, so that the policy sees every change.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from pawl.core.model.settings.groups import GroupConfig, TerraformGroupConfig
from pawl.infra.terraform.machines import with_machines
from pawl.infra.terraform.plan import TerraformPlan, parse_plan
from pawl.infra.terraform.policy import completion_blockers, replacement_blockers
from support.paths import FIXTURES, TESTS
from support.terraform_module import CORE

MODULE = FIXTURES / "etcd_on_aws"
PLANS = TESTS / "cases" / "terraform"
OLD, NEW = "3.5.0", "3.5.4"
MEMBER = 'aws_instance.member["etcd-1"]'
OTHER = 'aws_instance.member["etcd-2"]'
GROUP = GroupConfig(
    name="etcd",
    role="etcd",
    terraform=TerraformGroupConfig(directory=".", resource="aws_instance.member"),
)
DISKS = ("aws_ebs_volume.data", "aws_ebs_volume.disk")
MOVED = "moved {\n  from = aws_ebs_volume.data\n  to = aws_ebs_volume.disk\n}\n"


@dataclass(frozen=True)
class Case:
    """A Terraform scenario and pawl's expected response to the resulting plan.

    Attributes:
        error: A substring of the expected error, or "" if pawl must accept the plan.
        edits: Text replacements in main.tf after the initial apply.
        first: Text replacements in main.tf before the initial apply.
        before: A Terraform command to run between the initial apply and the plan.
        drift: Attributes that were changed outside of Terraform.
        kill_during_apply: The resource type at which an earlier apply that replaced etcd-1 was
            killed.
        failed: The resource type at which an earlier apply that replaced etcd-1 failed.
    """

    error: str = ""
    edits: tuple[tuple[str, str], ...] = ()
    first: tuple[tuple[str, str], ...] = ()
    before: tuple[str, ...] = ()
    words: tuple[str, ...] = (f"-replace={MEMBER}",)
    drift: dict[str, dict[str, str]] = field(default_factory=dict)
    killed: str = ""
    failed: str = ""


IGNORED = 'ignore_changes = [ami, user_data, tags["etcd"]]'
ATTACHED = """resource "aws_volume_attachment" "data" {
  for_each    = var.members
  device_name = "/dev/sdf"
  volume_id   = aws_ebs_volume.data[each.key].id
  instance_id = aws_instance.member[each.key].id
}
"""
KEPT = "\n  lifecycle { prevent_destroy = true }"
DNS = """resource "aws_route53_record" "member" {
  for_each = var.members
  name     = each.key
  records  = [aws_instance.member[each.key].private_ip]
}
"""
ADDED = 'resource "aws_secretsmanager_secret" "more" { name = "more" }\n'
STOPS = """
    action_trigger {
      events  = [after_create]
      actions = [action.aws_ec2_stop_instance.other]
    }
"""
ACTION = """action "aws_ec2_stop_instance" "other" {
  config { instance_id = aws_instance.member["etcd-2"].id }
}
"""

CASES = {
    # Plans that pawl accepts
    "one member": Case(),
    "a member whose last apply failed": Case(before=("taint", MEMBER)),
    "a missing member": Case(before=("state", "rm", MEMBER)),
    "a missing member and attachment": Case(
        before=("state", "rm", MEMBER, 'aws_volume_attachment.data["etcd-1"]'),
    ),
    "disks renamed with a moved block": Case(edits=(DISKS, ('"data" {\n  for_each          =',
        '"disk" {\n  for_each          ='), ('output "size"', MOVED + 'output "size"'))),
    "a new output": Case(edits=(('output "size"', 'output "new" { value = 1 }\noutput "size"'),)),
    "ignored tag drift": Case(
        first=((IGNORED, "ignore_changes = [ami, user_data, tags]"),),
        drift={"aws_instance": {"ami": "ami-9"}},
    ),
    "a new AMI, ignored by the others": Case(edits=(('"ami-1"', '"ami-2"'),)),
    "an apply that was killed before the disk was attached": Case(
        killed="aws_volume_attachment", words=()
    ),
    "insufficient instance capacity": Case(failed="aws_instance"),
    "a disk that could not be attached": Case(failed="aws_volume_attachment"),
    "an unrelated new resource": Case(edits=(('output "size"', ADDED + 'output "size"'),)),
    # Plans that pawl rejects
    "a killed apply with an unrelated change": Case(
        "aws_secretsmanager_secret.ca would be replaced",
        killed="aws_volume_attachment",
        words=(),
        edits=(('"etcd-ca"', '"etcd-ca2"'),),
    ),
    "two members": Case(
        f"{OTHER} would be replaced",
        words=(f"-replace={MEMBER}", f"-replace={OTHER}"),
    ),
    "only another member": Case(f"{MEMBER} would not be replaced", words=(f"-replace={OTHER}",)),
    "nothing": Case(f"{MEMBER} would not be replaced", words=()),
    "ignore_changes removed": Case(
        f"{OTHER} would be updated in place (tags). Apply that separately",
        edits=((IGNORED, "ignore_changes = [ami, user_data]"),
               ("etcd = var.etcd", '"k8s.io/etcd" = var.etcd')),
    ),
    "user data no longer ignored": Case(
        f"{OTHER} would be replaced because an attribute cannot be updated in place (user_data)",
        edits=((IGNORED, 'ignore_changes = [ami, tags["etcd"]]'),),
    ),
    "disks removed from the configuration": Case(
        "would start without its data disk",
        edits=((ATTACHED, ""),
               ('resource "aws_ebs_volume" "data" {\n  for_each          = var.members\n'
                "  availability_zone = each.value.zone\n  size              = 20" + KEPT + "\n}",
                "")),
    ),
    "disks renamed without a moved block": Case(
        "is no longer in the configuration. If it was renamed, add a `moved` block",
        edits=(DISKS, ('"data" {\n  for_each          =', '"disk" {\n  for_each          =')),
    ),
    "disks no longer attached": Case(
        "the new etcd-1 would start without its data disk", edits=((ATTACHED, ""),)
    ),
    "an inline block device": Case(
        "pawl cannot verify that etcd-1 keeps its data",
        first=((ATTACHED, ""),
               ("  tags = { Name = each.key, ", '  ebs_block_device {\n    device_name = "/dev/sdf"'
                "\n    volume_size = 20\n  }\n  tags = { Name = each.key, ")),
    ),
    "a disk from a snapshot": Case(
        'aws_ebs_volume.data["etcd-1"] would be replaced',
        edits=(("size              = 20", 'size = 20\n  snapshot_id = "snap-1"'), (KEPT, "")),
    ),
    "a disk whose zone comes from the machine": Case(
        "is not a resource that this plan keeps",
        first=((KEPT, ""), ("availability_zone = each.value.zone", 'availability_zone = "z"')),
        edits=(('availability_zone = "z"', "availability_zone = aws_instance.member[each.key]."
                "availability_zone"),),
    ),
    "disks in another zone": Case(
        "(availability_zone)", edits=(('zone = "eu-central-1a"', 'zone = "x"'), (KEPT, ""))
    ),
    "an address in another subnet": Case(
        'aws_network_interface.address["etcd-1"] would be replaced',
        edits=(('subnet = "subnet-a"', 'subnet = "subnet-x"'), (KEPT, "")),
    ),
    "a machine in another zone than its disk": Case(
        f"{MEMBER} would change its availability_zone from eu-central-1a to eu-central-1b",
        first=(('ami           = "ami-1"', 'ami = "ami-1"\n  availability_zone = "eu-central-1a"'),
               ("[ami, user_data,", "[ami, availability_zone, user_data,")),
        edits=(('availability_zone = "eu-central-1a"', 'availability_zone = "eu-central-1b"'),),
    ),
    "an address unknown until apply": Case(
        "the new etcd-1 would start without its address",
        first=(("primary_network_interface {\n    network_interface_id = "
                "aws_network_interface.address[each.key].id\n  }", ""),),
    ),
    "another address": Case(
        "would be replaced",
        edits=(('address = "10.0.1.10"', 'address = "10.0.1.11"'), (KEPT, "")),
    ),
    "another device name": Case(
        "would be replaced with an unknown instance_id, a changed device_name",
        edits=(("/dev/sdf", "/dev/sdg"),),
    ),
    "a member dropped": Case(
        'aws_instance.member["etcd-3"] would be destroyed because its key is no longer in',
        edits=(("etcd-3 = {", "etcd-4 = {"), (KEPT, "")),
    ),
    "another member tainted": Case(
        f"{OTHER} would be replaced because it is tainted",
        before=("taint", OTHER),
    ),
    "another member lost its attachment": Case(
        'aws_volume_attachment.data["etcd-2"] would be created',
        before=("state", "rm", 'aws_volume_attachment.data["etcd-2"]'),
    ),
    "instance type drift": Case(
        f"{OTHER} would be updated in place (instance_type)",
        drift={"aws_instance": {"instance_type": "t3.small"}},
    ),
    "a size that was changed in git": Case(
        f"{OTHER} would be updated in place (instance_type)",
        edits=(("m6i.large", "m7i.large"),),
    ),
    "create_before_destroy enabled": Case(
        "remove `create_before_destroy`",
        edits=((IGNORED, f"{IGNORED}\n    create_before_destroy = true"),
               ("lifecycle { ignore", "lifecycle {\n    ignore"), ('"]]\n    create_before_destroy'
                " = true }", '"]]\n    create_before_destroy = true\n  }')),
    ),
    "a balancer renamed": Case(
        "aws_lb_target_group.etcd would be replaced",
        edits=(('name = "etcd"\n', 'name = "etcd2"\n'),),
    ),
    "a balancer without the new member": Case(
        'aws_lb_target_group_attachment.etcd["etcd-1"] would be destroyed because its key',
        edits=(('"aws_lb_target_group_attachment" "etcd" {\n  for_each         = var.members',
                '"aws_lb_target_group_attachment" "etcd" {\n  for_each = { for name, m in '
                'var.members : name => m if name != "etcd-1" }'),),
    ),
    "a secret renamed": Case(
        "aws_secretsmanager_secret.ca would be replaced",
        edits=(('"etcd-ca"', '"etcd-ca2"'),),
    ),
    "a secret destroyed": Case(
        "aws_secretsmanager_secret.ca would be destroyed",
        edits=(('resource "aws_secretsmanager_secret" "ca" {\n  name = "etcd-ca"\n}', ""),),
    ),
    "a secret removed from the state": Case(
        "aws_secretsmanager_secret.ca would be removed from the state",
        edits=(('resource "aws_secretsmanager_secret" "ca" {\n  name = "etcd-ca"\n}',
                "removed {\n  from = aws_secretsmanager_secret.ca\n"
                "  lifecycle { destroy = false }\n}"),),
    ),
    "a DNS record that depends on the machine": Case(
        'aws_route53_record.member["etcd-1"] would be updated in place (records)',
        first=(('output "size"', DNS + 'output "size"'),),
    ),
    "a plan limited by -target": Case(
        "pawl cannot verify that etcd-1 keeps its data",
        words=(f"-replace={MEMBER}", f"-target={MEMBER}"),
    ),
    "a configuration that cannot be planned": Case(
        "Terraform could not finish the plan",
        edits=((IGNORED, IGNORED.replace("ignore", "precondition {\n      condition = "
                'var.etcd == "0"\n'
                '      error_message = "no"\n    }\n    ignore')),
               ("lifecycle { precondition", "lifecycle {\n    precondition"),
               ('tags["etcd"]] }', 'tags["etcd"]]\n  }')),
    ),
    "an action on another machine": Case(
        "action.aws_ec2_stop_instance.other would be invoked on another machine",
        edits=((f"{{ {IGNORED} }}", f"{{\n    {IGNORED}{STOPS}  }}"),
               ('output "size"', ACTION + 'output "size"')),
    ),
}  # fmt: skip


def with_members(text: str) -> TerraformPlan:
    """Parse a plan of the module, and find its etcd members."""
    return with_machines(parse_plan(text), [GROUP])


def rejection_reasons(case: Case, plan: TerraformPlan) -> tuple[str, ...]:
    """Return pawl's reasons for rejecting the plan, or an empty tuple if pawl accepts it."""
    check = completion_blockers if case.killed else replacement_blockers
    return check(with_machines(plan, [GROUP]), "etcd-1")


def edited(text: str, edits: tuple[tuple[str, str], ...]) -> str:
    for old, new in edits:
        assert old in text, f"main.tf does not contain {old!r}"
        text = text.replace(old, new)
    return text


class TerraformCore:
    """Runs the real Terraform core on a copy of the module, with the fake AWS provider."""

    def __init__(self, directory: Path, reattach: str, command: tuple[str, ...] = CORE) -> None:
        self.directory, self.command = directory, command
        self.drift = directory / "drift.json"
        self.env = {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "TF_REATTACH_PROVIDERS": reattach,
            "CHECKPOINT_DISABLE": "1",
        }

    def run(self, *words: str, may_fail: bool = False) -> str:
        result = subprocess.run(
            [*self.command, f"-chdir={self.directory}", *words],
            env=self.env,
            capture_output=True,
            text=True,
            check=False,
        )
        assert may_fail or result.returncode == 0, f"{words}: {result.stdout}{result.stderr}"
        return result.stdout + (result.stderr if may_fail else "")

    def apply_initial(self, case: Case) -> None:
        main = self.directory / "main.tf"
        main.write_text(edited(main.read_text(), case.first))
        self.run("init", "-input=false")
        self.run("apply", "-auto-approve", "-input=false", f"-var=etcd={OLD}")

    def kill_during_apply(self, at: str) -> None:
        """Start replacing etcd-1, and kill Terraform while it creates a resource of type `at`."""
        os.environ |= {"HANGS": at, "HUNG": ""}
        apply = subprocess.Popen(
            [*self.command, f"-chdir={self.directory}", "apply", "-auto-approve", "-input=false",
             f"-var=etcd={OLD}", f"-replace={MEMBER}"],
            env=self.env, stdout=subprocess.DEVNULL,
        )  # fmt: skip
        while not os.environ["HUNG"]:
            time.sleep(0.05)
        time.sleep(1)  # wait for Terraform to write the state
        apply.kill()
        apply.wait()
        del os.environ["HANGS"]

    def failed(self, at: str) -> None:
        """Start replacing etcd-1, and make the creation of a resource of type `at` fail."""
        os.environ["FAILS"] = at
        words = ("-auto-approve", "-input=false", f"-var=etcd={OLD}", f"-replace={MEMBER}")
        assert "InsufficientInstanceCapacity" in self.run("apply", *words, may_fail=True)
        del os.environ["FAILS"]

    def planned(self, case: Case) -> dict[str, object]:
        if case.killed:
            self.kill_during_apply(case.killed)
        if case.failed:
            self.failed(case.failed)
        main = self.directory / "main.tf"
        main.write_text(edited(main.read_text(), case.edits))
        if case.before:
            self.run(*case.before)
        self.run("plan", "-input=false", "-out=p", f"-var=etcd={NEW}", *case.words, may_fail=True)
        plan: dict[str, object] = json.loads(self.run("show", "-json", "p"))
        return plan


def generate_plans(
    names: tuple[str, ...] = tuple(CASES), command: tuple[str, ...] = CORE
) -> Iterator[tuple[str, dict[str, object]]]:
    """Yield the name of each case with a plan newly generated by the Terraform core."""
    from support import fake_aws_provider

    with tempfile.TemporaryDirectory() as temp_dir:
        drift = Path(temp_dir, "drift.json")
        os.environ["DRIFT"] = str(drift)
        server, reattach = fake_aws_provider.serve()
        applied: dict[tuple[tuple[str, str], ...], Path] = {}
        for number, name in enumerate(names):
            case = CASES[name]
            if case.first not in applied:
                first = applied[case.first] = Path(temp_dir, f"first{number}")
                shutil.copytree(MODULE, first)
                TerraformCore(first, reattach, command).apply_initial(case)
            case_dir = Path(temp_dir, f"case{number}")
            shutil.copytree(applied[case.first], case_dir)
            if case.drift:
                drift.write_text(json.dumps(case.drift))
            yield name, TerraformCore(case_dir, reattach, command).planned(case)
            drift.unlink(missing_ok=True)
        server.stop(None)


def mismatched_cases(
    names: tuple[str, ...], command: tuple[str, ...] = CORE
) -> dict[str, tuple[str, ...]]:
    """Return pawl's rejection reasons for each case in which they differ from the expected
    result."""
    found = {}
    for name, plan in generate_plans(names, command):
        reasons, expected = (
            rejection_reasons(CASES[name], parse_plan(json.dumps(plan))),
            CASES[name].error,
        )
        if not any(expected in s for s in reasons) if expected else reasons:
            found[name] = reasons
    return found


READ = ("format_version", "terraform_version", "variables", "resource_changes", "output_changes",
        "action_invocations", "configuration",
        "applyable", "complete", "errored")  # fmt: skip


def plan_file(name: str) -> Path:
    return PLANS / f"{name.replace(' ', '-').replace(',', '').replace(chr(39), '')}.json"


def write(names: tuple[str, ...]) -> None:
    PLANS.mkdir(parents=True, exist_ok=True)
    for name, plan in generate_plans(names or tuple(CASES)):
        kept = {key: plan[key] for key in READ if key in plan}
        plan_file(name).write_text(json.dumps(kept, separators=(",", ":")) + "\n")


if __name__ == "__main__":
    write(tuple(sys.argv[1:]))
