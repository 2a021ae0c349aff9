"""`pawl check versions`: show the cluster's support status and recommend the next upgrade."""

import sys
import time
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import Parameter

from pawl.cli import exit_codes
from pawl.cli.options import OUTPUT, SWITCH, Corrections
from pawl.cli.tabular import document
from pawl.core.model.plural import counted
from pawl.output.wrapping import wrap_for
lazy from pawl.app.check.release_data import load_release_data, release_data_for
lazy from pawl.app.planning.releases import known_releases
lazy from pawl.check.adapters.manifests import latest_patches
lazy from pawl.check.versions import (
    MinimumAges,
    VersionAdvice,
    advise,
    is_newer_patch,
    to_icalendar,
)
lazy from pawl.cli.facts import load_state
lazy from pawl.core.adapters.config import find_config_if_any, load_config
lazy from pawl.core.model.dates import is_iso_date, iso_date
lazy from pawl.core.model.errors import ConfigError, Unreachable
lazy from pawl.core.release_data.rows import minor_sort_key
lazy from pawl.core.rules.versions import running

Output = Literal["text", "json", "yaml", "ics"]
MAX_MIN_AGE_DAYS = 3650
"""Upper limit for --min-age and --min-patch-age. No supported release is this old."""
MAX_DATE = "2100-01-01"
"""Upper limit for --at. Every minor version up to that date is listed, so a distant date would
produce very long output."""


def versions(
    *,
    current: Annotated[str, Parameter(help="Current version, such as 1.35 or 1.35.3.")] = "",
    state: Annotated[
        Path | None,
        Parameter(help="Read the current version from saved output of `pawl status -o json`."),
    ] = None,
    config: Annotated[
        Path | None,
        Parameter(
            name=["--config", "-c"],
            help="Read the current version from this cluster. Defaults to ./pawl.yaml.",
        ),
    ] = None,
    min_age: Annotated[
        int, Parameter(help="Days after its .0 release before a minor version is recommended.")
    ] = 60,
    min_patch_age: Annotated[
        int, Parameter(help="Days after its release before a patch is recommended.")
    ] = 7,
    at: Annotated[
        str, Parameter(help="Evaluate as of this date instead of today, such as 2027-01-31.")
    ] = "",
    refresh: Annotated[
        bool, Parameter(help="Check the official release site for newer patches.", negative=())
    ] = False,
    details: Annotated[
        bool, SWITCH, Parameter(help="Also show three upgrade policies and a one-year calendar.")
    ] = False,
    corrections: Corrections = (),
    output: Annotated[Output, OUTPUT] = "text",
) -> int:
    """Show when support for the current version ends, and recommend the next upgrade.

    Works offline from the release data, and shows the age of that data.

    Exit codes: 0 the current minor version is supported, 1 it is out of support, 3 --refresh failed
    and the existing data was used.

    For example:

        pawl check versions --current 1.35.3
        pawl check versions --state status.json -o ics > kubernetes.ics
        pawl check versions --current 1.35 --refresh
    """
    problems = [
        f"{name} {days}: must be a number of days from 0 to {MAX_MIN_AGE_DAYS}"
        for name, days in (("--min-age", min_age), ("--min-patch-age", min_patch_age))
        if not 0 <= days <= MAX_MIN_AGE_DAYS
    ]
    if at and not is_iso_date(at):
        problems.append(f"--at {at!r} is not a valid date, such as 2027-01-31")
    elif at >= MAX_DATE:
        problems.append(f"--at {at} is too far in the future; use a date before {MAX_DATE}")
    if problems:
        raise ConfigError("pawl check versions", problems)
    if not (current or state):
        config = find_config_if_any(config)
    settings = load_config(config) if config else None
    release_data = (
        release_data_for(settings, corrections) if settings else load_release_data(corrections)
    )
    today = at or iso_date(time.time())
    refresh_error = ""
    if refresh:
        try:
            latest_patches.refresh(release_data.releases, iso_date(time.time()))
        except Unreachable as error:
            refresh_error = str(error)
            print(f"pawl: refresh failed: {refresh_error}", file=sys.stderr)
    rows, as_of = known_releases(release_data)
    running_versions: dict[str, tuple[str, ...]] = {}
    if (facts := load_state(state, config)) is not None:
        running_versions = running(facts)
        current = current or next(iter(running_versions.get("kube-apiserver", ())), "")
    if not current:
        raise ConfigError(
            "pawl check versions",
            ["specify the current version: --current 1.35.3, --state FILE or --config pawl.yaml"],
        )
    try:
        advice = advise(
            rows,
            current.removeprefix("v"),
            today,
            as_of,
            ages=MinimumAges(minor=min_age, patch=min_patch_age),
            running=running_versions,
            schedule=settings.policy.schedule if settings else None,
        )
    except (KeyError, ValueError) as error:
        newest = max((r.minor for r in rows if r.project == "kubernetes"), key=minor_sort_key)
        covered = (
            f"covers {release_data.oldest} to {newest} (use --refresh to check for newer releases)"
        )
        raise ConfigError(
            "pawl check versions", [f"{current!r} is not in the release data, which {covered}"]
        ) from error
    match output:
        case "json" | "yaml":
            out = document(advice, output)
        case "ics":
            out = to_icalendar(advice)
        case _:
            out = wrap_for(sys.stdout, render_text(advice, details=details))
    sys.stdout.write(out)
    if refresh_error:
        return exit_codes.INCOMPLETE
    is_unsupported = advice.days_left is not None and advice.days_left < 0
    return exit_codes.FINDINGS if is_unsupported else exit_codes.DONE


