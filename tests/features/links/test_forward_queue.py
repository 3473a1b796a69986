"""The order of passed-on batches, as scripts of answers."""

from __future__ import annotations

import pytest

from sprawl.features.links.writes.forward_queue import WAIT_LIMIT_SECONDS, BatchRefusal, ForwardQueue, QueuedBatch
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import Record, build_batch, read_header

PLAIN = -1


class Script:
    """Numbers the batches from 0 on."""

    def __init__(self, *producers: int) -> None:
        self.queue = ForwardQueue[QueuedBatch]()
        self.batches = []
        for producer in producers:
            made = build_batch([Record(0, 0, None, b"x")], producer_id=producer, producer_epoch=0, base_sequence=0)
            self.batches.append(QueuedBatch(read_header(made), deadline=30))
            self.queue.add(self.batches[-1], 0)

    def send(self, maximum: int = 100, *, held: bool = False) -> list[int]:
        sent = []
        while len(sent) < maximum and self.queue.may_send(held=held):
            sent.append(self.batches.index(self.queue.send()))
        return sent

    def confirm(self, number: int, now: float = 0) -> None:
        self.queue.confirmed(self.batches[number], now)

    def reject(self, number: int, error: ErrorCode) -> list[tuple[int, ErrorCode]]:
        return self.codes(self.queue.refused(self.batches[number], error, error.name))

    def lose(self, number: int, *, was_sent: bool = True) -> list[tuple[int, ErrorCode]]:
        return self.codes(self.queue.lost(self.batches[number], "lost", was_sent=was_sent))

    def codes(self, refusals: list[BatchRefusal[QueuedBatch]]) -> list[tuple[int, ErrorCode]]:
        return [(self.batches.index(refusal.batch), refusal.code) for refusal in refusals]


def flowing(*producers: int) -> Script:
    """Returns a script whose batch 0 is confirmed."""
    script = Script(*producers)
    assert script.send() == [0]
    script.confirm(0)
    return script


@pytest.mark.parametrize("producer", [PLAIN, 7])
def test_all_batches_go_at_once_after_the_first_success(producer: int) -> None:
    assert flowing(*[producer] * 6).send() == [1, 2, 3, 4, 5]


def test_no_batch_follows_the_first_one_of_a_producer_that_the_source_may_not_know() -> None:
    script = flowing(7, 8, 8, 8)
    assert script.send() == [1]
    script.confirm(1)
    assert script.send() == [2, 3]


def test_batches_behind_a_refused_one_go_again_in_their_order() -> None:
    script = flowing(7, 7, 7, 7, 7)
    assert script.send(3) == [1, 2, 3]
    assert script.reject(1, ErrorCode.NOT_ENOUGH_REPLICAS) == []
    assert script.send() == []
    assert script.reject(2, ErrorCode.NOT_ENOUGH_REPLICAS) == []
    assert script.reject(3, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER) == []
    assert script.send() == [1]
    script.confirm(1)
    assert script.send() == [2, 3, 4]


def test_a_success_behind_a_batch_that_goes_again_lets_no_new_batch_overtake() -> None:
    script = flowing(7, 7, 7, 7, 7)
    script.send(3)
    script.reject(1, ErrorCode.REQUEST_TIMED_OUT)
    script.confirm(2)
    assert script.send() == []


def test_the_producer_hears_of_a_gap_that_it_has_made() -> None:
    script = flowing(7, 7, 7)
    script.send()
    assert script.reject(1, ErrorCode.MESSAGE_TOO_LARGE) == [(1, ErrorCode.MESSAGE_TOO_LARGE)]
    assert script.reject(2, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER) == [(2, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)]


def test_no_waiting_batch_overtakes_one_that_its_producer_will_repeat() -> None:
    script = Script(7, 8, 7)
    script.send()
    assert script.reject(0, ErrorCode.CORRUPT_MESSAGE) == [
        (0, ErrorCode.CORRUPT_MESSAGE),
        (2, ErrorCode.CORRUPT_MESSAGE),
    ]
    assert script.send() == [1]


def test_only_idempotent_batches_go_again_after_a_lost_connection() -> None:
    script = flowing(7, 7, PLAIN, 7, PLAIN)
    script.send(3)
    assert script.lose(3, was_sent=False) == []
    assert script.lose(1) == []
    assert script.lose(2) == [(2, ErrorCode.REQUEST_TIMED_OUT), (4, ErrorCode.LEADER_NOT_AVAILABLE)]
    assert script.send() == [1]
    script.confirm(1)
    assert script.send() == [3]


def test_a_hold_lets_only_batches_go_that_the_source_may_have() -> None:
    script = flowing(7, 7, 7, 7)
    script.send(2)
    script.lose(1)
    script.lose(2)
    for number in (1, 2):
        assert script.queue.has_unanswered
        assert script.send(held=True) == [number]
        script.confirm(number)
    assert script.send(held=True) == []
    assert not script.queue.has_unanswered


def test_batches_wait_while_the_source_makes_progress_and_are_refused_together() -> None:
    script = Script(PLAIN, PLAIN, PLAIN)
    script.send()
    assert script.queue.expire(2 * WAIT_LIMIT_SECONDS) == []
    script.confirm(0, now=2 * WAIT_LIMIT_SECONDS)
    assert script.queue.expire(3 * WAIT_LIMIT_SECONDS) == []
    assert [number for number, _ in script.codes(script.queue.expire(3 * WAIT_LIMIT_SECONDS + 1))] == [1, 2]


def test_no_batch_is_sent_after_its_request_has_timed_out() -> None:
    script = Script(PLAIN, PLAIN)
    script.send()
    assert script.codes(script.queue.expire(31)) == [(1, ErrorCode.LEADER_NOT_AVAILABLE)]


def test_a_queue_is_full_until_its_batches_are_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sprawl.features.links.writes.forward_queue.MAX_WAITING_BYTES", 3000)
    script = Script(PLAIN, PLAIN, PLAIN)
    assert script.queue.is_full
    script.send()
    assert not script.queue.is_full


def test_closing_answers_every_batch() -> None:
    script = flowing(7, 7, 7, 7)
    script.send(2)
    script.reject(1, ErrorCode.NOT_ENOUGH_REPLICAS)
    stops = ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert script.codes(script.queue.close(stops, "")) == [(1, stops), (2, ErrorCode.REQUEST_TIMED_OUT), (3, stops)]
    assert script.queue.is_empty
