"""Writes and erases keys. Whenever a key search reports no value, checks the raw bytes of all disks and buckets.

Tombstones expire within seconds here, so the final read also detects a value that has outlived its tombstone.
"""

from __future__ import annotations

import asyncio
import io
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Final

from pyarrow import parquet

from sprawl.base.contract.records import KeyErasure
from sprawl.base.contract.stored_keys import KeyInFiles, StoredKeyQuery
from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.client import ClientError
from sprawl.cluster.calls.node_calls import CallUser
from sprawl.features.erasure.feature import ErasureFeature
from sprawl.features.erasure.operations import ErasureStep, erase_key
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.http.asking import ClusterClient
from sprawl.operations.http.declarations import Caller
from sprawl_protocol.errors import ApiError
from sprawl_protocol.records import Record
from tools.history.ledger import HistoryError
from tools.simulate.cluster import DIRECTORY, SimulatedMember
from tools.simulate.links import send_records
from tools.simulate.losses import NamedLosses
from tools.simulate.objects import Bucket
from tools.simulate.reading import read_log
from tools.simulate.tier import TOPIC_SETTINGS
from tools.simulate.workload import ClientStage, Workload, run_all
from tools.simulated_runtime import NodeDownError

TOPIC: Final = "members"
_SEARCH_SECONDS: Final = 20.0


def stored_bytes(members: Iterable[SimulatedMember], buckets: Iterable[Bucket]) -> Iterator[tuple[str, bytes]]:
    """Yields the name and the content of each file, object, old version and unfinished upload."""
    for bucket in buckets:
        current = ((key, data) for key, (data, _) in bucket.objects.items())
        old = ((f"version {version.id} of {version.key}", data) for version, data in bucket.old_versions.items())
        for key, data in (*current, *old):
            if key.endswith(".parquet"):
                data += repr(parquet.read_table(io.BytesIO(data)).to_pylist()).encode()
            yield f"{bucket.name}:{key}", data
        for upload, _, parts in bucket.uploads.values():
            yield f"{bucket.name}:upload of {upload.key}", b"".join(parts.values())
    for member in members:
        names = member.machine.disk.names
        for entry in names.entries(DIRECTORY) if names.exists(DIRECTORY) else ():
            for inode in names.below(f"{DIRECTORY}/{entry}"):
                yield f"{member.name}:{entry}:{inode.number}", bytes(inode.data) + inode.synced_data()


async def search_key(member: SimulatedMember, topic: str, key: bytes) -> KeyInFiles:
    """Searches the stored files for a key, through one node. Raises `ApiError`, `NodeDownError`."""
    query = StoredKeyQuery(topic, key, [], _SEARCH_SECONDS)
    return await member.machine.run(member.node.services.feature(ErasureFeature).search(CallUser(ANONYMOUS), query))


async def erase_through(member: SimulatedMember, topic: str, key: bytes, step: ErasureStep) -> KeyErasure:
    """Runs `topic erase` on one node, as its HTTP API does. Raises `ClusterRefusedError`, `NodeDownError`."""
    node = member.node
    assert node is not None and node.services is not None, "it is ready"
    services = node.services

    async def erase() -> KeyErasure:
        client = ClusterClient(services, node.routes, services.runtime, node.listener)
        caller = Caller(ANONYMOUS, "127.0.0.1")
        search = partial(services.feature(ErasureFeature).search, caller)
        return await erase_key(client.of(caller), search, client.readers.of(caller, topic, None), key, step)

    return await member.machine.run(erase())


def _value_of(key: bytes) -> bytes:
    return b'{"email": "%b@example.org"}' % key


