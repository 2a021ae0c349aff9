"""Parse flags and variables, with line numbers, from systemd units and environment files.

The parser follows systemd.service(5) and systemd.exec(5): the unit file and its drop-ins are read
in order, an empty `ExecStart=` resets the command, `$NAME` as a separate argument is split at
whitespace, `${NAME}` is not, and the last assignment to a variable wins.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence

from pawl.core.model.facts import flags as flag_facts
from pawl.core.model.settings.layout import COMPONENTS
from pawl.core.preflight.host_config.facts import FlagUse, Variable

_VARIABLE = re.compile(r"^\$\{?(\w+)\}?$")
_NAME = re.compile(r"^[A-Za-z_]\w*$")
_NOT_A_BINARY = re.compile(r"^--?\w|/(?:lib|log|run|etc)/[\w-]+$")

Token = tuple[str, int]
"""A command-line argument and its 1-based line number."""


class Unit:
    """The merged configuration of a systemd unit. Add its files in the order systemd reads them."""

    def __init__(self, component: str) -> None:
        self.component = component
        self._command: list[tuple[Token, str]] = []
        self._assigned: dict[str, tuple[list[Token], str]] = {}

    def fragment(self, text: str, path: str) -> None:
        """Add the settings from a systemd unit file or drop-in file."""
        section = ""
        for directive, words in _assignments(text, _words):
            if directive.startswith("["):
                section = directive
            elif section != "[Service]":
                continue
            elif directive == "ExecStart":
                if not words:
                    self._command.clear()
                self._command += [(w, path) for w in words]
            elif directive == "Environment":
                for word, line in words:
                    name, _, value = word.partition("=")
                    self._assign(name, [(v, line) for v in _split(value)], path)

    def environment(self, text: str, path: str) -> None:
        """Add the variables from a file that the systemd unit references with EnvironmentFile."""
        for name, words in _assignments(text, _split):
            self._assign(name, words, path)

    def _assign(self, name: str, words: list[Token], path: str) -> None:
        if _NAME.match(name):
            self._assigned[name] = (words, path)

    def flags(self) -> tuple[FlagUse, ...]:
        """Return the component's flags in command-line order.

        Raises:
            ValueError: Variable expansion makes the command line exceed the length limit.
        """
        found: list[tuple[Token, str]] = []
        length = 0
        for (word, line), path in self._command:
            variable = _VARIABLE.match(word)
            words, source_path = (
                self._assigned.get(variable[1], ([], path)) if variable else ([(word, line)], path)
            )
            length += sum(len(w) + 1 for w, _ in words)
            if length > flag_facts.MAX_COMMAND_LENGTH:
                raise ValueError(
                    f"the command line of {self.component} is too long "
                    f"(at least {length:,} characters)"
                )
            found += [(w, source_path) for w in words]
        return flags_of(self.component, found)

    def variables(self) -> tuple[Variable, ...]:
        return tuple(
            Variable(
                component=self.component,
                name=name,
                value=" ".join(w for w, _ in words),
                path=path,
                line=words[0][1] if words else 0,
            )
            for name, (words, path) in self._assigned.items()
            if is_behavior_variable(name)
        )


def is_behavior_variable(name: str) -> bool:
    """Return whether an environment variable may change a component's behavior and is not a
    secret."""
    return name.startswith("KUBE_") and not re.search(r"TOKEN|SECRET|PASSWORD|KEY|ARGS|OPTS", name)


def flags_of(component: str, words: Sequence[tuple[Token, str]]) -> tuple[FlagUse, ...]:
    """Parse command-line arguments into flags, normalizing `--a b` and `-a b` to `--a=b`.

    Positional arguments are ignored. So is everything before the component's name, which belongs to
    a shell or a wrapper.
    """
    out: list[FlagUse] = []
    words = [((w, line), path) for (word, line), path in words for w in _split_script(word)]
    names = [i for i, ((word, _), _) in enumerate(words) if component_of([word]) == component]
    for (word, line), path in words[names[0] + 1 :] if names else words:
        if word == "--":
            break
        for flag in flag_facts.normalize([word]):
            if flag.startswith("--"):
                out.append(FlagUse(component=component, flag=flag, path=path, line=line))
            elif out and "=" not in out[-1].flag:
                last = out[-1]
                out[-1] = FlagUse(
                    component=component, flag=f"{last.flag}={flag}", path=last.path, line=last.line
                )
    return tuple(out)


def _split_script(word: str) -> list[str]:
    """Split a `sh -c` script into arguments, and return any other argument unchanged."""
    return word.split() if re.search(r"\s--?[a-z]", word) else [word]


def component_of(words: Sequence[str]) -> str:
    """Return the name of the component that a command line starts, even if it is started through a
    shell or a wrapper.

    Flags and directories that are named after a component do not count. For example, CSI drivers
    run with `--kubelet-dir=/var/lib/kubelet`.
    """
    for argument in (w for word in words for w in _split_script(word)):
        name = argument.lstrip("@-:+!").rsplit("/", 1)[-1]
        if name in COMPONENTS and not _NOT_A_BINARY.search(argument):
            return name
    return ""


def _assignments(text: str, split: Callable[[str], list[str]]) -> Iterator[tuple[str, list[Token]]]:
    """Parse a systemd unit or environment file, and yield (name, words of the value) for each
    assignment. A section header is yielded with no words, as in ("[Service]", [])."""
    name, words = "", list[Token]()
    for number, line, continues in _lines(text):
        if not name:
            if line.startswith("["):
                yield line, []
                continue
            head, equals, value = line.partition("=")
            if not equals:
                continue
            name, line = head.strip(), value
        words += [(w, number) for w in split(line)]
        if not continues:
            yield name, words
            name, words = "", []
    if name:
        yield name, words


def _lines(text: str) -> Iterator[tuple[int, str, bool]]:
    """Yield each line of a systemd unit or environment file as (line number, text, whether it
    continues on the next line), skipping comments."""
    continues = False
    for number, raw in enumerate(text.splitlines(), 1):
        line = raw.strip()
        if (not line and not continues) or line.startswith(("#", ";")):
            continue  # a comment between continued lines is skipped, as systemd does
        continues = line.endswith("\\")
        yield number, line.removesuffix("\\").strip(), continues


def _words(text: str) -> list[str]:
    try:
        return flag_facts.split(text)
    except ValueError:  # a quote that closes on a later line
        return text.replace('"', " ").replace("'", " ").split()


def _split(value: str) -> list[str]:
    """Return the words of a variable's value, without an outer pair of quotes."""
    return [w for word in _words(value) for w in word.split()]


def merged(files: Sequence[FlagUse], running: Mapping[int, Sequence[FlagUse]]) -> list[FlagUse]:
    """Return the flags found in configuration files, plus any additional flags that the running
    processes use. `running` maps each PID to the flags of that process."""
    known = {(f.component, f.flag) for f in files}
    found = list(files)
    for pid, flags in running.items():
        for flag in flags:
            if (flag.component, flag.flag) not in known:
                known.add((flag.component, flag.flag))
                found.append(
                    FlagUse(component=flag.component, flag=flag.flag, path=f"process {pid}")
                )
    return found
