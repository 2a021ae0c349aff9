"""The host operations in which containerd differs from other systemd units.

pawl never edits containerd's configuration. containerd 2.x converts an older configuration in
memory at each start, so the same file also works after a rollback. `containerd config dump` prints
the result of that conversion, which pawl checks before it stops anything.
"""

import logging
import tomllib
from collections.abc import Iterator, Mapping
from typing import Any

from pawl.core.adapters.hosts import operations
from pawl.core.adapters.hosts.ssh import SshHosts
from pawl.core.model.errors import StepFailed
from pawl.core.model.plural import counted
from pawl.core.model.text import single_line
from pawl.core.model.version import Version, printed_version

SCRIPT = operations.CONTAINERD_SCRIPT
SCRIPT_SECONDS = 200.0
"""The timeout for the script, whose own waits add up to at most 165 s."""
GRACE_SECONDS = 30
"""Seconds for containers to exit after their stop signal: the default grace period of a pod."""
CRI_PLUGINS = (
    "io.containerd.cri.v1.images",
    "io.containerd.cri.v1.runtime",
    "io.containerd.grpc.v1.cri",
)
"""The plugins that hold the CRI settings. containerd 1.x has only the last one."""
DEFAULT_CONFIG_PATH = "/etc/containerd/certs.d:/etc/docker/certs.d"
"""The `registry.config_path` that some releases print although the file does not set it."""
REMOVED_IN_2 = ("io.containerd.runtime.v1.linux", "io.containerd.runc.v1", "aufs")
"""The runtimes and the snapshotter that containerd 2.0 removed (its docs/containerd-2.0.md)."""
MOVED_IN_2: dict[tuple[str, ...], tuple[str, ...]] = {
    ("pinned_images", "sandbox"): ("sandbox_image",),
    ("cni", "bin_dirs"): ("cni", "bin_dir"),
    **{
        (name,): ("containerd", name)
        for name in ("snapshotter", "disable_snapshot_annotations", "discard_unpacked_layers")
    },
}
"""The 1.x path of each CRI setting that 2.x moves (`migrateConfig` in containerd's plugins/cri)."""
RENAMED_KEYS = {
    "sandboxer": "sandbox_mode",
    "io.containerd.monitor.container.v1.restart": "io.containerd.internal.v1.restart",
    "io.containerd.monitor.task.v1.cgroups": "io.containerd.monitor.v1.cgroups",
}
"""The 1.x name of each key that 2.x renames without moving it."""
NOT_COMPARED = ("version", "imports", "disabled_plugins", "required_plugins")
"""The settings whose values the conversion rewrites."""
STREAMING_PREFIXES = ("stream_", "disable_tcp_service", "enable_tls_streaming", "x509_key_pair")
"""The only settings that containerd 2.x still reads from the CRI table of 1.x."""

Settings = dict[tuple[str, ...], Any]
"""The non-empty settings by path. CRI settings have their path in the CRI table of 1.x."""


def _command(*arguments: str) -> list[str]:
    return ["/bin/sh", "-c", SCRIPT, "sh", *arguments]


async def binary_path(hosts: SshHosts, host: str) -> str:
    """Return the file that containerd.service starts. Raises `StepFailed` if it is not named
    containerd."""
    return (await hosts.query(host, _command("path"))).strip()


async def stop_containers(hosts: SshHosts, host: str, epoch: int) -> None:
    """Terminate all Kubernetes containers and remove their sandboxes. The kubelet must be stopped.

    Containers outlive containerd, but only the next minor version is guaranteed to support their
    shims (containerd's RELEASES.md, "Upgrade Path"), and an older version is not. Another version
    may also be unable to tear down a sandbox's network (containerd issue 7843).

    A sandbox that cannot be removed is left to the kubelet. Its CNI plugin may need the API server,
    which is stopped on a control plane node, and a broken containerd must remain replaceable.
    """
    arguments = (*operations.stop_containers().words, str(GRACE_SECONDS))
    output = await hosts.guarded(host, epoch, *arguments, timeout=SCRIPT_SECONDS)
    if remaining := output.split():
        logging.getLogger("pawl.ssh").warning(
            "Could not remove the sandbox of %s on %s through the CRI, which needs crictl or curl. "
            "Check the host ports of its DaemonSets after the upgrade.",
            counted(len(remaining), "pod"),
            host,
        )


async def require_cri(hosts: SshHosts, host: str) -> None:
    """Wait for containerd's API, and raise `StepFailed` unless the CRI plugin has loaded."""
    status = (await hosts.run(host, _command("cri"), seconds=SCRIPT_SECONDS)).strip()
    if status != "ok":
        raise StepFailed(f"the CRI plugin of containerd on {host} did not load.")


