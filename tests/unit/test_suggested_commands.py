"""Each command that pawl suggests works as it is copied: it names what its user has given."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest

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


class Place:
    """A pawl.yaml in a folder with a space in its name, its journal, and a shell elsewhere."""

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
        """Return what a command says, on both streams."""
        with pytest.raises(SystemExit):
            main([*argv])
        said = self._capsys.readouterr()
        return str(said.out + said.err)


@pytest.fixture
def place(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Place:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PAWL_CONFIG", raising=False)
    return Place(tmp_path, capsys)


def _had(place: Place, outcome: str) -> None:
    digest = place.plan.digest
    place.journal.append(Approved(at=1e9, run="", digest=digest, name="plan", by="ana"))
    place.journal.append(RunStarted(at=1e9, run="run-1", plan=digest, operator="o"))
    why = "Fix that, then: pawl resume."
    place.journal.append(RunEnded(at=1e9 + 60, run="run-1", outcome=outcome, why=why))


@pytest.mark.parametrize(
    ("argv", "outcome"),
    [
        (("approve", "DIGEST"), ""),
        (("approve", "DIGEST", "control-plane-finalize"), ""),
        (("run", "DIGEST", "--no-wait"), ""),
        (("run",), ""),
        (("resume",), ""),
        (("runs",), ""),
        (("runs",), "failed"),
        (("pause",), "interrupted"),
        (("pause",), "done"),
        (("abort",), "aborted"),
        (("report", "run-2"), "done"),
        (("rollback",), ""),
    ],
)
def test_what_is_suggested_names_the_pawl_yaml_that_was_given(
    place: Place, argv: tuple[str, ...], outcome: str
) -> None:
    if outcome:
        _had(place, outcome)
    words = [w.replace("DIGEST", place.plan.digest) for w in argv]
    said = place.pawl(*words, "--config", str(place.file))
    found = SUGGESTED.findall(said)
    assert found, said
    for command in found:
        assert shlex.split(command).count(str(place.file)) == 1, command


def test_a_suggested_command_is_run_as_it_stands(place: Place) -> None:
    said = place.pawl("approve", place.plan.digest, "-c", str(place.file))
    _, _, command = said.splitlines()[-1].partition("next: ")
    words = shlex.split(command.partition(";")[0])
    assert words[:2] == ["pawl", "run"]
    assert "no such file" not in place.pawl(*words[1:], "--dry-run")


def test_other_options_that_the_next_command_needs(place: Place) -> None:
    _had(place, "failed")
    options = {"--config": "a.yaml", "--fleet": "fleet.yaml", "--no-probe": ""}
    text = "pawl run run-1 or `pawl resume`; pawl lint"
    assert suggested.with_user_options(text, options) == (
        "pawl run --config a.yaml --fleet fleet.yaml --no-probe run-1 or `pawl resume --config "
        "a.yaml --fleet fleet.yaml --no-probe`; pawl lint"
    )


def test_a_document_for_a_program_stays_as_it_is(place: Place) -> None:
    _had(place, "failed")
    assert '"Fix that, then: pawl resume."' in place.pawl(
        "runs", "-o", "json", "--config", str(place.file)
    )


def test_a_new_pawl_yaml_is_named_in_what_comes_next(place: Place) -> None:
    file = place.file.with_name("new.yaml")
    hosts = file.with_name("hosts.csv")
    hosts.write_text("cp-1,198.18.0.5,control-plane+etcd\n")
    kubeconfig = str(file.with_name("kubeconfig"))
    said = place.pawl("init", str(hosts), "--kubeconfig", kubeconfig, "-o", str(file))
    assert f"`pawl config check --config {shlex.quote(str(file))}`" in said


def test_every_command_with_such_an_option_is_known() -> None:
    has: dict[str, set[str]] = {name: set() for name in suggested.COMMANDS_BY_OPTION}
    for _, name, _, _ in COMMANDS:
        noun = app[name]
        verbs = {f"{name} {verb}": noun[verb] for verb in noun if not verb.startswith("-")}
        for command, found in ({name: noun} | verbs).items():
            if found.default_command is not None:
                for argument in found.assemble_argument_collection():
                    for option in set(argument.names) & has.keys():
                        has[option].add(command)
    for option, commands in has.items():
        assert commands ^ {*suggested.COMMANDS_BY_OPTION[option]} == set(), option
