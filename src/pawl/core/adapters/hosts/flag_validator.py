"""Validate each host's flags by running the target version's binary from the local cache.

As in `flagcheck`, the binary gets the flags in use plus one flag that always fails validation, so
it exits before it listens, connects or writes. Running it locally needs these precautions:

- The binary runs in a sandbox (`adapters.confine`), because the flags and files come from a host.
  It has no network access and cannot read or write outside its temporary directory.
- Configuration files are copied into that directory (mode 0700, files 0600) under numeric names,
  never under names from the host. The directory is always removed afterward.
- A temporary key replaces the service account signing key, which never leaves its host.
- `--cert-dir` also points into that directory, because a server generates a missing certificate.
- Errors that depend on the local machine (its cgroups, or files that exist only on the host) are
  ignored. The preflight checks evaluate those facts for the host itself.

Hosts whose flags and files differ only in their own name and address are validated once.
"""

import asyncio
import os
import re
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

import msgspec
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from msgspec.structs import replace

from pawl.core.adapters import confine
from pawl.core.adapters.call_log import log_exit
from pawl.core.adapters.hosts import flagcheck
from pawl.core.adapters.kubeadm import static_pods
from pawl.core.documents.trees import Unparsable
from pawl.core.documents.values import documents
from pawl.core.formats.host_config.documents import FILES
from pawl.core.formats.host_config.error_location import locate_error
from pawl.core.kubeconfig.private_files import deleted_if_killed
from pawl.core.model.errors import ArtifactError, Unreachable
from pawl.core.model.facts import kubeadm_flags
from pawl.core.model.facts.host_config import FlagRejection, FlagUse
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import Artifacts
from pawl.core.ports.inuse import GeneratedPod, HostConfigSnapshot

PROBE_TIMEOUT_SECONDS = 60.0
"""The timeout for one flag validation, which takes 0.2 s on an idle core."""
MAX_OUTPUT_BYTES = 1 << 20
"""The maximum number of output bytes to keep when a binary is run to validate flags. Its error
messages need only a few hundred."""
SIGNING_KEY = "service-account-signing-key-file"
_MISSING_KUBECONFIG = "pawl-no-kubeconfig"


class ProbeInput(msgspec.Struct, frozen=True, kw_only=True):
    """A component's flags, and the contents of the files that they refer to by path."""

    component: str
    flags: tuple[str, ...]
    files: dict[str, bytes] = {}


class BinaryFlagValidator:
    """Validates component flags by running locally cached release binaries. Implements the
    `FlagValidator` interface.

    Args:
        directory: The parent of the temporary directories. Defaults to the system's.
        sandbox_blocker: Returns the reason why this machine cannot sandbox a binary, or None if it
            can. No binary is run without a sandbox.
    """

    def __init__(
        self,
        artifacts: Artifacts,
        hosts: Sequence[HostConfig],
        directory: Path | None = None,
        sandbox_blocker: Callable[[], str | None] = confine.sandbox_blocker,
    ) -> None:
        self._artifacts = artifacts
        self._sandbox_blocker = sandbox_blocker
        self._directory = directory
        self._address = {h.name: h.address for h in hosts}
        self._slots = asyncio.Semaphore(os.cpu_count() or 1)

    async def validate(
        self, readings: Sequence[HostConfigSnapshot], component: str, version: str
    ) -> tuple[FlagRejection, ...] | None:
        target_version = Version.parse(version)
        if target_version not in await self._artifacts.local_versions(component):
            return None
        if reason := self._sandbox_blocker():
            raise Unreachable(reason)
        try:
            artifact = await self._artifacts.fetch(component, target_version)
        except ArtifactError:
            return None
        binary = artifact.file(component).path
        readings = [without_removed_flags(reading, version) for reading in readings]
        groups: dict[str, list[HostConfigSnapshot]] = {}
        for reading in readings:
            probe_input = probe_input_for(reading, component)
            if probe_input.flags:
                host = reading.use.host
                key = grouping_key(probe_input, host, self._address.get(host, ""))
                groups.setdefault(key, []).append(reading)
        results = await asyncio.gather(
            *(self._validate_host(binary, group[0], component) for group in groups.values())
        )
        return tuple(
            FlagRejection(
                reading.use.host,
                component,
                version,
                complaint,
                locate_error(reading.use, component, complaint),
            )
            for group, errors in zip(groups.values(), results, strict=True)
            for reading in group
            for complaint in errors
        )

    async def generate_pods(self, config: str, version: str) -> tuple[GeneratedPod, ...]:
        release = Version.parse(version)
        if self._sandbox_blocker() or release not in await self._artifacts.local_versions(
            "kubelet"
        ):
            return ()  # `validate` reports both.
        try:
            kubeadm = (await self._artifacts.fetch("kubelet", release)).file("kubeadm").path
        except ArtifactError:
            return ()
        return await static_pods.generate(kubeadm, config, version)

    async def _validate_host(
        self, binary: Path, reading: HostConfigSnapshot, component: str
    ) -> tuple[str, ...]:
        try:
            return await self._validate(binary, probe_input_for(reading, component))
        except Unreachable as error:
            raise Unreachable(f"with the flags of {reading.use.host}: {error}") from error
        except OSError as error:
            raise Unreachable(f"cannot write temporary files: {error.strerror}") from error

    async def _validate(self, binary: Path, probe_input: ProbeInput) -> tuple[str, ...]:
        async with self._slots:
            temporary = tempfile.TemporaryDirectory(prefix="pawl-flags-", dir=self._directory)
            with deleted_if_killed(Path(temporary.name)), temporary as directory:
                staged = await asyncio.to_thread(stage_probe_input, probe_input, Path(directory))
                errors = await _probe(binary, probe_input.component, staged.flags, None, directory)
                if not errors and probe_input.component == "kube-scheduler" and probe_input.files:
                    errors = await _probe(
                        binary,
                        probe_input.component,
                        staged.flags,
                        flagcheck.SCHEDULER_CONFIG,
                        directory,
                    )
                return tuple(staged.restore_host_paths(s) for s in errors)


