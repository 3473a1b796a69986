"""People log in to the console with an identity provider, which the test serves on this machine."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from urllib.parse import quote

import pytest

from sprawl.api.http_logins import HttpLogins
from sprawl.api.openid_login import OpenIdLogin
from sprawl.config.broker import BrokerConfig
from sprawl.config.definitions import ConfigError
from sprawl.quorum.security_image import SecurityImage
from sprawl.reporting.http import HttpRequest
from sprawl.runtime.real import RealRuntime
from sprawl.security.access import Principal
from sprawl.security.logins import LoginDelays
from sprawl.security.openid import OpenIdProvider
from tests.api.identity_provider import Issuer

CALLBACK = "http://127.0.0.1:9644/v1/session/openid/callback"


@asynccontextmanager
async def served() -> AsyncIterator[tuple[Issuer, OpenIdLogin, HttpLogins]]:
    issuer, runtime = Issuer(), RealRuntime()
    server = await asyncio.start_server(issuer.serve, "127.0.0.1", 0)
    async with server:
        issuer.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        given = {
            "sprawl.openid.issuer": issuer.url,
            "sprawl.openid.client.id": "console",
            "sprawl.openid.client.secret": "hush",
        }
        rules = BrokerConfig.of(given).openid
        assert rules is not None
        logins = HttpLogins({}, SecurityImage, runtime, LoginDelays(0.0), None, required=True, secret=b"of the cluster")
        yield issuer, OpenIdLogin(OpenIdProvider(rules, runtime), logins, runtime, b"of the cluster"), logins
    runtime.close()


async def begun(login: OpenIdLogin) -> tuple[str, dict[str, str]]:
    """Returns the address of the provider, and the headers that the browser sends from then on."""
    answer = dict(await login.begin({"host": "127.0.0.1:9644"}, "127.0.0.1"))
    assert "SameSite=Lax" in answer["Set-Cookie"], "the provider's page links back to this one"
    return answer["Location"], {"host": "127.0.0.1:9644", "cookie": answer["Set-Cookie"].partition(";")[0]}


async def test_a_person_has_the_principal_of_a_client_with_such_a_token() -> None:
    async with served() as (issuer, login, logins):
        address, headers = await begun(login)
        assert f"redirect_uri={quote(CALLBACK, safe='')}" in address
        back = issuer.log_in(address)
        answer = await login.end(headers, back, "127.0.0.1")
        session = next(value for name, value in answer if name == "Set-Cookie")
        assert dict(answer)["Location"] == "/console/"
        request = HttpRequest("GET", "/v1/x", headers={"cookie": session.partition(";")[0]})
        assert await logins.identify(request) == Principal("User", "ann")
        again = dict(await login.end(headers, back, "127.0.0.1"))
        assert again["Location"] == "/console/#/login/refused", "a code is good for one login"


@pytest.mark.parametrize(
    "claims",
    [
        {"nonce": "of another login"},
        {"aud": "kafka"},
        {"iss": "http://other"},
        {"exp": 1},
        {"azp": "other"},
        {"sub": ""},
    ],
)
async def test_tokens_for_others_open_no_session(claims: dict[str, Any]) -> None:
    async with served() as (issuer, login, _):
        issuer.claims = claims
        address, headers = await begun(login)
        answer = await login.end(headers, issuer.log_in(address), "127.0.0.1")
        assert dict(answer)["Location"] == "/console/#/login/refused"
        assert all("Max-Age=0" in value for name, value in answer if name == "Set-Cookie")


async def test_a_login_ends_in_the_browser_that_began_it() -> None:
    async with served() as (issuer, login, _):
        address, headers = await begun(login)
        _, others = await begun(login)
        back = issuer.log_in(address)
        for wrong in ({"host": headers["host"]}, others):
            assert dict(await login.end(wrong, back, "127.0.0.1"))["Location"] == "/console/#/login/expired"
        elsewhere = {**back, "iss": "http://other"}
        assert dict(await login.end(headers, elsewhere, "127.0.0.1"))["Location"] == "/console/#/login/refused"
        assert dict(await login.begin(headers, "192.0.2.7"))["Location"] == "/console/#/login/insecure"


@pytest.mark.parametrize(
    "given",
    [
        {"sprawl.openid.issuer": "http://id.example.com"},
        {"sprawl.openid.issuer": "id.example.com"},
        {"sprawl.openid.issuer": "https://id.example.com", "sprawl.openid.scopes": "profile"},
        {"sprawl.openid.issuer": "https://id.example.com", "sprawl.openid.redirect.url": "https://kafka.example.com/"},
    ],
)
def test_wrong_settings_are_named(given: dict[str, str]) -> None:
    with pytest.raises(ConfigError):
        _ = BrokerConfig.of(given).openid
