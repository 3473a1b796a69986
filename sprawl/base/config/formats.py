"""The topic settings that override the detected formats of keys and values."""

from __future__ import annotations

from enum import StrEnum
from typing import Final, NamedTuple

from sprawl.base.config.validation import SubjectStrategy

KEY_FORMAT: Final = "sprawl.key.format"
VALUE_FORMAT: Final = "sprawl.value.format"


class KeyFormat(StrEnum):
    AUTO = "auto"
    BYTES = "bytes"
    JSON = "json"
    SCHEMA = "schema"


class ValueFormat(StrEnum):
    AUTO = "auto"
    ROW = "row"
    DEBEZIUM = "debezium"


class KeySettings(NamedTuple):
    format: KeyFormat = KeyFormat.AUTO
    strategy: SubjectStrategy = SubjectStrategy.TOPIC

    @property
    def reports_changes(self) -> bool:
        """Returns True if keys with other fields may be a changed key, rather than different keys."""
        return self.format not in (KeyFormat.BYTES, KeyFormat.JSON)

    @property
    def may_have_schemas(self) -> bool:
        return self.format in (KeyFormat.AUTO, KeyFormat.SCHEMA)


DEFAULT_KEY_SETTINGS: Final = KeySettings()
