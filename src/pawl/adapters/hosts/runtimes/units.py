"""`Runtime` for components that are systemd units with binaries of their own.

Each version lies in a directory of its own below `layout.root`, a link `current` names the one that
the unit starts, and its flags stand in an environment file (docs/configuration.md, "layout"). Where
the unit starts a plain file instead (`layout.programs`), that file is replaced, and what it was is
kept in such a directory.
"""

from __future__ import annotations

import asyncio
import posixpath
import time
from collections.abc import Awaitable, Callable, Sequence

from pawl.adapters.artifacts.catalog import RELEASED_WITH
from pawl.adapters.hosts import flagcheck, hashing
from pawl.adapters.hosts.runtimes import flagsfile
from pawl.adapters.hosts.ssh import SshHosts
from pawl.model.binaries import holds
from pawl.model.errors import Fenced, StepFailed, Temporary, Unreachable
from pawl.model.facts.cluster import Sums
from pawl.model.facts.flags import name_of
from pawl.model.settings.layout import LayoutConfig
from pawl.model.settings.policy import TimeoutConfig
from pawl.model.text import line
from pawl.model.version import reported
from pawl.ports.hosts import Delivery, Release, StagedFile

POLL_SECONDS = 0.1
PROBE_SECONDS = 60.0
"""For a binary that is asked about flags: 0.2 s on an idle core, with its file in memory."""
START_SECONDS = 60.0
"""Until a start that was ordered has its turn, where systemd and the disk are busy."""
COPY = """\
set -eu
place=$1 into=$2
shift 2
mkdir -p -- "$into"
for name; do cp -- "$place/$name" "$into/$name"; done
"""
PLACED = f"""\
{hashing.DIGEST}[ -x "$1" ] || exit 0
said=$(timeout 10 "$1" --version 2>&1 </dev/null | head -n 1)
echo "${{said:-nothing}}"
cd -- "$(dirname -- "$1")"
shift
for name; do
	[ ! -f "$name" ] || printf '%s  %s\\n' "$(digest <"$name")" "$name"
done
"""
ENDS = """\
pid=$(systemctl show -p MainPID -- "$1") turns=0
pid=${pid#*=}
[ "${pid:-0}" -gt 0 ] || exit 0
while [ -e "/proc/$pid" ] && [ "$turns" -lt 20 ]; do
	sleep 0.05
	turns=$((turns + 1))
done
"""
"""Waits up to a second for the end of a unit's process. The kernel is asked, because each
`systemctl` takes 15 ms of a processor from a component that is about to end."""
KILLED = (-1, 124)
"""`Ran.code` where `timeout` had to end the command: that of GNU takes the SIGKILL itself too, and
that of uutils (Ubuntu since 25.10) says 124."""


