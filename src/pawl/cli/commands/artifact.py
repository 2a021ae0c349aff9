"""`pawl artifact`: fetch, import, list and prune the binaries that pawl installs."""

import time
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal

import anyio
import msgspec
from cyclopts import App, Parameter, validators

from pawl.cli.options import ConfigFile, Format, Output
from pawl.cli.tabular import cell, document, print_table
from pawl.core.adapters.artifacts.cache import PRUNE_GRACE_SECONDS, EntryUsage
from pawl.core.adapters.artifacts.catalog import BUNDLES, COMPONENTS
from pawl.core.adapters.artifacts.factory import artifact_store
from pawl.core.adapters.artifacts.local import LocalDirectory
from pawl.core.adapters.files import write_atomic
from pawl.core.model.errors import ArtifactError, ConfigError
from pawl.core.model.plural import counted
from pawl.core.model.settings.artifacts import ArtifactsConfig
from pawl.core.model.settings.config import Config
from pawl.core.ports.artifacts import Artifact
from pawl.output import terminal
from pawl.output.artifact_progress import ProgressLines
lazy from pawl.app.runs.selection import select_plan
lazy from pawl.app.wiring import open_session
lazy from pawl.cli.optional_journal import OptionalJournal
lazy from pawl.core.adapters.config import find_config_if_any, load_config
lazy from pawl.core.planning.plan_releases import plan_images

app = App(
    name="artifact",
    help="Download and cache Kubernetes and etcd binaries, verifying each by its SHA-256.",
)


@app.command
def fetch(
    component: Annotated[str, Parameter(help="kubernetes, etcd, or one component.")],
    versions: Annotated[list[str], Parameter(help="One or more releases: 1.36.0 1.37.0.")],
    /,
    *,
    from_: Annotated[
        Path | None, Parameter(name="--from", help="Search this directory first.")
    ] = None,
    source: Annotated[
        tuple[str, ...],
        Parameter(help="Use only these sources: cache, download or module:Class.", negative=()),
    ] = ("cache", "download"),
    into: Annotated[
        Path | None, Parameter(help="Also copy the binaries to this directory.")
    ] = None,
    arch: Annotated[
        Literal["amd64", "arm64"] | None,
        Parameter(help="The CPU architecture of the hosts. Defaults to that of this machine."),
    ] = None,
    max_cache_gb: Annotated[
        float | None,
        Parameter(
            help="The cache's size limit. Defaults to `artifacts.max_cache_gb`.",
            validator=validators.Number(gt=0),
        ),
    ] = None,
    config: ConfigFile = None,
    output: Output = "table",
) -> None:
    """Fetch binaries into the cache, verify them, and list them.

    If pawl.yaml sets `layout.kind: kubeadm`, the kubelet is fetched as Debian or RPM packages.

    COMPONENT is kubernetes (everything except kubeadm), etcd (with etcdctl and etcdutl), or a
    single component.

    For example:

        pawl artifact fetch kubernetes 1.37.0
        pawl artifact fetch etcd 3.5.33 3.6.14
        pawl artifact fetch kubernetes 1.37.0 --arch amd64
        pawl artifact fetch kubernetes 1.37.0 --from /mnt/usb/kubernetes-1.37.0
    """
    if not versions:
        raise ArtifactError(f"specify a release of {component}, for example 1.37.0")
    cluster = _load_optional_config(config)
    configured = cluster.artifacts if cluster else ArtifactsConfig()
    settings = msgspec.structs.replace(
        configured,
        max_cache_gb=max_cache_gb or configured.max_cache_gb,
        local=str(from_) if from_ else "",
        sources=(("local", *source) if from_ else source),
    )
    kubelet = cluster.layout.kubelet if cluster else "binary"
    store = artifact_store(settings, kubelet=kubelet)

    async def run() -> list[Artifact]:
        with ProgressLines() as print_table:
            fetch = partial(store.artifacts.fetch, architecture=arch or "", progress=print_table)
            return [await fetch(component, version) for version in versions]

    artifacts = anyio.run(run)
    for artifact in artifacts:
        if into is not None:
            copy_binaries(artifact, into if len(artifacts) == 1 else into / str(artifact.version))
    _show_artifacts(artifacts, output)


@app.command(name="import")
def import_(
    directory: Annotated[Path, Parameter(help="The directory that contains the binaries.")],
    component: Annotated[str, Parameter(help="kubernetes, etcd, or one component.")],
    version: Annotated[str, Parameter(help="The exact release of the binaries: 1.37.0.")],
    /,
    *,
    output: Output = "table",
) -> None:
    """Import binaries from a directory into the cache, replacing any cached copies.

    Each binary must match the official release, or be listed in a SHA256SUMS file next to it.

    For example:

        pawl artifact import ./kubernetes-1.37.0/bin kubernetes 1.37.0
    """
    store = artifact_store()
    source = LocalDirectory(directory.resolve())

    async def run() -> Artifact:
        with ProgressLines() as print_table:
            return await store.resolver.fetch_from(component, version, source, progress=print_table)

    _show_artifacts([anyio.run(run)], output)