def without_removed_flags(reading: HostConfigSnapshot, version: str) -> HostConfigSnapshot:
    """Return a host's configuration without the flags that an upgrade to `version` removes."""

    def stays(flag: FlagUse) -> bool:
        gone = flag.path == kubeadm_flags.FILE and kubeadm_flags.takes_out(version, flag.name)
        return not gone

    flags = tuple(filter(stays, reading.use.flags))
    return replace(reading, use=replace(reading.use, flags=flags))


def grouping_key(probe_input: ProbeInput, name: str, address: str) -> str:
    """Return a key for grouping hosts with the same configuration. Two hosts get the same key if
    their flags and files differ only in the host's own name and address."""
    # In a list of etcd members, the host's own entry has a different position on each host.
    flags = tuple(
        re.sub(r"((?<=[=,])[\w.-]+=)?(https?://)(\[[^]]*\]|[\w.-]+)", r"\2", flag)
        if flag.startswith(("--etcd-servers", "--initial-cluster="))
        else flag
        for flag in probe_input.flags
    )
    text = msgspec.json.encode(replace(probe_input, flags=flags)).decode()
    for own, word in ((address, "\0"), (name, "\1")):  # JSON never contains these bytes unescaped
        text = re.sub(rf"(?<![\w.-]){re.escape(own)}(?![\w.-])", word, text) if own else text
    return text


def probe_input_for(reading: HostConfigSnapshot, component: str) -> ProbeInput:
    """Return a component's flags on one host, with the configuration files that they refer to."""
    flags = tuple(f.flag for f in reading.use.of(component))
    roots = [
        value
        for flag in reading.use.of(component)
        if flag.name in FILES or flag.name == "config-dir"
        for value in [flag.value.strip("\"'")]
    ]
    files = {
        path: data
        for path, data in reading.contents.items()
        if any(path == root or path.startswith(f"{root.rstrip('/')}/") for root in roots)
    }
    return ProbeInput(component=component, flags=flags, files=files)


class StagedInput(msgspec.Struct, frozen=True):
    """Flags rewritten to use local copies of files, and the original host path of each copy."""

    flags: list[str]
    copies: dict[str, str]

    def restore_host_paths(self, complaint: str) -> str:
        for copy in sorted(self.copies, key=len, reverse=True):
            complaint = complaint.replace(copy, self.copies[copy])
        return complaint


