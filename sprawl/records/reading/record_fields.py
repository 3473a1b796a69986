"""The fields of a record as filters and masks see them: decoded by its schema, read as plain JSON, or else as text."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, Final

from sprawl.records.reading.loaded_codecs import LoadedCodecs, is_undecided
from sprawl.records.schemas.decoded_size import TooManyValues, check_json_size
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.exact_json import bytes_to_json, read_json
from sprawl.records.schemas.framing import RecordPart
from sprawl_protocol.records import Record

_JSON: Final = (b"{", b"[", b'"')


class FieldsOfRecord:
    def __init__(
        self,
        record: Record,
        partition: int = 0,
        decoded: Mapping[str, Any] = MappingProxyType({}),
        codecs: LoadedCodecs | None = None,
    ) -> None:
        """Wraps a record. `decoded` has its `key` and `value`, if they are already decoded."""
        self._record = record
        self._codecs = codecs
        self._known: dict[str, Any] = {"partition": partition, **decoded}
        self.problems: dict[RecordPart, str] = {}
        """Parts that may have fields, but were taken as text, with the reasons."""

    def field(self, name: str) -> Any:
        """Returns a top-level field, decoding it on first use. Raises `SchemaNeeded`."""
        if name not in self._known:
            match name:
                case "key" | "value":
                    self._known[name] = self._decoded(RecordPart(name))
                case "headers":
                    self._known[name] = {header: bytes_to_json(value) for header, value in self._record.headers}
                case _:
                    self._known[name] = getattr(self._record, name)
        return self._known[name]

    def _decoded(self, part: RecordPart) -> Any:
        stored = self._record.key if part is RecordPart.KEY else self._record.value
        if stored is None:
            return None
        if self._codecs is not None:
            try:
                return self._codecs.decode(self._record, part).value
            except SchemaError as problem:
                if is_undecided(problem) or isinstance(problem, TooManyValues):
                    self.problems[part] = str(problem)
        data = bytes(stored)
        if data.lstrip()[:1] in _JSON:
            try:
                check_json_size(data)
                return read_json(data.decode())
            except TooManyValues as problem:
                self.problems[part] = str(problem)
            except ValueError, RecursionError:
                pass  # text that only begins like JSON
        return bytes_to_json(data)