async def configuration_errors(
    hosts: SshHosts, host: str, binary: str, version: str, *, replaces_files: bool
) -> tuple[str, ...]:
    """Return why a staged containerd would not work on a host, as one sentence for each problem.

    Args:
        binary: The path of the staged binary on the host.
        version: The version of that binary.
        replaces_files: Whether pawl replaces the installed binaries itself, without a package.
    """
    if replaces_files and (directory := (await hosts.query(host, _command("writable"))).strip()):
        return (f"{single_line(directory)} is read-only, so pawl cannot replace the binaries.",)
    # In early 2.0 releases, only `migrate` converts the CRI settings (containerd issue 11600). It
    # prints the result too, and writes no file.
    verb = "migrate" if version.startswith("2.0.") else "dump"
    staged, installed, defaults, banner = [
        await hosts.connections.query(host, _command(*words), timeout=SCRIPT_SECONDS)
        for words in (("dump", binary, verb), ("dump",), ("dump", "", "default"), ("version",))
    ]
    if staged.code != 0:
        return (f"`containerd config {verb}` failed: {staged.error_line}.",)
    current = printed_version("containerd", banner.out)
    is_upgrade = bool(current) and Version.parse(current) < Version.parse(version)
    if is_upgrade and (failed := [each for each in (installed, defaults) if each.code != 0]):
        return (f"The installed containerd cannot print its settings: {failed[0].error_line}.",)
    try:
        old = installed.out if installed.code == 0 else ""
        return tuple(compare_dumps(old, staged.out, version, defaults.out if is_upgrade else None))
    except tomllib.TOMLDecodeError, RecursionError:
        return (f"`containerd config {verb}` did not print valid TOML.",)


def compare_dumps(
    installed: str, staged: str, version: str, defaults: str | None = None
) -> Iterator[str]:
    """Yield the problems in the configuration as the staged containerd `version` understands it.

    `installed` and `staged` are the outputs of `containerd config dump` from the two binaries. The
    messages contain no values of settings, because those include passwords.

    `defaults` is the output of `containerd config default` from the installed binary. Every setting
    that differs from it must keep its value. It is None for a rollback, which must not be refused
    because the older version lacks a feature.
    """
    old, new = _all_settings(installed), _all_settings(staged)
    default = old if defaults is None else _all_settings(defaults)
    if lost := [
        single_line(".".join(path))
        for path, value in old.items()
        if value != default.get(path, False)
        or (value and (path[0] == "registry" or path[-1] == "SystemdCgroup"))
        if value not in (new.get(path, False), DEFAULT_CONFIG_PATH)
    ]:
        yield (
            f"It would ignore {', '.join(lost)}. Use the syntax of `version = 2` in config.toml, "
            "and move any remaining registry settings to hosts.toml files. For other settings, "
            "see docs/how-to/containerd.md."
        )
    if ("registry", "config_path") in new and any(p[:2] == ("registry", "mirrors") for p in new):
        yield (
            "Its CRI plugin would not load with both registry.mirrors and registry.config_path "
            "(containerd issue 12612). Move the mirrors to hosts.toml files."
        )
    for path, value in (old | new).items() if Version.parse(version).major >= 2 else ():
        if path[-1] in ("runtime_type", "snapshotter") and value in REMOVED_IN_2:
            yield (
                f"containerd 2.0 removed {value}, which {single_line('.'.join(path))} selects. Use "
                "io.containerd.runc.v2 and overlayfs, or delete the runtime if no pod uses it."
            )


def cri_settings(dump: str) -> Settings:
    """Return the CRI settings that a containerd uses, from its `config dump` output."""
    leaves = dict(_leaves(tomllib.loads(dump)))
    # containerd 2.x may print the tables of 1.x too, but it does not use them.
    plugins = CRI_PLUGINS[:2] if any(CRI_PLUGINS[0] in path for path in leaves) else CRI_PLUGINS
    return {
        MOVED_IN_2.get(path[2:], path[2:]): [value] if path[-1] == "bin_dir" else value
        for path, value in leaves.items()
        if _is_cri(path) and (path[1] in plugins or path[2].startswith(STREAMING_PREFIXES))
    }


def _is_cri(path: tuple[str, ...]) -> bool:
    return len(path) > 2 and path[0] == "plugins" and path[1] in CRI_PLUGINS


def _all_settings(dump: str) -> Settings:
    return cri_settings(dump) | {
        path: value
        for path, value in _leaves(tomllib.loads(dump))
        if not _is_cri(path) and path[0] not in NOT_COMPARED
    }


def _leaves(
    table: Mapping[str, Any], path: tuple[str, ...] = ()
) -> Iterator[tuple[tuple[str, ...], Any]]:
    for key, value in table.items():
        key = RENAMED_KEYS.get(key, key)
        if isinstance(value, list) and any(isinstance(item, dict) for item in value):
            value = {str(index): item for index, item in enumerate(value)}
        if isinstance(value, dict):
            yield from _leaves(value, (*path, key))
        elif value not in ("", []):
            yield (*path, key), value
