"""Remove credentials from text before it is written to a log, a plan, the journal or a bundle.

Journals and plans apply `redact_messages` to everything that they store, and reports and runbooks
are derived from them.

Redaction is the second line of defense. The first is that pawl never logs request bodies, file
contents, environments or the standard output of a command.
"""

import hashlib
import re
import shlex
from collections.abc import Iterable
from functools import lru_cache
from typing import Any, cast

import msgspec

REDACTED = "[redacted]"
_MESSAGE_FIELDS = {
    *("why", "note", "text", "error", "errors", "not_run", "problem"),
    *("message", "remedy", "summary", "traceback"),
}
"""The fields of events and plans that contain text for people. Other fields must stay exact."""

_COMMAND_FIELDS = ("command", "install")
_SEAL = "#scrypt:"

_NO_STATUS = (
    r"(?!: (?:Init:)?[A-Za-z]{0,30}"
    r"(?:BackOff|Error|OOMKilled|ImagePull|Creating|Initializing|NotReady|Exceeded|Unknown)\b)"
)
"""Excludes an object's name that is followed by a status, as in `vault-token: CrashLoopBackOff`."""
_PASSWORD_OPTION = (
    r"\b(?:sshpass +-p *|redis-cli\b[^\n|;&]{0,200}? -a +"
    r"|(?:docker|podman|nerdctl|buildah|skopeo|oras|registry|oc|az) login\b[^\n|;&]{0,200}? -p[ =]*"
    r"|(?:mysql|mariadb)[\w-]{0,10}(?: [^\n|;&]{0,200}?)? -p(?=\S))"
)
"""The short options that take a password in common tools."""
_SECRET_WORD = (
    r"token|passw(?:or)?d|passphrase|_pass\b|_pwd\b|secret|credential|authorization|cookie|dsn"
    r"|(?:api|auth|access|private|certificate|routing|license|secret)[-_]?key"
    r"|(?:key|certificate)[-_]data"
)
_NAME_IN_MESSAGE = (
    rf"(?i:{_SECRET_WORD})"
    r"(?:_\w{1,40}+(?i:(?<!file)(?<!path)(?<!dir)(?<!_env)(?<!mode)(?<!name))(?==))?"
    r"(?!=(?:true|false)\b|:? (?:[A-Z]?[a-z]+|\d{1,4})(?:[ .,;:)]|$))"
)
"""Messages name objects, flags and feature gates, such as `--ask-sudo-password` or
`external-secrets`. There, a name must end with the word or be a variable such as SECRET_KEY_BASE,
and its value must not be a plain word."""
_SECRET_NAME = (
    rf"(?i:(?:{_SECRET_WORD})"
    r"[\w.-]{0,40}+"
    # These name the location of a secret or a property of it, not the secret itself.
    r"(?<!file)(?<!path)(?<!dir)(?<!_env)(?<!mode)(?<!name)(?<!ttl)(?<!webhook))"
)
_VALUE = r"""(?:\\"(?:(?!\\").)*(?:\\")?|"(?:[^"\\\n]|\\.)*"?|'[^'\n]*'?|[^\s"'`]+)"""
_QUOTE = r'\\{0,7}"'  # JSON may be quoted up to three times
_SCHEME = r"(?:(?i:bearer|basic|token) +)?"
_PRIVATE_KEY = r"-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]*-----(?s:.*?)(?:-----END [A-Z ]*-----|\Z)"


def _patterns(name: str) -> tuple[re.Pattern[str], ...]:
    """Return the patterns of secrets. `name` matches the names whose values are secret."""
    patterns = (
        # The first group of each pattern is kept; the rest of the match is replaced.
        rf"(){_PRIVATE_KEY}",
        r"""((?:"|\b)(?:data|stringData)\\?"?: ?)(?:\{[^}]*\}?|map\[[^\]]*\]?)""",  # Secret bodies
        r"(?m)(^(?P<indent> *)(?:data|stringData):)(?:\n(?P=indent) +.*)+",
        r"(?i)(\bAuthorization: *)[\w-]+ +[^\s\"'`]+",  # any scheme
        # When a container does not start, the kubelet logs its whole spec, as Go or as JSON.
        r"(\bEnvVar\{Name:[^,\s]{0,253},Value:)(?!,ValueFrom:).+?(?=,ValueFrom:|(?m:$))",
        rf"""({name}{_QUOTE}, ?{_QUOTE}value{_QUOTE}: ?{_QUOTE})"""
        rf""".+?(?={_QUOTE}[,}}]|(?m:$))""",
        rf"""({name}{_NO_STATUS}\\?["']?[ \t]*[=:][ \t]*){_SCHEME}{_VALUE}""",
        # A password can be a plain word, unless the name is part of an object's name or a path.
        rf"((?<![-/])(?i:passw(?:or)?d|passphrase): +|--password +(?!-)){_VALUE}",
        rf"({_PASSWORD_OPTION}){_VALUE}",
        rf"((?<![\w-])--[\w-]{{0,40}}?{name} +)(?!-){_VALUE}",
        r"((?<![\w-])(?:-u ?|--user[= ])[\"']?[\w.@-]{1,100}:)[^\s\"']+",  # curl and etcdctl
        r"(\bBearer +)[\w.~+/=-]+",
        r"()(?<=://)[^\s/?#:]*+:\S{0,300}(?=@(?!sha256:))",  # a password may contain "/" and "@"
        r"()(?<=://)[^\s/@]++(?=@)",
        r"(?i)(_proxy=[\"']?[\w.%-]{1,100}+:)[^\s/]{1,300}(?=@)",  # without a scheme
        r"(?i)([?&](?:sig|key|code|[\w-]{0,20}signature)=)[^&\s]+",
        # The path of a webhook URL is its credential. Paths of the Kubernetes API or docs are not.
        r"(?i)(https?://(?=\S{0,200}?hook)(?!docs\.)[^\s/]+/)(?!api/v1/|apis/|docs/)[^\s\"'`]+",
        r"()(?<![\w-])eyJ[\w-]{8,}+\.[\w.-]+",  # JSON Web Tokens, such as those of service accounts
        r"()\b[a-z0-9]{6}\.(?=[a-z]*\d)[a-z0-9]{16}\b",  # kubeadm bootstrap tokens
        r"()\b(?:gh[pousr]_|github_pat_|glpat-|xox[a-z]-|hvs\.|AKIA|ASIA)[\w-]{12,}",
    )
    return tuple(map(re.compile, patterns))


