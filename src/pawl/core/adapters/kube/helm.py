"""Reads Helm 3 releases, which are stored as one Secret or ConfigMap per revision.

pawl lists only metadata, filtered by Helm's label, and fetches revisions individually, because
listing full releases has crashed API servers (helm#8977). Templates and values are decoded only for
the releases in pawl.yaml, and are never logged or kept.
"""

import base64
import binascii
import gzip
import re
import shlex
import zlib
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.objects import METADATA_LIST, Chart
from pawl.core.adapters.kube.paths import segment
from pawl.core.model.errors import PawlError
from pawl.core.model.json_input import decode_json
from pawl.core.model.kube.api_common import BriefMeta

Storage = Literal["Secret", "ConfigMap"]
STORAGES: tuple[Storage, ...] = ("Secret", "ConfigMap")
PATHS = {"Secret": "secrets", "ConfigMap": "configmaps"}
MAX_RELEASE_BYTES = 64_000_000
"""Maximum size of a decompressed Helm release. etcd limits the compressed size to 1.5 MB."""
INACTIVE_STATUSES = ("superseded", "uninstalled", "uninstalling")
"""Statuses of Helm revisions that `helm upgrade` never starts from."""
_CRD_NAME = re.compile(rb"^  name:[ \t]*[\"']?([a-z0-9.-]+)", re.MULTILINE)
_CRD_KIND = re.compile(rb"^kind:[ \t]*[\"']?CustomResourceDefinition", re.MULTILINE)


class _Stored(msgspec.Struct):
    metadata: BriefMeta


class _Data(msgspec.Struct):
    release: str = ""


class _StorageObject(msgspec.Struct):
    data: _Data | None = None


class _File(msgspec.Struct):
    name: str = ""
    data: str = ""


class _Chart(msgspec.Struct):
    metadata: Chart | None = None
    files: tuple[_File, ...] | None = None
    values: msgspec.Raw = msgspec.Raw(b"null")
    templates: msgspec.Raw = msgspec.Raw(b"null")


class _Info(msgspec.Struct):
    last_deployed: str = ""


class _Hook(msgspec.Struct):
    manifest: str = ""


class Release(msgspec.Struct):
    """One stored revision of a Helm release. It may contain secrets and is not kept."""

    info: _Info | None = None
    stored_chart: _Chart | None = msgspec.field(name="chart", default=None)
    values: msgspec.Raw = msgspec.field(name="config", default=msgspec.Raw(b"null"))
    manifest: str = ""
    hooks: tuple[_Hook, ...] | None = None
    apply_method: str = ""
    """Helm 4 stores "ssa" for server-side apply, and then uses that for the next revision too."""

    @property
    def chart(self) -> Chart:
        """Return the metadata of the release's chart, including the names of its CRDs."""
        stored = self.stored_chart or _Chart()
        crds = {name for file in stored.files or () for name in _crds(file)}
        return replace(stored.metadata or Chart(), crds=tuple(sorted(crds)))

    def chart_source(self) -> tuple[dict[str, Any], str]:
        """Return the chart's default values, and the text of all its templates."""
        stored = self.stored_chart or _Chart()
        files = decode_json(bytes(stored.templates)) or ()
        text = b"\n".join(base64.b64decode(file["data"] or "") for file in files)
        return decode_json(bytes(stored.values)) or {}, text.decode(errors="replace")


class Revision(msgspec.Struct, frozen=True, kw_only=True):
    """The location and status of a Helm release revision, read from its labels."""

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
    """Return all Helm release revisions in the given storage type. Raises PawlError.

    The API server filters by Helm's label, unless the list cache is enabled. In that case, a scan
    lists the metadata of all objects anyway.
    """
    selector = {} if client.gathered.open else {"labelSelector": "owner=helm"}
    found: list[Revision] = []
    path = f"/api/v1/{PATHS[storage]}"
    async for page in client.pages(path, _Stored, selector, accept=METADATA_LIST):
        found += (revision for item in page if (revision := _revision(storage, item.metadata)))
    return found


