"""SCRAM users and delegation tokens on a real quorum: requests, storage and authentication."""

from __future__ import annotations

import base64
import inspect
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from sprawl.base.security.access import ANONYMOUS, Operation, Principal
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.logins import AuthenticatedClient, LoginRefused
from sprawl.base.security.scram import ScramMechanism, TokenPasswords, salted_password
from sprawl.base.wire.dispatch import RequestContext
from sprawl.base.wire.sasl import Credentials, Scram
from sprawl.broker.handlers.credentials import ScramUserHandlers, TokenHandlers
from sprawl.broker.handlers.forwarder import EnvelopeHandlers, sealed
from sprawl.broker.handlers.login import ScramCredentials, ScramExchange
from sprawl.cluster.controller.security_changes import TokenLifetimes
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    AlterUserScramCredentialsRequest,
    CreateDelegationTokenRequest,
    DescribeDelegationTokenRequest,
    DescribeUserScramCredentialsRequest,
    EnvelopeRequest,
    ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
    TokenPrincipal,
    UserName,
)
from tests.broker.handlers.wired import Denying
from tests.cluster.controller.world import Member, start
from tools.simulated_runtime import SimulatedRuntime, Simulation

ALICE, BOB = Principal("User", "alice"), Principal("User", "bob")
BY_TOKEN = Principal("User", "alice", by_token=True)
SALT = bytes(24)


class Served:
    def __init__(self, member: Member, runtime: SimulatedRuntime, key: str | None = "key") -> None:
        def image() -> Any:
            return member.quorum.image

        self.access = Denying()
        passwords = TokenPasswords(key)
        self.credentials = ScramCredentials(image, passwords, ClusterSecrets(b"secret"), runtime)
        ids = iter(f"token-{number}" for number in range(100))
        lifetimes = TokenLifetimes(1_000_000, 100_000)
        self.routes = {
            **ScramUserHandlers(member.controller, image, self.access).routes(),
            **TokenHandlers(
                member.controller, image, passwords, lifetimes, self.access, runtime.clock, lambda: next(ids)
            ).routes(),
        }
        self.routes |= EnvelopeHandlers(self.routes, None).routes()  # type: ignore[arg-type]

    async def ask(self, request: Request, principal: Principal = ALICE, version: int | None = None) -> Any:
        number = request.MAX_VERSION if version is None else version
        context = RequestContext(number, "client", "127.0.0.1", principal, "CLIENTS", 1)
        result = self.routes[request.API_KEY](context, type(request).parse(request.encode(number), number))
        answer: Any = await result if inspect.isawaitable(result) else result
        return type(request).RESPONSE.parse(answer.encode(number), number)

    async def log_in(self, name: str, password: str, *, by_token: bool = False) -> AuthenticatedClient:
        exchange = ScramExchange(ScramMechanism.SCRAM_SHA_256, "nonce", self.credentials)
        client = Scram(Credentials("SCRAM-SHA-256", name, password), "client-nonce")
        if by_token:
            client._client_first_bare += ",tokenauth=true"
        challenge = await exchange.reply(client.first())
        last = await exchange.reply(client.final(challenge.message))
        client.check(last.message)
        assert last.client is not None
        return last.client


def serve(test: Callable[[Served], Coroutine[Any, Any, None]], key: str | None = "key") -> None:
    async def main() -> None:
        member = await start(node.runtime)
        await test(Served(member, node.runtime, key))
        await member.stop()

    with Simulation(1) as world:
        node = world.node("a")
        world.run(main(), on=node)


def upsertion(name: str, iterations: int = 4096, mechanism: int = 1) -> ScramCredentialUpsertion:
    salted = salted_password(ScramMechanism.SCRAM_SHA_256, f"{name}-secret", SALT, 4096)
    return ScramCredentialUpsertion(
        name=name, mechanism=mechanism, iterations=iterations, salt=SALT, salted_password=salted
    )


