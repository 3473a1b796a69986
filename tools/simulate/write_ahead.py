"""Simulates one node's logs and WAL: `python -m tools.simulate.write_ahead --seeds 300`, optionally with `--mutants`.

A world starts the process several times. In each run, tasks append small and large batches to some logs, and truncate,
reset, compact, trim and delete them. The disk fills up, slowly or at once, and fsyncs fail. A run ends with a clean
shutdown, a kill or a power failure, possibly during recovery. After a kill, a WAL segment may be corrupted or
truncated.

Each recovery is compared with what the logs have acknowledged. W1 to W8 are the invariants in
`docs/inside/storage-design.md`.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from random import Random
from typing import Final
from unittest.mock import patch
from uuid import UUID

from sprawl.base.config.topics import Durability, TopicConfig
from sprawl.storage.log import flusher, writing
from sprawl.storage.log.log import Log, LogCallbacks
from sprawl.storage.manager import LogManager, StorageSettings
from sprawl.storage.wal.write_ahead_frames import WalSegmentName
from sprawl.storage.wal.write_ahead_replay import WAL_DIRECTORY
from sprawl_protocol.batches import empty_batch
from sprawl_protocol.errors import ApiError
from sprawl_protocol.records import Record, build_batch, headers, read_header, records_of
from tools.arguments import bounded, program_parser, run_program
from tools.simulate.planting import Mutant, planted
from tools.simulated_runtime import NodeDownError, SimulatedNode, Simulation

_ROOT: Final = "/data"
_WAL_PATH: Final = f"{_ROOT}/{WAL_DIRECTORY}"
_TOPIC_ID: Final = UUID(int=42)
_PRODUCER: Final = 7
_RESTARTS: Final = 14
_WAL_SEGMENT_BYTES: Final = 24_000
_LARGE_RUN: Final = 3_000
_UNLIMITED_BYTES: Final = 1 << 40
_FAULT_WEIGHTS: Final = (6, 2, 1, 1)
"""Each start draws its fault by these weights: none, the disk fills slowly, it fills at once, a sync fails."""
_SETTINGS: Final = StorageSettings(
    memory_bytes=40_000,
    disk_reserve_bytes=0,
    retention_check_ms=1 << 40,
    producer_expiration_ms=1 << 50,
    wal_segment_bytes=_WAL_SEGMENT_BYTES,
)


class _Ending(Enum):
    STOP = auto()
    KILL = auto()
    POWER_FAILURE = auto()


@dataclass
class _Expected:
    """The records that one log must have, and those that it may have."""

    durability: Durability
    values: dict[int, bytes] = field(default_factory=dict)
    """Values by offset, without those that compaction or retention have removed."""
    removable: dict[int, bytes] = field(default_factory=dict)
    """Values that an unfinished change may have removed."""
    end: int = 0
    after_kill: int = 0
    after_power_failure: int = 0
    """The minimum log end offsets after a kill and after a power failure."""
    fsync_since: int = 0
    """End of the records that were acknowledged with a weaker durability."""
    reset_to: int | None = None
    """The offset to which an unfinished change may have reset the log."""
    may_be_damaged: bool = False

    def may_end_at(self, offset: int) -> None:
        self.after_kill = min(self.after_kill, offset)
        self.after_power_failure = min(self.after_power_failure, offset)

    def cut(self, offset: int) -> None:
        self.may_end_at(offset)
        self.end = offset
        self.fsync_since = min(self.fsync_since, offset)
        self.values = {at: value for at, value in self.values.items() if at < offset}
        self.removable = {at: value for at, value in self.removable.items() if at < offset}

    def begin_anew(self, offset: int) -> None:
        self.cut(0)
        self.end = self.after_kill = self.after_power_failure = offset
        self.reset_to = None

    def may_lose(self, start: int, end: int) -> None:
        self.removable |= {at: self.values.pop(at) for at in range(start, end) if at in self.values}


@dataclass
class _Progress:
    counts: Counter[str] = field(default_factory=Counter)
    large_acknowledged: int = 0
    """Counts the large batches that were acknowledged as synced. Power failures target these moments."""


class _LogDriver:
    """Applies random operations to one log, and to the model of its expected contents."""

    def __init__(self, manager: LogManager, partition: int, expected: _Expected, rng: Random, progress: _Progress):
        self._manager = manager
        self._partition = partition
        self._expected = expected
        self._rng = rng
        self._counts = progress.counts
        self._progress = progress
        self._large_offset = -1
        """Offset of the first large batch that is not acknowledged yet; -1 if there is none."""
        self._is_truncating = False
        self.log: Log

    def _config(self) -> TopicConfig:
        config = TopicConfig.of({"sprawl.durability": self._expected.durability.value, "retention.ms": "-1"})
        return replace(config, internal_segment_bytes=30_000, index_interval_bytes=300, file_delete_delay_ms=0)

    async def open(self) -> None:
        self.log = await self._manager.open(_TOPIC_ID, "orders", self._partition, self._config())
        self.log.owner = LogCallbacks(advanced=self._acknowledged, rejected=lambda at, _: self._expected.cut(at))

    def _acknowledged(self) -> None:
        expected, durable = self._expected, self.log.durable_offset
        if not self._is_truncating:
            expected.after_kill = max(expected.after_kill, durable)
            if expected.durability is Durability.FSYNC and durable > expected.fsync_since:
                expected.after_power_failure = max(expected.after_power_failure, durable)
                if durable > self._large_offset >= 0:
                    self._large_offset = -1
                    self._progress.large_acknowledged += 1

    async def compare(self, *, power_failed: bool) -> None:
        """Checks that the recovered log matches the model, and repairs damage as a follower does."""
        log, expected = self.log, self._expected
        if log.damaged is not None:
            assert expected.may_be_damaged, f"W5: {log} is damaged without a reason: {log.damaged}"
            self._counts["damaged logs"] += 1
            expected.may_end_at(0)
            await log.truncation.truncate_to(log.damaged_from)
            assert log.damaged is None, f"W5: {log} is still damaged after its repair"
        expected.may_be_damaged = False
        if expected.reset_to == log.log_start_offset == log.log_end_offset:
            expected.begin_anew(log.log_end_offset)
        expected.reset_to = None
        minimum = expected.after_power_failure if power_failed else expected.after_kill
        assert log.log_end_offset >= minimum, f"W1, W2: {log} ends at {log.log_end_offset}, and acknowledged {minimum}"
        assert log.log_end_offset <= expected.end, f"W3: {log} ends at {log.log_end_offset}, not at {expected.end}"
        expected.cut(log.log_end_offset)
        stored = await self._read_all()
        allowed = expected.removable | expected.values
        assert stored.items() <= allowed.items(), f"W3: {log} has records that were removed or never written"
        assert expected.values.keys() <= stored.keys(), f"W2: {log} lacks records"
        if expected.end - 1 in stored:
            assert log.producers[_PRODUCER].batches[-1].last_offset == expected.end - 1, f"W4: producers of {log}"
        expected.values = stored
        # Until the power has failed once, a segment that retention has removed may come back.
        trimmed = {at: value for at, value in expected.removable.items() if at < log.log_start_offset}
        expected.removable = {} if power_failed else trimmed
        expected.after_kill = expected.after_power_failure = expected.end

    async def _read_all(self) -> dict[int, bytes]:
        log, values = self.log, {}
        offset = log.log_start_offset
        while offset < log.log_end_offset:
            try:
                read = await log.reader.read(offset, 1 << 20, log.log_end_offset)
            except ApiError as error:
                raise AssertionError(f"W3: {error}") from None
            for buffer in read.buffers:
                for position, _ in headers(buffer):
                    values |= {record.offset: bytes(record.value or b"") for record in records_of(buffer, position)}
            offset = read.next_offset
        return values

    async def work(self, steps: int, *, only_appends: bool = False) -> None:
        acts = {
            self._append: 100,
            self._look_up: 2,
            self._roll: 2,
            self._truncate: 2,
            self._compact: 2,
            self._trim: 1,
            self._reset: 0.5,
            self._delete: 0.5,
            self._change_durability: 0.5,
        }
        for _ in range(steps):
            (act,) = [self._append] if only_appends else self._rng.choices(list(acts), list(acts.values()))
            try:
                await act()
            except ApiError, OSError:
                self._counts["refusals"] += 1
                if act not in (self._append, self._look_up, self._roll):
                    return  # only the next start shows how far the change got
            await asyncio.sleep(self._rng.choice((0, 0, 0.001, 0.003, 0.01)))

    async def _append(self) -> None:
        log, expected = self.log, self._expected
        value = self._rng.randbytes(self._rng.choices((10, 200, _LARGE_RUN), (6, 6, 1))[0])
        record = Record(0, expected.end + 1, None, value)
        batch = memoryview(build_batch([record], producer_id=_PRODUCER, producer_epoch=0, base_sequence=expected.end))
        log.append_batch(batch, read_header(batch), 0, 1)
        if len(value) == _LARGE_RUN and self._large_offset < 0:
            self._large_offset = expected.end
        expected.values[expected.end] = value
        expected.end += 1
        self._counts["batches"] += 1

    async def _look_up(self) -> None:
        offset = self.log.durable_offset - 1
        if offset in self._expected.values:
            located = await self.log.reader.offset_for_timestamp(offset + 1)
            assert self.log.full or self.log.failed or (located and located[0] == offset), f"W7: {offset} is not found"

    async def _roll(self) -> None:
        self.log.roll()

    async def _truncate(self) -> None:
        log, expected = self.log, self._expected
        offset = expected.end - self._rng.randint(1, 8)
        if offset - 1 in expected.values and offset > log.log_start_offset:
            self._is_truncating = True
            expected.may_end_at(offset)
            await log.truncation.truncate_to(offset)
            expected.cut(log.log_end_offset)
            self._is_truncating = False
            self._counts["truncations"] += 1

    async def _reset(self) -> None:
        offset = self._expected.reset_to = self._rng.randint(self.log.log_start_offset, self._expected.end + 5)
        await self.log.truncation.reset_to(offset)
        self._expected.begin_anew(offset)

    async def _delete(self) -> None:
        self._expected.reset_to = 0
        self._expected.may_end_at(0)
        await self._manager.delete(self.log, may_return=True)
        self._expected.begin_anew(0)
        await self.open()
        self._counts["deletions"] += 1

    async def _compact(self) -> None:
        """Replaces the newest closed segment with an empty batch."""
        log = self.log
        if len(log.segments) < 2 or log.segments[-2].next_offset > log.durable_offset:
            return
        old = log.segments[-2]
        batch = memoryview(empty_batch(old.base_offset, old.next_offset, 0))
        new = log.replacement.begin([old])
        new.segment.file.append([batch])
        new.record_batch(read_header(batch), log.index, 300)
        await new.segment.file.sync()
        self._expected.may_lose(old.base_offset, old.next_offset)
        if await log.replacement.swap([old], new):
            for offset in range(old.base_offset, old.next_offset):
                self._expected.removable.pop(offset, None)
            self._counts["compactions"] += 1

    async def _trim(self) -> None:
        log = self.log
        if len(log.segments) > 1 and log.segments[0].next_offset <= log.durable_offset:
            self._expected.may_lose(log.segments[0].base_offset, log.segments[0].next_offset)
            for segment in await log.start.drop_segments(1):
                segment.file.close()

    async def _change_durability(self) -> None:
        expected = self._expected
        expected.durability = Durability.DISK if expected.durability is Durability.FSYNC else Durability.FSYNC
        expected.fsync_since = expected.end
        self._manager.apply_config(self.log, self._config())


class _LogWorld:
    def __init__(
        self, node: SimulatedNode, seed: int, fault_weights: Sequence[int], ending_weights: Sequence[int]
    ) -> None:
        self._node = node
        self._fault_weights = fault_weights
        self._ending_weights = ending_weights
        self._rng = Random(seed)
        node.disk.sync_seconds = (0.0003, self._rng.choice((0.004, 0.04)))
        durabilities = [Durability.FSYNC] * self._rng.randint(2, 5) + [Durability.DISK]
        self._expected = [_Expected(durability) for durability in durabilities]
        self._recovered_boot = node.runtime.boot_id
        self._has_damage = False
        self._has_started = False
        self._has_crashed_at_work = False
        """True if the next start has something to replay."""
        self._progress = _Progress()
        self.counts = self._progress.counts

    async def run(self) -> None:
        for _ in range(_RESTARTS):
            await self._run_until_ending(self._rng.choices(list(_Ending), self._ending_weights)[0])
        self._node.disk.heal()
        await self._node.run(self._run_process(steps=0))

    async def _run_until_ending(self, ending: _Ending) -> None:
        node, rng = self._node, self._rng
        self._has_started = False
        life = node.run(self._run_process(steps=rng.choice((30, 100, 300))))
        if ending is _Ending.STOP:
            await asyncio.wait({life})
        else:
            # After a power failure during the start, damage could pass for a torn end.
            if self._has_damage or rng.random() < (0.4 if self._has_crashed_at_work else 0.9):
                while not self._has_started and not life.done():
                    await asyncio.sleep(0.01)
                await asyncio.wait({life}, timeout=rng.random() * rng.choice((0.3, 0.5, 1, 5)))
                before = self._progress.large_acknowledged if rng.random() < 0.5 else -1
                while self._progress.large_acknowledged == before and not life.done():
                    await asyncio.sleep(0.0005)
            else:
                await asyncio.wait({life}, timeout=rng.random() * (0.01 + 3 * node.disk.sync_seconds[1]))
        self._has_crashed_at_work = self._has_started and not life.done()
        has_stopped = life.done()
        (node.crash if ending is _Ending.POWER_FAILURE else node.kill)()
        with suppress(NodeDownError):
            await life
        self.counts[ending.name.lower().replace("_", " ")] += 1
        node.disk.heal()
        node.boot()
        names = node.disk.names
        is_killed = ending is _Ending.KILL and not has_stopped and self._recovered_boot == node.runtime.boot_id
        if is_killed and names.exists(_WAL_PATH) and any(inode.data for inode in names.below(_WAL_PATH)):
            self._damage_wal_segment()

    def _damage_wal_segment(self) -> None:
        names = self._node.disk.names
        name = self._rng.choice([name for name in names.entries(_WAL_PATH) if names.get(f"{_WAL_PATH}/{name}").data])
        wal_segment, data = WalSegmentName.parse(name), self._node.disk.names.get(f"{_WAL_PATH}/{name}").data
        assert wal_segment is not None
        if (size := data.rfind(wal_segment.salt)) > 0:
            position = self._rng.randrange(max(size - 3000, 0), size)
            if self._rng.random() < 0.5:
                self._node.disk.corrupt(f"{_WAL_PATH}/{name}", position)
            else:
                self._node.disk.names.get(f"{_WAL_PATH}/{name}").replace(bytes(data[:position]))
            self._has_damage = True
            self.counts["damaged laps"] += 1
            for expected in self._expected:
                expected.may_be_damaged = True

    async def _run_process(self, steps: int) -> None:
        runtime, disk, rng = self._node.runtime, self._node.disk, self._rng
        power_failed = self._recovered_boot != runtime.boot_id
        manager = LogManager(runtime, _ROOT, _SETTINGS, power_failed=power_failed)
        await manager.start()  # on a full disk, too
        disk.capacity = _UNLIMITED_BYTES
        users = [_LogDriver(manager, at, expected, rng, self._progress) for at, expected in enumerate(self._expected)]
        for user in users:
            await user.open()
            await user.compare(power_failed=power_failed)
        self._recovered_boot = runtime.boot_id
        self._has_damage = False
        self._has_started = True
        (fault,) = rng.choices(
            (None, self._fill_slowly, self._fill_disk_during_writes, self._fail_sync), self._fault_weights
        )
        only_appends = rng.random() < 0.3  # so that WAL segments fill up, and no change of a log syncs it
        await asyncio.gather(*(user.work(steps // 2 if fault else steps, only_appends=only_appends) for user in users))
        if fault is not None and steps:
            await fault(users)
        if manager.failed.done():
            return
        await manager.close()
        if fault is None:
            assert not runtime.files.exists(_WAL_PATH), "W6: a clean stop leaves the write-ahead log"
            for expected in self._expected:
                expected.after_kill = expected.after_power_failure = expected.end

    async def _fill_slowly(self, users: list[_LogDriver]) -> None:
        """Limits the disk's capacity, so that the node's own appends fill it."""
        disk = self._node.disk
        disk.capacity = disk.used + 5 * _WAL_SEGMENT_BYTES
        self.counts["full disks"] += 1
        await asyncio.gather(*(user.work(200, only_appends=True) for user in users))
        await asyncio.sleep(2)
        for log in (user.log for user in users if not user.log.closed):
            assert log.written_offset >= log.durable_offset, f"W8: no room to move the records of {log} to a segment"

    async def _fill_disk_during_writes(self, users: list[_LogDriver]) -> None:
        disk = self._node.disk
        disk.capacity = disk.used + self._rng.randrange(2000)
        self.counts["full disks"] += 1
        await asyncio.gather(*(user.work(20) for user in users))
        if self._rng.random() < 0.5:
            disk.capacity = _UNLIMITED_BYTES
            await asyncio.sleep(2)

    async def _fail_sync(self, users: list[_LogDriver]) -> None:
        self._node.disk.failing_syncs = 1
        self.counts["failed syncs"] += 1
        await asyncio.gather(*(user.work(20, only_appends=True) for user in users))


def simulate(
    seed: int, fault_weights: Sequence[int] = _FAULT_WEIGHTS, ending_weights: Sequence[int] = (1, 2, 5)
) -> Counter[str]:
    """Returns counts of what happened in the world. Raises `AssertionError` if it breaks an invariant."""
    with (
        patch.object(writing, "LARGE_RUN", _LARGE_RUN),
        patch.object(flusher, "LARGE_RUN", _LARGE_RUN),
        Simulation(seed) as simulation,
    ):
        world = _LogWorld(simulation.node("broker"), seed, fault_weights, ending_weights)
        simulation.run(world.run())
        return world.counts


_FLUSHER: Final = "sprawl.storage.log.flusher:LogFlusher"
_WAL: Final = "sprawl.storage.log.write_ahead:WriteAheadLog"
_REPLAY: Final = "sprawl.storage.wal.write_ahead_replay:Replay"

MUTANTS: Final = (
    Mutant(
        "W1: logged batches overtake an unsynced large one",
        f"{_FLUSHER}._advance_from_wal",
        " and self._sync.stable_offset >= self._direct_offset",
        "",
    ),
    Mutant("W1: the write-ahead log is not synced", f"{_WAL}._sync", "wal_segment.file.sync()", "asyncio.sleep(0)"),
    Mutant(
        "W2: a WAL segment is freed before its logs are synced",
        f"{_WAL}._rotate",
        "await _sync_logged(flusher)",
        "pass",
    ),
    Mutant(
        "W3: a truncated log keeps its generation",
        "sprawl.storage.wal.generation:LogGeneration.void",
        "await self._void()",
        "await self._sync_entries(); self.has_entries = False",
    ),
    Mutant(
        "W4: a replay voids the entries before it writes them",
        f"{_REPLAY}.finish",
        "damage = await",
        "remove_generations(self._files, path); self._files.sync_dir(path); await asyncio.sleep(0.005); damage = await",
    ),
    Mutant(
        "W5: damage passes for a torn end",
        "sprawl.storage.wal.write_ahead_frames:read_wal_segments",
        "expected = 0",
        "expected = proven = 0",
    ),
    Mutant("W6: a clean stop leaves the files", f"{_WAL}.close", "await self._disk.run(self._remove_files)", "pass"),
    Mutant(
        "W7: a search by time misses logged batches",
        "sprawl.storage.log.log_reader:LogReader.offset_for_timestamp",
        "self._flusher.write_pending()",
        "pass",
    ),
    Mutant(
        "W8: batches are logged until the disk is full",
        f"{_WAL}.is_open",
        "<= 4 * self._wal_segment_bytes",
        "< 0",
        world={"fault_weights": (0, 1, 0, 0), "ending_weights": (1, 0, 0)},  # a crash would precede the check
    ),
)


def problem_of(seed: int, **weights: Sequence[int]) -> str:
    """Returns the invariant that the world breaks; empty if there is none."""
    try:
        simulate(seed, **weights)
    except AssertionError as problem:
        return str(problem)
    return ""


def first_catch(mutant: Mutant, seeds: range) -> tuple[int, str] | None:
    """Returns the first seed that fails with the planted bug, and its problem."""
    with planted(mutant):
        return next(((seed, problem) for seed in seeds if (problem := problem_of(seed, **mutant.world))), None)


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.simulate.write_ahead", __doc__)
    parser.add_argument("--seeds", type=bounded(int, 1), default=10, help="Number of worlds.")
    parser.add_argument("--first", type=bounded(int, 0), default=0, help="The first seed.")
    parser.add_argument("--mutants", action="store_true", help="Plant bugs, and check that they are caught.")
    return parser


def main(*, seeds: int, first: int, mutants: bool) -> None:
    logging.disable(logging.CRITICAL)
    failures = 0
    if mutants:
        for mutant in MUTANTS:
            catch = first_catch(mutant, range(first, first + seeds))
            failures += catch is None
            print(f"{mutant.name}: " + ("NOT CAUGHT" if catch is None else f"seed {catch[0]}: {catch[1]}"))
        caught = len(MUTANTS) - failures
        print(f"The simulator detected {caught} of {len(MUTANTS)} planted bugs, with up to {seeds} seeds each.")
        raise SystemExit(1 if failures else 0)
    counts: Counter[str] = Counter()
    for seed in range(first, first + seeds):
        try:
            counts += simulate(seed)
        except AssertionError as problem:
            failures += 1
            print(f"seed {seed}: {problem}")
    print(f"{seeds} worlds, {failures} failed:", ", ".join(f"{count} {name}" for name, count in sorted(counts.items())))
    raise SystemExit(1 if failures else 0)


if __name__ == "__main__":
    run_program(main, command_line())
