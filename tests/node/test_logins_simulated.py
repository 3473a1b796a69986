"""Clients of a whole node log in: with the first users of a new cluster, and after restarts without their file."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.scram import ScramMechanism, ScramUser, TokenPasswords
from sprawl.base.wire.client import KafkaClient
from sprawl.base.wire.sasl import Credentials, SaslError, prove
from sprawl.broker.handlers.login import ScramCredentials
from sprawl.node.initial_users import parse_users
from sprawl.node.node import BrokerNode
from sprawl.operations.access.users import delete_users, set_password
from sprawl.server.features import INSTALLED_FEATURES
from sprawl_protocol.messages import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    CreateDelegationTokenRequest,
    ScramCredentialDeletion,
)
from tools.simulated_runtime import SimulatedRuntime, Simulation

USERS = "/etc/users"
CONFIG = {
    "listeners": "SASL_PLAINTEXT://broker:9092",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
    "delegation.token.secret.key": "for tokens",
    "log.dirs": "/data",
    "sprawl.insecure": "true",
    "sprawl.initial.users.file": USERS,
}


async def started(runtime: SimulatedRuntime) -> BrokerNode:
    node = BrokerNode(BrokerConfig.of(CONFIG), runtime, INSTALLED_FEATURES)
    await node.start()
    return node


async def connected(runtime: SimulatedRuntime, name: str, mechanism: str = "SCRAM-SHA-512") -> KafkaClient:
    """Each user's password is the name, backwards. Raises `SaslError`."""
    client, credentials = KafkaClient(runtime), Credentials(mechanism, name, name[::-1])
    return await client.connect("broker", 9092, lambda: prove(client, credentials, runtime.token_bytes(32)))


def test_the_first_users_come_from_a_file_that_is_read_once() -> None:
    async def story() -> None:
        runtime = machine.runtime
        runtime.files.make_dirs("/etc")
        runtime.files.write_atomic(USERS, b"# the first ones\nadmin:nimda\nalice:ecila\n")
        node = await started(runtime)
        admin = await connected(runtime, "admin")
        gone = [ScramCredentialDeletion(name="alice", mechanism=2)]
        answer = await admin.request(
            AlterUserScramCredentialsRequest(deletions=gone), expect=AlterUserScramCredentialsResponse
        )
        assert answer.results[0].error_code == 0
        await admin.close()
        await node.stop()
        runtime.files.remove(USERS)
        node = await started(runtime)
        for name, mechanism in (("admin", "SCRAM-SHA-512"), ("alice", "SCRAM-SHA-256")):
            await (await connected(runtime, name, mechanism)).close()
        with pytest.raises(SaslError):
            await connected(runtime, "alice")
        await node.stop()

    with Simulation(1) as world:
        machine = world.node("broker")
        world.run(story(), on=machine)


@pytest.mark.parametrize("text", ["admin", "admin:", ":secret", "a:secret\na:secret"])
def test_a_wrong_line_is_refused_by_its_number(text: str) -> None:
    with pytest.raises(ConfigError, match="line") as caught:
        parse_users(text, USERS)
    assert "secret" not in str(caught.value)


def with_users(story) -> None:
    """Gives a story the runtime, the node, and the queries of `admin`."""

    async def main() -> None:
        runtime = machine.runtime
        runtime.files.make_dirs("/etc")
        runtime.files.write_atomic(USERS, b"admin:nimda\nalice:ecila\n")
        node = await started(runtime)
        admin = await connected(runtime, "admin")
        queries = SimpleNamespace(ask=lambda request, _: admin.request(request), random_bytes=runtime.token_bytes)
        await story(runtime, node, queries)
        await node.stop()

    with Simulation(1) as world:
        machine = world.node("broker")
        world.run(main(), on=machine)


@pytest.mark.parametrize("user", ["alice", "admin"])
@pytest.mark.parametrize("end_sessions", [False, True])
def test_a_new_password_replaces_all_old_ones_and_ends_sessions_if_asked(user, end_sessions) -> None:
    async def story(runtime, node, queries) -> None:
        client = await connected(runtime, user, "SCRAM-SHA-256")
        await client.request(CreateDelegationTokenRequest())
        assert not await set_password(queries, user, "fresh", None, 4096, new=False, end_sessions=end_sessions)
        await asyncio.sleep(2)
        assert client.connected == bool(node.image.security.tokens) == (not end_sessions)
        for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512"):
            with pytest.raises(SaslError):
                await connected(runtime, user, mechanism)

    with_users(story)


def test_a_named_mechanism_leaves_the_other_password() -> None:
    async def story(runtime, node, queries) -> None:
        assert await set_password(queries, "alice", "fresh", "SCRAM-SHA-256", 4096, new=False) == ["SCRAM-SHA-512"]
        await connected(runtime, "alice")

    with_users(story)


def test_a_deleted_user_loses_connections_and_tokens_although_the_name_returns() -> None:
    async def story(runtime, node, queries) -> None:
        former = await connected(runtime, "alice")
        token = await former.request(CreateDelegationTokenRequest())
        credentials = ScramCredentials(
            lambda: node.image, TokenPasswords("for tokens"), ClusterSecrets(b"secret"), runtime
        )
        by_token, _ = await credentials.of(ScramUser(token.token_id, by_token=True), ScramMechanism(2))
        assert not by_token.is_revoked()
        await delete_users(queries, ["alice"])
        await set_password(queries, "alice", "ecila", None, 4096, new=True)
        present = await connected(runtime, "alice")
        await set_password(queries, "bob", "bob", None, 4096, new=True)
        await asyncio.sleep(2)
        assert (former.connected, by_token.is_revoked(), present.connected) == (False, True, True)

    with_users(story)


def test_wording_of_a_users_file_without_effect(caplog) -> None:
    async def story(runtime, node, queries) -> None:
        await node.stop()
        assert "has no effect" not in caplog.text
        runtime.files.write_atomic(USERS, b"admin:nimda\nalice:another\nbob:bob\n")
        await (await started(runtime)).stop()
        assert f"do not have the password given in {USERS}: alice, bob." in caplog.text

    with_users(story)
