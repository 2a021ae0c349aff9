"""Modules in which `-target` omits a boot file or includes another machine's template."""

import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from anyio.lowlevel import checkpoint
from msgspec.structs import replace

from pawl.core.model.actions import PublishTemplate
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.cluster import ClusterState
from pawl.infra.terraform_cli.publish import publish_asg
from support.terraform_module import NEW, OLD, ROLES, Module, applied_module

pytestmark = pytest.mark.anyio
NODES = """
variable "release" { default = "v1.30.3" }
locals { release = var.release }
""" + "".join(
    """
resource "aws_s3_object" "NAME" {
  bucket  = "boot"
  key     = "NAME.json"
  content = "NAME ${local.release}"
}
resource "aws_launch_template" "NAME" {
  user_data = base64gzip("s3://boot/NAME.json ${sha1(local.release)}")
}
resource "aws_autoscaling_group" "NAME" {
  name            = "NAME"
  max_size        = 3
  launch_template = { id = aws_launch_template.NAME.id, version = "$Latest" }
}
""".replace("NAME", name)
    for name in ("api", "web")
)
CHECKSUM = " ${sha1(local.release)}"
HASHED_NAMES = """
variable "etcd_version" {}
locals { names = [for n in range(3) : "etcd-${n}-${sha1(var.etcd_version)}"] }
resource "aws_s3_object" "etcd" {
  count   = 3
  bucket  = "boot"
  key     = local.names[count.index]
  content = "etcd ${var.etcd_version}"
}
resource "aws_launch_template" "etcd" {
  count     = 3
  name      = local.names[count.index]
  user_data = base64encode("s3://boot/${local.names[count.index]}")
}
resource "aws_instance" "etcd" {
  count           = 3
  ami             = "ami-1"
  instance_type   = "t3"
  private_ip      = "10.0.0.1${count.index}"
  launch_template = { id = aws_launch_template.etcd[count.index].id }
  lifecycle { ignore_changes = [ami, launch_template] }
}
resource "aws_ebs_volume" "etcd" {
  count             = 3
  availability_zone = "a"
}
resource "aws_volume_attachment" "etcd" {
  count       = 3
  device_name = "/dev/sdf"
  volume_id   = aws_ebs_volume.etcd[count.index].id
  instance_id = aws_instance.etcd[count.index].id
}
"""
CONSTANT_NAMES = (
    HASHED_NAMES.replace("-${sha1(var.etcd_version)}", "")
    .replace('index]}")', 'index]} ${sha1(var.etcd_version)}")')
    .replace(".id }", ".id, version = aws_launch_template.etcd[count.index].latest_version }")
)


@pytest.fixture
def create(tmp_path: Path) -> Iterator[Any]:
    """Yield a function that applies a root module with the given code."""

    def apply(nodes: str = NODES, etcd: str = CONSTANT_NAMES) -> Module:
        (tmp_path / "root/etcd").mkdir(parents=True)
        (tmp_path / "root/etcd/main.tf").write_text(etcd)
        (tmp_path / "root/nodes.tf").write_text(nodes)
        return stack.enter_context(applied_module(tmp_path / "root"))

    with ExitStack() as stack:
        yield apply


def files(module: Module) -> set[str]:
    return set(module.ids("aws_s3_object", "content"))


async def replace_members(module: Module, version: str) -> None:
    driver, ids = module.connect(*module.groups())[0], module.ids()
    await driver.publish(version, checkpoint)
    assert {f for f in files(module) if "etcd" in f} == {f"etcd {version}"}
    assert module.ids() == ids
    for machine in (await driver.describe(fresh=True)).machines:
        assert machine.outdated
        await driver.retire(machine.id, machine.name, checkpoint, shrink=False)


async def test_each_group_publishes_only_its_own_files(create: Any) -> None:
    module = create()
    assert await module.problems(*ROLES) == ""
    await replace_members(module, NEW)
    await module.publish("api", "1.31.4")
    assert files(module) == {f"etcd {NEW}", "api v1.31.4", "web v1.30.3"}
    await module.publish("web", "1.31.4")
    module.run("plan", "-detailed-exitcode")


