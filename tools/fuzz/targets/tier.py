"""Objects of the cloud tier, the records of its topic, and other records that a client with access may write."""

from __future__ import annotations

import json
import struct
from random import Random
from types import SimpleNamespace
from typing import Any, Final
from uuid import UUID

from crc32c import crc32c

from sprawl.broker.events.event_log import event_in
from sprawl.intelligence.load import report
from sprawl.intelligence.load.meter import PartitionTraffic
from sprawl.operations.cluster.events import parsed_event
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.transactions import TransactionIndexEntry
from sprawl.tiers.backup.backup import (
    BackedPartition,
    BackedSegment,
    BackedTopic,
    BadBackup,
    ClusterBody,
    GroupsBody,
    LogExtent,
    NodeBody,
    SchemasBody,
    Section,
    TierBody,
)
from sprawl.tiers.backup.backup_reading import body_of
from sprawl.tiers.catalog.catalog import Catalog, Entry, SegmentState
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.manifest import BadSegment, Chunk, Manifest, Origin
from sprawl.tiers.catalog.records import RecordKind, TierRecord
from sprawl.tiers.catalog.segments import TierSegment
from sprawl.tiers.catalog.snapshot import CatalogPart, SnapshotPart, join
from sprawl.tiers.diskless.objects import BadJournalObject, JournalHeader, JournalPart
from sprawl.tiers.objects.errors import StoreError
from sprawl.tiers.objects.marker import Marker
from sprawl_protocol.records import Record, build_batch, read_header, stamp
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker
from tools.fuzz.targets.batches import NOW_MS
from tools.fuzz.verdicts import FuzzTarget

_TOPIC: Final = UUID(int=7)
_BODIES: Final = (ClusterBody, TierBody, NodeBody, GroupsBody, SchemasBody)


def _segment(rng: Random) -> TierSegment:
    base = rng.randrange(100)
    return TierSegment(f"segment-{rng.randrange(4)}", base, base + 100, 5000, NOW_MS, ((1, base), (2, base + 50)), 99)


# -- manifests ---------------------------------------------------------------------------------------------------


def _read_manifest(data: bytes) -> None:
    manifest = Manifest.parse(data)
    assert Manifest.parse(manifest.pack()) == manifest


def _sample_manifest(rng: Random) -> bytes:
    origin = Origin("cluster", "orders", _TOPIC, 3, 6, {"retention.ms": "5"}, 4, 1, NOW_MS)
    chunks = tuple(Chunk(rng.getrandbits(32), 1000 * number, number, NOW_MS) for number in range(rng.randrange(4)))
    aborted = (TransactionIndexEntry(7, 1, 5, 9),) * rng.randrange(2)
    return Manifest(origin, _segment(rng), 5, 1000, chunks, rng.choice((None, b"states")), aborted).pack()


# -- the tier's topic --------------------------------------------------------------------------------------------


def _read_records(data: bytes) -> None:
    """Applies one record per line."""
    catalogs = Catalogs()
    for line in data.splitlines():
        catalogs.apply(TierRecord.parse(line))
    for key in catalogs.keys():  # noqa: SIM118
        _use(catalogs[key])


def _use(catalog: Catalog) -> None:
    _ = catalog.chain, catalog.start_offset, catalog.end_offset, catalog.size_bytes
    catalog.at_or_after(50)
    catalog.epochs()


def _sample_records(rng: Random) -> bytes:
    segment = _segment(rng)
    kinds = [RecordKind.CLAIM, RecordKind.COPY_STARTED, RecordKind.COPY_FINISHED, rng.choice(list(RecordKind))]
    with_segment = (RecordKind.COPY_STARTED, RecordKind.COPY_FINISHED)
    return b"\n".join(
        TierRecord(
            kind,
            _TOPIC,
            0,
            1,
            1,
            NOW_MS,
            "token",
            segment if kind in with_segment else None,
            "" if kind in with_segment else segment.id,
            offset=rng.choice((-1, 50)),
        ).pack()
        for kind in kinds
    )


def _read_snapshot(data: bytes) -> None:
    for catalog in join([SnapshotPart.parse(data)]).values():
        _use(catalog)


def _sample_snapshot(rng: Random) -> bytes:
    states = rng.choices(list(SegmentState), k=rng.randrange(4))
    entries = tuple(Entry(_segment(rng), state, 1, NOW_MS, 90) for state in states)
    return SnapshotPart("token", 100, 0, 1, (CatalogPart((_TOPIC, 0), 3, 0, 0, entries),)).pack()


