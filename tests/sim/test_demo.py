"""`pawl demo` and `pawl upgrade`, as separate processes that share a simulated cluster."""

import json
import os
import pty
import signal
import subprocess
import sys
from pathlib import Path

import anyio
import msgspec
import pytest

from pawl.app.session.complete import Session
from pawl.app.simulated.demo import create
from pawl.app.simulated.simulation import SIMULATED_ATTRIBUTES
from pawl.app.wiring import open_session
from pawl.cli.commands.demo import NEW, OLD, SCENARIOS
from pawl.core.adapters.config import find_config
from pawl.core.model.errors import ConfigError
from pawl.core.model.events import OutageChanged
from pawl.core.model.outages import Outage
from pawl.simulator.storage import FILE_NAME

PAWL = (sys.executable, "-m", "pawl")
SPEED = 10_000
CTRL_C = "^C"
SANDBOX = SCENARIOS["sandbox"][1]


def pawl(directory: Path, *argv: str, code: int = 0) -> str:
    done = subprocess.run(
        [*PAWL, *argv], cwd=directory, input="y\ny\n", capture_output=True, text=True, check=False
    )
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def demo(directory: Path, scenario: str) -> str:
    return pawl(directory, "demo", scenario, "--dir", ".", "--speed", str(SPEED))


def versions(directory: Path) -> tuple[set[str], set[str]]:
    """Return the versions of the API servers and of the kubelets."""
    state = json.loads(pawl(directory, "status", "-o", "json"))
    return {a["version"] for a in state["api_servers"]}, {n["kubelet"] for n in state["nodes"]}


def upgrade_on_a_terminal(
    directory: Path, *answers: str, argv: tuple[str, ...] = ("upgrade", "--to", NEW)
) -> tuple[int, str]:
    """Run a command and type one answer per question. Returns its exit code and output."""
    master, slave = pty.openpty()
    os.write(master, b"y\n")  # typed before any question, so it must be ignored
    process = subprocess.Popen(
        [*PAWL, *argv],
        cwd=directory, stdin=slave, stdout=slave, stderr=slave, env={**os.environ, "TERM": "xterm"},
    )  # fmt: skip
    os.close(slave)
    output, answered = b"", 0
    with process, open(master, "r+b", buffering=0) as terminal:
        try:
            while chunk := terminal.read(65536):
                output += chunk
                if output.count(b"[y/N]") > answered:
                    assert answered < len(answers), output.decode()
                    if answers[answered] == CTRL_C:
                        process.send_signal(signal.SIGINT)
                    else:
                        terminal.write(f"{answers[answered]}\n".encode())
                    answered += 1
        except OSError:  # Linux reports the end of a terminal's output as an error
            pass
    assert answered == len(answers), output.decode()
    return process.returncode, output.decode()


@pytest.fixture
def sandbox(tmp_path: Path) -> Path:
    create(tmp_path, SANDBOX, speed=SPEED)
    return tmp_path


def test_demo_upgrades_and_leaves_a_cluster_that_can_be_rolled_back(tmp_path: Path) -> None:
    output = demo(tmp_path, "upgrade")
    for text in (
        "SIMULATED",
        "Finalization (control-plane-finalize)",
        "The upgrade completed without incidents",
    ):
        assert text in output
    plan, _, run = output.partition("> Preflight")
    assert plan.count("PAWL-") == 1
    assert "shop/StatefulSet/redis (about" in plan
    assert "Announced downtime: shop/StatefulSet/redis" in run
    assert versions(tmp_path) == ({NEW}, {NEW})
    assert "were not measured" in pawl(tmp_path, "report")
    whole = pawl(tmp_path, "rollback")
    assert f"API servers   3 on {OLD}\n" in whole
    assert "shop/StatefulSet/redis (about" in whole
    workers = ("rollback", "--to", OLD, "--pool", "default")
    preview = pawl(tmp_path, *workers)
    assert f"API servers   3 on {NEW}\n" in preview
    assert f"kubelets      3 on {NEW}, 3 on {OLD}\n" in preview
    assert "Full report" not in pawl(tmp_path, *workers, "--yes", "-o", "json")
    assert versions(tmp_path) == ({NEW}, {OLD, NEW})
    title = f"partial rollback to Kubernetes {OLD} (the API servers stay at {NEW})"
    assert title in pawl(tmp_path, "report")
    assert "Nodes" in pawl(tmp_path, "plan", "--to", NEW, "--details")


