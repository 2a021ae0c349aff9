"""Each pawl command that a finding advises is run in the finding's state, and makes progress.

A case creates the state, takes the command from pawl's output, and runs it as printed. The only
addition is `--yes`, which stands for the operator's confirmation.
"""

import hashlib
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from pawl.cli.command_list import SUBCOMMANDS
from pawl.core.model.findings import Code
from pawl.core.model.kube.facts import AdmissionWebhook
from pawl.core.model.version import Minor
from pawl.core.release_data.store import default_release_data
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.world import World
from support.fake_releases import release_server, write_binaries, write_checksum_files
from support.paths import ROOT
from support.sim.drill import API, NEW, OLD, Drill
from support.sim.harness import Crash, virtual
from support.sim.recovery import runs_everywhere, small_drill

PATCH, NEW_ETCD = "1.33.9", "3.6.14"
PLAN, PLAN_PATCH = f"plan --to {NEW} --etcd keep", f"plan --to {PATCH} --etcd keep"
PLAN_ETCD = f"plan --only etcd --etcd {NEW_ETCD}"
ONE_SERVER: dict[str, Any] = {"control_planes": 1, "etcd": 1}
UNTESTED = Minor.parse(default_release_data().newest) + 1
WIDGETS = "Rotate every widget"

State = tuple[Drill, str]
"""A cluster, and the command line that reports the finding."""


async def stage(kubernetes: str = OLD, **shape: Any) -> Drill:
    return await small_drill(kubernetes, **({"workers": 1} | shape))


async def interrupted(verb: str, target: str, goal: str = f"--to {PATCH} --etcd keep") -> Drill:
    """Kill an upgrade after an operation, and wait for its Lease to expire."""

    def kill(_: World) -> None:
        raise Crash

    d = await stage()
    d.world.on("after", verb, target, kill)
    with pytest.raises(Crash):
        await d.pawl(f"upgrade {goal} --yes")
    await d.wait(20)
    return d


async def stopped_api_server() -> State:
    return await interrupted("stop", f"cp-1/{API}"), PLAN_ETCD


async def drained_api_server() -> State:
    """Without the staged release, nothing on the host shows that pawl drained the server."""
    d = await interrupted("drain", "cp-1")
    del d.world.hosts["cp-1"].staged[API][PATCH]
    return d, PLAN_PATCH


async def stopped_etcd_member() -> State:
    return await interrupted("stop", "cp-2/etcd", f"--etcd {NEW_ETCD}"), PLAN


async def too_old_kubelet() -> State:
    d = await stage(**ONE_SERVER)
    d.cluster.run_component(d.world.hosts["worker-1"], "kubelet", "1.30.5")
    d.world.nodes["worker-1"].kubelet = "1.30.5"
    return d, f"{PLAN} --only control-plane"


async def unreadable_balancer() -> State:
    d = await stage()
    d.world.balancer_up = False
    return d, PLAN


async def invalid_epoch() -> State:
    d = await stage(**ONE_SERVER)
    d.world.hosts["worker-1"].epochs[d.world.epoch_file] = 10**15
    return d, f"upgrade --to {PATCH} --etcd keep --yes"


def delete_epoch(d: Drill) -> None:
    assert f"`rm {d.world.epoch_file}`" in " ".join(d.out.split())
    d.world.hosts["worker-1"].epochs.clear()


async def fragmented_etcd() -> State:
    d = await stage()
    for member in d.world.etcd.members.values():
        member.fragmented_bytes = 1_900_000_000
    return d, PLAN_ETCD


async def etcd_downgrade() -> State:
    d = await stage(etcd_version=NEW_ETCD)
    etcd = d.world.etcd
    etcd.downgrade = etcd.cluster = etcd.storage = Minor(3, 5)
    return d, PLAN_PATCH


async def newer_kubelet() -> State:
    d = await stage(**ONE_SERVER)
    d.cluster.run_component(d.world.hosts["worker-1"], "kubelet", NEW)
    d.world.nodes["worker-1"].kubelet = NEW
    return d, PLAN_ETCD


async def older_controller() -> State:
    d = await stage(NEW, **ONE_SERVER)
    d.cluster.run_component(d.world.hosts["cp-1"], "kube-scheduler", "1.32.5")
    return d, PLAN_ETCD


