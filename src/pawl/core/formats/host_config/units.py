"""Parse flags and variables, with line numbers, from systemd units and environment files.

The parser follows systemd.service(5) and systemd.exec(5): the unit file and its drop-ins are read
in order, an empty `ExecStart=` resets the command, `$NAME` as a separate argument is split at
whitespace, `${NAME}` is not, and the last assignment to a variable wins.
"""

import re
from bisect import bisect
from collections.abc import Iterator, Mapping, Sequence
from itertools import dropwhile

from pawl.core.formats.host_config import systemd_syntax
from pawl.core.formats.host_config.systemd_syntax import Text, Word
from pawl.core.model.facts import flags as flag_facts
from pawl.core.model.facts.host_config import FlagUse, Variable
from pawl.core.model.settings.layout import COMPONENTS

ETCD_PREFIX = "ETCD_"
"""etcd reads each flag from a variable with this prefix (pkg/flags/flag.go, `SetFlagsFromEnv`)."""
MAX_UNIT_LENGTH = 1 << 17
"""The limit in characters for all files of a unit together. Real units have a few thousand."""
_VARIABLE = re.compile(r"\$(\w+)")
_NAME = re.compile(r"^[A-Za-z_]\w*$")
_NOT_A_BINARY = re.compile(r"^--?\w|/(?:lib|log|run|etc)/[\w-]+$")

Token = tuple[str, int]
"""A command-line argument and its 1-based line number."""


