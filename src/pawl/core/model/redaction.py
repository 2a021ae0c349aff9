"""Remove credentials from text before it is written to a log, the journal or a support bundle.

Redaction is the second line of defense. The first is that pawl never logs request bodies, file
contents, environments or the standard output of a command.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

REDACTED = "[redacted]"

_SECRET_NAME = (
    r"(?i:(?:token|passw(?:or)?d|passphrase|secret|credential|authorization|cookie|dsn"
    r"|(?:api|access|private|certificate|routing|license)[-_]?key|(?:key|certificate)[-_]data)"
    r"[\w.-]{0,40}+"
    # These name the location of a secret or a property of it, not the secret itself.
    r"(?<!file)(?<!path)(?<!dir)(?<!_env)(?<!mode)(?<!name)(?<!ttl)(?<!webhook))"
)
_VALUE = r"""(?:\\"(?:(?!\\").)*(?:\\")?|"(?:[^"\\\n]|\\.)*"?|'[^'\n]*'?|[^\s"'`]+)"""
_QUOTE = r'\\{0,7}"'  # JSON may be quoted up to three times
_SCHEME = r"(?:(?i:bearer|basic|token) +)?"
_PRIVATE_KEY = r"-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]*-----(?s:.*?)(?:-----END [A-Z ]*-----|\Z)"

_PATTERNS = tuple(
    re.compile(pattern)
    for pattern in (
        # The first group of each pattern is kept; the rest of the match is replaced.
        rf"(){_PRIVATE_KEY}",
        r"""((?:"|\b)(?:data|stringData)\\?"?: ?)(?:\{[^}]*\}?|map\[[^\]]*\]?)""",  # Secret bodies
        r"(?m)(^(?P<indent> *)(?:data|stringData):)(?:\n(?P=indent) +.*)+",
        # When a container does not start, the kubelet logs its whole spec, as Go or as JSON.
        r"(\bEnvVar\{Name:[^,\s]{0,253},Value:)(?!,ValueFrom:).+?(?=,ValueFrom:|(?m:$))",
        rf"""({_SECRET_NAME}{_QUOTE}, ?{_QUOTE}value{_QUOTE}: ?{_QUOTE})"""
        rf""".+?(?={_QUOTE}[,}}]|(?m:$))""",
        rf"""({_SECRET_NAME}\\?["']?[ \t]*[=:][ \t]*){_SCHEME}{_VALUE}""",
        rf"((?<![\w-])--[\w-]{{0,40}}?{_SECRET_NAME} +)(?!-){_VALUE}",
        r"((?<![\w-])(?:-u ?|--user[= ])[\"']?[\w.@-]{1,100}:)[^\s\"']+",  # curl and etcdctl
        r"(\bBearer +)[\w.~+/=-]+",
        r"()(?<=://)[^\s/@]++(?=@)",
        r"()(?<=://)[^\s/?#:]*+:\S{0,300}(?=@)",  # a password may contain slashes
        r"(?i)([?&](?:sig|key|code|[\w-]{0,20}signature)=)[^&\s]+",
        # The path of a webhook URL is its credential. Paths of the Kubernetes API are not.
        r"(?i)(https?://(?=\S{0,200}?hook)[^\s/]+/)(?!api/v1/|apis/)[^\s\"'`]+",
        r"()(?<![\w-])eyJ[\w-]{8,}+\.[\w.-]+",  # JSON Web Tokens, such as those of service accounts
        r"()\b[a-z0-9]{6}\.(?=[a-z]*\d)[a-z0-9]{16}\b",  # kubeadm bootstrap tokens
        r"()\b(?:gh[pousr]_|github_pat_|glpat-|xox[a-z]-|hvs\.|AKIA|ASIA)[\w-]{12,}",
    )
)
_BASE64 = re.compile(r"[A-Za-z0-9+/]{60,}={0,2}")
_IS_SECRET_NAME = re.compile(rf"{_SECRET_NAME}\Z")
_ASSIGNMENT = re.compile(rf"(?s)({_SECRET_NAME}=).+")


def redact(text: str) -> str:
    """Return the text with tokens, passwords, private keys and similar values replaced."""
    for pattern in _PATTERNS:
        text = pattern.sub(rf"\1{REDACTED}", text)
    return _BASE64.sub(_redact_encoded, text)


def _redact_encoded(match: re.Match[str]) -> str:
    """Redact matched text that looks like base64 data. Text without mixed case is kept, because it
    is probably a checksum or a path."""
    return match[0] if match[0] in (match[0].lower(), match[0].upper()) else REDACTED


def redact_arguments(arguments: Iterable[str]) -> list[str]:
    """Redact a command line, in which a secret may contain spaces or follow its flag."""
    redacted, is_value, previous = [], False, ""
    for argument in arguments:
        is_login = previous in ("-u", "--user") and ":" in argument
        if is_login or (is_value and not argument.startswith("--")):
            redacted.append(REDACTED)
        else:
            redacted.append(redact(_ASSIGNMENT.sub(rf"\1{REDACTED}", argument)))
        is_flag = argument.startswith("-") and "=" not in argument
        is_value = is_flag and bool(_IS_SECRET_NAME.search(argument))
        previous = argument
    return redacted


def redact_document(value: object) -> object:
    """Redact every string of a JSON-like document, and the values of secret-looking keys."""
    if isinstance(value, str):
        return redact(value)
    if isinstance(value, list | tuple):
        if all(isinstance(item, str) for item in value):
            return redact_arguments(value)
        return [redact_document(item) for item in value]
    if isinstance(value, dict):
        return {
            key: REDACTED if _holds_secret(value, key) else redact_document(item)
            for key, item in value.items()
        }
    return value


def _holds_secret(mapping: dict[object, object], key: object) -> bool:
    """Return whether a value is a secret, based on its key or, in a name/value pair such as an
    environment variable, on its `name` field."""
    name = mapping.get("name", "") if key == "value" else key
    value = mapping[key]
    return isinstance(value, str) and value != "" and bool(_IS_SECRET_NAME.search(str(name)))
