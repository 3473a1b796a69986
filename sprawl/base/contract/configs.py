"""Settings of topics, brokers and groups, and subscriptions to the metrics of clients."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Struct

from sprawl.base.contract.fields import Spec

SETTING_SOURCES: Final = {1: "topic", 2: "broker", 3: "cluster", 4: "file", 5: "default", 6: "logger", 8: "group"}
"""Sources of a value, by Kafka's numbers."""


class SettingValue(Struct):
    name: Annotated[str, "Kafka's name of the setting."]
    value: Annotated[str | None, "The value; null if it is sensitive or not set."]


class DescribedSetting(SettingValue):
    """A row of `config describe`."""

    default: str | None
    set_by: str
    read_only: bool


class SettingDetails(SettingValue):
    source: Annotated[str, "Source of the value.", Spec(choices=(*SETTING_SOURCES.values(), "unknown"))]
    read_only: bool
    sensitive: bool


class ListedSubscription(Struct):
    name: str
    metrics: str
    interval_ms: int
    match: str