async def unreachable_worker() -> State:
    d = await stage(workers=3, **ONE_SERVER)
    d.settings["policy"]["limits"] = {"max_quarantined": 1}
    d.world.power_off("worker-2")
    await d.wait(400)
    return d, PLAN_PATCH


async def local_volume() -> State:
    d = await stage(groups=("worker",), workers=2, **ONE_SERVER)
    d.deploy(Deployment("shop", "db", 0, volume_node="worker-1"))
    return d, PLAN_PATCH


async def unknown_node() -> State:
    return await stage(**ONE_SERVER), f"{PLAN_PATCH} --node worker1"


async def older_target() -> State:
    return await stage(NEW, **ONE_SERVER), f"plan --to {OLD} --etcd keep"


async def etcd_too_old() -> State:
    return await stage(etcd_version=NEW_ETCD), "plan --only etcd --etcd 3.4.37"


async def changed_policy(etcd_version: str = "3.5.33") -> State:
    """Approve a plan, and then lengthen the soak of etcd's minor version upgrades."""
    d = await stage(etcd_version=etcd_version)
    assert await d.pawl(PLAN_ETCD) == 0
    digest = planned_digest(d)
    assert await d.pawl(f"approve {digest}") == 0
    d.settings["policy"]["soak"]["etcd"] = 120
    return d, f"run {digest} --no-wait"


async def full_disk_after_approval() -> State:
    d, line = await changed_policy("3.6.13")
    d.world.hosts["cp-1"].disk_free = 0
    return d, line


def free_disk(d: Drill) -> None:
    d.world.hosts["cp-1"].disk_free = 50_000_000_000


async def completed_upgrade() -> State:
    d = await stage(**ONE_SERVER)
    await d.upgrade(PATCH, "--etcd keep")
    return d, "rollback --yes"


async def newer_rollback_target() -> State:
    return await stage(**ONE_SERVER), f"rollback --to {PATCH}"


async def newer_etcd_rollback_target() -> State:
    return await stage(etcd_version="3.6.13", **ONE_SERVER), f"rollback --etcd {NEW_ETCD}"


async def unfinished_run_without_changes() -> State:
    d = await stage(**ONE_SERVER)
    d.world.crashing.add((API, PATCH))
    assert await d.pawl(f"upgrade --to {PATCH} --etcd keep --yes") != 0
    return d, "rollback --yes"


async def finalized_without_nodes() -> State:
    return await stage(NEW, **ONE_SERVER), f"rollback --to {OLD} --only control-plane"


async def untested_target() -> State:
    d = await stage(f"{UNTESTED + -1}.0", etcd_version="3.7.1", **ONE_SERVER)
    return d, f"plan --to {UNTESTED}.0 --etcd keep"


async def broken_webhook() -> State:
    d = await stage(NEW, workers=2, **ONE_SERVER)
    backend = Deployment("policy", "hook", 2, service=True, breaks_on="1.34")
    d.deploy(backend)
    await d.wait(600)
    hook = AdmissionWebhook(name="p", service="policy/hook", pods=True, resources=("pods",))
    d.world.pods.webhooks = (hook,)
    d.rejects_pods = lambda: not d.world.pods.serving(backend)
    return d, f"rollback --to {OLD}"


async def emulation_before_nodes() -> State:
    return await stage(NEW, **ONE_SERVER), f"rollback --to {OLD} --emulate --yes"


async def lost_worker() -> State:
    d = await stage(NEW, workers=3, **ONE_SERVER)
    d.world.power_off("worker-3")
    await d.wait(400)
    return d, f"rollback --to {OLD} --yes"


def restore_worker(d: Drill) -> None:
    assert d.world.nodes["worker-3"].unschedulable
    d.world.boot("worker-3")


async def crashed_group() -> State:
    d = await stage(NEW, groups=("etcd", "control-plane", "worker"))
    d.crash(API, *d.world.groups["control-plane"].revisions)
    await d.wait(120)
    return d, f"rollback --to {OLD}"


def runs(version: str) -> Callable[[Drill], bool]:
    return lambda d: runs_everywhere(d, version)


def runs_etcd(prefix: str) -> Callable[[Drill], bool]:
    return lambda d: all(version.startswith(prefix) for version in d.versions("etcd"))


def shows(text: str) -> Callable[[Drill], bool]:
    return lambda d: text in " ".join(d.out.split())


