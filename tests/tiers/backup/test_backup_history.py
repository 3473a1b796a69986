from itertools import pairwise

from sprawl.tiers.backup.backup_history import SectionHistory


def test_history_of_a_busy_day_is_short_and_dense_near_its_end() -> None:
    history = SectionHistory()
    for round_ in range(1, 2881):
        history = history.after_poll(round_ * 30_000, {"busy": str(round_), "idle": "7"}, bool)
    ages = [history.time_ms - seen.time_ms for seen in history.of("busy")]
    assert len(ages) < 35
    assert all(older - newer <= max(newer // 2, 30_000) for older, newer in pairwise(ages) if newer < 3_600_000)
    assert history.of("idle") == [(0, None), (30_000, "7"), (history.time_ms, "7")]


def test_key_without_a_value_stays_only_while_it_is_needed() -> None:
    history = SectionHistory().after_poll(1, {"moved": "5", "deleted": "6"}, bool).after_poll(2, {}, "moved".__eq__)
    assert history.encoded.keys() == {"moved"}
    assert history.of("moved")[-2:] == [(1, "5"), (2, None)]
