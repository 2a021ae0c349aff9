"""Every command and setting that a message names exists.

The messages are collected from the source, so remedies that no other test triggers are covered too.
"""

import ast
import re
import shlex
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path

import msgspec
import pytest
from cyclopts import CoercionError, CycloptsError, MissingArgumentError

from pawl.cli.application import app
from pawl.cli.command_list import COMMANDS, SUBCOMMANDS
from pawl.core.model.findings import Code, Severity, Trait
from pawl.core.model.settings.config import Config
from support.paths import ROOT

SOURCE = ROOT / "src" / "pawl"
VALUE = "\N{OBJECT REPLACEMENT CHARACTER}"
"""Replaces each interpolated expression of an f-string."""
NAMES = "|".join([*(name for _, name, _, _ in COMMANDS), *map("|".join, SUBCOMMANDS.values())])
"""Includes subcommands, so that a message that omits their parent command is detected."""
BARE = re.compile(rf"(?m)(?:^|: |&& )pawl ((?:{NAMES})(?: [a-z-]+){{0,2}}(?: {VALUE})*)$")
QUOTED = re.compile(r"`pawl ([a-z][^`]*)`")
UNQUOTED = re.compile(rf"(?<!`)\bpawl ((?:{NAMES})(?: [^\s,;()`]+){{0,3}}?(?: --[a-z][\w-]*)+)")
SETTING = re.compile(r"(?<![\w./-])(?:policy|load_balancer|layout|probes)(?:\.[a-z_]+)+")


def text_of(node: ast.AST) -> str | None:
    if isinstance(node, ast.JoinedStr | ast.TemplateStr):
        return "".join(text_of(part) or VALUE for part in node.values)
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else None


def strings(node: ast.AST) -> Iterator[tuple[int, str]]:
    """Yield the line and text of each string, except for docstrings."""
    if (text := text_of(node)) is not None:
        yield getattr(node, "lineno", 0), text
    elif not (isinstance(node, ast.Expr) and text_of(node.value)):
        for child in ast.iter_child_nodes(node):
            yield from strings(child)


@cache  # Not a constant, which every pytest process would compute while it collects the tests.
def trees() -> dict[Path, ast.Module]:
    return {path.relative_to(SOURCE): ast.parse(path.read_text()) for path in SOURCE.rglob("*.py")}


@cache
def messages() -> list[tuple[str, str]]:
    found = [(f"{path}:{n}", text) for path, tree in trees().items() for n, text in strings(tree)]
    return found + [(f"texts:{code.name}", code.remedy) for code in Code]


def _is_code(node: ast.AST) -> bool:
    return isinstance(node, ast.Attribute) and getattr(node.value, "id", "") == "Code"


def commands(text: str) -> list[str]:
    return sorted({c for pattern in (QUOTED, UNQUOTED, BARE) for c in pattern.findall(text)})


def parse_error(command: str) -> str | None:
    """Return why the real parser rejects a command. Placeholders may replace or omit values."""
    words = shlex.split(re.split(r" [|>&] ", command)[0].replace("…", ""))
    known = [word for word in words if not re.fullmatch(rf"-+(\w+-)?{VALUE}", word)]
    for candidate in (known, [word for word in known if word != VALUE]):
        try:
            with suppress(MissingArgumentError):
                app.parse_args(candidate, exit_on_error=False, print_error=False)
            return None
        except CycloptsError as error:
            if isinstance(error, CoercionError) and re.search(rf"{VALUE}|\b[A-Z]+\b", command):
                return None
            message = str(error)
    return message


def test_every_command_in_a_message_is_accepted_by_the_parser() -> None:
    named = {command: place for place, text in messages() for command in commands(text)}
    assert len(named) > 60
    errors = {f"{place}: pawl {c}": e for c, place in named.items() if (e := parse_error(c))}
    assert errors == {}


@pytest.mark.parametrize(
    "message",
    [
        "Run `pawl consent pod/a`.",
        "Run `pawl plan --force`.",
        "Run `pawl artifact download etcd`.",
        "Then: pawl approve 4f2a --no-such-option.",
    ],
)
def test_command_that_does_not_exist_is_detected(message: str) -> None:
    (command,) = commands(message)
    assert parse_error(command)


def test_no_punctuation_is_attached_to_an_unquoted_command() -> None:
    """An operator who copies the command would pass the punctuation as part of an argument."""
    argument = rf'(?:--[\w-]+|"?[A-Z]+"?|{VALUE})'
    attached = re.compile(rf"(?<!`)\bpawl (?:{NAMES})(?: [a-z]+)?(?: {argument})*[.,;)](?!\S)")
    assert attached.search(f"Approve it: pawl approve {VALUE} {VALUE}.")
    assert [place for place, text in messages() if attached.search(text)] == []


