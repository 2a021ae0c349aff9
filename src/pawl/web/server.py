"""The ASGI application of the web UI: routes, security headers and server-sent events."""

import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from hashlib import blake2s
from pathlib import Path
from urllib.parse import parse_qsl, quote

import anyio
from prometheus_client import CONTENT_TYPE_PLAIN_0_0_4
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import (
    FileResponse,
    HTMLResponse,
    JSONResponse,
    RedirectResponse,
    Response,
    StreamingResponse,
)
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from pawl.app.runs.launch import Launcher
from pawl.core.model.errors import PawlError
from pawl.core.model.page import SHARED_TEMPLATES
from pawl.web import actions, metrics, pages
from pawl.web.access import (
    Forbidden,
    Permissions,
    WebUser,
    authenticate,
    check_origin,
    may_scrape,
    permissions_for,
)
from pawl.web.cluster_page import cluster_page
from pawl.web.dashboard import Dashboard
from pawl.web.dashboard_cluster import DashboardCluster
from pawl.web.overview_page import ClusterFilter, overview_page
from pawl.web.pages import Page
from pawl.web.plan_page import plan_page
from pawl.web.report_cache import ReportCache
from pawl.web.served_clusters import ServedClusters

SECURITY_HEADERS = {
    b"content-security-policy": b"default-src 'none'; script-src 'self'; style-src 'self'; "
    b"connect-src 'self'; img-src 'self'; form-action 'self'; frame-ancestors 'none'; "
    b"base-uri 'none'",
    b"x-content-type-options": b"nosniff",
    b"referrer-policy": b"same-origin",
    b"cache-control": b"no-store",
}
MAX_FORM_BYTES = 10_000
KEEPALIVE_INTERVAL = 15.0
"""Seconds after which an idle event stream sends a keepalive, so that proxies do not close it."""
STREAM_LIFETIME = 30.0
"""Seconds after which an event stream is closed. The browser then reconnects, which makes the proxy
check the user's session and groups again."""
MAX_STREAMS_PER_USER = 32
"""Maximum number of concurrent event streams per user. Each browser tab opens one stream, which
renders on every change."""
MAX_CACHED_PAGES = 200
"""Maximum number of rendered pages in the cache."""
PUBLIC_PATHS = ("/static/page.css", "/static/logo.svg")
"""The files that the page for a signed-out user needs."""


class SecurityMiddleware:
    """ASGI middleware that adds security headers to every response and rejects unauthorized
    users."""

    def __init__(self, app: ASGIApp, dashboard: Dashboard) -> None:
        self._app, self._dashboard = app, dashboard
        self._streams: Counter[str] = Counter()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return

        async def with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] = [*message["headers"], *SECURITY_HEADERS.items()]
            await send(message)

        request, page = Request(scope), self._dashboard.served.web_ui
        client = request.client.host if request.client else ""
        try:
            is_scrape = scope["path"] == metrics.PATH and may_scrape(client, request.headers, page)
            if is_scrape or scope["path"] in PUBLIC_PATHS:
                user = WebUser()
            else:
                user = authenticate(client, request.headers, page)
        except Forbidden as error:
            await _error_response(str(error), 403)(scope, receive, with_headers)
            return
        scope["state"] = {**scope.get("state", {}), "user": user}
        if not scope["path"].startswith("/live/"):
            await self._app(scope, receive, with_headers)
        elif self._streams[user.name] >= MAX_STREAMS_PER_USER:
            refusal = _error_response("You have too many pages open. Close some browser tabs.", 429)
            await refusal(scope, receive, with_headers)
        else:
            self._streams[user.name] += 1
            try:
                await self._app(scope, receive, with_headers)
            finally:
                self._streams -= Counter([user.name])


