"""A clock is in doubt as soon as it differs from those of most nodes."""

from __future__ import annotations

from sprawl.base.runtime.clock import Clock
from sprawl.base.runtime.own_past import MAX_CLOCK_SKEW_MS, StoredClockState

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS


class MovableClock(Clock):
    """Shows `ahead` milliseconds more than the clocks of the others, whose offset is 5,000."""

    ahead = 0

    def wall_ms(self) -> int:
        return 5_000 + 10_000 + self.ahead

    def monotonic(self) -> float:
        return 10.0


def test_a_clock_that_differs_from_the_majority_lets_nothing_expire() -> None:
    clock = MovableClock()
    assert clock.compare([5_000 - MAX_CLOCK_SKEW_MS, 5_000 + HOUR_MS]) == 5_000
    assert (clock.in_doubt, clock.expiry_ms(), clock.agreed_ms()) == (False, 15_000, 15_000)
    clock.ahead = HOUR_MS
    assert clock.in_doubt, "before any news from other nodes"
    assert (clock.expiry_ms(), clock.agreed_ms(), clock.ahead_ms) == (0, 15_000, HOUR_MS)
    assert clock.latest_ms() == 15_000 + HOUR_MS, "the machine may have slept"
    clock.ahead = -HOUR_MS
    assert clock.latest_ms() == 15_000
    clock.ahead = 0
    assert not clock.in_doubt


def test_without_a_majority_every_clock_is_in_doubt() -> None:
    clock = MovableClock()
    assert clock.compare([5_000 + HOUR_MS]) is None
    assert (clock.in_doubt, clock.expiry_ms(), clock.agreed_ms()) == (True, 0, 15_000)
    assert clock.compare([5_000, 5_000 + HOUR_MS, 5_000 - HOUR_MS]) is None


class LoneClock(Clock):
    """The clock of a node without others. `ahead` is its error, in milliseconds."""

    def __init__(self, ahead: int = 0, memory: StoredClockState | None = None) -> None:
        self.ahead = ahead
        self.seconds = 0.0
        self.slept = 0
        self.await_comparison(memory)
        assert self.expiry_ms() == 0
        self.compare([])

    def wall_ms(self) -> int:
        return 1_000 * DAY_MS + int(self.seconds * 1000) + self.slept + self.ahead

    def monotonic(self) -> float:
        return self.seconds

    def suspended_ms(self) -> int:
        return self.slept

    def doubts(self, most_days: float) -> float:
        """Returns the days until the clock is believed."""
        began = self.seconds
        while self.in_doubt and self.seconds - began < most_days * DAY_MS / 1000:
            assert self.expiry_ms() == 0
            self.seconds += 600
            self.compare([])
        return (self.seconds - began) * 1000 / DAY_MS


def test_a_node_alone_lets_nothing_expire_by_a_clock_that_jumps() -> None:
    clock = LoneClock()
    assert clock.expiry_ms() == 1_000 * DAY_MS
    clock.ahead = 400 * DAY_MS
    assert (clock.in_doubt, clock.expiry_ms(), clock.agreed_ms()) == (True, 0, 1_000 * DAY_MS)
    assert clock.doubts(6) == 6
    assert (clock.ahead_ms, clock.has_plausible_jump) == (400 * DAY_MS, False)
    clock.ahead = 0
    assert not clock.in_doubt
    clock.compare([])
    clock.ahead = 400 * DAY_MS
    clock.compare([])
    assert clock.doubts(10) == 7, "perhaps it was wrong before"
    assert clock.expiry_ms() == clock.wall_ms()


def test_a_new_process_still_doubts_a_clock_that_has_jumped() -> None:
    before = LoneClock()
    before.ahead = 400 * DAY_MS
    before.compare([])
    after = LoneClock(400 * DAY_MS, before.memory)
    assert (after.in_doubt, after.ahead_ms, after.agreed_ms()) == (True, 400 * DAY_MS, 1_000 * DAY_MS)
    assert not LoneClock(0, before.memory).in_doubt
    assert not LoneClock(HOUR_MS, LoneClock().memory).in_doubt, "the node was down for an hour"


def test_a_suspended_machine_has_the_right_time_at_once_and_a_paused_one_after_as_long() -> None:
    clock = LoneClock()
    clock.slept = 5 * DAY_MS
    clock.compare([])
    assert not clock.in_doubt
    clock.ahead = 6 * HOUR_MS
    clock.compare([])
    assert (clock.has_plausible_jump, clock.agreed_ms()) == (True, clock.wall_ms()), (
        "records get the right time at once"
    )
    assert LoneClock(5 * DAY_MS + 6 * HOUR_MS, clock.memory).in_doubt, "a new process knows of it"
    assert 0.25 <= clock.doubts(1) < 0.3
    clock.ahead -= DAY_MS
    clock.compare([])
    assert not clock.in_doubt, "records get no older by a clock that goes back"
    clock.ahead += DAY_MS
    clock.compare([])
    assert not clock.in_doubt


def test_a_clock_that_is_wrong_at_boot_is_believed_soon_after_it_was_corrected() -> None:
    memory = LoneClock().memory
    clock = LoneClock(-900 * DAY_MS, memory)
    assert not clock.in_doubt
    clock.ahead = 2 * DAY_MS
    clock.compare([])
    assert (clock.in_doubt, clock.has_plausible_jump) == (True, True)
    assert clock.doubts(1) < 0.1
    early = LoneClock(400 * DAY_MS, memory)
    assert (early.in_doubt, early.has_plausible_jump) == (True, True), "it may be corrected yet"
    again = LoneClock(400 * DAY_MS, early.memory)
    assert (again.in_doubt, again.has_plausible_jump) == (True, True)
    early.ahead = 0
    early.compare([])
    assert not early.in_doubt