class Unit:
    """The merged configuration of a systemd unit. Add its files in the order systemd reads them.

    The methods raise `ValueError` if the files or the expanded command line are too long.

    Attributes:
        files: The content of the unit file, the drop-ins and the environment files, by path.
        environment_files: The paths in `files` that are environment files.
        directives: The values of each directive in the [Service] section.
        properties: The unit's state from `systemctl show`, such as MainPID.
        required_files: The environment files without which the unit does not start.
        unreadable_files: The unit's files that exist but could not be read.
    """

    def __init__(self, component: str, specifiers: Mapping[str, str] | None = None) -> None:
        self.component = component
        self.files: dict[str, str] = {}
        self.environment_files: set[str] = set()
        self.directives: dict[str, list[str]] = {}
        self.properties: dict[str, str] = {}
        self.required_files: list[str] = []
        self.unreadable_files: list[str] = []
        self._specifiers = specifiers or {}
        self._length = 0
        self._newlines: dict[str, list[int]] = {}
        self._command: list[Word] = []
        self._assigned: dict[str, Word] = {}
        self._arguments: list[tuple[str, Word]] | None = None

    def fragment(self, text: str, path: str) -> None:
        """Add the settings from a systemd unit file or drop-in file."""
        section = ""
        for line in systemd_syntax.logical_lines(self._add_file(text, path)):
            key, equals, _ = line.value.partition("=")
            name, value = key.strip(), line[len(key) + 1 :]
            if name.startswith("["):
                section = name
            if section != "[Service]" or not equals:
                continue
            self.directives.setdefault(name, []).append(self._resolve(value).strip())
            if name == "ExecStart":
                self._command = systemd_syntax.words(value)
            elif name == "Environment":
                words = systemd_syntax.words(value)
                if not words:
                    self._assigned.clear()
                elif len(words) == 1:  # deleting only the word would reset all variables
                    start = len(key) + 1 + len(words[0].separator.value)
                    rest = (line[:start], line[start + len(words[0].raw.value) :])
                    words = [Word(words[0].text, words[0].raw, systemd_syntax.join(path, rest))]
                self._assign(words)

    def environment(self, text: str, path: str) -> None:
        """Add the variables from a file that the systemd unit references with EnvironmentFile."""
        self.environment_files.add(path)
        self._assign(list(systemd_syntax.assignments(self._add_file(text, path))))

    def with_file(self, path: str, text: str) -> Unit:
        """Return the unit as it would be with different content in one of its files."""
        unit = Unit(self.component, self._specifiers)
        for name, content in (self.files | {path: text}).items():
            (unit.environment if name in self.environment_files else unit.fragment)(content, name)
        return unit

    def flags(self) -> tuple[FlagUse, ...]:
        """Return the component's flags in command-line order."""
        if not self._starts_binary():
            words = [((text, self._line(w)), w.raw.path) for text, w in self._expanded()]
            return flags_of(self.component, words)
        return tuple(
            FlagUse(component=self.component, flag=flag, path=word.raw.path, line=self._line(word))
            for flag, (word, *_) in self._flag_words()
        )

    def all_variables(self) -> Iterator[Variable]:
        """Yield every environment variable of the unit, including secrets."""
        for name, word in self._assigned.items():
            value, path, line = self._resolve(self._value(name)), word.raw.path, self._line(word)
            yield Variable(component=self.component, name=name, value=value, path=path, line=line)

    def variables(self) -> tuple[Variable, ...]:
        return tuple(v for v in self.all_variables() if is_behavior_variable(v.name))

    @property
    def by_environment(self) -> bool:
        """Whether this is an etcd member that has `ETCD_*` variables instead of flags."""
        return self.component == "etcd" and not self.flags() and bool(self._etcd_variables())

    @property
    def is_editable(self) -> bool:
        """Whether pawl can edit the flags. A script may ignore its arguments, and a file that is
        not valid UTF-8 cannot be written back intact."""
        is_direct = self._starts_binary() or self.by_environment
        return is_direct and "\ufffd" not in self.files[self.flags_file]

    @property
    def flags_file(self) -> str:
        """The file to which pawl adds new flags, or "" if the unit has no command."""
        return self.last_word().raw.path if self._command or self.by_environment else ""

    def managed_flags(self) -> tuple[str, ...]:
        """Return the command-line flags or, if `by_environment`, the variables as `--a=b`."""
        if self.by_environment:
            return tuple(flag for flag, _ in self._etcd_variables())
        return tuple(use.flag for use in self.flags())

    def managed_words(self) -> list[tuple[str, list[Word]]]:
        """Return each managed flag of an editable unit with the words that define it."""
        return self._etcd_variables() if self.by_environment else self._flag_words()

    def last_word(self) -> Word:
        """Return the word after which a new flag belongs.

        It is inside a variable only if that is the unit's single argument, because a unit with
        several variables often shares some of them with other components.
        """
        if self.by_environment:
            return [w for name, w in self._assigned.items() if name.startswith(ETCD_PREFIX)][-1]
        arguments = self._expanded()
        return arguments[-1][1] if len(self._command) == 2 <= len(arguments) else self._command[-1]

    def _add_file(self, text: str, path: str) -> Text:
        self._length += len(text)
        if self._length > MAX_UNIT_LENGTH:
            raise ValueError(f"the unit files of {self.component} are too large")
        self.files[path], self._arguments = text, None
        self._newlines[path] = [match.start() for match in re.finditer("\n", text)]
        return Text.of_file(text, path)

    def _assign(self, words: Sequence[Word]) -> None:
        for word in words:
            name, equals, _ = word.text.value.partition("=")
            if equals and _NAME.match(name := name.strip()):
                self._assigned.pop(name, None)  # the last entry has the highest precedence
                self._assigned[name] = word

    def _value(self, name: str) -> Text:
        text = self._assigned[name].text if name in self._assigned else Text("", "", ())
        return text[text.value.find("=") + 1 :]

    def _line(self, word: Word) -> int:
        return bisect(self._newlines[word.raw.path], word.raw.spans[0][0]) + 1

    def _resolve(self, text: Text) -> str:
        """Expand specifiers such as %H, which have no meaning in an environment file."""
        if text.path in self.environment_files:
            return text.value
        return re.sub(r"%(.)", lambda m: self._specifiers.get(m[1], m[0])[:255], text.value)

    def _expanded(self) -> list[tuple[str, Word]]:
        """Return each argument of the process, with the word that defines it."""
        if self._arguments is not None:
            return self._arguments
        length = 0

        def lookup(name: str) -> Text:
            nonlocal length
            value = self._value(name)
            length += len(self._resolve(value))
            if length > flag_facts.MAX_COMMAND_LENGTH:
                raise ValueError(f"the command line of {self.component} is too long")
            return value

        def expand(match: re.Match[str]) -> str:
            return self._resolve(lookup(match[1])) if match[1] else "$"

        found: list[tuple[str, Word]] = []
        for word in self._command:
            if variable := _VARIABLE.fullmatch(word.text.value):
                words = systemd_syntax.words(lookup(variable[1]), is_variable=True)
                found += [(self._resolve(w.text), w) for w in words]
            else:
                found.append((re.sub(r"\$\$|\$\{(\w+)\}", expand, self._resolve(word.text)), word))
        if found:  # the prefixes of the executable, such as "-" to ignore its exit status
            found[0] = (found[0][0].lstrip("@-:+!"), found[0][1])
        self._arguments = found
        return found

    def _is_binary(self, argument: str) -> bool:
        is_path = " " not in argument and not _NOT_A_BINARY.search(argument)
        return is_path and argument.rpartition("/")[2] == self.component

    def _starts_binary(self) -> bool:
        """Return whether ExecStart names the binary, possibly after a command such as `nice`."""
        return any(self._is_binary(text) for text, _ in self._expanded())

    def _flag_words(self) -> list[tuple[str, list[Word]]]:
        found: list[tuple[str, list[Word]]] = []
        for text, word in dropwhile(lambda pair: not self._is_binary(pair[0]), self._expanded()):
            (flag,) = flag_facts.normalize([text])
            if flag == "--":
                break
            if flag.startswith("--"):
                found.append((flag, [word]))
            elif found and "=" not in found[-1][0]:
                found[-1] = (f"{found[-1][0]}={text}", [*found[-1][1], word])
        return found

    def _etcd_variables(self) -> list[tuple[str, list[Word]]]:
        return [
            (f"{etcd_flag_name(name)}={value}", [word])
            for name, word in self._assigned.items()
            if name.startswith(ETCD_PREFIX) and (value := self._resolve(self._value(name)))
        ]


def etcd_flag_name(variable: str) -> str:
    """Return the flag that an etcd variable sets, such as --data-dir for ETCD_DATA_DIR."""
    return "--" + variable.removeprefix(ETCD_PREFIX).lower().replace("_", "-")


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
