"""Limits of connections by listener and by host."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.broker.quotas.client_quotas import ClientQuotas, QuotaLimits
from sprawl.broker.quotas.connection_rules import ConnectionRules
from sprawl.broker.quotas.rates import Windows
from sprawl.cluster.controller.config_changes import ConfigChange, ConfigOperation, ConfigTarget, alter
from sprawl.cluster.controller.security_changes import QuotaKey
from sprawl.cluster.metadata.image import CLUSTER_WIDE, ConfigKind, MetadataImage
from sprawl.cluster.metadata.records import ConfigRecord
from sprawl.server.process import leave_files_for_segments
from tools.simulated_runtime import Simulation

LISTENERS = {
    "listeners": "IN://127.0.0.1:1,OUT://127.0.0.1:2",
    "listener.security.protocol.map": "IN:PLAINTEXT,OUT:PLAINTEXT",
}


def test_limits_apply_to_one_listener_and_to_hosts_by_name() -> None:
    config = BrokerConfig.of(
        {
            **LISTENERS,
            "listener.name.out.max.connections": "7",
            "listener.name.out.max.connection.creation.rate": "1",
            "max.connections.per.ip": "5",
            "max.connections.per.ip.overrides": "friend:9, [2001:DB8::1]:8, 10.0.0.77:6",
        }
    )

    async def ask(world: Simulation) -> None:
        here, friend = world.node("here"), world.node("friend")
        rules = ConnectionRules(config, lambda: config, ClientQuotas(Windows(), Windows()), here.runtime)
        assert (rules.max_per_listener("OUT"), rules.max_per_listener("IN")) == (7, 2**31 - 1)
        late = [max(rules.listener_delay(name) for _ in range(12)) for name in ("IN", "OUT")]
        assert (late[0], late[1] > 0) == (0, True)
        await asyncio.sleep(1)  # virtual time, in which the host is found
        assert [rules.max_per_address(each) for each in ("2001:db8::1", "10.0.0.77", "10.9.9.9")] == [8, 6, 5]
        assert rules.max_per_address(friend.address) == 9
        await rules.close()

    with Simulation(1) as world:
        world.run(ask(world))


def test_no_change_lets_connections_take_the_files_of_segments() -> None:
    static = leave_files_for_segments(BrokerConfig.of(LISTENERS), 2000)
    present = static.with_dynamic({"max.connections": "50000"})

    async def ask(world: Simulation) -> None:
        rules = ConnectionRules(static, lambda: present, ClientQuotas(Windows(), Windows()), world.node("a").runtime)
        assert rules.total == 1000
        assert rules.total_source.startswith("half of the open file limit")

    with Simulation(1) as world:
        world.run(ask(world))


def test_limits_of_a_listener_are_changed_while_brokers_run() -> None:
    static = BrokerConfig.of(LISTENERS)
    name = "listener.name.out.max.connections"
    change = ConfigChange(name, ConfigOperation.SET, "50")
    (record,) = alter(MetadataImage("cluster"), static, ConfigTarget(ConfigKind.BROKER, CLUSTER_WIDE), [change])
    assert isinstance(record, ConfigRecord)
    assert static.with_dynamic({record.name: record.value or ""}).listener_limits["OUT"].max_connections == 50


@pytest.mark.parametrize(
    "setting",
    [
        {"listener.name.out.max.connections": "many"},
        {"listener.name.out.max.connection.creation.rate": "0"},
        {"max.connections.per.ip.overrides": "10.0.0.300:5"},
        {"max.connections.per.ip.overrides": "host#:5"},
        {"max.connections.per.ip.overrides": "host"},
    ],
)
def test_limits_that_cannot_be_are_refused(setting: dict[str, str]) -> None:
    with pytest.raises(ConfigError, match=next(iter(setting))):
        BrokerConfig.of({**LISTENERS, **setting})


def test_quotas_apply_to_an_address_however_it_is_spelled() -> None:
    spelled = frozenset([("ip", "2001:0DB8:0:0:0:0:0:1")])
    limits = QuotaLimits({spelled: {QuotaKey.CONNECTIONS: 5.0}, frozenset([("ip", None)]): {QuotaKey.CONNECTIONS: 9.0}})
    assert (limits.of_address("2001:db8::1"), limits.of_address("10.0.0.1")) == (5, 9)
