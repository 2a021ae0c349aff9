"""Verify OpenPGP signatures with `gpgv`, as apt does."""

import base64
import binascii
import re
import shutil
import subprocess
from pathlib import Path

from pawl.core import user_files
from pawl.core.adapters.call_log import run_logged

_MESSAGE = re.compile(
    r"-----BEGIN PGP SIGNED MESSAGE-----\n(?:Hash: [^\n]*\n)*\n"
    r"((?:(?!-----)[^\n]*\n)*)"
    r"-----BEGIN PGP SIGNATURE-----\n(?:(?!-----)[^\n]*\n)*-----END PGP SIGNATURE-----\n*"
)
"""Matches exactly one clear-signed message, so that gpgv verifies the text that pawl parses."""
_ARMOR = re.compile(
    rb"-----BEGIN PGP PUBLIC KEY BLOCK-----\r?\n(?:[^\r\n]+\r?\n)*\r?\n(.*?)\r?\n(?:=|-----END)",
    re.DOTALL,
)
_CONTROL_CHARACTER = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]|\r(?!\n)")
_DOCUMENT_SIGNATURE = re.compile(r"^\[GNUPG:\] VALIDSIG (?:\S+ ){8}0[01]\b", re.MULTILINE)
"""Signature classes 0x00 and 0x01 are the only ones that cover a document (RFC 4880, 5.2.1)."""
_KEY_ERRORS = {
    "EXPKEYSIG": "the signing key {key} in {keyring} has expired. Replace it with the owner's "
    "current copy. For pkgs.k8s.io, use Release.key from the repository of the newest minor "
    "version, because older repositories keep expired copies of the same key",
    "REVKEYSIG": "the signing key {key} in {keyring} has been revoked. Use a repository that is "
    "signed with the owner's current key, and add that key to the file",
    "EXPSIG": "its signature by the key {key} has expired. Update the mirror",
}
"""Messages for the gpgv statuses that its log shows as "Good signature" (GnuPG, doc/DETAILS).
See kubernetes/release#3818 for the expired Kubernetes keys."""
MAX_LINE = 16_000
"""The maximum length in bytes of a line of signed text. Longer lines are rejected, because GnuPG
does not hash the part of a text line after about 20,000 bytes."""
GPGV_TIMEOUT_SECONDS = 30.0
"""The timeout for gpgv, which normally finishes in milliseconds."""


class NotSigned(Exception):
    """OpenPGP signature verification failed. The message is a clause without a final period."""


def text_of(message: bytes) -> str:
    """Return the unverified text of a clear-signed message, for repositories without a key.

    Raises NotSigned if the input is not exactly one such message.
    """
    found = _MESSAGE.fullmatch(message.decode(errors="replace").replace("\r\n", "\n"))
    if found is None:
        raise NotSigned("its index is not one clear-signed message")
    return re.sub(r"^- ", "", found[1], flags=re.MULTILINE)


def require_plain_text(signed: bytes) -> None:
    """Raise NotSigned if a signature could be valid without covering all of a text."""
    if _CONTROL_CHARACTER.search(signed) or max(map(len, signed.split(b"\n"))) > MAX_LINE:
        raise NotSigned(
            f"its index contains control characters or a line longer than {MAX_LINE} bytes, "
            "which a signature may not cover"
        )


def verify(keyring: Path, signed: bytes, signature: bytes | None, scratch: Path) -> bytes:
    """Verify a signed text file and return the bytes that the signature covers.

    Callers must parse the returned bytes, never `signed`.

    Args:
        keyring: The public keys to trust, armored or binary.
        signed: The file content.
        signature: A detached signature (`Release.gpg`), or None if `signed` is clear-signed.
        scratch: A private directory for temporary files.

    Raises:
        NotSigned: No key in the keyring signed the whole content.
    """
    require_plain_text(signed)
    if signature is None:
        text_of(signed)
    gpgv = shutil.which("gpgv")
    if gpgv is None:
        raise NotSigned(
            "gpgv is not installed on this machine; install it (Debian: gpgv, macOS: gnupg), or "
            "unset artifacts.packages_key"
        )
    try:
        keys = _dearmor(user_files.read_bytes(keyring))
    except (OSError, binascii.Error) as error:
        raise NotSigned(f"the keyring {keyring} cannot be read ({error})") from error
    files = {"keyring": keys, "signed": signed, "signature": signature or b""}
    for name, data in files.items():
        (scratch / name).write_bytes(data)
    output = scratch / "verified"
    output.unlink(missing_ok=True)
    command = [gpgv, "--homedir", str(scratch), "--keyring", str(scratch / "keyring")]
    command += ["--weak-digest", "SHA1", "--status-fd", "1"]
    command += ["--output", str(output)] if signature is None else [str(scratch / "signature")]
    command += [str(scratch / "signed")]
    try:
        done = run_logged(command, capture_output=True, check=False, timeout=GPGV_TIMEOUT_SECONDS)
    except subprocess.TimeoutExpired as error:
        raise NotSigned(f"gpgv did not finish within {GPGV_TIMEOUT_SECONDS:g} s") from error
    status = done.stdout.decode(errors="replace")
    if not _is_valid(status) or not (signature or output.exists()):
        for keyword, cause in _KEY_ERRORS.items():
            if key := re.search(rf"^\[GNUPG:\] {keyword} ([0-9A-F]+)", status, re.MULTILINE):
                raise NotSigned(cause.format(key=key[1], keyring=keyring))
        stderr = "; ".join(done.stderr.decode(errors="replace").splitlines())
        raise NotSigned(
            f"gpgv failed: {stderr or f'exit code {done.returncode}'}; compare the keys in "
            f"{keyring} "
            "with those that the repository's owner publishes"
        )
    return output.read_bytes() if signature is None else signed


def _is_valid(status: str) -> bool:
    """Return whether gpgv's status output reports a good signature of exactly one document.

    The exit code is not used: gpgv also fails when a second signature has an unknown key, which
    is normal during a key rotation.
    """
    keywords = re.findall(r"^\[GNUPG:\] (\S+)", status, re.MULTILINE)
    return (
        "GOODSIG" in keywords
        and _DOCUMENT_SIGNATURE.search(status) is not None
        and not {"BADSIG", "ERROR", "NODATA", "UNEXPECTED"} & set(keywords)
        and keywords.count("PLAINTEXT") <= 1
    )


def _dearmor(keys: bytes) -> bytes:
    """Convert ASCII-armored keys, such as `Release.key`, to the binary format that gpgv reads."""
    blocks = _ARMOR.findall(keys)
    return b"".join(base64.b64decode(block) for block in blocks) if blocks else keys
