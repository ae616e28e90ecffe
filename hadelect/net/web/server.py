"""A member's HTTP server, for load balancers, probes, Prometheus and people.

Requests are answered in threads of their own, from snapshots of the member's state. So an answer
does not prove that the member works: /health says whether the event loop advances.
"""

import base64
import contextlib
import errno
import hashlib
import html
import json
import re
import socket
import socketserver
import threading
import time
from collections.abc import Callable, Mapping
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from hadelect.config.model import Config
from hadelect.core.frozen import frozen_struct
from hadelect.core.texts.pool_name import HAD_UNIT, HADELECT
from hadelect.net.ports import PortError
from hadelect.supervisor.linux import SHORTAGE_ERRNOS
from hadelect.system.text import printable

TIMEOUT_SECONDS = 5.0  # A client that sends nothing is disconnected.
MAX_CLIENTS = 64
SHORT_SECONDS = 0.1
MOST_UNREAD = 100_000  # The body of a refused request is read only if it has fewer bytes than this.
METHODS = "GET, HEAD, OPTIONS"


@frozen_struct
class WebView:
    """The functions that make /explain.json and /timeline.json, which only the web page needs."""

    explain: Callable[[], dict[str, Any]]
    timeline: Callable[[], dict[str, Any]]  # This asks other members, so it may take seconds.


@frozen_struct
class HttpView:
    """One function for each page of the HTTP server. The server's threads call these functions."""

    leads: Callable[[], bool]  # This member leads. HAD also requires that the scheduler runs.
    alive: Callable[[], bool]  # The event loop advances.
    # HAD takes part in the election. For the replication daemon: a scheduler could start here.
    ready: Callable[[], bool]
    status: Callable[[], dict[str, Any]]
    page: Callable[[], str]
    metrics: Callable[[], bytes]
    web: WebView | None = None  # Without `web`, browsers also get only the plain text.


