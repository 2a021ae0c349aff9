"""Lets kubeadm render its objects and files in dry runs, which need no cluster and change
nothing."""

import base64
import posixpath
import re
import tempfile
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from subprocess import DEVNULL

import anyio

from pawl.core.adapters import confine
from pawl.core.adapters.hosts.remote_output import RemoteResult
from pawl.core.adapters.hosts.ssh import SshHosts
from pawl.core.adapters.kubeadm import commands
from pawl.core.formats.diffs import Json
from pawl.core.formats.kubeadm_objects import Objects
from pawl.core.kubeconfig.private_files import deleted_if_killed
from pawl.core.model.binaries import Binaries, HostComponent, approved_checksums
from pawl.core.model.errors import ArtifactError, StepFailed, Unreachable
from pawl.core.model.version import Version, parse_reported_version
from pawl.core.ports.artifacts import Artifacts
from pawl.core.ports.hosts import HostRelease, KubeadmPart

DRY_RUN_SECONDS = 60.0
"""The timeout for one dry run, which takes 0.1 to 0.6 s on an idle core."""
PATCH_DIRECTORY = "/etc/kubernetes/patches"
"""The usual directory of the operator's patches, which Kubespray uses too."""
_ADD_ON_PATCH = re.compile(r"(corednsdeployment|kubeproxydaemonset)[\w.+-]{0,200}", re.ASCII)
_INSTALLED = (
    "PATH=$PATH:/usr/local/bin:/opt/bin; command -v kubeadm && kubeadm version -o short || true"
)
_IN_TEMPORARY_DIRECTORY = """\
work=$(mktemp -d) && cd "$work" || exit
trap 'rm -rf "$work"' EXIT
while read -r name content; do printf '%s\\n' "$content" | base64 -d >"./$name"; done
export KUBEADM_INIT_DRYRUN_DIR=.
"""
_RENDER_OBJECTS = f'{_IN_TEMPORARY_DIRECTORY}"$@"'
_RENDER_FILES = f"""{_IN_TEMPORARY_DIRECTORY}\
kubeadm=$1 && shift
for phase; do
    PATH= "$kubeadm" init phase $phase --dry-run --config={commands.CONFIG_FILE} >/dev/null || exit
done
grep -sH '' instance-config.yaml
grep -sH ' server: ' admin.conf kubelet.conf || true
"""
"""Prints "NAME:LINE" for the lines that pawl uses. Without a PATH, kubeadm cannot find systemctl.
The kubeconfigs are signed by a new CA, which is deleted with them."""


@dataclass(frozen=True)
class Program:
    """A kubeadm binary on a host or, if `host` is "", on the workstation."""

    version: str
    host: str
    path: str


async def installed_kubeadm(hosts: SshHosts, host: str) -> Program | None:
    """Return the kubeadm that the operator would run on a host."""
    path, _, output = (await hosts.query(host, ["/bin/sh", "-c", _INSTALLED])).partition("\n")
    version = parse_reported_version(output.strip())
    return Program(version, host, path) if version else None


@dataclass
class Renderer:
    """Finds and runs the kubeadm releases of one plan.

    Attributes:
        directory: The hosts' directory of staged kubelet releases, which include kubeadm.
        binaries: The plan's checksums. A staged file runs only if it matches them.
        searched: The hosts that may have a staged kubeadm. Without any, kubeadm is downloaded.
        previous: The releases that the control plane ran when the plan was made.
    """

    hosts: SshHosts
    artifacts: Artifacts
    directory: str
    binaries: Collection[Binaries]
    searched: Sequence[str]
    previous: Collection[str] = ()
    _found: dict[str, Program | None] = field(default_factory=dict)

    async def outputs(
        self, host: str, part: KubeadmPart, version: str, live: Objects
    ) -> tuple[list[Objects], dict[str, Json]]:
        """Return the objects of each available older kubeadm, oldest first, and of kubeadm
        `version`. `live` has the ConfigMaps that configure kubeadm, and `host` has the patches.
        It is "" if the control plane is in machine groups.

        Raises:
            StepFailed: kubeadm `version` is unavailable or rejects the configuration.
        """
        if (program := await self._find(version)) is None:
            raise StepFailed(f"kubeadm {version} is not staged, and cannot run on this machine")
        patches = {} if part == "apply" or not host else await self._patches(host)
        new = await self._render(program, part, version, live, patches)
        older: list[Objects] = []
        for program in await self._older(host, Version.parse(version)):
            with suppress(StepFailed):  # The configuration may have settings that are too new.
                older.append(await self._render(program, part, version, live, patches))
        return older, new

    async def can_run(self, version: str) -> bool:
        return await self._find(version) is not None

    async def _older(self, host: str, target: Version) -> list[Program]:
        installed = await installed_kubeadm(self.hosts, host) if host else None
        programs = {installed.version: installed} if installed else {}
        staged = {row.version for row in self.binaries if row.component == "kubelet"}
        for version in staged if host else self.previous:
            is_needed = version not in programs and Version.parse(version) < target
            if is_needed and (program := await self._find(version)):
                programs[version] = program
        versions = sorted(programs, key=Version.parse)
        return [programs[version] for version in versions if Version.parse(version) < target]

    async def _find(self, version: str) -> Program | None:
        if version not in self._found:
            found = await self._staged(version) or await self._cached(version)
            self._found[version] = found or await self._downloaded(version)
        return self._found[version]

    async def _staged(self, version: str) -> Program | None:
        path = posixpath.join(self.directory, version, "kubeadm")
        for host in self.searched:
            install = HostComponent(host=host, component="kubelet", version=version)
            with suppress(StepFailed, Unreachable):
                approved = approved_checksums(self.binaries, install)
                if await _matches(self.hosts, host, path, approved):
                    return Program(version, host, path)
        return None

    async def _cached(self, version: str) -> Program | None:
        cached = await self.artifacts.local_versions("kubelet")
        if Version.parse(version) in cached and not confine.sandbox_blocker():
            with suppress(ArtifactError, KeyError):
                artifact = await self.artifacts.fetch("kubelet", version)
                return Program(version, "", str(artifact.file("kubeadm").path))
        return None

    async def _downloaded(self, version: str) -> Program | None:
        if not (self.searched or confine.sandbox_blocker()):
            with suppress(ArtifactError):
                artifact = await self.artifacts.fetch("kubeadm", version)
                return Program(version, "", str(artifact.file("kubeadm").path))
        return None

    async def _patches(self, host: str) -> dict[str, str]:
        argv = ["/bin/sh", "-c", '[ ! -d "$1" ] || ls -p -- "$1"', "sh", PATCH_DIRECTORY]
        names = filter(_ADD_ON_PATCH.fullmatch, (await self.hosts.query(host, argv)).splitlines())
        return {n: await self.hosts.read_file(host, f"{PATCH_DIRECTORY}/{n}") or "" for n in names}

    async def _render(
        self,
        program: Program,
        part: KubeadmPart,
        target: str,
        live: Objects,
        patches: Mapping[str, str],
    ) -> dict[str, Json]:
        files = {**patches, **commands.dry_run_files(live, program.version)}
        run = self._run_on_host if program.host else _run_in_sandbox
        arguments = commands.dry_run_arguments(part, program.version, target)
        results = [await run(program, each, files) for each in arguments]
        # The exit status is no use: without certificates, a dry run fails after these objects.
        objects = commands.parse_dry_run("\n".join(output for output, _ in results), live)
        if commands.LAST_OBJECTS[part] not in objects:
            raise _failure(program, results[0][1])
        return objects

    async def _run_on_host(
        self, program: Program, arguments: Sequence[str], files: Mapping[str, str]
    ) -> tuple[str, str]:
        result = await _run_script(self.hosts, program, _RENDER_OBJECTS, arguments, files)
        return result.out, result.err


