"""The ownership file, which maps objects to owners and owners to notification channels.

An object's owner is taken from its annotations or labels (`pawl.dev/owner`, `owner`, `team`), then
from the last matching rule in the file, and finally from its namespace.
"""

import fnmatch

import msgspec

from pawl.core.model.errors import ConfigError

OWNER_KEYS = ("pawl.dev/owner", "owner", "team")
"""The annotation and label keys that name an object's owner, in order of precedence. Annotations
take precedence over labels."""


class Contact(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A notification channel for an owner: a notifier from pawl.yaml and any email recipients."""

    notifier: str
    to: tuple[str, ...] = ()


class OwnerRule(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Assigns `owner` to objects whose namespace, kind and name all match the glob patterns."""

    owner: str
    namespace: str = "*"
    kind: str = "*"
    name: str = "*"

    def matches(self, kind: str, namespace: str, name: str) -> bool:
        return (
            fnmatch.fnmatchcase(namespace, self.namespace)
            and fnmatch.fnmatchcase(kind, self.kind)
            and fnmatch.fnmatchcase(name, self.name)
        )


class Ownership(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The contents of the ownership file.

    The `default` contacts receive findings that have no owner, or whose owner has no contacts.
    """

    rules: tuple[OwnerRule, ...] = ()
    owners: dict[str, tuple[Contact, ...]] = {}
    default: tuple[Contact, ...] = ()

    def find_owner(self, kind: str, namespace: str, name: str) -> str:
        """Return an object's owner from the last matching rule, or "" if no rule matches."""
        for rule in reversed(self.rules):
            if rule.matches(kind, namespace, name):
                return rule.owner
        return ""


def owner_of(annotations: dict[str, str] | None, labels: dict[str, str] | None) -> str:
    """Return the owner from an object's annotations or labels, or "" if none is set."""
    for metadata in (annotations or {}, labels or {}):
        for key in OWNER_KEYS:
            if value := metadata.get(key, "").strip():
                return value
    return ""


def decode(data: object, where: str) -> Ownership:
    """Decode a parsed ownership file. Raises ConfigError with the location of any invalid field."""
    try:
        return msgspec.convert(data if data is not None else {}, type=Ownership)
    except msgspec.ValidationError as error:
        raise ConfigError(where, [f"{error}; see docs/how-to/inventory.md"]) from error
