"""Read one backend of haproxy.cfg, and add or remove its server lines.

All other lines stay as they are. The syntax is that of HAProxy's configuration manual, sections
2.2 (quoting), 2.4 (conditional blocks) and 5.2 (server options).
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pawl.core.model.endpoints import host_and_port
from pawl.core.model.errors import StepFailed

_SECTIONS = {
    "global", "defaults", "frontend", "backend", "listen", "peers", "resolvers", "userlist",
    "cache", "program", "ring", "mailers", "http-errors", "fcgi-app", "log-forward", "log-profile",
    "crt-store", "traces", "acme",
}  # fmt: skip
_SWITCHES = {
    "agent-check", "allow-0rtt", "backup", "check", "check-send-proxy", "check-ssl",
    "check-via-socks4", "disabled", "enabled", "non-stick", "send-proxy", "send-proxy-v2",
    "send-proxy-v2-ssl", "send-proxy-v2-ssl-cn", "ssl", "ssl-reuse", "stick", "tfo", "tls-tickets",
}  # fmt: skip
"""Server options without a value, besides those that begin with "no-" or "force-"."""
_PER_SERVER = frozenset({"addr", "agent-addr", "cookie", "disabled", "guid", "id", "track"})
"""HAProxy options that are specific to one server. They are never copied to a new server, even if
all existing servers have them."""
_NAME = re.compile(r"[A-Za-z0-9._-]+")
_WORD = re.compile(r"""(?:"(?:\\.|[^"\\])*"|'[^']*'|\\.|[^\s#])+|#.*""")
_DURATION = re.compile(r"([0-9]{1,10})(us|ms|s|m|h|d|)")
_SECONDS = {"us": 1e-6, "ms": 1e-3, "": 1e-3, "s": 1, "m": 60, "h": 3600, "d": 86400}

Option = tuple[str, ...]
"""A server option: its keyword, and its value if it has one."""


@dataclass(frozen=True)
class Statement:
    """A line of haproxy.cfg, without its comment.

    `index` is the zero-based line number. `conditional` is true inside an `.if` block.
    """

    index: int
    section: tuple[str, ...]
    words: tuple[str, ...]
    conditional: bool


@dataclass(frozen=True)
class Server:
    """A server line, and the options that it inherits from `default-server`."""

    statement: Statement
    name: str
    address: str
    inherited: tuple[Option, ...]
    own: tuple[Option, ...]

    @property
    def options(self) -> dict[str, Option]:
        """Return the HAProxy server's options by keyword. Its own options override inherited
        ones."""
        return {option[0].removeprefix("no-"): option for option in (*self.inherited, *self.own)}


@dataclass(frozen=True)
class HealthCheck:
    """The health check that an HAProxy backend runs against its servers.

    Attributes:
        target: The path that it requests, "tcp" if it only connects, or "none".
        seconds: The longest time until it detects that a server has gone down or come back.
    """

    target: str
    seconds: float


def validated_name(name: str) -> str:
    """Return a server name that is safe to use in an HAProxy command, or raise StepFailed."""
    if not _NAME.fullmatch(name):
        raise StepFailed(f"{name!r} is not a valid HAProxy server name")
    return name


def statements(text: str) -> Iterator[Statement]:
    """Yield every statement of haproxy.cfg, including section headers."""
    section: tuple[str, ...] = ()
    depth = 0
    for index, line in enumerate(text.split("\n")):
        words = tuple(word for word in _WORD.findall(line) if not word.startswith("#"))
        if words:
            depth = max(0, depth + (words[0] == ".if") - (words[0] == ".endif"))
            section = words if words[0] in _SECTIONS else section
            yield Statement(index, section, words, depth > 0)


def servers(text: str, backend: str) -> list[Server]:
    """Return the servers of an HAProxy backend, in the order in which haproxy.cfg lists them."""
    found: list[Server] = []
    inherited: tuple[Option, ...] = ()
    for statement in _backend_statements(text, backend):
        match statement.words:
            case ["default-server", *words]:
                inherited += _options(words)
            case ["server", name, address, *words]:
                found.append(Server(statement, name, address, inherited, _options(words)))
    return found


