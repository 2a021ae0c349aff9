"""Recognize files that git-crypt, SOPS or Ansible Vault encrypted."""

import re

_GIT_CRYPT = b"\0GITCRYPT\0"
_ANSIBLE_VAULT = b"$ANSIBLE_VAULT;"
_SOPS_MAC = re.compile(rb"""(?:[ \t{,]["']?|sops_)mac["']?[ \t]*[:=][ \t]*["']?ENC\[AES256_GCM,""")
"""SOPS adds a message authentication code to each file, however few values it encrypts."""
SOPS_NOTICE = "is encrypted with SOPS; decrypt it first with `sops decrypt`"


def encryption_notice(data: bytes, *, partial: bool = True) -> str | None:
    """Return a message that names the tool that encrypted a file, or None if it is plain text.

    Args:
        data: The file content.
        partial: Also report SOPS files, whose keys and some of whose values remain readable.
    """
    if data.startswith(_GIT_CRYPT):
        return "is encrypted with git-crypt; decrypt it first with `git-crypt unlock`"
    if data.lstrip().startswith(_ANSIBLE_VAULT):
        return "is encrypted with Ansible Vault; decrypt it first with `ansible-vault view`"
    if partial and _SOPS_MAC.search(data):
        return SOPS_NOTICE
    return None
