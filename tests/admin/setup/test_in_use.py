"""At which addresses `hadelect certs` asks a daemon for its certificate."""

import socket

import pytest

from hadelect.admin.setup.in_use import certificates_in_use
from hadelect.config.service_address import parse
from hadelect.config.values import address


def test_a_member_is_not_asked_at_the_service_address(monkeypatch: pytest.MonkeyPatch) -> None:
    """The leader would answer there, with its own certificate."""
    found, asked = [(0, 0, 0, "", (ip, 0)) for ip in ("10.0.0.2", "10.0.0.100")], []

    def refuse(where: tuple[str, int], _seconds: float) -> None:
        asked.append(where)
        raise ConnectionRefusedError

    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
    monkeypatch.setattr(socket, "create_connection", refuse)
    certificates_in_use([address("cm2:51450")], parse("10.0.0.100/24"))
    assert asked == [("10.0.0.2", 51450)]