async def test_hashed_names_are_refused_until_the_advice_is_followed(create: Any) -> None:
    module = create(etcd=HASHED_NAMES)
    templates, found = module.ids("aws_launch_template"), await module.problems("etcd")
    assert len(found.splitlines()) == 3
    assert "acknowledged" not in found
    with pytest.raises(StepFailed, match="would be deleted while machines of the group etcd"):
        await module.driver().publish(NEW, checkpoint)
    module.set_version(NEW)
    with pytest.raises(StepFailed, match="would be deleted while machines of the group etcd"):
        await module.driver().retire(module.ids()[0], "etcd-0", checkpoint, shrink=False)
    module.set_version(OLD)

    for name in ("key", "name"):
        advice = f"lifecycle {{ ignore_changes = [{name}] }}"
        assert advice in found
        module.edit(f"\n  {name} ", f"\n{advice}\n{name} ")
    found = await module.problems("etcd")
    assert "no longer names its boot file" in found
    assert "the template's `latest_version`" in found
    url = "boot/${aws_s3_object.etcd[count.index].key} ${sha1(var.etcd_version)}"
    module.edit("boot/${local.names[count.index]}", url)
    module.edit(".id }", ".id, version = aws_launch_template.etcd[count.index].latest_version }")
    assert await module.problems("etcd") == ""
    await replace_members(module, NEW)
    assert module.ids("aws_launch_template") == templates
    module.run("plan", "-detailed-exitcode")


async def test_instance_that_nothing_configures_is_refused_until_it_has_user_data(
    create: Any,
) -> None:
    instances = CONSTANT_NAMES[CONSTANT_NAMES.index('resource "aws_instance"') :]
    blank = re.sub(r"  launch_template = .*\n", "", instances).replace(
        '"ami-1"', "var.etcd_version"
    )
    module = create(etcd=f'variable "etcd_version" {{}}\n{blank}')
    assert "may never join the cluster" in await module.problems("etcd")
    module.edit("  instance_type ", "  user_data = var.etcd_version\n  instance_type ")
    module.edit("[ami, ", "[ami, user_data, ")
    assert await module.problems("etcd") == ""


@pytest.mark.parametrize("ignored", ["ami", "ami, user_data"])
async def test_user_data_from_a_deferred_data_source_makes_the_members_outdated(
    create: Any, ignored: str
) -> None:
    """Ignition's data sources name the changed boot file, so they are read only after its apply."""
    file, _, rest = CONSTANT_NAMES.partition('resource "aws_launch_template"')
    instances = rest[rest.index('resource "aws_instance"') :]
    source = """
data "aws_iam_policy_document" "boot" {
  count     = 3
  policy_id = "s3://boot/${aws_s3_object.etcd[count.index].key} ${sha1(var.etcd_version)}"
}
"""
    user_data = "  user_data = data.aws_iam_policy_document.boot[count.index].json\n"
    instances = re.sub(r"  launch_template = .*\n", user_data, instances)
    module = create(etcd=file + source + instances.replace("ami, launch_template", ignored))
    assert not any(machine.outdated for machine in (await module.driver().describe()).machines)
    if "user_data" not in ignored:
        assert "ignore_changes = [user_data]" in await module.problems("etcd")
        return
    assert await module.problems("etcd") == ""
    await replace_members(module, NEW)
    assert not any(machine.outdated for machine in (await module.driver().describe()).machines)
    module.run("plan", "-detailed-exitcode")


async def test_file_without_a_checksum_in_the_user_data_is_refused(create: Any) -> None:
    module = create(NODES.replace(CHECKSUM, ""))
    assert "Add a checksum" in await module.problems("api")
    (module.directory / "nodes.tf").write_text(NODES)
    assert await module.problems("api") == ""


async def test_unnamed_file_must_be_assigned_if_the_version_is_in_the_code(create: Any) -> None:
    code = NODES.replace("s3://boot/api.json", "s3://boot/")
    module = create(code)
    (module.directory / "nodes.tf").write_text(code.replace("= var.release", '= "v1.31.4"'))
    found = await module.problems("api", "web", variable="")
    assert found.startswith("api unassigned-file: Terraform would change aws_s3_object.api, and")
    with pytest.raises(StepFailed, match=r"terraform\.boot_files"):
        await module.publish("api", "1.31.4", variable="")
    settings = {"variable": "", "boot_files": ("aws_s3_object.api",)}
    assert await module.problems("api", "web", **settings) == ""
    await module.publish("api", "1.31.4", **settings)
    assert files(module) == {f"etcd {OLD}", "api v1.31.4", "web v1.30.3"}


async def test_file_of_two_roles_is_refused(create: Any) -> None:
    module = create(NODES.replace('"web ${', '"s3://boot/api.json ${'))
    assert "the group web boots from it too" in await module.problems("api", "web")
    with pytest.raises(StepFailed, match="the group web boots from it too"):
        await module.publish("api", "1.31.4")


async def test_groups_that_share_a_file_are_published_together(create: Any) -> None:
    module = create(NODES.replace("s3://boot/web.json", "s3://boot/api.json s3://boot/web.json"))
    groups = [replace(g, role="worker") for g in module.groups()[1:]]
    _, templates, root = module.connect(*groups)
    action = PublishTemplate(group="api", role="worker", source="1.30.3", target="1.31.4")
    (problem,) = (await templates.preview([action], ClusterState(cluster="t", taken_at=0)))["api"]
    assert "with the group web, so pawl publishes both" in problem.message
    for group, version in zip(groups, ("1.31.4", "1.30.3"), strict=True):
        await publish_asg(root, group, module.directory / "pawl", version, checkpoint)
        assert files(module) == {f"etcd {OLD}", f"api v{version}", f"web v{version}"}
        module.run("plan", "-detailed-exitcode")