def _read_journal(data: bytes) -> None:
    """Packs the header anew, because it has a checksum."""
    raw = struct.pack(">8sII", b"SPRAWLJ\x01", len(data), crc32c(data)) + data
    header, positions = JournalHeader.parse(raw)
    assert positions[:1] in ([], [len(raw)])
    assert JournalHeader.parse(header.pack())[0] == header


def _sample_journal(rng: Random) -> bytes:
    parts = tuple(
        JournalPart(section, "orders", _TOPIC, section, 5, 5 + rng.randrange(1, 9), 100, rng.getrandbits(32))
        for section in range(rng.randrange(4))
    )
    return JournalHeader("1-7-aa", rng.randrange(99), parts, seal=not parts).pack()[16:]


# -- backups -----------------------------------------------------------------------------------------------------


def _read_section(data: bytes) -> None:
    Section.parse(data, "backup")


def _sample_section(rng: Random) -> bytes:
    return Section("cluster", "cluster", rng.randrange(9), NOW_MS, {"topics": []}).pack()


def _read_body(data: bytes) -> None:
    """Packs the body anew, because a section has a checksum. The first byte is the kind of section."""
    try:
        body = json.loads(data[1:])
    except ValueError, RecursionError:
        raise BadBackup("no JSON") from None
    section = Section.parse(Section("name", "cluster", 1, NOW_MS, body).pack(), "backup")
    body_of(section, _BODIES[data[0] % len(_BODIES)].from_json)


def _sample_body(rng: Random) -> bytes:
    key = (_TOPIC, 0)
    bodies: tuple[Any, ...] = (
        ClusterBody((BackedTopic("orders", _TOPIC, (1, 2), 3, {"a": "b"}),), {4: {"1": {"c": "d"}}}, 1000),
        TierBody((BackedPartition(key, 3, (BackedSegment(_segment(rng), 90),)),)),
        NodeBody((LogExtent(key, 3, 0, 100),)),
        GroupsBody(((b"key", b"value"),)),
        SchemasBody(BackedTopic("_schemas", _TOPIC, (1,), 3, {}), b"batches"),
    )
    number = rng.randrange(len(bodies))
    return bytes([number]) + json.dumps(bodies[number].to_json()).encode()


def _read_marker(data: bytes) -> None:
    Marker.parse(data, "bucket")


# -- other records and states ------------------------------------------------------------------------------------


def _read_event(data: bytes) -> None:
    """Reads an event as the controller and `sprawl-admin` do."""
    if not event_in(data) or parsed_event(data) is None:
        raise ValueError("no event")


def _sample_load(rng: Random) -> bytes:
    carried = {(_TOPIC, index): PartitionTraffic(*rng.choices(range(1000), k=4)) for index in range(rng.randrange(4))}
    lags = {(_TOPIC, 0): 5, (_TOPIC, 1): None}
    span: Any = SimpleNamespace(seconds=60.0, used=0.1, partitions=carried, lags=lags)
    return report.pack(1, 28_000_000, span)


def _sample_states(rng: Random) -> bytes:
    states = ProducerStates()
    for number in range(rng.randrange(1, 6)):
        if number and rng.random() < 0.5:
            batch = build_marker(TransactionMarker(rng.random() < 0.5, 3), 7, 0, NOW_MS)
        else:
            record = Record(0, NOW_MS, None, b"value")
            batch = build_batch([record], producer_id=7, producer_epoch=0, base_sequence=number, transactional=True)
        stamp(batch, 0, number, 0)
        states.observe(read_header(batch), batch, 0, NOW_MS)
    return states.dump()


TARGETS: Final = (
    FuzzTarget("manifests", _read_manifest, (BadSegment,), _sample_manifest),
    FuzzTarget("tier-records", _read_records, (ValueError,), _sample_records),
    FuzzTarget("tier-snapshots", _read_snapshot, (ValueError,), _sample_snapshot),
    FuzzTarget("journal-headers", _read_journal, (BadJournalObject,), _sample_journal),
    FuzzTarget("backup-sections", _read_section, (BadBackup,), _sample_section),
    FuzzTarget("backup-bodies", _read_body, (BadBackup,), _sample_body),
    FuzzTarget(
        "bucket-markers", _read_marker, (StoreError,), lambda rng: Marker("cluster", NOW_MS, ("former",)).pack()
    ),
    FuzzTarget("events", _read_event, (ValueError,), lambda rng: b'{"id":"1","time":5,"kind":"joined"}'),
    FuzzTarget("load-reports", report.parse, (ValueError,), _sample_load),
    FuzzTarget("producer-states", ProducerStates.load, (ValueError,), _sample_states),
)
