"""The settings of a link. They have the names of Kafka's client settings where those exist."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from typing import Any, Final

from sprawl.base.config.definitions import (
    BOOLEAN,
    LIST,
    LONG,
    PASSWORD,
    STRING,
    UNSET_OR_POSITIVE,
    Definition,
    InvalidValueError,
    attribute,
    definitions_of,
    one_of,
    parse_value,
    setting,
)
from sprawl.base.config.delays import PROGRESS_GROUP
from sprawl.base.config.listeners import split_address
from sprawl.base.contract.units import moment
from sprawl.base.wire.sasl import AWS_MSK_IAM, MECHANISMS, OAUTHBEARER
from sprawl.cluster.metadata.image import INTERNAL_TOPICS, METADATA_TOPIC, ConfigKind, MetadataImage, StoredSettings
from sprawl_protocol.errors import ApiError, ErrorCode

_NAME: Final = re.compile(r"[a-zA-Z0-9._-]{1,100}", re.ASCII)
_INTERNAL_GROUP_PREFIXES: Final = ("sprawl-table-", PROGRESS_GROUP)
"""Groups that track the progress of one cluster's own work."""
FORWARD: Final = "forward"
_SERVICE_TOPIC_PATTERN: Final = re.compile(
    r"(__amazon_msk_|_confluent[-_](?!ksql)|_{1,2}redpanda\.|__strimzi|strimzi\.cruisecontrol\.|__(Kafka)?CruiseControl"
    r"|__remote_log_metadata$|__internal_confluent_).*"
)
"""Matches the internal topics of the source's brokers and their operator. ksqlDB's count as application topics."""


