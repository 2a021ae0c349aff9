"""Publishing and its plan-time checks, with a real Terraform core."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from anyio.lowlevel import checkpoint
from msgspec.structs import replace

from pawl.core.model.errors import Fenced, StepFailed, Temporary
from support.terraform_module import LIFECYCLE, NEW, OLD, ROLES, Module, applied_module

pytestmark = pytest.mark.anyio
GROUP = """
resource "aws_launch_template" "NAME" {
  user_data = "NAME ${var.release}"
}
resource "aws_autoscaling_group" "NAME" {
  name            = "NAME"
  max_size        = 3
  launch_template = { version = aws_launch_template.NAME.latest_version }
}
"""
LOGGED = ("sh", "-c", 'echo "$*" >>"$0"; exec "$@"')


@pytest.fixture
def module(tmp_path: Path) -> Iterator[Module]:
    (tmp_path / "root").mkdir()
    code = "".join(GROUP.replace("NAME", name) for name in ("api", "web"))
    latest = '"$Latest", id = aws_launch_template.web.id'
    code = code.replace("aws_launch_template.web.latest_version", latest)
    (tmp_path / "root/nodes.tf").write_text(f'variable "release" {{ default = "v1.30.3" }}{code}')
    with applied_module(tmp_path / "root") as applied:
        yield applied


def edit(module: Module, old: str, new: str) -> None:
    file = module.directory / "nodes.tf"
    file.write_text(file.read_text().replace(old, new))


async def test_publish_stores_the_version_in_both_directions(module: Module) -> None:
    async def refuse() -> None:
        raise Fenced("another process has taken over")

    file, templates = module.directory / "terraform.tfvars", module.connect(*module.groups())[1]
    with pytest.raises(Fenced):
        await module.publish("api", "1.31.4", refuse)
    assert "1.31.4" not in file.read_text() + (module.directory / "terraform.tfstate").read_text()
    for name in ("api", "web"):
        await module.publish(name, "1.31.4")
    assert await templates.pending_changes() == []
    await module.publish("web", "1.30.3")
    assert file.read_text() == f'etcd_version = "{OLD}"\nrelease = "v1.31.4"\n'
    (task,) = await templates.pending_changes()
    assert ("template.web: updated" in task, "template.api" in task) == (True, False)
    await module.publish("api", "1.30.3")
    module.run("plan", "-detailed-exitcode")
    assert not list(module.directory.glob("pawl/**/pawl-plan-*"))


async def test_target_that_contains_etcd_is_refused_unless_etcd_goes_first(module: Module) -> None:
    edit(module, 'user_data = "api', 'depends_on = [module.etcd]\nuser_data = "api')
    module.edit(LIFECYCLE, "")
    module.set_version(NEW)
    ids = module.ids()
    assert "the group depends on etcd-0" in await module.problems("api")
    (line,) = (await module.problems(*ROLES)).splitlines()
    assert line.startswith("etcd unsafe-plain-apply")
    with pytest.raises(StepFailed, match="nothing was applied: the group depends on etcd-0"):
        await module.publish("api", "1.31.4")
    assert module.ids() == ids


async def test_module_errors_are_found_while_planning(module: Module) -> None:
    assert 'release has the format "v{version}"' in await module.problems("api", value="{version}")
    edit(module, "api ${var.release}", "new image")
    edit(module, '= "web"', '= "web"\ninstance_refresh = ["Rolling"]')
    kinds = [line.partition(":")[0] for line in (await module.problems("api", "web")).splitlines()]
    assert kinds == ["api unchanged-template", "web rollout-on-publish"]


async def test_change_outside_the_groups_blocks_until_it_is_assigned(module: Module) -> None:
    (module.directory / "x.tf").write_text('resource "aws_lb" "x" { name = var.release }')
    (line,) = (await module.problems("api", "web")).splitlines()
    assert line.startswith("api unassigned-change")
    assert "no step applies: aws_lb.x: created." in line
    assert await module.problems("api", "web", unrelated=("aws_lb.x",)) == ""
    await module.publish("api", "1.31.4", boot_files=("aws_lb.x",))
    assert module.ids("aws_lb", "name") == ["v1.31.4"]


async def test_run_repeats_the_previewed_plans_once(module: Module, tmp_path: Path) -> None:
    def targeted_plans() -> list[list[str]]:
        plans = (re.findall(r"-(?:target|replace)=\S+", c) for c in log.read_text().splitlines())
        return [flags for flags in plans if "-target=" in "".join(flags)]

    log, ids = tmp_path / "calls", module.ids()
    module.command = (*LOGGED, str(log), *module.command)
    assert await module.problems(*ROLES) == ""
    previewed = targeted_plans()
    assert len(previewed) == 6, "one for each group's template, and one for each etcd machine"
    log.write_text("")
    driver = module.connect(*module.groups())[0]
    await driver.describe()
    await driver.publish(NEW, checkpoint)
    for number in range(2):
        await driver.describe(fresh=True)
        await driver.retire(ids[number], f"etcd-{number}", checkpoint, shrink=False)
    group = await driver.describe(fresh=True)
    assert log.read_text().count(" plan ") == 3, "one for the boot file, one for each machine"
    assert targeted_plans() == previewed[:3]
    module.edit("# Three", "# 3")
    assert await driver.describe(fresh=True) == group
    assert log.read_text().count(" plan ") > 3


async def test_merged_file_is_not_changed_for_an_intermediate_version(module: Module) -> None:
    driver, templates, _ = module.connect(module.group())
    templates.use_merged_files()
    assert await templates.pending_changes() == []
    await driver.publish("3.5.40", checkpoint)
    driver, templates, _ = module.connect(module.group())
    templates.select("etcd", "3.5.40")
    await driver.retire(module.ids()[0], "etcd-0", checkpoint, shrink=False)
    assert "etcd 3.5.40" in (module.directory / "terraform.tfstate").read_text()
    assert OLD in (module.directory / "terraform.tfvars").read_text()


async def test_image_that_changes_outside_the_module_is_noticed(
    module: Module, tmp_path: Path
) -> None:
    image, ids = tmp_path / "image", module.ids()
    image.write_text("ami-2")
    module.edit('"ami-1"', f'file("{image}")')
    driver = module.driver()
    before = await driver.describe()
    image.write_text("ami-3")
    with pytest.raises(Temporary, match="The ami of etcd-0 has changed"):
        await driver.retire(ids[0], "etcd-0", checkpoint, shrink=False)
    assert (await driver.describe()).revision != before.revision
    assert module.ids() == ids


async def test_create_before_destroy_needs_a_stop(module: Module) -> None:
    (module.directory / "x.tf").write_text(
        'resource "aws_instance" "x" {\nami = "ami-1"\ninstance_type = "t3"\n'
        "lifecycle { create_before_destroy = true }\n}"
    )
    module.run("apply", "-auto-approve")
    for stop in (("true",), ()):
        group = module.group(resource="aws_instance.x", stop=stop)
        driver = module.connect(replace(group, role="control-plane"))[0]
        observed, found = await driver.preview({}, "", ())
        assert len(found) == (0 if stop else 1)
    with pytest.raises(StepFailed, match="long after pawl's last safety check"):
        await driver.retire(observed.machines[0].id, "etcd-0", checkpoint, shrink=False)