class PageCache:
    """Renders the page for a URL, and caches it for all users until its data changes."""

    def __init__(self, dashboard: Dashboard) -> None:
        self._dashboard = dashboard
        self._pages: dict[object, tuple[object, Page]] = {}

    def get_page(self, user: WebUser, path: Mapping[str, str], query: Mapping[str, str]) -> Page:
        """Return the page for a request. Raises HTTPException 404 for an unknown cluster or
        plan."""
        dashboard = self._dashboard
        if "name" not in path:
            filters = _parse_filter(query)
            return self._cached(
                filters, dashboard.version, lambda: overview_page(dashboard, filters)
            )
        tracked = self.cluster(path["name"])
        tracked.last_viewed_at = dashboard.clock()
        if "digest" not in path:
            allowed = self.permissions(user, tracked)
            return self._cached(
                (tracked.name, allowed), tracked.version, lambda: cluster_page(tracked, allowed)
            )
        digest = tracked.summary.full_digest(path["digest"])
        if digest is None:
            raise HTTPException(404, f"Plan {path['digest']} was not found.")
        allowed = self.permissions(user, tracked, digest)
        return self._cached(
            (tracked.name, digest, allowed),
            tracked.version,
            lambda: plan_page(dashboard, tracked, tracked.summary.plan(digest), allowed),
        )

    def cluster(self, name: str) -> DashboardCluster:
        """Return the cluster with this name. Raises HTTPException 404 if there is none."""
        if name not in self._dashboard.clusters:
            raise HTTPException(404, f"Cluster {name} was not found.")
        return self._dashboard.clusters[name]

    def permissions(self, user: WebUser, tracked: DashboardCluster, plan: str = "") -> Permissions:
        """Return a user's current permissions on a cluster and on one of its plans."""
        authors = (
            tracked.authors(plan) if self._dashboard.served.web_ui.require_second_approver else None
        )
        return permissions_for(user, authors)

    def _cached(self, key: object, version: object, make: Callable[[], Page]) -> Page:
        cached_version, page = self._pages.get(key, (None, None))
        if page is None or cached_version != version:
            if len(self._pages) >= MAX_CACHED_PAGES:
                self._pages.clear()
            page = make()
            self._pages[key] = version, page
        return page


def application(
    dashboard: Dashboard,
    launcher: Launcher,
    read: Callable[[], ServedClusters] | None = None,
    stream_lifetime: float = STREAM_LIFETIME,
) -> Starlette:
    """Create the ASGI application of the web UI.

    Args:
        dashboard: The clusters to display.
        launcher: Starts runs.
        read: Returns the current configuration, or None to disable reloading.
        stream_lifetime: Seconds after which an event stream is closed.
    """
    cache, reports = PageCache(dashboard), ReportCache()

    async def full_page(request: Request) -> Response:
        shown = cache.get_page(_current_user(request), request.path_params, request.query_params)
        live = f"/live{quote(request.url.path)}?{request.url.query}&digest={_digest(shown)}"
        return HTMLResponse(
            pages.render(
                shown.template,
                page=shown,
                live=live,
                user=_current_user(request),
                name=request.path_params.get("name", ""),
                filters=_parse_filter(request.query_params),
            )
        )

    async def live(request: Request) -> Response:
        """Stream each page fragment to the browser whenever it changes."""
        client_digest = request.headers.get("last-event-id") or request.query_params.get("digest")
        # Raises 404 for an unknown cluster or plan, which is too late once the stream has started.
        cache.get_page(_current_user(request), request.path_params, request.query_params)

        async def changes() -> AsyncIterator[str]:
            before: dict[str, str] | None = None
            page = dashboard.served.web_ui  # Close the stream if the access settings change.
            deadline = time.monotonic() + stream_lifetime
            yield "event: live\ndata:\n\n"  # Tells stale.js that the stream is connected.
            while (
                not dashboard.closing
                and dashboard.served.web_ui == page
                and time.monotonic() < deadline
            ):
                update = dashboard.updated
                rendered = cache.get_page(
                    _current_user(request), request.path_params, request.query_params
                )
                if before is None:  # Resend everything if the page changed after it was loaded.
                    before = rendered.parts if client_digest == _digest(rendered) else {}
                if changed := {k: v for k, v in rendered.parts.items() if before.get(k) != v}:
                    yield _server_sent_event(changed, _digest(rendered))
                before = rendered.parts
                with anyio.move_on_after(
                    min(KEEPALIVE_INTERVAL, deadline - time.monotonic())
                ) as timeout:
                    await update.wait()
                if timeout.cancelled_caught:
                    yield ": keepalive\n\n"

        return StreamingResponse(
            changes(), media_type="text/event-stream", headers={"X-Accel-Buffering": "no"}
        )

    async def chart_data(request: Request) -> Response:
        tracked = cache.cluster(request.path_params["name"])
        impact = tracked.user_impact
        series = impact.chart_data() if impact.covers(tracked.facts.view.started_at) else {"at": []}
        return JSONResponse({"zone": tracked.zone, **series})

    async def run_report(request: Request) -> Response:
        tracked, run = cache.cluster(request.path_params["name"]), request.path_params["run"]
        if run not in tracked.session.journal.runs():
            raise HTTPException(404, f"Run {run} was not found.")
        return HTMLResponse(await reports.page(tracked, run))

    async def serve_metrics(_: Request) -> Response:
        return Response(metrics.exposition(dashboard), media_type=CONTENT_TYPE_PLAIN_0_0_4)

    async def submit_action(request: Request) -> Response:
        name, action = request.path_params["name"], request.path_params["action"]
        tracked, user = cache.cluster(name), _current_user(request)
        if action not in actions.ACTIONS:
            raise HTTPException(404, "Unknown action.")
        check_origin(request.headers)
        body = b""
        async for piece in request.stream():
            body += piece
            if len(body) > MAX_FORM_BYTES:
                raise HTTPException(413, "The form is too long.")
        form = dict(parse_qsl(body.decode("utf-8", "replace")))
        await dashboard.refresh(tracked)
        allowed = cache.permissions(user, tracked, form.get("plan", ""))
        try:
            actions.perform_action(action, tracked, form, user.name, allowed, launcher)
        finally:
            await dashboard.refresh(tracked)
        return RedirectResponse(f"/cluster/{quote(name)}", 303)

    async def handle_error(request: Request, error: Exception) -> Response:
        """Return an error page with the HTTP status that matches the exception."""
        if isinstance(error, HTTPException):
            return _error_response(error.detail, error.status_code)
        tracked = dashboard.clusters.get(request.path_params.get("name", ""))
        return _error_response(str(error), 403 if isinstance(error, Forbidden) else 409, tracked)

    @asynccontextmanager
    async def background_tasks(_: Starlette) -> AsyncIterator[None]:
        async with anyio.create_task_group() as group:
            group.start_soon(dashboard.poll_forever)
            group.start_soon(dashboard.notify_forever, launcher)
            if read is not None:
                group.start_soon(dashboard.reload_forever, read)
            yield
            group.cancel_scope.cancel()

    return Starlette(
        routes=[
            Route("/", full_page),
            Route("/cluster/{name}", full_page),
            Route("/cluster/{name}/plan/{digest}", full_page),
            Route("/live/", live),
            Route("/live/cluster/{name}", live),
            Route("/live/cluster/{name}/plan/{digest}", live),
            Route("/cluster/{name}/latency", chart_data),
            Route("/cluster/{name}/report/{run}", run_report),
            Route("/cluster/{name}/{action}", submit_action, methods=["POST"]),
            Route(metrics.PATH, serve_metrics),
            Route("/static/page.css", _stylesheet),
            Route("/static/logo.svg", _logo),
            Mount("/static", StaticFiles(directory=Path(__file__).parent / "static")),
        ],
        middleware=[Middleware(SecurityMiddleware, dashboard=dashboard)],
        exception_handlers=dict.fromkeys((HTTPException, Forbidden, PawlError), handle_error),
        lifespan=background_tasks,
    )


