"""Asking a target's binary that lies in the cache of this machine about another host's flags.

The question is that of `flagcheck`: a binary with the flags in use and one more that its validation
always refuses, so that it stops before it listens, connects or writes. Here, beside that:

  it runs confined (`adapters.confine`): flags and files come from a host, and whatever they say,
  nothing outside its own directory is read or changed, and nobody is reached;
  the configuration files in use are copied into that directory (0700, files 0600) under numbers,
  never under a name that a host gave, and it is removed afterwards, whatever happens;
  a throw-away key stands in for the service account's signing key, which never leaves its host;
  `--cert-dir` points into that directory too, because a server without a certificate makes one;
  what depends on the machine that is asked (its cgroups, files that only the host has) is no
  complaint: facts of the host are judged by the checks.

Hosts whose flags and files differ only in their own name and address are asked for once.
"""

from __future__ import annotations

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

from pawl.adapters import confine
from pawl.adapters.call_log import log_exit
from pawl.adapters.hosts import flagcheck
from pawl.compat.adapters.manifests.trees import Unparsable
from pawl.compat.adapters.manifests.values import documents
from pawl.compat.inuse.complaint_source import blame
from pawl.compat.inuse.documents import FILES
from pawl.compat.inuse.facts import FlagUse
from pawl.compat.ports.inuse import Reading
from pawl.model.errors import ArtifactError, Unreachable
from pawl.model.facts import kubeadm_flags
from pawl.model.settings.layout import CONTROL_PLANE
from pawl.model.settings.machines import HostConfig
from pawl.model.version import Version
from pawl.ports.artifacts import Artifacts
from pawl.rules.checks import FlagComplaint

SECONDS = 60.0
"""A probe takes 0.2 s on an idle core."""
LONGEST = 1 << 20
"""Bytes of its output that are kept; all its complaints are some hundred."""
SIGNING_KEY = "service-account-signing-key-file"
_NOWHERE = "pawl-no-kubeconfig"


class Question(msgspec.Struct, frozen=True, kw_only=True):
    """A command line and the files that it needs, by the name that stands for them in it."""

    component: str
    flags: tuple[str, ...]
    files: dict[str, bytes] = {}


class CachedOracle:
    """`Oracle` over the artefact cache. `directory` is where its own directories are made (the
    system's place for temporary files by default). `why_not` says why this machine cannot
    confine a program; then none is asked."""

    def __init__(
        self,
        artifacts: Artifacts,
        hosts: Sequence[HostConfig],
        directory: Path | None = None,
        why_not: Callable[[], str] = confine.why_not,
    ) -> None:
        self._artifacts = artifacts
        self._why_not = why_not
        self._directory = directory
        self._address = {h.name: h.address for h in hosts}
        self._slots = asyncio.Semaphore(os.cpu_count() or 1)

    async def ask(
        self, readings: Sequence[Reading], component: str, version: str
    ) -> tuple[FlagComplaint, ...] | None:
        wanted = Version.parse(version)
        if wanted not in await self._artifacts.held(component):
            return None
        if reason := self._why_not():
            raise Unreachable(reason)
        try:
            artifact = await self._artifacts.fetch(component, wanted)
        except ArtifactError:
            return None
        binary = artifact.file(component).path
        readings = [upgraded(reading, version) for reading in readings]
        alike: dict[str, list[Reading]] = {}
        for reading in readings:
            question = question_of(reading, component)
            if question.flags:
                host = reading.use.host
                key = likeness(question, host, self._address.get(host, ""))
                alike.setdefault(key, []).append(reading)
        answers = await asyncio.gather(
            *(self._answer(binary, group[0], component) for group in alike.values())
        )
        return tuple(
            FlagComplaint(
                reading.use.host,
                component,
                version,
                complaint,
                blame(reading.use, component, complaint),
            )
            for group, said in zip(alike.values(), answers, strict=True)
            for reading in group
            for complaint in said
        )

    async def _answer(self, binary: Path, reading: Reading, component: str) -> tuple[str, ...]:
        try:
            return await self._said(binary, question_of(reading, component))
        except Unreachable as error:
            raise Unreachable(f"with the flags of {reading.use.host}: {error}") from error

    async def _said(self, binary: Path, question: Question) -> tuple[str, ...]:
        async with self._slots:
            with tempfile.TemporaryDirectory(prefix="pawl-ask-", dir=self._directory) as place:
                laid = await asyncio.to_thread(laid_out, question, Path(place))
                said = await _probe(binary, question.component, laid.flags, None, place)
                if not said and question.component == "kube-scheduler" and question.files:
                    said = await _probe(
                        binary, question.component, laid.flags, flagcheck.SCHEDULER_CONFIG, place
                    )
                return tuple(laid.as_the_host_says(s) for s in said)


def upgraded(reading: Reading, version: str) -> Reading:
    """Return what a host has in use without the flags that its upgrade to `version` takes out."""

    def stays(flag: FlagUse) -> bool:
        gone = flag.path == kubeadm_flags.FILE and kubeadm_flags.takes_out(version, flag.name)
        return not gone

    flags = tuple(filter(stays, reading.use.flags))
    return replace(reading, use=replace(reading.use, flags=flags))


