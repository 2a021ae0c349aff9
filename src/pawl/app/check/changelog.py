"""Read the release notes between two versions from upstream CHANGELOG files or the release data."""

from functools import partial
from typing import NamedTuple

import anyio

from pawl.check.adapters.manifests import changelogs
from pawl.check.changelog.parse import NEWEST_PATCH, between, missing_release, without_superseded
from pawl.check.changelog.shipped import UrgentNotes, urgent
from pawl.core.adapters.download_retries import OPTIONAL
from pawl.core.model.errors import ConfigError, Unreachable
from pawl.core.model.release_notes import URGENT, ReleaseNote
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.release_data.store import ReleaseData, default_release_data


class LoadedNotes(NamedTuple):
    """The release notes for a version range, and the sources they were loaded from."""

    items: tuple[ReleaseNote, ...]
    read: tuple[str, ...]
    """The changelog files or URLs from which the release notes were read."""
    unread: tuple[str, ...]
    """An error for each changelog that is missing or outdated. Only the urgent notes in the release
    data are available for those minor versions."""


def notes_between(since: str, to: str, source: str = "", *, refresh: bool = False) -> LoadedNotes:
    """Return the release notes after version `since`, up to and including version `to`.

    Args:
        since: A minor version or a patch release.
        to: A minor version or a patch release.
        source: A file, directory or URL with the changelogs. Defaults to the cache.
        refresh: Download the changelogs again instead of using the cache.

    Raises:
        ConfigError: The versions do not form a valid upgrade range.
    """
    first, last = _parse_range(since, to)
    texts, read, unread, missing = [], [], [], set()
    for number in range(first.minor, last.minor + 1):
        minor = Minor(first.major, number)
        try:
            text, where = changelogs.read(str(minor), source, refresh=refresh)
        except Unreachable as error:
            # The starting minor's changelog is only needed when starting from a specific patch.
            if number > first.minor or since.count(".") == 2:
                unread.append(str(error))
                missing.add(minor)
            continue
        if release := missing_release(text, first, last, minor):
            unread.append(
                f"{where} is outdated and has no notes for {release}; update it with --refresh"
            )
            missing.add(minor)
        texts.append(text)
        read.append(where)
    items = between(texts, first, last)
    loaded_ids = {i.id for i in items}
    for item in urgent(default_release_data(), first, last).items:
        # A plan can block on the note of a pre-release, which a changelog need not contain.
        is_needed = minor_of(item.version) in missing or Version.parse(item.version).pre
        if is_needed and item.id not in loaded_ids:
            items += (item,)
    return LoadedNotes(without_superseded(items), tuple(read), tuple(unread))


async def urgent_notes(
    release_data: ReleaseData, since: Version, to: Version, *, download: bool
) -> UrgentNotes:
    """Return the urgent notes of an upgrade, and the releases whose notes are unavailable.

    Notes that the release data lacks come from local changelogs. With `download`, a changelog that
    is missing or outdated is downloaded first.
    """
    shipped = urgent(release_data, since, to)
    last = str(to.minor_line)
    download = download and changelogs.is_remote()
    texts, incomplete = [], set()
    for minor in (*shipped.missing, last) if shipped.newer else shipped.missing:
        text = changelogs.read_local(minor)
        if download and missing_release(text, since, to, Minor.parse(minor)):
            fetch = partial(changelogs.read, minor, refresh=True, retries=OPTIONAL)
            try:
                text, _ = await anyio.to_thread.run_sync(fetch, abandon_on_cancel=True)
            except Unreachable:
                download = False  # PAWL-K002 reports the gap. Do not wait for the server again.
        if missing_release(text, since, to, Minor.parse(minor)):
            incomplete.add(minor)
        texts.append(text)
    known = {item.id for item in shipped.items}
    more = [i for i in between(texts, since, to) if i.category in URGENT and i.id not in known]
    return UrgentNotes(
        items=without_superseded((*shipped.items, *more)),
        missing=tuple(minor for minor in shipped.missing if minor in incomplete),
        newer=shipped.newer if last in incomplete else (),
    )


def _parse_range(since: str, to: str) -> tuple[Version, Version]:
    """Parse both ends of a version range, treating a minor version as its latest patch.

    Raises:
        ConfigError: A version is invalid, or the range is empty or spans major versions.
    """

    def version(text: str) -> Version:
        if text.lstrip("v").count(".") == 1:
            minor = Minor.parse(text)
            return Version(minor.major, minor.minor, NEWEST_PATCH)
        return Version.parse(text)

    try:
        first, last = version(since), version(to)
    except ValueError as error:
        raise ConfigError("pawl check changelog", [str(error)]) from error
    if not first < last:
        newest = " (its latest patch)" if first.patch == NEWEST_PATCH else ""
        raise ConfigError("pawl check changelog", [f"{to} is not newer than {since}{newest}"])
    if first.major != last.major:
        raise ConfigError(
            "pawl check changelog", [f"{to} and {since} have different major versions"]
        )
    return first, last
