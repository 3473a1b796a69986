"""Repairs the files of the metadata log that its newest snapshot makes redundant, before the log is opened.

Recovery ends a log at its first damage. A sole voter could then not start, although it has all metadata.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from sprawl.base.reporting.repairs import FileRepairs
from sprawl.base.runtime import FileSystem
from sprawl.base.runtime.checksums import read_if_readable
from sprawl.cluster.metadata.image import METADATA_TOPIC, METADATA_TOPIC_ID
from sprawl.cluster.metadata.records import UnreadableRecordError
from sprawl.cluster.metadata.snapshots import read_snapshot
from sprawl.cluster.raft.metadata_log import snapshots_in
from sprawl.storage.files.directories import METADATA_FILE, directory_name, repair_metadata
from sprawl.storage.files.log_start_file import DamagedStartError, has_reset, record_start, saved_start
from sprawl.storage.files.segment import base_offsets_in, file_name
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import check_crc, headers

log = logging.getLogger(__name__)

_FOLDER: Final = directory_name(METADATA_TOPIC, 0)


def repair_topic_id(files: FileSystem, data_dir: str, repairs: FileRepairs) -> None:
    """Restores the topic ID, without which a WAL replay would skip the log. Raises `OSError`."""
    directory = f"{data_dir}/{_FOLDER}"
    if (
        files.exists(directory)
        and base_offsets_in(files, directory)
        and repair_metadata(files, directory, METADATA_TOPIC_ID)
    ):
        log.warning("%s/%s was damaged or missing; restored it", directory, METADATA_FILE)
        repairs.record(f"{_FOLDER}/{METADATA_FILE}", "the topic ID was damaged or missing; restored it")


def drop_damaged_prefix(files: FileSystem, data_dir: str, cluster_id: str, repairs: FileRepairs) -> None:
    """Starts the log at its newest snapshot if anything earlier is damaged. It blocks, and raises `OSError`."""
    directory = f"{data_dir}/{_FOLDER}"
    snapshot = max(snapshots_in(files, directory), default=None)
    if snapshot is None or has_reset(files, directory):
        return

    bases = base_offsets_in(files, directory)
    covered = [(base, end) for base, end in pairwise(bases) if end <= snapshot.end_offset]
    damage = next(_find_damage(files, directory, covered, snapshot.end_offset), None)
    if damage is None:
        return
    try:
        read_snapshot(read_if_readable(files, f"{directory}/{snapshot.file_name}"), snapshot, cluster_id)
    except UnreadableRecordError as error:
        log.error("%s: %s, and its snapshot cannot replace it: %s", directory, damage, error)
        return

    for base, _ in covered:  # first, because the disk may be full
        files.remove(f"{directory}/{file_name(base)}")
    record_start(files, directory, snapshot.end_offset)
    reason = f"{damage}; the log now starts at its snapshot at offset {snapshot.end_offset}"
    log.warning("%s: %s", directory, reason)
    repairs.record(_FOLDER, reason)


def _find_damage(files: FileSystem, directory: str, covered: list[tuple[int, int]], snapshot_end: int) -> Iterator[str]:
    try:
        if (start := saved_start(files, directory)) > snapshot_end:
            yield f"the log start offset {start} is past the newest snapshot"
    except DamagedStartError:
        yield "the file with the log start offset is damaged"

    for base, end in covered:
        if not _has_offsets(read_if_readable(files, f"{directory}/{file_name(base)}"), base, end):
            yield f"offsets {base} to {end - 1} are damaged or missing"


def _has_offsets(segment: bytes, offset: int, end: int) -> bool:
    try:
        for position, header in headers(segment):
            if header.base_offset != offset or not check_crc(segment, position, header):
                return False
            offset = header.next_offset
    except ProtocolError:
        return False
    return offset == end
