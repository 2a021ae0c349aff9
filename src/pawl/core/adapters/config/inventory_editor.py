"""Set variables for all hosts of an Ansible inventory.

Every existing definition changes in place, so Ansible's precedence rules do not matter. A variable
that some hosts lack is also added to `group_vars/all`. A file that another cluster may read
never changes.
"""

import stat
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from pawl.core import user_files
from pawl.core.adapters.config import variable_text
from pawl.core.adapters.config.ansible import InventoryHost, sources, variable_files
from pawl.core.adapters.files import write_atomic
from pawl.core.model.errors import ConfigError
from pawl.core.model.facts.kubespray import Kubespray, Variables, yaml_lines

_SUFFIXES = ("", ".yml", ".yaml", ".json")
"""The suffixes of variable files, in the order in which Ansible looks for them."""
_NEW_FILE = "pawl.yml"
_NEIGHBORS_VARIABLES = ("*/*_vars", "*/*_vars/*", "*/*_vars/*/*")
"""The variable files of the inventories in a directory, as in `inventory/production/group_vars`."""


class InventoryEditor:
    """Edits an inventory in memory. All methods raise `ConfigError` for an inaccessible file.

    Attributes:
        directory: The directory that contains the inventory's files.
        not_editable: For each variable that could not be set, the file that prevents it and why.
    """

    def __init__(
        self,
        path: Path,
        hosts: Sequence[InventoryHost],
        others: Mapping[Path, Sequence[InventoryHost]],
    ) -> None:
        """`others` has the hosts of other clusters' inventories in the same directory."""
        self.directory = path if path.is_dir() else path.parent
        self._current = Kubespray(hosts=tuple((host.groups, host.variables) for host in hosts))
        self._host_lists = set(sources(path))
        files = (file for entry in self._entries(hosts) for file in variable_files(entry))
        self._texts = {file: _read(file) for file in (*sorted(self._host_lists), *files)}
        self._changed: dict[Path, None] = {}
        self._readers = dict(self._other_readers(others))
        self.not_editable: dict[str, str] = {}

    def set(self, variables: Variables) -> dict[Path, list[str]]:
        """Set the variables, and return the diff of each file that changes."""
        diffs: dict[Path, list[str]] = {}
        # The files are saved in this order. After a crash, a new `etcd_version` must not have an
        # old checksum, and a new `kube_version` must not select the etcd version.
        for name in sorted(self._current.outdated(variables), key=lambda n: (n[:4] != "etcd", n)):
            variable = {name: variables[name]}
            for file, text in self._edited(variable).items():
                # The file's own lines could contain a password, so the diff has only the variable.
                is_scalar = isinstance(variables[name], str) and name in self._texts.get(file, "")
                previous = self._current.values(name) - {"", variables[name]} if is_scalar else ()
                diff = diffs.setdefault(file, [])
                diff += (f"- {name}: {value}" for value in sorted(previous))
                diff += (f"+ {line}" for line in yaml_lines(variable))
                self._texts[file], self._changed[file] = text, None
            if name not in self.not_editable:
                self._current = self._current.with_variables(variable)
        return diffs

    def save(self) -> None:
        """Write the changed files. A symbolic link is kept, and its target changes."""
        for file in self._changed:
            try:
                mode = stat.S_IMODE(file.stat().st_mode) if file.exists() else 0o644
                data = self._texts[file].encode(errors="surrogateescape")
                write_atomic(file.resolve(), data, mode)
            except OSError as error:
                raise ConfigError(str(file), [f"cannot be written: {error.strerror}"]) from error

    def _edited(self, variable: Variables) -> dict[Path, str]:
        """Return the new text of each file that one variable changes."""
        ((name, value),) = variable.items()
        texts, file = dict(self._texts), self.directory
        try:
            for file, text in self._texts.items():
                if file.suffix == ".toml" and name in text:
                    raise variable_text.NotEditable
                is_inventory = file in self._host_lists
                texts[file] = variable_text.with_value(text, name, value, is_inventory=is_inventory)
            file = self._file_for_all_hosts()
            # If an edit has changed this file, it already defines the variable.
            if "" in self._current.values(name) and texts.get(file) == self._texts.get(file):
                texts[file] = variable_text.with_definitions(texts.get(file, ""), variable)
        except variable_text.NotEditable:
            self.not_editable[name] = f"{file}, where it is not a plain YAML value"
            return {}
        edited = {file: text for file, text in texts.items() if text != self._texts.get(file)}
        # Ansible can find a definition that pawl does not, such as one behind a merge key.
        if not edited and isinstance(value, str):
            file = next((f for f, text in texts.items() if name in text), file)
            self.not_editable[name] = f"{file}, where it is not a plain YAML value"
        for file in edited:
            if reason := self._sharing_reason(file):
                self.not_editable[name] = f"{file}, {reason}"
                return {}
        return edited

    def _sharing_reason(self, file: Path) -> str | None:
        """Return why another cluster may read a file, or None."""
        real = file.resolve()
        if not real.is_relative_to(self.directory.resolve()):
            return f"because it links to {real}, which other clusters may read"
        readers = (self._readers.get(path) for path in (real, *real.parents))
        return next((f"because {reader} uses it too" for reader in readers if reader), None)

    def _other_readers(
        self, others: Mapping[Path, Sequence[InventoryHost]]
    ) -> Iterator[tuple[Path, Path]]:
        """Yield the files and directories that other inventories read, each with its reader."""
        for inventory, hosts in others.items():
            for entry in (*self._entries(hosts), self._file_for_all_hosts()):
                yield entry.resolve(), inventory
        own = self.directory.resolve()
        for pattern in _NEIGHBORS_VARIABLES:
            for entry in own.parent.glob(pattern):
                neighbor = own.parent / entry.relative_to(own.parent).parts[0]
                if entry.is_symlink() and neighbor.resolve() != own:
                    yield entry.resolve(), neighbor

    def _entries(self, hosts: Sequence[InventoryHost]) -> list[Path]:
        """Return the entries of `group_vars` and `host_vars` that apply to the hosts."""
        groups = {"all", *(group for host in hosts for group in host.groups)}
        entries = [self._entry("group_vars", group) for group in sorted(groups)]
        entries += [self._entry("host_vars", host.name) for host in hosts]
        return [entry for entry in entries if entry]

    def _file_for_all_hosts(self) -> Path:
        entry = self._entry("group_vars", "all") or self.directory / "group_vars/all"
        return entry if entry.is_file() else entry / _NEW_FILE

    def _entry(self, parent: str, name: str) -> Path | None:
        """Return the file or directory from which Ansible reads a group's or host's variables."""
        if "/" in name or name.startswith("."):
            return None
        candidates = (self.directory / parent / (name + suffix) for suffix in _SUFFIXES)
        return next((path for path in candidates if path.exists()), None)


def _read(file: Path) -> str:
    try:
        return user_files.read_bytes(file).decode(errors="surrogateescape")
    except OSError as error:
        raise ConfigError(str(file), [f"cannot be read: {error.strerror}"]) from error
