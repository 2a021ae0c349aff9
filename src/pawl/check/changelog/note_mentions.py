"""Extract the flags, feature gates, API versions and other identifiers from a release note.

A note can be dismissed only if everything that it mentions was checked. Identifiers that pawl
cannot look up are therefore collected separately, in `others`.
"""

import re
from dataclasses import dataclass

from pawl.core.model.release_notes import ReleaseNote
from pawl.core.model.settings.layout import CONTROL_PLANE, WORKER
from pawl.core.release_data.rows import Api, minor_sort_key
from pawl.core.release_data.store import ReleaseData

INSPECTED_COMPONENTS = frozenset({*CONTROL_PLANE, *WORKER, "etcd"})
"""The components whose flags and configuration pawl reads from the hosts."""

_COMPONENT = re.compile(
    r"\b(kube-apiserver|kube-controller-manager|kube-scheduler|kube-proxy|kubelet|kubeadm"
    r"|cloud-controller-manager|kubectl|etcd)\b",
    re.I,
)
_FLAG = re.compile(r"(?<![\w-])--([a-z][a-z0-9]+(?:-[a-z0-9]+)*)")
_WORD = re.compile(r"\b[A-Z][A-Za-z0-9]{3,}\b")
_VERSION = r"v\d+(?:(?:alpha|beta)\d+)?"
_API = re.compile(rf"\b((?:[a-z0-9-]+\.)*[a-z0-9-]+/{_VERSION})\b")
_BARE = re.compile(r"(?<![\w/.-])(v\d+(?:alpha|beta)\d+)\b(?![\w-])")
"""Matches an API version without a group, as in "remove all `v1alpha2` objects"."""
_QUOTED = re.compile(r"`([^`\s]+)`")
_IDENTIFIER = re.compile(r"\b(?:\w*[a-z0-9][A-Z]\w*|[A-Za-z]\w*_\w+)\b")
"""Matches code identifiers in a release note, which unlike ordinary words contain a capital letter
or an underscore."""
_PLAIN = re.compile(r"v?\d+(\.\d+)*|true|false|feature-gates|runtime-config|[a-z]+")
"""Matches quoted words in a release note that are too generic to look up in a cluster, such as
versions and booleans."""
_GENERAL = ("feature-gates", "runtime-config")


@dataclass(frozen=True, slots=True)
class Mentions:
    """The components, flags, feature gates, APIs and kinds that a release note mentions.

    `flags` have no leading dashes. `apis` have the form "group/version", even if the note only
    mentions the version.
    """

    components: frozenset[str]
    flags: frozenset[str]
    gates: frozenset[str]
    apis: frozenset[str]
    kinds: frozenset[str]
    others: tuple[str, ...]

    @property
    def runs(self) -> frozenset[str]:
        return self.components & INSPECTED_COMPONENTS


def extract_mentions(text: str, release_data: ReleaseData) -> Mentions:
    """Return the components, flags, feature gates and APIs mentioned in a release note."""
    words = set(_WORD.findall(text))
    gates = words & release_data.by_gate.keys()
    apis = frozenset(_API.findall(text))
    bare = _resolve_bare_versions(text, apis, words, release_data)
    apis |= frozenset(api for found in bare.values() for api in found)
    flags = frozenset(_FLAG.findall(text))
    groups = {api.rpartition("/")[0] for api in apis}
    known_kinds = {row.kind for row in release_data.apis if row.group in groups}
    checkable = {*gates, *known_kinds, *groups, *apis, *(v for v, found in bare.items() if found)}
    identifiers = [m.removeprefix("--").partition("=")[0] for m in _QUOTED.findall(text)]
    identifiers += [*_IDENTIFIER.findall(text), *(v for v, found in bare.items() if not found)]
    others = dict.fromkeys(
        word
        for word in identifiers
        if word not in checkable
        and word not in flags
        and not _PLAIN.fullmatch(word)
        and not _COMPONENT.fullmatch(word)
    )
    components = frozenset(c.lower() for c in _COMPONENT.findall(text))
    kinds = frozenset(row.kind for row in release_data.apis if row.kind in words)
    return Mentions(components, flags - {*_GENERAL}, frozenset(gates), apis, kinds, tuple(others))


def _resolve_bare_versions(
    text: str, apis: frozenset[str], words: set[str], release_data: ReleaseData
) -> dict[str, frozenset[str]]:
    """Map each API version that appears without a group to the APIs that it may refer to.

    The candidates come from the API groups that the note mentions, or otherwise from its kinds.
    """
    groups = {api.rpartition("/")[0] for api in apis}
    groups |= {g for g in release_data.built_in_groups if "." in g and g in text}
    out = {}
    for version in dict.fromkeys(_BARE.findall(text)):
        rows = [row for row in release_data.apis if row.version == version]
        found = {row.api_version for row in rows if row.group in groups}
        found = found or {f"{group}/{version}" for group in groups}
        out[version] = frozenset(found or {r.api_version for r in rows if r.kind in words})
    return out


def retiring_apis(
    item: ReleaseNote, mentions: Mentions, release_data: ReleaseData
) -> frozenset[tuple[str, str]]:
    """Return the (apiVersion, kind) of each deprecated or removed API that a release note mentions.

    The status comes from the release data for the note's version, because a note usually mentions
    the replacement API too. If the note mentions only a kind, the result is the version of that
    kind that the note's minor version deprecates or removes.
    """
    note_minor = minor_sort_key(item.version)
    return frozenset(
        (row.api_version, row.kind)
        for row in release_data.apis
        if row.what == "object"
        and (
            row.api_version in mentions.apis
            and any(minor <= note_minor for minor in _end_of_life_versions(row))
            if mentions.apis
            else row.kind in mentions.kinds and note_minor in _end_of_life_versions(row)
        )
    )


def _end_of_life_versions(row: Api) -> tuple[tuple[int, int], ...]:
    return (
        minor_sort_key(row.deprecated),
        minor_sort_key(row.removed),
        minor_sort_key(row.announced),
    )
