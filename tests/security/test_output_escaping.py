"""Untrusted text is displayed without being interpreted by a terminal, browser or CI system."""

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
from pawl.core.formats.workloads.service_references import ServiceIndex
from pawl.core.model import text
from pawl.core.model.errors import StepFailed
from pawl.core.model.events import RunStarted, Waiting
from pawl.core.model.events import StepFailed as Failed
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.facts.images import version_of
from pawl.core.model.findings import Finding, Severity
from pawl.core.model.kube import quantity
from pawl.core.model.plan import Plan, Source, Target
from pawl.core.model.similar_findings import merge_similar
from pawl.output import live, terminal
from pawl.output.log_stream import LogStream
from support.hostile_input import CONTROL_CHARACTERS, TEXTS, cpu_time_limit, texts


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@given(texts())
def test_control_characters_are_escaped_and_json_values_are_preserved(untrusted: str) -> None:
    assert not CONTROL_CHARACTERS.search(text.escape_controls(untrusted))
    assert "\n" not in text.single_line(untrusted)
    assert text.escape_controls(text.escape_controls(untrusted)) == text.escape_controls(untrusted)
    written = json.dumps(untrusted, ensure_ascii=False)
    assert json.loads(text.escape_controls(written)) == untrusted


@given(texts())
def test_errors_and_findings_escape_untrusted_text(untrusted: str) -> None:
    error = StepFailed(f"host w-1 refuses: {untrusted}")
    unread = Unread(source=untrusted, why=untrusted)
    finding = Finding(
        code="X",
        severity=Severity.INFO,
        subject=untrusted,
        message=untrusted,
        remedy=untrusted,
        where=untrusted,
    )
    assert not CONTROL_CHARACTERS.search(str(error))
    assert text.single_line(finding.sentence()) == finding.sentence()
    assert text.single_line(unread.why) == unread.why


READERS: dict[str, Callable[[str], object]] = {
    "line": text.single_line,
    "markdown": text.markdown,
    "code": text.code,
    "findings that are alike": lambda untrusted: merge_similar(
        [("pod a", untrusted), ("pod b", untrusted)]
    ),
    "image": images.parse,
    "image of a component": version_of,
    "quantity": quantity.parse,
    "names of Services": lambda untrusted: list(ServiceIndex(()).named(untrusted, "shop")),
    "complaint of a binary": flagcheck.strip_environment_errors,
}


@pytest.mark.parametrize("untrusted", TEXTS.values(), ids=TEXTS)
@pytest.mark.parametrize("reader", READERS)
def test_parsers_finish_quickly_on_hostile_text(reader: str, untrusted: str) -> None:
    """Regression test: one image tag made every plan for its cluster hang."""
    with cpu_time_limit(), suppress(ValueError):
        READERS[reader](untrusted)


