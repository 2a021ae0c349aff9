"""The documentation matches the code and covers every command and setting."""

import re
import shlex
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest
from command_reference import leaves, reference
from cyclopts import App, CycloptsError, MissingArgumentError
from shard_records import write_record
from support_table import status_page

from pawl.cli.application import app
from pawl.cli.command_list import COMMANDS
from pawl.cli.main import split_verbosity
from pawl.core.model.settings.config import Config
from pawl.core.verify.analysis.catalog import CATALOG
from support.paths import ROOT

DOCS = "\n".join(p.read_text() for p in sorted((ROOT / "docs").rglob("*.md")))


def test_every_command_is_documented() -> None:
    shown = set(re.findall(r"(?m)(?:`|^)pawl ([\w-]+)", DOCS))
    assert {name for _, name, _, _ in COMMANDS} - shown == set()


def test_command_reference_is_up_to_date() -> None:
    page = (ROOT / "docs/reference/commands.md").read_text()
    assert page == reference(), "run `make pages`"


def test_support_matrix_is_up_to_date() -> None:
    assert (ROOT / "docs/reference/support.md").read_text() == status_page(), "run `make pages`"


def test_only_recorded_upgrades_are_listed_as_tested(tmp_path: Path) -> None:
    result: dict[str, object] = {"layout": "kubespray", "note": ""}
    result |= {"kubernetes": ["1.27.1", "1.28.2"], "etcd": ["3.5.9", "3.5.9"], "seconds": 61}
    result |= {"control_planes": 3, "etcd_members": 3, "etcd_writes": 9, "lost_writes": 0}
    result |= {"api_requests": 9, "failed_api_requests": 1}
    (tmp_path / "run.json").write_bytes(msgspec.json.encode(result))
    (records := tmp_path / "records").mkdir()
    write_record("layouts", "0123abcd", tmp_path, records)
    page = status_page(records)
    assert re.search(r"(?m)^\| `layouts` .* commit `0123abcd` \|$", page)
    assert re.search(r"(?m)^\| `faults` .* No record \|$", page)
    assert re.findall(r"\[([\d.]+ → [\d.]+)\]\(#shard-(\w+)", page) == [("1.27 → 1.28", "layouts")]
    assert "| 1 of 9 |" in page, "the results show the failed requests"


def test_every_variable_that_the_code_reads_is_documented() -> None:
    code = "".join(p.read_text() for p in (ROOT / "src").rglob("*.py"))
    page = (ROOT / "docs/reference/commands.md").read_text()
    read = set(re.findall(r"\bPAWL_[A-Z_]+\b", code))
    assert len(read) > 5
    assert [name for name in sorted(read) if f"`{name}`" not in page] == []


@pytest.mark.parametrize("target", ["demo", "test"])
def test_readme_names_the_two_make_commands(target: str) -> None:
    assert f"`make {target}`" in (ROOT / "README.md").read_text()
    assert re.search(rf"(?m)^{target}:", (ROOT / "Makefile").read_text())


def test_readme_or_home_page_links_to_every_page() -> None:
    linked = {
        page.parent / target
        for page in (ROOT / "README.md", ROOT / "docs/index.md")
        for target in re.findall(r"\]\(([^)#]+)", page.read_text())
    }
    assert set((ROOT / "docs").rglob("*.md")) - linked == set()


def test_real_demo_output_matches_the_current_format() -> None:
    """The sample is from a real run, so its times, counts and versions differ from the golden run.

    tests/slow/test_docs_examples.py checks the samples that come from the simulator.
    """
    page = (ROOT / "docs/tutorials/local-cluster.md").read_text()
    lines = re.findall(r"(?m)^ *\d[\w. ]*?  +(?:run|done).*", page)
    printed = _normalized((ROOT / "tests/golden/kubeadm/run.txt").read_text())
    assert len(lines) > 5
    assert [line for line in lines if _normalized(line.removesuffix(" …")) not in printed] == []


def _normalized(text: str) -> str:
    """Return the text without the parts that vary between runs."""
    text = re.sub(r"run \S+ (started|resumed)", r"run \1", text)
    text = re.sub(r"\d[\d.,]*(?: (?:h|min|s|ms)\b(?: \d+ (?:min|s)\b)?)?", "#", text)
    return re.sub(r"(?m)^ +", "", text)


def test_links_between_documents_resolve() -> None:
    pages = [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]
    headings = {p.resolve(): _anchors(p) for p in pages}
    for page in pages:
        for target, anchor in re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", page.read_text()):
            linked_page = (page.parent / target).resolve() if target else page.resolve()
            assert linked_page.exists(), f"{page.name} links to {target}, not there"
            if anchor:
                assert anchor in headings[linked_page], f"{page.name} links to {target}#{anchor}"