async def node_files(
    hosts: SshHosts, program: Program, release: HostRelease, phases: Sequence[str], config: str
) -> dict[str, str]:
    """Return the files that these phases of `kubeadm init` render from `config`, by name. Of each
    kubeconfig, only the line with the server leaves the host.

    Raises:
        StepFailed: The staged kubeadm is not the approved one, or rejects the configuration.
    """
    if not await _matches(hosts, program.host, program.path, release.files):
        raise StepFailed(f"{program.path} on {program.host} does not match the approved checksum")
    inputs = {commands.CONFIG_FILE: config}
    result = await _run_script(hosts, program, _RENDER_FILES, phases, inputs)
    if result.code != 0:
        raise _failure(program, result.err)
    files: dict[str, str] = {}
    for line in result.out.splitlines(keepends=True):
        name, _, text = line.partition(":")
        files[name] = files.get(name, "") + text
    return files


async def _matches(hosts: SshHosts, host: str, path: str, approved: Mapping[str, str]) -> bool:
    output = await hosts.query(host, ["sha256sum", "--", path])
    return output[:64] == approved.get("kubeadm")


async def _run_script(
    hosts: SshHosts,
    program: Program,
    script: str,
    arguments: Sequence[str],
    files: Mapping[str, str],
) -> RemoteResult:
    lines = (f"{n} {base64.b64encode(text.encode()).decode()}\n" for n, text in files.items())
    argv = ["/bin/sh", "-c", script, "sh", program.path, *arguments]
    return await hosts.connections.run(
        program.host, argv, timeout=DRY_RUN_SECONDS, stdin="".join(lines)
    )


def _failure(program: Program, errors: str) -> StepFailed:
    lines = [line for line in errors.splitlines() if not line.startswith("To see")]
    return StepFailed(
        f"a dry run of kubeadm {program.version} on {program.host or 'this machine'} "
        f"failed: {lines[-1] if lines else 'it printed nothing'}"
    )


async def _run_in_sandbox(
    program: Program, arguments: Sequence[str], files: Mapping[str, str]
) -> tuple[str, str]:
    with sandbox_directory(files) as directory:
        return await run_in_directory(program.path, arguments, directory)


@contextmanager
def sandbox_directory(files: Mapping[str, str]) -> Iterator[str]:
    """Yield a temporary directory with these files, in which a sandboxed kubeadm can write."""
    temporary = tempfile.TemporaryDirectory(prefix="pawl-kubeadm-")
    with deleted_if_killed(Path(temporary.name)), temporary as directory:
        for name, text in files.items():
            Path(directory, name).write_text(text)
        confine.chown_to_sandbox_user(directory)
        yield directory


async def run_in_directory(path: str, arguments: Sequence[str], directory: str) -> tuple[str, str]:
    """Run a local kubeadm in a sandbox, and return its standard output and standard error."""
    with anyio.move_on_after(DRY_RUN_SECONDS):
        result = await anyio.run_process(
            confine.command(directory, path, arguments),
            stdin=DEVNULL,
            check=False,
            cwd=directory,
            env={"KUBEADM_INIT_DRYRUN_DIR": "."},
        )
        return result.stdout.decode(errors="replace"), result.stderr.decode(errors="replace")
    return "", f"it did not exit within {DRY_RUN_SECONDS:g} s"
