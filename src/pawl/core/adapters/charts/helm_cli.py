"""Runs the Helm commands that only read: downloads, rendering and dry runs."""

import base64
import re
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import mkdtemp
from textwrap import shorten
from typing import Any

import msgspec
from anyio import to_thread

from pawl.core.adapters.files import write_atomic
from pawl.core.adapters.kube import helm
from pawl.core.adapters.kube.helm_manifests import objects
from pawl.core.formats import crds
from pawl.core.formats.diffs import HARMLESS
from pawl.core.model.commands import suggestion
from pawl.core.model.errors import StepFailed
from pawl.core.model.json_input import decode_json
from pawl.core.model.redaction import REDACTED, redact
from pawl.core.model.settings.add_ons import AddOnConfig, with_version
from pawl.core.model.text import single_line
from pawl.core.verify.analysis.pack import CommandResult

MAX_REASON_LENGTH = 600
MIN_SECRET_LENGTH = 3
"""Shorter values, such as "1" or "no", also occur in the words of an error."""
_CRD_FILE = re.compile(r"[^/]+/(charts/[^/]+/)*crds/")


@dataclass
class RenderedChart:
    """The CRDs in a chart's `crds/` directories by name, and its other objects without hooks."""

    crds: dict[str, dict[str, Any]] = field(default_factory=dict)
    objects: list[dict[str, Any]] = field(default_factory=list)


@dataclass
class HelmCli:
    """Runs Helm for one release. Each method raises `StepFailed` with Helm's reason.

    Attributes:
        values: The values of the deployed revision.
        directory: A private, temporary directory. Values and rendered charts contain secrets.
    """

    add_on: AddOnConfig
    values: object
    directory: Path
    run: Callable[[Sequence[str]], Awaitable[CommandResult]]

    async def pull(self, version: str) -> Path:
        """Download a chart version, and return its archive."""
        target = Path(mkdtemp(dir=self.directory))
        await self._output(
            "helm", "pull", self.add_on.chart, f"--version={version}", f"--destination={target}"
        )
        return _archive_in(target)

    async def render(
        self, archive: Path, kubernetes: str, apis: Collection[str], *, with_lookups: bool = False
    ) -> RenderedChart:
        """Render an upgrade for a Kubernetes release that serves `apis`."""
        target, values = Path(mkdtemp(dir=self.directory)), self.directory / "values.json"
        write_atomic(values, msgspec.json.encode(self.values or {}))
        namespace, name = self.add_on.release.split("/")
        capabilities = {*apis, *(api.rpartition("/")[0] for api in apis)}
        await self._output(
            *("helm", "template", name, str(archive), f"--namespace={namespace}"),
            *("--is-upgrade", "--include-crds", "--no-hooks", f"--kube-version={kubernetes}"),
            *(f"--values={values}", f"--output-dir={target}"),
            *(f"--api-versions={api}" for api in sorted(capabilities)),
            *(["--dry-run=server"] if with_lookups else []),
        )
        return await to_thread.run_sync(_read_rendered, target)

    async def dry_run(self, version: str) -> str:
        """Test an upgrade against the cluster, and return the release's new manifest."""
        argv = with_version(self.add_on.command, version)
        output = await self._output(*argv, "--dry-run=server", "--output=json")
        try:  # Warnings precede the result.
            return decode_json(output.rpartition("\n")[2], helm.Release).manifest
        except msgspec.DecodeError:
            raise StepFailed("the output of Helm's dry run is not valid") from None

    async def has_server_side_apply(self) -> bool:
        """Return whether `helm upgrade` has the flag `--server-side`, which Helm 4 added."""
        return "--server-side" in await self._output("helm", "upgrade", "--help")

    async def _output(self, *argv: str) -> str:
        result = await self.run(argv)
        if result.code != 0:
            reason = result.error or error_reason(result.output, self.values)
            raise StepFailed(
                suggestion(t"`helm {argv[1]}` failed: {reason or f'exit status {result.code}'}")
            )
        return result.output


def error_reason(output: str, values: object) -> str:
    """Return Helm's error message on one line, without the values that may be secrets."""
    reason = output.partition("Error: ")[2].partition("Use --debug flag")[0]
    reason = redact(without_secrets(reason, values))
    return single_line(shorten(reason, MAX_REASON_LENGTH)).rstrip(".")


def without_secrets(text: str, values: object) -> str:
    """Return an error message without a release's values, except for the `HARMLESS` ones."""
    for secret in sorted(dict.fromkeys(_secrets(values)), key=len, reverse=True):
        if secret in text:
            text = re.sub(rf"(?<![^\W_]){re.escape(secret)}(?![^\W_])", REDACTED, text)
    return text


def _secrets(node: object, field: str = "") -> Iterator[str]:
    if isinstance(node, dict):
        for key, value in node.items():
            yield from _secrets(value, key)
    elif isinstance(node, list):
        for item in node:
            yield from _secrets(item, field)
    elif isinstance(node, str) and len(node) >= MIN_SECRET_LENGTH and field not in HARMLESS:
        yield node
        yield msgspec.json.encode(node).decode()[1:-1]  # Helm often quotes a value.
        yield base64.b64encode(node.encode()).decode()  # the form in a Secret
        # A chart indents the lines of a text, and an error quotes only some of them.
        for line in node.splitlines() if "\n" in node else ():
            yield from _secrets(line.strip())


def _archive_in(directory: Path) -> Path:
    for archive in directory.iterdir():
        return archive
    raise StepFailed("`helm pull` did not download a file")


def _read_rendered(directory: Path) -> RenderedChart:
    rendered = RenderedChart()
    for path in sorted(filter(Path.is_file, directory.rglob("*"))):
        for item in objects(path.read_text("utf-8", "replace")):
            if not _CRD_FILE.match(str(path.relative_to(directory))):
                rendered.objects.append(item)
            elif item["kind"] == crds.KIND:
                rendered.crds[item["metadata"]["name"]] = item
    return rendered
