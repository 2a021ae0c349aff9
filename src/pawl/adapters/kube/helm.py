"""How Helm 3 stores its releases: one Secret or ConfigMap for each revision.

Lists are metadata only, narrowed by Helm's own label, and revisions are fetched one by one (a list
of whole releases has brought API servers down: helm#8977). Values and templates are skipped by the
decoder: they are never held as an object, logged or kept.
"""

from __future__ import annotations

import base64
import binascii
import re
import zlib
from collections import defaultdict
from collections.abc import Iterable
from typing import Literal

import msgspec
from msgspec.structs import replace

from pawl.adapters.kube.client import UNREADABLE, KubeClient
from pawl.adapters.kube.objects import METADATA_LIST, Chart
from pawl.adapters.kube.paths import segment
from pawl.model.errors import PawlError
from pawl.workloads.object_parts import BriefMeta

Storage = Literal["Secret", "ConfigMap"]
STORAGES: tuple[Storage, ...] = ("Secret", "ConfigMap")
PATHS = {"Secret": "secrets", "ConfigMap": "configmaps"}
LARGEST = 64_000_000
"""Bytes of a release unpacked. Helm itself is bound by etcd's 1.5 MB a value, compressed."""
HISTORY = ("superseded", "uninstalled", "uninstalling")
"""States from which no `helm upgrade` starts."""
_CRD_NAME = re.compile(rb"^  name:[ \t]*[\"']?([a-z0-9.-]+)", re.MULTILINE)
_CRD_KIND = re.compile(rb"^kind:[ \t]*[\"']?CustomResourceDefinition", re.MULTILINE)


class _Stored(msgspec.Struct):
    metadata: BriefMeta


class _Data(msgspec.Struct):
    release: str = ""


class _Holder(msgspec.Struct):
    data: _Data | None = None


class _File(msgspec.Struct):
    name: str = ""
    data: str = ""


class _Chart(msgspec.Struct):
    metadata: Chart | None = None
    files: tuple[_File, ...] | None = None


class _Info(msgspec.Struct):
    last_deployed: str = ""


class _Hook(msgspec.Struct):
    manifest: str = ""


class Release(msgspec.Struct):
    """One revision as it is stored. Its manifests may hold Secrets: nothing of them is kept."""

    info: _Info | None = None
    stored_chart: _Chart | None = msgspec.field(name="chart", default=None)
    manifest: str = ""
    hooks: tuple[_Hook, ...] | None = None

    @property
    def chart(self) -> Chart:
        """Return what it is of."""
        stored = self.stored_chart or _Chart()
        crds = {name for file in stored.files or () for name in _crds(file)}
        return replace(stored.metadata or Chart(), crds=tuple(sorted(crds)))


class Revision(msgspec.Struct, frozen=True, kw_only=True):
    """Where one revision of a release is stored, from the labels alone."""

    storage: Storage
    namespace: str
    object: str
    release: str
    number: int
    status: str

    @property
    def path(self) -> str:
        return (
            f"/api/v1/namespaces/{segment(self.namespace)}/{PATHS[self.storage]}/"
            f"{segment(self.object)}"
        )


async def revisions(client: KubeClient, storage: Storage) -> list[Revision]:
    """Return every revision that is stored so. Raises PawlError.

    The server picks Helm's objects, but not while lists are gathered: then a scan lists the
    metadata of all objects in any case."""
    picked = {} if client.gathered.open else {"labelSelector": "owner=helm"}
    found: list[Revision] = []
    path = f"/api/v1/{PATHS[storage]}"
    async for page in client.pages(path, _Stored, picked, accept=METADATA_LIST):
        found += (revision for item in page if (revision := _revision(storage, item.metadata)))
    return found


def _revision(storage: Storage, stored: BriefMeta) -> Revision | None:
    labels = stored.labels or {}
    if labels.get("owner") != "helm":
        return None
    number = labels.get("version", "")
    return Revision(
        storage=storage,
        namespace=stored.namespace,
        object=stored.name,
        release=labels.get("name", stored.name),
        number=int(number) if number.isdigit() else 0,
        status=labels.get("status", ""),
    )


def in_use(found: Iterable[Revision]) -> list[Revision]:
    """Return of each release the newest revision and the newest deployed one, the newest last,
    when in a state that an upgrade starts from."""
    by_release: dict[tuple[str, str], list[Revision]] = defaultdict(list)
    for revision in found:
        by_release[revision.namespace, revision.release].append(revision)
    chosen: list[Revision] = []
    for _, own in sorted(by_release.items()):
        own.sort(key=lambda r: r.number)
        deployed = [r for r in own[:-1] if r.status == "deployed"][-1:]
        chosen += [r for r in (*deployed, own[-1]) if r.status not in HISTORY]
    return chosen


async def fetch(client: KubeClient, revision: Revision) -> Release:
    """Return a revision of a release. Raises PawlError."""
    holder = await client.get(revision.path, _Holder)
    payload = holder.data.release if holder.data else ""
    try:
        release = unpack(payload, encoded=revision.storage == "Secret")
    except ValueError as error:
        said = f"{revision.storage} {revision.object} holds no Helm release: {error}"
        raise PawlError(said) from error
    if client.gathered.open:
        client.gathered.charts[revision.path] = release.chart
    return release


async def chart_of(client: KubeClient, revision: Revision) -> Chart:
    """Return the chart of a revision, which is fetched only if nobody has done so while lists are
    gathered. Raises PawlError."""
    kept = client.gathered.charts.get(revision.path)
    return kept or (await fetch(client, revision)).chart


def unpack(payload: str, *, encoded: bool) -> Release:
    """Return the release in a payload; raise ValueError if it holds none.

    A payload is base64 of gzip of JSON, and in a Secret base64 again (`encoded`).
    """
    try:
        data = base64.b64decode(payload, validate=True)
        if encoded:
            data = base64.b64decode(data, validate=True)
        if data[:2] == b"\x1f\x8b":
            unzip = zlib.decompressobj(wbits=31)
            data = unzip.decompress(data, LARGEST)
            if not unzip.eof:
                raise ValueError(f"it is cut short, or larger than {LARGEST:,} bytes")
        return msgspec.json.decode(data, type=Release)
    except (binascii.Error, zlib.error, *UNREADABLE) as error:
        raise ValueError(str(error)) from None


def _crds(file: _File) -> list[str]:
    """Names of the CRDs in one file of a chart's `crds/`, told without parsing the YAML."""
    if not file.name.startswith("crds/"):
        return []
    try:
        text = base64.b64decode(file.data, validate=True)
    except binascii.Error:
        return []
    found = []
    for document in re.split(rb"^---", text, flags=re.MULTILINE):
        name = _CRD_NAME.search(document)
        if name and _CRD_KIND.search(document):
            found.append(name[1].decode())
    return found
