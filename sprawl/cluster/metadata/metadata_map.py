"""Typed maps for Sprawl's own state in the metadata, such as slow disks, wanted replicas and deleted topics.

An older broker stops at an unknown record type. Entries are therefore stored as `BROKER_LOGGER` settings, which every
release preserves without reading them. A module declares its map once:

    SLOW = MetadataMap("slow disks", key_type=int, value_type=int)

A `str` is stored unchanged, a `UUID` as 32 hexadecimal digits, and any other type as JSON.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, cast
from uuid import UUID

import msgspec

from sprawl.cluster.metadata.image import NO_RESOURCES, ConfigKind, MetadataImage, StoredSettings
from sprawl.cluster.metadata.records import ConfigRecord, MetadataRecord

_KIND: Final = ConfigKind.BROKER_LOGGER


@dataclass(frozen=True, slots=True)
class MetadataMap[K, V]:
    """A typed map in the metadata. Its name, prefix and types are stored, and must not change."""

    name: str
    """Must contain a space, because names without one are reserved for links."""
    key_type: type[K]
    value_type: type[V]
    prefix: str = ""
    """Prefix of each stored key, if several maps share the name."""

    def get(self, image: MetadataImage, key: K) -> V | None:
        text = image.config(_KIND, self.name).get(self.prefix + _encode(key, self.key_type))
        return None if text is None else _decode(text, self.value_type)

    def read(self, image: MetadataImage) -> dict[K, V]:
        return {
            _decode(key.removeprefix(self.prefix), self.key_type): _decode(text, self.value_type)
            for key, text in image.config(_KIND, self.name).items()
            if key.startswith(self.prefix)
        }

    def put(self, key: K, value: V | None) -> MetadataRecord:
        """Returns the record that stores a value. None removes the key."""
        text = None if value is None else _encode(value, self.value_type)
        return self._record(self.prefix + _encode(key, self.key_type), text)

    def clear(self, image: MetadataImage) -> list[MetadataRecord]:
        return [self._record(key, None) for key in image.config(_KIND, self.name) if key.startswith(self.prefix)]

    def _record(self, key: str, text: str | None) -> MetadataRecord:
        return ConfigRecord(resource_type=_KIND, resource_name=self.name, name=key, value=text)


def all_map_entries(image: MetadataImage) -> Mapping[str, StoredSettings]:
    """Returns the stored maps by name. If two images return the same object, their entries are equal.

    Entries may have been added and removed in between. To detect that, compare `image.maps_version`.
    """
    return image.configs.get(_KIND, NO_RESOURCES)


def _encode[V](value: V, kind: type[V]) -> str:
    if kind is str:
        return cast(str, value)
    return cast(UUID, value).hex if kind is UUID else msgspec.json.encode(value).decode()


def _decode[V](text: str, kind: type[V]) -> V:
    if kind is str:
        return cast(V, text)
    return cast(V, UUID(text)) if kind is UUID else msgspec.json.decode(text, type=kind)