def test_scram_users_are_created_described_and_deleted() -> None:
    async def test(served: Served) -> None:
        async def alter(**fields: Any) -> dict[str, int]:
            answer = await served.ask(AlterUserScramCredentialsRequest(**fields))
            return {each.user: each.error_code for each in answer.results}

        assert await alter(upsertions=[upsertion("alice"), upsertion("bob")]) == {"alice": 0, "bob": 0}
        assert (await served.log_in("alice", "alice-secret")).principal == ALICE
        with pytest.raises(LoginRefused):
            await served.log_in("alice", "bob-secret")
        found = await served.ask(DescribeUserScramCredentialsRequest(users=None))
        assert {each.user: each.credential_infos[0].iterations for each in found.results} == {
            "alice": 4096,
            "bob": 4096,
        }
        named = [UserName(name=name) for name in ("alice", "carol", "bob", "bob")]
        found = await served.ask(DescribeUserScramCredentialsRequest(users=named))
        assert {each.user: each.error_code for each in found.results} == {
            "alice": 0,
            "carol": ErrorCode.RESOURCE_NOT_FOUND,
            "bob": ErrorCode.DUPLICATE_RESOURCE,
        }
        gone = [ScramCredentialDeletion(name=name, mechanism=1) for name in ("alice", "carol")]
        assert await alter(deletions=gone) == {"alice": 0, "carol": ErrorCode.RESOURCE_NOT_FOUND}
        with pytest.raises(LoginRefused):
            await served.log_in("alice", "alice-secret")

    serve(test)


def test_invalid_scram_credentials_are_rejected_per_user() -> None:
    async def test(served: Served) -> None:
        empty = upsertion("empty")
        empty.salted_password = b""
        short = upsertion("short")
        short.salted_password = b"x"
        asked = [
            upsertion("few", 4095),
            upsertion("many", 16_385),
            upsertion(""),
            upsertion("odd", mechanism=9),
            empty,
            short,
            upsertion("twice"),
            upsertion("twice"),
            upsertion("good", 16_384),
        ]
        answer = await served.ask(AlterUserScramCredentialsRequest(upsertions=asked))
        unacceptable = ErrorCode.UNACCEPTABLE_CREDENTIAL
        assert {each.user: each.error_code for each in answer.results} == {
            "few": unacceptable,
            "many": unacceptable,
            "": unacceptable,
            "odd": ErrorCode.UNSUPPORTED_SASL_MECHANISM,
            "empty": unacceptable,
            "short": 0,
            "twice": ErrorCode.DUPLICATE_RESOURCE,
            "good": 0,
        }

    serve(test)


def test_delegation_token_authenticates_its_owner_until_it_expires() -> None:
    async def test(served: Served) -> None:
        renewers = [TokenPrincipal(principal_type="User", principal_name="bob")]
        made = await served.ask(CreateDelegationTokenRequest(renewers=renewers, max_lifetime_ms=-1))
        password = base64.b64encode(made.hmac).decode()
        client = await served.log_in(made.token_id, password, by_token=True)
        assert (client.principal, client.principal.by_token) == (ALICE, True)
        assert client.expires_ms == made.expiry_timestamp_ms
        with pytest.raises(LoginRefused):
            await served.log_in(made.token_id, password)
        found = await served.ask(DescribeDelegationTokenRequest(owners=None), BOB)
        assert [each.token_id for each in found.tokens] == [made.token_id]
        renewed = await served.ask(RenewDelegationTokenRequest(hmac=made.hmac, renew_period_ms=50_000), BOB)
        assert renewed.error_code == 0
        carol = Principal("User", "carol")
        refused = await served.ask(RenewDelegationTokenRequest(hmac=made.hmac, renew_period_ms=-1), carol)
        assert refused.error_code == ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH
        assert (
            await served.ask(ExpireDelegationTokenRequest(hmac=made.hmac, expiry_time_period_ms=-1))
        ).error_code == 0
        with pytest.raises(LoginRefused):
            await served.log_in(made.token_id, password, by_token=True)
        gone = await served.ask(RenewDelegationTokenRequest(hmac=made.hmac, renew_period_ms=-1))
        assert gone.error_code == ErrorCode.DELEGATION_TOKEN_NOT_FOUND

    serve(test)


