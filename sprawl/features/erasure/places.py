"""Finds a topic's files and objects by listing them, because no index or catalog covers orphans.

All functions raise `StoreError` or `OSError`.
"""

from __future__ import annotations

import posixpath
import re
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Set
from contextlib import closing, suppress
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.contract.stored_keys import StoragePlace
from sprawl.base.runtime import Buffer, File, FileSystem, Runtime
from sprawl.base.runtime.interface import is_damage
from sprawl.cluster.metadata.image import TopicIdPartition, TopicImage
from sprawl.features.erasure.file_kinds import is_set_aside
from sprawl.features.erasure.findings import KeyFindings, SearchedFile
from sprawl.storage.files.directories import DAMAGED_COPY
from sprawl.storage.files.intact_runs import BatchScanner
from sprawl.storage.files.segment import SUFFIX
from sprawl.tiers.bucket.trash import trashed_names
from sprawl.tiers.catalog.segments import LOG, partition_prefix
from sprawl.tiers.diskless.objects import ROOT as COORDINATOR_TOPICS
from sprawl.tiers.diskless.objects import JournalHeader, number_in
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import list_all, stream
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.identifiers import text_of

_PIECE_BYTES: Final = 1024 * 1024
_UPLOAD_SECONDS: Final = 10
_SEGMENT: Final = re.compile(r"([0-9]{20}).*\.log")
"""Also matches the start of the names of deleted segments, and of those that compaction writes."""


async def search_disk(
    findings: KeyFindings, runtime: Runtime, root: str, topic: TopicImage, partitions: Set[int]
) -> None:
    partition_of: dict[str, int] = {}

    async def listing() -> Iterable[str]:
        partition_of.update(await findings.run(partial(segment_files, runtime.files, root, topic, partitions)))
        return partition_of

    async def search(name: str) -> None:
        searched = SearchedFile("disk", partition_of[name], name)
        with closing(runtime.files.open(f"{root}/{name}")) as file:
            try:
                findings.record_values(searched, await findings.count_in_pieces(file_pieces(file)))
            except (ProtocolError, OSError) as problem:
                if isinstance(problem, OSError) and not is_damage(problem):
                    raise
                findings.record_gap(f"{name} cannot be read completely: {problem}")
                if is_set_aside(name):
                    findings.record_damage(searched)
                async for batches in intact_batches(file):
                    await findings.search_batches(searched, batches)

    await findings.search_each(listing, search)


async def file_pieces(file: File) -> AsyncIterator[Buffer]:
    size = file.size
    for start in range(0, size, _PIECE_BYTES):
        yield await file.read(start, min(_PIECE_BYTES, size - start))


def segment_path(path: str) -> str:
    """Returns the path of a segment without a suffix such as `.damaged`."""
    directory, name = posixpath.split(path)
    match = _SEGMENT.search(name)
    assert match is not None, f"{path} was listed as a segment"
    return f"{directory}/{match[1]}{SUFFIX}"


async def intact_batches(file: File) -> AsyncIterator[bytes]:
    """Yields the batches with a valid checksum in chunks, including those after any damage."""
    chunk = bytearray()
    async for _, _, batch in BatchScanner(file).batches(0, file.size):
        chunk += batch
        if len(chunk) >= _PIECE_BYTES:
            yield bytes(chunk)
            chunk.clear()
    if chunk:
        yield bytes(chunk)


def segment_files(files: FileSystem, root: str, topic: TopicImage, partitions: Set[int]) -> dict[str, int]:
    """Returns the partition of each file: in replicas, in directories that were set aside, and of truncated records."""
    replica = rf"{re.escape(topic.name)}-([0-9]+)"
    aside = rf".*-([0-9]+)\.{re.escape(text_of(topic.id))}.*"
    cut = rf"cut\.{topic.id.hex}\.([0-9]+)\..*"
    pattern = re.compile(f"{replica}|{aside}|{cut}")
    segments: dict[str, int] = {}
    for name in files.list(root):
        match = pattern.fullmatch(name)
        if match is not None and (partition := int(match[1] or match[2] or match[3])) in partitions:
            with suppress(FileNotFoundError):  # the next listing has its new name
                nested = [inner for inner in files.list(f"{root}/{name}") if match[3] or inner == DAMAGED_COPY]
                if DAMAGED_COPY in nested:
                    copies = files.list(f"{root}/{name}/{DAMAGED_COPY}")
                    nested += [f"{DAMAGED_COPY}/{copy}" for copy in copies if "." not in copy]
                for directory in [name, *(f"{name}/{inner}" for inner in nested)]:
                    names = filter(_SEGMENT.search, files.list(f"{root}/{directory}"))
                    segments.update((f"{directory}/{segment}", partition) for segment in names)
    return segments


async def search_bucket(
    findings: KeyFindings,
    store: ObjectStore,
    place: StoragePlace,
    key: TopicIdPartition,
    uploading: Callable[[], Set[str]],
) -> None:
    """Searches a partition's segments in a bucket, including the trash.

    It first waits for uploads in progress (`uploading`), because they may contain values that are no longer on disk.
    """
    prefix = partition_prefix(*key)

    async def unfinished() -> set[str]:
        return {*uploading(), *(upload.key for upload in await store.uploads(prefix))}

    awaited = await unfinished()
    for _ in range(_UPLOAD_SECONDS):
        if awaited:
            await sleep(1)
            awaited &= await unfinished()
    if awaited:
        findings.record_gap(f"the upload of {min(awaited)} to the {place} is unfinished, and cannot be searched")
    trashed = {name + LOG for name in await trashed_names(store, prefix)}

    async def listing() -> list[str]:
        return [listed.key async for listed in list_all(store, prefix) if listed.key.endswith(LOG)]

    async def search(name: str) -> None:
        file = SearchedFile("trash" if name in trashed else place, key[1], name)
        await findings.search_pieces(file, stream(store, name, piece_bytes=4 * _PIECE_BYTES))

    await findings.search_each(listing, search)


async def search_journals(findings: KeyFindings, store: ObjectStore, topic_id: UUID) -> None:
    async def record(name: str, partition: int, batches: Buffer) -> None:
        await findings.search_batches(SearchedFile("journal", partition, name), batches)

    await visit_journals(findings, store, topic_id, record)


async def visit_journals(
    findings: KeyFindings, store: ObjectStore, topic_id: UUID, visit: Callable[[str, int, Buffer], Awaitable[None]]
) -> None:
    """Calls `visit` with the object's name, the partition and the batches of each of the topic's parts."""
    names = [listed.key async for listed in list_all(store, COORDINATOR_TOPICS) if number_in(listed.key) is not None]

    async def listing() -> list[str]:
        return names  # later objects have only later records

    async def search(name: str) -> None:
        content = memoryview(await store.get(name))
        header, positions = await findings.run(partial(JournalHeader.parse, content))
        for part, start in zip(header.parts, positions, strict=True):
            if part.topic_id == topic_id:
                await visit(name, part.partition, content[start : start + part.size])

    await findings.search_each(listing, search)
