"""Locate the flag, feature gate, plugin or field that a component's error message refers to."""

import re

from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.findings import Location

_FLAG = re.compile(r"--([a-z][a-z0-9-]+)")
_WORD = re.compile(r"[A-Za-z][A-Za-z0-9]{3,}")
_API = re.compile(r"(?<![\w.-])[a-z0-9.-]+/v[0-9][a-z0-9]*\b")


def locate_error(use: HostUse, component: str, error_message: str) -> str:
    """Return the "host:file:line" of the setting that an error message refers to, or "".

    A flag that the message names explicitly takes precedence. Otherwise, the result is a flag or
    field that contains a distinctive word from the message (`SidecarContainers`, but not
    `feature`).
    """
    flags = use.of(component)
    for name in _FLAG.findall(error_message):
        for flag in flags:
            if flag.name == name:
                return str(Location(use.host, flag.path, flag.line))
    for word in (*_API.findall(error_message), *_WORD.findall(error_message)):
        if word.islower() and "/" not in word:
            continue
        exact = re.compile(rf"\b{re.escape(word)}\b")
        for flag in flags:
            if exact.search(flag.value):
                return str(Location(use.host, flag.path, flag.line))
        for document in use.config(component):
            for setting in document.settings:
                if exact.search(setting.key.rsplit(".", 1)[-1]) or setting.value == word:
                    return str(Location(use.host, document.path, setting.line))
    for word in _WORD.findall(error_message):
        for document in use.config(component):
            for setting in document.settings:
                if setting.key.rsplit(".", 1)[-1] == word:
                    return str(Location(use.host, document.path, setting.line))
    return ""
