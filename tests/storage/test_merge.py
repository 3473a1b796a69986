"""The choice of records from several damaged copies of a log."""

import random
from dataclasses import replace
from itertools import groupby

import pytest

from sprawl.base.contract.replica_copies import CopyListing
from sprawl.storage.files.intact_runs import IntactRun
from sprawl.storage.merge import LogCopy, gaps_between, merge_copies
from tools.simulate.planting import Mutant, planted

EVERYTHING = range(1000)


def copy_of(name, text, *, committed=0, indexed=None):
    """Builds a copy from one character per offset: its epoch, `.` if it is lost, or a letter from `a` if compacted.

    `indexed` has the epochs that the replica's index lists.
    """
    runs = []
    for symbol, group in groupby(enumerate(text), key=lambda item: item[1]):
        offsets = [offset for offset, _ in group]
        start, end = offsets[0], offsets[-1] + 1
        if symbol != ".":
            epoch = int(symbol) if symbol.isdigit() else ord(symbol) - ord("a")
            runs.append(IntactRun(name, 0, start, epoch, end, start if symbol.isdigit() else end, batches=end - start))

    indexed = indexed or ""
    epochs = tuple((int(epoch), indexed.index(epoch)) for epoch in dict.fromkeys(indexed))
    return LogCopy(runs, CopyListing(epochs=epochs, high_watermark=committed, end=len(indexed)))


def merged(*copies, unclean_epoch=0, is_compacted=False):
    """Returns the name of the copy that supplies each offset, in upper case if its record is not proven."""
    pieces = merge_copies(copies, EVERYTHING, unclean_epoch, is_compacted=is_compacted)
    names = {
        offset: piece.run.path if piece.is_proven else piece.run.path.upper()
        for piece in pieces
        for offset in range(piece.start, piece.end)
    }
    return "".join(names.get(offset, ".") for offset in range(max(names, default=-1) + 1))


def test_each_gap_is_filled_from_any_copy_that_has_it():
    assert merged(copy_of("a", "..11....11"), copy_of("b", "1...11"), copy_of("c", "11.....1")) == "ccaabb.caa"


@pytest.mark.parametrize(
    ("own", "other", "sources"),
    [("1..111", "11111", "abbbba"), ("1..111", "bbbbb", "abbaaa"), ("1..bbb", "11111", "abbaaa")],
    ids=["records", "loss in the other copy", "loss in this copy"],
)
def test_batches_after_damage_yield_to_an_earlier_run_unless_a_loss_was_accepted(own, other, sources):
    damaged = copy_of("a", own)
    damaged.runs[-1].follows_damage = True
    assert merged(damaged, copy_of("b", other)) == sources


def test_uncommitted_records_of_a_replaced_leader_do_not_fill_a_gap():
    own = copy_of("a", "11....22", indexed="11122222")
    assert merged(own, copy_of("b", "111111", committed=3, indexed="111111")) == "aab...aa"


def test_records_without_evidence_of_their_commit_are_not_proven():
    assert merged(copy_of("a", "11..22"), copy_of("b", "1111", committed=2, indexed="1111")) == "aaBBaa"
    assert merged(copy_of("a", "11..22"), copy_of("b", "1111", committed=4, indexed="1111")) == "aabbaa"


def test_committed_records_are_proven_although_uncommitted_ones_follow():
    assert merged(copy_of("a", "11"), copy_of("b", "111111", committed=4, indexed="111111")) == "aabbBB"


def test_bucket_proves_the_same_records_of_a_longer_copy():
    bucket = replace(copy_of("c", "1111"), is_from_bucket=True)
    assert merged(copy_of("a", "1"), copy_of("b", "111111"), bucket) == "abbbBB"
    assert merged(copy_of("a", "1"), copy_of("b", "111111"), bucket, unclean_epoch=2) == "aBBBBB"


def test_newest_leader_epoch_decides_between_copies_without_an_index():
    assert merged(copy_of("a", ""), copy_of("b", "11111111"), copy_of("c", "...22")) == "BBBCC"


def test_committed_records_of_a_follower_replace_those_that_a_leader_wrote_after_losing_them():
    own = copy_of("a", "1122222", committed=2, indexed="1122222")
    assert merged(own, copy_of("b", "1111", committed=4, indexed="1111")) == "aabb"


