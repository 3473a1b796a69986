"""Keeps all state of a single broker in the object store, so that it needs no volume.

At startup, it rebuilds an empty or outdated data directory from the store. It then makes the broker's internal logs
durable there: metadata, committed offsets, transactions, and the tier's catalog.

    node/current.json            identifies the journal and the copy of the current run
    node/files/<id>              a copy of the directory's files
    journal/<journal>/...        batches appended to the logs since that copy (`writer.py`)

Startup seals the previous run's journal, writes its copy and its batches into the directory, and stores a new copy. It
then replaces `current.json` if that is unchanged, and otherwise starts over. A broker that is still running elsewhere
hits the seal with its next record, and stops permanently once `current.json` refers to another run. If several brokers
start concurrently, exactly one ends up serving, and the others report why they do not.
"""

from __future__ import annotations

import asyncio
import io
import json
import logging
import posixpath
import tarfile
from asyncio.tasks import sleep
from collections.abc import Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from itertools import count
from typing import Any, Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.identity import (
    CACHE_FILE,
    COPY_FILE,
    LOCK_FILE,
    SECRET_FILE,
    STATE_FILE,
    establish,
    new_secret,
    open_kept_twice,
)
from sprawl.base.config.topics import Durability, TopicConfig
from sprawl.base.runtime import Runtime, SmallState
from sprawl.base.runtime.interface import is_directory
from sprawl.base.runtime.tasks import cancel_all, until_first_ends
from sprawl.cluster.metadata.image import INTERNAL_TOPICS, METADATA_TOPIC
from sprawl.cluster.metadata.voters import NOBODY, load_quorum_state, store_quorum_state
from sprawl.storage.log.log import Log
from sprawl.storage.manager import logs_to_restore
from sprawl.tiers.diskless.objects import BadJournalObject, JournalPart
from sprawl.tiers.diskless.tail_copy import write_now
from sprawl.tiers.diskless.tails import parts_of, seal
from sprawl.tiers.diskless.writer import JOURNAL_POLICY, JournalLimits, JournalWriter
from sprawl.tiers.objects.deletion import delete_objects, without_history
from sprawl.tiers.objects.errors import (
    MALFORMED_JSON,
    ForeignBucket,
    NotFound,
    PreconditionFailed,
    StoreError,
    StoreUnavailable,
)
from sprawl.tiers.objects.marker import can_change_silently, read_marker, reject_other_cluster
from sprawl.tiers.objects.opening import OpenStore, open_store
from sprawl.tiers.objects.probe import check_conditions
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.urls import BadUrl
from sprawl_protocol.errors import ApiError
from sprawl_protocol.records import headers

log_ = logging.getLogger(__name__)

_CURRENT: Final = "node/current.json"
_FILES: Final = "node/files/"
_STATE: Final = "state.json"
"""The rows of `node.sqlite` in a copy. The file itself may change while it is read."""
_LEFT_OUT: Final = ("acknowledged", ".deleted", "-delete", "-stray", ".damaged", ".cleaned")
"""Suffixes of the files that a copy omits."""
_KEPT: Final = (LOCK_FILE, CACHE_FILE, "lost+found")
"""Names in the data directory that a start does not replace."""
_FORMATTED: Final = (SECRET_FILE, STATE_FILE, COPY_FILE)
"""Files that `sprawl format` makes."""
_OWN_TOPICS: Final = INTERNAL_TOPICS | {METADATA_TOPIC}
_OBJECTS: Final = 500
"""Number of journal objects after which a new copy is stored, which bounds the replay at startup."""
_POLL_SECONDS: Final = 10.0
_COPY_TRIES: Final = 5
_SURELY_OLDER_MS: Final = 600_000
"""Exceeds the clock skew between a store's servers."""
_RETRY_SECONDS: Final = 2.0
_TAKEOVER_SECONDS: Final = 60.0
"""Time in which a node that has sealed a journal should have replaced `current.json`."""
_CACHED: Final = replace(TopicConfig(), retention_ms=-1, retention_bytes=-1, sprawl_durability=Durability.DISK)


class TakenOver(Exception):
    """Another node has taken over the state in the bucket."""

    def __init__(self, url: str) -> None:
        super().__init__(
            f"another broker has taken over the state in {url}, so this one is stopping: only one broker may run with "
            "sprawl.diskless.node=true and this URL. Give each broker its own sprawl.tier.url, or stop one of them"
        )