async def test_machine_is_not_stopped_without_its_successors_file(create: Any) -> None:
    module = create()
    driver, ids = module.driver(stop=("false",)), module.ids()
    await driver.publish(NEW, checkpoint)
    module.run("destroy", "-auto-approve", "-target=module.etcd.aws_s3_object.etcd[0]")
    with pytest.raises(StepFailed, match=r"etcd\[0\] does not exist, so etcd-0 was not stopped"):
        await driver.retire(ids[0], "etcd-0", checkpoint, shrink=False)


async def test_dns_record_is_unrelated_only_if_it_keeps_its_value(create: Any) -> None:
    records = "".join(
        f'resource "aws_route53_record" "{name}" {{\nname = "a"\n'
        f'records = [for i in aws_instance.etcd : i.id == "" ? "" : i.{name}]\n}}\n'
        for name in ("private_ip", "id")
    )
    module = create(etcd=CONSTANT_NAMES + records)
    found = await module.problems("etcd")
    assert "no step applies: module.etcd.aws_route53_record.id: updated in place. " in found


async def test_version_that_also_changes_etcd_machines_is_refused(create: Any) -> None:
    module = create(etcd=f'{CONSTANT_NAMES}variable "image" {{ default = "ami-1" }}')
    module.edit('ami             = "ami-1"', "ami = var.image")
    main, image = module.directory / "main.tf", 'var.release == "v1.30.3" ? "ami-1" : "ami-2"'
    main.write_text(main.read_text().replace("  source", f"image = {image}\nsource"))
    assert "also changes the machines of the group etcd" in await module.problems(*ROLES)
    assert await module.problems("api") == ""
    module.edit("[ami, ", "[")
    found = await module.problems("api")
    assert "also changes the machines of the group etcd" in found
    assert "ignore_changes = [ami]" in found


async def test_version_is_not_written_to_a_file_of_several_workspaces(create: Any) -> None:
    module = create()
    module.run("workspace", "new", "prod")
    module.run("workspace", "select", "default")
    assert "several workspaces. Create t.tfvars" in await module.problems("etcd")
    with pytest.raises(StepFailed, match="several workspaces"):
        await module.driver().publish(NEW, checkpoint)
    own = module.directory / "t.tfvars"
    own.touch()
    driver, templates, _ = module.connect(module.group(var_files=(str(own),)))
    assert templates.version_file("etcd", NEW) == "t.tfvars"
    await driver.publish(NEW, checkpoint)
    assert NEW in own.read_text()
    assert OLD in (module.directory / "terraform.tfvars").read_text()


async def test_state_lists_the_machines_while_the_plan_fails(create: Any) -> None:
    module = create()
    before = await module.driver().describe()
    module.edit('= "ami-1"', f'= {{ "{OLD}" = "ami-1" }}[var.etcd_version]')
    module.set_version(NEW)
    driver = module.driver()
    group = await driver.describe()
    assert (group.machines, group.is_template_unknown) == (before.machines, True)
    with pytest.raises(StepFailed, match=r"Invalid index(?s:.*)do not apply that plan"):
        await driver.retire(module.ids()[0], "etcd-0", checkpoint, shrink=False)
    await driver.publish(OLD, checkpoint)
    assert await driver.describe() == before


async def test_unrelated_failure_blocks_an_upgrade_but_not_a_rollback(create: Any) -> None:
    module = create()
    await module.publish("api", "1.31.4")
    (module.directory / "x.tf").write_text('resource "aws_lb" "x" { name = file(var.release) }')
    (line,) = (await module.problems("etcd")).splitlines()
    assert line.startswith("etcd unassigned-change: Terraform cannot list all changes")
    await module.publish("api", "1.30.3")
    assert "api v1.30.3" in files(module)
    new_file = 'resource "aws_s3_object" "new" {\nkey = "new"\ncontent = ""\n}'
    (module.directory / "y.tf").write_text(new_file)
    with pytest.raises(StepFailed, match="Invalid function argument"):
        await module.publish("api", "1.31.4")


async def test_no_acknowledgment_is_offered_for_a_change_that_loses_machines(create: Any) -> None:
    nodes = NODES.replace('= "api"', '= local.release == "v1.30.3" ? "api" : "api-2"')
    etcd = CONSTANT_NAMES.replace('"t3"', '"t3"\nsubnet_id = aws_subnet.a.id')
    module = create(nodes, f'{etcd}resource "aws_subnet" "a" {{ cidr_block = var.etcd_version }}')
    found = await module.problems("etcd", "api")
    assert "aws_subnet.a would be deleted while machines of the group etcd refer to it" in found
    assert "would get an unknown subnet_id, but its disk and address cannot move" in found
    assert "would be deleted with all machines of the group api" in found
    assert "acknowledged" not in found


