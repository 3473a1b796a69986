"""OAUTHBEARER against an issuer made for the test: its keys come from a simulated server or file."""

from __future__ import annotations

import asyncio
import json
import sys
import threading
from collections.abc import Callable, Coroutine
from types import SimpleNamespace
from typing import Any

import pytest
from joserfc import jwt
from joserfc.jwk import ECKey, KeySet, OctKey

from sprawl.base.config.access import BearerRules
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import UNKNOWN_GROUPS, Principal
from sprawl.base.security.bearer_tokens import (
    BearerExchange,
    BearerTokens,
    InvalidToken,
    KeyRefresh,
    keys_in,
    token_in,
    user_in,
    verify,
)
from sprawl.base.security.logins import LoginRefused
from sprawl.broker.handlers.login import ClientLogins
from tools.simulated_runtime import SimulatedRuntime, Simulation

KEYS = {name: ECKey.generate_key("P-256", {"kid": name}) for name in ("one", "two")}
GIVEN = {
    "listeners": "SASL_PLAINTEXT://127.0.0.1:9092",
    "sasl.enabled.mechanisms": "OAUTHBEARER",
    "sasl.oauthbearer.jwks.endpoint.url": "http://localhost:8080/keys",
    "sprawl.oauthbearer.allowed.urls": "http://localhost:8080/keys",
    "sasl.oauthbearer.expected.audience": "kafka,other",
    "sasl.oauthbearer.expected.issuer": "the-issuer",
}


def jwks(*names: str) -> bytes:
    return json.dumps(KeySet([KEYS[name] for name in names]).as_dict(private=False)).encode()


def test_keys_of_unknown_kinds_do_not_keep_others_from_being_used() -> None:
    known = json.loads(jwks("one"))["keys"]
    odd = [{"kty": "EC", "crv": "BP-256", "x": "AA", "y": "AA"}, {**known[0], "kid": "odd", "use": None}, 7]
    assert [each.kid for each in keys_in(json.dumps({"keys": [*odd, *known]}).encode())] == ["one"]
    with pytest.raises(ValueError, match="invalid JWKS"):
        keys_in(json.dumps({"keys": odd}).encode())


def test_a_token_may_leave_out_its_key_where_only_one_fits() -> None:
    rules = BrokerConfig.of(GIVEN).logins["SASL_PLAINTEXT"].bearer
    assert rules is not None
    claims = {"sub": "alice", "iss": "the-issuer", "aud": "kafka", "iat": 1, "exp": 300}
    token = jwt.encode({"alg": "ES256"}, claims, KEYS["one"])
    sealing = ECKey.import_key({**KEYS["two"].as_dict(private=False), "use": "enc"})
    assert verify(token, KeySet([KEYS["one"], sealing]), rules, 2000).name == "alice"
    with pytest.raises(InvalidToken):
        verify(token, KeySet([KEYS["one"], KEYS["two"]]), rules, 2000)


async def test_other_clients_do_not_wait_for_the_import_with_the_first_login(monkeypatch: pytest.MonkeyPatch) -> None:
    importing = []

    class Importer:
        def find_spec(self, name: str, *_: Any) -> None:
            if name == "sprawl.base.security.bearer_tokens":
                importing.append(threading.current_thread())

    monkeypatch.delitem(sys.modules, "sprawl.base.security.bearer_tokens")
    monkeypatch.setattr(sys, "meta_path", [Importer(), *sys.meta_path])
    logins, no_scram = ClientLogins(BrokerConfig.of(GIVEN).logins, RealRuntime()), Any
    logins.open(no_scram)
    connection: Any = SimpleNamespace(listener="SASL_PLAINTEXT")
    assert await logins.begin("OAUTHBEARER", connection) is not None
    assert importing
    assert threading.current_thread() not in importing


class Issuer(asyncio.Protocol):
    """Serves keys over HTTP in the simulated world, and counts requests."""

    body = b""
    status = "200 OK"
    asked = 0

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        Issuer.asked += 1
        head = f"HTTP/1.1 {self.status}\r\nLocation: http://elsewhere/\r\nContent-Length: {len(self.body)}\r\n\r\n"
        self._transport.write(head.encode() + self.body)


class World:
    def __init__(self, runtime: SimulatedRuntime, **given: str) -> None:
        changed = GIVEN | {key.replace("_", "."): value for key, value in given.items()}
        rules = BrokerConfig.of(changed).logins["SASL_PLAINTEXT"].bearer
        assert rules is not None
        self.runtime = runtime
        self.tokens = BearerTokens(rules, runtime)

    def token(self, key: str = "one", **changes: Any) -> str:
        now = self.runtime.clock.wall_ms() // 1000
        claims = {"sub": "alice", "iss": "the-issuer", "aud": "kafka", "iat": now, "exp": now + 300} | changes
        claims = {name: value for name, value in claims.items() if value is not None}
        return jwt.encode({"alg": "ES256", "kid": key}, claims, KEYS[key])

    async def log_in(self, token: str, header: str = "n,,") -> Any:
        """Answers the challenge of a refusal, as clients do."""
        exchange = BearerExchange(self.tokens)
        reply = await exchange.reply(f"{header}\x01auth=Bearer {token}\x01\x01".encode())
        if reply.client is None:
            assert json.loads(reply.message)["status"] in ("invalid_token", "temporarily_unavailable")
            await exchange.reply(b"\x01")
        return reply.client