class _HasInstanceDict:
    """Gives settings with slots a `__dict__` too, for `cached_property`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkSettings(_HasInstanceDict):
    bootstrap_servers: tuple[str, ...] = setting(LIST, (), "Bootstrap servers of the source cluster, as `host:port`.")
    security_protocol: str = setting(
        STRING,
        "PLAINTEXT",
        "Security protocol of the source cluster's listener.",
        one_of("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"),
    )
    sasl_mechanism: str = setting(
        STRING,
        "",
        "SASL mechanism for authenticating to the source cluster.",
        one_of("", *MECHANISMS, OAUTHBEARER, AWS_MSK_IAM),
    )
    sasl_jaas_config: str = setting(
        PASSWORD, "", 'SASL credentials for the source cluster: `username="..." password="..."`.'
    )
    sasl_oauthbearer_token_endpoint_url: str = setting(
        STRING, "", "URL of the OAuth token endpoint from which the link obtains OAUTHBEARER tokens."
    )
    sasl_oauthbearer_client_credentials_client_id: str = setting(
        STRING, "", "Client ID of the link at the OAuth token endpoint."
    )
    sasl_oauthbearer_client_credentials_client_secret: str = setting(
        PASSWORD, "", "Client secret of the link at the OAuth token endpoint."
    )
    sasl_oauthbearer_scope: str = setting(STRING, "", "Scope that the link requests from the OAuth token endpoint.")
    ssl_truststore_certificates: str = setting(
        STRING,
        "",
        "CA certificates in PEM format for verifying the source cluster. Defaults to the CAs that the brokers trust.",
    )
    ssl_keystore_key: str = setting(
        PASSWORD, "", "Private key and certificate chain in PEM format, for mTLS to the source cluster."
    )
    ssl_endpoint_identification_algorithm: str = setting(
        STRING,
        "https",
        "With `https`, the certificates of the source's brokers must match their hostnames. Empty disables this check.",
        one_of("", "https"),
    )
    topics_include: tuple[str, ...] = setting(
        LIST, (".*",), "Regular expressions for the names of the topics to mirror."
    )
    topics_exclude: tuple[str, ...] = setting(
        LIST, (), "Regular expressions for topics not to mirror, even if they match `topics.include`."
    )
    groups_include: tuple[str, ...] = setting(
        LIST, (".*",), "Regular expressions for the consumer groups whose committed offsets are copied."
    )
    groups_exclude: tuple[str, ...] = setting(
        LIST,
        (),
        "Regular expressions for consumer groups whose offsets are not copied, even if they match `groups.include`.",
    )
    acls_include: tuple[str, ...] = setting(
        LIST, (), "Regular expressions for the principals whose ACL entries are copied, such as `User:.*`."
    )
    start: str = setting(
        STRING,
        "earliest",
        "Where new mirrors start: `earliest`, `latest`, or a time such as `2026-12-01T00:00Z`. Older records are "
        "skipped, except in compacted topics.",
    )
    writes: str = setting(
        STRING,
        "refuse",
        "How writes to mirrors are handled: `refuse` rejects them, and `forward` sends them to the source cluster, "
        "so that producers can switch clusters before the promotion.",
        one_of("refuse", "forward"),
    )
    bytes_per_second: int = setting(
        LONG, -1, "Maximum throughput of the whole link, in bytes/s. -1 means no limit.", UNSET_OR_POSITIVE
    )
    paused: bool = setting(BOOLEAN, False, "Pauses the link, so that it copies nothing until it is resumed.")

    @classmethod
    def of(cls, texts: Mapping[str, str]) -> LinkSettings:
        """Parses and validates a link's settings. Raises `ApiError` with INVALID_CONFIG."""
        values: dict[str, Any] = {}
        for name, text in texts.items():
            definition = LINK_DEFINITIONS.get(name)
            if definition is None:
                known = ", ".join(LINK_DEFINITIONS)
                raise _invalid(f"unknown link setting {name}; available: {known}")
            try:
                values[attribute(name)] = definition.parse(text)
            except InvalidValueError as problem:
                raise _invalid(f"{name}: {problem}") from None
        settings = cls(**values)
        if not settings.addresses:
            raise _invalid("bootstrap.servers is missing: specify the source cluster's brokers as HOST:PORT")
        _ = settings._topics, settings._groups, settings._principals, settings.start_ms
        return settings

    @classmethod
    def accepted(cls, texts: Mapping[str, str]) -> LinkSettings:
        """Parses stored settings, without those that this version does not know."""
        known = (name for name in texts if name in LINK_DEFINITIONS)
        values: dict[str, Any] = {
            attribute(name): parse_value(LINK_DEFINITIONS[name].type, texts[name]) for name in known
        }
        return cls(**values)

    @property
    def forwards(self) -> bool:
        return self.writes == FORWARD

    @property
    def encrypted(self) -> bool:
        return self.security_protocol.endswith("SSL")

    @property
    def uses_sasl(self) -> bool:
        return self.security_protocol.startswith("SASL")

    def for_client(self) -> dict[str, str]:
        """Returns the TLS and SASL settings as Kafka client properties."""
        names = [name for name in LINK_DEFINITIONS if name.startswith(("sasl.", "ssl."))]
        return {name: getattr(self, attribute(name)) for name in names}

    @cached_property
    def addresses(self) -> list[tuple[str, int]]:
        return [_parse_address(server) for servers in self.bootstrap_servers for server in servers.split()]

    @cached_property
    def _topics(self) -> _LinkNameFilter:
        return _LinkNameFilter.of("topics", self.topics_include, self.topics_exclude)

    @cached_property
    def _groups(self) -> _LinkNameFilter:
        return _LinkNameFilter.of("groups", self.groups_include, self.groups_exclude)

    @cached_property
    def _principals(self) -> _LinkNameFilter:
        return _LinkNameFilter.of("acls", self.acls_include, ())

    @cached_property
    def start_ms(self) -> int | None:
        """Returns the time of the first record to copy; None: all are copied."""
        if self.start == "earliest":
            return None
        try:
            time = datetime.fromisoformat(self.start)
        except ValueError:
            raise _invalid(f"start: {self.start!r} is not earliest, latest, or a time like 2026-12-01T00:00Z") from None
        return max(round(time.replace(tzinfo=time.tzinfo or UTC).timestamp() * 1000), 0)

    def follows_acls(self, principal: str) -> bool:
        return self._principals.match(principal)

    def follows(self, topic: str) -> bool:
        """Returns whether the link mirrors a topic.

        A service's internal topic needs its exact name in `topics.include`.
        """
        return self._topics.match(topic) and (not is_service_topic(topic) or topic in self.topics_include)

    def follows_group(self, group: str) -> bool:
        return self._groups.match(group) and not group.startswith(_INTERNAL_GROUP_PREFIXES)

    def excludes_group(self, group: str) -> bool:
        """Returns True for an application's group that the settings exclude."""
        return not self._groups.match(group) and not group.startswith(_INTERNAL_GROUP_PREFIXES)