def keywords(text: str, backend: str) -> list[str]:
    """Return the options for HAProxy's `add server` command, which ignores `default-server`."""
    siblings = servers(text, backend)
    defaults = [
        s.words[1:] for s in _backend_statements(text, backend) if s.words[0] == "default-server"
    ]
    options = [option for words in defaults for option in _options(words)]
    if siblings:
        anchor = _anchor(siblings)
        options = [*anchor.inherited, *_shared_options(anchor, siblings)]
    # "add server" rejects these two, and they do not apply to an IP address.
    return [word for o in options if o[0] not in ("init-addr", "resolvers") for word in o]


def with_server(text: str, backend: str, name: str, address: str) -> str:
    """Return haproxy.cfg with a line for the server, using the options that all servers share."""
    siblings = servers(text, backend)
    existing = next((s for s in siblings if s.name == name), None)
    if existing and existing.address == address:
        return text
    if existing:
        after, own = existing.statement, list(existing.own)
    elif siblings:
        after, own = _anchor(siblings).statement, _shared_options(_anchor(siblings), siblings)
    else:
        lines = [s for s in _backend_statements(text, backend) if _is_backend(s.section, backend)]
        if not any(s.words[0] == "default-server" for s in lines):
            raise StepFailed(
                f"Backend {backend} in haproxy.cfg has no server and no default-server line, so "
                "the health check for a new server is unknown."
            )
        after, own = [s for s in lines if s.words[0] == "default-server"][-1], []
    words = ("server", name, address, *(word for option in own for word in option))
    return _edited(text, after, words, keep=existing is None)


def without_server(text: str, backend: str, name: str) -> str:
    """Return haproxy.cfg without the server's line, or unchanged if there is no such line."""
    existing = next((s for s in servers(text, backend) if s.name == name), None)
    return _edited(text, existing.statement, (), keep=False) if existing else text


def rewrite_blocker(text: str, backend: str) -> str | None:
    """Return why the backend's server lines cannot be edited safely, or None if they can."""
    siblings = servers(text, backend)
    for statement in _backend_statements(text, backend):
        line = f"line {statement.index + 1}"
        if statement.words[0] == "server" and len(statement.words) < 3:
            return f"the server on {line} has no address"
        if statement.words[0] in ("server", "default-server") and statement.conditional:
            return f"the {statement.words[0]} on {line} is inside an .if block"
    for server in siblings:
        if problem := _server_blocker(server, siblings):
            return f"server {server.name} {problem}"
    names = {server.name for server in siblings}
    qualified = {f"{backend}/{name}" for name in names}
    for statement in statements(text):
        words, inside = statement.words, _is_backend(statement.section, backend)
        selected = inside and words[0] == "use-server" and names.intersection(words[1:2])
        if selected or qualified.intersection(re.split(r"[ ()]", " ".join(words))):
            return f"line {statement.index + 1} refers to one of its servers by name"
    try:
        with_server(text, backend, "pawl-trial", "192.0.2.1:6443")
        for name in names:
            without_server(text, backend, name)
    except StepFailed as error:
        return str(error).rstrip(".")
    return None


def health_check(text: str, backend: str) -> HealthCheck:
    """Return the backend's health check. If servers have different timings, use the slowest."""
    protocol, path, sent = "tcp", "/", None
    for statement in _backend_statements(text, backend):
        match statement.words:
            case ["option", "httpchk", *arguments]:  # [[METHOD] URI [VERSION]]
                protocol, path = "http", arguments[:2][-1] if arguments else "/"
            case ["option", "ssl-hello-chk" | "tcp-check", *_]:  # the last option wins
                protocol = "tcp"
            case ["http-check", "send", *arguments] if "uri" in arguments[:-1]:
                sent = arguments[arguments.index("uri") + 1]
    options = [server.options for server in servers(text, backend)]
    if not options or any(each.get("check") != ("check",) for each in options):
        return HealthCheck("none", 0.0)
    requested = re.match(r"/[\w./-]{0,100}", (sent or path).strip("\"'"), re.ASCII)
    target = (requested[0] if requested else "/") if protocol == "http" else "tcp"
    return HealthCheck(target, max(map(_detection_seconds, options)))