def has_plan(d: Drill) -> bool:
    return bool(planned_digest(d))


def planned_digest(d: Drill) -> str:
    return re.findall(r"Plan (\w+) for", d.out)[0]


@dataclass(frozen=True)
class Case:
    """One command in the remedy of a finding.

    Attributes:
        command: The subcommand, such as "runs abort".
        state: Creates the cluster.
        goal: What must be true after the command. Without one, the finding must no longer block.
        by_hand: The part of the remedy that precedes the command.
    """

    code: Code
    command: str
    state: Callable[[], Awaitable[State]]
    goal: Callable[[Drill], bool] | None = None
    by_hand: Callable[[Drill], None] | None = None

    @property
    def name(self) -> str:
        return f"{self.code[5:]}-{self.command.replace(' ', '-')}-{self.state.__name__}"


CASES = [
    Case(Code.STATE_UNREAD, "status", unreadable_balancer, shows("no answer from its runtime")),
    Case(Code.EPOCH_INVALID, "run", invalid_epoch, runs(PATCH), delete_epoch),
    Case(Code.ETCD_QUOTA, "maintain", fragmented_etcd),
    Case(Code.ETCD_DOWNGRADING, "plan", etcd_downgrade, runs_etcd("3.5.")),
    Case(Code.VERSION_SKEW, "rollback", newer_kubelet, runs(OLD)),
    Case(Code.VERSION_SKEW, "upgrade", newer_kubelet),
    Case(Code.VERSION_SKEW, "upgrade", older_controller, runs(NEW)),
    Case(Code.COMPONENT_INTERRUPTED, "run", stopped_api_server, runs(PATCH)),
    Case(Code.COMPONENT_INTERRUPTED, "runs abort", stopped_api_server),
    Case(Code.TOO_FEW_API_SERVERS, "run", drained_api_server, runs(PATCH)),
    Case(Code.TOO_FEW_API_SERVERS, "runs abort", drained_api_server),
    Case(Code.UNSAFE_STEP, "run", stopped_etcd_member, runs_etcd(NEW_ETCD)),
    Case(Code.UNSAFE_STEP, "runs abort", stopped_etcd_member),
    Case(Code.UNSAFE_STEP, "status", too_old_kubelet, shows("1.30.5")),
    Case(Code.WORKER_SKIPPED, "status", unreachable_worker, shows("worker-2: could not be read")),
    Case(Code.LOCAL_DATA, "check waive", local_volume),
    Case(Code.INVALID_TARGET, "status", unknown_node, shows("worker-1")),
    Case(Code.INVALID_TARGET, "rollback", older_target, runs(OLD)),
    Case(Code.INVALID_TARGET, "plan", etcd_too_old, runs_etcd("3.5.")),
    Case(Code.UNVERIFIED_PLAN, "plan", changed_policy, runs_etcd(NEW_ETCD)),
    Case(Code.UNVERIFIED_PLAN, "run", full_disk_after_approval, runs_etcd(NEW_ETCD), free_disk),
    Case(Code.NO_ROLLBACK, "rollback", completed_upgrade, runs(OLD)),
    Case(Code.NO_ROLLBACK, "rollback", finalized_without_nodes, runs(OLD)),
    Case(Code.NO_ROLLBACK, "upgrade", newer_rollback_target, runs(PATCH)),
    Case(Code.NO_ROLLBACK, "upgrade", newer_etcd_rollback_target, runs_etcd(NEW_ETCD)),
    Case(Code.NO_ROLLBACK, "runs abort", unfinished_run_without_changes),
    Case(Code.TARGET_NOT_ALLOWED, "plan", untested_target, runs(f"{UNTESTED}.0")),
    Case(Code.DRAINS_MAY_FAIL, "rollback", broken_webhook, lambda d: not d.rejects_pods()),
    Case(Code.NODES_STAY_NEWER, "rollback", emulation_before_nodes, runs(OLD)),
    Case(
        Code.NODES_STAY_NEWER, "upgrade", emulation_before_nodes, lambda d: d.serves() == ["1.34"]
    ),
    Case(Code.ROLLBACK_SKIPS_WORKER, "rollback", lost_worker, runs(OLD), restore_worker),
    Case(Code.DELETION_WITHOUT_API, "check waive", crashed_group),
]


