"""Parses `listeners`, `advertised.listeners` and `listener.security.protocol.map` into `ListenerEndpoint`s.

A listener that other hosts can reach must use encryption and authentication, unless `sprawl.insecure` is set.
Violations raise `ConfigError`. This module opens no sockets.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.base.config.definitions import ConfigError, split_list

HTTP_LISTENER: Final = "sprawl.http.listener"
BY_DEFAULT: Final = "default"
"""Source of the default HTTP address. If a broker cannot bind that address, it continues without it."""
REGISTRY_LISTENER: Final = "sprawl.schema.registry.listener"
HTTP: Final = "http"
"""The name of the HTTP listener: `listener.name.http.ssl.keystore.location` sets its certificate."""
PROTOCOLS: Final = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
_LISTENER: Final = re.compile(r"([A-Za-z0-9_.-]+)://(\[[0-9A-Fa-f:.%a-z]*\]|[^\[\]:/]*):([0-9]{1,5})", re.ASCII)
_ADDRESS: Final = re.compile(r"(?:(https?)://)?(\[[0-9A-Fa-f:.]*\]|[^\[\]:/]*):([0-9]{1,5})/?", re.ASCII)
_SEED: Final = re.compile(r"(\[[0-9A-Fa-f:.%a-z]+\]|[^\[\]:/\s]+):([0-9]{1,5})", re.ASCII)
_ANYWHERE: Final = ("0.0.0.0", "::")  # noqa: S104 - named in order to be refused


@dataclass(frozen=True, slots=True)
class ListenerEndpoint:
    name: str
    protocol: str
    host: str
    """Address to bind; empty for all addresses of the machine."""
    port: int
    """0 means any free port."""
    advertised_host: str
    """Empty means the name of the machine, as in Kafka."""
    advertised_port: int
    """0 means the port that was bound."""

    @property
    def encrypted(self) -> bool:
        return self.protocol.endswith("SSL")

    @property
    def uses_sasl(self) -> bool:
        return self.protocol.startswith("SASL")


@dataclass(frozen=True, slots=True)
class HttpAddress:
    host: str
    port: int
    encrypted: bool = False

    @property
    def url(self) -> str:
        return f"{'https' if self.encrypted else 'http'}://{address(self.host, self.port)}"

    def __str__(self) -> str:
        return f"{'https://' if self.encrypted else ''}{address(self.host, self.port)}"


@dataclass(frozen=True, slots=True)
class Seed:
    """Address of another node. Its port serves clients and nodes."""

    host: str
    port: int

    def __str__(self) -> str:
        return address(self.host, self.port)


def address(host: str, port: int) -> str:
    """Formats `host:port`, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_address(text: str) -> tuple[str, int | None]:
    """Splits `[scheme://]host[:port][/]`. The host loses its brackets, and the port is None unless it is valid."""
    place = text.strip().rpartition("://")[2].rstrip("/")
    host, _, port = place.rpartition(":")
    if ":" in place and re.fullmatch("[0-9]{1,5}", port) and int(port) <= 65_535:
        return host.strip("[]"), int(port)
    return place.strip("[]"), None


def host_to_bind(host: str) -> str:
    """Returns the empty host for `0.0.0.0` and `::`, because each serves both IPv4 and IPv6, as in Kafka."""
    return "" if host in _ANYWHERE else host


