"""People log in to the console with an identity provider, which the test serves on this machine."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any
from urllib.parse import quote
from uuid import UUID

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.contract.access import ProviderAnswer
from sprawl.base.reporting.http import HttpRequest
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import UNKNOWN_GROUPS, Operation, Principal, ResourceType
from sprawl.base.security.acl import AclEntry, Pattern, Permission
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.logins import LoginDelays
from sprawl.base.security.openid import OpenIdProvider
from sprawl.cluster.metadata.security_image import SecurityImage
from sprawl.operations.http.problems import Problem
from sprawl.server.api.admission import ConsoleAdmission
from sprawl.server.api.http_logins import HttpLogins
from sprawl.server.api.openid_login import OpenIdLogin
from tests.server.api.identity_provider import Issuer

CALLBACK = "http://127.0.0.1:9644/v1/session/openid/callback"


@asynccontextmanager
async def served(
    allowed: str = "User:ann", claim: str = "sub", acls: Callable[[], Mapping[UUID, AclEntry]] = dict
) -> AsyncIterator[tuple[Issuer, OpenIdLogin, HttpLogins]]:
    issuer, runtime = Issuer(), RealRuntime()
    server = await asyncio.start_server(issuer.serve, "127.0.0.1", 0)
    async with server:
        issuer.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        given = {
            "sprawl.openid.issuer": issuer.url,
            "sprawl.openid.client.id": "console",
            "sprawl.openid.client.secret": "hush",
            "sprawl.openid.allowed": allowed,
            "authorizer.class.name": "StandardAuthorizer",
            "sasl.oauthbearer.sub.claim.name": claim,
        }
        rules = BrokerConfig.of(given).openid
        assert rules is not None
        logins = HttpLogins(
            {},
            SecurityImage,
            runtime,
            LoginDelays(0.0),
            None,
            required=True,
            secrets=ClusterSecrets(b"of the cluster"),
            admission=ConsoleAdmission(rules.allowed, frozenset(), acls),
        )
        yield (
            issuer,
            OpenIdLogin(OpenIdProvider(rules, runtime), logins, runtime, ClusterSecrets(b"of the cluster")),
            logins,
        )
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
        answer = await login.end(headers, ProviderAnswer(**back), "127.0.0.1")
        session = next(value for name, value in answer if name == "Set-Cookie")
        assert dict(answer)["Location"] == "/console/"
        request = HttpRequest("GET", "/v1/x", headers={"cookie": session.partition(";")[0]})
        assert await logins.identify(request) == Principal("User", "ann")
        again = dict(await login.end(headers, ProviderAnswer(**back), "127.0.0.1"))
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
        answer = await login.end(headers, ProviderAnswer(**issuer.log_in(address)), "127.0.0.1")
        assert dict(answer)["Location"] == "/console/#/login/refused"
        assert all("Max-Age=0" in value for name, value in answer if name == "Set-Cookie")


async def test_a_login_ends_in_the_browser_that_began_it() -> None:
    async with served() as (issuer, login, _):
        address, headers = await begun(login)
        _, others = await begun(login)
        back = issuer.log_in(address)
        for wrong in ({"host": headers["host"]}, others):
            assert (
                dict(await login.end(wrong, ProviderAnswer(**back), "127.0.0.1"))["Location"]
                == "/console/#/login/expired"
            )
        elsewhere = {**back, "iss": "http://other"}
        assert (
            dict(await login.end(headers, ProviderAnswer(**elsewhere), "127.0.0.1"))["Location"]
            == "/console/#/login/refused"
        )
        assert dict(await login.begin(headers, "192.0.2.7"))["Location"] == "/console/#/login/insecure"


@pytest.mark.parametrize(
    "given",
    [
        {"sprawl.openid.issuer": "http://id.example.com"},
        {"sprawl.openid.issuer": "id.example.com"},
        {"sprawl.openid.issuer": "https://id.example.com", "sprawl.openid.scopes": "profile"},
        {"sprawl.openid.issuer": "https://id.example.com", "sprawl.openid.redirect.url": "https://kafka.example.com/"},
        {"sprawl.openid.issuer": "https://id.example.com", "sprawl.openid.allowed": "ann"},
        {"sprawl.openid.issuer": "https://id.example.com", "sprawl.openid.allowed": "User:*example.com"},
        {"sprawl.http.trusted.proxies": "ingress"},
        {"sprawl.http.path.prefix": "kafka"},
        {"sprawl.http.path.prefix": "/console"},
    ],
)
def test_wrong_settings_are_named(given: dict[str, str]) -> None:
    with pytest.raises(ConfigError):
        BrokerConfig.of({"authorizer.class.name": "StandardAuthorizer", **given})


def test_single_sign_on_needs_an_authorizer() -> None:
    with pytest.raises(ConfigError, match=r"authorizer\.class\.name"):
        BrokerConfig.of({"sprawl.openid.issuer": "https://id.example.com", "sprawl.openid.allowed": "User:*"})


async def logged_in(issuer: Issuer, login: OpenIdLogin) -> HttpRequest | str:
    """Returns a request with the new session, or the reason for which the console shows a refusal."""
    address, headers = await begun(login)
    answer = await login.end(headers, ProviderAnswer(**issuer.log_in(address)), "127.0.0.1")
    if refusal := dict(answer)["Location"].partition("#/login/")[2]:
        return refusal
    cookie = next(value for name, value in answer if name == "Set-Cookie")
    assert len(cookie) < 3500, "browsers and proxies take it"
    return HttpRequest("GET", "/v1/x", headers={"cookie": cookie.partition(";")[0]})


def reads_orders(principal: str, permission: Permission = Permission.ALLOW) -> AclEntry:
    return AclEntry(ResourceType.TOPIC, "orders", Pattern.LITERAL, principal, "*", Operation.READ, permission)


@pytest.mark.parametrize(
    ("allowed", "claim", "claims", "user_info", "outcome"),
    [
        ("", "sub", {}, {}, "unwanted"),
        ("User:bob;Group:ops", "sub", {"groups": ["staff"]}, {}, "unwanted"),
        ("User:bob;Group:ops", "sub", {"groups": ["staff", "ops"]}, {}, "ann Group:ops Group:staff"),
        ("Group:cn=ops,dc=org", "sub", {}, {"groups": "cn=ops,dc=org"}, "ann Group:cn=ops,dc=org"),
        ("User:*", "preferred_username", {}, {"preferred_username": "anna"}, "anna"),
        ("User:*", "preferred_username", {}, {"sub": "bob", "preferred_username": "bob"}, "refused"),
        ("User:*", "preferred_username", {"preferred_username": "ANONYMOUS"}, {}, "unwanted"),
        ("User:*@example.com", "email", {"email": "a@Example.com", "email_verified": True}, {}, "a@Example.com"),
        ("User:*@example.com", "email", {"email": "a@notexample.com"}, {}, "unwanted"),
        ("User:*", "email", {"email": "a@example.com", "email_verified": False}, {}, "refused"),
        ("User:*", "email", {"email": "a@example.com"}, {"email_verified": "false"}, "refused"),
        ("User:*", "upn", {"upn": "a@b.org", "email": "A@b.org", "email_verified": False}, {}, "refused"),
        ("User:*", "sub", {"email": "a@example.com", "email_verified": False}, {}, "ann"),
        ("User:*", "sub", {"_claim_names": {"groups": "src1"}}, {}, "refused"),
    ],
)
async def test_only_proved_and_wanted_people_come_in(
    allowed: str, claim: str, claims: dict[str, Any], user_info: dict[str, Any], outcome: str
) -> None:
    async with served(allowed, claim) as (issuer, login, logins):
        issuer.claims = claims
        issuer.user_info |= user_info
        result = await logged_in(issuer, login)
        if isinstance(result, HttpRequest):
            person = await logins.identify(result)
            result = " ".join([person.name, *sorted(person.groups)])
        assert result == outcome


async def test_no_person_comes_in_without_groups_because_user_info_has_failed() -> None:
    async with served() as (issuer, login, _):
        issuer.user_info_status = 503
        assert await logged_in(issuer, login) == "unavailable"


async def test_without_a_rule_people_are_in_as_long_as_an_acl_names_them() -> None:
    acls = {UUID(int=1): reads_orders("User:*"), UUID(int=2): reads_orders("User:ann", Permission.DENY)}
    async with served("", acls=lambda: acls) as (issuer, login, logins):
        issuer.claims = {"groups": ["staff"]}
        assert await logged_in(issuer, login) == "unwanted"
        acls = {UUID(int=3): reads_orders("Group:staff")}
        request = await logged_in(issuer, login)
        assert isinstance(request, HttpRequest)
        assert (await logins.identify(request)).groups == {"Group:staff"}
        acls = {}
        with pytest.raises(Problem):
            await logins.identify(request)


async def test_a_person_with_hundreds_of_groups_keeps_those_that_decide() -> None:
    groups = [str(UUID(int=number)) for number in range(300)]
    acls = {UUID(int=1): reads_orders(f"Group:{groups[7]}", Permission.DENY)}
    async with served(f"Group:{groups[299]}", acls=lambda: acls) as (issuer, login, logins):
        issuer.claims = {"groups": groups}
        request = await logged_in(issuer, login)
        assert isinstance(request, HttpRequest)
        assert (await logins.identify(request)).groups == {f"Group:{groups[7]}", f"Group:{groups[299]}"}


def test_the_name_of_a_kafka_user_is_not_enough_to_come_in() -> None:
    admission = ConsoleAdmission(frozenset(), frozenset({"User:admin"}), dict)
    assert admission.admits(Principal("User", "admin"), has_password=False)
    assert not admission.admits(Principal("User", "admin"), has_password=True)


@pytest.mark.parametrize("rule", ["User:*", "Group:staff", "User:*@example.com", "User:admin@example.com"])
def test_only_a_rule_with_its_name_lets_the_namesake_of_a_kafka_user_in(rule: str) -> None:
    person = Principal("User", "admin@example.com", groups=frozenset({"Group:staff"}))
    admission = ConsoleAdmission(frozenset({rule}), frozenset(), dict)
    assert admission.admits(person, has_password=False)
    assert admission.admits(person, has_password=True) == (rule == str(person))


@pytest.mark.parametrize(
    ("status", "scope", "claims", "groups"),
    [
        (403, "", {}, {UNKNOWN_GROUPS}),
        (401, "", {}, {UNKNOWN_GROUPS}),
        (200, "openid", {}, {UNKNOWN_GROUPS}),
        (200, "openid https://id.example.com/userinfo.profile", {}, set()),
        (403, "openid", {"groups": ["staff"]}, {"Group:staff"}),
    ],
)
async def test_groups_that_the_provider_withholds_are_unknown(status, scope, claims, groups) -> None:
    async with served() as (issuer, login, logins):
        issuer.user_info_status, issuer.scope, issuer.claims = status, scope, claims
        assert (await logins.identify(await logged_in(issuer, login))).groups == groups


async def test_an_address_is_refused_if_user_info_does_not_tell_whether_it_is_verified() -> None:
    async with served("User:*", "email") as (issuer, login, _):
        issuer.user_info_status, issuer.claims = 403, {"email": "a@example.com"}
        assert await logged_in(issuer, login) == "refused"
