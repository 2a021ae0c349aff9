"""Find the APIs that manifests use, to determine which release notes apply to them."""

from collections.abc import Sequence

from pawl.check.adapters.manifests.streams import ManifestReader, documents_in
from pawl.check.changelog.applicability import Use
from pawl.check.lint import embedded, references
from pawl.check.lint.manifest_checker import flatten_list
from pawl.check.lint.versions import Versions
from pawl.core.formats.yaml_node import Node
from pawl.core.release_data.store import default_release_data


def uses(paths: Sequence[str], target: str = "") -> tuple[tuple[Use, ...], tuple[str, ...]]:
    """Find every (apiVersion, kind) that the manifests in `paths` use.

    Args:
        target: The minor version to render Helm charts for. Defaults to the newest known version.

    Returns:
        Each API use with its file and line, and a message for each input that could not be read and
            therefore may contain more.

    Raises:
        ConfigError: A path does not exist.
    """
    minor = ".".join(target.removeprefix("v").split(".")[:2])
    reader = _ApiUseCollector(
        Versions(
            default_release_data(),
            minor if default_release_data().covers(minor) else default_release_data().newest,
        )
    )
    reader.named(*paths)
    unread = [f"{n.path}{f':{n.line}' * bool(n.line)}: {n.why}" for n in reader.not_read]
    return tuple(reader.uses), (*unread, *reader.remote_chart_notices, *reader.kustomize_notices)


class _ApiUseCollector(ManifestReader):
    """Collects the apiVersion and kind of every object and of the objects that it references."""

    stdin_command = "pawl check changelog … --manifests -"
    cluster_command = "pawl check changelog … --config pawl.yaml"

    def __init__(self, versions: Versions) -> None:
        super().__init__(versions)
        self._versions = versions
        self.uses: list[Use] = []

    def _should_parse(self, api_version: str, kind: str, text: bytes) -> bool:
        return (
            kind.endswith("List")
            or kind in references.REFERRING_KINDS
            or bool(embedded.api_versions_in(kind, text))
        )

    def _handle_unparsed(self, api_version: str, kind: str, path: str, line: int) -> None:
        self.uses.append(Use(api_version, kind, f"{path}:{line}"))

    def _handle_object(self, node: Node, path: str) -> None:
        for item in flatten_list(node):
            embedded_nodes = [found.node for found in embedded.objects(item, documents_in)]
            for candidate in (item, *embedded_nodes):
                if candidate.text("apiVersion") and candidate.text("kind"):
                    self._handle_unparsed(
                        candidate.text("apiVersion"), candidate.text("kind"), path, candidate.line
                    )
                for api_version, kind, line in references.referenced_apis(
                    candidate, self._versions
                ):
                    self._handle_unparsed(api_version, kind, path, line)
