"""The page as a web application: routes, headers, and the stream of what has changed."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from hashlib import blake2s
from pathlib import Path
from urllib.parse import parse_qsl, quote

import anyio
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import (
    HTMLResponse,
    JSONResponse,
    RedirectResponse,
    Response,
    StreamingResponse,
)
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from pawl.app.fleet.launch import Launcher
from pawl.model.errors import PawlError
from pawl.model.exposition import CONTENT_TYPE
from pawl.model.settings.fleet import Fleet
from pawl.web import metrics, orders, pages
from pawl.web.access import Forbidden, Rights, Visitor, check_origin, may_scrape, rights, visitor
from pawl.web.board import Board
from pawl.web.pages import Choice, Page
from pawl.web.watched import Watched

HEADERS = {
    b"content-security-policy": b"default-src 'none'; script-src 'self'; style-src 'self'; "
    b"connect-src 'self'; img-src 'self'; form-action 'self'; frame-ancestors 'none'; "
    b"base-uri 'none'",
    b"x-content-type-options": b"nosniff",
    b"referrer-policy": b"same-origin",
    b"cache-control": b"no-store",
}
FORM_BYTES = 10_000
QUIET = 15.0
"""Seconds after which a stream without news says that it lives, so that no proxy closes it."""
LASTS = 30.0
"""Seconds after which a stream ends. Browsers ask for it again, and only then does the proxy say
who is still signed in, and in which groups."""
MAX_STREAMS_PER_USER = 32
"""Concurrent event streams, one for each browser tab. Each stream renders on every change."""
VIEWS = 200
"""Pages that are kept for the next who asks, until they change."""


class Guarded:
    """Sets the headers of every answer, and turns away who may not look."""

    def __init__(self, app: ASGIApp, board: Board) -> None:
        self._app, self._board = app, board
        self._streams: Counter[str] = Counter()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return

        async def with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] = [*message["headers"], *HEADERS.items()]
            await send(message)

        request, page = Request(scope), self._board.fleet.page
        client = request.client.host if request.client else ""
        try:
            if scope["path"] == metrics.PATH and may_scrape(client, request.headers, page):
                who = Visitor()
            else:
                who = visitor(client, request.headers, page)
        except Forbidden as error:
            await _told(str(error), 403)(scope, receive, with_headers)
            return
        scope["state"] = {**scope.get("state", {}), "who": who}
        if not scope["path"].startswith("/live/"):
            await self._app(scope, receive, with_headers)
        elif self._streams[who.name] >= MAX_STREAMS_PER_USER:
            refusal = _told("You have too many pages open. Close some browser tabs.", 429)
            await refusal(scope, receive, with_headers)
        else:
            self._streams[who.name] += 1
            try:
                await self._app(scope, receive, with_headers)
            finally:
                self._streams -= Counter([who.name])


class Views:
    """Pages as their paths name them. Many look at the same one, so each is made once, and again
    when something of it has changed."""

    def __init__(self, board: Board, launcher: Launcher) -> None:
        self._board, self._launcher = board, launcher
        self._made: dict[object, tuple[object, Page]] = {}

    def of(self, who: Visitor, path: Mapping[str, str], query: Mapping[str, str]) -> Page:
        """Return what a path shows. Raises HTTPException 404 for what is not there."""
        board = self._board
        if "name" not in path:
            choice = _choice(query)
            return self._kept(choice, board.version, lambda: pages.fleet(board, choice))
        seen = self.cluster(path["name"])
        digest = path.get("digest", "")
        allowed = self.rights(who, seen, digest)
        seen.opened = time.time()
        launched = self._launcher.lives(seen.session.state_dir)

        def make() -> Page:
            if not digest:
                return pages.cluster(board, seen, allowed, launched=launched)
            try:
                made = seen.session.journal.plan(digest)
            except KeyError:
                raise HTTPException(404, f"There is no plan {digest}.") from None
            return pages.plan(board, seen, made, allowed, launched=launched)

        version = seen.version, board.answer(seen.name), launched
        return self._kept((seen.name, digest, allowed), version, make)

    def cluster(self, name: str) -> Watched:
        """Return a cluster by its name. Raises HTTPException 404."""
        if name not in self._board.clusters:
            raise HTTPException(404, f"There is no cluster {name} here.")
        return self._board.clusters[name]

    def rights(self, who: Visitor, seen: Watched, plan: str = "") -> Rights:
        """Return what somebody may do with a cluster now, and with this plan for it."""
        makers = seen.makers(plan) if self._board.fleet.page.two_people else None
        return rights(who, self._board.waves[seen.name], makers)

    def _kept(self, key: object, version: object, make: Callable[[], Page]) -> Page:
        known, page = self._made.get(key, (None, None))
        if page is None or known != version:
            if len(self._made) >= VIEWS:
                self._made.clear()
            page = make()
            self._made[key] = version, page
        return page


def application(
    board: Board, launcher: Launcher, read: Callable[[], Fleet] | None = None, lasts: float = LASTS
) -> Starlette:
    """Return the application that shows this board, and starts runs with the launcher. `read`
    returns what fleet.yaml says by now; `lasts`: seconds after which a stream ends."""
    views = Views(board, launcher)

    async def whole(request: Request) -> Response:
        shown = views.of(_who(request), request.path_params, request.query_params)
        live = f"/live{quote(request.url.path)}?{request.url.query}&seen={_digest(shown)}"
        return HTMLResponse(
            pages.render(
                shown.template,
                page=shown,
                live=live,
                who=_who(request),
                name=request.path_params.get("name", ""),
                choice=_choice(request.query_params),
            )
        )

    async def live(request: Request) -> Response:
        """Send each part again whenever it has changed since the browser got it."""
        known = request.headers.get("last-event-id") or request.query_params.get("seen")
        # Raises 404 for an unknown cluster or plan, which is too late once the stream has started.
        views.of(_who(request), request.path_params, request.query_params)

        async def changes() -> AsyncIterator[str]:
            before: dict[str, str] | None = None
            page = board.fleet.page  # who may look is asked again once that has changed
            ends = time.monotonic() + lasts
            yield "event: live\ndata:\n\n"  # for old.js
            while not board.closing and board.fleet.page == page and time.monotonic() < ends:
                news = board.news
                shown = views.of(_who(request), request.path_params, request.query_params)
                if before is None:  # else the page has changed while it was on its way
                    before = shown.parts if known == _digest(shown) else {}
                if changed := {k: v for k, v in shown.parts.items() if before.get(k) != v}:
                    yield _message(changed, _digest(shown))
                before = shown.parts
                with anyio.move_on_after(min(QUIET, ends - time.monotonic())) as silence:
                    await news.wait()
                if silence.cancelled_caught:
                    yield ": here\n\n"

        return StreamingResponse(
            changes(), media_type="text/event-stream", headers={"X-Accel-Buffering": "no"}
        )

    async def curve(request: Request) -> Response:
        seen = views.cluster(request.path_params["name"])
        return JSONResponse({"zone": seen.zone, **seen.noticed.curve()})

    async def scraped(_: Request) -> Response:
        return Response(metrics.exposition(board), media_type=CONTENT_TYPE)

    async def order(request: Request) -> Response:
        name, what = request.path_params["name"], request.path_params["order"]
        seen, who = views.cluster(name), _who(request)
        if what not in orders.ORDERS:
            raise HTTPException(404, "There is no such order.")
        check_origin(request.headers)
        body = b""
        async for piece in request.stream():
            body += piece
            if len(body) > FORM_BYTES:
                raise HTTPException(413, "The form is too long.")
        form = dict(parse_qsl(body.decode("utf-8", "replace")))
        allowed = views.rights(who, seen, form.get("plan", ""))
        orders.obey(what, seen, form, who.name, allowed, launcher, board.answer(name))
        await board.look()
        return RedirectResponse(f"/cluster/{quote(name)}", 303)

    async def refused(request: Request, error: Exception) -> Response:
        """Return why something was not done, with the status of its kind."""
        if isinstance(error, HTTPException):
            return _told(error.detail, error.status_code)
        seen = board.clusters.get(request.path_params.get("name", ""))
        why = seen.completed(str(error)) if seen else str(error)
        return _told(why, 403 if isinstance(error, Forbidden) else 409)

    @asynccontextmanager
    async def looking(_: Starlette) -> AsyncIterator[None]:
        async with anyio.create_task_group() as group:
            group.start_soon(board.keep_looking)
            group.start_soon(board.keep_deciding, launcher if board.starts else None)
            group.start_soon(board.keep_telling, launcher)
            if read is not None:
                group.start_soon(board.keep_reading, read)
            yield
            group.cancel_scope.cancel()

    return Starlette(
        routes=[
            Route("/", whole),
            Route("/cluster/{name}", whole),
            Route("/cluster/{name}/plan/{digest}", whole),
            Route("/live/", live),
            Route("/live/cluster/{name}", live),
            Route("/live/cluster/{name}/plan/{digest}", live),
            Route("/cluster/{name}/curve", curve),
            Route("/cluster/{name}/{order}", order, methods=["POST"]),
            Route(metrics.PATH, scraped),
            Mount("/static", StaticFiles(directory=Path(__file__).parent / "static")),
        ],
        middleware=[Middleware(Guarded, board=board)],
        exception_handlers=dict.fromkeys((HTTPException, Forbidden, PawlError), refused),
        lifespan=looking,
    )


def _choice(query: Mapping[str, str]) -> Choice:
    first = query.get("first", "0")
    return Choice(
        only=query.get("only", ""),
        wave=query.get("wave", ""),
        named=query.get("named", ""),
        first=int(first) if first.isascii() and first.isdigit() and len(first) < 7 else 0,
    )


def _digest(page: Page) -> str:
    """Return what tells a page from the same with other words."""
    text = "\0".join(page.parts.values())
    return blake2s(text.encode("utf-8", "replace"), digest_size=6).hexdigest()


def _who(request: Request) -> Visitor:
    who: Visitor = request.state.who
    return who


def _message(parts: dict[str, str], page: str) -> str:
    """Return parts as one server-sent event; a line of it may hold no break. A browser that asks
    again says by `page` what it has."""
    html = "".join(
        f'<hx-partial hx-target="#{name}" hx-swap="innerMorph">{part}</hx-partial>'
        for name, part in parts.items()
    )
    return f"id: {page}\n" + "".join(f"data: {line}\n" for line in html.splitlines()) + "\n"


def _told(why: str, status: int) -> Response:
    return HTMLResponse(pages.render("refused.html", why=why), status)
