"""Encodes the objects of a journal. It does no I/O.

    journal/<journal>/000000000017      object 17: a header, then the batches of one partition after the other
    journal/<journal>/start             number of the first object that partitions need

The header is JSON, prefixed with its size and checksum. It lists the offsets and the checksum of each partition's part,
so that a reader can fetch a single part. An object with no partitions and the flag `seal` ends the journal.

A journal is valid under these rules:

1. Only keys of the forms above belong to journals. Other objects are ignored.
2. An object number never changes its content. It is written only if it is free, with the same bytes on every retry.
3. An object is intact if the checksums of its header and of each part match. A damaged object is never skipped.
4. Objects count from `start` in numerical order, up to the seal or the first free number.
5. Objects may exist past the end, because several are written concurrently, and are ignored. If the `stored` field of
   one shows that the missing number was stored, the journal has lost that object and is not read.
6. `start` only increases, and does so before the objects below it are deleted. A seal below `start` is ignored.
7. The parts of one section are contiguous: each starts at the offset at which the previous one ended.
8. `__sprawl_tier` identifies the section with a partition's newest records. Without that topic, it is the section with
   the highest leader epoch and, among those, the highest end offset. Earlier records are in the tier's segments.

`writer.py` maintains rules 2 and 6, `tails.py` checks 1 and 3 to 6, `tail_copy.py` checks 7, and
`sprawl/tiers/restore/restore.py` applies 8.
"""

from __future__ import annotations

import json
import re
import struct
from collections.abc import Container, Iterable
from dataclasses import dataclass
from typing import Final, Self
from uuid import UUID

from crc32c import crc32c

from sprawl.base.runtime import Buffer
from sprawl.tiers.objects.errors import MALFORMED_JSON

ROOT: Final = "journal/"
_PREFIX: Final = struct.Struct(">8sII")
"""Magic bytes, then size and CRC-32C of the header."""
_MAGIC: Final = b"SPRAWLJ\x01"
_DIGITS: Final = 12
_NAME: Final = re.compile(r"[0-9]+-[0-9]+-[0-9a-f]+")
"""Id and epoch of the node, and random digits."""


class BadJournalObject(Exception):
    """The bytes are not those of a journal's object, or are damaged."""

    def __init__(self, reason: str, key: str = "") -> None:
        super().__init__(reason)
        self.key = key


@dataclass(frozen=True, slots=True)
class JournalPart:
    """The records of one partition in an object."""

    section: int
    """Number of the partition's section in the journal."""
    topic: str
    topic_id: UUID
    partition: int
    base_offset: int
    end_offset: int
    """Exclusive. The next part of the section begins here."""
    size: int
    crc32c: int
    leader_epoch: int = -1
    """Epoch of the log's last record. A later section of the partition has a higher one, or the same records."""

    def pack(self) -> str:
        return (
            f'[{self.section},{json.dumps(self.topic)},"{self.topic_id}",{self.partition},'
            f"{self.base_offset},{self.end_offset},{self.size},{self.crc32c},{self.leader_epoch}]"
        )


@dataclass(frozen=True, slots=True)
class JournalHeader:
    journal: str
    number: int
    parts: tuple[JournalPart, ...] = ()
    seal: bool = False
    stored: int = 0
    """All objects below this number were stored when this one was closed."""

    def pack(self, parts: Iterable[str] | None = None) -> bytes:
        """Serializes the header. Callers that serialize many parts incrementally pass the results as `parts`."""
        packed = ",".join(part.pack() for part in self.parts) if parts is None else ",".join(parts)
        fields = {"version": 1, "journal": self.journal, "number": self.number}
        fields |= {"seal": True} if self.seal else {"stored": self.stored}
        raw = f'{json.dumps(fields, separators=(",", ":"))[:-1]},"parts":[{packed}]}}'.encode()
        return _PREFIX.pack(_MAGIC, len(raw), crc32c(raw)) + raw

    @classmethod
    def parse(cls, raw: Buffer, sections: Container[int] | None = None) -> tuple[Self, list[int]]:
        """Returns the header with the parts of some sections, or of all, and the positions of their batches.

        Raises `BadJournalObject`."""
        end = header_end(raw)
        body = bytes(memoryview(raw)[_PREFIX.size : end])
        if len(body) != end - _PREFIX.size or crc32c(body) != _PREFIX.unpack_from(raw)[2]:
            raise BadJournalObject("its header is damaged")
        try:
            fields = json.loads(body)
            if fields["version"] != 1:
                raise BadJournalObject(f"it was written by a newer Sprawl, in format version {fields['version']}")
            parts, positions = list[JournalPart](), list[int]()
            for each in fields["parts"]:
                if sections is None or each[0] in sections:  # an object may have parts of thousands of others
                    section, topic, topic_id, *numbers = each
                    parts.append(JournalPart(int(section), str(topic), UUID(topic_id), *map(int, numbers)))
                    positions.append(end)
                end += int(each[6])
            seal, stored = bool(fields.get("seal", False)), int(fields.get("stored", 0))
            return cls(str(fields["journal"]), int(fields["number"]), tuple(parts), seal, stored), positions
        except MALFORMED_JSON as error:
            raise BadJournalObject(f"its header cannot be read: {error!r}") from error


def header_end(raw: Buffer) -> int:
    """Returns the size of prefix and header. Raises `BadJournalObject`."""
    if len(raw) < _PREFIX.size or bytes(memoryview(raw)[: len(_MAGIC)]) != _MAGIC:
        raise BadJournalObject("it is not a diskless journal object")
    return _PREFIX.size + int(_PREFIX.unpack_from(raw)[1])


def key_of(journal: str, number: int) -> str:
    return f"{ROOT}{journal}/{number:0{_DIGITS}d}"


def start_key(journal: str) -> str:
    return f"{ROOT}{journal}/start"


def seal_of(journal: str) -> bytes:
    """Returns the object that ends a journal. All others are larger."""
    return JournalHeader(journal, -1, seal=True).pack()


def number_in(key: str) -> int | None:
    """Returns the number of an object by its key; None for other keys."""
    name = key.rpartition("/")[2]
    return int(name) if len(name) == _DIGITS and name.isascii() and name.isdigit() else None


def journal_in(key: str) -> str | None:
    """Returns the journal to which an object belongs; None for objects that another program put."""
    name, number = key.removeprefix(ROOT).partition("/")[0], number_in(key)
    own = start_key(name) if number is None else key_of(name, number)
    return name if key == own and _NAME.fullmatch(name) else None