def stage_probe_input(probe_input: ProbeInput, directory: Path) -> StagedInput:
    """Copy the configuration files into `directory`, and rewrite the flags to use the copies.

    The copies have numeric names, so that no name from a host becomes part of a path. Files in a
    drop-in directory keep their order, because the kubelet applies them in that order.
    """
    directory.chmod(0o700)
    staged = StagedInput([], {str(directory / "made"): "its certificates"})
    for number, flag in enumerate(probe_input.flags):
        name, _, value = flag.partition("=")
        bare = name.lstrip("-").replace("_", "-")
        value = value.strip("\"'")
        copy = directory / f"{number:04}"
        if bare == SIGNING_KEY:
            _write(copy, _temporary_key())
        elif bare == "config-dir" and (inside := _below(probe_input.files, value)):
            copy.mkdir(mode=0o700)
            for index, path in enumerate(inside):
                _write(copy / f"{index:04}.conf", probe_input.files[path])
                staged.copies[str(copy / f"{index:04}.conf")] = path
        elif bare in FILES and value in probe_input.files:
            data = probe_input.files[value]
            _write(
                copy,
                _with_missing_kubeconfig(data, directory)
                if probe_input.component == "kube-scheduler"
                else data,
            )
        elif bare == "cert-dir":
            continue
        else:
            staged.flags.append(flag)
            continue
        staged.copies[str(copy)] = value
        staged.flags.append(f"{name}={copy}")
    if probe_input.component in CONTROL_PLANE:
        staged.flags.append(f"--cert-dir={directory}/made")
    if probe_input.component == "kube-apiserver" and not any(
        f.startswith("--advertise-address=") for f in staged.flags
    ):
        # The API server would otherwise look for a local address, and this machine may have none.
        staged.flags.append("--advertise-address=198.18.0.1")
    confine.chown_to_sandbox_user(str(directory))
    return staged


def _below(files: Iterable[str], directory: str) -> list[str]:
    return sorted(path for path in files if path.startswith(f"{directory.rstrip('/')}/"))


def _write(path: Path, data: bytes) -> None:
    """Write a new private file; fail if one exists already."""
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(data)


def _with_missing_kubeconfig(data: bytes, directory: Path) -> bytes:
    """Point a scheduler configuration at a nonexistent kubeconfig, so that it cannot connect."""
    try:
        read = [document for _, document in documents(data)]
    except Unparsable:
        return data
    if len(read) != 1 or not isinstance(read[0], dict):
        return data
    connection = read[0].get("clientConnection")
    connection = connection if isinstance(connection, dict) else {}
    connection = {**connection, "kubeconfig": str(directory / _MISSING_KUBECONFIG)}
    return msgspec.json.encode({**read[0], "clientConnection": connection})


def _temporary_key() -> bytes:
    return ec.generate_private_key(ec.SECP256R1()).private_bytes(
        Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()
    )


async def _probe(
    binary: Path,
    component: str,
    flags: Sequence[str],
    probe: flagcheck.Probe | None,
    directory: str,
) -> tuple[str, ...]:
    poison = (probe or flagcheck.probe_of(component, flags)).stop_flags
    started = time.monotonic()
    try:
        process = await asyncio.create_subprocess_exec(
            *confine.command(directory, str(binary), [*flags, *poison]),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/nonexistent"},
            cwd=directory,
            start_new_session=True,
        )
    except (OSError, ValueError) as error:  # too many flags, or a flag that contains NUL
        raise Unreachable(f"the binary cannot be started with these flags: {error}") from error
    try:
        async with asyncio.timeout(PROBE_TIMEOUT_SECONDS):
            out = await _output(process)
    except TimeoutError:
        raise Unreachable(f"the binary did not exit within {PROBE_TIMEOUT_SECONDS:g} s") from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
        log_exit([binary, *flags, *poison], process.returncode, started)
    text = out.decode("utf-8", "replace")
    if process.returncode == confine.NOT_STARTED_STATUS and confine.ERROR_PREFIX in text:
        raise Unreachable(text.strip())
    errors = flagcheck.validation_errors(component, flags, process.returncode or 0, text, probe)
    return tuple(rest for s in errors if (rest := flagcheck.strip_environment_errors(s)))


async def _output(process: asyncio.subprocess.Process) -> bytes:
    """Wait for a process to exit and return its output, truncated to `MAX_OUTPUT_BYTES` bytes."""
    assert process.stdout is not None
    kept = bytearray()
    while chunk := await process.stdout.read(1 << 16):
        kept += chunk[: MAX_OUTPUT_BYTES - len(kept)]
    await process.wait()
    return bytes(kept)
