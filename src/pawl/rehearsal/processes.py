"""Runs etcd and the control plane components inside the sandbox, and detects when they exit."""

from __future__ import annotations

import re
import signal
import subprocess
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence

from pawl.rehearsal.isolation import DIRECTORY

POLL_SECONDS = 0.2
FIRST_TIMEOUT_SECONDS = 300.0
"""The timeout for an event that has not yet been timed on this machine."""
BASE_TIMEOUT_SECONDS, TIMEOUT_FACTOR = 60.0, 5
"""Later waits for the same event allow the base time plus this multiple of the first duration, so
that a slow machine or a large cluster does not cause a finding."""
_ERROR_LINE = re.compile(r'[EF]\d{4} |[Ee]rror|panic|\{.*"err":')
_SOURCE_LOCATION = re.compile(r"\b[a-z_0-9]+\.go:\d+")
_WORD = re.compile(r"[A-Za-z][\w-]{3,}")


class Inconclusive(Exception):
    """The sandbox cannot rehearse this cluster. The message gives the reason and the remedy."""


class ComponentFailure(Exception):
    """A component exited or did not start working. `problem` completes a sentence about it."""

    def __init__(self, component: str, problem: str) -> None:
        self.component, self.problem = component, problem
        super().__init__(f"{component} {problem}")


class Processes:
    """The running components, by name."""

    def __init__(self) -> None:
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        self._readers: dict[str, threading.Thread] = {}
        self._logs: dict[str, deque[bytes]] = {}
        self._settings: dict[str, dict[str, str]] = {}
        self._first_durations: dict[str, float] = {}

    def start(
        self,
        name: str,
        binary: str,
        flags: Sequence[str],
        read_output: Callable[[Iterable[bytes]], None] | None = None,
    ) -> None:
        """Start a component. `read_output` receives its standard output in another thread."""
        try:
            process = self._running[name] = subprocess.Popen(
                [name, *flags],
                executable=binary,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE if read_output else subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                env={"HOME": str(DIRECTORY), "TMPDIR": str(DIRECTORY)},
            )
        except OSError as error:
            raise Inconclusive(
                f"Cannot run {name} on this machine: {error.strerror}. Check that the binary is "
                "built for this CPU, and that all users may execute it."
            ) from error
        log = self._logs[name] = deque(maxlen=2000)
        self._settings[name] = setting_names(flags)
        assert process.stderr
        self._readers[name] = start_thread(log.extend, process.stderr)
        if read_output and process.stdout:
            start_thread(read_output, process.stdout)

    def stop(self, *names: str) -> None:
        """Kill those of the named components that are running."""
        for name in names:
            if process := self._running.pop(name, None):
                process.kill()
                process.wait()

    def check(self) -> None:
        """Raise `ComponentFailure` if a component has exited, or `Inconclusive` if the sandbox
        rather than the component is at fault."""
        for name, process in self._running.items():
            if (status := process.poll()) is None:
                continue
            if status == -signal.SIGKILL or name == "etcd":
                raise Inconclusive(
                    f"{name} exited in the sandbox with status {status}. Check that this machine "
                    "has enough free memory, and run the rehearsal again."
                )
            self._readers[name].join(timeout=5)
            hint = describe_log(self._logs[name].copy(), self._settings[name])
            raise ComponentFailure(name, f"exited with status {status}{hint}")

    def wait_for(self, component: str, event: str, has_happened: Callable[[], object]) -> None:
        """Wait for an event, such as "become ready". Raise `ComponentFailure` if `component` does
        not cause it in time, or if any component exits."""
        started, first = time.monotonic(), self._first_durations.get(component + event)
        timeout = FIRST_TIMEOUT_SECONDS
        if first is not None:
            timeout = BASE_TIMEOUT_SECONDS + TIMEOUT_FACTOR * first
        slept = 0.0
        while not has_happened():
            self.check()
            # Slow polls indicate that the machine has become busy, so they extend the timeout.
            elapsed = time.monotonic() - started
            if slept > timeout or elapsed > TIMEOUT_FACTOR * timeout:
                raise ComponentFailure(component, f"did not {event} within {elapsed:.0f} s")
            time.sleep(POLL_SECONDS)
            slept += POLL_SECONDS
        self._first_durations.setdefault(component + event, time.monotonic() - started)


def start_thread(function: Callable[..., object], *arguments: object) -> threading.Thread:
    """Run a function in a daemon thread."""
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def setting_names(flags: Iterable[str]) -> dict[str, str]:
    """Map each word that names a flag, feature gate or admission plugin to its display form."""
    names = {}
    for flag in flags:
        name, _, value = flag.partition("=")
        names[name.lstrip("-")] = name
        if name == "--feature-gates" or name.endswith("-admission-plugins"):
            names |= {word: word for word in re.findall(r"\b[A-Z]\w+", value)}
    return names


def describe_log(lines: Iterable[bytes], settings: dict[str, str]) -> str:
    """Describe the last error in a component's log, as a suffix for a message.

    A log can quote any object. The result therefore contains only a position in the component's
    source code and words from `settings`.
    """
    decoded = (line.decode(errors="replace") for line in lines)
    errors = [line for line in decoded if _ERROR_LINE.match(line)]
    if not errors:
        return ""
    words = dict.fromkeys(settings[word] for word in _WORD.findall(errors[-1]) if word in settings)
    details = [f"mentions {', '.join(words)}"] if words else []
    if location := _SOURCE_LOCATION.search(errors[-1][:80]):
        details.append(f"was logged by {location[0]}")
    return f"; its last error {' and '.join(details)}" if details else ""