@app.command(name="list")
def list_(
    *,
    known: Annotated[
        bool,
        Parameter(
            help="List the components that pawl can fetch, instead of the cached ones.", negative=()
        ),
    ] = False,
    output: Output = "table",
) -> None:
    """List the cached artifacts, most recently used first.

    For example:

        pawl artifact list
        pawl artifact list -o json
        pawl artifact list --known
    """
    if known:
        rows = [
            {"name": name, "binaries": [b for p in parts for b in COMPONENTS[p].binaries]}
            for name, parts in (BUNDLES | {c: (c,) for c in COMPONENTS}).items()
        ]
        _show(rows, ("name", "binaries"), output)
        return
    store = artifact_store()
    items = store.cache.entries()
    _show([_row(item) for item in reversed(items)], _COLUMNS, output)
    if output == "table":
        total = sum(item.size for item in items)
        cap = store.max_bytes
        terminal.console(stderr=True).print(
            f"{_megabytes(total)} of at most {_megabytes(cap)} in {store.cache.root}"
        )


@app.command
async def images(
    plan: Annotated[
        str, Parameter(help="A plan digest or a plan file. Defaults to the newest plan.")
    ] = "",
    /,
    *,
    config: ConfigFile = None,
) -> int:
    """List the official images of a plan's releases, to copy them to a private registry.

    The list includes intermediate releases. It does not include the images of `add_ons`.

    For example:

        pawl artifact images
        pawl artifact images plan.json
    """
    journal = OptionalJournal()
    async with open_session(config, offline=True, fallback=journal) as session:
        for image in plan_images(select_plan(session.journal, plan)):
            print(image)
    return journal.exit_code()


@app.command
def prune(
    *,
    max_gb: Annotated[
        float | None, Parameter(help="Keep at most this many gigabytes; 0 removes everything.")
    ] = None,
    now: Annotated[
        bool, Parameter(help="Also remove artifacts used within the last hour.", negative=())
    ] = False,
    output: Output = "table",
) -> None:
    """Remove the least recently used artifacts and the files left by interrupted fetches.

    For example:

        pawl artifact prune
        pawl artifact prune --max-gb 2
    """
    if max_gb is not None and not 0 <= max_gb < float("inf"):
        raise ConfigError("--max-gb", [f"{max_gb:g} is not a valid size; 0 removes everything"])
    store = artifact_store()
    store.cache.prepare()
    limit = store.max_bytes if max_gb is None else int(max_gb * 10**9)
    removed = store.cache.prune(limit, grace=0.0 if now else PRUNE_GRACE_SECONDS)
    _show([_row(item) for item in removed], _COLUMNS, output)
    if output == "table":
        terminal.console(stderr=True).print(f"{counted(len(removed), 'artifact')} removed")


def _load_optional_config(given: Path | None) -> Config | None:
    """Load pawl.yaml, or return None if no file was specified and no default file exists."""
    found = find_config_if_any(given)
    return None if found is None else load_config(found, offline=True)


def copy_binaries(artifact: Artifact, directory: Path) -> None:
    """Copy an artifact's binaries into a directory, writing each file atomically."""
    for file in artifact.files:
        write_atomic(directory / file.name, file.path.read_bytes(), 0o755)


_COLUMNS = ("component", "version", "platform", "size", "used", "source")


def _row(item: EntryUsage) -> dict[str, Any]:
    entry = item.entry
    return {
        "component": entry.component,
        "version": entry.version,
        "platform": entry.platform,
        "size": item.size,
        "stored": _format_time(entry.stored),
        "used": _format_time(item.used),
        "source": entry.source,
        "files": {name: held.sha256 for name, held in entry.files.items()},
    }


def _show_artifacts(artifacts: list[Artifact], output: Format) -> None:
    rows = [
        {
            "name": file.name,
            "version": str(artifact.version),
            "size": file.size,
            "sha256": file.sha256,
            "path": str(file.path),
            "source": artifact.source,
        }
        for artifact in artifacts
        for file in artifact.files
    ]
    _show(rows, ("name", "version", "size", "sha256"), output)


def _show(rows: list[dict[str, Any]], columns: tuple[str, ...], output: Format) -> None:
    if output != "table":
        print(document(rows, output), end="")
        return
    sized = [{**row, "size": _megabytes(row["size"])} if "size" in row else row for row in rows]
    print_table([[cell(row[name]) for name in columns] for row in sized], columns)


def _megabytes(size: int) -> str:
    return f"{size / 1e6:,.0f} MB"


def _format_time(at: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(at))
