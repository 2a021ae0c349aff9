"""Load the cluster names and the `web_ui` settings from the files that `pawl serve` was given."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from pawl.core.adapters.config import load_config
from pawl.core.adapters.config.lenient import load_config_leniently
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.web_ui import WebUiConfig


class ServedClusters(NamedTuple):
    """The pawl.yaml path of each cluster by name, and the web UI settings that they share."""

    files: dict[str, Path]
    web_ui: WebUiConfig


def load_served_clusters(files: Sequence[Path]) -> ServedClusters:
    """Load one or more pawl.yaml files.

    A cluster with an invalid file is included, so that the web UI can show the error. If its name
    cannot be read, it is taken from the path: NAME/pawl.yaml or NAME.yaml.

    Raises:
        ConfigError: No file is valid, two clusters have the same name, or the `web_ui` sections
            differ. Otherwise, an approver in one file could approve plans for all clusters.
    """
    by_name: dict[str, Path] = {}
    errors: dict[str, str] = {}
    settings: dict[WebUiConfig, Path] = {}
    # Symbolic links are not resolved, because an update of a ConfigMap deletes their old targets.
    for file in dict.fromkeys(file.absolute() for file in files):
        try:
            config, error = load_config_leniently(file)
            name = config.cluster
            if not error:
                settings.setdefault(config.web_ui, file)
        except ConfigError as unreadable:
            name = file.parent.name if file.stem == "pawl" else file.stem
            error = str(unreadable)
        if name in by_name:
            duplicate = f"cluster: `{name}` is also the name in {by_name[name]}"
            raise ConfigError(str(file), [duplicate, *filter(None, (errors[name], error))])
        by_name[name], errors[name] = file, error
    if len(settings) > 1:
        first, second, *_ = settings.values()
        remedy = "use the same settings in both files, or start one `pawl serve` for each"
        raise ConfigError(str(second), [f"web_ui: differs from that of {first}; {remedy}"])
    web_ui = next(iter(settings), None) or load_config(files[0], offline=True).web_ui
    return ServedClusters(by_name, web_ui)
