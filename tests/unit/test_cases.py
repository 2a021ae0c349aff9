"""Every input of `tests/cases` through its command: it says the right answer, and no more."""

from __future__ import annotations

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

Told = tuple[str, bool]
"""One thing that a command said, as it stands behind `# expect:`, and whether a case must name it.
What is only information is checked where a case asks for it."""


def lint(document: Any, name: str) -> Iterator[Told]:
    for f in document["findings"]:
        mark = "fixed" if f["fixed"] else "waived" if f["waived"] else f["severity"]
        place = f"{f['path']}:{f['line']}".removeprefix(f"{name}:")
        thing = "/".join(word for word in (f["namespace"], f["name"]) if word)
        yield f"{place} {mark} {f['rule']} {f['kind']} {thing}".rstrip(), True
    for n in document["not_read"]:
        yield f"{n['path']}:{n['line']}".removeprefix(f"{name}:") + " not read", True


def workloads(document: Any, name: str) -> Iterator[Told]:
    for o in document["obstacles"]:
        way = o["resolution"] or o["severity"]
        forever = "forever " if o["forever"] else ""
        yield f"{o['code']} {forever}{way}", o["severity"] != "info"
    for u in document["unread"]:
        yield f"not read {u['source'].removeprefix(name).lstrip(': ')}".rstrip(), True
    for w in document["workloads"]:
        yield f"method {w['key'].rpartition('/')[2]} {w['method']}", False


def changelog(document: Any, name: str) -> Iterator[Told]:
    del name
    for j in document["judged"]:
        numbers = " ".join(f"#{pr}" for pr in j["item"]["prs"])
        yield f"{j['item']['version']} {numbers} {j['verdict']}", True


COMMANDS: dict[str, tuple[str, Callable[[Any, str], Iterator[Told]]]] = {
    "lint": ("lint --kube-version 1.37 CASE", lint),
    "workloads": ("workloads --surge all", workloads),
    "changelog": ("changelog 1.36 1.37 --source CASE", changelog),
}
"""Folder -> what is run where a case does not say it, and how its JSON reads."""


INPUTS = [case for name in COMMANDS for case in cases(name)]


@pytest.mark.parametrize("case", INPUTS, ids=lambda c: f"{c.command}/{c.path.name}")
def test_the_answer_is_right(
    case: Case,
    request: pytest.FixtureRequest,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    if reasons := case.lines("open"):
        request.applymarker(pytest.mark.xfail(reason=reasons[0], strict=True))
    usual, read = COMMANDS[case.command]
    there, name = case.copy_to(tmp_path)
    monkeypatch.chdir(there)
    (run,) = case.lines("run") or [usual]
    words = [*(name if word == "CASE" else word for word in shlex.split(run)), "-o", "json"]
    if case.command == "workloads":
        _, bound, _ = App(default_command=workloads_command).parse_args(words[1:])
        code: object = preview(reader(case.path.read_text()), **bound.arguments)
    else:
        with pytest.raises(SystemExit) as ended:
            main(words)
        code = ended.value.code
    out = capsys.readouterr()
    assert out.out, out.err
    document = json.loads(out.out)
    wanted = sorted(case.lines("expect"))
    assert sorted(w for w, must in read(document, name) if must or w in wanted) == wanted
    assert case.lines("exit") in ([], [str(code)])
    words = "\n".join(strings(document))
    for text in case.lines("says"):
        assert text in words
    for text in case.lines("says not"):
        assert text not in words
    assert content(there if case.path.is_dir() else there / name) == content(case.after())


def strings(value: object) -> Iterator[str]:
    """Every text of a document."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from strings(inner)