def _detection_seconds(options: dict[str, Option]) -> float:
    def duration(keyword: str, default: float) -> float:
        match = _DURATION.fullmatch(options.get(keyword, ("",))[-1])
        return int(match[1]) * _SECONDS[match[2]] if match else default

    def count(keyword: str, default: int) -> int:
        value = options.get(keyword, ("",))[-1]
        return int(value) if re.fullmatch(r"[1-9][0-9]{0,5}", value) else default

    interval = duration("inter", 2.0)  # HAProxy's defaults: inter 2s, fall 3, rise 2
    changing = duration("fastinter", interval)
    down = interval + (count("fall", 3) - 1) * changing
    return max(down, duration("downinter", interval) + (count("rise", 2) - 1) * changing)


def _server_blocker(server: Server, siblings: Sequence[Server]) -> str | None:
    for keyword, option in server.options.items():
        if _is_per_server(option, server):
            return f"has `{keyword}`, which applies to that server only"
        if other := next((s for s in siblings if s.options.get(keyword) != option), None):
            return f"differs from {other.name} in `{keyword}`"
        if re.search(r"[;$]", " ".join(option)):
            return f"has a `;` or a variable in `{keyword}`, which the runtime API cannot take"
    return None


def _is_per_server(option: Option, server: Server) -> bool:
    identity = {server.name, host_and_port(server.address)[0]} - {""}
    parts = {part for value in option[1:] for part in re.split(r"[()]", value)}
    return option[0] in _PER_SERVER or bool(identity & parts)


def _shared_options(anchor: Server, siblings: Sequence[Server]) -> list[Option]:
    """Return the options on the `anchor` server's line in haproxy.cfg that all other servers of the
    backend also have."""
    return [
        option
        for option in anchor.own
        if not _is_per_server(option, anchor)
        and all(option in sibling.options.values() for sibling in siblings)
    ]


def _anchor(siblings: Sequence[Server]) -> Server:
    """Return the existing server in haproxy.cfg after whose line a new server line is inserted."""
    return ([s for s in siblings if not s.statement.conditional] or siblings)[-1]


def _options(words: Sequence[str]) -> tuple[Option, ...]:
    found: list[Option] = []
    remaining = iter(words)
    for keyword in remaining:
        switch = keyword in _SWITCHES or keyword.startswith(("no-", "force-"))
        value = None if switch else next(remaining, None)
        found.append((keyword,) if value is None else (keyword, value))
    return tuple(found)


def _is_backend(section: Sequence[str], backend: str) -> bool:
    return tuple(section[:2]) in (("backend", backend), ("listen", backend))


def _backend_statements(text: str, backend: str) -> list[Statement]:
    """Return a backend's statements in haproxy.cfg, preceded by those of the `defaults` section
    that it inherits from."""
    named: dict[str, list[Statement]] = {}
    last: list[Statement] = []
    found: list[Statement] = []
    for statement in statements(text):
        section = statement.section
        is_defaults, is_backend = section[:1] == ("defaults",), _is_backend(section, backend)
        if statement.words[0] in _SECTIONS:
            base = " ".join(section).partition(" from ")[2]
            inherited = [*(named.get(base, []) if base else [] if is_defaults else last)]
            if is_defaults:
                last = named["".join(section[1:2])] = inherited
            elif is_backend:
                found = inherited
        elif is_defaults or is_backend:
            (last if is_defaults else found).append(statement)
    return found


def _edited(text: str, at: Statement, words: tuple[str, ...], *, keep: bool) -> str:
    """Return haproxy.cfg with a new line that follows the statement `at` (if `keep` is true) or
    replaces it. The result is parsed again to verify the edit."""
    lines = text.split("\n")
    sample = lines[at.index]
    indent, ending = sample[: len(sample) - len(sample.lstrip())], "\r" * sample.endswith("\r")
    lines[at.index : at.index + 1] = [sample] * keep + [indent + " ".join(words) + ending] * bool(
        words
    )
    result = "\n".join(lines)
    expected: list[tuple[tuple[str, ...], tuple[str, ...], bool]] = []
    for statement in statements(text):
        if statement != at or keep:
            expected.append((statement.section, statement.words, statement.conditional))
        if statement == at and words:
            expected.append((at.section, words, at.conditional))
    if [(s.section, s.words, s.conditional) for s in statements(result)] != expected:
        raise StepFailed(f"Editing line {at.index + 1} of haproxy.cfg would change other settings.")
    return result
