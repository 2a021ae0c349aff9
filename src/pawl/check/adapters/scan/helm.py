"""Read Helm 3 releases from Secrets or ConfigMaps, one release at a time.

The deployed revision and the latest revision of each release are read. A manifest can contain
Secrets, so only its lint findings are kept.
"""

from collections.abc import AsyncIterator, Awaitable, Callable

from pawl.check.adapters.manifests.linting import Linter
from pawl.check.lint.finding import LintFinding, NotRead
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.scan.facts import ScanFact, ScannedHelmRelease, ScanNote, UnavailableSource
from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.helm import PATHS, STORAGES, Revision, fetch, in_use, revisions
from pawl.core.model.errors import PawlError

MAX_OBJECT_BYTES = 3 << 20
"""The largest object that an API server accepts, in bytes. A Helm release that contains a larger
object is reported as unreadable instead of parsed: a release crafted by a tenant can decompress to
twenty times this size, and parsing it would take gigabytes of memory."""


async def read_revisions[T](
    client: KubeClient, read: Callable[[KubeClient, Revision], Awaitable[T]]
) -> AsyncIterator[tuple[Revision, T] | UnavailableSource | ScanNote]:
    """Call the function `read` for each Helm release revision in use, and yield its result or the
    reason why it failed."""
    for storage in STORAGES:
        try:
            active = in_use(await revisions(client, storage))
        except PawlError as error:
            yield UnavailableSource(where=f"helm/{PATHS[storage]}", why=str(error))
            continue
        for revision in active:
            where = f"helm/{revision.namespace}/{revision.release}"
            try:
                yield revision, await read(client, revision)
            except PawlError as error:
                if isinstance(error, KubeRefused) and error.code == 404:
                    yield ScanNote(
                        text=f"{where}: revision {revision.number} was deleted during the scan"
                    )
                else:
                    yield UnavailableSource(where=where, why=str(error))


async def read(client: KubeClient, checker: ManifestChecker) -> AsyncIterator[tuple[ScanFact, ...]]:
    """Lint each Helm release in the cluster and yield the results. Errors are also yielded as
    results instead of being raised."""
    async for result in read_revisions(client, fetch):
        if not isinstance(result, tuple):
            yield (result,)
            continue
        revision, release = result
        where, chart = f"helm/{revision.namespace}/{revision.release}", release.chart
        findings, unread = _lint_manifest(checker, release.manifest, where)
        hooks = "\n---\n".join(h.manifest for h in release.hooks or ())
        hook_findings, hooks_unread = _lint_manifest(checker, hooks, where)
        fact = ScannedHelmRelease(
            namespace=revision.namespace,
            name=revision.release,
            revision=revision.number,
            status=revision.status,
            storage=revision.storage,
            chart=chart.name,
            chart_version=chart.version,
            updated=release.info.last_deployed if release.info else "",
            findings=findings,
            hooks=hook_findings,
        )
        reasons = [f"a manifest {n.why}" for n in (*unread, *hooks_unread)]
        yield (fact, *(UnavailableSource(where=where, why=why) for why in reasons))


def _lint_manifest(
    checker: ManifestChecker, manifest: str, where: str
) -> tuple[tuple[LintFinding, ...], tuple[NotRead, ...]]:
    if any(len(text) > MAX_OBJECT_BYTES for text in manifest.split("\n---")):
        return (), (NotRead(path=where, why="contains an object too large for the API server"),)
    linter = Linter(checker, helm="")
    linter.data(manifest.encode(), where)
    return tuple(linter.findings), tuple(linter.not_read)