def test_no_suggested_command_interpolates_a_value_without_quoting_it() -> None:
    programs = (
        "aws|chmod|chown|cp|crictl|etcdctl|git|helm|journalctl|kops|kubeadm|kubectl|mkdir|mv|pawl|"
        "rm|ssh|ssh-add|ssh-keygen|sudo|systemctl|terraform"
    )
    unquoted = re.compile(rf"`(?:{programs}) [^`]*{VALUE}")
    assert unquoted.search(text_of(ast.parse('f"Run `rm {path}`."', mode="eval").body))
    found = [
        f"{path}:{node.lineno}"
        for path, tree in trees().items()
        for node in ast.walk(tree)
        if isinstance(node, ast.JoinedStr) and unquoted.search(text_of(node))
    ]
    assert found == [], "use `suggestion` from pawl.core.model.commands"


def test_every_setting_in_a_message_exists() -> None:
    def paths(kind: msgspec.inspect.Type, prefix: str) -> Iterator[str]:
        for option in getattr(kind, "types", (kind,)):
            for field in getattr(option, "fields", ()):
                yield prefix + field.encode_name
                yield from paths(field.type, f"{prefix}{field.encode_name}.")

    settings = set(paths(msgspec.inspect.type_info(Config), ""))
    named = {s: place for place, text in messages() if " " in text for s in SETTING.findall(text)}
    assert len(named) > 20
    assert {s: place for s, place in named.items() if s not in settings} == {}


def test_remedy_offers_a_waiver_only_for_findings_that_can_be_waived() -> None:
    offers = set()
    for tree in trees().values():
        for call in (node for node in ast.walk(tree) if isinstance(node, ast.Call)):
            texts = [
                text_of(value) or "" for value in (*call.args, *(k.value for k in call.keywords))
            ]
            codes = [arg.attr for arg in call.args if _is_code(arg)]
            if any(re.search(r"\bwaive", text, re.I) for text in texts):
                offers.update(Code[name] for name in codes)
    offers.update(code for code in Code if re.search(r"\bwaive\b", code.remedy, re.I))
    assert offers
    assert [code for code in sorted(offers) if Trait.WAIVABLE not in code.traits] == []


def test_source_refers_to_findings_by_name() -> None:
    published = re.compile(r"PAWL-[A-Z]|\b(?:" + "|".join(code[5:] for code in Code) + r")\b")
    assert published.search("W117")
    files = {place.partition(":")[0] for place, text in messages() if published.search(text)}
    # The help of `pawl check waive` shows a code as an example.
    assert files == {"core/model/findings/catalog.py", "cli/commands/waive.py"}


def finding_calls() -> Iterator[tuple[Code, dict[str, ast.expr]]]:
    """Yield the code and arguments of each call that creates a finding with a literal name."""
    for tree in trees().values():
        for call in (node for node in ast.walk(tree) if isinstance(node, ast.Call)):
            if getattr(call.func, "id", "") in ("finding", "Finding", "Obstacle"):
                given = dict(zip(("code", "subject", "message", "remedy"), call.args, strict=False))
                given |= {str(keyword.arg): keyword.value for keyword in call.keywords}
                if isinstance(name := given.get("code"), ast.Attribute) and _is_code(name):
                    yield Code[name.attr], given


def test_no_finding_is_more_severe_than_its_catalog_entry() -> None:
    literal = [
        (code, Severity[name])
        for code, given in finding_calls()
        if "severity" in given
        for name in re.findall(r"Severity\.(\w+)", ast.unparse(given["severity"]))
    ]
    assert len(literal) > 10
    assert [code for code, severity in literal if severity.rank < code.severity.rank] == []


def test_every_blocker_that_a_check_lowers_has_a_warning_cost() -> None:
    """Without one, it would stay a blocker and refuse a plan needlessly."""
    lowered = {
        code
        for code, given in finding_calls()
        if given.keys() & {"warn", "resolved"}
        or ("severity" in given and ast.unparse(given["severity"]) != "Severity.BLOCKER")
    }
    assert len(lowered) > 40
    assert sorted(code.name for code in lowered if not code.may_be_lowered) == []


def test_no_module_changes_the_severity_of_a_copy() -> None:
    """That would bypass the catalog's costs. A lint finding gets its code only in a plan."""
    files = {
        str(path)
        for path, tree in trees().items()
        for call in ast.walk(tree)
        if isinstance(call, ast.Call)
        and any(keyword.arg == "severity" for keyword in call.keywords)
        and ast.unparse(call.func).endswith("replace")
    }
    lint = ("check/scan/", "check/adapters/manifests/")
    assert {f for f in files if not f.startswith(lint)} == {"core/model/findings/__init__.py"}


def test_catalog_names_a_command_if_a_specific_remedy_does() -> None:
    advised = {
        code
        for code, given in finding_calls()
        if "remedy" in given and any(QUOTED.search(text) for _, text in strings(given["remedy"]))
    }
    assert advised
    assert sorted(code.name for code in advised if not code.commands) == []


def test_findings_reference_states_the_harm_of_every_blocker() -> None:
    text = (SOURCE.parents[1] / "docs/reference/findings.md").read_text()
    entries = [entry for entry in re.split(r"(?m)^(?=##+ )", text) if entry.startswith("### PAWL-")]
    blockers = [entry for entry in entries if re.search(r"\*[^*]*[Bb]locker[^*]*\*", entry)]
    assert len(blockers) > 90
    assert [entry.split()[1] for entry in blockers if "\nHarm: " not in entry] == []