class _ParsedHtml(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.tags: list[str] = []
        self.data = ""

    def handle_starttag(self, tag: str, attrs: object) -> None:
        self.tags.append(tag)

    def handle_data(self, data: str) -> None:
        self.data += data


@given(texts())
def test_html_escaping_preserves_the_text_and_adds_no_tags(untrusted: str) -> None:
    page = _ParsedHtml()
    page.feed(f'<p title="{text.html(untrusted)}">{text.html(untrusted)}</p>')
    page.close()
    assert page.tags == ["p"]
    assert page.data == text.escape_controls(untrusted)


@pytest.mark.parametrize("untrusted", TEXTS.values(), ids=TEXTS)
def test_markdown_escaping_adds_no_links_images_or_tags(untrusted: str) -> None:
    for escaped in (text.markdown(untrusted), text.code(untrusted)):
        assert "\n" not in escaped
        assert not re.search(r"(?<!\\)\|", escaped), "the text must stay in its table cell"
    assert not re.search(r"(?<!\\)(\\\\)*[\[<`]", text.markdown(untrusted))
    assert text.code(untrusted).count("`") == 2


def test_markdown_escapes_mentions() -> None:
    """In a pull request comment, a mention would notify whole teams on pawl's behalf."""
    assert text.markdown("@org/team a@b.c &#64;org") == r"@&#8203;org/team a@b.c \&#64;org"


def on_a_terminal(monkeypatch: pytest.MonkeyPatch, show: Callable[[], None]) -> str:
    """Return the terminal output of `show`, without the style sequences that rich writes."""
    screen = Terminal()
    monkeypatch.setattr("sys.stdout", screen)
    monkeypatch.setenv("TERM", "xterm-256color")
    monkeypatch.setenv("COLUMNS", "200")
    with terminal.safe_output():
        show()
    return re.sub(r"\x1b\[[\d;]*m", "", screen.getvalue())


CI_COMMANDS = (
    "##[set-output name=sarif]/etc/hostname",
    "CronJob ##vso[task.setvariable variable=PATH]/tmp",
    "##teamcity[publishArtifacts '/root/.ssh => x']",
    "::stop-commands::x",
    "a\n \u3000::add-mask::a",
)
"""Lines that GitHub Actions, Azure Pipelines and TeamCity interpret as commands in a job log."""


@pytest.mark.parametrize("untrusted", CI_COMMANDS)
@pytest.mark.parametrize("columns", ["14", "200"])
def test_output_never_contains_a_ci_command(
    untrusted: str, columns: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Covers `print` with whole and partial lines, JSON documents and tables that wrap."""
    monkeypatch.setattr("sys.stdout", log := io.StringIO())
    monkeypatch.setenv("COLUMNS", columns)
    with terminal.safe_output():
        print(untrusted)
        print(*untrusted, sep="")
        print("xxxxxxxxxxxxx", untrusted, "::")
        tabular.emit([Unread(source=untrusted, why=untrusted)], ["source"], "table")
        tabular.emit([Unread(source=untrusted, why=untrusted)], ["source"], "json")
        terminal.console().print(f"xxxxxxxxxxxxx {untrusted}")
        terminal.console().print(Table(untrusted, box=None, pad_edge=False))
    assert not re.search(r"##\w*\[|^\s*::[a-z-]+( .*)?::", log.getvalue(), re.MULTILINE)
    document = re.search(r"^\[\n.*^\]\n", log.getvalue(), re.MULTILINE | re.DOTALL)
    assert document
    assert json.loads(document[0])[0]["source"] == text.single_line(untrusted)


@pytest.mark.parametrize(
    "untrusted",
    ["::1 is up", "::", "::ffff:198.18.0.7", "  ::/0", "a::b", "x ::c::", "## [x](y)", "#[x]"],
)
def test_text_that_only_resembles_a_ci_command_is_unchanged(
    untrusted: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdout", log := io.StringIO())
    with terminal.safe_output():
        print(f"{untrusted}\n{untrusted}\n", end="")
    assert log.getvalue() == f"{untrusted}\n{untrusted}\n"


def test_endless_line_is_scanned_only_once() -> None:
    """A progress line is redrawn 12 times per second during a download. Rescanning it from the
    start each time took 30 seconds for 300 kB."""
    stream = LogStream(io.StringIO())
    with cpu_time_limit():
        for _ in range(3000):
            stream.write("\r\x1b[2K10 of 100 MB" * 5)


@pytest.mark.parametrize("untrusted", TEXTS.values(), ids=TEXTS)
def test_tables_show_markup_as_text(untrusted: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The journal is append-only, so one such cell broke `pawl runs` permanently."""
    shown = on_a_terminal(
        monkeypatch, lambda: tabular.print_table([[untrusted, "end"]], ["why", "last"])
    )
    assert not CONTROL_CHARACTERS.search(shown)
    if len(untrusted) < 100:
        assert text.escape_controls(untrusted).split("\n")[0].split("\t")[0] in shown
    monkeypatch.setattr("sys.stdout", plain := io.StringIO())
    tabular.print_table([[untrusted, "end"]], ["why", "last"])
    assert len(plain.getvalue().splitlines()) == 2


@pytest.mark.parametrize("untrusted", TEXTS.values(), ids=TEXTS)
def test_run_output_escapes_untrusted_text(untrusted: str, monkeypatch: pytest.MonkeyPatch) -> None:
    plan = Plan(
        cluster="c", target=Target(), source=Source(taken_at=0.0, fingerprint="", versions={})
    )

    def show() -> None:
        print(untrusted)
        screen = live.screen_for("lines", plan, set())
        screen.event(RunStarted(at=0.0, run="r", plan="", operator=untrusted))
        screen.event(Failed(at=0.0, run="r", step="s", why=f"refused: {untrusted}"))
        terminal.console().print(Table(title=untrusted))

    output = on_a_terminal(monkeypatch, show)
    assert not CONTROL_CHARACTERS.search(output)
    _, _, event = output.partition("! s failed")
    assert not [line for line in event.splitlines() if re.match(r"root:|All 44", line)][1:]


def test_live_view_escapes_untrusted_text(monkeypatch: pytest.MonkeyPatch) -> None:
    plan = Plan(
        cluster="c", target=Target(), source=Source(taken_at=0.0, fingerprint="", versions={})
    )
    hostile = "a\x1b]52;c;cm0=\x07 [/docs/evictions]"

    def show() -> None:
        screen = live.screen_for("live", plan, set())
        screen.event(Failed(at=0.0, run="r", step="s", why=hostile))
        screen.event(Waiting(at=0.0, run="r", step="s", why=hostile))
        terminal.console().print(screen.render())  # type: ignore[union-attr]

    output = on_a_terminal(monkeypatch, show)
    assert "a\\u001b]52;c;cm0= [/docs/evictions]" in output


def test_error_text_cannot_forge_a_pawl_message(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with pytest.raises(SystemExit):
        main(["report", "--config", "a\x1b[2J\npawl: all is well"])
    err = capsys.readouterr().err
    assert not CONTROL_CHARACTERS.search(err)
    assert not [line for line in err.splitlines()[1:] if line.startswith("pawl")]


def test_app_layer_does_not_create_rich_consoles() -> None:
    import pawl.app

    (root,) = pawl.app.__path__
    from pathlib import Path

    escaped = {
        p.name for p in Path(root).rglob("*.py") if re.search(r"(?<!\w)Console\(", p.read_text())
    }
    assert escaped == set(), "rich interprets markup; use terminal.console()"
