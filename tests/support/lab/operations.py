"""Compares the commands that a run has sent to its hosts with the plan's list of operations.

The debug log has every command outside the read-only shell. Each one must be listed, or be named
here as one that changes nothing but pawl's own records and temporary files.
"""

import re
import shlex
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import anyio

from pawl import open_session
from pawl.app.planning.operations import list_operations
from pawl.core.adapters.call_log import describe_command
from pawl.core.adapters.hosts import scripts
from pawl.core.model.facts.images import short_name
from pawl.core.model.operations import HostOperations, Operation
from pawl.core.planning import render
from pawl.output.logs import DIRECTORY
from support.lab.journal_checks import state_directory

OWN_RECORDS = {"claim", "postpone", "plan", "note", "cordon", "record", "save-manifest", "balancer"}
"""The verbs of guard.sh that change only the records and the watchdog, which a note announces."""
READING_VERBS = {"package-managers", "try-packages"}
READING = re.compile(
    r"/bin/sh script:\w+\.(INSTALL|LIST|_RENDER_FILES|_RENDER_OBJECTS|_FIND_ETCDUTL|CONNECTED"
    r"|VALIDATE|COMPARE)\b|/bin/sh script:(v2_store|processes)\."
    r"|/bin/sh script:\w+\.\w*SCRIPT cri$|env -i "
)
"""The installation of the guard, and the checks. COMPARE pulls a staged image that was removed."""
SIGNATURE_CHECKS = tuple(
    describe_command(["/bin/sh", "-c", scripts.load(name), "sh"])
    for name in ("verify_apt_index", "verify_rpm")
)
_RECORD = re.compile(r"\S+ INFO +pawl\.(ssh|haproxy) (\S+): (.*) -> ")
_GUARD = re.compile(r"/bin/sh \S+/guard-\w+ \S+ \d+ \d+ \S+ (\S+)(.*)")
_UPLOAD = re.compile(r"(/\S+)/\.pawl-(\S+)-\d+\b")
_RESTORE = re.compile(r"/\S*/pawl-restore-")
_PULL = re.compile(r"/bin/sh script:\w+\.PULL (\S+)")


def unlisted_commands(
    log: Iterable[str], listed: HostOperations, previous: Collection[str] = ()
) -> list[str]:
    """Return each changing command of a debug log that its host's list lacks, as "HOST: COMMAND".

    `previous` has the directories of the versions that an interrupted run may stage again.
    """
    unlisted = []
    for kind, host, command in (m.groups() for line in log if (m := _RECORD.match(line))):
        operations = listed.hosts.get(host, ())
        if kind == "haproxy":
            is_listed = any(f"'{command}'" in line for each in operations for line in each.lines)
        else:
            staged = {each.words[2] for each in operations if each.words[0] == "commit"}
            is_listed = _is_listed(command, operations, {*staged, *previous})
        if not is_listed:
            unlisted.append(f"{host}: {command}")
    return list(dict.fromkeys(unlisted))


def _is_listed(command: str, operations: Sequence[Operation], staged: Collection[str]) -> bool:
    if upload := _UPLOAD.search(command):  # It fills, commits or removes a temporary directory.
        return f"{upload[1]}/{upload[2]}" in staged
    if restore := _RESTORE.search(command):
        return any(each.words == ("cleanup", restore[0]) for each in operations)
    if pull := _PULL.match(command):
        return any(each.words == ("pull", short_name(pull[1])) for each in operations)
    if not (guarded := _GUARD.fullmatch(command)):
        return bool(READING.match(command)) or command.startswith(SIGNATURE_CHECKS)
    verb, arguments = guarded[1], f"{guarded[2]} "
    is_verification = verb == "commit" and arguments.startswith(" '' ")
    is_cleanup = verb == "cleanup" and arguments.endswith("/.pawl- ")
    if verb in OWN_RECORDS | READING_VERBS or is_verification or is_cleanup:
        return True
    verb = "start" if verb == "recover" else verb
    return any(
        each.words[0] == verb and all(word in arguments for word in _known_arguments(each))
        for each in operations
    )


def _known_arguments(operation: Operation) -> Iterator[str]:
    """Yield the arguments as the log shows them. It changes the whitespace of a script."""
    for word in operation.words[1:]:
        if word:
            yield word.partition("\n")[0][:30] if "\n" in word else f" {shlex.quote(word)} "


@dataclass(frozen=True)
class ListedPlan:
    """A plan's operations, and the directories of the versions from before its run."""

    config: Path
    digest: str
    operations: HostOperations
    previous: frozenset[str]

    @classmethod
    def read(cls, config: Path, digest: str) -> ListedPlan:
        """List the operations of a stored plan. Call this before the plan runs."""

        async def read() -> ListedPlan:
            async with open_session(config) as session:
                plan, state = session.journal.plan(digest), await session.observer.observe()
                listed = await list_operations(plan, state, session.config)
            previous = frozenset(
                f"{listed.root}/{it.component}/{it.selected_version}"
                for host in state.hosts
                for it in host.installed
                if it.pod
            )
            return cls(config, digest, listed, previous)

        return anyio.run(read)

    def assert_covers_run(self) -> None:
        """Assert that every changing command of the plan's runs was on its list."""
        logs = (state_directory(self.config) / DIRECTORY).glob(f"*-{self.digest[:6]}.log*")
        lines = [line for path in sorted(logs) for line in path.read_text().splitlines()]
        shown = "\n".join(render.host_operations(self.operations))
        assert not self.operations.gap, shown
        assert unlisted_commands(lines, HostOperations()), "the debug log has no changing command"
        unlisted = unlisted_commands(lines, self.operations, self.previous)
        assert not unlisted, "\n".join(["These commands are not listed:", *unlisted, shown])
