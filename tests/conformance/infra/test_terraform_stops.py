"""An accepted run can apply its plans, and a plain apply keeps the quorum at each of its stops."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from anyio.lowlevel import checkpoint

from pawl.core.model.errors import StepFailed
from pawl.infra.terraform import policy
from support.sampling import sampled
from support.terraform_module import CORE, LIFECYCLE, NEW, OLD, TOFU, Module, applied_module

pytestmark = pytest.mark.anyio
USER_DATA = "sha256(aws_s3_object.boot.content)"
NODES = 'variable "release" { default = "v1.30.3" }' + "".join(
    """
resource "aws_launch_template" "NAME" {
  user_data = "NAME ${var.release}"
}
resource "aws_autoscaling_group" "NAME" {
  name            = "NAME"
  max_size        = 3
  launch_template = { id = aws_launch_template.NAME.id, version = "$Latest" }
}
""".replace("NAME", name)
    for name in ("api", "web")
)
BUCKET = 'resource "aws_s3_bucket" "%s" { bucket = "%s" }\n'
MOVED = "moved {\n  from = aws_s3_bucket.old\n  to = aws_s3_bucket.new\n}\n"
TEMPLATE = 'resource "aws_launch_template" "etcd" { user_data = "etcd.ign ${var.etcd_version}" }\n'
PINNED = "{ id = aws_launch_template.etcd.id, version = aws_launch_template.etcd.latest_version }"
VERSION_IN = {
    "user data": [],
    "image": [('"ami-1"', '"ami-${var.etcd_version}"'), (USER_DATA, '"etcd.ign"')],
    "size": [('"m6i.large"', "var.etcd_version"), (USER_DATA, '"etcd.ign"')],
    "launch template": [
        (f"user_data     = {USER_DATA}", f"launch_template = {PINNED}"),
        ("# Three", f"{TEMPLATE}# Three"),
    ],
}
"""The edits that make the version change another argument of the instances."""
BINARIES = [
    pytest.param(CORE, id="terraform"),
    pytest.param(TOFU, id="tofu", marks=pytest.mark.conda),
]


@pytest.fixture
def module(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Module]:
    command = getattr(request, "param", ())
    if command == TOFU and not shutil.which(*TOFU):
        pytest.skip("no `tofu` in PATH: micromamba create -p DIR -c conda-forge opentofu")
    (tmp_path / "root").mkdir()
    (tmp_path / "root/nodes.tf").write_text(NODES)
    with applied_module(tmp_path / "root", command) as applied:
        yield applied


@pytest.mark.parametrize("module", BINARIES, indirect=True)
async def test_apply_gets_the_ephemeral_variable_of_its_plan(module: Module) -> None:
    (module.directory / "x.tf").write_text('variable "token" {\ntype = string\nephemeral = true\n}')
    file, ids = module.directory / "t.tfvars", module.ids()
    file.write_text('token = "example"\n')
    driver = module.driver(var_files=(str(file),), stop=("true",))
    await driver.publish(NEW, checkpoint)
    await driver.retire(ids[0], "etcd-0", checkpoint, shrink=False)
    assert [m.outdated for m in (await driver.describe()).active] == [False, True, True]


@pytest.mark.parametrize("module", BINARIES, indirect=True)
async def test_variables_file_that_is_edited_after_the_stop_does_not_fail_the_apply(
    module: Module,
) -> None:
    (module.directory / "t.tfvars").write_text('release = "v1.30.3"\n')
    edit, ids = ("sh", "-c", """echo 'release = "v9"' >t.tfvars"""), module.ids()
    driver = module.driver(var_files=(str(module.directory / "t.tfvars"),), stop=edit)
    await driver.retire(ids[0], "etcd-0", checkpoint, shrink=False)
    assert len(set(module.ids()) - set(ids)) == 1


@pytest.mark.parametrize("module", BINARIES, indirect=True)
async def test_pending_move_is_recorded_by_the_first_apply(module: Module) -> None:
    file = module.directory / "x.tf"
    file.write_text(BUCKET % ("old", "logs"))
    module.run("apply", "-auto-approve")
    file.write_text(BUCKET % ("new", "logs") + MOVED)
    buckets = module.ids("aws_s3_bucket")
    assert await module.problems("api", "web") == ""
    for name in ("api", "web"):
        await module.publish(name, "1.31.4")
    assert module.ids("aws_s3_bucket") == buckets
    module.run("plan", "-detailed-exitcode")


async def test_move_with_a_forbidden_change_is_refused_until_it_is_recorded(module: Module) -> None:
    file, settings = module.directory / "x.tf", {"unrelated": ("aws_s3_bucket.new",)}
    file.write_text(BUCKET % ("old", "logs"))
    module.run("apply", "-auto-approve")
    file.write_text(BUCKET % ("new", "other") + MOVED)
    found = await module.problems("api", **settings)
    assert "aws_s3_bucket.new would be replaced" in found
    (advice,) = re.findall(r"Run `\S+ (.*?)` to record the move", found)
    module.run(*advice.split(), "-auto-approve")
    assert await module.problems("api", **settings) == ""
    assert module.ids("aws_s3_bucket", "bucket") == ["logs"]


@pytest.mark.parametrize("name", ["etcd", "api"])
async def test_plan_that_fails_only_with_its_targets_is_refused(module: Module, name: str) -> None:
    script = 'case "$*" in *-target=*) echo "Error: no targets" >&2; exit 1;; esac; exec "$@"'
    module.command = ("sh", "-c", script, "sh", *module.command)
    assert re.search(r"no targets.*until `sh plan -var=\S+ .?-target=", await module.problems(name))


async def members_that_a_plain_apply_stops(module: Module, version: str) -> set[str]:
    """Return the members whose existing machine an apply with this version would touch."""
    root = module.connect(module.group())[2]
    plan = await root.plan({"etcd_version": version}, "")
    changed = {r.address for r in policy.rollout_changes(plan) if r.change.before}
    return {name for name, machine in plan.machines.items() if machine.resource in changed}


@pytest.mark.parametrize("argument", sampled(VERSION_IN, "user data"))
async def test_plain_apply_keeps_the_quorum_at_every_stop_after_the_named_change(
    module: Module, argument: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def assert_no_trap() -> None:
        for version in (NEW, OLD):  # Another checkout still has the old version.
            assert await members_that_a_plain_apply_stops(module, version) == set()

    for old, new in [(LIFECYCLE, "# lifecycle"), *VERSION_IN[argument]]:
        module.edit(old, new)
    module.run("apply", "-auto-approve")
    assert len(await members_that_a_plain_apply_stops(module, NEW)) == 3
    found = await module.problems("etcd")
    (advice,) = re.findall(r"Add `(.*?)` to module\.etcd\.aws_instance\.etcd,", found)
    module.edit("# lifecycle", advice)
    assert await module.problems("etcd") == ""

    driver, ids = module.driver(stop=("true",)), module.ids()
    await driver.publish(NEW, checkpoint)
    await assert_no_trap()
    for number, failing in enumerate(["", "aws_instance", "aws_volume_attachment"]):
        assert [m.outdated for m in (await driver.describe(fresh=True)).machines] == [
            n >= number for n in range(3)
        ]
        if failing:  # The run stops while this member is down.
            monkeypatch.setenv("FAILS", failing)
            with pytest.raises(StepFailed, match="InsufficientInstanceCapacity"):
                await driver.retire(ids[number], f"etcd-{number}", checkpoint, shrink=False)
            monkeypatch.delenv("FAILS")
            await assert_no_trap()
            existing = set(module.ids())
            module.run("apply", "-auto-approve")
            assert existing <= set(module.ids())
        await driver.retire(ids[number], f"etcd-{number}", checkpoint, shrink=False)
        await assert_no_trap()
    assert not any(m.outdated for m in (await driver.describe(fresh=True)).machines)
    module.run("plan", "-detailed-exitcode")


async def test_trigger_that_replaces_all_members_is_named(module: Module) -> None:
    module.edit("[user_data] }", "[user_data]\nreplace_triggered_by = [aws_s3_object.boot]\n}")
    module.edit("lifecycle { ", "lifecycle {\n")
    assert "Remove `replace_triggered_by` from module.etcd" in await module.problems("etcd")


async def test_previous_etcd_version_is_published_without_touching_a_machine(
    module: Module,
) -> None:
    driver, ids = module.driver(), module.ids()
    await driver.publish(NEW, checkpoint)
    await driver.retire(ids[0], "etcd-0", checkpoint, shrink=False)
    ids = module.ids()
    await driver.publish(OLD, checkpoint)
    assert (module.ids(), module.ids("aws_s3_object", "content")) == (ids, [f"etcd {OLD}"])
    assert [m.outdated for m in (await driver.describe(fresh=True)).machines] == [
        True,
        False,
        False,
    ]
    module.run("plan", "-detailed-exitcode")