_PATTERNS, _MESSAGE_PATTERNS = _patterns(_SECRET_NAME), _patterns(_NAME_IN_MESSAGE)
_BASE64 = re.compile(r"[A-Za-z0-9+/]{60,}={0,2}")
_IS_SECRET_NAME = re.compile(rf"{_SECRET_NAME}\Z")
_BEFORE_PASSWORD = re.compile(_PASSWORD_OPTION)
_ASSIGNMENT = re.compile(rf"(?s)({_SECRET_NAME}=).+")


def redact(text: str) -> str:
    """Return the text with tokens, passwords, private keys and similar values replaced."""
    for pattern in _PATTERNS:
        text = pattern.sub(rf"\1{REDACTED}", text)
    return _BASE64.sub(_redact_encoded, text)


@lru_cache(maxsize=1024)
def _redact_message(text: str) -> str:
    for pattern in _MESSAGE_PATTERNS:
        text = pattern.sub(rf"\1{REDACTED}", text)
    return text


def redact_messages[T](record: T) -> T:
    """Return an event or a part of a plan with its messages and commands redacted, at any depth."""
    return cast(T, _redact_fields(record, is_message=False))


def _redact_fields(value: Any, *, is_message: bool) -> Any:
    if isinstance(value, str):
        return _redact_message(value) if is_message else value
    if type(value) is tuple:
        return tuple(_redact_fields(item, is_message=is_message) for item in value)
    if isinstance(value, dict):
        return {key: _redact_fields(item, is_message=is_message) for key, item in value.items()}
    if not isinstance(value, msgspec.Struct):
        return value
    changes = {
        name: new
        for name in value.__struct_fields__
        if (old := getattr(value, name))
        if (new := _redact_field(name, old)) != old
    }
    return msgspec.structs.replace(value, **changes) if changes else value


def _redact_field(name: str, value: Any) -> Any:
    if name in _COMMAND_FIELDS and type(value) is tuple:
        return seal_command(value)
    # `failed` is either a list of keys, or a mapping to the cause of each failure.
    is_message = name in _MESSAGE_FIELDS or (name == "failed" and isinstance(value, dict))
    return _redact_fields(value, is_message=is_message)


@lru_cache(maxsize=64)
def seal_command(arguments: tuple[str, ...]) -> tuple[str, ...]:
    """Return a command as a plan stores it. If it contains secrets, they are redacted and a
    password hash of the exact command is appended, so that the approval still covers all of it."""
    redacted = tuple(redact_arguments(arguments))
    if redacted == arguments or arguments[-1].startswith(_SEAL):
        return arguments
    exact, salt = msgspec.json.encode(arguments), msgspec.json.encode(redacted)
    return (*redacted, _SEAL + hashlib.scrypt(exact, salt=salt, n=2**14, r=8, p=1, dklen=16).hex())


def format_command(arguments: Iterable[str]) -> str:
    """Return a command line for display, quoted for a shell and without its secrets."""
    return shlex.join(
        redact_arguments(a for a in arguments if not re.fullmatch(_SEAL + "[0-9a-f]{32}", a))
    )


def _redact_encoded(match: re.Match[str]) -> str:
    """Redact matched text that looks like base64 data. Text without mixed case is kept, because it
    is probably a checksum or a path."""
    return match[0] if match[0] in (match[0].lower(), match[0].upper()) else REDACTED


def redact_arguments(arguments: Iterable[str]) -> list[str]:
    """Redact a command line, in which a secret may contain spaces or follow its flag."""
    redacted, is_value, previous = list[str](), False, ""
    for argument in arguments:
        is_login = previous in ("-u", "--user") and ":" in argument
        line = " ".join([*redacted, argument])
        start = len(line) - len(argument)
        options = _BEFORE_PASSWORD.finditer(line)
        if (
            is_login
            or any(m.start() < start <= m.end() < len(line) for m in options)
            or (is_value and not argument.startswith("--"))
        ):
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
