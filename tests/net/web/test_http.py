"""The daemons' HTTP server, with real clients."""

import errno
import http.client
import json
import os
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from hadelect.config.model import Address
from hadelect.config.values import http_address
from hadelect.core.frozen import replace
from hadelect.net.ports import PortError
from hadelect.net.web import server as pages
from hadelect.net.web.server import MAX_CLIENTS, HttpServer, HttpView, WebView
from tests.had.members import config_of
from tests.support import needs
from tests.support.waiting import wait_until


def view_of(says: dict[str, bool]) -> HttpView:
    return HttpView(
        leads=lambda: says["leads"],
        alive=lambda: says["alive"],
        ready=lambda: says["ready"],
        status=lambda: {"leader": "cm1:1"},
        page=lambda: "a pool\n",
        metrics=lambda: b"hadelect_is_leader 0\n",
    )


@pytest.fixture
def answers() -> Iterator[tuple[HttpServer, dict[str, bool]]]:
    says = {"leads": False, "alive": True, "ready": True}
    server = HttpServer(("127.0.0.1", 0), view_of(says))
    yield server, says
    server.close()


def ask(
    server: HttpServer, path: str, method: str = "GET", at: str = "127.0.0.1", accept: str = ""
) -> tuple[int, bytes]:
    client = http.client.HTTPConnection(at, server.port, timeout=10)
    client.request(method, path, headers={"Accept": accept} if accept else {})
    answer = client.getresponse()
    body = answer.read()
    client.close()
    return answer.status, body


def test_each_path_answers_with_its_status_code_and_body(
    answers: tuple[HttpServer, dict[str, bool]],
) -> None:
    server, says = answers
    assert ask(server, "/leader") == (503, b"not the leader\n")
    says["leads"] = True
    assert ask(server, "/leader?x=1") == (200, b"leader\n")
    assert ask(server, "/health")[0] == 200
    assert ask(server, "/ready", "HEAD") == (200, b"")
    says["alive"] = says["ready"] = False
    assert (ask(server, "/health")[0], ask(server, "/ready")[0]) == (503, 503)
    assert json.loads(ask(server, "/status.json")[1]) == {"leader": "cm1:1"}
    assert ask(server, "/metrics")[1].startswith(b"hadelect_is_leader")
    assert ask(server, "/")[1] == b"a pool\n"
    assert ask(server, "/etc/passwd")[0] == 404


def test_options_is_answered_and_writing_methods_are_refused(
    answers: tuple[HttpServer, dict[str, bool]],
) -> None:
    """HAProxy's usual check sends OPTIONS, and reads only the status code."""
    server, says = answers
    assert ask(server, "/leader", "OPTIONS") == (503, b"")
    says["leads"] = True
    assert ask(server, "/leader", "OPTIONS") == (200, b"")
    client = http.client.HTTPConnection("127.0.0.1", server.port, timeout=10)
    for method in ("POST", "PUT", "DELETE"):
        client.request(method, "/leader", body=b"x")
        answer = client.getresponse()
        assert (answer.status, answer.getheader("Allow")) == (405, "GET, HEAD, OPTIONS")
        assert answer.read() == b"use GET, HEAD, OPTIONS\n"
    client.close()


def test_an_answer_is_sent_in_one_piece(answers: tuple[HttpServer, dict[str, bool]]) -> None:
    """On a connection that stays open, a second piece would wait for TCP's acknowledgement."""
    server, _ = answers
    with socket.create_connection(("127.0.0.1", server.port), timeout=60) as client:
        for _ in range(3):
            client.sendall(b"GET /leader HTTP/1.1\r\nHost: x\r\n\r\n")
            assert client.recv(65536).endswith(b"\r\n\r\nnot the leader\n")


def test_the_text_page_escapes_control_characters() -> None:
    """`curl` prints the page on a terminal."""
    view = replace(view_of({}), page=lambda: "a pool\nwell\x1b[2J\r\u202e\n")
    server = HttpServer(("127.0.0.1", 0), view)
    body = "a pool\n" + r"well\x1b[2J\r\u202e" + "\n"
    assert ask(server, "/") == (200, body.encode())
    server.close()