def play(story: Callable[[World], Coroutine[Any, Any, None]], *served: str, **given: str) -> None:
    async def main() -> None:
        Issuer.body, Issuer.status, Issuer.asked = jwks(*(served or ("one",))), "200 OK", 0
        listener = await node.runtime.network.listen(Issuer, "0.0.0.0", 8080)
        await story(World(node.runtime, **given))
        listener.close()

    with Simulation(3) as world:
        node = world.node("localhost")
        world.run(main(), on=node)


def test_a_valid_token_logs_in_until_it_expires() -> None:
    async def story(world: World) -> None:
        client = await world.log_in(world.token())
        assert client.principal == Principal("User", "alice")
        assert 299_000 <= client.expires_ms - world.runtime.clock.wall_ms() <= 300_000
        assert (await world.log_in(world.token(aud=["a", "other"]), "n,a=alice,")).principal.name == "alice"
        assert Issuer.asked == 1, "the keys are kept"

    play(story)


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"exp": None}, "no valid exp"),
        ({"exp": True}, "no valid exp"),
        ({"iat": None}, "no valid iat"),
        ({"exp": 1}, "expired"),
        ({"nbf": 2**40}, "not valid yet"),
        ({"aud": "elsewhere"}, "another audience"),
        ({"aud": None}, "another audience"),
        ({"iss": "another"}, "another issuer"),
        ({"iss": None}, "another issuer"),
        ({"sub": None}, "no sub"),
        ({"sub": " "}, "no sub"),
    ],
)
def test_a_token_that_does_not_fit_is_refused_with_the_reason(changes: dict[str, Any], words: str) -> None:
    async def story(world: World) -> None:
        with pytest.raises(LoginRefused, match=words):
            await world.log_in(world.token(**changes))

    play(story)


def test_clocks_may_differ_a_little() -> None:
    async def story(world: World) -> None:
        now = world.runtime.clock.wall_ms() // 1000
        assert await world.log_in(world.token(exp=now - 20))
        with pytest.raises(LoginRefused, match="expired"):
            await world.log_in(world.token(exp=now - 40))

    play(story)


@pytest.mark.filterwarnings("ignore:JWS algorithm")
def test_only_signatures_of_the_issuer_count() -> None:
    async def story(world: World) -> None:
        header, payload, signature = world.token().split(".")
        unsigned = jwt.encode({"alg": "none"}, {"sub": "alice"}, OctKey.generate_key(), algorithms=["none"])
        public = json.dumps(KEYS["one"].as_dict(private=False)).encode()
        by_public_key = jwt.encode({"alg": "HS256", "kid": "one"}, {"sub": "alice"}, OctKey.import_key(public))
        other = world.token(sub="admin").split(".")[1]
        for forged in (unsigned, by_public_key, f"{header}.{other}.{signature}", f"{header}.{payload}.", "a.b.c", "x"):
            with pytest.raises(LoginRefused):
                await world.log_in(forged)

    play(story)


def test_an_unknown_key_is_looked_for_but_not_again_and_again() -> None:
    async def story(world: World) -> None:
        await world.log_in(world.token())
        await asyncio.sleep(1)
        Issuer.body = jwks("two")
        assert await world.log_in(world.token("two"))
        assert Issuer.asked == 2
        for _ in range(1000):
            with pytest.raises(LoginRefused, match="unknown key"):
                await world.log_in(world.token("one"))
            await asyncio.sleep(0.01)
        assert Issuer.asked < 12, "10 s with pauses that double"

    play(story)


def test_redirects_are_not_followed_and_clients_may_try_again() -> None:
    """CVE-2025-27817: the issuer's answer must not send the broker to another address."""

    async def story(world: World) -> None:
        Issuer.status = "302 Found"
        with pytest.raises(LoginRefused, match="not available"):
            await world.log_in(world.token())
        Issuer.status = "200 OK"
        await asyncio.sleep(1)
        assert await world.log_in(world.token())

    play(story)


def test_keys_may_stand_in_a_file() -> None:
    async def story(world: World) -> None:
        world.runtime.files.make_dirs("/etc")
        world.runtime.files.write_atomic("/etc/keys.json", jwks("one"))
        assert await world.log_in(world.token())
        assert Issuer.asked == 0

    play(story, sasl_oauthbearer_jwks_endpoint_url="file:///etc/keys.json")


def test_oauth_client_cannot_act_as_another_user() -> None:
    async def story(world: World) -> None:
        with pytest.raises(LoginRefused, match="the authorization ID must match"):
            await world.log_in(world.token(), "n,a=admin,")

    play(story)