@dataclass(frozen=True, slots=True)
class _LinkNameFilter:
    included: re.Pattern[str]
    excluded: re.Pattern[str] | None

    @classmethod
    def of(cls, kind: str, included: tuple[str, ...], excluded: tuple[str, ...]) -> _LinkNameFilter:
        """Compiles the include and exclude patterns. Raises `ApiError`."""
        exclusions = _any_of(f"{kind}.exclude", excluded) if excluded else None
        return cls(_any_of(f"{kind}.include", included), exclusions)

    def match(self, name: str) -> bool:
        if self.included.fullmatch(name) is None:
            return False
        return self.excluded is None or self.excluded.fullmatch(name) is None


LINK_DEFINITIONS: Final[Mapping[str, Definition]] = definitions_of(LinkSettings)


def has_link(image: MetadataImage, name: str) -> bool:
    return bool(image.config(ConfigKind.LINK, name))


def stored_link(image: MetadataImage, name: str) -> StoredSettings:
    """Returns a link's unparsed settings. Raises `ApiError` if there is no such link."""
    settings = image.config(ConfigKind.LINK, name)
    if not settings:
        known = ", ".join(sorted(image.configured(ConfigKind.LINK))) or "none"
        raise ApiError(ErrorCode.RESOURCE_NOT_FOUND, f"Link {name!r} does not exist; available: {known}.")
    return settings


def link_settings(image: MetadataImage, name: str) -> LinkSettings:
    """Returns the settings with their secrets still sealed. Raises `ApiError` if there is no such link."""
    return stored_link(image, name).parsed(LinkSettings.accepted)


def is_followed(settings: LinkSettings, topic: str) -> bool:
    return topic not in INTERNAL_TOPICS and topic != METADATA_TOPIC and settings.follows(topic)


def is_reserved_by_link(image: MetadataImage, topic: str) -> bool:
    """Returns True if a link would follow a topic of this name.

    Such a topic is never auto-created here, because the source may have it.
    """
    return any(is_followed(link_settings(image, name), topic) for name in image.configured(ConfigKind.LINK))


def is_service_topic(topic: str) -> bool:
    return _SERVICE_TOPIC_PATTERN.fullmatch(topic) is not None


def with_normalized_case(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Normalizes the values that Kafka's clients treat as case-insensitive, such as `HTTPS` and `sasl_ssl`."""
    normalizers: dict[str, Callable[[str], str]] = {
        "security.protocol": str.upper,
        "sasl.mechanism": str.upper,
        "ssl.endpoint.identification.algorithm": lambda value: "" if value.lower() == "none" else value.lower(),
    }
    return {
        name: normalizers[name](value) if name in normalizers and value else value for name, value in settings.items()
    }


def with_start_time(settings: Mapping[str, Any], now_ms: int) -> dict[str, Any]:
    """Replaces `start=latest` with the present time, so that later topics are copied whole."""
    now = moment(now_ms).isoformat(timespec="milliseconds")
    return {name: now if (name, value) == ("start", "latest") else value for name, value in settings.items()}


def check_link_name(name: str) -> None:
    """Validates a link name. Raises `ApiError`."""
    if not _NAME.fullmatch(name):
        raise _invalid(f"{name!r} is not a valid link name: use up to 100 letters, digits, '.', '_' and '-'")


def _parse_address(text: str) -> tuple[str, int]:
    host, port = split_address(text)
    if not host or port is None:
        raise _invalid(f"bootstrap.servers: {text!r} is not an address: use HOST:PORT, such as kafka-1:9092")
    return host, port


def _any_of(name: str, patterns: tuple[str, ...]) -> re.Pattern[str]:
    try:
        return re.compile("|".join(f"(?:{re.compile(pattern).pattern})" for pattern in patterns))
    except (re.error, OverflowError, RecursionError) as problem:
        raise _invalid(f"{name}: {','.join(patterns)} is not a regular expression: {problem}") from None


def _invalid(message: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_CONFIG, message)
