"""Broker settings for the HTTP listeners: metrics, alerts, the console and the schema registry."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final
from urllib.parse import quote, unquote

from sprawl.base.config.definitions import INT, LIST, PASSWORD, STRING, Allowed, at_least, parses, setting
from sprawl.base.contract.units import timestamp_text

_PREFIX: Final = re.compile(r"(?!/(?:v1|console|iceberg|subjects|schemas|config)(?:/|$))(?:/\w[\w.~-]*)*/?", re.ASCII)
PATH_PREFIX: Final = Allowed(
    "a path such as /kafka that does not begin with /v1, /console, /iceberg, /subjects, /schemas or /config",
    lambda path: _PREFIX.fullmatch(path) is not None,
)
ADDRESS_RANGES: Final = Allowed("a list of IP addresses or ranges", lambda value: parses(_address_range, *value))


@dataclass(frozen=True, kw_only=True)
class HttpConfig:
    sprawl_http_listener: str = setting(
        STRING,
        "",
        "Address of the console, HTTP API, schema registry, status and metrics: `host:port` or `https://host:port`. "
        "An empty value disables the HTTP listener. If not set, `sprawl start` uses 127.0.0.1 and the first "
        "listener's port plus 552 (9644 for 9092), if the resulting port is free.",
    )
    sprawl_http_names: tuple[str, ...] = setting(
        LIST,
        (),
        "Additional hostnames that an unauthenticated, local HTTP listener accepts, such as a proxy's "
        "`kafka.example.com`. Other names are rejected to prevent DNS rebinding attacks.",
    )
    sprawl_http_trusted_proxies: tuple[str, ...] = setting(
        LIST,
        (),
        "IP addresses or ranges of proxies, such as `10.0.0.0/8`, whose `X-Forwarded-For`, `X-Forwarded-Proto` and "
        "`X-Forwarded-Host` headers are trusted. These proxies may terminate TLS for the HTTP listener.",
        ADDRESS_RANGES,
    )
    sprawl_http_path_prefix: str = setting(
        STRING,
        "",
        "Path prefix under which a proxy exposes the HTTP listener, such as `/kafka`. All routes are served with and "
        "without it. Defaults to the prefix in `sprawl.openid.redirect.url`, if any.",
        PATH_PREFIX,
    )
    sprawl_metrics_series_max: int = setting(
        INT, 1000, "Maximum number of label sets per metric. Further series are aggregated under `other`.", at_least(1)
    )
    sprawl_alerts_webhook_url: str = setting(
        PASSWORD,
        "",
        "URL that receives alerts in Alertmanager's webhook format, or empty for none. The value is hidden, because "
        "such URLs often contain a secret.",
    )
    sprawl_alerts_silenced: tuple[str, ...] = setting(
        LIST,
        (),
        "Alerts that are withheld from the webhook until the given time, as `NAME@TIME` or `NAME/SUBJECT@TIME`. "
        "Change this list with `sprawl-admin alert silence`.",
        Allowed("a list of NAME@TIME or NAME/SUBJECT@TIME", lambda value: parses(AlertSilence.parse, *value)),
        dynamic=True,
    )
    sprawl_masked_fields: tuple[str, ...] = setting(
        LIST,
        (),
        "Record fields that the console and the HTTP API mask, except for users who may alter the topic. Each entry "
        "is `TOPIC:PATH`, such as `customers.*:value.card.number`. Requires an authorizer. Masks are not access "
        "control: Kafka clients receive complete records.",
        Allowed("a list of TOPIC:PATH", lambda value: parses(MaskedField.parse, *value)),
        dynamic=True,
    )
    sprawl_schema_registry_url: str = setting(
        PASSWORD,
        "",
        "URL of an external schema registry for validation, tables, the console and commands: `http://HOST:PORT`, or "
        "`http://USER:PASSWORD@HOST:PORT` with credentials. Defaults to the built-in registry.",
    )
    confluent_schema_registry_url: str = setting(PASSWORD, "", "Alias of `sprawl.schema.registry.url`.")
    sprawl_schema_registry_listener: str = setting(
        STRING,
        "",
        "Additional address that serves only the schema registry: `host:port` or `https://host:port`, such as "
        "`127.0.0.1:8081`. If empty, the registry is available only on the HTTP listener.",
    )
    sprawl_connect_url: str = setting(
        PASSWORD,
        "",
        "URLs of the Kafka Connect workers for the console and alerts, separated by commas: `http://HOST:PORT`, "
        "or `http://USER:PASSWORD@HOST:PORT` with credentials. Empty disables the integration.",
    )


def _address_range(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    """Parses an IP address or a CIDR range. Raises `ValueError`."""
    return ipaddress.ip_network(text, strict=False)


@dataclass(frozen=True, slots=True)
class AlertSilence:
    """One silence, as the setting `sprawl.alerts.silenced` stores it: `NAME/SUBJECT@TIME`.

    The subject is encoded as in a URL, because names of topics and groups may contain any character. Without a subject,
    the silence is for all alerts of that name.
    """

    name: str
    subject: str
    """Empty: all subjects."""
    until_ms: int

    def __str__(self) -> str:
        until = timestamp_text(self.until_ms).replace("+00:00", "Z")
        return f"{self.name}{'/' if self.subject else ''}{quote(self.subject, safe='')}@{until}"

    @classmethod
    def parse(cls, text: str) -> AlertSilence:
        """Parses `NAME@TIME` or `NAME/SUBJECT@TIME`. Raises `ValueError`."""
        what, _, until = text.strip().rpartition("@")
        name, _, subject = what.partition("/")
        if not name:
            raise ValueError(f"{text}: expected a silence as NAME@TIME or NAME/SUBJECT@TIME")
        moment = datetime.fromisoformat(until)
        if moment.tzinfo is None:
            moment = moment.replace(tzinfo=UTC)
        return cls(name, unquote(subject), int(moment.timestamp() * 1000))


def silenced_until(silences: Iterable[AlertSilence], name: str, subject: str, now_ms: int) -> int | None:
    """Returns the end of the longest silence that covers the alert; None if it is not silenced."""
    ends = [silence.until_ms for silence in silences if silence.name == name and silence.subject in ("", subject)]
    last = max(ends, default=0)
    return last if last > now_ms else None


_PARTS: Final = ("key", "value", "headers")


@dataclass(frozen=True, slots=True)
class MaskedField:
    """A field that the console and the HTTP API hide, as the setting `sprawl.masked.fields` names it."""

    topic: str
    """Topic name. A trailing `*` makes it a prefix."""
    part: str
    """`key`, `value` or `headers`."""
    steps: tuple[str, ...] = ()
    """Path of the field within the part; empty for the whole part."""

    @classmethod
    def parse(cls, text: str) -> MaskedField:
        """Parses `TOPIC:PATH`. Raises `ValueError`."""
        topic, found, path = text.strip().rpartition(":")
        part, *steps = path.split(".")
        if not found or not topic or part not in _PARTS or not all(steps):
            raise ValueError(f"{text}: expected a masked field as TOPIC:PATH, such as customers.*:value.card.number")
        return cls(topic, part, tuple(steps))

    def is_in(self, topic: str) -> bool:
        return topic.startswith(self.topic[:-1]) if self.topic.endswith("*") else topic == self.topic