def test_records_that_an_unclean_election_has_discarded_stay_discarded():
    own = copy_of("a", "112.2", indexed="11222")
    assert merged(own, copy_of("b", "111111", committed=6, indexed="111111"), unclean_epoch=2) == "aaa.a"


def test_batch_with_a_corrupt_epoch_displaces_no_other():
    assert merged(copy_of("a", "1151111"), copy_of("b", "1111111")) == "aabaaaa"


def test_differently_compacted_copies_are_not_spliced():
    assert merged(copy_of("a", "..bbbb11"), copy_of("b", "111...11"), is_compacted=True) == "..aaaaaa"
    assert merged(copy_of("a", "11..1111"), copy_of("b", "..bb11"), is_compacted=True) == "aa..aaaa"


def test_less_compacted_copy_wins_a_tie_because_it_has_older_values_of_the_lost_keys():
    assert merged(copy_of("a", "bbb..1"), copy_of("b", "111..1"), is_compacted=True) == "bbb..b"


def test_most_complete_compacted_copy_continues_with_unchanged_records_of_others():
    assert merged(copy_of("a", "...bb111"), copy_of("b", "bbbb11"), is_compacted=True) == "bbbbbbaa"


def test_compacted_copy_keeps_its_offsets_although_a_smaller_one_could_be_filled_further():
    copies = copy_of("a", "bbb...b111"), copy_of("b", "b.b"), copy_of("c", "...1111")
    assert merged(*copies, is_compacted=True) == "aaa...aaaa"


@pytest.mark.parametrize("seed", range(200))
def test_every_committed_record_survives_and_no_other_is_proven(seed):
    rng = random.Random(seed)
    history = "".join(str(epoch) * rng.randint(1, 6) for epoch in (1, 3, 5, 7))

    def replica(name, log, committed):
        text = "".join(rng.choice([epoch, epoch, "."]) for epoch in log)
        return text, copy_of(name, text, committed=committed, indexed=log) if rng.random() < 0.6 else copy_of(
            name, text
        )

    logs = {"a": (history, len(history))}
    for name in "bc":
        end = rng.randint(1, len(history))
        has_led = end < len(history) and history[end] != history[end - 1]
        tail = rng.choice(["", history[end - 1], str(int(history[end - 1]) + 1)]) * rng.randint(1, 4) * has_led
        logs[name] = history[:end] + tail, rng.randint(0, end)
    texts, copies = zip(*(replica(name, *log) for name, log in logs.items()), strict=True)

    pieces = merge_copies(copies, range(len(history)), 0, is_compacted=False)

    epochs = {offset: str(piece.run.epoch) for piece in pieces for offset in range(piece.start, piece.end)}
    assert sorted(epochs.values()) == list(epochs.values())
    proven = [offset for piece in pieces if piece.is_proven for offset in range(piece.start, piece.end)]
    assert all(epochs[offset] == history[offset] for offset in proven)
    lost = {offset for gap in gaps_between(pieces, range(len(history))) for offset in gap}
    assert not [offset for offset in lost for text in texts if text[offset : offset + 1] == history[offset]]


MERGE = "sprawl.storage.merge"


@pytest.mark.parametrize(
    ("bug", "test"),
    [
        (
            Mutant(
                "compacted logs are spliced", f"{MERGE}:merge_copies", "is_compacted=is_compacted", "is_compacted=0"
            ),
            test_differently_compacted_copies_are_not_spliced,
        ),
        (
            Mutant("the own copy always wins", f"{MERGE}:merge_copies", "if is_compacted else", "if False else"),
            test_most_complete_compacted_copy_continues_with_unchanged_records_of_others,
        ),
        (
            Mutant("epochs are ignored", f"{MERGE}:_History.fitting_end", "self._epochs.items()", "()"),
            test_uncommitted_records_of_a_replaced_leader_do_not_fill_a_gap,
        ),
        (
            Mutant("a proof covers a whole run", f"{MERGE}:_Merge._fill", "min(proven_end, gap.stop)", "gap.stop"),
            test_committed_records_are_proven_although_uncommitted_ones_follow,
        ),
    ],
    ids=lambda value: getattr(value, "name", ""),
)
def test_planted_bug_is_detected(bug, test):
    with planted(bug), pytest.raises(AssertionError):
        test()
