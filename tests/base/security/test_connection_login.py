"""Requests that a connection may send before, during and after its login."""

from __future__ import annotations

from typing import Any

import pytest

from sprawl.base.security.access import Principal
from sprawl.base.security.logins import AuthenticatedClient, ConnectionLogin, LoginPhase, LoginRefused

PRODUCE, METADATA, HANDSHAKE, API_VERSIONS, AUTHENTICATE = 0, 3, 17, 18, 36
ALICE, BOB = (AuthenticatedClient(Principal("User", name)) for name in ("alice", "bob"))
EXCHANGE: Any = object()


def admitted(login: ConnectionLogin) -> set[int]:
    """Asks for a version that does not exist, so that the question changes nothing."""
    return {key for key in (PRODUCE, METADATA, HANDSHAKE, API_VERSIONS, AUTHENTICATE) if login.admits(key, 99)}


def logged_in(opened: list[str]) -> ConnectionLogin:
    login = ConnectionLogin(lambda: opened.append("opened"))
    login.begin("PLAIN", EXCHANGE)
    login.succeed(ALICE, 60.0, over=True)
    return login


def test_before_login_a_client_may_only_ask_for_versions_and_log_in() -> None:
    login = ConnectionLogin(lambda: None)
    assert admitted(login) == {API_VERSIONS, HANDSHAKE}
    assert login.admits(API_VERSIONS, 3)
    assert admitted(login) == {HANDSHAKE}, "the versions are known"
    login.begin("PLAIN", EXCHANGE)
    assert admitted(login) == {AUTHENTICATE, API_VERSIONS}


def test_after_login_everything_is_admitted() -> None:
    opened: list[str] = []
    login = logged_in(opened)
    assert (login.phase, opened) == (LoginPhase.OPEN, ["opened"])
    assert len(admitted(login)) == 5


def test_a_session_that_has_ended_admits_only_another_login() -> None:
    opened: list[str] = []
    login = logged_in(opened)
    login.expire()
    assert admitted(login) == {HANDSHAKE}
    login.begin("PLAIN", EXCHANGE)
    assert admitted(login) == {AUTHENTICATE, API_VERSIONS}
    login.succeed(ALICE, 120.0, over=True)
    assert (len(admitted(login)), login.ends_at, opened) == (5, 120.0, ["opened", "opened"])


def test_requests_go_on_while_a_client_logs_in_again_in_time() -> None:
    login = logged_in([])
    login.begin("PLAIN", EXCHANGE)
    assert METADATA in admitted(login)
    login.expire()
    assert admitted(login) == {AUTHENTICATE, API_VERSIONS}


def test_neither_the_user_nor_the_mechanism_may_change_during_a_connection() -> None:
    login = logged_in([])
    with pytest.raises(LoginRefused, match="PLAIN"):
        login.begin("SCRAM-SHA-256", EXCHANGE)
    login.begin("PLAIN", EXCHANGE)
    with pytest.raises(LoginRefused, match="User:alice"):
        login.succeed(BOB, 60.0, over=True)


def test_a_listener_without_logins_admits_everything() -> None:
    assert len(admitted(ConnectionLogin())) == 5
