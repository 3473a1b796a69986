"""Builds the broker settings of a test cluster.

Tests pass settings by their Kafka names, with dots or underscores. The defaults are tuned for fast tests, and
`docs/testing.md#defaults` lists them.
"""

from __future__ import annotations

import posixpath
import socket
import sys
import warnings
from collections.abc import Mapping, Sequence
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.loading import Setting, load

HOST: Final = "127.0.0.1"
QUICK: Final[Mapping[str, str]] = {
    "auto.create.topics.enable": "true",
    "broker.session.timeout.ms": "2000",
    "group.initial.rebalance.delay.ms": "0",
    "group.min.session.timeout.ms": "100",
    "group.share.min.record.lock.duration.ms": "1000",
    "offsets.topic.num.partitions": "3",
    "share.coordinator.state.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
    "sprawl.balancer.mode": "off",
    "sprawl.deleted.topic.retention.ms": "0",
    "sprawl.durability": "disk",
    "sprawl.forecast.enable": "false",
    "sprawl.shutdown.timeout.ms": "2000",
}
_OWN: Final = frozenset(
    ("broker.id", "listeners", "log.dir", "log.dirs", "node.id", "sprawl.expected.nodes", "sprawl.host", "sprawl.seeds")
)
"""Settings that each node gets from its cluster."""
_REPLICAS: Final = 3
_SOURCE: Final = "Cluster"


def given(settings: Mapping[str, object] | None, keywords: Mapping[str, object]) -> dict[str, str]:
    """Returns all given settings as text, by Kafka's names. Keywords override `settings`."""
    named = {key.replace("_", "."): value for key, value in keywords.items()}
    return {key: _text(value) for key, value in {**(settings or {}), **named}.items()}


def members(
    asked: Mapping[str, str], directory: str, ports: Sequence[int], http_ports: Sequence[int] = ()
) -> list[BrokerConfig]:
    """Returns the settings of all nodes. Warns about keys without effect. Raises `ConfigError`."""
    loaded = load(arguments=[Setting(key, value, _SOURCE) for key, value in asked.items()])
    if loaded.warning:
        warnings.warn(loaded.warning, stacklevel=4)
    if without_effect := sorted(_OWN.intersection(asked)):
        names = ", ".join(without_effect)
        warnings.warn(
            f"{names}: no effect, because a test cluster chooses addresses and directories itself", stacklevel=4
        )
    replicas = str(min(_REPLICAS, len(ports)))
    common = {**QUICK, "default.replication.factor": replicas, "offsets.topic.replication.factor": replicas, **asked}
    return [
        BrokerConfig.of(
            {
                **common,
                "node.id": str(number),
                "log.dirs": posixpath.join(directory, f"node-{number}"),
                "listeners": f"PLAINTEXT://{HOST}:{port}",
                "sprawl.host": f"node-{number}",
                "sprawl.seeds": ",".join(f"{HOST}:{other}" for other in ports if other != port),
                "sprawl.expected.nodes": str(len(ports)),
                **({"sprawl.http.listener": f"{HOST}:{http_ports[number - 1]}"} if http_ports else {}),
            }
        )
        for number, port in enumerate(ports, start=1)
    ]


def _text(value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, list | tuple):
        return ",".join(map(str, value))
    return str(value)


_ATTEMPTS: Final = 100


class ReservedPort:
    """Reserves ports that are free for TCP and UDP, and keeps them while their node is down.

    On Linux, a bound socket that never listens reserves the port. The node can still listen on it, because both sockets
    allow reuse. The system gives the port to no other process, and connections are refused while the node is down.
    Other systems would refuse the node's socket, so there the port is only chosen.
    """

    def __init__(self, host: str) -> None:
        self._socket = _free(host)
        self.number: int = self._socket.getsockname()[1]
        if sys.platform != "linux":
            self._socket.close()

    def release(self) -> None:
        self._socket.close()


def _free(host: str) -> socket.socket:
    for _ in range(_ATTEMPTS):
        held = socket.socket()
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        held.bind((host, 0))
        with socket.socket(type=socket.SOCK_DGRAM) as gossip:
            try:
                gossip.bind(held.getsockname())
            except OSError:
                held.close()
                continue
        return held
    raise OSError(f"no port of {host} is free for both TCP and UDP")
