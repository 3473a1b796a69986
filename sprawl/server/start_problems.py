"""Finds, for `sprawl config check`, the invalid settings that startup would detect only when it uses them.

It reads files, but does not open ports, contact servers or change anything.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from itertools import combinations
from pkgutil import resolve_name

from sprawl.base.config.broker import BROKER_DEFINITIONS, BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.listeners import HTTP, HTTP_LISTENER, REGISTRY_LISTENER
from sprawl.base.reporting.webhook import Webhook
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.certificates import Certificates
from sprawl.node.initial_users import read_users
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.settings import registry_settings
from sprawl.server.data_directory import read_secret
from sprawl.server.features import INSTALLED_FEATURES
from sprawl.tiers.objects.urls import parse_url

_Check = Callable[[], object]
"""Raises `ConfigError`."""
_ALL_ADDRESSES = ("", "0.0.0.0")  # noqa: S104 - named in order to be compared


def start_problems(config: BrokerConfig) -> list[ConfigError]:
    """Returns all problems, while a start stops at the first."""
    problems = [*_tier_problems(config), *_port_problems(config)]
    with closing(RealRuntime()) as runtime:
        for check in (*_certificate_checks(config, runtime), *_value_checks(config, runtime)):
            try:
                check()
            except ConfigError as problem:
                problems.append(problem)
    return list({str(problem): problem for problem in problems}.values())


def _certificate_checks(config: BrokerConfig, runtime: Runtime) -> Iterator[_Check]:
    certificates = Certificates(config, runtime)
    for endpoint in config.endpoints:
        if endpoint.encrypted:
            yield partial(certificates.of_listener, endpoint.name, config.asks_for_certificate(endpoint))
    if any(address.encrypted for address in config.http_listeners):
        yield partial(certificates.of_listener, HTTP, config.http_asks_for_certificate)


def _value_checks(config: BrokerConfig, runtime: Runtime) -> Iterator[_Check]:
    readers: dict[str, Callable[[str], object]] = {
        "sprawl.initial.users.file": lambda path: read_users(path, runtime),
        "sprawl.cluster.secret.file": read_secret,
        "sprawl.table.url": parse_url,
        "sprawl.alerts.webhook.url": lambda url: Webhook(url, "", runtime),
        "sprawl.schema.registry.url": _check_server_urls,
        "sprawl.connect.url": _check_server_urls,
    }
    for manifest in INSTALLED_FEATURES:
        readers |= {key: partial(_check_file, check, runtime) for key, check in manifest.file_checks.items()}
    if config.remote_log_storage_system_enable:
        readers |= {"sprawl.tier.url": parse_url, "sprawl.tier.replica.url": parse_url}
    return (partial(_check_value, config, key, reader) for key, reader in readers.items() if config.value_of(key))


def _check_file(check: str, runtime: Runtime, path: str) -> None:
    """The check receives the file's content, and a function that reads the files that it refers to."""
    resolve_name(check)(runtime.files.read_bytes(path), runtime.files.read_bytes)


def _check_value(config: BrokerConfig, key: str, reader: Callable[[str], object]) -> None:
    try:
        reader(config.value_of(key))
    except ConfigError:
        raise
    except (OSError, ValueError, SchemaError) as problem:
        raise _error(config, key, f"{problem}.") from None


def _check_server_urls(urls: str) -> None:
    if registry_settings({"schema.registry.url": urls}) is None:
        raise ValueError("it contains no address")


def _tier_problems(config: BrokerConfig) -> Iterator[ConfigError]:
    if not config.remote_log_storage_system_enable:
        return
    if config.seeds and not config.sprawl_tier_url:
        yield _error(config, "sprawl.tier.url", "use a URL that all brokers of the cluster can reach.")
    if config.sprawl_tier_url and config.sprawl_tier_url.rstrip("/") == config.sprawl_tier_replica_url.rstrip("/"):
        yield _error(config, "sprawl.tier.replica.url", "must differ from sprawl.tier.url.")


def _port_problems(config: BrokerConfig) -> Iterator[ConfigError]:
    http = {HTTP_LISTENER: config.http, REGISTRY_LISTENER: config.registry_http}
    bound = [("listeners", endpoint.host, endpoint.port) for endpoint in config.endpoints]
    bound += [(key, address.host, address.port) for key, address in http.items() if address is not None]
    for (first_key, first_host, first_port), (key, host, port) in combinations(bound, 2):
        overlap = host == first_host or host in _ALL_ADDRESSES or first_host in _ALL_ADDRESSES
        if port and port == first_port and overlap:
            yield _error(config, key, f"{first_key} already uses port {port}.")


def _error(config: BrokerConfig, key: str, problem: str) -> ConfigError:
    value = "(hidden)" if BROKER_DEFINITIONS[key].sensitive or key.endswith(".url") else config.given.get(key)
    return ConfigError(key, value, problem, config.sources.get(key, ""))