class ErasedKeys(Workload):
    name = "erasure"
    share = 0.15

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        self._numbers = count()
        self._keeps_all_on_disk = stage.choices.chance("erased_on_disk", 0.5)
        self._kept: dict[bytes, tuple[int, float]] = {}
        """The offset and time of each value that is not erased, by key."""
        self._tombstones: dict[bytes, tuple[int, float]] = {}
        self._erased_count = 0
        """The number of keys for which a search found no value, even if the search was incomplete."""

    @property
    def acknowledged(self) -> int:
        return len(self._tombstones)

    async def begin(self) -> None:
        settings = {
            **self._stage.settings_of(TOPIC),
            "internal.segment.bytes": "600",
            "file.delete.delay.ms": "3000",
            "cleanup.policy": "compact",
            "max.compaction.lag.ms": "2000",
            "delete.retention.ms": "1000",
        }
        if "diskless.enable" in settings:  # a journal keeps records for longer than a world lasts
            settings = TOPIC_SETTINGS | {name: value for name, value in settings.items() if "diskless" not in name}
        if self._keeps_all_on_disk:
            settings.pop("local.retention.bytes", None)
        await self._stage.create(TOPIC, settings=settings)

    async def run(self) -> None:
        await run_all(
            [self._write_kept_keys(), *(self._erase_keys(by_command=by_command) for by_command in (False, True))]
        )

    async def check(self, losses: NamedLosses) -> None:
        stored = await read_log(self._links, TOPIC)
        values = set(stored.values())
        for key, (offset, at) in self._kept.items():
            if _value_of(key) not in values and losses.keeps_record(TOPIC, 0, offset, at):
                raise HistoryError(f"{TOPIC}: the record at offset {offset} is lost")
        for key, (offset, at) in self._tombstones.items():
            is_back = _value_of(key) in values and offset not in stored and losses.keeps_record(TOPIC, 0, offset, at)
            if is_back and _value_of(key) in (await read_log(self._links, TOPIC)).values():  # or the reader was slow
                raise HistoryError(f"{TOPIC}: the value of {key!r} has outlived its tombstone")
        for member in self._stage.cluster.up:
            if member.machine.clock.in_doubt:  # the node compacts nothing until an operator has set its clock
                member.machine.jump_clock(-member.machine.clock.wall_error_ms)
        before = self._erased_count
        await self._run_until(f"the values of an erased key leave {TOPIC}", lambda: self._erased_count > before)

    async def _pause(self) -> None:
        await asyncio.sleep(max(self._stage.pace.records, 1.0) * (0.5 + self._runtime.rng.random()))

    async def _send(self, key: bytes, value: bytes | None) -> tuple[int, float] | None:
        """Produces a record, and returns its offset and time. Never retries, because a duplicate could follow the
        tombstone.
        """
        await self._pause()
        try:
            offset = await send_records(self._links, TOPIC, 0, [Record(0, self._runtime.clock.wall_ms(), key, value)])
        except ClientError, OSError, KeyError:
            return None
        return offset, self._runtime.clock.monotonic()

    async def _write_kept_keys(self) -> None:
        while True:
            key = b"kept-%d" % next(self._numbers)
            if written := await self._send(key, _value_of(key)):
                self._kept[key] = written

    async def _erase_keys(self, *, by_command: bool) -> None:
        """Waits for compaction after each tombstone, or with `by_command` has the brokers remove the value."""
        while True:
            key = b"erased-%d" % next(self._numbers)
            if not await self._send(key, _value_of(key)):
                continue
            await asyncio.sleep(self._runtime.rng.uniform(0, 6))
            if written := await self._send(key, None):
                self._tombstones[key] = written
                if by_command:
                    await self._run_command(key)
                while not await self._is_gone(key):
                    await self._pause()
                self._erased_count += 1

    async def _run_command(self, key: bytes) -> None:
        if ready := [member for member in self._stage.cluster.members.values() if member.ready]:
            with suppress(ClusterRefusedError, ApiError, OSError, NodeDownError):
                async with asyncio.timeout(_SEARCH_SECONDS):
                    await erase_through(self._runtime.rng.choice(ready), TOPIC, key, ErasureStep.WRITE)

    async def _is_gone(self, key: bytes) -> bool:
        cluster = self._stage.cluster
        if not (ready := [member for member in cluster.members.values() if member.ready]):
            return False
        member = self._runtime.rng.choice(ready)
        services = member.node.services
        with suppress(ApiError, OSError, NodeDownError):
            async with asyncio.timeout(2 * _SEARCH_SECONDS):
                result = await search_key(member, TOPIC, key)
            if not result.values and not result.unsearched:
                self._check_not_stored(
                    key, [each for each in cluster.members.values() if each.node_id in services.image().brokers]
                )
            return not result.values
        return False

    def _check_not_stored(self, key: bytes, members: Iterable[SimulatedMember]) -> None:
        tier = self._stage.cluster.tier
        contents = stored_bytes(members, [] if tier is None else [tier.bucket])
        if holders := [name for name, data in contents if key + b"@" in data]:
            raise HistoryError(f"the search for {key!r} gave the all-clear, but {holders} have its value")
