"""Open the prober's API connections through an HTTP, HTTPS or SOCKS5 proxy."""

import asyncio
import base64
import ssl
from urllib.parse import unquote, urlsplit

from socksio import SOCKSError, socks5

from pawl.core.kubeconfig.proxies import DEFAULT_PORTS
from pawl.core.model.endpoints import with_port
from pawl.core.verify.prober.http1 import describe
from pawl.core.verify.prober.transport import DialFailed


class Proxy:
    """The proxy at `url`. `context` verifies an HTTPS proxy, and is None for other types."""

    def __init__(self, url: str, context: ssl.SSLContext | None) -> None:
        parts = urlsplit(url)
        self._address = (parts.hostname or "", parts.port or DEFAULT_PORTS[parts.scheme])
        self._user = unquote(parts.username or "").encode()
        self._password = unquote(parts.password or "").encode()
        self._handshake = self._socks if parts.scheme.startswith("socks") else self._connect
        self._context = context

    async def tunnel(self, host: str, port: int) -> asyncio.Transport:
        """Return a TCP tunnel to a server. Raise `DialFailed` if the proxy cannot open it."""
        reader = asyncio.StreamReader()
        try:
            transport, _ = await asyncio.get_running_loop().create_connection(
                lambda: asyncio.StreamReaderProtocol(reader), *self._address, ssl=self._context
            )
            try:
                await self._handshake(reader, transport, host, port)
            except BaseException:
                transport.abort()
                raise
        except (OSError, EOFError, asyncio.LimitOverrunError, SOCKSError, DialFailed) as error:
            why = error if isinstance(error, DialFailed) else describe(error)
            raise DialFailed(f"proxy {with_port(*self._address)}: {why}") from error
        return transport

    async def _connect(
        self, reader: asyncio.StreamReader, transport: asyncio.Transport, host: str, port: int
    ) -> None:
        target = with_port(host, port)
        head = f"CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n"
        if self._user:
            pair = base64.b64encode(self._user + b":" + self._password).decode()
            head += f"Proxy-Authorization: Basic {pair}\r\n"
        transport.write(f"{head}\r\n".encode())
        status = (await reader.readuntil(b"\r\n\r\n")).partition(b" ")[2][:3]
        if status != b"200":
            raise DialFailed(f"status {int(status)}" if status.isdigit() else "not HTTP")

    async def _socks(
        self, reader: asyncio.StreamReader, transport: asyncio.Transport, host: str, port: int
    ) -> None:
        password = socks5.SOCKS5AuthMethod.USERNAME_PASSWORD
        methods = [socks5.SOCKS5AuthMethod.NO_AUTH_REQUIRED, *([password] if self._user else [])]
        transport.write(socks5.SOCKS5AuthMethodsRequest(methods).dumps())
        method = socks5.SOCKS5AuthReply.loads(await reader.readexactly(2)).method
        if method not in methods:
            raise DialFailed("authentication required")
        if method == password:
            transport.write(
                socks5.SOCKS5UsernamePasswordRequest(self._user, self._password).dumps()
            )
            if not socks5.SOCKS5UsernamePasswordReply.loads(await reader.readexactly(2)).success:
                raise DialFailed("authentication failed")
        command = socks5.SOCKS5Command.CONNECT
        transport.write(socks5.SOCKS5CommandRequest.from_address(command, (host, port)).dumps())
        code = socks5.SOCKS5Reply.loads(await reader.read(1024)).reply_code
        if code != socks5.SOCKS5ReplyCode.SUCCEEDED:
            raise DialFailed(code.name.replace("_", " ").lower())
