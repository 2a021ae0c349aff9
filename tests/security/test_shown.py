"""What somebody says is shown to a person, and is no order to what shows it."""

from __future__ import annotations

import io
import json
import re
from collections.abc import Callable
from contextlib import suppress
from html.parser import HTMLParser

import pytest
from hypothesis import given
from rich.table import Table

from pawl.check.inventory import images
from pawl.cli import tabular
from pawl.cli.main import main
from pawl.core.adapters.hosts import flagcheck
from pawl.core.drain.inventory import quantity
from pawl.core.drain.inventory.service_references import ServiceIndex
from pawl.core.model import text
from pawl.core.model.errors import StepFailed
from pawl.core.model.events import RunStarted
from pawl.core.model.events import StepFailed as Failed
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.facts.images import version_of
from pawl.core.model.findings import Finding, Severity
from pawl.core.model.plan import Plan, Source, Target
from pawl.core.model.similar_findings import merge_similar
from pawl.output import live, terminal
from pawl.output.log_stream import LogStream
from support.hostile_input import STEERS, TEXTS, soon, texts


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@given(texts())
def test_no_text_steers_a_terminal_and_json_keeps_its_value(said: str) -> None:
    assert not STEERS.search(text.escape_controls(said))
    assert "\n" not in text.single_line(said)
    assert text.escape_controls(text.escape_controls(said)) == text.escape_controls(said)
    written = json.dumps(said, ensure_ascii=False)
    assert json.loads(text.escape_controls(written)) == said


@given(texts())
def test_sentences_of_pawl_are_clean_whoever_has_said_a_part(said: str) -> None:
    error = StepFailed(f"host w-1 refuses: {said}")
    unread = Unread(source=said, why=said)
    finding = Finding(
        code="X", severity=Severity.INFO, subject=said, message=said, remedy=said, where=said
    )
    assert not STEERS.search(str(error))
    assert text.single_line(finding.sentence()) == finding.sentence()
    assert text.single_line(unread.why) == unread.why


READERS: dict[str, Callable[[str], object]] = {
    "line": text.single_line,
    "markdown": text.markdown,
    "code": text.code,
    "findings that are alike": lambda said: merge_similar([("pod a", said), ("pod b", said)]),
    "image": images.parse,
    "image of a component": version_of,
    "quantity": quantity.parse,
    "names of Services": lambda said: list(ServiceIndex(()).named(said, "shop")),
    "complaint of a binary": flagcheck.strip_environment_errors,
}


@pytest.mark.parametrize("said", TEXTS.values(), ids=TEXTS)
@pytest.mark.parametrize("reader", READERS)
def test_no_text_keeps_pawl_busy(reader: str, said: str) -> None:
    """An image's tag kept every plan of its cluster from being made, for ever."""
    with soon(), suppress(ValueError):
        READERS[reader](said)