def test_prepare_changes_no_version_and_starts_no_run(sandbox: Path) -> None:
    pawl(sandbox, "plan", "--to", NEW, "--out", "plan.json")
    digest = json.loads((sandbox / "plan.json").read_text())["digest"]
    pawl(sandbox, "approve", digest)
    assert f"To upgrade, run `pawl run {digest[:12]}`." in pawl(sandbox, "run", "--prepare")
    assert versions(sandbox) == ({OLD}, {OLD})
    assert "no operator has started it" in pawl(sandbox, "runs")


def test_crash_scenario_resumes_the_killed_run(tmp_path: Path) -> None:
    before, _, after = demo(tmp_path, "crash").partition("\nKilled\n")
    assert "$ pawl run" not in before
    status = after.partition("$ pawl status\n")[2].partition("\n\n")[0]
    assert status.startswith("Run ")
    assert "Out of service: kube-apiserver on cp-2" in status
    assert "To continue, run: pawl run " in status
    assert "resumed 1 time" in after
    assert versions(tmp_path) == ({NEW}, {NEW})


def test_bad_release_scenario_ends_on_the_previous_version(tmp_path: Path) -> None:
    upgrade, _, rollback = demo(tmp_path, "bad-release").partition("$ pawl rollback --yes")
    assert "failed: " in upgrade
    assert "The rollback completed" in rollback
    assert "Full report: pawl report " in rollback
    assert versions(tmp_path) == ({OLD}, {OLD})
    assert f"# demo: rollback to Kubernetes {OLD}\n" in pawl(tmp_path, "report")


@pytest.mark.full
def test_rollback_scenario_repairs_an_application_after_finalization(tmp_path: Path) -> None:
    paused, _, rollback = demo(tmp_path, "rollback").partition("$ pawl rollback --yes")
    assert "shop/Deployment/orders" in paused.partition("health check failed")[2]
    assert "emulates 1.36 again" in rollback
    assert versions(tmp_path) == ({OLD}, {OLD})
    saved = msgspec.msgpack.decode((tmp_path / ".pawl/demo/simulator.msgpack").read_bytes())
    orders = [pod for pod in saved["pods"]["pods"].values() if "orders" in pod["name"]]
    assert [pod["ready_at"] <= saved["now"] for pod in orders] == [True, True]


@pytest.mark.full
def test_completed_upgrade_is_rolled_back_without_its_journal(sandbox: Path) -> None:
    pawl(sandbox, "upgrade", "--to", NEW, "--yes")
    for file in (sandbox / ".pawl/demo").glob("journal.db*"):
        file.unlink()
    digest = pawl(sandbox, "rollback").partition("pawl approve ")[2].split()[0]
    pawl(sandbox, "approve", digest)
    assert "verifying plan" in pawl(sandbox, "run", digest)
    assert versions(sandbox) == ({OLD}, {OLD})
    assert f"rollback to Kubernetes {OLD}" in pawl(sandbox, "report")


def test_maintenance_is_not_mistaken_for_the_upgrade_before_it(sandbox: Path) -> None:
    assert "PAWL-P001" in pawl(sandbox, "maintain", "--renew-certificates", code=2)
    upgrade = pawl(sandbox, "upgrade", "--to", NEW, "--yes").partition("pawl report ")[2].split()[0]
    assert "Nothing was changed" in pawl(sandbox, "maintain", "--defragment-etcd", "--dry-run")
    pawl(sandbox, "maintain", "--defragment-etcd", "--yes")
    report = pawl(sandbox, "report")
    assert "maintenance (etcd defragmentation)" in report
    assert "The maintenance completed" in report
    assert f"come from run {upgrade}" in pawl(sandbox, "rollback")


def test_blocked_drain_scenario_reports_the_pdb_before_the_run(tmp_path: Path) -> None:
    plan, _, _ = demo(tmp_path, "blocked-drain").partition("> Preflight")
    assert "PodDisruptionBudget shop/checkout" in plan
    assert versions(tmp_path) == ({NEW}, {NEW})


