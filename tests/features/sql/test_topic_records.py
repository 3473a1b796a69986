"""The newest records are complete since one time, in all partitions that answer."""

from __future__ import annotations

from sprawl.features.sql.topic_records import TopicRecords
from sprawl.features.tables.writer.topic_reader import Fetched
from sprawl_protocol.batches import headers
from sprawl_protocol.records import records_of
from tests.features.sql.topics import TimedTopic


class Read:
    """Collects the times of records, by partition."""

    def __init__(self) -> None:
        self.times: dict[int, list[int]] = {}

    async def take(self, fetched: Fetched, end: int) -> int:
        for at, _ in headers(fetched.batches):
            for each in records_of(fetched.batches, at):
                if fetched.start <= each.offset < end:
                    self.times.setdefault(fetched.partition, []).append(each.timestamp)
                    last = each.offset
        return last + 1


async def test_partitions_are_read_since_the_same_time() -> None:
    topic, read = TimedTopic(range(1000, 2000, 10), range(1900, 2000, 50), []), Read()
    records = TopicRecords(topic, "orders", 2000)
    await records.open({})
    assert records.left == 102
    await records.older(20, read.take)
    since = records.since_ms
    assert since is not None
    assert read.times == {0: [each for each in range(1000, 2000, 10) if each >= since], 1: [1900, 1950]}
    assert 10 <= len(read.times[0]) <= 18
    await records.older(1000, read.take)
    assert (records.left, sorted(read.times[0])) == (0, [*range(1000, 2000, 10)])


async def test_too_many_records_of_one_time_are_read_by_offset() -> None:
    topic, read = TimedTopic([1000] * 50, [1000] * 150), Read()
    records = TopicRecords(topic, "orders", 2000)
    await records.open({})
    await records.older(20, read.take)
    assert ({each: len(times) for each, times in read.times.items()}, records.since_ms) == ({0: 5, 1: 15}, None)


async def test_partitions_without_an_answer_are_named() -> None:
    topic, read = TimedTopic([1000], [1001], [1002]), Read()
    topic.partitions[1].leader, topic.partitions[2].leader = 2, -1
    topic.silent = {2}
    records = TopicRecords(topic, "orders", 2000)
    await records.open({})
    await records.older(10, read.take)
    assert (read.times, records.missing, records.left) == ({0: [1000]}, {1, 2}, 0)


async def test_only_records_since_a_time_are_read_if_the_query_wants_no_others() -> None:
    topic, read = TimedTopic(range(1000, 2000, 10), [1000]), Read()
    records = TopicRecords(topic, "orders", 2000)
    await records.open({}, 1975)
    await records.older(1000, read.take)
    assert (read.times, records.left) == ({0: [1980, 1990]}, 0)
