"""Run each input in `tests/cases` through its command and compare with the expected results."""

import json
import shlex
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from cyclopts import App

from pawl.cli.commands.workloads import preview
from pawl.cli.commands.workloads import workloads as workloads_command
from pawl.cli.main import main
from support.cases import Case, cases, content
from support.workloads import reader

Result = tuple[str, bool]
"""One result of a command, in `# expect:` format, and whether a case is required to list it.

Informational results are checked only if the case lists them.
"""


def lint(document: Any, name: str) -> Iterator[Result]:
    for f in document["findings"]:
        mark = "fixed" if f["fixed"] else "waived" if f["waived"] else f["severity"]
        place = f"{f['path']}:{f['line']}".removeprefix(f"{name}:")
        thing = "/".join(word for word in (f["namespace"], f["name"]) if word)
        yield f"{place} {mark} {f['rule']} {f['kind']} {thing}".rstrip(), True
    for n in document["not_read"]:
        yield f"{n['path']}:{n['line']}".removeprefix(f"{name}:") + " not read", True


def workloads(document: Any, name: str) -> Iterator[Result]:
    for o in document["obstacles"]:
        resolution = o["resolution"] or o["severity"]
        forever = "forever " if o["blocks_forever"] else ""
        yield f"{o['code'].removeprefix('PAWL-')} {forever}{resolution}", o["severity"] != "info"
    for u in document["unread"]:
        yield f"not read {u['source'].removeprefix(name).lstrip(': ')}".rstrip(), True
    for w in document["workloads"]:
        yield f"method {w['key'].rpartition('/')[2]} {w['method']}", False


def changelog(document: Any, name: str) -> Iterator[Result]:
    del name
    for j in document["notes"]:
        numbers = " ".join(f"#{pr}" for pr in j["item"]["prs"])
        yield f"{j['item']['version']} {numbers} {j['verdict']}", True


COMMANDS: dict[str, tuple[str, Callable[[Any, str], Iterator[Result]]]] = {
    "lint": ("lint --kube-version 1.37 CASE", lint),
    "workloads": ("check workloads --surge all", workloads),
    "changelog": ("check changelog 1.36 1.37 --source CASE", changelog),
}
"""Maps each folder to its default command and the parser for that command's JSON output."""


INPUTS = [case for name in COMMANDS for case in cases(name)]


@pytest.mark.parametrize("case", INPUTS, ids=lambda c: f"{c.command}/{c.path.name}")
def test_command_output_matches_expectations(
    case: Case,
    request: pytest.FixtureRequest,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    if reasons := case.lines("open"):
        request.applymarker(pytest.mark.xfail(reason=reasons[0], strict=True))
    default_command, read = COMMANDS[case.command]
    workdir, name = case.copy_to(tmp_path)
    monkeypatch.chdir(workdir)
    (run,) = case.lines("run") or [default_command]
    words = [*(name if word == "CASE" else word for word in shlex.split(run)), "-o", "json"]
    if case.command == "workloads":
        _, bound, _ = App(default_command=workloads_command).parse_args(words[2:])
        code: object = preview(reader(case.path.read_text()), **bound.arguments)
    else:
        with pytest.raises(SystemExit) as exited:
            main(words)
        code = exited.value.code
    out = capsys.readouterr()
    assert out.out, out.err
    document = json.loads(out.out)
    expected = sorted(case.lines("expect"))
    assert sorted(w for w, must in read(document, name) if must or w in expected) == expected
    assert case.lines("exit") in ([], [str(code)])
    words = "\n".join(strings(document))
    for text in case.lines("contains"):
        assert text in words
    for text in case.lines("excludes"):
        assert text not in words
    assert content(workdir if case.path.is_dir() else workdir / name) == content(case.after())


def strings(value: object) -> Iterator[str]:
    """Yield every string in a JSON document."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from strings(inner)
