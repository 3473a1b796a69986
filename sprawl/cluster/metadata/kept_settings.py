"""The settings that determine where records are stored and for how long, as each broker has registered them.

They may be static settings, which the metadata would otherwise lack. They are compared when a broker joins and when a
topic changes, stored in the backup, and applied again by a restore or a recovery.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final, Self

import msgspec

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import attribute, definitions_of, parse_value, text_of
from sprawl.base.config.tables import can_write_tables
from sprawl.base.runtime.installation import is_installing
from sprawl.cluster.metadata.image import CLUSTER_WIDE, ConfigKind, MetadataImage
from sprawl.cluster.metadata.own_settings import setting_records, topics_that_set
from sprawl.cluster.metadata.records import MetadataRecord

KEPT_LABEL: Final = "SPRAWL-KEPT"
"""A pseudo-listener, like `HOST_LABEL`, that holds the broker's `KeptSettings` as JSON."""
UNCONFIRMED: Final = "sprawl.defaults.unconfirmed"
CONFIRM_COMMAND: Final = f"sprawl-admin config alter broker '' --unset {UNCONFIRMED}"


def _largest_limit(limits: Sequence[int]) -> int:
    return -1 if min(limits) < 0 else max(limits)


def _common_policies(policies: Sequence[tuple[str, ...]]) -> tuple[str, ...]:
    return tuple(word for word in policies[0] if all(word in policy for policy in policies))


_MOST_RETENTIVE: Final[Mapping[str, Callable[[Sequence[Any]], Any]]] = {
    "log.cleanup.policy": _common_policies,
    "log.retention.ms": _largest_limit,
    "log.retention.bytes": _largest_limit,
    "log.cleaner.delete.retention.ms": max,
    "log.cleaner.min.compaction.lag.ms": max,
    "log.cleaner.max.compaction.lag.ms": max,
    "log.cleaner.enable": all,
    "sprawl.tier.by.default": any,
    "offsets.retention.minutes": max,
    "sprawl.deleted.topic.retention.ms": max,
    "sprawl.tier.trash.ms": max,
}
"""For each default, a function that selects the brokers' value that retains the most data."""
_NAMES: Final = (*_MOST_RETENTIVE, "log.retention.minutes", "log.retention.hours")
_STATIC_ONLY: Final = ("log.cleaner.enable", "offsets.retention.minutes")


class KeptSettings(msgspec.Struct, frozen=True, omit_defaults=True):
    tier: str | None = None
    """`sprawl.tier.url`; None without a tier."""
    second_region: str = ""
    tables: str = ""
    writes_tables: bool = True
    """False if the broker lacks the optional libraries for tables."""
    defaults: dict[str, str] = {}
    """The defaults that were set at startup."""


def kept_label(config: BrokerConfig) -> str:
    settings = KeptSettings(
        tier=config.sprawl_tier_url if config.remote_log_storage_system_enable else None,
        second_region=config.sprawl_tier_replica_url,
        tables=config.table_url,
        writes_tables=is_installing("tables") or can_write_tables(),
        defaults={name: config.given[name] for name in _NAMES if name in config.given},
    )
    return msgspec.json.encode(settings).decode()


def kept_settings(image: MetadataImage) -> dict[int, KeptSettings]:
    """Returns the registered settings by broker.

    Versions up to 0.5.0 register none. Fenced brokers count, as they may return.
    """
    return {
        broker.id: msgspec.json.decode(label.host, type=KeptSettings)
        for broker in image.brokers.values()
        for label in broker.listeners
        if label.name == KEPT_LABEL
    }


def brokers_without_tier(image: MetadataImage) -> list[int]:
    return sorted(node for node, settings in kept_settings(image).items() if settings.tier is None)


def tiered_topics(image: MetadataImage) -> list[str]:
    return [topic.name for topic, settings in topics_that_set(image, "remote.storage.enable") if settings.is_tiered]


