"""Counts a key's values in stored batches, including aborted, undecided and trimmed ones."""

from __future__ import annotations

from base64 import b64encode
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Set
from typing import Final, NamedTuple

from sprawl.base.config.formats import KeySettings
from sprawl.base.contract.stored_keys import DamagedStrayFile, KeyInFiles, StoragePlace, StoredKeyQuery, StoredValues
from sprawl.base.runtime import Buffer
from sprawl.features.erasure.file_kinds import listed_separately
from sprawl.records.reading.batches import BatchPiece, pieces_of
from sprawl.records.reading.budget import LARGEST_RECORD
from sprawl.records.reading.left_out import LeftOut
from sprawl.records.reading.reader import RecordReader, resting
from sprawl.records.reading.subjects import origins_of
from sprawl.records.reading.wanted_key import WantedKey
from sprawl.records.schemas.framing import RecordPart
from sprawl.storage.cleanup.walking import whole_batches
from sprawl.tiers.diskless.objects import BadJournalObject
from sprawl.tiers.objects.errors import Corrupt, NotFound
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import Record, check_crc, headers

_MAX_LISTINGS: Final = 6
_MAX_GAPS: Final = 20
_MASKED_KEYS: Final = (
    "records with masked keys were not searched: run the check as a user with ALTER permission on the dead letters' "
    "original topics"
)
_STEP_BYTES: Final = 256 * 1024


class SearchedFile(NamedTuple):
    place: StoragePlace
    partition: int
    name: str


class KeyForm(NamedTuple):
    key: str
    schema_header: str | None

    @classmethod
    def of(cls, record: Record) -> KeyForm:
        header = dict(record.headers).get(RecordPart.KEY.header)
        return cls(b64encode(record.key or b"").decode(), None if header is None else b64encode(header).decode())