@dataclass(frozen=True, slots=True)
class _Current:
    journal: str
    files: str

    def pack(self) -> bytes:
        return json.dumps({"version": 1, "journal": self.journal, "files": self.files}).encode()


class StoredNode:
    def __init__(
        self, runtime: Runtime, node_id: int, directory: str, store: ObjectStore, limits: JournalLimits
    ) -> None:
        self._runtime = runtime
        self._node_id = node_id
        self._directory = directory
        self._store = store
        self._numbers = count(1)
        self._etag: str | None = None
        """Etag of `current.json`."""
        self._files = ""
        journal = f"{node_id}-0-{runtime.token_bytes(8).hex()}"
        self.writer = JournalWriter(journal, store, runtime, limits, _no_wait, self._has_state)

    # -- starting -------------------------------------------------------------------------------------------------

    async def restore(self) -> None:
        """Builds the data directory, which must be locked. Raises `ConfigError`, `StoreError`, `BadJournalObject`,
        `ApiError`, `OSError`."""
        self._mark_directory()
        former = await self._read_current()
        try:
            await self._take_over(former)
        except (BadJournalObject, NotFound, TakenOver) as problem:
            if not isinstance(problem, TakenOver) and await self._read_current() == former:
                raise
            raise StoreUnavailable("another broker has just replaced it") from None

    async def _take_over(self, former: _Current | None) -> None:
        if former is not None:
            until = await seal(self._store, former.journal)
            packed = await self._store.get(former.files)
            await self._runtime.in_thread(lambda: self._unpack(bytes(packed)))
            batches = await self._replay(former.journal, until)
            log_.info("broker state restored from %s, with %d batches of its journal", self._store.url, batches)
        with closing(open_kept_twice(self._runtime, self._directory)) as state:
            if former is None:
                # Another cluster would delete this node's journal.
                await reject_other_cluster(self._store, self._found(state))
                await self._reject_lost_state()
            await check_conditions(self._store, self._runtime.token_bytes(8).hex())
            await self._store_copy(state)
        await self._delete_copies("" if former is None else former.files)

    async def _reject_lost_state(self) -> None:
        """Rejects a bucket that has a marker but no broker state. Raises `StoreError`.

        A broker writes the marker only after it has stored its state, which a stale cache on disk must not replace.
        """
        if await read_marker(self._store) is not None:
            raise StoreError(
                f"{_CURRENT} is missing in {self._store.url}, although this broker has used the bucket",
                "Restore the object from an older version or a copy of the bucket, or use `sprawl-admin cluster "
                "restore`",
            )

    def _mark_directory(self) -> None:
        """Marks the directory as a cache, unless it has files that startup would destroy. Raises `ConfigError`."""
        files, root = self._runtime.files, self._directory
        if files.exists(f"{root}/{CACHE_FILE}"):
            return
        if foreign := [name for name in files.list(root) if name not in (*_KEPT, *_FORMATTED)]:
            raise ConfigError(
                "log.dirs",
                root,
                f"has files that the broker would delete at startup, such as {foreign[0]}. With "
                "sprawl.diskless.node=true, use an empty directory.",
            )
        files.write_atomic(f"{root}/{CACHE_FILE}", b"A start replaces this directory by what is in the object store.\n")

    def _found(self, state: SmallState) -> str:
        """Gives the node its identity and secret, so that the first copy has them. Returns the cluster's id."""
        identity = establish(state, self._runtime, node_id=self._node_id)
        files, secret = self._runtime.files, f"{self._directory}/{SECRET_FILE}"
        if not files.exists(secret):
            files.write_atomic(secret, new_secret(self._runtime))
        return identity.cluster_id

    async def _has_state(self, key: str) -> bool:
        """Verifies that the store contains both the broker's state and `key`.

        Raises `NotFound` while a directory is unmounted, so that the journal waits until it is mounted again.
        """
        if can_change_silently(self._store):
            await self._store.head(_CURRENT)
            await self._store.head(key)
        return True

    async def _read_current(self) -> _Current | None:
        try:
            info = await self._store.head(_CURRENT)
            raw = await self._store.get(_CURRENT, etag=info.etag)
        except NotFound:
            return None
        except PreconditionFailed:
            raise StoreUnavailable(f"{_CURRENT} in {self._store.url} was replaced while it was read") from None
        self._etag = info.etag
        try:
            fields = json.loads(raw)
            return _Current(str(fields["journal"]), str(fields["files"]))
        except MALFORMED_JSON as problem:
            raise StoreError(f"{_CURRENT} in {self._store.url} cannot be read: {problem!r}") from problem

    def _unpack(self, packed: bytes) -> None:
        """Replaces the directory's contents. Runs in a thread."""
        files, root = self._runtime.files, self._directory
        for name in files.list(root):
            if name in _KEPT:
                continue
            if is_directory(files, f"{root}/{name}"):
                files.remove_tree(f"{root}/{name}")
            else:
                files.remove(f"{root}/{name}")
        with tarfile.open(fileobj=io.BytesIO(packed), mode="r:gz") as archive:
            for member in archive:
                content = archive.extractfile(member)
                data = b"" if content is None else content.read()
                if member.name == _STATE:
                    self._write_state(json.loads(data))
                    continue
                path = f"{root}/{member.name}"
                files.make_dirs(posixpath.dirname(path))
                file = files.open(path, create=True)
                file.append([data])
                file.close()

    def _write_state(self, rows: Mapping[str, Any]) -> None:
        with closing(open_kept_twice(self._runtime, self._directory)) as state:
            state.update(rows)

    async def _replay(self, journal: str, until: int) -> int:
        """Appends the batches that the copy lacks. Returns their number."""
        batches = 0
        async with logs_to_restore(self._runtime, self._directory) as logs:
            async for loaded in parts_of(self._store, journal, until, None):
                for part, data in loaded:
                    log = await logs.open(part.topic_id, part.topic, part.partition, _CACHED)
                    batches += _append_new(log, part, data)
                await sleep(0)
            epoch = max((log.epochs.latest for log in logs.logs if log.topic == METADATA_TOPIC), default=0)
        with closing(open_kept_twice(self._runtime, self._directory)) as state:
            known = load_quorum_state(state)
            if known.epoch < epoch:
                store_quorum_state(state, replace(known, epoch=epoch, leader_id=NOBODY, voted_id=NOBODY, begun=True))
        return batches

    # -- running --------------------------------------------------------------------------------------------------

    def keep_log(self, log: Log) -> None:
        """Attaches a log to the journal. Its records are durable once they are stored there."""
        self.writer.begin(next(self._numbers), log)

    async def run(self, state: SmallState) -> str:
        """Runs until the broker must restart, and returns the reason. Raises `TakenOver`."""
        copying = asyncio.create_task(self._copy_for_ever(state), name="copy broker state")
        writing = asyncio.create_task(self.writer.run(), name="node journal")
        try:
            await until_first_ends(copying, writing)
        except ApiError as problem:
            return (
                "the cache of this broker's state on the disk is damaged, so the state must be read from the store: "
                f"{problem}"
            )
        finally:
            await cancel_all((copying, writing))
        return await self._until_replaced()

    async def _until_replaced(self) -> str:
        """Waits for the node that has sealed the journal. Returns the reason to start again if it does not finish its
        own start. Raises `TakenOver`."""
        deadline = self._runtime.clock.monotonic() + _TAKEOVER_SECONDS
        while self._runtime.clock.monotonic() < deadline:
            try:
                await self._read_own()
            except StoreError as problem:
                log_.warning("cannot read %s, retrying: %s", _CURRENT, problem)
            await sleep(_RETRY_SECONDS)
        return (
            f"another broker started to take over the state in {self._store.url}, but did not finish: restart this "
            "broker to resume writes"
        )

    async def _copy_for_ever(self, state: SmallState) -> None:
        while True:
            await sleep(_POLL_SECONDS)
            try:
                # Without new records, this broker would never hit the seal, and would keep serving consumers.
                if (await self._store.head(_CURRENT)).etag != self._etag:
                    await self._read_own()
                if self.writer.kept < _OBJECTS:
                    continue
                former, number = self._files, self.writer.next_number
                await self._store_copy(state)
                await self.writer.trim(lambda stored, number=number: stored.end > number, self._read_own)  # type: ignore[misc]
                await self._delete_copies(former)
            except (StoreError, OSError) as problem:
                log_.warning("cannot store a new copy of the broker's state, retrying: %s", problem)

    async def _store_copy(self, state: SmallState) -> None:
        """Uploads a copy of the broker's state, and makes it current with a conditional write.

        Raises `TakenOver`, `StoreError`, `OSError`.
        """
        rows = dict(state)
        packed = await self._runtime.in_thread(lambda: self._pack(rows))
        files = f"{_FILES}{self._runtime.token_bytes(8).hex()}"
        await self._store.put(files, packed, if_absent=True)
        current = _Current(self.writer.journal, files).pack()
        try:
            info = await self._store.put(_CURRENT, current, if_absent=self._etag is None, if_match=self._etag)
        except PreconditionFailed:
            try:
                await self._read_own()
            except TakenOver:
                await delete_objects(self._store, [files], without_history)  # no `current.json` has named it
                raise
            info = await self._store.put(_CURRENT, current, if_match=self._etag)
        self._etag, self._files = info.etag, files

    async def _read_own(self) -> None:
        """Rereads `current.json`, which this broker may have written in a put whose response was lost.

        Raises `TakenOver`, `StoreError`.
        """
        found = await self._read_current()
        if found is None or found.journal != self.writer.journal:
            raise TakenOver(self._store.url)
        self._files = found.files

    async def journals(self) -> frozenset[str]:
        """Returns the journal with the present state. Raises `StoreError`; `ForeignBucket` if it is another node's."""
        try:
            await self._read_own()
        except TakenOver as reason:
            raise ForeignBucket(str(reason)) from reason
        return frozenset({self.writer.journal})

    async def _delete_copies(self, former: str) -> None:
        """Deletes the former copy, and those of starts that failed. Raises `StoreError`.

        A start that stored an older copy than the present one cannot succeed: `current.json` has changed since.
        """
        found = {each.key: each.modified_ms for each in (await self._store.list(_FILES)).objects}
        limit = found.get(self._files, 0) - _SURELY_OLDER_MS
        older = [key for key, time_ms in found.items() if key == former or time_ms < limit]
        await delete_objects(self._store, older, self._read_own)

    def _pack(self, rows: Mapping[str, Any]) -> bytes:
        """Copies the files of the node's own logs. Runs in a thread, while the logs grow."""
        for _ in range(_COPY_TRIES):
            with suppress(FileNotFoundError):  # a segment was deleted meanwhile
                return self._pack_once(rows)
        raise OSError(f"the files in {self._directory} change too fast to be copied")

    def _pack_once(self, rows: Mapping[str, Any]) -> bytes:
        files, root, packed = self._runtime.files, self._directory, io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=1) as archive:

            def add(name: str, data: bytes) -> None:
                member = tarfile.TarInfo(name)
                member.size = len(data)
                archive.addfile(member, io.BytesIO(data))

            add(_STATE, json.dumps(rows).encode())
            if files.exists(f"{root}/{SECRET_FILE}"):
                add(SECRET_FILE, files.read_bytes(f"{root}/{SECRET_FILE}"))
            for directory in files.list(root):
                if directory.rpartition("-")[0] in _OWN_TOPICS:
                    for name in files.list(f"{root}/{directory}"):
                        if not name.endswith(_LEFT_OUT):
                            add(f"{directory}/{name}", files.read_bytes(f"{root}/{directory}/{name}"))
        return packed.getvalue()


