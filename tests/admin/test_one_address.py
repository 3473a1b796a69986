"""Commands and screens need the address of one node, with either routing.

The advertised addresses lead nowhere from here, as inside a container.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from socket import socket
from typing import Any, cast

import pytest
from click.testing import CliRunner, Result

from sprawl.admin import cli
from sprawl.admin.session import Session, Target, run
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.security.access import ANONYMOUS
from sprawl.base.security.logins import ConnectionLogin
from sprawl.base.wire.dispatch import ConnectionState
from sprawl.base.wire.tunnels import TUNNEL_SOFTWARE
from sprawl.broker.any_node.tunnels import Tunnels
from sprawl.operations.errors import ClusterRefusedError
from sprawl.testing import Cluster
from sprawl.testing.settings import members
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    ApiVersionsRequest,
    ApiVersionsResponse,
    EnvelopeRequest,
    EnvelopeResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
)
from tests.admin.tui.pilot import screens

SETTINGS = {
    "authorizer.class.name": "StandardAuthorizer",
    "super.users": "User:admin",
    "allow.everyone.if.no.acl.found": "true",
    "broker.session.timeout.ms": "600000",
}
GROUPS = ["a", "b", "c"]


@pytest.fixture(scope="module")
def cluster(routing: str) -> Iterator[Cluster]:
    with new_cluster(routing) as running:
        yield running


@contextmanager
def new_cluster(routing: str) -> Iterator[Cluster]:
    def unreachable(node: BrokerConfig) -> BrokerConfig:
        refusing = stack.enter_context(socket())
        refusing.bind(("127.0.0.1", 0))
        advertised = f"PLAINTEXT://127.0.0.1:{refusing.getsockname()[1]}"
        return BrokerConfig.of({**node.given, "advertised.listeners": advertised})

    with ExitStack() as stack:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("sprawl.testing.cluster.members", lambda *given: [*map(unreachable, members(*given))])
            running = stack.enter_context(Cluster(3, SETTINGS, in_memory=True, timeout=120, sprawl_routing=routing))
        ask(running, "acl create User:admin all --topic secret")
        running.create_topic("orders", partitions=3, replication_factor=2)
        for group in GROUPS:
            ask(running, f"group seek {group} --topic orders --to-earliest --yes")
        yield running


def address(cluster: Cluster) -> str:
    return cluster.bootstrap_servers.split(",")[1]


def ask(cluster: Cluster, command: str) -> Any:
    done = CliRunner().invoke(cli.app, [*command.split(), "-b", address(cluster), "--timeout", "60"])
    assert done.exit_code == 0, done.output
    return json.loads(done.stdout) if done.stdout.startswith(("[", "{")) else done.stdout


@pytest.mark.long
def test_each_broker_describes_itself(cluster: Cluster) -> None:
    assert [(row["state"], bool(row["version"])) for row in ask(cluster, "broker list")] == [("active", True)] * 3
    paths = [disk["path"] for broker in (1, 2, 3) for disk in ask(cluster, f"broker describe {broker}")["directories"]]
    assert len(paths) == len(set(paths)) == 3
    assert ask(cluster, "partition move orders 0 --to 1,3")[0]["target"] == [1, 3]


def test_the_doctor_reaches_all_brokers(cluster: Cluster) -> None:
    levels = {finding["check"]: finding["level"] for finding in ask(cluster, "cluster doctor --wait")}
    assert (levels["brokers"], levels["damage"], levels["lag"]) == ("ok", "ok", "ok")


def test_records_and_groups_of_all_brokers_are_reached(cluster: Cluster) -> None:
    for partition in range(3):
        ask(cluster, f"topic produce orders --partition {partition} --value v{partition}")
    assert sorted(ask(cluster, "topic consume orders --from earliest --count 3 --format value").split()) == [
        "v0",
        "v1",
        "v2",
    ]
    groups = [ask(cluster, f"group describe {group}") for group in GROUPS]
    assert len({group["coordinator"] for group in groups}) > 1
    assert [row["lag"] for group in groups for row in group["partitions"]] == [1] * 9


@pytest.mark.long
async def test_screens_show_all_brokers_and_groups(cluster: Cluster) -> None:
    async with screens(address(cluster), first="groups") as hands:
        await hands.until(lambda: hands.keys == GROUPS, "the groups of all coordinators are listed")
        await hands.say("partitions orders")
        await hands.until(lambda: "orders-2" in hands.keys, "partitions are listed")
        await hands.until(
            lambda: all(row.cells[6] is not None for row in hands.screen.listing.shown), "all log ends are shown"
        )


def test_a_tunnel_keeps_the_rights_of_its_user(cluster: Cluster) -> None:
    async def errors(session: Session) -> list[int]:
        request = FetchRequest(topics=[FetchTopic(topic="secret", partitions=[FetchPartition(partition=0)])])
        fetched = await session.ask(request, FetchResponse, 3, version=12)
        envelope = await (await session._at(3)).request(EnvelopeRequest(), 0, expect=EnvelopeResponse)
        return [fetched.responses[0].partitions[0].error_code, envelope.error_code]

    assert run(Target((address(cluster),), 60.0), errors) == [
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    ]


def test_an_address_of_another_cluster_is_refused(cluster: Cluster) -> None:
    async def ask_elsewhere(session: Session) -> None:
        await session.brokers()
        session._cluster_id = "another"
        with pytest.raises(ClusterRefusedError, match="cannot tunnel to the requested broker"):
            await session.versions(3)

    run(Target((address(cluster),), 60.0), ask_elsewhere)


def test_a_dead_broker_is_silent_and_the_others_are_not(routing: str) -> None:
    async def silent(session: Session) -> list[int]:
        return await session.silent([1, 2, 3])

    async def is_closed(session: Session) -> bool:
        return await session.is_port_closed(*await session.address(3))

    with new_cluster(routing) as cluster:
        where = Target((address(cluster),), 60.0)
        assert not run(where, is_closed)
        cluster.node(3).kill()
        assert run(where, silent) == [3]
        assert run(where, lambda session: session._is_gone(3))


def test_a_description_says_which_offsets_it_lacks() -> None:
    with Cluster(2, in_memory=True, timeout=120) as running:
        running.create_topic("orders", partitions=2, replication_factor=1)
        (lost,) = [row["id"] for row in ask(running, "topic describe orders")["partitions"] if row["leader"] == 2]
        running.node(2).kill()
        done = CliRunner().invoke(cli.app, ["topic", "describe", "orders", "-b", running.bootstrap_servers])
        assert f"offsets of partition {lost} are unknown, because the leader is offline" in done.stderr


def test_a_user_with_few_rights_learns_which_ones_a_command_needs() -> None:
    with Cluster(1, SETTINGS, in_memory=True, timeout=120) as running:

        def command(words: str) -> Result:
            return CliRunner().invoke(cli.app, [*words.split(), "-b", running.bootstrap_servers, "--timeout", "60"])

        assert command("acl create User:admin all --cluster").exit_code == 0
        assert "--http HOST:PORT" in " ".join(command("alert list").stderr.split())
        steps = {finding["check"]: finding["step"] for finding in json.loads(command("cluster doctor").stdout)}
        assert "DESCRIBE_CONFIGS" in steps["alerts"]
        assert steps["clocks"] == steps["controller"]


def test_no_tunnel_opens_before_the_login() -> None:
    connection = ConnectionState("127.0.0.1", ANONYMOUS, "SASL", 1, login=ConnectionLogin(lambda: None))
    request = ApiVersionsRequest(client_software_name=TUNNEL_SOFTWARE, client_software_version="1", node_id=3)
    plain = ApiVersionsResponse()
    tunnels = Tunnels(cast(Any, None), lambda _: {}, ())
    assert tunnels.api_versions(lambda *_: plain, connection.of_request(5, ""), request) is plain