def test_delegation_tokens_are_created_and_described_in_every_version() -> None:
    async def test(served: Served) -> None:
        for version in range(CreateDelegationTokenRequest.MIN_VERSION, CreateDelegationTokenRequest.MAX_VERSION + 1):
            made = await served.ask(CreateDelegationTokenRequest(max_lifetime_ms=-1), version=version)
            found = await served.ask(DescribeDelegationTokenRequest(owners=None), version=version)
            assert (made.error_code, found.error_code) == (0, 0)
            assert made.token_id in {each.token_id for each in found.tokens}

    serve(test)


@pytest.mark.parametrize("principal", [BY_TOKEN, ANONYMOUS])
def test_delegation_token_apis_require_non_token_authentication(principal: Principal) -> None:
    async def test(served: Served) -> None:
        for request in (
            CreateDelegationTokenRequest(max_lifetime_ms=-1),
            RenewDelegationTokenRequest(hmac=b"x"),
            ExpireDelegationTokenRequest(hmac=b"x"),
            DescribeDelegationTokenRequest(owners=None),
        ):
            answer = await served.ask(request, principal)
            assert answer.error_code == ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED

    serve(test)


def test_delegation_tokens_are_disabled_without_a_secret_key() -> None:
    async def test(served: Served) -> None:
        answer = await served.ask(CreateDelegationTokenRequest(max_lifetime_ms=-1))
        assert answer.error_code == ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED

    serve(test, key=None)


def test_creating_or_describing_tokens_of_other_users_requires_acls() -> None:
    async def test(served: Served) -> None:
        for_bob = CreateDelegationTokenRequest(
            owner_principal_type="User", owner_principal_name="bob", max_lifetime_ms=-1
        )
        made = await served.ask(for_bob)
        assert (made.error_code, made.principal_name, made.token_requester_principal_name) == (0, "bob", "alice")
        served.access.forbidden |= {
            (Operation.CREATE_TOKENS, "User:bob"),
            (Operation.DESCRIBE_TOKENS, "User:bob"),
            (Operation.DESCRIBE, made.token_id),
        }
        assert (await served.ask(for_bob)).error_code == ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED
        owners = [TokenPrincipal(principal_type="User", principal_name="bob")]
        found = {
            name: len((await served.ask(DescribeDelegationTokenRequest(owners=owners), Principal("User", name))).tokens)
            for name in ("alice", "bob", "carol")
        }
        assert found == {"alice": 1, "bob": 1, "carol": 0}, "alice has requested the token, and bob owns it"

    serve(test)


def test_forwarded_request_preserves_the_token_authenticated_flag() -> None:
    async def test(served: Served) -> None:
        asked = CreateDelegationTokenRequest(max_lifetime_ms=-1)
        for principal, code in ((ALICE, 0), (BY_TOKEN, int(ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED))):
            context = RequestContext(3, "client", "127.0.0.1", principal, "CLIENTS", 1)
            envelope = sealed(context, asked)
            inner = await passed_on(served, envelope)
            assert inner.error_code == code
            assert inner.principal_name == "alice"

    serve(test)


async def passed_on(served: Served, envelope: EnvelopeRequest) -> Any:
    from sprawl.base.security.peers import PeerIdentity
    from sprawl.broker.handlers.forwarder import opened

    peer = PeerIdentity(2, "directory", "cluster")
    context = RequestContext(0, "node-2", "10.0.0.2", Principal("Node", "2"), "CLIENTS", 1, peer=peer)
    answer: Any = await served.routes[ApiKey.ENVELOPE](context, envelope)  # type: ignore[misc]
    return opened(CreateDelegationTokenRequest(), 3, answer)
