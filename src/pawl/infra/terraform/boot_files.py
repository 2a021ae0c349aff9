"""Find the files that machines download when they boot, such as an Ignition file in S3.

Modules often build a file's URL as a string, so Terraform records no dependency on the file and
`-target` skips it. pawl therefore searches the user data for the file's name.
"""

import base64
import re
import zlib
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from urllib.parse import unquote

from pawl.core.model.settings.groups import GroupConfig
from pawl.infra.terraform.configuration import block_address, covers
from pawl.infra.terraform.plan import Resource, TerraformPlan, leaves, texts
from pawl.infra.terraform.resource_types import (
    BOOT_FILES,
    FILE_CONTENT,
    LABELS,
    LAUNCH_TEMPLATES,
    USER_DATA,
)

MAX_ENCODINGS = 3
"""Maximum depth of nested encodings, as in a Base64 script inside Base64 user data."""
MAX_DECOMPRESSED_BYTES = 1 << 20
_BASE64 = re.compile(r"[A-Za-z0-9+/]{16,}")


def decoded(value: object) -> str:
    """Return the strings in a nested value, followed by their Base64, gzip and URL decodings."""
    layers = ["\n".join(unlabeled_texts(value))]
    for _ in range(MAX_ENCODINGS):
        layers[-1] = unquote(layers[-1]).replace("\\n", "\n")
        layers.append("\n".join(map(_decode, _BASE64.findall(layers[-1]))))
    return "\n".join(layers)


def _decode(text: str) -> str:
    with suppress(ValueError, zlib.error):
        data = base64.b64decode(text + "==")
        if data.startswith(b"\x1f\x8b"):
            data = zlib.decompressobj(zlib.MAX_WBITS | 16).decompress(data, MAX_DECOMPRESSED_BYTES)
        return data.decode("utf-8")
    return ""


def unlabeled_texts(value: object) -> Iterator[str]:
    """Yield the strings in a resource's attributes, except for its tags and labels."""
    for path, leaf in leaves(value):
        if isinstance(leaf, str) and leaf and set(path).isdisjoint((*LABELS, "tag")):
            yield leaf


def locations(file: Resource) -> tuple[list[str], list[str]]:
    """Return the parts of a boot file's location, such as its bucket and key, before and after the
    change. Unknown parts are omitted."""
    names = BOOT_FILES.get(file.type, ())
    old = [part for part in map(file.change.old_value, names) if part]
    new = [part for part in map(file.change.new_value, names) if part]
    return old, [] if names and not file.change.new_value(names[-1]) else new


def is_moved(file: Resource) -> bool:
    """Return whether a change removes a boot file from its current location."""
    if "delete" not in file.change.actions:
        return False
    if file.type in BOOT_FILES and file.change.actions == ("create", "delete"):
        return True  # If the location stays the same, the deletion removes the new file.
    old, new = locations(file)
    # Proxmox passes a file to the machine itself, and has the name in a nested block.
    return old != new or any(d.path[1:][-1:] == ("file_name",) for d in file.change.differences())


def _is_named(location: Collection[str], text: str) -> bool:
    if not location:
        return False
    patterns = [rf"(?<![\w-]){re.escape(part.lstrip('/'))}(?![\w-])" for part in location]
    patterns[-1] += r"(?![./]\w)"  # "node.json" and "node/a" do not name the file "node".
    return all(re.search(pattern, text) for pattern in patterns)


def with_templates(plan: TerraformPlan, launchers: Collection[Resource]) -> list[Resource]:
    """Return some machines or Auto Scaling groups, followed by their launch templates."""
    values = set(unlabeled_texts([[r.change.before, r.change.after] for r in launchers]))
    needed = plan.dependencies(r.address for r in launchers)
    found = list(launchers)
    for r in plan.all_resources():
        is_new = r.change.before is None and block_address(r.address) in needed
        if r.type in LAUNCH_TEMPLATES and (is_new or r.change.old_value("id") in values):
            found.append(r)
    return found


def named_by(plan: TerraformPlan, launchers: Collection[Resource]) -> list[Resource]:
    """Return the boot files that the old or new user data of some machines or Auto Scaling groups
    names, directly or through another boot file."""
    candidates = [r for r in plan.all_resources() if r.type in BOOT_FILES]
    readers, text, found = with_templates(plan, launchers), "", list[Resource]()
    while readers and candidates:
        text += decoded([[r.change.before, r.change.after] for r in readers])
        readers = [f for f in candidates if any(_is_named(at, text) for at in locations(f))]
        candidates = [file for file in candidates if file not in readers]
        found += readers
    return found


def is_listed(entries: Iterable[str], resource: Resource) -> bool:
    """Return whether a list of addresses from pawl.yaml includes a resource or its module."""
    return any(entry and covers(entry, resource.address) for entry in entries)


def of_group(plan: TerraformPlan, group: GroupConfig) -> list[Resource]:
    """Return the boot files that a group's user data names, and those in its settings."""
    named = named_by(plan, plan.launchers(group))
    entries = group.terraform.boot_files if group.terraform else ()
    return [r for r in plan.all_resources() if r in named or is_listed(entries, r)]


def broken_references(plan: TerraformPlan, group: GroupConfig) -> Iterator[str]:
    """Yield an error for each updated boot file whose name disappears from a group's user data, or
    from another of its boot files.

    That happens if the file keeps its name, but the reference computes a new one.
    """
    files = [r for r in plan.changes if r.type in BOOT_FILES and r.change.actions == ("update",)]
    for reader in (*with_templates(plan, plan.launchers(group)), *of_group(plan, group)):
        is_file = reader.type in BOOT_FILES
        part, attributes = ("content", FILE_CONTENT) if is_file else ("user data", USER_DATA)
        old = decoded([reader.change.old_value(name) for name in attributes])
        new = [reader.change.new_value(name) for name in attributes]
        for file in files if any(texts(new)) else ():
            location, _ = locations(file)
            if _is_named(location, old) and not _is_named(location, decoded(new)):
                yield (
                    f"the new {part} of {block_address(reader.address)} no longer names its "
                    f"boot file {block_address(file.address)}. Build the file's URL from its "
                    f"`{BOOT_FILES[file.type][-1]}` attribute"
                )