def test_a_port_in_use_is_an_error_unless_it_is_only_the_default(tmp_path: Path) -> None:
    """A second member on one machine finds the default port in use."""
    me = Address("127.0.0.1:1", "127.0.0.1", 1)
    notes: list[str] = []
    with socket.create_server(("127.0.0.1", 0)) as taken:
        config = replace(config_of(me, (me,), tmp_path), http_address=taken.getsockname())
        with pytest.raises(PortError, match="name another address"):
            pages.served(config, view_of({}), lambda text, **_: notes.append(text))
        by_default = replace(config, http_is_asked=False)
        server = pages.served(by_default, view_of({}), lambda text, **_: notes.append(text))
        assert server
        server.close()
    assert "address already in use" in notes[0]
    assert notes[1:] == [f"HTTP on port {server.port}"]


def test_the_server_pauses_when_it_has_no_file_descriptor_left(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A busy loop around `accept` would delay the heartbeats."""
    slept: list[float] = []
    monkeypatch.setattr("hadelect.net.web.server.time.sleep", slept.append)
    with pages.WebServer(("127.0.0.1", 0), view_of({})) as server:
        accept = Mock(side_effect=OSError(errno.EMFILE, "Too many open files"))
        monkeypatch.setattr(server, "socket", Mock(accept=accept))
        with pytest.raises(OSError, match="Too many"):
            server.get_request()
        monkeypatch.undo()
    assert slept == [pages.SHORT_SECONDS]


@pytest.mark.parametrize(
    ("address", "asked"),
    [("[::1]:0", ["::1"]), (":0", ["::1", "127.0.0.1"]), ("*:0", ["::1", "127.0.0.1"])],
)
def test_the_server_listens_on_ipv6_and_without_a_host_on_both_families(
    address: str, asked: list[str]
) -> None:
    needs.require_ipv6()
    place = http_address(address)
    assert place
    server = HttpServer(place, view_of({"leads": True}))
    assert [ask(server, "/leader", at=host)[0] for host in asked] == [200] * len(asked)
    server.close()


def test_the_server_answers_again_after_a_shortage_of_threads(
    answers: tuple[HttpServer, dict[str, bool]], monkeypatch: pytest.MonkeyPatch
) -> None:
    server, _ = answers
    with monkeypatch.context() as shortage:
        shortage.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError("no room")))
        for _ in range(MAX_CLIENTS + 1):
            with socket.socket() as client, pytest.raises(RuntimeError):
                server._server.process_request(client, ("127.0.0.1", 1))
    assert ask(server, "/health")[0] == 200


def test_a_full_server_drops_its_oldest_silent_client_for_a_new_one(
    answers: tuple[HttpServer, dict[str, bool]],
) -> None:
    server, _ = answers
    silent = [socket.create_connection(("127.0.0.1", server.port)) for _ in range(MAX_CLIENTS)]
    assert ask(server, "/health")[0] == 200
    silent[0].settimeout(10)
    assert silent[0].recv(1) == b""
    for client in silent:
        client.close()


def test_the_server_answers_after_random_bytes_and_too_many_clients(
    answers: tuple[HttpServer, dict[str, bool]],
) -> None:
    server, _ = answers
    silent = [socket.create_connection(("127.0.0.1", server.port)) for _ in range(80)]
    silent[0].sendall(os.urandom(4096))
    for client in silent:
        client.close()

    def status_code() -> int | None:
        try:
            return ask(server, "/health")[0]
        except ConnectionError, http.client.HTTPException:
            return None

    assert wait_until(status_code) == 200


def test_only_a_client_that_prefers_html_gets_the_web_page(
    answers: tuple[HttpServer, dict[str, bool]],
) -> None:
    """A server without a WebView, as in the replication daemon, always sends text."""
    plain, _ = answers
    web = WebView(explain=lambda: {"lines": []}, timeline=lambda: {"leaders": []})
    server = HttpServer(("127.0.0.1", 0), replace(view_of({}), web=web))
    chrome = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"
    asked = {
        "*/*": b"a pool\n",
        "": b"a pool\n",
        "text/plain": b"a pool\n",
        "text/plain, text/html;q=0.5": b"a pool\n",
        "text/html;q=0, */*": b"a pool\n",
        "text/html;q=junk": b"a pool\n",
    }
    for accept, body in asked.items():
        assert ask(server, "/", accept=accept) == (200, body), accept
    assert ask(plain, "/", accept=chrome) == (200, b"a pool\n")
    page = ask(server, "/", accept=chrome)[1]
    assert page.startswith(b"<!DOCTYPE html>")
    assert b"<pre>a pool\n</pre>" in page
    assert json.loads(ask(server, "/explain.json")[1]) == {"lines": []}
    assert json.loads(ask(server, "/timeline.json")[1]) == {"leaders": []}
    assert ask(plain, "/timeline.json")[0] == 404
    server.close()
