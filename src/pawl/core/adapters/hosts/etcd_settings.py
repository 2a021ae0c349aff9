"""Read an etcd member's settings from the manifest, systemd unit and configuration file on its
host. The functions return None if the host has no such member, and can raise `Unreachable`."""

from msgspec.structs import replace

from pawl.core.adapters.hosts.snapshot import EMPTY, HostSnapshot
from pawl.core.formats.host_config import etcd
from pawl.core.formats.yaml_node import Node, size_limit_error
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.etcd_settings import CONFIG_FILE, EtcdSettings
from pawl.core.model.settings.layout import RESTORE_MANIFESTS, LayoutConfig
from pawl.core.model.text import single_line


def of_layout(layout: LayoutConfig, files: HostSnapshot) -> EtcdSettings | None:
    """Return the settings of the static pod or systemd unit that `layout` specifies."""
    if not (file := layout.manifest_of("etcd")):
        return of_unit(files, layout.unit_of("etcd"))
    stopped = f"{layout.epoch_file}.stopped/etcd/pod.yaml"
    return of_pod(files, file, f"{RESTORE_MANIFESTS}/etcd.yaml", stopped)


def of_pod(files: HostSnapshot, *manifests: str) -> EtcdSettings | None:
    """Return the settings of an etcd static pod, from the first file in `manifests` that exists."""
    document = _first_document(files, *manifests)
    return _resolve(files, etcd.pod_launch(document, manifests[0])) if document else None


def of_unit(files: HostSnapshot, name: str) -> EtcdSettings | None:
    """Return the settings of an etcd member that runs as a systemd unit."""
    unit = files.unit(name, "etcd")
    return _resolve(files, etcd.unit_launch(unit)) if unit and unit.files else None


def _resolve(files: HostSnapshot, launch: etcd.Launch) -> EtcdSettings:
    settings = etcd.resolve(launch)
    if not (name := settings.value(CONFIG_FILE)):
        return settings
    path = settings.files.get(CONFIG_FILE)
    if path and (document := _first_document(files, path)):
        return etcd.resolve(launch, etcd.file_settings(document, path))
    problem = "is missing or is not valid YAML" if path else "is not in a hostPath volume"
    unknown = EtcdSettings(given=settings.given, files=settings.files)
    return replace(unknown, error=single_line(f"{path or name} {problem}"))


def _first_document(files: HostSnapshot, *paths: str) -> Node | None:
    for file in [files.get("text", path) for path in paths]:
        if file.ok:
            is_valid = file.document is not EMPTY and not size_limit_error(file.document)
            return file.document if is_valid else None
        if file.status == "unknown" and file.error:
            raise Unreachable(f"Reading etcd's settings from {file.path} failed: {file.error}")
    return None
