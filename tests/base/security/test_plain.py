"""PLAIN's server side."""

from __future__ import annotations

import contextlib
import hmac

import pytest

from sprawl.base.security.access import Principal
from sprawl.base.security.logins import LoginRefused, PlainExchange

USERS = {"alice": "secret", "bob": "gehêim"}


@pytest.mark.parametrize("message", ["\0alice\0secret", "alice\0alice\0secret"])
async def test_the_right_password_logs_in(message: str) -> None:
    reply = await PlainExchange(USERS, b"key").reply(message.encode())
    assert reply.client is not None
    assert reply.client.principal == Principal("User", "alice")


async def test_plain_client_cannot_log_in_as_another_user() -> None:
    """CVE-2017-12610."""
    with pytest.raises(LoginRefused, match="the authorization ID must match"):
        await PlainExchange(USERS, b"key").reply(b"bob\0alice\0secret")


@pytest.mark.parametrize("message", ["\0alice\0wrong", "\0carol\0secret", "bob\0carol\0wrong"])
async def test_a_refusal_does_not_tell_whether_the_user_exists(message: str) -> None:
    with pytest.raises(LoginRefused) as caught:
        await PlainExchange(USERS, b"key").reply(message.encode())
    assert str(caught.value) == "Authentication failed: wrong user name or password."


@pytest.mark.parametrize(
    "message", [b"", b"alice", b"\0alice", b"\0alice\0", b"\0\0secret", b"a\0b\0c\0d", b"\xff\0a\0b"]
)
async def test_an_invalid_message_is_refused(message: bytes) -> None:
    with pytest.raises(LoginRefused):
        await PlainExchange(USERS, b"key").reply(message)


async def test_passwords_are_compared_in_constant_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """CVE-2021-38153: both sides of the comparison have the same length, whatever the client sends."""
    compared: list[tuple[int, int]] = []

    def compare(one: bytes, other: bytes) -> bool:
        compared.append((len(one), len(other)))
        return one == other

    monkeypatch.setattr(hmac, "compare_digest", compare)
    for password in ("s", "secret", "s" * 500):
        for user in ("alice", "carol"):
            with contextlib.suppress(LoginRefused):
                await PlainExchange(USERS, b"key").reply(f"\0{user}\0{password}".encode())
    assert compared == [(32, 32)] * 6
