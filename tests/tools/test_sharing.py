"""The judge of share groups finds lost, doubled and overdue records in what `VerifiableShareConsumer` prints."""

from __future__ import annotations

import json

import pytest

from sprawl.broker.share.record_states import AcknowledgeType
from tools.history.ledger import HistoryError
from tools.sharing.consumer_output import AcknowledgementKind, ConsumerOutput
from tools.sharing.judge import Outcome, Place, ShareJudge
from tools.sharing.work_log import WorkLog
from tools.simulate.workloads.sharers import KeyJudge

LIMIT = 5
PATTERN = (
    AcknowledgementKind.ACCEPT,
    AcknowledgementKind.RELEASE,
    AcknowledgementKind.REJECT,
    AcknowledgementKind.RENEW,
)
LATE = "the record at offset 0 is acquired by another member"


def consumed(*offsets: int) -> str:
    return json.dumps({"name": "records_consumed", "partitions": [{"partition": 0, "offsets": offsets}]})


def acknowledged(*offsets: int, error: str = "") -> str:
    partitions = [{"partition": 0, "offsets": offsets}]
    event = {"name": "offsets_acknowledged", "partitions": partitions, "success": not error}
    return json.dumps({**event, "error": error} if error else event)


def judge(*members: list[str], records: int = 4) -> list[str]:
    found = ShareJudge(LIMIT)
    for lines in members:
        ConsumerOutput(PATTERN, found).read(lines)
    return found.problems({0: records})


RELEASED = [consumed(1), acknowledged(1)] * LIMIT


def test_accepted_rejected_renewed_and_released_records_are_in_order() -> None:
    first = [consumed(0, 1, 2, 3), acknowledged(0, 1, 2, 3), consumed(3), acknowledged(3), *RELEASED[2:]]
    assert judge(first) == []


def test_a_renewed_record_is_not_delivered_again() -> None:
    found = ShareJudge(LIMIT)
    ConsumerOutput(PATTERN, found).read([consumed(3), acknowledged(3), consumed(3), acknowledged(3)])
    assert (found.deliveries[Place(0, 3)], found.finished[Place(0, 3)]) == (1, 1)


def test_a_record_that_is_never_delivered_is_lost() -> None:
    assert judge([consumed(0), acknowledged(0)], records=2) == ["1 records were never delivered: 0@1"]


def test_a_record_whose_only_acceptance_was_refused_is_lost() -> None:
    told = judge([consumed(0), acknowledged(0, error=LATE)], records=1)
    assert told == ["1 records were given up before delivery 5: 0@0"]
    assert judge([consumed(0), acknowledged(0, error="The server disconnected")], records=1) == []


def test_two_members_must_not_finish_one_record() -> None:
    member = [consumed(0), acknowledged(0)]
    assert judge(member, member, records=1) == ["1 records were accepted or rejected twice: 0@0"]


def test_a_record_has_a_limit_of_deliveries() -> None:
    accepted = [consumed(0), acknowledged(0)]
    assert judge(accepted, RELEASED, records=2) == []
    told = judge(accepted, [*RELEASED, *RELEASED[:2]], records=2)
    assert told == ["1 records were acknowledged after more than 5 deliveries: 0@1"]


def test_lines_of_a_killed_consumer_are_skipped() -> None:
    lines = ["WARN disconnected", '{"name": "startup_complete"}', consumed(0), acknowledged(0), '{"name": "records_con']
    assert judge(lines, records=1) == []


def test_a_consumer_that_is_killed_may_have_accepted_its_records() -> None:
    assert judge([consumed(0), '{"name": "startup_complete"}'], records=1) == []


def test_an_unanswered_acceptance_may_count() -> None:
    found = ShareJudge(LIMIT)
    found.delivered([Place(0, 0)])
    found.acknowledged(Place(0, 0), Outcome.UNKNOWN, finishes=True)
    assert found.problems({0: 1}) == []


def orders(*workers: str, within_a_worker: bool = False) -> list[str]:
    """Each worker's output has lines without line ends, divided by `/`. Returns the broken rules."""
    log = WorkLog()
    for output in workers:
        log.read(f"{line.strip()}\n" for line in output.split("/"))
    return [each.rule for each in log.problems(within_a_worker=within_a_worker)]


def test_workers_that_take_turns_keep_the_order_of_a_key() -> None:
    first = "got 1 0:0:a 0:1:b . / end 3 0:0:1 0:1:2 . / ok 4 0"
    assert orders(first, "got 5 0:1:b 0:2:a . / end 6 0:1:1 0:2:1 . / ok 7 0") == []


def test_two_workers_must_not_have_records_of_one_key_at_once() -> None:
    first = "got 1 0:0:a . / end 3 0:0:1 . / ok 4 0"
    assert orders(first, "got 2 0:1:a . / end 5 0:1:1 . / ok 6 0") == [
        "came while another one of its key was with a worker"
    ]
    refused = "got 1 0:0:a . / end 3 0:0:1 . / no 4 0 The record state is invalid"
    assert orders(refused, "got 2 0:0:a . / end 5 0:0:1 . / ok 6 0") == [], "the first worker had lost its connection"


def test_an_earlier_record_of_a_key_must_not_come_after_a_later_one() -> None:
    output = "got 1 0:1:a . / end 2 0:1:1 . / ok 3 0 / got 4 0:0:a . / end 5 0:0:1 . / ok 6 0"
    assert orders(output) == ["came after a later one had ended"]


def test_a_worker_may_have_a_whole_key_in_batch_mode() -> None:
    output = "got 1 0:0:a 0:1:a . / end 2 0:0:1 0:1:1 . / ok 3 0"
    assert orders(output, within_a_worker=True) == []
    assert orders(output) == ["came while another one of its key was with a worker"]


def overlap_of_two_members(*, strict):
    """Returns a judge that saw member b get offset 1 of a key while member a had offset 2."""
    judge = KeyJudge(strict=strict)
    judge.delivered(Place(0, 2), b"key", "a", judge.begin())
    judge.delivered(Place(0, 1), b"key", "b", judge.begin())
    return judge


def test_release_of_a_revoked_record_keeps_the_batch_order():
    judge = overlap_of_two_members(strict=False)

    judge.confirmed(Place(0, 2), "a", AcknowledgeType.RELEASE)

    assert not judge.begin().finished


@pytest.mark.parametrize(
    ("strict", "kind"),
    [(True, AcknowledgeType.RELEASE), (False, AcknowledgeType.ACCEPT), (False, AcknowledgeType.RENEW)],
)
def test_confirmed_lock_of_a_key_that_another_member_has_breaks_the_order(strict, kind):
    judge = overlap_of_two_members(strict=strict)

    with pytest.raises(HistoryError):
        judge.confirmed(Place(0, 2), "a", kind)
