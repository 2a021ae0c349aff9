"""Computes what the kubelet's files must contain after kubeadm has rewritten them.

kubeadm drops comments and the flags that it cannot parse, and can clear the CRI socket. Its only
intended change is to move that socket from a flag to the configuration file (KEP-4656).
"""

import json
import re
from typing import Any, NamedTuple

from pawl.core.documents import values
from pawl.core.documents.trees import Unparsable
from pawl.core.formats.diffs import flag_diff, object_diff
from pawl.core.model.facts import flags, kubeadm_flags
from pawl.core.model.facts.kubeadm_flags import SOCKET_FIELD, SOCKET_FLAG
from pawl.core.model.settings.layout import KUBELET_CONFIG

PATHS = (KUBELET_CONFIG, kubeadm_flags.FILE)
"""The files in the order of writing, in which the kubelet has its socket at all times."""


class Expected(NamedTuple):
    """A file's correct text, and the settings in which kubeadm's version differs from it."""

    text: str
    diff: tuple[str, ...]


def expected_files(before: dict[str, str], after: dict[str, str]) -> dict[str, Expected]:
    """Return the expected content of each of the `PATHS`, given their texts around a run."""
    config, arguments = (before[path] for path in PATHS)
    new_config, new_arguments = (after[path] for path in PATHS)
    if not _settings(config):  # The socket cannot be added to a file that pawl cannot parse.
        config = new_config
    socket = flags.value_of(_flags(arguments), SOCKET_FLAG)
    if socket and _settings(new_config).get(SOCKET_FIELD) == socket:
        config = _with_socket(config, socket)
        if flags.value_of(_flags(new_arguments), SOCKET_FLAG) is None:
            arguments = kubeadm_flags.without_flag(arguments, SOCKET_FLAG)
    return {
        KUBELET_CONFIG: Expected(config, object_diff(_settings(config), _settings(new_config))),
        kubeadm_flags.FILE: Expected(
            arguments, flag_diff(_flags(arguments), _flags(new_arguments))
        ),
    }


def _flags(text: str) -> tuple[str, ...]:
    found = re.findall(r"^\s*KUBELET_KUBEADM_ARGS=(.*)", text, re.MULTILINE)
    return flags.normalize(" ".join(found).replace('"', " ").split())


def _settings(text: str) -> dict[str, Any]:
    """Return the settings in the kubelet's configuration, or none if it is not valid."""
    try:
        found = [each for _, each in values.documents(text.encode()) if isinstance(each, dict)]
    except Unparsable:
        return {}
    settings = found[0] if found else {}
    return {key: value for key, value in settings.items() if (key, value) != (SOCKET_FIELD, "")}


def _with_socket(config: str, socket: str) -> str:
    if _settings(config).get(SOCKET_FIELD) == socket:
        return config
    line = f"{SOCKET_FIELD}: {socket}"
    edited, count = re.subn(rf"^{SOCKET_FIELD}:.*", lambda _: line, config, flags=re.MULTILINE)
    if not count:
        edited = f"{config.rstrip()}\n{line}\n"
    expected = _settings(config) | {SOCKET_FIELD: socket}
    # The file can also be JSON, or YAML in a style that a new line would break.
    return edited if _settings(edited) == expected else f"{json.dumps(expected, indent=2)}\n"
