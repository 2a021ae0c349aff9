"""Runs an SMTP server (STARTTLS, AUTH) and an HTTPS receiver on loopback for notifier tests."""

import base64
import json
import socketserver
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from email import message_from_bytes, policy
from email.message import EmailMessage
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any


@dataclass
class Mailbox:
    """The messages and logins that the SMTP server received.

    Attributes:
        mails: (sender, recipients, message) for each email.
        logins: The credentials received with AUTH PLAIN.
        refuse: The error response to return for an SMTP command.
        encrypted: Whether each email arrived over TLS.
    """

    port: int = 0
    mails: list[tuple[str, list[str], EmailMessage]] = field(default_factory=list)
    logins: list[tuple[str, str]] = field(default_factory=list)
    refuse: dict[str, str] = field(default_factory=dict)
    encrypted: list[bool] = field(default_factory=list)


@contextmanager
def smtp(crt: Path, key: Path, *, implicit: bool = False) -> Iterator[Mailbox]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(crt, key)
    box = Mailbox()

    class Session(socketserver.StreamRequestHandler):
        secure = False

        def handle(self) -> None:
            try:
                if implicit:
                    self._tls()
                self._reply("220 test ESMTP")
                self._handle_commands()
            except ssl.SSLError, OSError:
                return

        def _tls(self) -> None:
            self.connection = context.wrap_socket(self.connection, server_side=True)
            self.rfile, self.wfile = self.connection.makefile("rb"), self.connection.makefile("wb")
            self.secure = True

        def _reply(self, line: str) -> None:
            self.wfile.write(f"{line}\r\n".encode())
            self.wfile.flush()

        def _handle_commands(self) -> None:
            sender, recipients = "", []
            while line := self.rfile.readline():
                verb, _, rest = line.decode().strip().partition(" ")
                verb = verb.upper()
                if verb in box.refuse:
                    self._reply(box.refuse[verb])
                    continue
                match verb:
                    case "EHLO":
                        offered = ["250-test", "250-AUTH PLAIN"]
                        offered += ["250-STARTTLS"] * (not self.secure)
                        for word in [*offered, "250 SIZE 1000000"]:
                            self._reply(word)
                    case "STARTTLS":
                        self._reply("220 go")
                        self._tls()
                    case "AUTH":
                        _, user, password = base64.b64decode(rest.split()[-1]).decode().split("\0")
                        box.logins.append((user, password))
                        self._reply("235 in")
                    case "MAIL":
                        sender = rest.partition("<")[2].partition(">")[0]
                        self._reply("250 ok")
                    case "RCPT":
                        recipients.append(rest.partition("<")[2].partition(">")[0])
                        self._reply("250 ok")
                    case "DATA":
                        self._reply("354 go on")
                        data = b""
                        while (data_line := self.rfile.readline()) not in (b".\r\n", b""):
                            data += (
                                data_line.removeprefix(b".")
                                if data_line.startswith(b"..")
                                else data_line
                            )
                        parsed = message_from_bytes(data, policy=policy.default)
                        assert isinstance(parsed, EmailMessage)
                        box.mails.append((sender, recipients, parsed))
                        box.encrypted.append(self.secure)
                        sender, recipients = "", []
                        self._reply("250 taken")
                    case "QUIT":
                        self._reply("221 bye")
                        return
                    case _:
                        self._reply("250 ok")

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = True
        daemon_threads = True

    with Server(("127.0.0.1", 0), Session) as server:
        box.port = server.server_address[1]
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield box
        finally:
            server.shutdown()


@dataclass
class Posts:
    """The POST requests that the HTTPS receiver received.

    `received` contains (path, headers, JSON body) for each request. `status` lists the response
    codes in order, and the last code repeats.
    """

    url: str = ""
    received: list[tuple[str, dict[str, str], Any]] = field(default_factory=list)
    status: list[int] = field(default_factory=lambda: [200])


@contextmanager
def https(crt: Path, key: Path) -> Iterator[Posts]:
    posts = Posts()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            posts.received.append((self.path, dict(self.headers), json.loads(body)))
            status = posts.status[0] if len(posts.status) == 1 else posts.status.pop(0)
            self.send_response(status)
            self.send_header("Location", "https://127.0.0.1:1/elsewhere")
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            return

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(crt, key)
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.socket = context.wrap_socket(
        server.socket, server_side=True, do_handshake_on_connect=False
    )
    threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    posts.url = f"https://127.0.0.1:{server.server_address[1]}"
    try:
        yield posts
    finally:
        server.shutdown()
        server.server_close()