class _Seen(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.tags: list[str] = []
        self.data = ""

    def handle_starttag(self, tag: str, attrs: object) -> None:
        self.tags.append(tag)

    def handle_data(self, data: str) -> None:
        self.data += data


@given(texts())
def test_html_holds_the_text_and_no_tag_of_it(said: str) -> None:
    page = _Seen()
    page.feed(f'<p title="{text.html(said)}">{text.html(said)}</p>')
    page.close()
    assert page.tags == ["p"]
    assert page.data == text.escape_controls(said)


@pytest.mark.parametrize("said", TEXTS.values(), ids=TEXTS)
def test_markdown_has_no_link_image_or_tag_of_it(said: str) -> None:
    for made in (text.markdown(said), text.code(said)):
        assert "\n" not in made
        assert not re.search(r"(?<!\\)\|", made), "it stays in its cell"
    assert not re.search(r"(?<!\\)(\\\\)*[\[<`]", text.markdown(said))
    assert text.code(said).count("`") == 2


def test_markdown_mentions_nobody() -> None:
    """In a comment on a pull request that would notify whole teams, in pawl's name."""
    assert text.markdown("@org/team a@b.c &#64;org") == r"@&#8203;org/team a@b.c \&#64;org"


def on_a_terminal(monkeypatch: pytest.MonkeyPatch, show: Callable[[], None]) -> str:
    """What reaches the terminal, without the sequences that rich writes for colours and places."""
    screen = Terminal()
    monkeypatch.setattr("sys.stdout", screen)
    monkeypatch.setenv("TERM", "xterm-256color")
    monkeypatch.setenv("COLUMNS", "200")
    with terminal.safe_output():
        show()
    return re.sub(r"\x1b\[[\d;]*m", "", screen.getvalue())


LOGGED = (
    "##[set-output name=sarif]/etc/hostname",
    "CronJob ##vso[task.setvariable variable=PATH]/tmp",
    "##teamcity[publishArtifacts '/root/.ssh => x']",
    "::stop-commands::x",
    "a\n \u3000::add-mask::a",
)
"""What GitHub, Azure and TeamCity take for commands where a job prints it."""


@pytest.mark.parametrize("said", LOGGED)
@pytest.mark.parametrize("columns", ["14", "200"])
def test_nothing_that_is_shown_is_a_command_to_a_ci_system(
    said: str, columns: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each writes lines of its own: `print`, piece by piece too, a document, a table that wraps."""
    monkeypatch.setattr("sys.stdout", log := io.StringIO())
    monkeypatch.setenv("COLUMNS", columns)
    with terminal.safe_output():
        print(said)
        print(*said, sep="")
        print("xxxxxxxxxxxxx", said, "::")
        tabular.emit([Unread(source=said, why=said)], ["source"], "table")
        tabular.emit([Unread(source=said, why=said)], ["source"], "json")
        terminal.console().print(f"xxxxxxxxxxxxx {said}")
        terminal.console().print(Table(said, box=None, pad_edge=False))
    assert not re.search(r"##\w*\[|^\s*::[a-z-]+( .*)?::", log.getvalue(), re.MULTILINE)
    document = re.search(r"^\[\n.*^\]\n", log.getvalue(), re.MULTILINE | re.DOTALL)
    assert document
    assert json.loads(document[0])[0]["source"] == text.single_line(said)


@pytest.mark.parametrize(
    "said",
    ["::1 is up", "::", "::ffff:198.18.0.7", "  ::/0", "a::b", "x ::c::", "## [x](y)", "#[x]"],
)
def test_what_is_no_command_stays_as_it_is(said: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdout", log := io.StringIO())
    with terminal.safe_output():
        print(f"{said}\n{said}\n", end="")
    assert log.getvalue() == f"{said}\n{said}\n"


def test_a_line_without_end_is_read_once() -> None:
    """A living line on a terminal is drawn anew 12 times a second, for as long as a download takes,
    and read from its start each time: 300 kB of it took half a minute."""
    stream = LogStream(io.StringIO())
    with soon():
        for _ in range(3000):
            stream.write("\r\x1b[2K10 of 100 MB" * 5)


@pytest.mark.parametrize("said", TEXTS.values(), ids=TEXTS)
def test_tables_show_markup_as_text(said: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """One such cell broke `pawl runs` for ever: the journal is append-only."""
    shown = on_a_terminal(
        monkeypatch, lambda: tabular.print_table([[said, "end"]], ["why", "last"])
    )
    assert not STEERS.search(shown)
    if len(said) < 100:
        assert text.escape_controls(said).split("\n")[0].split("\t")[0] in shown
    monkeypatch.setattr("sys.stdout", plain := io.StringIO())
    tabular.print_table([[said, "end"]], ["why", "last"])
    assert len(plain.getvalue().splitlines()) == 2


@pytest.mark.parametrize("said", TEXTS.values(), ids=TEXTS)
def test_a_run_shows_what_was_said_as_text(said: str, monkeypatch: pytest.MonkeyPatch) -> None:
    plan = Plan(
        cluster="c", target=Target(), source=Source(taken_at=0.0, fingerprint="", versions={})
    )

    def show() -> None:
        print(said)
        screen = live.screen_for("lines", plan, set())
        screen.event(RunStarted(at=0.0, run="r", plan="", operator=said))
        screen.event(Failed(at=0.0, run="r", step="s", why=f"refused: {said}"))
        terminal.console().print(Table(title=said))

    told = on_a_terminal(monkeypatch, show)
    assert not STEERS.search(told)
    _, _, event = told.partition("! s failed")
    assert not [line for line in event.splitlines() if re.match(r"root:|All 44", line)][1:]


def test_the_view_of_a_run_draws_texts_as_they_are(monkeypatch: pytest.MonkeyPatch) -> None:
    plan = Plan(
        cluster="c", target=Target(), source=Source(taken_at=0.0, fingerprint="", versions={})
    )
    said = "a\x1b]52;c;cm0=\x07 [/docs/evictions]"

    def show() -> None:
        screen = live.screen_for("live", plan, set())
        screen.event(Failed(at=0.0, run="r", step="s", why=said))
        screen._last = said  # type: ignore[union-attr]
        terminal.console().print(screen._render())  # type: ignore[union-attr]

    told = on_a_terminal(monkeypatch, show)
    assert "a\\u001b]52;c;cm0= [/docs/evictions]" in told


def test_an_error_of_a_command_cannot_write_a_line_of_pawls_own(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with pytest.raises(SystemExit):
        main(["report", "--config", "a\x1b[2J\npawl: all is well"])
    err = capsys.readouterr().err
    assert not STEERS.search(err)
    assert not [line for line in err.splitlines()[1:] if line.startswith("pawl")]


def test_every_console_comes_from_the_outlet() -> None:
    import pawl.app

    (root,) = pawl.app.__path__
    from pathlib import Path

    made = {
        p.name for p in Path(root).rglob("*.py") if re.search(r"(?<!\w)Console\(", p.read_text())
    }
    assert made == set(), "rich reads markup, and obeys what text holds: outlet.console()"