class KeyFindings:
    def __init__(
        self,
        node_id: int,
        reader: RecordReader,
        query: StoredKeyQuery,
        settings: KeySettings,
        origins: Set[str] | None = None,
    ) -> None:
        """With `origins`, only the dead letters of these topics count."""
        self._origins = origins
        self.node_id = node_id
        self._reader = reader
        self.run = reader.run
        """Runs one step of the search in a thread."""
        self._key = WantedKey(query.key, reader.codecs, query.forms, settings)
        self._values: dict[tuple[StoragePlace, int, KeyForm, str], StoredValues] = {}
        self._damaged: list[DamagedStrayFile] = []
        self._gaps: list[str] = []
        self._skipped_masked_keys = False
        self.removed_versions = 0

    def result(self) -> KeyInFiles:
        masked = [_MASKED_KEYS] if self._skipped_masked_keys else []
        return KeyInFiles(
            list(self._values.values()),
            [*self._gaps, *masked, *self._key.doubts()],
            self.removed_versions,
            damaged=self._damaged,
        )

    def record_gap(self, reason: str) -> None:
        if len(self._gaps) < _MAX_GAPS:
            self._gaps.append(f"broker {self.node_id}: {reason}")

    def record_damage(self, file: SearchedFile) -> None:
        self._damaged.append(DamagedStrayFile(self.node_id, file.partition, file.name))

    async def search_each(
        self, listing: Callable[[], Awaitable[Iterable[str]]], search: Callable[[str], Awaitable[None]]
    ) -> None:
        """Searches each listed file, and then lists again, because a file may have been replaced or renamed meanwhile.

        Files are searched in reverse order, because compaction merges segments into the first one.
        """
        seen: set[str] = set()
        for attempt in range(_MAX_LISTINGS):
            vanished = ""
            for name in sorted(set(await listing()) - seen, reverse=True):
                seen.add(name)
                try:
                    await search(name)
                except NotFound, FileNotFoundError:
                    vanished = name
                except (Corrupt, ProtocolError, BadJournalObject) as problem:
                    self.record_gap(f"{name} cannot be read: {problem}")
            if attempt and not vanished:
                return
        self.record_gap(f"files such as {vanished} were replaced during the search: try again")

    async def search_pieces(self, file: SearchedFile, pieces: AsyncIterator[Buffer]) -> None:
        """Searches a file in chunks, whose boundaries may split batches. Raises `ProtocolError`."""
        async for batches in whole_batches(pieces, self.run):
            await self.search_batches(file, batches)

    async def has_value(self, pieces: AsyncIterator[Buffer]) -> bool:
        """Returns True if a file has a value of the key, without adding it to the result. Raises `ProtocolError`."""
        return bool(await self.count_in_pieces(pieces))

    async def count_in_pieces(self, pieces: AsyncIterator[Buffer]) -> Counter[KeyForm]:
        """Counts the key's values in a file, without adding them to the result. Raises `ProtocolError`."""
        counts = Counter[KeyForm]()
        async for batches in whole_batches(pieces, self.run):
            counts += await self.count_values(batches)
        return counts

    async def count_values(self, batches: Buffer) -> Counter[KeyForm]:
        """Counts the key's values in the batches, by encoding of the key. Raises `ProtocolError`."""
        return (await self._scan(batches)).counts

    async def offsets_of_values(self, batches: Buffer) -> set[int]:
        """Returns the offsets of the key's values in the batches. Raises `ProtocolError`."""
        return set(await self.forms_of_values(batches))

    async def forms_of_values(self, batches: Buffer) -> dict[int, KeyForm]:
        """Returns the key's encoding in each of its values in the batches, by offset. Raises `ProtocolError`."""
        return (await self._scan(batches)).forms

    async def _scan(self, batches: Buffer) -> _BatchScan:
        scan = _BatchScan(memoryview(batches), self._values_in)
        while await self.run(scan.step):
            pass
        return scan

    async def search_batches(self, file: SearchedFile, batches: Buffer) -> None:
        """Adds the key's values in a file's batches to the results. Raises `ProtocolError`."""
        self.record_values(file, await self.count_values(batches))

    def record_values(self, file: SearchedFile, counts: Counter[KeyForm]) -> None:
        node = self.node_id if file.place == "disk" else None
        for form, count in counts.items():
            first = StoredValues(file.place, file.partition, node, form.key, form.schema_header, file.name)
            self._values.setdefault(
                (file.place, file.partition, form, listed_separately(file.name)), first
            ).records += count

    def _values_in(self, piece: BatchPiece | LeftOut) -> Iterator[Record]:
        records: Iterable[Record]
        if not isinstance(piece, LeftOut):
            records = resting(piece.records()) if self._must_read(piece) else ()
        elif piece.beginning is not None:
            records = [piece.beginning]
        else:
            raise ProtocolError(f"offset {piece.offset}: {piece.problem}")
        return (record for record in records if record.value is not None and self._matches(record))

    def _must_read(self, piece: BatchPiece) -> bool:
        """Returns True if the piece may have the key or a masked dead letter.

        Dead letters are read even without the key, because the warning about them would otherwise reveal it.
        """
        reads_letters = self._reader.mask is not None or self._origins is not None
        if reads_letters and piece.may_have_dead_letters():
            return True
        return self._origins is None and self._key.may_be_in(piece)

    def _matches(self, record: Record) -> bool:
        if self._origins is not None and self._origins.isdisjoint(origins_of(record)):
            return False
        if self._reader.hides_key_of(record):
            self._skipped_masked_keys = True
            return False
        return self._key.is_key_of(record)


class _BatchScan:
    """Counts the values of a key in steps of bounded decompressed size, because batches may expand a thousandfold."""

    def __init__(self, batches: memoryview, values_in: Callable[[BatchPiece | LeftOut], Iterable[Record]]) -> None:
        self.counts = Counter[KeyForm]()
        self.forms: dict[int, KeyForm] = {}
        self._values_in = values_in
        self._pieces = _checked_pieces(batches)
        self._current: BatchPiece | LeftOut | None = None
        """Stays set if a step needs a schema or a permission, so that the repeated step resumes here."""

    def step(self) -> bool:
        """Scans more records; returns False at the end. Runs in `RecordReader.run`. Raises `ProtocolError`."""
        scanned_bytes = 0
        while scanned_bytes < _STEP_BYTES:
            piece = self._current = self._current or next(self._pieces, None)
            if piece is None:
                return False
            values = list(self._values_in(piece))
            self.counts += Counter(map(KeyForm.of, values))
            self.forms.update((record.offset, KeyForm.of(record)) for record in values)
            scanned_bytes += _STEP_BYTES if isinstance(piece, LeftOut) else len(piece.content)
            self._current = None
        return True


def _checked_pieces(batches: memoryview) -> Iterator[BatchPiece | LeftOut]:
    for position, header in resting(headers(batches)):
        if not check_crc(batches, position, header):
            raise ProtocolError(f"the batch at offset {header.base_offset} has a wrong checksum")
        if header.record_count and not header.is_control:
            yield from pieces_of(batches[position : position + header.size], header, LARGEST_RECORD)