class WebServer(ThreadingHTTPServer):
    """Accepts HTTP connections, and serves each one in a thread.

    It serves at most MAX_CLIENTS connections, so that many clients cannot starve the daemon. At
    that limit, a new connection replaces the oldest one, so that idle connections cannot block
    other clients.
    """

    daemon_threads = True
    allow_reuse_address = True
    request_queue_size = MAX_CLIENTS

    def __init__(self, address: tuple[str, int], view: HttpView) -> None:
        self.view = view
        self._room = threading.BoundedSemaphore(MAX_CLIENTS)
        self._clients: dict[socket.socket, None] = {}  # The oldest connection comes first.
        # Pages are made one at a time, so that many clients do not slow the event loop.
        self.turn = threading.Lock()
        self._everywhere = not address[0] and socket.has_dualstack_ipv6()
        if self._everywhere or ":" in address[0]:
            self.address_family = socket.AF_INET6
        super().__init__(address, Pages)

    def get_request(self) -> Any:
        try:
            return super().get_request()
        except OSError as error:
            # Without a pause, accept would fail again and again, at full speed.
            if error.errno in SHORTAGE_ERRNOS:
                time.sleep(SHORT_SECONDS)
            raise

    def server_bind(self) -> None:
        """Unlike the base class, do not look up this host's name, because a resolver may hang."""
        if self._everywhere:
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        socketserver.TCPServer.server_bind(self)
        self.server_name, self.server_port = self.server_address[:2]  # type: ignore[assignment]

    def process_request(self, request: Any, client_address: Any) -> None:
        if not self._room.acquire(blocking=False):
            self._end_oldest()
            if not self._room.acquire(timeout=1):
                self.shutdown_request(request)
                return
        self._clients[request] = None
        try:
            super().process_request(request, client_address)
        except BaseException:  # No thread can be started.
            self._leave(request)
            raise

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        try:
            super().process_request_thread(request, client_address)
        finally:
            self._leave(request)

    def _leave(self, request: socket.socket) -> None:
        self._clients.pop(request, None)
        self._room.release()

    def _end_oldest(self) -> None:
        for client in list(self._clients)[:1]:
            with contextlib.suppress(OSError):  # The client has just left.
                client.shutdown(socket.SHUT_RDWR)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignore an error in a request, such as a client that has gone away."""


class Pages(BaseHTTPRequestHandler):
    """Answers the requests on one HTTP connection."""

    server: WebServer
    timeout = TIMEOUT_SECONDS
    protocol_version = "HTTP/1.1"
    # Buffer the headers and the body, and send them without delay. Otherwise, on a keep-alive
    # connection, the body would wait 40 ms for the client's delayed acknowledgement of the headers.
    wbufsize = -1
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        view = self.server.view
        match self.path.partition("?")[0]:
            case "/leader":
                self._yes_or_no(view.leads(), "leader\n", "not the leader\n")
            case "/health":
                self._yes_or_no(view.alive(), "alive\n", "the loop does not advance\n")
            case "/ready":
                self._yes_or_no(view.ready(), "ready\n", "not taking part yet\n")
            case "/metrics":
                kind = "text/plain; version=0.0.4; charset=utf-8"
                self._answer(200, kind, self._made(view.metrics))
            case "/status.json":
                self._json(self._made(view.status))
            case "/explain.json" if view.web:
                self._json(self._made(view.web.explain))
            case "/timeline.json" if view.web:
                # This waits for other members, so it does not take the lock of the other pages.
                self._json(view.web.timeline())
            case "/":
                self._page(view)
            case _:
                more = "/explain.json /timeline.json " if view.web else ""
                known = f"/leader /health /ready /metrics /status.json {more}/\n"
                self._answer(
                    404, "text/plain; charset=utf-8", f"not found; the paths are: {known}".encode()
                )

    do_HEAD = do_GET  # noqa: N815 - the base class asks for this name
    do_OPTIONS = do_GET  # noqa: N815 - the same. HAProxy's usual check asks with this method.

    def send_error(self, code: int, message: str | None = None, explain: str | None = None) -> None:
        """For an unknown method, send 405 instead of the 501 of the base class."""
        if code != HTTPStatus.NOT_IMPLEMENTED:
            super().send_error(code, message, explain)
            return
        # Read the request's body first. Closing a connection with unread data resets it, and the
        # client would lose the answer.
        length = self.headers.get("Content-Length", "")
        if length.isdecimal() and len(length) < len(str(MOST_UNREAD)):
            self.rfile.read(int(length))
        body = f"use {METHODS}\n".encode()
        headers = {"Allow": METHODS, "Connection": "close"}
        self._answer(405, "text/plain; charset=utf-8", body, headers)

    def _page(self, view: HttpView) -> None:
        """Answer "/" with the web page for a browser, and with plain text for any other client."""
        lines = self._made(view.page).split("\n")
        text = "\n".join(map(printable, lines))  # curl may show it on a terminal.
        if view.web and wants_html(self.headers.get("Accept", "")):
            headers = {"Content-Security-Policy": POLICY, "Vary": "Accept"}
            body = web_page(text).encode()
            self._answer(200, "text/html; charset=utf-8", body, headers)
        else:
            self._answer(200, "text/plain; charset=utf-8", text.encode())

    def _json(self, value: dict[str, Any]) -> None:
        self._answer(200, "application/json", json.dumps(value).encode())

    def _made[Made](self, make: Callable[[], Made]) -> Made:
        with self.server.turn:
            return make()

    def _yes_or_no(self, yes: bool, word: str, otherwise: str) -> None:
        body = (word if yes else otherwise).encode()
        self._answer(200 if yes else 503, "text/plain; charset=utf-8", body)

    def _answer(
        self, code: int, kind: str, body: bytes, headers: Mapping[str, str] | None = None
    ) -> None:
        if self.command == "OPTIONS":
            body = b""
        self.send_response(code)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Cache-Control", "no-store")
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the base class's name
        """Do nothing. The base class would write each request to stderr."""


class HttpServer:
    """Serves a member's pages in a background thread until it is closed.

    Creating it raises OSError if the address cannot be used.
    """

    def __init__(self, address: tuple[str, int], view: HttpView) -> None:
        self._server = WebServer(address, view)
        self._closing = False
        self._thread = threading.Thread(target=self._serve, name="http", daemon=True)
        self._thread.start()

    def _serve(self) -> None:
        """Handle requests. Unlike serve_forever, this does not wake up twice a second."""
        while not self._closing:
            self._server.handle_request()

    @property
    def port(self) -> int:
        return int(self._server.server_address[1])

    def close(self) -> None:
        self._closing = True
        self._server.socket.shutdown(socket.SHUT_RDWR)  # Ends the wait for a request.
        self._thread.join()
        self._server.server_close()


def served(config: Config, view: HttpView, note: Callable[..., None]) -> HttpServer | None:
    """Start the HTTP server at HAD_HTTP_ADDRESS, and return it. Return None if HTTP is off.

    If the default port is taken, for example by a second member on this machine, any free port is
    used. A member must not fail to start because of a web page. Any other failure raises PortError.
    """
    if config.http_address is None:
        return None
    host, port = config.http_address
    try:
        server = HttpServer((host, port), view)
    except OSError as error:
        why = f"HAD_HTTP_ADDRESS: {host}:{port}: {(error.strerror or str(error)).lower()}"
        if config.http_is_asked or error.errno != errno.EADDRINUSE:
            raise PortError(f"{why}; name another address, or off") from None
        note(f"{why}; HAD uses a random port until you set this variable", warning=True)
        server = HttpServer((host, 0), view)
    if server.port != port:
        note(f"HTTP on port {server.port}")
    return server


# --- The web page (web_page.html): one file with its style and script, which asks /status.json ---
#
# The Content-Security-Policy names the style and the script of that file by their hashes. So the
# browser runs nothing else, even if text from users, such as a reason, contains markup.

TEMPLATE = Path(__file__).with_name("web_page.html").read_text(encoding="utf-8")
TEXT = "{{text}}"  # The status in plain text replaces this, for browsers without scripts.


def _digest(tag: str) -> str:
    """Return the directive of POLICY that allows only the page's own <style> or <script>."""
    found = re.search(f"<{tag}>(.*?)</{tag}>", TEMPLATE, re.DOTALL)
    assert found is not None
    digest = base64.b64encode(hashlib.sha256(found[1].encode()).digest()).decode()
    return f"{tag}-src 'sha256-{digest}'"


POLICY = "; ".join(
    (
        "default-src 'none'",
        _digest("style"),
        _digest("script"),
        "connect-src 'self'",
        "img-src data:",
        "base-uri 'none'",
        "form-action 'none'",
    )
)


def web_page(text: str) -> str:
    """Return the page's HTML. A browser without scripts shows `text`, the status in plain text."""
    page = TEMPLATE.replace("{{hadelect}}", str(HADELECT)).replace("{{unit}}", str(HAD_UNIT))
    return page.replace(TEXT, html.escape(text))


def wants_html(accept: str) -> bool:
    """Return whether this Accept header asks for HTML, and at least as much as for plain text."""
    wanted = {"text/html": 0.0, "text/plain": 0.0}
    for item in accept.split(","):
        kind, *options = (part.strip().lower() for part in item.split(";"))
        weight = next((part[2:] for part in options if part.startswith("q=")), "1")
        if kind in wanted:
            wanted[kind] = float(weight) if re.fullmatch(r"[01](\.\d*)?", weight) else 0.0
    return 0 < wanted["text/html"] >= wanted["text/plain"]