def likeness(question: Question, name: str, address: str) -> str:
    """Return a text that is equal for hosts that differ only in their name and address."""
    text = msgspec.json.encode(question).decode()
    for own, word in ((address, "\0"), (name, "\1")):  # which no JSON holds as they are
        text = re.sub(rf"(?<![\w.-]){re.escape(own)}(?![\w.-])", word, text) if own else text
    return text


def question_of(reading: Reading, component: str) -> Question:
    """Return the component's flags on this host and the configuration files that they name."""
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
    return Question(component=component, flags=flags, files=files)


class Laid(msgspec.Struct, frozen=True):
    """Flags that point to copies, and the path on the host that each copy stands for."""

    flags: list[str]
    copies: dict[str, str]

    def as_the_host_says(self, complaint: str) -> str:
        for copy in sorted(self.copies, key=len, reverse=True):
            complaint = complaint.replace(copy, self.copies[copy])
        return complaint


def laid_out(question: Question, place: Path) -> Laid:
    """Write the files below `place`, numbered, and point the flags to them.

    No name that came from a host becomes part of a path. A directory's files keep their order,
    because that is the order in which a kubelet reads them.
    """
    place.chmod(0o700)
    laid = Laid([], {str(place / "made"): "its certificates"})
    for number, flag in enumerate(question.flags):
        name, _, value = flag.partition("=")
        bare = name.lstrip("-").replace("_", "-")
        value = value.strip("\"'")
        copy = place / f"{number:04}"
        if bare == SIGNING_KEY:
            _write(copy, _throw_away_key())
        elif bare == "config-dir" and (inside := _below(question.files, value)):
            copy.mkdir(mode=0o700)
            for one, path in enumerate(inside):
                _write(copy / f"{one:04}.conf", question.files[path])
                laid.copies[str(copy / f"{one:04}.conf")] = path
        elif bare in FILES and value in question.files:
            data = question.files[value]
            _write(copy, _blind(data, place) if question.component == "kube-scheduler" else data)
        elif bare == "cert-dir":
            continue
        else:
            laid.flags.append(flag)
            continue
        laid.copies[str(copy)] = value
        laid.flags.append(f"{name}={copy}")
    if question.component in CONTROL_PLANE:
        laid.flags.append(f"--cert-dir={place}/made")
    if question.component == "kube-apiserver" and not any(
        f.startswith("--advertise-address=") for f in laid.flags
    ):
        # It would look for an address of this machine, which may have none to offer.
        laid.flags.append("--advertise-address=198.18.0.1")
    confine.give(str(place))
    return laid


def _below(files: Iterable[str], directory: str) -> list[str]:
    return sorted(path for path in files if path.startswith(f"{directory.rstrip('/')}/"))


def _write(path: Path, data: bytes) -> None:
    """Write a new private file; fail if one exists already."""
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(data)


def _blind(data: bytes, place: Path) -> bytes:
    """Return a scheduler's configuration with a missing kubeconfig, so that it reaches nobody."""
    try:
        read = [document for _, document in documents(data)]
    except Unparsable:
        return data
    if len(read) != 1 or not isinstance(read[0], dict):
        return data
    connection = read[0].get("clientConnection")
    connection = connection if isinstance(connection, dict) else {}
    connection = {**connection, "kubeconfig": str(place / _NOWHERE)}
    return msgspec.json.encode({**read[0], "clientConnection": connection})


def _throw_away_key() -> bytes:
    return ec.generate_private_key(ec.SECP256R1()).private_bytes(
        Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()
    )


async def _probe(
    binary: Path, component: str, flags: Sequence[str], probe: flagcheck.Probe | None, place: str
) -> tuple[str, ...]:
    poison = (probe or flagcheck.probe_of(component, flags)).poison
    started = time.monotonic()
    try:
        process = await asyncio.create_subprocess_exec(
            *confine.command(place, str(binary), [*flags, *poison]),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/nonexistent"},
            cwd=place,
            start_new_session=True,
        )
    except (OSError, ValueError) as error:  # too many flags, or one that holds a NUL
        raise Unreachable(f"it cannot be started with these flags: {error}") from error
    try:
        async with asyncio.timeout(SECONDS):
            out = await _output(process)
    except TimeoutError:
        raise Unreachable(f"it gave no answer within {SECONDS:g} s") from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
        log_exit([binary, *flags, *poison], process.returncode, started)
    text = out.decode("utf-8", "replace")
    if process.returncode == confine.REFUSED and confine.SAYS in text:
        raise Unreachable(text.strip())
    said = flagcheck.complaints(component, flags, process.returncode or 0, text, probe)
    return tuple(rest for s in said if (rest := flagcheck.wherever_asked(s)))


async def _output(process: asyncio.subprocess.Process) -> bytes:
    """Return what the process prints until it ends, cut off after `LONGEST` bytes."""
    assert process.stdout is not None
    kept = bytearray()
    while chunk := await process.stdout.read(1 << 16):
        kept += chunk[: LONGEST - len(kept)]
    await process.wait()
    return bytes(kept)
