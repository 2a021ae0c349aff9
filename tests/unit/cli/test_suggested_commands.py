"""Every suggested command works when copied, because it repeats the user's options."""

import re
import shlex
from pathlib import Path

import pytest
from command_reference import leaves

from pawl.cli.application import app
from pawl.cli.command_list import COMMANDS
from pawl.cli.main import main
from pawl.core.adapters.store import SqliteJournal
from pawl.core.model.events import Approved, RunEnded, RunStarted
from pawl.core.model.plan import Plan, Target
from pawl.core.planning.planner import plan as planned
from pawl.output import suggested
from support.cluster_states import cluster, config
from support.pki import CONFIG, credentials

SUGGESTED = re.compile(r"pawl [a-z][^`;.()\n]*?(?= \(|[`;.()\n]|, |$)")


class Workspace:
    """A pawl.yaml and its journal in a folder whose name has a space, run from another
    directory."""

    def __init__(self, at: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.file, self._capsys = at / "envs of" / "prod", capsys
        self.file.mkdir(parents=True)
        credentials(self.file)
        self.file /= "pawl"
        self.file.write_text(CONFIG)
        state = cluster()
        self.plan: Plan = planned(state, Target(kubernetes="1.37.0"), config(state))
        self.journal = SqliteJournal(self.file.parent / ".pawl" / "test" / "journal.db")
        self.journal.save_plan(self.plan)

    def pawl(self, *argv: str) -> str:
        """Run a command and return its stdout and stderr."""
        with pytest.raises(SystemExit):
            main([*argv])
        captured = self._capsys.readouterr()
        return str(captured.out + captured.err)


@pytest.fixture
def place(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Workspace:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PAWL_CONFIG", raising=False)
    return Workspace(tmp_path, capsys)


def _record_run(place: Workspace, outcome: str) -> None:
    digest = place.plan.digest
    place.journal.append(Approved(at=1e9, run="", digest=digest, name="plan", by="ana"))
    place.journal.append(RunStarted(at=1e9, run="run-1", plan=digest, operator="o"))
    why = "Fix that, then: pawl run."
    place.journal.append(RunEnded(at=1e9 + 60, run="run-1", outcome=outcome, why=why))


@pytest.mark.parametrize(
    ("argv", "outcome"),
    [
        (("approve", "DIGEST"), ""),
        (("approve", "DIGEST", "control-plane-finalize"), ""),
        (("run", "DIGEST", "--no-wait"), ""),
        (("run",), ""),
        (("runs",), ""),
        (("runs",), "failed"),
        (("runs", "pause"), "interrupted"),
        (("runs", "pause"), "done"),
        (("runs", "abort"), "aborted"),
        (("report", "run-2"), "done"),
        (("report",), ""),
    ],
)
def test_suggested_commands_include_the_given_config(
    place: Workspace, argv: tuple[str, ...], outcome: str
) -> None:
    if outcome:
        _record_run(place, outcome)
    words = [w.replace("DIGEST", place.plan.digest) for w in argv]
    output = place.pawl(*words, "--config", str(place.file))
    found = SUGGESTED.findall(output)
    assert found, output
    for command in found:
        assert shlex.split(command).count(str(place.file)) == 1, command


def test_suggested_command_runs_unchanged(place: Workspace) -> None:
    output = place.pawl("approve", place.plan.digest, "-c", str(place.file))
    _, _, command = output.splitlines()[-1].partition("next: ")
    words = shlex.split(command.partition(";")[0])
    assert words[:2] == ["pawl", "run"]
    assert "no such file" not in place.pawl(*words[1:], "--dry-run")


def test_suggested_commands_include_other_required_options(place: Workspace) -> None:
    _record_run(place, "failed")
    options = {"--config": "a.yaml", "--no-probe": ""}
    text = "pawl run run-1 or `pawl run`; pawl lint"
    assert suggested.with_user_options(text, options) == (
        "pawl run --config a.yaml --no-probe run-1 or `pawl run --config "
        "a.yaml --no-probe`; pawl lint"
    )


def test_json_output_is_not_rewritten(place: Workspace) -> None:
    _record_run(place, "failed")
    assert '"Fix that, then: pawl run."' in place.pawl(
        "runs", "-o", "json", "--config", str(place.file)
    )


def test_init_suggests_commands_with_the_new_config(place: Workspace) -> None:
    file = place.file.with_name("new.yaml")
    hosts = file.with_name("hosts.csv")
    hosts.write_text("cp-1,198.18.0.5,control-plane+etcd\n")
    kubeconfig = str(file.with_name("kubeconfig"))
    output = place.pawl("init", str(hosts), "--kubeconfig", kubeconfig, "-o", str(file))
    assert f"`pawl config check --config {shlex.quote(str(file))}`" in output


def test_option_table_lists_every_command_with_that_option() -> None:
    has: dict[str, set[str]] = {name: set() for name in suggested.COMMANDS_BY_OPTION}
    for _, name, _, _ in COMMANDS:
        for command, found in leaves(app[name], name):
            for argument in found.assemble_argument_collection():
                for option in set(argument.names) & has.keys():
                    has[option].add(command)
    for option, commands in has.items():
        assert commands ^ {*suggested.COMMANDS_BY_OPTION[option]} == set(), option


def test_options_are_added_to_a_subcommand_only_once() -> None:
    text = "pawl runs abort --config a.yaml run-1"
    assert suggested.with_user_options(text, {"--config": "a.yaml"}) == text