async def test_plan_may_upgrade_a_group_twice(create: Any) -> None:
    assert await create().problems(*ROLES, *ROLES) == ""


async def test_file_that_depends_on_its_readers_is_refused(create: Any) -> None:
    address = "${aws_instance.etcd[0].private_ip}"
    module = create(etcd=CONSTANT_NAMES.replace('"etcd ${', f'"{address} ${{'))
    assert "only after a new machine has started" in await module.problems("etcd")
    module.edit(address, "10.0.0.10")
    assert await module.problems("etcd") == ""


@pytest.mark.parametrize(
    "argument",
    ["depends_on = [aws_volume_attachment.etcd]", 'bucket = local.peer == "" ? "" : "boot"'],
)
async def test_file_that_depends_on_its_readers_indirectly_is_refused(
    create: Any, argument: str
) -> None:
    bucket = 'bucket  = "boot"'
    late = argument if argument.startswith("bucket") else f"{bucket}\n{argument}"
    peer = "locals { peer = aws_instance.etcd[0].private_ip }"
    module = create(etcd=CONSTANT_NAMES.replace(bucket, late) + peer)
    assert "only after a new machine has started" in await module.problems("etcd")
    with pytest.raises(StepFailed, match="only after a new machine has started"):
        await module.driver().publish(NEW, checkpoint)

    module.edit(late, bucket)  # The state still has the dependency.
    assert await module.problems("etcd") == ""
    await replace_members(module, NEW)


async def test_new_file_that_depends_on_its_readers_is_refused(create: Any) -> None:
    module = create()
    file = 'resource "aws_s3_object" "peers" {\nbucket = "boot"\nkey = "peers"\ncontent = "a"\n'
    (module.directory / "etcd/x.tf").write_text(f"{file}depends_on = [aws_instance.etcd]\n}}")
    module.edit('"s3://boot/', '"s3://boot/peers s3://boot/')
    assert "aws_s3_object.peers depends on the group's machines" in await module.problems("etcd")


@pytest.mark.parametrize("name", ["etcd", "api"])
async def test_unassigned_file_blocks_a_rollback_only_if_the_version_changes_it(
    create: Any, name: str
) -> None:
    async def roll_back() -> None:
        if name == "api":
            await module.publish("api", "1.30.3", reverts="1.31.4")
            return
        driver, templates, _ = module.connect(*module.groups())
        templates.revert("etcd", NEW)
        await driver.publish(OLD, checkpoint)

    def write_report(content: str) -> None:
        code = f'resource "aws_s3_object" "report" {{\nkey = "report"\ncontent = "{content}"\n}}'
        (module.directory / "report.tf").write_text(code)

    module = create()
    write_report("monday")
    versions = f'etcd_version = "{NEW}"\nrelease = "v1.31.4"\n'
    (module.directory / "terraform.tfvars").write_text(versions)
    module.run("apply", "-auto-approve")

    write_report("${var.etcd_version} ${var.release}")
    assert "unassigned-file" in await module.problems(name, is_rollback=True)
    with pytest.raises(StepFailed, match=r"aws_s3_object\.report"):
        await roll_back()

    write_report("tuesday")
    assert "unassigned-file" in await module.problems(name)
    assert "unassigned-file" not in await module.problems(name, is_rollback=True)
    await roll_back()
    assert {"monday", f"etcd {OLD}" if name == "etcd" else "api v1.30.3"} <= files(module)


async def test_variable_of_two_clusters_is_refused_until_each_has_its_own(create: Any) -> None:
    module = create()
    other = module.directory / "prod"
    other.mkdir()
    code = NODES.replace('name            = "', 'name = "prod-').replace("boot", "prod")
    (other / "main.tf").write_text(code)
    call = module.directory / "prod.tf"
    call.write_text('module "prod" {\nsource = "./prod"\nrelease = var.release\n}')
    module.run("init")
    module.run("apply", "-auto-approve")

    (line,) = (await module.problems("api", "web", unrelated=("module.prod",))).splitlines()
    assert "release also changes machines that are in no group of this cluster" in line
    addresses = tuple(f"module.prod.aws_launch_template.{name}" for name in ("api", "web"))
    assert ", ".join(addresses) in line
    assert await module.problems("api", "web", unrelated=("module.prod", *addresses)) == ""
    call.write_text(call.read_text().replace("var.release", '"v1.30.3"'))
    assert await module.problems("api", "web") == ""