async def _stylesheet(_: Request) -> Response:
    return FileResponse(SHARED_TEMPLATES / "page.css")


async def _logo(_: Request) -> Response:
    return Response(pages.render("logo.svg", standalone=True), media_type="image/svg+xml")


def _parse_filter(query: Mapping[str, str]) -> ClusterFilter:
    offset = query.get("offset", "0")
    return ClusterFilter(
        only=query.get("only", ""),
        name=query.get("name", ""),
        offset=int(offset) if offset.isascii() and offset.isdigit() and len(offset) < 7 else 0,
    )


def _digest(page: Page) -> str:
    """Return a short hash of a page's content, which is used to detect changes."""
    text = "\0".join(page.parts.values())
    return blake2s(text.encode("utf-8", "replace"), digest_size=6).hexdigest()


def _current_user(request: Request) -> WebUser:
    user: WebUser = request.state.user
    return user


def _server_sent_event(parts: dict[str, str], page: str) -> str:
    """Format page fragments as one server-sent event, with one `data:` field per line.

    The event ID is the page's content hash, which the browser sends back when it reconnects.
    """
    html = "".join(
        f'<hx-partial hx-target="#{name}" hx-swap="innerMorph">{part}</hx-partial>'
        for name, part in parts.items()
    )
    return f"id: {page}\n" + "".join(f"data: {line}\n" for line in html.splitlines()) + "\n"


def _error_response(message: str, status: int, cluster: DashboardCluster | None = None) -> Response:
    values = pages.cluster_values(cluster) if cluster else {"name": ""}
    return HTMLResponse(pages.render("error.html", message=message, **values), status)
