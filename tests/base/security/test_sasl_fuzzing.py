"""Messages of strangers are refused, whatever they hold: no other exception, and no login."""

from __future__ import annotations

import asyncio
import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sprawl.base.config.jaas import JaasError, parse_jaas
from sprawl.base.security.bearer_tokens import token_in
from sprawl.base.security.logins import LoginRefused, PlainExchange
from sprawl.base.security.scram import ScramMechanism, ScramServer, unknown_user

PIECES = [
    b"n,,",
    b"n=a",
    b"r=x",
    b",",
    b"=",
    b"a=",
    b"c=biws",
    b"p=AA==",
    b"\x01",
    b"auth=Bearer ",
    b"\0",
    b"\xff",
    b"a",
]
messages = st.one_of(st.binary(max_size=200), st.lists(st.sampled_from(PIECES), max_size=20).map(b"".join))


@given(messages, messages)
def test_scram_refuses_what_proves_nothing(first: bytes, last: bytes) -> None:
    server = ScramServer(ScramMechanism.SCRAM_SHA_256, "nonce")
    try:
        user = server.begin(first)
    except LoginRefused:
        return
    server.challenge(unknown_user(ScramMechanism.SCRAM_SHA_256, user.name, b"key"))
    with pytest.raises(LoginRefused):
        server.finish(last)


@given(messages)
def test_plain_refuses_what_proves_nothing(message: bytes) -> None:
    with pytest.raises(LoginRefused):
        asyncio.run(PlainExchange({"alice": "secret"}, b"key").reply(message))


@given(messages)
def test_oauthbearer_reads_a_message_or_refuses_it(message: bytes) -> None:
    with contextlib.suppress(LoginRefused):
        assert token_in(message)[1]


@given(st.text(alphabet='ab=;"\\ \n/*{}', max_size=60))
def test_jaas_entries_are_read_or_refused(text: str) -> None:
    with contextlib.suppress(JaasError):
        parse_jaas(text)