def printed_command(output: str, code: Code, command: str, option: str = "") -> str:
    """Return the first such command between the finding and the next one, without "pawl"."""
    assert code in output, f"pawl did not report {code}"
    text = output[output.index(code) :]
    if command != "check waive":  # One command after all blockers waives them together.
        text = re.split(rf"\n +(?:-|warning|info) +(?!{code})PAWL-", text)[0]
    for quoted, own_line in re.findall(r"`pawl\s+([^`]+)`|(?m:^ +pawl (.+)$)", text):
        line = " ".join((quoted or own_line).split())
        if f"{line} ".startswith(f"{command} ") and option in line:
            return line
    raise AssertionError(f"{code} does not advise `pawl {command}`")


async def carry_out(d: Drill, line: str) -> None:
    """Run an advised command with the operator's confirmation. A plan is approved and run."""
    subcommand = line.split()[0]
    needs_confirmation = subcommand in ("upgrade", "rollback", "maintain") and "--yes" not in line
    code = await d.pawl(f"{line} --yes" if needs_confirmation else line)
    if subcommand == "status":  # Its exit code describes the cluster.
        return
    assert code == 0, f"the advice was refused: {d.log}"
    if subcommand == "plan":
        digest = planned_digest(d)
        assert await d.pawl(f"approve {digest}") == 0
        while await d.pawl(f"run {digest} --no-wait") != 0:
            (approval,) = set(re.findall(r"pawl (approve \w+ \S+)", d.out))
            assert f"{approval} = 0" not in d.log
            assert await d.pawl(approval) == 0


BY_NAME = {case.name: case for case in CASES}
assert len(BY_NAME) == len(CASES)


@pytest.mark.parametrize("name", BY_NAME)
@virtual
async def test_advised_command_makes_progress(name: str) -> None:
    case = BY_NAME[name]
    d, line = await case.state()
    await d.pawl(line)
    advice = printed_command(d.out, case.code, case.command)
    if case.by_hand:
        case.by_hand(d)
        await d.wait(120)
    await carry_out(d, advice)
    if case.goal:
        assert case.goal(d)
    else:
        assert await d.pawl(line) == 0
        assert case.code not in d.out or case.command == "check waive"


@virtual
async def test_release_notes_can_be_downloaded_read_and_acknowledged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    note = f"## Urgent Upgrade Notes\n\n- {WIDGETS} before upgrading."
    (tmp_path / f"CHANGELOG-{UNTESTED}.md").write_text(f"# v{UNTESTED}.0\n\n{note}\n")
    monkeypatch.setenv("PAWL_CACHE", str(tmp_path / "cache"))
    d, line = await untested_target()
    d.settings["findings"], line = {}, f"{line} --allow-untested"
    await d.pawl(line)
    download = printed_command(d.out, Code.NOTES_UNREAD, "check changelog")
    with release_server(tmp_path) as url:
        monkeypatch.setenv("PAWL_CHANGELOGS", url)
        await d.pawl(download)
    await d.pawl(line)
    assert Code.NOTES_UNREAD not in d.out
    read = printed_command(d.out, Code.URGENT_NOTE, "check changelog")
    acknowledge = printed_command(d.out, Code.URGENT_NOTE, "check changelog", "--ack")
    await d.pawl(read)
    assert WIDGETS in d.out
    await carry_out(d, acknowledge)
    assert await d.pawl(line) == 0


@virtual
async def test_advisory_note_can_be_read() -> None:
    d = await stage("1.31.4", **ONE_SERVER)
    d.settings["findings"] = {}
    await d.pawl(f"plan --to {OLD} --etcd keep --details")
    (note, *_) = re.findall(rf"{Code.ADVISORY_NOTE} .*release note (\S+)", d.out)
    await d.pawl(printed_command(d.out, Code.ADVISORY_NOTE, "check changelog"))
    assert note in d.out


def documented_command(code: Code, command: str) -> str:
    """Return a command that only the findings reference names."""
    return printed_command(f"{code} {code.text.remedy}", code, command)


@virtual
async def test_checksum_of_a_release_can_be_listed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PAWL_CACHE", str(tmp_path / "cache"))
    write_binaries(tmp_path / "bin", ["etcd", "etcdctl", "etcdutl"], NEW_ETCD)
    write_checksum_files(tmp_path / "bin")
    d = await stage(**ONE_SERVER)
    assert await d.pawl(f"artifact import {tmp_path / 'bin'} etcd {NEW_ETCD}") == 0
    await carry_out(d, documented_command(Code.UNEXPECTED_BINARY, "artifact list"))
    assert hashlib.sha256((tmp_path / "bin" / "etcd").read_bytes()).hexdigest() in d.out