def defaults_by_broker(image: MetadataImage) -> dict[int, Mapping[str, Any]]:
    """Returns each broker's effective defaults, whether they are static or dynamic."""
    by_broker = {}
    for node, settings in kept_settings(image).items():
        texts = {
            **settings.defaults,
            **image.config(ConfigKind.BROKER, CLUSTER_WIDE),
            **image.config(ConfigKind.BROKER, str(node)),
        }
        by_broker[node] = _parse_defaults(tuple((name, texts[name]) for name in _NAMES if name in texts))
    return by_broker


@lru_cache(maxsize=64)
def _parse_defaults(texts: tuple[tuple[str, str], ...]) -> Mapping[str, Any]:
    definitions = definitions_of(BrokerConfig)
    overrides: dict[str, Any] = {
        attribute(name): parse_value(definitions[name].type, text)
        for name, text in texts
        if text or name == "log.cleanup.policy"
    }
    config = BrokerConfig(**overrides)
    values = {name: getattr(config, attribute(name)) for name in _MOST_RETENTIVE}
    return values | {"log.retention.ms": config.topic_defaults["retention_ms"]}


def cluster_defaults(image: MetadataImage) -> dict[str, str] | None:
    """Returns the defaults that retain everything that any broker retains, or None if a broker reports none."""
    nodes = defaults_by_broker(image).values()
    if not nodes or len(nodes) < len(image.brokers):
        return None
    return {name: text_of(choose([node[name] for node in nodes])) or "" for name, choose in _MOST_RETENTIVE.items()}


def differing_settings(image: MetadataImage) -> dict[str, dict[int, str]]:
    """Returns the values by broker, for each setting in which the brokers differ."""
    defaults = defaults_by_broker(image)
    values = defaultdict[str, dict[int, str]](dict)
    for node, settings in sorted(kept_settings(image).items()):
        stores = {
            "sprawl.tier.url": settings.tier,
            "sprawl.tier.replica.url": settings.second_region,
            "sprawl.table.url": settings.tables,
        }
        for name, value in {**stores, **defaults[node]}.items():
            values[name][node] = text_of(value) or "none"
    return {name: by_broker for name, by_broker in values.items() if len(set(by_broker.values())) > 1}


@dataclass(frozen=True, slots=True)
class InheritedDefaults:
    """The defaults of a lost cluster, as a restore or a recovery passes them on."""

    changes: Mapping[str, str]
    """Settings for all brokers."""
    report: Sequence[str]

    @classmethod
    def of(cls, former: Mapping[str, str] | None, survivors: Iterable[Mapping[str, Any]] = ()) -> Self:
        """Determines the cluster-wide settings that preserve the `former` defaults (see `cluster_defaults`).

        The brokers may next start either without settings or with those of the `survivors`.
        """
        suspension_notice = (
            f"Retention and compaction are suspended until you check the brokers' settings and run `{CONFIRM_COMMAND}`"
        )
        if former is None:
            return cls(
                {UNCONFIRMED: "true"},
                [f"The backup lacks the brokers' defaults, such as log.retention.ms. {suspension_notice}"],
            )
        possible_defaults = [_parse_defaults(()), *survivors]
        changes: dict[str, str] = {}
        report: list[str] = []
        for name, text in former.items():
            if name not in _MOST_RETENTIVE or all(text_of(defaults[name]) == text for defaults in possible_defaults):
                continue
            if name in _STATIC_ONLY:
                report.append(f"The cluster had {name}={text}: start each broker with this setting")
            else:
                changes[name] = text
                report.append(
                    f"The cluster had {name}={text}. It is now a cluster-wide dynamic setting, which overrides the "
                    "startup configuration"
                )
        if former.get("log.cleaner.enable") == "false":
            return cls(changes | {UNCONFIRMED: "true"}, [*report, suspension_notice])
        return cls(changes, report)

    @property
    def records(self) -> list[MetadataRecord]:
        return setting_records(ConfigKind.BROKER, CLUSTER_WIDE, self.changes)
