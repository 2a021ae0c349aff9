"""Parse the changes that `kops update cluster` prints without `--yes`.

The command has no structured output. upup/pkg/fi/dryrun_target.go defines the text. pawl keeps only
the names of the resources, because their fields can contain secrets.
"""

import re
from typing import Literal, NamedTuple

Verb = Literal["create", "modify", "delete"]

_HEADINGS: dict[str, Verb | None] = {
    "Will create resources:": "create",
    "Will modify resources:": "modify",
    "Items will be deleted during update:": "delete",
    "Items will be deleted only when the --prune flag is specified:": None,
}
_HAS_CHANGES = "Must specify --yes to apply changes"
_HAS_NO_CHANGES = "No changes need to be applied"
_RESOURCE = re.compile(r"  (?P<kind>\w+)(?:/| +)(?P<name>\S.*)")


class Change(NamedTuple):
    """A change to one resource. `kind` is the type of a kOps task, such as `LaunchTemplate`."""

    verb: Verb
    kind: str
    name: str

    def __str__(self) -> str:
        return f"{self.verb} {self.kind}/{self.name}"


def parse_changes(output: str) -> list[Change]:
    """Return the changes that `--yes` would apply.

    Raises:
        ValueError: The output is incomplete, or has an unknown format.
    """
    # Only a line feed ends a line. kOps indents the lines of a file's content, and nothing else.
    lines = output.rstrip().split("\n")
    if lines[-1] not in (_HAS_CHANGES, _HAS_NO_CHANGES):
        raise ValueError("it does not end with a summary")
    changes = []
    heading, is_listed = "", False
    for line in lines:
        if line[:1].strip():
            heading = line
        elif resource := _RESOURCE.fullmatch(line):
            if heading not in _HEADINGS:
                raise ValueError("it lists resources under an unknown heading")
            is_listed = True
            if verb := _HEADINGS[heading]:
                changes.append(Change(verb, resource["kind"], resource["name"]))
    if lines[-1] == _HAS_CHANGES and not is_listed:
        raise ValueError("it announces changes, but lists none")
    return changes
