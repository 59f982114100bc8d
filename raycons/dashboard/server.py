"""The routes of the dashboard, below any prefix.

GET  .../TOKEN/            the overview
GET  .../TOKEN/VIEW        a view as HTML; VIEW.json has the same as JSON
POST .../TOKEN/ACTION      see `actions`; the parameters are in the URL, too
"""

import contextlib
import logging
import ssl
from collections.abc import AsyncIterator

import msgspec
from aiohttp import web

from raycons.dashboard import pages
from raycons.dashboard.access import Access
from raycons.dashboard.actions import ACTIONS
from raycons.dashboard.connection import Connection
from raycons.dashboard.outgoing import Outgoing
from raycons.dashboard.parameters import Missing, Query
from raycons.dashboard.views import Views
from raycons.errors import BadArgument, RayconsError, Unavailable
from raycons.util.masking import masked

log = logging.getLogger(__name__)

HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
        "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    ),
    "Cache-Control": "no-store",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",  # the URL has the token
    "X-Content-Type-Options": "nosniff",
}


class Dashboard:
    """Answers the requests for one cluster."""

    def __init__(self, connection: Connection, access: Access) -> None:
        self.views = Views(connection)
        self._connection = connection
        self._access = access
        self._outgoing = Outgoing()

    async def answer(self, request: web.BaseRequest) -> web.Response:
        path, _, parameters = request.raw_path.partition("?")
        *_, folder, leaf = ["", *path.split("/")]
        if reason := self._access.refuses_host(request.host):
            return _message(403, reason)
        if self._access.is_token(leaf):
            return web.Response(status=308, headers={**HEADERS, "Location": f"{leaf}/"})
        if not self._access.is_token(folder):
            return _message(403, "the token is missing or wrong; open the URL that was printed")
        query = self._outgoing.resolve(Query.parse(parameters))
        if leaf in ACTIONS:
            return await self._act(request, leaf, query)
        if request.method not in ("GET", "HEAD"):
            return _message(405, "views require GET")
        if leaf in pages.ASSETS:
            return _response(200, pages.asset(leaf), pages.ASSETS[leaf])
        return await self._show(leaf or "overview", query.filled())

    async def _show(self, leaf: str, query: Query) -> web.Response:
        view = leaf.removesuffix(".json")
        if view not in self.views:
            return _message(404, f"there is no view {view!r}")
        page, error = await self.views.page(view, query)
        page = msgspec.structs.replace(page, read_only=self._access.read_only)
        page, query = self._outgoing.document(page), self._outgoing.query(query)
        status = 200 if page.data is not None else _status_of(error)
        if leaf != view:
            return _response(status, pages.as_json(page), "application/json")
        return _response(status, pages.as_html(view, page, query), "text/html")

    async def _act(self, request: web.BaseRequest, action: str, query: Query) -> web.Response:
        if request.method != "POST":
            return _message(405, "changes require POST")
        if reason := self._access.refuses_change(request.headers):
            return _message(403, reason)
        log.info(
            "event=dashboard-action action=%s parameters=%r", action, self._outgoing.query(query)
        )
        try:
            await self.views.connect()
            return _message(200, await ACTIONS[action](self._connection.cluster, query))
        except (RayconsError, Missing) as error:
            return _message(_status_of(error), str(error))
        finally:
            self.views.changed(query)


@contextlib.asynccontextmanager
async def serving(
    name: str, access: Access, host: str, port: int, tls: ssl.SSLContext | None = None
) -> AsyncIterator[int]:
    """Serve the dashboard of the cluster `name` until the context ends; gives the port.

    Raises Unavailable if it cannot listen there.
    """
    connection = Connection(name)
    dashboard = Dashboard(connection, access)
    # Without a log of requests, whose paths have the token.
    runner = web.ServerRunner(web.Server(dashboard.answer, access_log=None), shutdown_timeout=1.0)
    await runner.setup()
    pages.load_templates()
    await dashboard.views.connect(0.0)  # in the background, so that the first page need not
    try:
        try:
            await web.TCPSite(runner, host, port, ssl_context=tls).start()
        except OSError as error:
            raise Unavailable(
                f"cannot listen on {host}, port {port}: {error.strerror}; choose another --port "
                "or --host"
            ) from error
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()
        dashboard.views.close()
        await connection.close()


def _status_of(error: Exception | None) -> int:
    return 404 if isinstance(error, Missing) else 400 if isinstance(error, BadArgument) else 503


def _message(status: int, text: str) -> web.Response:
    return _response(status, pages.as_json({"message": masked(text)}), "application/json")


def _response(status: int, text: str, kind: str) -> web.Response:
    return web.Response(status=status, text=text, content_type=kind, headers=HEADERS)
