"""Runs etcd and the control plane components inside the sandbox, and explains their failures."""

import itertools
import re
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from pawl.rehearsal.isolation import DIRECTORY
from pawl.rehearsal.waiting import cpu_share, polls

FIRST_TIMEOUT_SECONDS = 300.0
"""The timeout for an event that has not yet been timed on this cluster's data."""
BASE_TIMEOUT_SECONDS, TIMEOUT_FACTOR = 10.0, 3
"""Later waits for the same event allow the base time plus this multiple of the first duration."""
GRACE_SECONDS = 50.0
"""The real time that every wait allows after its timeout, for delays that do not depend on load.
The garbage collector waits 30 s for unreadable resources, and informers back off for 30 s."""
OWN_TIMEOUT_SECONDS, OVERLOADED_SHARE = 10.0, 0.25
"""Components exit if parts of their startup take too long. The shortest such limit is the 10 s that
kube-controller-manager waits for the API server. A later exit proves nothing if the machine
provides less than this share of a CPU."""
_PANIC_STATUS = 2
_ENVIRONMENT = {"HOME": str(DIRECTORY), "TMPDIR": str(DIRECTORY), "GOGC": "200"}
_ERROR_LINE = re.compile(rb'[EF]\d{4} [^\]]*\] |(?=[Ee]rror|panic|\{.*"err":)')
_WORD = re.compile(r"\w[\w-]*")
_MAX_ERROR_LENGTH, _MIN_PHRASE_LENGTH = 700, 6


class Inconclusive(Exception):
    """The sandbox cannot rehearse this cluster. The message gives the reason and the remedy."""


class Overloaded(Inconclusive):
    """A component exited, possibly because the machine is too busy."""


class ComponentFailure(Exception):
    """A component exited or did not start working. `problem` completes a sentence about it."""

    def __init__(self, component: str, problem: str) -> None:
        self.component, self.problem = component, problem
        super().__init__(f"{component} {problem}")


class _Process(subprocess.Popen[bytes]):
    """A component, and the last error in its log."""

    def __init__(self, name: str, binary: str, flags: Sequence[str], stdout: int) -> None:
        super().__init__(
            [name, *flags],
            executable=binary,
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=subprocess.PIPE,
            env=_ENVIRONMENT,
        )
        self.started = time.monotonic()
        self._binary, self._flags, self._error = binary, flags, b""
        self._reader = start_thread(self._read_log)

    def _read_log(self) -> None:
        for line in self.stderr or ():
            self._error = last_error(self._error, line)

    def explain(self, problem: str) -> str:
        """Return the problem, followed by the last error if the component has logged one."""
        self._reader.join(timeout=0 if self.poll() is None else 30)
        error = redact(self._error, self._flags, Path(self._binary).read_bytes())
        return f"{problem}; its last error was `{error}`" if error else problem


class Processes:
    """The running components, by name."""

    def __init__(self) -> None:
        self._running: dict[str, _Process] = {}
        self._timeouts: dict[tuple[str, str], float] = {}

    def start(
        self,
        name: str,
        binary: str,
        flags: Sequence[str],
        read_output: Callable[[Iterable[bytes]], None] | None = None,
    ) -> None:
        """Start a component. `read_output` receives its standard output in another thread."""
        stdout = subprocess.PIPE if read_output else subprocess.DEVNULL
        try:
            process = self._running[name] = _Process(name, binary, flags, stdout)
        except OSError as error:
            raise Inconclusive(
                f"Cannot run {name} on this machine: {error.strerror}. Check that the binary is "
                "built for this CPU, and that all users may execute it."
            ) from error
        if read_output:
            start_thread(read_output, process.stdout)

    def stop(self, *names: str) -> None:
        """Kill those of the named components that are running."""
        for name in names:
            if process := self._running.pop(name, None):
                process.kill()
                process.wait()

    def check(self, *names: str) -> None:
        """Raise `ComponentFailure` if one of the components (by default, any) has exited, or
        `Inconclusive` if the machine rather than the component may be at fault."""
        for name in names or self._running:
            process = self._running[name]
            if (status := process.poll()) is None:
                continue
            is_late = time.monotonic() - process.started > OWN_TIMEOUT_SECONDS
            problem = process.explain(f"exited with status {status}")
            if status == -signal.SIGKILL or name == "etcd":
                raise Inconclusive(
                    f"{name} {problem}. Check that this machine has enough free memory, and run "
                    "the rehearsal again."
                )
            if is_late and status != _PANIC_STATUS and cpu_share() < OVERLOADED_SHARE:
                raise Overloaded(
                    f"{name} {problem}. This machine is overloaded, which may be the cause. Run "
                    "the rehearsal again when a CPU is free."
                )
            raise ComponentFailure(name, problem)

    def wait_for(self, component: str, event: str, has_happened: Callable[[], object]) -> None:
        """Wait for an event, such as "become ready". Raise `ComponentFailure` if `component` does
        not cause it in time, or if any component exits."""
        started = timed_out = time.monotonic()
        for elapsed in polls():
            if has_happened():
                timeout = BASE_TIMEOUT_SECONDS + TIMEOUT_FACTOR * elapsed
                self._timeouts.setdefault((component, event), timeout)
                return
            self.check()
            if elapsed < self._timeouts.get((component, event), FIRST_TIMEOUT_SECONDS):
                timed_out = time.monotonic()
            elif time.monotonic() - timed_out > GRACE_SECONDS:
                break
        problem = f"did not {event} within {time.monotonic() - started:.0f} s"
        raise ComponentFailure(component, self._running[component].explain(problem))


def start_thread(function: Callable[..., object], *arguments: object) -> threading.Thread:
    """Run a function in a daemon thread."""
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def last_error(previous: bytes, line: bytes) -> bytes:
    """Return the last error in a log after one more line. A panic includes its first function."""
    if match := _ERROR_LINE.match(line):
        return line[match.end() :]
    is_new_panic = previous.startswith(b"panic") and previous.endswith(b"\n")
    if is_new_panic and line.startswith(b"k8s.io/kubernetes/"):
        return previous.strip() + b" in " + line.rpartition(b"(")[0]
    return previous


def redact(error: bytes, flags: Iterable[str], binary: bytes) -> str:
    """Return an error message with "..." in place of all text that may come from the cluster.

    An error can quote any object. A word is kept only if the component's binary contains it next to
    the preceding or following word, or if it names one of the flags, feature gates, APIs or
    admission plugins in `flags`.
    """
    text = error.decode(errors="replace")[:_MAX_ERROR_LENGTH].replace("\\", "").strip()
    settings = set()
    for name, _, value in (flag.lstrip("-").partition("=") for flag in flags):
        is_list = name in ("feature-gates", "runtime-config") or name.endswith("-admission-plugins")
        settings |= {name, *_WORD.findall(value if is_list else "")}
    public = set()
    for first, second in itertools.pairwise(_WORD.finditer(text)):
        phrase = text[first.start() : second.end()].encode()
        is_text = first[0][0].isalpha() and second[0][0].isalpha()
        if is_text and len(phrase) >= _MIN_PHRASE_LENGTH and phrase in binary:
            public |= {first.start(), second.start()}
    text = _WORD.sub(lambda m: m[0] if m.start() in public or m[0] in settings else "\0", text)
    text = re.sub(r"\0(?:\W*\0)?", "...", text)
    return " ".join(re.sub(r"[^ -_a-~]", " ", text).split())
