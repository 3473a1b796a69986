"""Bugs in the order by key and in pauses, planted one by one: the model must find each within ten seeds."""

from __future__ import annotations

import random
from typing import Any

import pytest

from sprawl.broker.share.record_states import AcknowledgeType, KeyOrderMode
from tests.broker.share.keyed_world import END, KeyedWorld
from tools.simulate.planting import Mutant, planted

QUEUE = "sprawl.broker.share.delivery_queue:DeliveryQueue"
PARTITION = "sprawl.broker.share.queued_share_partition:QueuedSharePartition"
STRICT, BATCH = KeyOrderMode.STRICT, KeyOrderMode.BATCH
BUGS = [
    (
        STRICT,
        Mutant(
            "keys not read after a takeover",
            f"{PARTITION}.__init__",
            "self.read_until = self.start_offset",
            "self.read_until = self._unread.end",
        ),
    ),
    (
        STRICT,
        Mutant(
            "next record of a key before the end is stored",
            f"{PARTITION}._apply",
            "held[offset] = after",
            "held[offset] = after; self.queue.ended([offset])",
        ),
    ),
    (
        STRICT,
        Mutant("key not freed by a gap", f"{QUEUE}.lost", "self.ended(offsets)", "self.order.remove(offsets)"),
    ),
    (
        STRICT,
        Mutant(
            "key not freed by retention",
            f"{PARTITION}.log_start_moved",
            "self.lose(sorted(known for known in self.queue.order if known < offset))",
            "self.queue.order.remove(sorted(known for known in self.queue.order if known < offset))",
        ),
    ),
    (
        STRICT,
        Mutant(
            "key not freed by an archived record",
            f"{PARTITION}.written",
            "ended += offsets",
            "ended += [] if state is RecordState.ARCHIVED else offsets",
        ),
    ),
    (
        STRICT,
        Mutant(
            "released record behind the next one of its key",
            f"{QUEUE}.released",
            "if not self.order.is_waiting(offset):",
            "self._ready += self.order.remove([offset])\n        if True:",
        ),
    ),
    (
        STRICT,
        Mutant(
            "pause ignored after a timeout",
            f"{PARTITION}._release",
            "if with_backoff else",
            "if False else",
        ),
    ),
    (
        STRICT,
        Mutant(
            "window counted as a span",
            f"{PARTITION}.next_records",
            "settings.max_locks - len(self._held)",
            "settings.max_locks - (self.read_until - self.start_offset)",
        ),
    ),
    (
        STRICT,
        Mutant(
            "waiting records stored as finished",
            f"{PARTITION}._advance_start_offset",
            "self.queue.order.oldest(self.read_until)",
            "min(self._held, default=self.read_until)",
        ),
    ),
    (
        BATCH,
        Mutant(
            "a member keeps later records of a released one",
            f"{PARTITION}._later_held",
            "later > offset",
            "False",
        ),
    ),
    (
        STRICT,
        Mutant(
            "acquired range has records that wait",
            "sprawl.broker.share.queued_share_partition:runs_of",
            "if offset != end:",
            "if offset > end + 1:",
        ),
    ),
]


def events(rng: random.Random) -> list[tuple[str, Any, Any]]:
    kinds = [AcknowledgeType.ACCEPT] * 4 + [AcknowledgeType.RELEASE] * 2 + [AcknowledgeType.REJECT]
    found: list[tuple[str, Any, Any]] = []
    for _ in range(150):
        member = rng.choice(("m1", "m2"))
        found += rng.choice(
            (
                [("fetch", member, rng.randint(1, 12))],
                [("fetch", member, rng.randint(1, 12))],
                [("acknowledge all", member, rng.choice(kinds)), ("store", True, None)],
                [("acknowledge first", member, rng.choice(kinds)), ("store", True, None)],
                [("acknowledge", member, [(rng.randrange(END), rng.choice(kinds))]), ("store", True, None)],
                [("wait", rng.randint(1, 25), None)],
                [("leave", member, rng.random() < 0.5)],
                [("compact", rng.randrange(END), None)] if rng.random() < 0.1 else [],
                [("delete", rng.randrange(END // 4), None)] if rng.random() < 0.1 else [],
                [("new leader", None, None)] if rng.random() < 0.2 else [],
            )
        )
    return found


def found_in(seed: int, order: KeyOrderMode) -> bool:
    world = KeyedWorld(order, pauses=bool(seed % 2))
    try:
        for event in events(random.Random(seed)):
            world.happen(*event)
            world.check()
    except AssertionError, TypeError:
        return True
    return False


@pytest.mark.parametrize(("order", "bug"), BUGS, ids=[bug.name for _, bug in BUGS])
def test_a_planted_bug_is_found(order: KeyOrderMode, bug: Mutant) -> None:
    with planted(bug):
        assert any(found_in(seed, order) for seed in range(10))


@pytest.mark.parametrize("order", [STRICT, BATCH])
def test_without_a_bug_nothing_is_found(order: KeyOrderMode) -> None:
    assert not any(found_in(seed, order) for seed in range(10))


@pytest.mark.long
@pytest.mark.parametrize("crowded", [0, 3, 10_000])
def test_worlds_with_few_keys_and_rare_events(monkeypatch: pytest.MonkeyPatch, crowded: int) -> None:
    """These seeds have shown faults of `batch` that the others miss. Beyond `crowded`, records wait in backlogs."""
    monkeypatch.setattr("sprawl.broker.share.key_order.CROWDED", crowded)
    for seed in (*range(100), 125, 302, 508, 1164, 1320, 1373, 1467, 2902, 4628, 5182):
        rng = random.Random(seed)
        count = rng.choice((1, 2, 5, 12))
        keys = [None if rng.random() < 0.1 else rng.randrange(count) for _ in range(END)]
        world = KeyedWorld(rng.choice((STRICT, BATCH)), pauses=rng.random() < 0.5, keys=keys)
        happened = events(rng)[: rng.choice((30, 120))]
        for _ in range(rng.randrange(6)):
            at = rng.randrange(len(happened))
            rare: list[tuple[str, Any, Any]] = [
                ("new settings", rng.choice((STRICT, BATCH)), rng.random() < 0.5),
                ("store", False, None),
                ("acknowledge all", "m1", AcknowledgeType.ACCEPT),
                ("acknowledge first", "m2", AcknowledgeType.RENEW),
                ("acknowledge all", "m2", AcknowledgeType.RELEASE),
            ]
            happened.insert(at, rng.choice(rare))
        for event in happened:
            world.happen(*event)
            world.check()
