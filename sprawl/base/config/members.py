"""Derives the settings of several brokers on one host from a single configuration.

Broker k, counted from 0, gets every port increased by k, its own node ID, and its own subdirectory of the data
directory. All share a host label, and use each other as seeds. `handover` serializes the settings for a broker's
process, and `taken_over` reads them there.
"""

from __future__ import annotations

import ipaddress
import json
import posixpath
from collections.abc import Iterable
from dataclasses import dataclass, replace

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.listeners import (
    BY_DEFAULT,
    HTTP_LISTENER,
    REGISTRY_LISTENER,
    HttpAddress,
    ListenerEndpoint,
    Seed,
    address,
)

MEMBER_SOURCE = "--nodes"
_REPLACED = ("log.dir", "broker.id")
"""Synonyms of the keys that are set per broker."""


def members_of(config: BrokerConfig, nodes: int, host: str) -> tuple[BrokerConfig, ...]:
    """Derives the configuration of each broker on this host. `host` is the default host label. Raises `ConfigError`."""
    if nodes < 1:
        raise ConfigError(MEMBER_SOURCE, str(nodes), "must be at least 1.")
    if config.http is not None and config.http_is_optional and not _has_room(config, config.http.port, nodes):
        config = config.without_http()
    try:
        addresses = _addresses(config, nodes, config.all_endpoints)
    except ConfigError:  # the usual ports of controllers are too close for several nodes, which can do without them
        addresses = _addresses(config, nodes, config.endpoints)
    return tuple(_member(config, k, addresses, host) for k in range(nodes))


def member_id(config: BrokerConfig, k: int) -> int:
    return config.id + k * config.sprawl_node_id_step


def with_first_id(config: BrokerConfig, node_id: int) -> BrokerConfig:
    """Returns the settings with this id for the node, or for the first of several. An id that was set stays.

    Raises `ConfigError`.
    """
    if config.id_given:
        return config
    if (step := config.sprawl_node_id_step) > 1:
        raise ConfigError("sprawl.node.id.step", str(step), "needs node.id, because clusters reserve consecutive IDs.")
    return BrokerConfig.of({**config.given, "node.id": str(node_id)}, config.sources)


def _has_room(config: BrokerConfig, http_port: int, nodes: int) -> bool:
    """Returns True if the HTTP ports of all nodes are valid, and differ from their other ports."""
    others = [address.port for address in (*config.all_endpoints, config.registry_http) if address is not None]
    return http_port + nodes <= 2**16 and all(abs(port - http_port) >= nodes for port in others)


def directory_of(data_dir: str, node_id: int) -> str:
    """Returns the data directory of one node among several."""
    return posixpath.join(data_dir, f"node-{node_id}")


def handover(config: BrokerConfig) -> bytes:
    """Settings as one line of JSON: `{key: [value, source]}`."""
    return (
        json.dumps({key: [value, config.sources.get(key, "")] for key, value in config.given.items()}).encode() + b"\n"
    )


def taken_over(line: bytes) -> BrokerConfig:
    """Parses the line that `handover` returned. Raises `ConfigError`."""
    settings = json.loads(line)
    return BrokerConfig.of(
        {key: value for key, (value, _) in settings.items()}, {key: source for key, (_, source) in settings.items()}
    )


@dataclass(frozen=True, slots=True)
class _MemberAddresses:
    """Every address of one node."""

    endpoints: tuple[ListenerEndpoint, ...]
    http: HttpAddress | None
    registry: HttpAddress | None

    @classmethod
    def of(cls, config: BrokerConfig, endpoints: Iterable[ListenerEndpoint], k: int, nodes: int) -> _MemberAddresses:
        def port(key: str, first: int) -> int:
            if first == 0 and nodes > 1:
                raise ConfigError(
                    key,
                    config.given.get(key),
                    "multiple brokers need fixed ports: port 0 works only for a single broker.",
                )
            if first + k > 65535:
                raise ConfigError(key, config.given.get(key), f"broker {k + 1} of {nodes} would have port {first + k}.")
            return first + k

        return cls(
            tuple(
                replace(
                    one,
                    port=port("listeners", one.port),
                    advertised_port=one.advertised_port and port("advertised.listeners", one.advertised_port),
                )
                for one in endpoints
            ),
            config.http and replace(config.http, port=port(HTTP_LISTENER, config.http.port)),
            config.registry_http
            and replace(config.registry_http, port=port(REGISTRY_LISTENER, config.registry_http.port)),
        )

    @property
    def bound(self) -> list[tuple[str, int]]:
        http = [(one.host, one.port) for one in (self.http, self.registry) if one is not None]
        return [*((one.host, one.port) for one in self.endpoints), *http]

    @property
    def seed(self) -> Seed:
        """Address at which the other nodes of this machine find this one."""
        first = self.endpoints[0]
        return Seed(reachable_host(first.host), first.port)


def _addresses(config: BrokerConfig, nodes: int, endpoints: Iterable[ListenerEndpoint]) -> list[_MemberAddresses]:
    """Assigns addresses to each broker. Raises `ConfigError` if two brokers would share one."""
    addresses = [_MemberAddresses.of(config, endpoints, k, nodes) for k in range(nodes)]
    taken: set[tuple[str, int]] = set()
    for one in addresses:
        for host, port in one.bound:
            if port and (host, port) in taken:
                raise ConfigError(
                    MEMBER_SOURCE,
                    None,
                    f"two brokers would use {address(host, port)}: with N brokers, the ports of each broker's "
                    "listeners and HTTP address must be at least N apart.",
                )
            taken.add((host, port))
    return addresses


def _member(config: BrokerConfig, k: int, addresses: list[_MemberAddresses], host: str) -> BrokerConfig:
    own = addresses[k]
    seeds = [*(one.seed for one in addresses if one is not own), *config.seeds]
    made = {
        "node.id": str(member_id(config, k)),
        "log.dirs": directory_of(config.data_dir, member_id(config, k)),
        "listeners": ",".join(f"{one.name}://{address(one.host, one.port)}" for one in own.endpoints),
        "advertised.listeners": ",".join(
            f"{one.name}://{address(one.advertised_host, one.advertised_port)}" for one in own.endpoints
        ),
        HTTP_LISTENER: "" if own.http is None else str(own.http),
        REGISTRY_LISTENER: "" if own.registry is None else str(own.registry),
        "sprawl.host": config.sprawl_host or host,
        "sprawl.seeds": ",".join(dict.fromkeys(map(str, seeds))),
    }
    if k == 0 and "sprawl.expected.nodes" not in config.given and not config.seeds:
        made["sprawl.expected.nodes"] = str(len(addresses))
    kept = {key: value for key, value in config.given.items() if key not in _REPLACED}
    sources = {**config.sources, **dict.fromkeys(made, MEMBER_SOURCE)}
    if config.http_is_optional:
        sources[HTTP_LISTENER] = BY_DEFAULT
    return BrokerConfig.of({**kept, **made}, sources)


def reachable_host(host: str) -> str:
    """Replaces a wildcard address with a local address that can be connected to."""
    try:
        ip = ipaddress.ip_address(host or "0.0.0.0")  # noqa: S104 - named in order to be replaced
    except ValueError:
        return host
    if not ip.is_unspecified:
        return host
    return "127.0.0.1" if ip.version == 4 else "::1"