async def restored_node(
    config: BrokerConfig, runtime: Runtime, opened: OpenStore | None
) -> tuple[StoredNode, ObjectStore]:
    """Returns the node once its directory is complete, and the open store. If given, `opened` replaces `open_store`.

    Waits for a store that does not respond. Raises `ConfigError`, `OSError`.
    """
    url, setting = config.sprawl_tier_url, "sprawl.tier.url"
    try:
        store = await (opened or open_store)(url, runtime)
    except (BadUrl, StoreError) as problem:
        raise ConfigError(setting, url, str(problem)) from problem
    while True:
        node = StoredNode(runtime, config.id, config.data_dir, store.channel(JOURNAL_POLICY), JournalLimits.of(config))
        try:
            await node.restore()
            return node, store
        except StoreUnavailable as problem:
            log_.error("the broker's state cannot be read, retrying: %s", problem)
            await sleep(_RETRY_SECONDS)
        except ConfigError:
            await store.close()
            raise
        except (ApiError, BadJournalObject, StoreError, ValueError) as problem:
            await store.close()
            raise ConfigError(setting, url, str(problem)) from problem


def _append_new(log: Log, part: JournalPart, data: memoryview) -> int:
    """Appends the batches past the log's end, and returns their number. Raises `ApiError`, `ValueError`."""
    held = memoryview(bytearray(data))
    found = [each for each in headers(held) if each[1].next_offset > log.log_end_offset]
    if found:
        write_now(log, held, found)
    return len(found)


async def _no_wait() -> None:
    """Returns immediately, because a single broker detects a successor only through the seal."""