async def history(client: KubeClient, release: str) -> list[Revision]:
    """Return the revisions of the release "NAMESPACE/NAME", newest first. Raises PawlError."""
    namespace, name = release.split("/")
    selector = {"labelSelector": f"owner=helm,name={name}"}
    found: list[Revision] = []
    for storage in STORAGES:
        path = f"/api/v1/namespaces/{segment(namespace)}/{PATHS[storage]}"
        async for page in client.pages(path, _Stored, selector, accept=METADATA_LIST):
            found += (r for item in page if (r := _revision(storage, item.metadata)))
    return sorted(found, key=lambda revision: -revision.number)


def deployed_revision(newest_first: Sequence[Revision]) -> Revision:
    """Return the revision that `helm upgrade` starts from: the deployed one, or else the latest."""
    return next((r for r in newest_first if r.status == "deployed"), newest_first[0])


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
    """Return the revisions that `helm upgrade` could start from.

    For each release, these are the latest revision and the latest deployed revision before it,
    oldest first. Superseded and uninstalled revisions are excluded.
    """
    by_release: dict[tuple[str, str], list[Revision]] = defaultdict(list)
    for revision in found:
        by_release[revision.namespace, revision.release].append(revision)
    chosen: list[Revision] = []
    for _, history in sorted(by_release.items()):
        history.sort(key=lambda r: r.number)
        deployed = [r for r in history[:-1] if r.status == "deployed"][-1:]
        chosen += [r for r in (*deployed, history[-1]) if r.status not in INACTIVE_STATUSES]
    return chosen


async def fetch(client: KubeClient, revision: Revision) -> Release:
    """Fetch and decode a Helm release revision. Raises PawlError."""
    holder = await client.get(revision.path, _StorageObject)
    payload = holder.data.release if holder.data else ""
    try:
        release = unpack(payload, encoded=revision.storage == "Secret")
    except ValueError as error:
        manifest = shlex.join(
            ["helm", "get", "manifest", "-n", revision.namespace, revision.release]
        )
        message = (
            f"{revision.storage} {revision.object} is not a valid Helm release: {error}; "
            f"check the output of `{manifest}` with `pawl lint` instead"
        )
        raise PawlError(message) from error
    if client.gathered.open:
        client.gathered.charts[revision.path] = release.chart
    return release


async def chart_of(client: KubeClient, revision: Revision) -> Chart:
    """Return the chart of a Helm revision, from the list cache if possible. Raises PawlError."""
    cached = client.gathered.charts.get(revision.path)
    return cached or (await fetch(client, revision)).chart


def unpack(payload: str, *, encoded: bool) -> Release:
    """Decode a stored Helm release, or raise ValueError if the payload is invalid.

    A payload is base64-encoded, gzipped JSON. A Secret adds a second base64 layer (`encoded`).
    """
    return _decode(payload, Release, encoded=encoded)


async def fail_pending_upgrade(client: KubeClient, release: str) -> None:
    """Mark a release's pending upgrade as failed, so that Helm accepts another. Raises PawlError.

    Helm has no command for this, and `helm rollback` would downgrade the pods that were upgraded.
    """
    for revision in (await history(client, release))[:1]:
        holder, encoded = (
            await client.get(revision.path, dict[str, Any]),
            revision.storage == "Secret",
        )
        if holder["metadata"]["labels"]["status"] == "pending-upgrade":
            stored = _decode(holder["data"]["release"], dict[str, Any], encoded=encoded)
            stored["info"]["status"] = holder["metadata"]["labels"]["status"] = "failed"
            data = base64.b64encode(gzip.compress(msgspec.json.encode(stored)))
            holder["data"]["release"] = (base64.b64encode(data) if encoded else data).decode()
            await client.done("PUT", revision.path, holder)


def _decode[T](payload: str, schema: type[T], *, encoded: bool) -> T:
    try:
        data = base64.b64decode(payload, validate=True)
        if encoded:
            data = base64.b64decode(data, validate=True)
        if data[:2] == b"\x1f\x8b":
            unzip = zlib.decompressobj(wbits=31)
            data = unzip.decompress(data, MAX_RELEASE_BYTES)
            if not unzip.eof:
                raise ValueError(f"it is truncated, or larger than {MAX_RELEASE_BYTES:,} bytes")
        return decode_json(data, schema)
    except (binascii.Error, zlib.error, msgspec.DecodeError) as error:
        raise ValueError(str(error)) from None


def _crds(file: _File) -> list[str]:
    """Return the CRD names in a file of a chart's `crds/` directory, without parsing the YAML."""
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
