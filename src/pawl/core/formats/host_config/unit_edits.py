"""Change a component's flags in the files of its systemd unit.

Each flag is edited in the file that defines it, and all other text is preserved. A drop-in that
overrides ExecStart would be simpler, but it would hide the operator's later changes to the unit.
"""

import re
from collections import Counter
from collections.abc import Sequence
from itertools import pairwise

from pawl.core.formats.host_config.systemd_syntax import Text, Word
from pawl.core.formats.host_config.units import ETCD_PREFIX, Unit
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.flags import is_safe_for_systemd, name_of


def with_flags(unit: Unit, flags: Sequence[str]) -> dict[str, str]:
    """Return the new content, by path, of the files that must change for the unit to pass `flags`.

    Raises:
        StepFailed: The unit starts a script, or a new flag would need quoting.
    """
    by_environment, edited = unit.by_environment, unit
    wanted = Counter(f"{f}=true" if by_environment and "=" not in f else f for f in flags)
    # The files are parsed again after each edit. That verifies the edit, and reveals an earlier
    # assignment that a deleted variable had overridden.
    for _ in range(2 * (len(flags) + len(unit.managed_flags())) + 1):
        current = Counter(edited.managed_flags())
        if current == wanted:
            return {path: text for path, text in edited.files.items() if text != unit.files[path]}
        if not edited.is_editable:
            break
        added, removed = list(wanted - current), list(current - wanted)
        new = added[0] if added else None
        if new is not None and not is_safe_for_systemd(new):
            raise StepFailed(
                f"the flag {name_of(new)} contains whitespace, a quote, a backslash, $ or %, which "
                f"systemd would split or expand; set it manually in {unit.flags_file}"
            )
        old = min(removed, key=lambda flag: name_of(flag) != name_of(new or ""), default=None)
        text = to_assignment(new) if new and by_environment else new or ""
        edited = _replace(edited, old, text) if old else _append(edited, text)
    raise StepFailed(
        f"cannot edit the flags of {unit.component} in {unit.flags_file or 'its systemd unit'}. "
        f"Make ExecStart run the {unit.component} binary directly, then run `pawl run`."
    )


def to_assignment(flag: str) -> str:
    """Convert an etcd flag to its environment variable, such as --name=a to ETCD_NAME=a."""
    name, equals, value = flag.lstrip("-").partition("=")
    return f"{ETCD_PREFIX}{name.upper().replace('-', '_')}={value if equals else 'true'}"


def _replace(unit: Unit, flag: str, text: str) -> Unit:
    """Replace a flag with `text`, or delete it if `text` is empty."""
    words = dict(unit.managed_words())[flag]
    # The last word is edited first, so that the positions of the others remain valid.
    for word in sorted(words, key=lambda word: word.raw.spans[0], reverse=True):
        if text and word is words[0]:
            unit = _splice(unit, text, word.raw)
        else:
            unit = _splice(unit, "", word.raw, _separator(word))
    return unit


def _separator(word: Word) -> Text:
    """Return a word's separator, or an empty text if a comment line interrupts it."""
    spans = sorted((*word.separator.spans, *word.raw.spans))
    is_contiguous = all(a[1] == b[0] for a, b in pairwise(spans))
    return word.separator if is_contiguous else word.separator[:0]


def _splice(unit: Unit, text: str, old: Text, *deleted: Text) -> Unit:
    """Replace the characters of `old`. The quotes of an enclosing variable are not among them."""
    content = list(unit.files[old.path])
    for start, end in (span for part in (old, *deleted) for span in part.spans):
        content[start:end] = [""] * (end - start)
    content[old.spans[0][0]] = text
    return unit.with_file(old.path, "".join(content))


def _append(unit: Unit, text: str) -> Unit:
    last = unit.last_word().raw
    content, end = unit.files[last.path], last.spans[-1][1]
    head, _, line = content[:end].rpartition("\n")
    separator = " "
    if unit.by_environment and last.path in unit.environment_files:
        separator = "\n"
    elif head.endswith("\\") and (indent := re.match(r"[ \t]+", line)):
        separator = " " if last.path in unit.environment_files else f" \\\n{indent[0]}"
    return unit.with_file(last.path, f"{content[:end]}{separator}{text}{content[end:]}")