def is_loopback(host: str) -> bool:
    """Returns True if only this machine can reach `host`. Names other than localhost count as reachable."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def endpoints_of(
    listeners: Sequence[str],
    advertised: Sequence[str] | None,
    protocol_map: str,
    controllers: Iterable[str] = (),
    *,
    insecure: bool = False,
    knows_clients: Callable[[ListenerEndpoint], bool] = lambda endpoint: endpoint.uses_sasl,
    between_nodes: str = "",
    sources: Mapping[str, str] | None = None,
) -> tuple[ListenerEndpoint, ...]:
    """Validates the listener settings, and returns the endpoints. Raises `ConfigError`.

    `knows_clients` returns True if a listener authenticates every client, by SASL or mTLS. The listener named
    `between_nodes` comes first, because brokers connect to the first one. `sources` maps each key to its origin.
    """
    origins = sources or {}
    source, advertised_source = origins.get("listeners", ""), origins.get("advertised.listeners", "")
    protocols = _protocols(protocol_map, origins.get("listener.security.protocol.map", ""))
    skipped = {name.upper() for name in controllers}
    split = (_split("advertised.listeners", each, advertised_source) for each in advertised or ())
    told = {name: (host, port) for name, host, port in split}
    endpoints: list[ListenerEndpoint] = []
    for text in listeners:
        name, host, port = _split("listeners", text, source)
        if name in skipped:
            continue
        protocol = protocols.get(name)
        if protocol is None:
            raise ConfigError(
                "listeners",
                text,
                f"no security protocol for the listener name {name}; add {name}:PLAINTEXT to "
                "listener.security.protocol.map.",
                source,
            )
        endpoint = ListenerEndpoint(name, protocol, host, port, host, port)
        if not insecure and not is_loopback(host) and (lack := lack_of(endpoint, knows_clients(endpoint))):
            raise ConfigError(
                "listeners",
                text,
                f"{host or 'every address'} can be reached from other hosts, and {protocol} {lack}. Use SASL_SSL, or "
                "SSL with ssl.client.auth=required; or listen on 127.0.0.1; or accept the risk with --insecure "
                "(sprawl.insecure=true).",
                source,
            )
        advertised_host, advertised_port = told.pop(name, (host, port))
        if advertised_host in _ANYWHERE:
            raise ConfigError(
                "advertised.listeners",
                f"{name}://{address(advertised_host, advertised_port)}",
                "clients cannot connect to a wildcard address: set advertised.listeners to an address that they can "
                "reach.",
                advertised_source or source,
            )
        if any(one.name == name for one in endpoints):
            raise ConfigError("listeners", text, f"the listener name {name} occurs twice.", source)
        if port and any((one.host, one.port) == (host, port) for one in endpoints):
            raise ConfigError("listeners", text, f"the address {address(host, port)} occurs twice.", source)
        endpoints.append(ListenerEndpoint(name, protocol, host, port, advertised_host, advertised_port))
    for name in told.keys() - skipped:
        raise ConfigError(
            "advertised.listeners", name, "this listener name is not in the `listeners` setting.", advertised_source
        )
    if not endpoints:
        problem = "at least one listener for clients is needed."
        if listeners:
            problem = (
                "only a controller listener is configured, but Sprawl has no dedicated controllers: the brokers "
                "elect one among themselves. Remove this node, or add a listener for clients."
            )
        raise ConfigError("listeners", ",".join(listeners), problem, source)
    return tuple(sorted(endpoints, key=lambda each: each.name != between_nodes.upper()))


def has_logins(listeners: str, protocol_map: str, client_auth: str) -> bool:
    """Returns True if the clients of some listener log in. Takes the settings as a running broker describes them."""
    by_name = _protocols(protocol_map, "")
    protocols = {by_name.get(name_of(listener), "") for listener in split_list(listeners)}
    return any(
        protocol.startswith("SASL") or (protocol == "SSL" and client_auth == "required") for protocol in protocols
    )


def lack_of(endpoint: ListenerEndpoint, knows_clients: bool) -> str:
    """Describes the protection that a listener lacks, or returns an empty string."""
    if not endpoint.encrypted:
        return "does not encrypt" if knows_clients else "neither encrypts nor authenticates"
    return "" if knows_clients else "accepts clients without authentication"


def http_address(
    text: str, *, setting: str = HTTP_LISTENER, insecure: bool = False, source: str = ""
) -> HttpAddress | None:
    """Returns the address of an HTTP server; None for empty text. Raises `ConfigError`."""
    if not text:
        return None
    match = _ADDRESS.fullmatch(text)
    if match is None or int(match[3]) > 65535:
        raise ConfigError(setting, text, "must be host:port, such as 127.0.0.1:9644.", source)
    host = match[2].strip("[]")
    if match[1] != "https" and not insecure and not is_loopback(host):
        raise ConfigError(
            setting,
            text,
            f"{host or 'every address'} can be reached from other hosts, and HTTP does not encrypt. Use https://, or "
            "127.0.0.1, or add the proxy that terminates TLS to sprawl.http.trusted.proxies, or accept the risk with "
            "--insecure (sprawl.insecure=true).",
            source,
        )
    return HttpAddress(host, int(match[3]), match[1] == "https")


def seeds_of(texts: Iterable[str], source: str = "") -> tuple[Seed, ...]:
    """Parses `host:port` seeds, and removes duplicates. Raises `ConfigError`."""
    seeds: list[Seed] = []
    for text in texts:
        match = _SEED.fullmatch(text)
        if match is None or not 0 < int(match[2]) <= 65535:
            raise ConfigError("sprawl.seeds", text, "must be host:port, such as 192.0.2.7:9092 or [::1]:9092.", source)
        seeds.append(Seed(match[1].strip("[]"), int(match[2])))
    return tuple(dict.fromkeys(seeds))


def name_of(listener: str) -> str:
    """Returns the name in `NAME://host:port`."""
    return listener.partition("://")[0].upper()


def _split(key: str, text: str, source: str) -> tuple[str, str, int]:
    match = _LISTENER.fullmatch(text)
    if match is None or int(match[3]) > 65535:
        raise ConfigError(
            key, text, "must be NAME://host:port, such as PLAINTEXT://127.0.0.1:9092 or PLAINTEXT://[::1]:9092.", source
        )
    return match[1].upper(), match[2].strip("[]"), int(match[3])


def _protocols(text: str, source: str) -> dict[str, str]:
    found = {name: name for name in PROTOCOLS}
    for item in split_list(text):
        name, _, protocol = (part.strip().upper() for part in item.partition(":"))
        if not name or protocol not in PROTOCOLS:
            raise ConfigError(
                "listener.security.protocol.map",
                item,
                f"must be NAME:PROTOCOL with a protocol of {', '.join(PROTOCOLS)}.",
                source,
            )
        found[name] = protocol
    return found


CONNECTION_LIMITS: Final = ("max.connections", "max.connection.creation.rate")
"""Dynamic per-listener limits, which apply in addition to the broker-wide ones."""
TLS_STORES: Final = (
    "ssl.keystore.type",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
    "ssl.key.password",
    "ssl.truststore.type",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.certificates",
)
"""Settings that can be changed for a single listener of one broker while it runs, because scripts renew certificates
that way."""
_LISTENER_KEY: Final = re.compile(
    r"listener\.name\.(?P<where>.+?)\.(?P<key>(?:ssl|sasl)\..+|connections\.max\.reauth\.ms|sprawl\.routing"
    rf"|sprawl\.trusted\.proxies|{'|'.join(map(re.escape, CONNECTION_LIMITS))})"
)


def plain_key(key: str) -> str | None:
    """Returns the setting that `key` sets for one listener, or for one SASL mechanism of it; None for other keys.

    `listener.name.NAME.KEY` wins over `KEY`, as in Kafka. Only settings of TLS and SASL, the limits on connections,
    the routing and the proxies can differ between listeners.
    """
    match = _LISTENER_KEY.fullmatch(key)
    return None if match is None else match["key"]


def is_for_one_of(listeners: Container[str], key: str) -> bool:
    """Returns False if a key is meant for a listener that is not among these names. Keys have them in lower case."""
    match = _LISTENER_KEY.fullmatch(key)
    return match is None or match["where"] in listeners or match["where"].rpartition(".")[0] in listeners


def settings_of_listener(given: Mapping[str, str], listener: str) -> dict[str, str]:
    """Returns the settings in `given` that are meant for this listener only, by their plain keys."""
    prefix = f"listener.name.{listener.lower()}."
    return {key.removeprefix(prefix): value for key, value in given.items() if key.startswith(prefix)}