@virtual
async def test_best_effort_rollback_lists_the_restore() -> None:
    d = await stage(**ONE_SERVER)
    await d.upgrade(NEW, "--etcd keep")
    assert await d.pawl(documented_command(Code.BEST_EFFORT_ROLLBACK, "rollback")) == 0
    assert Code.BEST_EFFORT_ROLLBACK in d.out
    assert re.search(r"pawl rollback .*--restore ", d.out)


OWN_TESTS = {
    (Code.NOTES_UNREAD, "check changelog"),
    (Code.URGENT_NOTE, "check changelog"),
    (Code.ADVISORY_NOTE, "check changelog"),
    (Code.UNEXPECTED_BINARY, "artifact list"),
    (Code.BEST_EFFORT_ROLLBACK, "rollback"),
}
"""The commands that the tests above run outside the table."""

SCAN = "conformance/check/test_scan_live.py::test_scan_reports_findings_and_unreadable_sources"
EXCEPTIONS = {
    # The command follows a pause, not the plan with the finding.
    (Code.CLOUD_CREDENTIALS_EXPIRE, "run"): (
        "sim/test_aws_access.py::test_run_pauses_before_its_credentials_expire"
    ),
    # These commands log in to hosts, or read a Terraform state.
    (Code.STATE_UNREAD, "config check"): "",
    (Code.NO_UPGRADE_METHOD, "init"): "lab/test_init.py",
    (Code.APPLY_UNCHECKED, "init"): "lab/test_immutable.py",
    # It needs a signed release, or contacts the official download site.
    (Code.BINARY_UNTESTED, "artifact fetch"): (
        "unit/cli/test_artifact_command.py::test_fetch_tries_the_given_directory_first"
    ),
    # The simulator has no API clients or add-on images for these read-only commands to find.
    (Code.REMOVED_APIS_SERVED, "check scan"): SCAN,
    (Code.CLIENT_OUTDATED, "check scan"): SCAN,
    (Code.NO_ADD_ON_PATH, "check inventory"): "unit/check/inventory/test_inventory.py",
    # If the simulator stops a component, the diagnosis replaces this finding.
    (Code.NEEDS_COMPONENT, "status"): (
        "sim/test_diagnosis.py::test_every_command_begins_with_the_cause_in_15_lines"
    ),
    # The refusal prints only the short remedy, so this test follows the long one.
    (Code.OBJECT_CONFLICT, "plan"): (
        "sim/test_object_changes.py::test_conflict_blocks_the_plan_until_it_is_waived"
    ),
    # The state needs a forged journal.
    (Code.UNVERIFIED_PLAN, "runs abort"): (
        "sim/test_forged_plans.py::test_abort_of_a_forged_run_executes_none_of_its_steps"
    ),
}
"""The commands that no case runs in the finding's state, with the closest test, if there is one."""


def subcommand_of(command: str) -> str:
    """Return "runs abort" for "pawl runs abort RUN"."""
    _, name, *rest = command.split()
    has_subcommands = name in (*SUBCOMMANDS, "artifact", "config", "etcd")
    return f"{name} {rest[0]}" if has_subcommands and rest else name


def test_every_command_in_the_catalog_has_a_case() -> None:
    advised = {(code, subcommand_of(command)) for code in Code for command in code.commands}
    tested = {(case.code, case.command) for case in CASES} | OWN_TESTS
    assert advised - tested == set(EXCEPTIONS)
    assert tested <= advised, "pawl prints a command that the catalog does not name"
    for reference in filter(None, EXCEPTIONS.values()):
        path, _, name = reference.partition("::")
        assert f"def {name or 'test_'}" in (ROOT / "tests" / path).read_text()


@pytest.mark.parametrize("code", [Code.CLIENT_OUTDATED, Code.NO_ADD_ON_PATH])
@virtual
async def test_checks_need_no_more_arguments_than_their_remedies_have(code: Code) -> None:
    d = await stage(**ONE_SERVER)
    (command,) = code.commands
    assert await d.pawl(command.removeprefix("pawl ")) == 0
