"""One record in full, and the action that produces it again."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from sprawl.admin.tui.cells import (
    UNKNOWN,
    Styled,
    Tone,
)
from sprawl.admin.tui.listing import Row
from sprawl.admin.tui.record_selection import RecordSelection
from sprawl.admin.tui.record_text import Shape, line_of, lines_of
from sprawl.admin.tui.view import Change, ClusterAccess, Jump, Note, Plan, View, ViewContent
from sprawl.admin.tui.views.export import export_key
from sprawl.admin.tui.views.produce import writable_partitions
from sprawl.base.contract.plans import ActionPlan
from sprawl.base.contract.units import moment
from sprawl.operations.errors import NOT_FOUND, ClusterRefusedError
from sprawl.operations.offsets import Partition
from sprawl.operations.records.record_lines import Content, RecordLine, one_line
from sprawl.operations.records.record_reading import Reader
from sprawl.operations.records.record_writing import Writer
from sprawl.records.schemas.framing import RecordPart
from sprawl_protocol.compression import Codec
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record

_HEADERS: Final = 100
_MAX_FIELD_CHARACTERS: Final = 2000


class MessageView(View):
    name = "message"
    interval = 3600.0

    def __init__(self, part: Partition, record: Record | int, shape: Shape) -> None:
        """Shows a record that is already loaded, or fetches the one at an offset."""
        self._part = part
        self._record = record
        self._shape = shape

        topic, partition = part
        offset = record if isinstance(record, int) else record.offset
        self.selection = RecordSelection(topic, partition, offset=offset)
        self.title = record_name(part, offset)
        self.command = f"topic consume {topic} --partition {partition} --from {offset} --count 1 --format json"

    async def _load(self, access: ClusterAccess) -> Record:
        if not isinstance(self._record, int):
            return self._record

        for _, record in await Reader(access.session, {self._part: self._record}, committed=True).take(1):
            if record.offset == self._record:
                return record
        raise ClusterRefusedError(f"{self.title} has been deleted by retention or compaction.", NOT_FOUND)

    def _field(self, data: Buffer | None) -> str:
        text = line_of(data, self._shape, _MAX_FIELD_CHARACTERS)
        return UNKNOWN if text is None else text

    @property
    def identity(self) -> str:
        return f"{self.title} as {self._shape}"

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        record = await self._load(access)
        contents = await contents_of(access, self._part[0], record)
        size = "tombstone" if record.value is None else f"{len(record.value):,} bytes"
        key = self._field(readable(record.key, contents.get(RecordPart.KEY), self._shape))
        notes = [Note("Time", record_time(record.timestamp)), Note("Key", key)]
        for part, content in contents.items():
            if content.schema or content.problem:
                tone = Tone.WARNING if content.problem else Tone.PLAIN
                notes.append(Note(f"{part.capitalize()} schema", content.problem or content.schema, tone))
        notes += [Note("Header", f"{name}={self._field(value)}") for name, value in record.headers[:_HEADERS]]
        if len(record.headers) > _HEADERS:
            notes.append(Note("Header", f"and {len(record.headers) - _HEADERS:,} more", Tone.FAINT))
        value = readable(record.value, contents.get(RecordPart.VALUE), self._shape)
        body = tuple(lines_of(value, self._shape))
        return ViewContent(notes=tuple(notes), body=body, summary=Styled(size, Tone.FAINT))

    def jumps(self) -> Sequence[Jump]:
        shape = self._shape.next()
        return (
            Jump("f", f"as {shape}", lambda row, _: MessageView(self._part, self._record, shape), replaces=True),
            export_key("e", "export", lambda row: self.selection),
        )

    def changes(self) -> Sequence[Change]:
        return (Change("P", "produce again", self._again, "Target topic", lambda row: self._part[0], anywhere=True),)

    async def _again(self, access: ClusterAccess, row: Row, topic: str) -> Plan:
        record = await self._load(access)
        await writable_partitions(access, topic)
        line = RecordLine.of(record)
        return Plan(
            f"Produce this record to {topic}?",
            ActionPlan(
                [
                    f"{self.title}: key {self._field(record.key)}, {len(record.headers)} headers",
                    "It gets a new timestamp, and its key selects the partition.",
                ]
            ),
            f"{self.command} --raw | jq -c 'del(.timestamp, .partition)' "
            f"| sprawl-admin topic produce {topic} --format json",
            lambda access: Writer(access.session, topic, Codec.NONE).write([line]),
            f"Produced the record to {topic}.",
        )


async def contents_of(access: ClusterAccess, topic: str, record: Record) -> Mapping[RecordPart, Content]:
    return {} if access.schemas is None else await access.schemas.contents(topic, record)


def readable(data: Buffer | None, content: Content | None, shape: Shape) -> Buffer | None:
    """Returns the JSON of decoded data, unless bytes are wanted."""
    decoded = content is not None and content.schema and shape is not Shape.HEX
    return one_line(content.json).encode(errors="backslashreplace") if decoded and content is not None else data


def record_name(part: Partition, offset: int) -> str:
    return f"{part[0]}-{part[1]}@{offset}"


def record_time(timestamp: int) -> str:
    """Returns the record's timestamp in local time, which is also what the prompts accept."""
    return moment(timestamp).astimezone().isoformat(sep=" ", timespec="milliseconds")