class Units:
    """`Runtime` over the guard of `hosts`."""

    def __init__(
        self,
        hosts: SshHosts,
        layout: LayoutConfig,
        timeouts: TimeoutConfig,
        probe_seconds: float = PROBE_SECONDS,
    ) -> None:
        self._hosts = hosts
        self._probe_seconds = probe_seconds
        self._layout = layout
        self._timeouts = timeouts

    def comes_as(self, component: str) -> Delivery:
        return "file" if self._layout.program_of(component) else "files"

    async def stage(
        self, host: str, component: str, version: str, files: Sequence[StagedFile], epoch: int
    ) -> None:
        async def upload(directory: str) -> None:
            await self.bring(host, component, directory, files)

        await self.lay(host, component, version, files, epoch, upload)

    async def lay(
        self,
        host: str,
        component: str,
        version: str,
        files: Sequence[StagedFile],
        epoch: int,
        bring: Callable[[str], Awaitable[None]],
        *,
        anew: bool = False,
    ) -> None:
        """Lay a release below `layout.root`, unless it lies there and `anew` is not asked for.
        `bring` puts its files into a new directory of the host; they are compared before they get
        their place."""
        final = self._directory(component, version)
        directory = posixpath.dirname(final)
        wanted = {f.name: f.sha256 for f in files}
        sums = hashing.listed(wanted)
        await self._hosts.guarded(host, epoch, "sweep", posixpath.join(directory, ".pawl-"))
        if not anew and holds(await self._laid(host, component, version), wanted):
            seconds = hashing.SECONDS
            await self._hosts.guarded(host, epoch, "commit", "", final, stdin=sums, timeout=seconds)
            return
        # By its epoch nobody else writes there, and a second try takes no more of the disk.
        upload = posixpath.join(directory, f".pawl-{version}-{epoch}")
        try:
            await bring(upload)
            await self._hosts.guarded(
                host, epoch, "commit", upload, final, stdin=sums, timeout=self._timeouts.stage
            )
        except (Unreachable, Fenced):
            raise
        except StepFailed:
            await self._hosts.guarded(host, epoch, "remove", upload)
            raise

    async def bring(
        self, host: str, component: str, directory: str, files: Sequence[StagedFile]
    ) -> None:
        """Put files into a new directory of the host: sent, or copied from where they run."""
        program = self._layout.program_of(component)
        if program and all(f.path is None for f in files):
            names = [f.name for f in files]
            argv = ["/bin/sh", "-c", COPY, "sh", posixpath.dirname(program), directory, *names]
            await self._hosts.run(host, argv, seconds=self._timeouts.stage)
            return
        for file in files:
            if file.path is None:
                raise StepFailed(f"{file.name} lay on {host} and was changed meanwhile")
            await self._hosts.send(host, file.path, posixpath.join(directory, file.name))

    async def sums(self, host: str, component: str, version: str) -> Sums:
        laid = await self._laid(host, component, version)
        if not self._layout.program_of(component):
            return laid
        now, placed = await self._placed(host, component)
        return laid | placed if now == version else laid

    def _directory(self, component: str, version: str) -> str:
        """Return the directory of a release. Raises `StepFailed` if it is outside `layout.root`."""
        if any("/" in name or name == ".." for name in (component, version)):
            raise StepFailed(f"{component!r} {version!r} is not a valid component and version.")
        return posixpath.join(self._layout.root, component, version)

    async def _laid(self, host: str, component: str, version: str) -> Sums:
        """Return the sums of a version as it lies below `layout.root`."""
        return await self.listed(host, self._directory(component, version))

    async def listed(self, host: str, directory: str) -> Sums:
        """Return the sums of the files in a directory of the host."""
        argv = ["/bin/sh", "-c", hashing.LISTING, "sh", directory]
        return hashing.parsed(await self._hosts.ask(host, argv, seconds=hashing.SECONDS))

    async def _placed(self, host: str, component: str) -> tuple[str, Sums]:
        """Return the version of the plain file that the unit starts, and the sums of the release's
        programs beside it; "" and none where there is no such file."""
        file = self._layout.program_of(component)
        names = RELEASED_WITH.get(component, (component,))
        argv = ["/bin/sh", "-c", PLACED, "sh", file, *names]
        said, _, sums = (await self._hosts.ask(host, argv, seconds=hashing.SECONDS)).partition("\n")
        version = reported(said.rpartition(" ")[2]) or ""
        if said and not version:
            raise StepFailed(
                f"{file} on {host} does not tell its version, so pawl could not put it back: "
                f"`{file} --version` says {line(said)!r}"
            )
        return version, hashing.parsed(sums)

    async def has_image(self, host: str, component: str, version: str) -> bool:
        return True

    async def program(self, host: str, component: str) -> str:
        argv = ["/bin/sh", "-c", hashing.PROGRAM, "sh", self._layout.unit_of(component)]
        return (await self._hosts.ask(host, argv, seconds=hashing.SECONDS)).strip()

    async def accepts_flags(
        self, host: str, component: str, version: str, flags: Sequence[str]
    ) -> tuple[str, ...]:
        binary = posixpath.join(self._directory(component, version), component)
        argv = ["env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/nonexistent"]
        poison, given = flagcheck.probe_of(component, flags).poison, flags
        if flagsfile.apart(variable := self._layout.variable_of(component)):
            # A flag that is given by both ways ends etcd at once.
            others = [f for f in flags if name_of(f) not in map(name_of, poison)]
            argv, given = [*argv, *flagsfile.assigned(variable, others)], ()
        argv += ["timeout", "-s", "KILL", str(int(self._probe_seconds))]
        argv += [binary, *given, *poison]
        ran = await self._hosts.connections.run(host, argv, timeout=self._probe_seconds + 5)
        if ran.code in KILLED:
            raise Unreachable(
                f"{component} {version} on {host} did not say within {self._probe_seconds:g} s "
                "whether it takes the flags in use"
            )
        if ran.code in (126, 127):
            return (
                f"{binary} cannot be run on {host}: {ran.said}. Is `layout.root` mounted noexec, "
                "or does fapolicyd not trust what is there?",
            )
        return flagcheck.complaints(component, flags, ran.code, f"{ran.out}\n{ran.err}")

    async def switch(self, host: str, release: Release, epoch: int) -> None:
        directory = posixpath.join(self._layout.root, release.component)
        order = ["switch", directory, release.version]
        if file := self._layout.program_of(release.component):
            now, _ = await self._placed(host, release.component)
            order = ["replace", *order[1:], posixpath.dirname(file), now]
        await self._hosts.guarded(
            host, epoch, *order, stdin=hashing.listed(release.files), timeout=hashing.SECONDS
        )

    async def set_flags(
        self, host: str, component: str, flags: Sequence[str], epoch: int, grace: int = 0
    ) -> None:
        path = self._layout.flags_file(component)
        text = await self._hosts.read_file(host, path)
        wanted = flagsfile.rewrite(text or "", self._layout.variable_of(component), flags)
        if wanted == text:
            await self._hosts.claim(host, epoch)
            return
        await self._hosts.write_file(host, path, text, wanted, epoch)

    async def stop(
        self,
        host: str,
        component: str,
        timeout: float,
        epoch: int,
        *,
        back_to: Release | None = None,
        since: float | None = None,
    ) -> None:
        unit = self._layout.unit_of(component)
        order = ["stop", component, unit]
        sums = hashing.listed(back_to.files) if back_to is not None else ""
        if back_to is not None:
            directory = posixpath.join(self._layout.root, back_to.component)
            order += [directory, back_to.version, self._layout.flags_file(back_to.component)]
            order.append(posixpath.dirname(self._layout.program_of(back_to.component)))
        await self._hosts.guarded(host, epoch, *order, stdin=sums, since=since)
        end = time.monotonic() + timeout
        while True:
            ends = ["/bin/sh", "-c", ENDS, "sh", unit]
            await self._hosts.connections.ask(host, ends, timeout=self._hosts.call_seconds)
            state = await self._active_state(host, unit)
            if state in ("inactive", "failed"):
                return
            if time.monotonic() >= end:
                raise Temporary(
                    f"{unit} on {host} is still {state} {timeout:g} s after SIGTERM; "
                    f"pawl never sends SIGKILL, see `journalctl -u {unit}` there",
                    delay=5.0,
                )
            await asyncio.sleep(POLL_SECONDS)

    async def start(self, host: str, component: str, epoch: int) -> None:
        await self._start(host, component, epoch, "start")

    async def revive(self, host: str, component: str, epoch: int) -> None:
        await self._start(host, component, epoch, "revive", self._timeouts.stage)

    async def _start(
        self, host: str, component: str, epoch: int, verb: str, seconds: float | None = None
    ) -> None:
        unit = self._layout.unit_of(component)
        await self._hosts.guarded(host, epoch, verb, component, unit, timeout=seconds)
        ordered = time.monotonic()
        while True:
            # "activating" with the process forked is enough: a Type=notify unit stays so until
            # the component is ready, and a crash loop keeps going through it.
            state = await self._active_state(host, unit)
            if state in ("active", "activating"):
                return
            queued = state in ("inactive", "unknown")
            patience = max(self._hosts.call_seconds, START_SECONDS if queued else 0.0)
            if time.monotonic() >= ordered + patience:
                if state == "unknown":
                    raise Temporary(f"systemd on {host} does not say how {unit} is.", delay=2.0)
                raise StepFailed(f"{unit} on {host} is {state} after its start was ordered.")
            await asyncio.sleep(POLL_SECONDS)

    async def _active_state(self, host: str, unit: str) -> str:
        argv = ["systemctl", "show", "-p", "ActiveState", "--", unit]
        ran = await self._hosts.connections.ask(host, argv, timeout=self._hosts.call_seconds)
        return ran.out.strip().partition("=")[2] or "unknown"