@pytest.mark.parametrize("message", [b"", b"\x01", b"n,,\x01\x01", b"n,,\x01auth=Basic x\x01\x01", b"\xff" * 99])
def test_an_invalid_message_is_refused(message: bytes) -> None:
    with pytest.raises(LoginRefused):
        token_in(message)


def test_other_fields_of_the_message_are_ignored() -> None:
    assert token_in(b"n,a=al=2Cice,\x01host=x\x01auth=Bearer a.b.c=\x01traceId=1\x01\x01") == ("al,ice", "a.b.c=")


def test_keys_are_fetched_again_after_their_time() -> None:
    times = KeyRefresh(refresh=100, backoff=1, longest_backoff=4)
    assert times.is_due(0, key_is_missing=True)
    times.succeeded(0)
    times.fetched(0, has_news=True)
    assert [times.is_due(now, key_is_missing=True) for now in (0.5, 1)] == [False, True]
    assert [times.is_due(now, key_is_missing=False) for now in (99, 100)] == [False, True]


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"sasl.oauthbearer.expected.audience": ""}, "sasl.oauthbearer.allow.unverified.audience"),
        ({"sasl.oauthbearer.expected.issuer": ""}, "sasl.oauthbearer.allow.unverified.issuer"),
        ({"sprawl.oauthbearer.allowed.urls": ""}, "sprawl.oauthbearer.allowed.urls"),
        ({"sasl.oauthbearer.jwks.endpoint.url": ""}, "file:///PATH"),
        ({"sasl.oauthbearer.jwks.endpoint.url": "ftp://localhost/keys"}, "file:///PATH"),
    ],
)
def test_unsafe_settings_are_refused(changes: dict[str, str], words: str) -> None:
    with pytest.raises(ConfigError) as caught:
        BrokerConfig.of(GIVEN | changes)
    assert words in str(caught.value)


@pytest.mark.parametrize(
    ("claim", "claims", "groups"),
    [
        ("groups", {"groups": ["a", "/b", 7, ""]}, {"Group:a", "Group:/b"}),
        ("realm_access.roles", {"realm_access": {"roles": ["a"]}, "groups": ["b"]}, {"Group:a"}),
        ("https://example.com/groups", {"https://example.com/groups": "a"}, {"Group:a"}),
        ("realm_access.roles", {"realm_access": "a"}, set()),
        ("", {"groups": ["a"]}, set()),
    ],
)
def test_a_token_names_the_groups_of_its_user(claim: str, claims: dict[str, Any], groups: set[str]) -> None:
    async def story(world: World) -> None:
        assert (await world.log_in(world.token(**claims))).principal.groups == groups

    play(story, sprawl_oauthbearer_groups_claim_name=claim)


def test_an_unverified_email_address_names_no_user() -> None:
    async def story(world: World) -> None:
        with pytest.raises(LoginRefused, match="has not verified"):
            await world.log_in(world.token(email="boss@example.com", email_verified=False))
        assert await world.log_in(world.token(email="boss@example.com", email_verified=True))

    play(story, sasl_oauthbearer_sub_claim_name="email")


def test_a_token_that_leaves_out_its_groups_has_unknown_ones() -> None:
    rules = SimpleNamespace(user_claim="sub", groups_claim="groups")
    claims = {"sub": "ann", "exp": 1, "_claim_names": {"groups": "src1"}}
    assert user_in(claims, rules).principal.groups == {UNKNOWN_GROUPS}


def test_a_hanging_issuer_delays_no_login_with_a_known_key(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(world: World) -> None:
        refreshing, now = asyncio.create_task(world.tokens.keys.keep_fresh()), world.runtime.clock.monotonic
        await world.log_in(world.token())
        monkeypatch.setattr(Issuer, "data_received", lambda *_: None)
        for _ in range(30):
            await asyncio.sleep(1)
            began = now()
            await world.log_in(world.token())
            assert now() == began
        monkeypatch.undo()
        Issuer.body = jwks("two")
        await asyncio.sleep(30)
        with pytest.raises(InvalidToken, match="unknown key"):
            await world.tokens.user_of(world.token())
        refreshing.cancel()

    play(story, sasl_oauthbearer_jwks_endpoint_refresh_ms="5000")


@pytest.mark.parametrize(
    ("claims", "message"),
    [
        ({"sub": "ann \ud83d"}, "the claim sub is not valid Unicode"),
        ({"sub": "a" * 32_763}, "the claim sub is too long"),
        ({"sub": "ann", "groups": ["billing", "m\udcfcller"]}, "a group in the claim groups is not valid Unicode"),
    ],
    ids=["surrogate", "long", "group"],
)
def test_names_that_cannot_be_forwarded_make_a_token_invalid(claims: dict[str, Any], message: str) -> None:
    rules = BearerRules("", frozenset(), None, 0, "sub", 1.0, 1.0, 1.0, "groups")
    with pytest.raises(InvalidToken, match=message):
        user_in({"exp": 1, **claims}, rules)
