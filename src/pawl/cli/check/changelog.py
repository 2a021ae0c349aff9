"""`pawl check changelog`: list the release notes between versions and check which ones apply."""

import sys
import time
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import Parameter

from pawl.cli import exit_codes
from pawl.cli.dash import MAY_BE_DASH
from pawl.cli.options import OUTPUT, WAIVERS, Waivers
from pawl.cli.tabular import document
from pawl.core.model.errors import ConfigError
lazy from pawl.app.check.changelog import notes_between
lazy from pawl.app.check.waivers import acknowledge, load_acknowledgments
lazy from pawl.check.adapters.manifests.api_usage import uses
lazy from pawl.check.changelog import render
lazy from pawl.check.changelog.applicability import evaluate_notes
lazy from pawl.check.changelog.facts import Facts
lazy from pawl.cli.facts import load_facts
lazy from pawl.core.adapters.config import load_config
lazy from pawl.core.adapters.config.find import find_config_if_any, is_demo_config
lazy from pawl.core.model.dates import iso_date
lazy from pawl.core.model.release_notes import Acknowledgement, Checklist
lazy from pawl.core.release_data.store import default_release_data

Output = Literal["markdown", "json", "html"]


def changelog(
    since: Annotated[str, Parameter(help="Current version, such as 1.35 or 1.35.3.")],
    to: Annotated[str, Parameter(help="Target version, such as 1.37 or 1.37.2.")],
    /,
    *,
    source: Annotated[
        str,
        Parameter(help="CHANGELOG file, directory or URL to read (default: the local cache)."),
    ] = "",
    refresh: Annotated[
        bool, Parameter(help="Download the changelogs again, ignoring the cache.", negative=())
    ] = False,
    state: Annotated[
        Path | None,
        Parameter(help="Check the notes against saved output of `pawl status -o json`."),
    ] = None,
    config: Annotated[
        Path | None,
        Parameter(
            name=["--config", "-c"],
            help="Check the notes against the live cluster in this pawl.yaml (default without "
            "--state and --manifests: $PAWL_CONFIG or ./pawl.yaml).",
        ),
    ] = None,
    manifests: Annotated[
        tuple[str, ...],
        MAY_BE_DASH,
        Parameter(
            help="Check the notes against these manifest files, directories or charts (- for "
            "standard input); repeatable.",
            negative=(),
        ),
    ] = (),
    waivers: Waivers = None,
    ack: Annotated[
        tuple[str, ...],
        Parameter(help="Acknowledge the release note with this ID; repeatable.", negative=()),
    ] = (),
    by: Annotated[str, Parameter(help="Name of the person who acknowledges the notes.")] = "",
    note: Annotated[str, Parameter(help="Comment on how the notes were addressed.")] = "",
    output: Annotated[Output, OUTPUT] = "markdown",
) -> int:
    """List urgent release notes, breaking changes, removals and deprecations between versions.

    Exit codes: 0 no open notes, 2 notes need review, 3 a changelog or manifest could not be read.
    With --ack, pawl adds the notes to the waivers file, prints only a confirmation by default, and
    exits with code 0.

    For example:

        pawl check changelog 1.35 1.37 --config pawl.yaml
        pawl check changelog 1.35 1.37 --state status.json --manifests deploy/
        pawl check changelog 1.36.3 1.37.2 -o html > notes.html
        pawl check changelog 1.36 1.37 --ack 138572-57d9d1 --by Ada --note unused
    """
    notes = notes_between(since, to, source, refresh=refresh)
    file = waivers or _default_waivers_file(config)
    if ack:
        for acknowledgment in _build_acknowledgments(ack, {i.id for i in notes.items}, by, note):
            acknowledge(file, acknowledgment)
        if output == "markdown":
            print(f"{by} acknowledged {', '.join(ack)} in {file}")
            return exit_codes.DONE
    elif by or note:
        raise ConfigError("pawl check changelog", ["--by and --note require --ack ID"])
    facts = _load_facts(state, config, manifests, to)
    checklist = Checklist(
        source=since,
        target=to,
        notes=evaluate_notes(
            notes.items, facts, default_release_data(), load_acknowledgments(file)
        ),
        read=notes.read,
        unread=notes.unread,
        manifests_unread=facts.uses_unread,
    )
    match output:
        case "json":
            sys.stdout.write(document(checklist, "json"))
        case "html":
            sys.stdout.write(render.page(checklist))
        case _:
            from pawl.output.markdown import print_markdown

            print_markdown(render.markdown(checklist))
    if ack:
        return exit_codes.DONE
    if checklist.open:
        return exit_codes.REFUSED
    return exit_codes.INCOMPLETE if notes.unread or facts.uses_unread else exit_codes.DONE


def _load_facts(
    state: Path | None, config: Path | None, manifests: tuple[str, ...], target: str
) -> Facts:
    if not (state or config or manifests) and (found := find_config_if_any(None)):
        config = None if is_demo_config(found) else found
    observed = load_facts(state, config)
    objects, not_read = uses(manifests, target) if manifests else (None, ())
    return Facts(observed.state, objects, observed.in_use, observed.api, not_read)


def _build_acknowledgments(
    ids: tuple[str, ...], valid_ids: set[str], by: str, note: str
) -> tuple[Acknowledgement, ...]:
    problems = [f"--ack {name}: no release note with this ID exists between these versions"
                for name in ids if name not in valid_ids]  # fmt: skip
    if not by.strip():
        problems.append("--ack requires --by NAME to record who acknowledged the note")
    if problems:
        raise ConfigError("pawl check changelog", problems)
    today = iso_date(time.time())
    return tuple(Acknowledgement(item=name, by=by, at=today, note=note) for name in ids)


def _default_waivers_file(config: Path | None) -> Path:
    found = find_config_if_any(config)
    return Path(load_config(found, offline=True).findings.waivers if found else WAIVERS)
