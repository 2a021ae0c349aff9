"""Read pawl's own YAML and JSON files, and Ansible's. `pawl.core.documents` reads Kubernetes YAML.

pawl's own formats have one document and no duplicate keys. Their scalars are loaded as text, which
`typed_values` converts.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import yaml

from pawl.core import user_files
from pawl.core.adapters.typed_values import typed
from pawl.core.documents.trees import (
    Loader,
    character_hint,
    check_nesting_depth,
    describe_encoding_error,
    lookalike_in,
)
from pawl.core.formats.encrypted import encryption_notice
from pawl.core.model.errors import ConfigError

_STRUCTURAL_TAGS = ("tag:yaml.org,2002:null", "tag:yaml.org,2002:merge")
VAULTED = "<encrypted with Ansible Vault>"
"""The placeholder that replaces a value encrypted with Ansible Vault (`!vault`) when YAML is
loaded."""


@contextmanager
def invalid_values_as_errors(path: Path) -> Iterator[None]:
    """Convert the errors that the standard library raises for an invalid value in the `with` block
    to a ConfigError that names the configuration file `path`.

    Examples are an overlong file name, an unknown `~user`, and a malformed URL.
    """
    try:
        yield
    except (OSError, ValueError, OverflowError) as error:
        raise ConfigError(str(path), [f"contains an invalid value: {error!s:.300}"]) from error


def read(path: Path, schema: Any = Any) -> Any:
    """Parse a YAML or JSON file in one of pawl's formats. Return None if the file is empty.

    Args:
        path: The file.
        schema: The type that decides which scalars are numbers or booleans. It is not validated.

    Raises:
        ConfigError: The file is unreadable, encrypted or invalid.
    """
    return typed(_read(path, _Loader), schema)


def read_ansible(path: Path) -> Any:
    """Parse a file as Ansible does: YAML 1.1, with duplicate keys and Ansible's tags."""
    return _read(path, _AnsibleLoader)


def parse(text: str) -> object:
    """Return the document in one of pawl's formats, with text scalars. Raises `yaml.YAMLError`."""
    return _parse(text, _Loader)


def _parse(text: str, loader: type[_BaseLoader]) -> object:
    check_nesting_depth(text)
    return yaml.load(text, Loader=loader)


def _read(path: Path, loader: type[_BaseLoader]) -> object:
    try:
        text = user_files.read_text(path)
        if encrypted := encryption_notice(text.encode()):
            raise ConfigError(str(path), [encrypted])
        return _parse(text, loader)
    except OSError as error:
        raise ConfigError(str(path), [f"cannot be read: {error.strerror}"]) from error
    except (yaml.YAMLError, RecursionError) as error:
        raise ConfigError(str(path), [f"is not YAML: {_describe_error(error, text)}"]) from error


def _describe_error(error: yaml.YAMLError | RecursionError, text: str) -> str:
    match error:
        case yaml.MarkedYAMLError():
            mark = error.problem_mark or error.context_mark
            location = f"line {mark.line + 1}: " if mark else ""
            problem = " ".join(word for word in (error.context, error.problem) if word)
            is_syntax = not isinstance(error, yaml.constructor.ConstructorError)
            return location + problem + (character_hint(error, text) if is_syntax else "")
        case yaml.reader.ReaderError():
            return describe_encoding_error(error)
        case RecursionError():
            return "nested too deeply"
        case _:
            return str(error)


class _BaseLoader(Loader):  # type: ignore[misc,valid-type]
    """A YAML loader that raises only `yaml.YAMLError` for invalid input."""

    def construct_object(self, node: Any, deep: bool = False) -> Any:
        try:
            return super().construct_object(node, deep=deep)
        except (ValueError, LookupError, AttributeError, TypeError) as error:
            # PyYAML's constructors do not validate their input: `!!bool x`, `!!int ""`.
            raise _constructor_error(
                f"the value is not a valid {node.tag.rpartition(':')[2]}", node
            ) from error

    def construct_document(self, node: Any) -> Any:
        """Construct the YAML document depth-first, which rejects aliases that refer to themselves.

        A recursive structure would send the code that reads it into an endless loop.
        """
        self.deep_construct = True
        return super().construct_document(node)


class _Loader(_BaseLoader):
    """The YAML loader for pawl's own file formats, such as pawl.yaml."""

    yaml_implicit_resolvers = {  # noqa: RUF012 (PyYAML's own way)
        first: [(tag, pattern) for tag, pattern in resolvers if tag in _STRUCTURAL_TAGS]
        for first, resolvers in yaml.SafeLoader.yaml_implicit_resolvers.items()
    }

    def construct_mapping(self, node: Any, deep: bool = False) -> dict[Any, Any]:
        seen: set[str] = set()
        for key, _ in node.value:
            if not isinstance(key, yaml.ScalarNode):
                raise _constructor_error("a key must be a scalar, not a list or a mapping", key)
            # A no-break space does not indent, so it would move a setting to another section.
            if not key.style and (character := lookalike_in(key.value)):
                raise _constructor_error(f"the key contains {character}", key)
            if key.value in seen and key.value != "<<":
                raise _constructor_error(f"duplicate key `{key.value}`", key)
            seen.add(key.value)
        mapping: dict[Any, Any] = super().construct_mapping(node, deep=deep)
        return mapping


class LinedMapping(dict[Any, Any]):
    """A mapping in one of Ansible's files. `lines` has the line number of each key."""

    lines: dict[Any, int]


class _AnsibleLoader(_BaseLoader):
    def construct_lined_mapping(self, node: Any) -> LinedMapping:
        mapping = LinedMapping(self.construct_mapping(node))
        mapping.lines = {self.construct_object(k): k.start_mark.line + 1 for k, _ in node.value}
        return mapping

    def construct_tagged(self, tag: str, node: Any) -> str:
        if tag.startswith("vault"):
            return VAULTED
        return node.value if isinstance(node.value, str) else ""


_AnsibleLoader.add_constructor("tag:yaml.org,2002:map", _AnsibleLoader.construct_lined_mapping)
_AnsibleLoader.add_multi_constructor("!", _AnsibleLoader.construct_tagged)


def _constructor_error(message: str, node: yaml.Node) -> yaml.YAMLError:
    return yaml.constructor.ConstructorError(None, None, message, node.start_mark)