def test_unannounced_outage_sets_the_exit_code_until_it_is_accepted(sandbox: Path) -> None:
    plan = json.loads(pawl(sandbox, "plan", "--to", NEW, "-o", "json"))
    pawl(sandbox, "approve", plan["digest"])
    pawl(sandbox, "run", "--no-wait", code=1)

    async def record_outage() -> None:
        async with open_session(sandbox / "pawl.yaml", offline=True) as session:
            last = session.journal.events(session.journal.runs()[0])[-1]
            outage = Outage(subject="a/Rollout/b", started=last.at - 20, ended=last.at)
            session.journal.append(
                OutageChanged(at=last.at, run=last.run, epoch=last.epoch, outage=outage)
            )

    anyio.run(record_outage)
    pawl(sandbox, "approve", plan["digest"], *{s["approval"] for s in plan["steps"]} - {""})
    retry = ("upgrade", "--to", NEW, "--yes")
    assert "Unannounced downtime: a/Rollout/b (20 s)" in pawl(sandbox, *retry, code=1)
    assert "completed with 1 incident (1 outage)" in pawl(sandbox, "report", code=1)
    run = pawl(sandbox, *retry, code=1).partition("pawl approve ")[2].split()[0]
    pawl(sandbox, "approve", run, "--reason", "unrelated")
    assert "Nothing to do" in pawl(sandbox, *retry)


def test_upgrade_without_a_terminal_approves_nothing(sandbox: Path) -> None:
    assert "pass --yes" in pawl(sandbox, "upgrade", "--to", NEW, code=1)
    assert "nothing to run" in pawl(sandbox, "run", code=4)


def test_upgrade_accepts_the_release_pins_of_plan(sandbox: Path) -> None:
    minor = NEW.rpartition(".")[0]
    output = pawl(sandbox, "upgrade", "--to", minor, f"--release={minor}={minor}.99", code=1)
    assert f"{minor}.99" in output


def test_upgrade_changes_nothing_if_the_plan_is_not_confirmed(sandbox: Path) -> None:
    code, output = upgrade_on_a_terminal(sandbox, "")
    assert (code, "Nothing was changed" in output) == (1, True)
    assert "nothing to run" in pawl(sandbox, "run", code=4)


def test_check_versions_reads_the_cluster_in_the_current_directory(sandbox: Path) -> None:
    assert f"Kubernetes {OLD} on" in pawl(sandbox, "check", "versions", "--at", "2027-01-01")


def test_upgrade_prompts_at_the_start_and_at_the_point_of_no_return(sandbox: Path) -> None:
    code, output = upgrade_on_a_terminal(sandbox, "y", "yes")
    assert (code, "without incidents" in output) == (0, True)
    assert versions(sandbox) == ({NEW}, {NEW})


def test_declining_the_point_of_no_return_pauses_while_rollback_is_possible(sandbox: Path) -> None:
    code, output = upgrade_on_a_terminal(sandbox, "y", "n")
    assert (code, "was declined" in output) == (1, True)
    assert "is unfinished" in pawl(sandbox, "maintain", "--reboot=always", "--yes", code=2)
    assert "was declined" in pawl(sandbox, "upgrade", "--to", NEW, "--yes", code=1)
    pawl(sandbox, "rollback", "--yes")
    refusal = pawl(sandbox, "upgrade", "--to", NEW, "--yes", code=2)
    pawl(sandbox, "approve", refusal.rpartition("pawl approve ")[2].split()[0], "--reason=fixed")
    assert versions(sandbox) == ({OLD}, {OLD})


def test_ctrl_c_at_the_point_of_no_return_stops_the_run_without_approving(sandbox: Path) -> None:
    code, output = upgrade_on_a_terminal(sandbox, "y", CTRL_C)
    assert (code, "continue with: pawl run" in output) == (130, True)
    assert "needs the approval" in pawl(sandbox, "run", "--no-wait", code=1)
    code, output = upgrade_on_a_terminal(sandbox, "y", argv=("run",))
    assert (code, "Finalization: control-plane-finalize" in output) == (0, True)