def _anchors(page: Path) -> set[str]:
    """Return the page's explicit anchors, and those that GitHub generates for its headings."""
    heads = re.findall(r"^#+ (.*)$", page.read_text(), re.MULTILINE)
    generated = {re.sub(r"[^\w\- ]", "", h.lower()).strip().replace(" ", "-") for h in heads}
    return generated | set(re.findall(r'<a id="([^"]+)">', page.read_text()))


def test_every_setting_is_documented() -> None:
    (schema,), components = msgspec.json.schema_components([Config], ref_template="#/$defs/{name}")
    assert schema
    page = (ROOT / "docs/reference/configuration.md").read_text()
    for name, section in components.items():
        for setting in section.get("properties", {}):
            assert f"`{setting}`" in page, (
                f"docs/reference/configuration.md lacks `{setting}` of {name}"
            )


def test_every_benchmark_is_documented() -> None:
    page = (ROOT / "docs/project/benchmarks.md").read_text()
    benches = [p.name for p in (ROOT / "bench").glob("[a-z]*.py")]
    assert len(benches) > 5
    assert [name for name in benches if f"| `bench/{name}` |" not in page] == []


def test_every_built_in_metric_check_is_documented() -> None:
    page = (ROOT / "docs/how-to/metric-checks.md").read_text()
    assert [g.name for g in CATALOG if f"`{g.name}`" not in page] == []


def _documented_commands() -> dict[str, list[str]]:
    """Return every command line in the docs, help texts and workflows, without shell syntax."""
    pages = {p.name: p.read_text() for p in [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]}
    pages |= {f"{p.parent.name}/{p.name}": p.read_text() for p in ROOT.glob("deploy/*/*.y*ml")}
    pages.update({f"pawl {n} --help": text for n, text in _help_texts(app)})
    names = {name for _, name, _, _ in COMMANDS}  # a sentence may begin with "pawl" too
    shown = {}
    for name, text in pages.items():
        for line in text.replace("\\\n", " ").splitlines():
            found = re.match(r"\s*(?:\$ |(?:- )?(?:run: )?)pawl ([a-z].*)", line)
            found = found or re.search(r"\| pawl ([a-z][^`|]*)", line)
            if not found or found[1].split()[0] not in names or re.search(r"[\[`]", found[1]):
                continue
            words = re.split(r" #| \|+ | >+ | && |  |; ", found[1].replace("…", ""))[0]
            shown[f"{name}: pawl {words}"] = shlex.split(re.sub(r"\$\([^)]*\)", "x", words))
    return shown


def _help_texts(command: App, path: str = "") -> Iterator[tuple[str, str]]:
    for word in command:
        if not word.startswith("-"):
            below, name = command[word], f"{path} {word}".strip()
            yield name, below.help or ""
            yield from _help_texts(below, name)


LEAVES = {path: c.help for _, name, _, _ in COMMANDS for path, c in leaves(app[name], name)}


def test_every_command_shows_an_example_that_fits_a_terminal() -> None:
    for name, text in LEAVES.items():
        examples = [line.strip() for line in text.splitlines() if f"pawl {name}" in line]
        assert examples, f"`pawl {name} --help` shows no example"
        assert [line for line in examples if len(line) > 78] == []


def test_documented_command_lines_parse() -> None:
    """Otherwise a reader could discover a nonexistent option in the middle of an incident."""
    commands, errors = _documented_commands(), {}
    assert len(commands) > 150
    for line, words in commands.items():
        try:
            app.parse_args(split_verbosity(words)[0], exit_on_error=False, print_error=False)
        except CycloptsError as error:
            errors[line] = str(error)
    assert errors == {}


def test_inline_command_mentions_parse() -> None:
    """An inline mention may omit required arguments."""
    text = re.sub(r"(?s)```.*?```", "", DOCS + (ROOT / "README.md").read_text())
    mentioned = set(re.findall(r"`pawl\s+([a-z][^`|>]*)", text))
    assert len(mentioned) > 50
    for words in mentioned:
        with suppress(MissingArgumentError):
            app.parse_args(shlex.split(words), exit_on_error=False, print_error=False)


def test_shell_blocks_and_docstrings_name_only_existing_commands() -> None:
    blocks = re.findall(r"(?s)```shell\n(.*?)```", DOCS + (ROOT / "README.md").read_text())
    named = set(re.findall(r"(?m)(?:^ *|[|&$] )pawl ([a-z][\w-]*)", "".join(blocks)))
    for path in (ROOT / "src").rglob("*.py"):
        named.update(re.findall(r"`pawl\s+([a-z][\w-]*)", path.read_text()))
    assert named == {name for _, name, _, _ in COMMANDS}


def test_readme_has_at_most_800_words() -> None:
    assert len((ROOT / "README.md").read_text().split()) <= 800