def render_text(advice: VersionAdvice, *, details: bool = False) -> str:
    """Render the support status and the recommendation. `details` adds policies and dates."""
    age = "newer than that date"
    if advice.age >= 0:
        age = f"{counted(advice.age, 'day')} old; update with --refresh"
    out = [f"Kubernetes {advice.current} on {advice.today} (release data of {advice.as_of}, {age})"]
    for component, component_versions in advice.running.items():
        out.append(f"  {component}: {', '.join(component_versions)}")
    if advice.days_left is None:
        out.append("  end of life: unknown")
    elif advice.days_left < 0:
        out.append(
            f"  OUT OF SUPPORT since {advice.end_of_life}, for {counted(-advice.days_left, 'day')}"
        )
    else:
        out.append(
            f"  supported until {advice.end_of_life}, {counted(advice.days_left, 'day')} left"
        )
    if advice.latest_patch and is_newer_patch(advice.latest_patch, advice.current):
        out.append(f"  latest patch of this minor version: {advice.latest_patch}")
    if details:
        out += _policies_and_calendar(advice)
    else:
        out.append("Add --details to compare upgrade policies and see the release calendar.")
    out += ["", f"Recommendation: {advice.next_step.advice}"]
    if advice.next_step.command:
        out.append(f"    {advice.next_step.command}")
    return "\n".join(out) + "\n"


def _policies_and_calendar(advice: VersionAdvice) -> list[str]:
    out = []
    for choice in advice.choices:
        when = f" on {choice.when}" if choice.when > advice.today else " now" if choice.when else ""
        head = f"{choice.target}{when}" if choice.target else "nothing to do"
        out += ["", f"{choice.title}: {head}"]
        for hop in choice.hops:
            age = f"{counted(hop.age, 'day')} old" if hop.age is not None else "age unknown"
            until = "out of support since" if hop.end_of_life < advice.today else "supported until"
            end = f"{until} {hop.end_of_life}" if hop.end_of_life else "end of life unknown"
            out.append(f"  {hop.minor}: {hop.release}, {age}, {end}")
        out += [f"  window: {choice.window}"] if choice.window else []
        out += [f"  - {reason}" for reason in choice.reasons]
    out += ["", "Next 12 months:"]
    for event in advice.calendar:
        out.append(f"  {event.day}{'' if event.certain else ' (expected)'}  {event.title}")
    return out