def test_maintenance_prompts_for_each_selected_node_even_after_a_pause(sandbox: Path) -> None:
    argv = ("maintain", "--reboot=always", "--node=worker-1,worker-3", "--confirm-nodes", "-y")
    code, output = upgrade_on_a_terminal(sandbox, "y", "n", argv=argv)
    assert (code, "node-worker-3 was declined" in output) == (1, True)
    assert upgrade_on_a_terminal(sandbox, "y", argv=("run",))[0] == 0


def test_command_that_needs_a_real_cluster_is_rejected(sandbox: Path) -> None:
    assert "selects the simulator" in pawl(sandbox, "config", "check", "--hosts", code=4)


def test_damaged_simulator_file_is_a_configuration_error(sandbox: Path) -> None:
    (sandbox / ".pawl/demo" / FILE_NAME).write_bytes(b"\x80\x04 not a cluster")
    assert "is not a simulated cluster" in pawl(sandbox, "status", code=4)


def test_demo_replaces_an_earlier_demo_but_no_other_directory(sandbox: Path) -> None:
    (journal := sandbox / ".pawl/demo/journal.db").touch()
    create(sandbox, SANDBOX, speed=SPEED)
    assert not journal.exists()
    (sandbox / "pawl.yaml").write_text("cluster: demo\n")
    with pytest.raises(ConfigError, match="is not empty"):
        create(sandbox, SANDBOX, speed=SPEED)
    assert (sandbox / "pawl.yaml").read_text() == "cluster: demo\n"


def test_demo_keeps_an_edited_configuration_and_its_journal(sandbox: Path) -> None:
    create(sandbox, SANDBOX, speed=2.5)  # only the speed differs
    (journal := sandbox / ".pawl/demo/journal.db").touch()
    edited = (sandbox / "pawl.yaml").read_text().replace("simulator:", "# simulator:")
    (sandbox / "pawl.yaml").write_text(edited)
    with pytest.raises(ConfigError, match="not an unmodified demo"):
        create(sandbox, SANDBOX, speed=SPEED)
    assert ((sandbox / "pawl.yaml").read_text(), journal.exists()) == (edited, True)


def test_configuration_with_real_hosts_is_not_simulated(sandbox: Path) -> None:
    config = sandbox / "pawl.yaml"
    config.write_text(config.read_text().replace("address: 198.18.", "address: 127.0."))
    assert "is not a simulated host" in pawl(sandbox, "status", code=4)


def test_environment_does_not_select_another_cluster_in_a_demo_directory(
    sandbox: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (production := sandbox / "production.yaml").touch()
    monkeypatch.chdir(sandbox)
    monkeypatch.setenv("PAWL_CONFIG", str(production))
    with pytest.raises(ConfigError, match="unset PAWL_CONFIG"):
        find_config(None)
    assert find_config(production) == production
    monkeypatch.setenv("PAWL_CONFIG", str(sandbox / "pawl.yaml"))
    assert find_config(None) == sandbox / "pawl.yaml"


def test_simulated_attributes_exist_in_the_real_session() -> None:
    assert [name for name in SIMULATED_ATTRIBUTES if not hasattr(Session, name)] == []


def test_simulated_cluster_is_reported_as_not_rehearsed(sandbox: Path) -> None:
    output = pawl(sandbox, "upgrade", "--to", NEW, "--yes", "--rehearse", code=3)
    assert "The plan was not rehearsed. This cluster is simulated" in output
    assert versions(sandbox) == ({OLD}, {OLD})
    assert (
        json.loads(pawl(sandbox, "check", "rehearse", "-o", "json", code=3))["verdict"]
        == "not-rehearsed"
    )


def test_gitops_plan_adds_a_rehearsal_only_on_request(sandbox: Path) -> None:
    (sandbox / "versions.auto.tfvars.json").write_text(json.dumps({"kubernetes": NEW}))
    assert "rehearsed" not in pawl(sandbox, "gitops", "plan", ".")
    comment = pawl(sandbox, "gitops", "plan", ".", "--rehearse", code=3)
    assert "| Result | The plan was not rehearsed. This cluster is simulated" in comment
