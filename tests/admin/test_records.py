"""`sprawl-admin topic produce|consume` on a node that runs in this process."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import Iterator
from typing import Any

import pytest
from click.testing import CliRunner
from confluent_kafka import Consumer, Producer, TopicPartition

from sprawl.admin import cli
from sprawl.admin.session import Target, connected
from sprawl.operations.errors import NOT_FOUND, USAGE
from sprawl.operations.records.json_records import JsonRecords
from sprawl.operations.records.record_lines import LineError, RecordLine
from sprawl.operations.records.record_writing import Writer
from sprawl.testing import Cluster
from sprawl_protocol.batches import NO_PRODUCER_ID
from sprawl_protocol.compression import Codec
from sprawl_protocol.messages import AbortedTransaction, PartitionData
from sprawl_protocol.records import Record, build_batch
from tests.admin.session import run_topic_command


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        running.create_topic("orders", partitions=3)
        yield running


def read_json(line: bytes) -> RecordLine | None:
    return next(iter(JsonRecords(pytest.fail).read(line)), None)


def objects(said: str) -> list[dict[str, Any]]:
    return [json.loads(line) for line in said.splitlines()]


def test_what_was_produced_is_consumed_with_key_and_headers(cluster: Cluster) -> None:
    cluster.create_topic("one", partitions=1)
    done = run_topic_command(
        cluster, "produce", "one", "--key", "17", "--header", "source=shell", given="hello\nworld\n"
    )
    assert json.loads(done.stdout) == [{"topic": "one", "partition": 0, "first": 0, "last": 1, "records": 2}]
    assert run_topic_command(cluster, "consume", "one").stdout == "hello\nworld\n"
    assert (
        run_topic_command(cluster, "consume", "one", "--format", "keyed", "--separator", ":").stdout
        == "17:hello\n17:world\n"
    )
    (first, _) = objects(run_topic_command(cluster, "consume", "one", "--format", "json").stdout)
    assert (first["offset"], first["key"], first["headers"]) == (0, "17", [{"name": "source", "value": "shell"}])


def test_habits_of_rpk_and_kcat_work(cluster: Cluster) -> None:
    assert run_topic_command(cluster, "create", "habits", "-p", "2", "-c", "retention.ms=60000").exit_code == 0
    assert run_topic_command(cluster, "produce", "-t", "habits", "-p", "1", given="a\nb\nc\n").exit_code == 0
    assert run_topic_command(cluster, "consume", "habits", "-n", "2", "--offset", "beginning").stdout == "a\nb\n"
    assert run_topic_command(cluster, "consume", "-t", "habits", "-p", "1", "-e", "--offset", "-1").stdout == "c\n"
    assert "--from for the start position" in run_topic_command(cluster, "consume", "habits", "-o", "end").stderr
    described = json.loads(run_topic_command(cluster, "describe", "habits").stdout)
    assert described["settings"] == {"retention.ms": "60000"}
    assert [(row["start"], row["end"]) for row in described["partitions"]] == [(0, 0), (0, 3)]
    info = CliRunner().invoke(cli.app, ["cluster", "info", "--brokers", cluster.bootstrap_servers])
    assert len(json.loads(info.stdout)["brokers"]) == 1


def test_the_topic_of_the_registry_is_listed_as_internal() -> None:
    with Cluster(1, in_memory=True) as cluster:
        cluster.create_topic("_schemas", partitions=1, config={"cleanup.policy": "compact"})
        assert "_schemas" not in run_topic_command(cluster, "list").stdout
        assert "_schemas" in run_topic_command(cluster, "list", "--internal").stdout


def test_words_of_the_command_line_may_be_any_bytes(cluster: Cluster) -> None:
    """Python has the byte 0xFF of a command line as a lone surrogate."""
    cluster.create_topic("bytes", partitions=1)
    given = ("--value", "\udcff\u00e9", "--key", "\udcfe", "--header", "h=\udcfd")
    assert run_topic_command(cluster, "produce", "bytes", *given).exit_code == 0
    (record,) = objects(run_topic_command(cluster, "consume", "bytes", "--format", "json").stdout)
    assert record["value"] == {"base64": base64.b64encode(b"\xff\xc3\xa9").decode()}
    assert record["key"] == {"base64": base64.b64encode(b"\xfe").decode()}
    assert record["headers"] == [{"name": "h", "value": {"base64": base64.b64encode(b"\xfd").decode()}}]
    assert run_topic_command(cluster, "produce", "bytes", "--value", "a", "--header", "\udcff=1").exit_code == USAGE


def test_json_lines_go_back_in_as_they_came_out(cluster: Cluster) -> None:
    cluster.create_topic("from", partitions=1)
    cluster.create_topic("to", partitions=1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
    producer.produce("from", b"\xff\x00", key=b"\xfe", headers=[("h", b"\xfd"), ("n", None)], timestamp=1234)
    producer.produce("from", None, key=b"a\nb", timestamp=1235)
    assert producer.flush(60) == 0
    said = run_topic_command(cluster, "consume", "from", "--format", "json").stdout
    assert run_topic_command(cluster, "produce", "to", "--format", "json", "-z", "zstd", given=said).exit_code == 0
    again = run_topic_command(cluster, "consume", "to", "--format", "json").stdout
    assert again == said.replace('"topic": "from"', '"topic": "to"')
    assert objects(again)[1]["value"] is None


def test_a_key_goes_where_other_producers_send_it(cluster: Cluster) -> None:
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers, "partitioner": "murmur2"})
    given = "".join(f"key-{number}\tvalue\n" for number in range(20))
    run_topic_command(cluster, "produce", "orders", "--format", "keyed", given=given)
    for number in range(20):
        producer.produce("orders", b"value", key=b"key-%d" % number)
    assert producer.flush(60) == 0
    places: dict[str, set[int]] = {}
    for record in objects(run_topic_command(cluster, "consume", "orders", "--format", "json").stdout):
        places.setdefault(record["key"], set()).add(record["partition"])
    assert len(places) == 20
    assert {len(each) for each in places.values()} == {1}


def test_consume_options_select_start_offset_and_count(cluster: Cluster) -> None:
    cluster.create_topic("many", partitions=1)
    run_topic_command(cluster, "produce", "many", given="".join(f"{number}\n" for number in range(10)))

    def read(*words: str) -> list[str]:
        return run_topic_command(cluster, "consume", "many", *words).stdout.split()

    assert read("--from", "7") == ["7", "8", "9"]
    assert read("--from", "2", "--count", "2") == ["2", "3"]
    assert read("--tail", "1") == ["9"]
    assert len(read("--from", "2001-01-01")) == 10
    assert read("--from", "2999-01-01T00:00:00") == []
    assert read("--count", "3", "--follow") == ["0", "1", "2"]


def test_produce_takes_no_more_than_it_is_told(cluster: Cluster) -> None:
    cluster.create_topic("few", partitions=1)
    done = run_topic_command(cluster, "produce", "few", "--count", "2", given="a\nb\nc\n")
    assert json.loads(done.stdout)[0]["records"] == 2
    run_topic_command(cluster, "produce", "few", "--key", "a", "--tombstone")
    (last,) = objects(run_topic_command(cluster, "consume", "few", "--tail", "1", "--format", "json").stdout)
    assert (last["key"], last["value"]) == ("a", None)


def test_an_ordinary_consumer_reads_what_was_produced(cluster: Cluster) -> None:
    cluster.create_topic("plain", partitions=2)
    run_topic_command(cluster, "produce", "plain", "--value", "here", "--partition", "1", "-z", "gzip")
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap_servers, "group.id": "any"})
    consumer.assign([TopicPartition("plain", 1, 0)])
    message = consumer.poll(60)
    consumer.close()
    assert message is not None
    assert message.value() == b"here"


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (("consume", "nothing"), NOT_FOUND),
        (("consume", "orders", "--partition", "9"), NOT_FOUND),
        (("produce", "orders", "--partition", "9", "--value", "x"), NOT_FOUND),
        (("consume", "orders", "--from", "yesterday"), USAGE),
        (("consume", "orders", "--from", "1", "--tail", "1"), USAGE),
        (("produce", "orders", "--tombstone"), USAGE),
        (("produce", "orders", "--compression", "zip"), USAGE),
        (("produce", "orders", "--header", "h"), USAGE),
        (("produce", "orders", "--format", "json"), USAGE),
    ],
)
def test_invalid_produce_and_consume_commands_set_exit_code(
    cluster: Cluster, words: tuple[str, ...], code: int
) -> None:
    assert run_topic_command(cluster, *words, given="no json\n").exit_code == code


@pytest.mark.parametrize("line", [b"1", b"{}", b'{"value": {"base64": "?"}}', b'{"value": 1, "headers": 3}', b"\xff"])
def test_json_line_that_is_no_record_is_refused(line: bytes) -> None:
    with pytest.raises(LineError):
        read_json(line)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ('{"value": "v", "partition": 0.0, "timestamp": 1.7e12}', RecordLine(None, b"v", (), 0, 1_700_000_000_000)),
        ('{"value": "v", "partition": "1", "timestamp": null}', RecordLine(None, b"v", (), 1)),
        ('{"value": "v", "headers": {"a": "1", "b": null}}', RecordLine(None, b"v", (("a", b"1"), ("b", None)))),
        ('{"value": "v", "headers": [{"key": "a", "value": "1"}]}', RecordLine(None, b"v", (("a", b"1"),))),
        ('{"value": "v", "headers": {"\\udcff": "1"}}', RecordLine(None, b"v", (("\udcff", b"1"),))),
        ("  ", None),
    ],
)
def test_json_is_taken_as_other_programs_write_it(line: str, expected: RecordLine | None) -> None:
    assert read_json(line.encode()) == expected


@pytest.mark.parametrize(
    ("more", "words"),
    [
        ('"headers": [{"name": null, "value": "1"}]', "its name must be a string"),
        ('"headers": ["a", "1"]', "its name must be a string"),
        ('"partition": 0.5', "partition is 0.5, but must be a 64-bit integer of at least 0"),
        ('"partition": true', "partition is true"),
        ('"partition": -1', "partition is -1"),
        ('"timestamp": "2026-01-31"', 'timestamp is "2026-01-31"'),
        ('"timestamp": NaN', "timestamp is NaN"),
        ('"timestamp": 9223372036854775808', "must be a 64-bit integer"),
    ],
)
def test_json_record_with_invalid_field_is_refused(more: str, words: str) -> None:
    with pytest.raises(LineError, match=words):
        read_json(f'{{"value": "v", {more}}}'.encode())


def test_lines_before_a_wrong_one_are_written(cluster: Cluster) -> None:
    cluster.create_topic("begun", partitions=1)
    done = run_topic_command(
        cluster, "produce", "begun", "--format", "json", given='{"value": "1"}\n\n{"value": "2"}\nno\n'
    )
    assert done.exit_code == USAGE
    assert "line 4: 'no' is not valid JSON" in done.stderr
    assert run_topic_command(cluster, "consume", "begun").stdout == "1\n2\n"


RECORDS = [{"key": "a", "value": {"id": 1, "note": '}{"'}}, {"value": "two\nlines"}]


@pytest.mark.parametrize(
    "text",
    [
        json.dumps(RECORDS),
        json.dumps(RECORDS, indent=2),
        "\n".join(json.dumps(each, indent=4) for each in RECORDS),
        ",\r\n".join(map(json.dumps, RECORDS)),
    ],
)
def test_records_may_be_a_json_list_or_take_several_lines(text: str) -> None:
    source = JsonRecords(pytest.fail)
    found = [record for line in text.encode().split(b"\n") for record in source.read(line)]
    source.end()
    assert found == [RecordLine(b"a", b'{"id":1,"note":"}{\\""}'), RecordLine(None, b"two\nlines")]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('{"value": {"a": 1}\n{"value": 2}\n{"value": 3}', "Expecting ',' delimiter"),
        ('{"value": "a\n{"value": 2}', "Unterminated string"),
        ('[{"value": 1}', "the closing ] is missing"),
        ('[{"value":\n', "ends inside a JSON object"),
    ],
)
def test_json_without_its_end_is_refused(text: str, words: str) -> None:
    source = JsonRecords(pytest.fail)
    with pytest.raises(LineError, match=words):
        for line in text.encode().split(b"\n"):
            list(source.read(line))
        source.end()


def test_partitions_of_the_input_may_be_left_out(cluster: Cluster) -> None:
    cluster.create_topic("smaller", partitions=1)
    line = '{"partition": 5, "key": "k", "value": "v"}'
    refused = run_topic_command(cluster, "produce", "smaller", "--format", "json", given=line)
    assert (refused.exit_code, "--any-partition" in refused.stderr) == (NOT_FOUND, True)
    assert (
        run_topic_command(cluster, "produce", "smaller", "--format", "json", "--any-partition", given=line).exit_code
        == 0
    )
    assert run_topic_command(cluster, "consume", "smaller").stdout == "v\n"


def test_piped_text_may_be_in_utf_16(cluster: Cluster) -> None:
    cluster.create_topic("wide", partitions=1)
    assert run_topic_command(cluster, "produce", "wide", given="Zürich\r\nBern\r\n".encode("utf-16")).exit_code == 0
    assert run_topic_command(cluster, "produce", "wide", given="Genève".encode("utf-8-sig")).exit_code == 0
    assert run_topic_command(cluster, "consume", "wide").stdout == "Zürich\nBern\nGenève\n"


async def written_though_cancelled(cluster: Cluster) -> None:
    session = await connected(Target((cluster.bootstrap_servers,), 60.0))
    writing = asyncio.create_task(Writer(session, "stopped", Codec.NONE).write([RecordLine(None, b"v")]))
    await asyncio.sleep(0)
    writing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await writing
    await session.close()


def test_records_in_flight_at_ctrl_c_are_still_produced(cluster: Cluster) -> None:
    cluster.create_topic("stopped", partitions=1)
    asyncio.run(written_though_cancelled(cluster))
    assert run_topic_command(cluster, "consume", "stopped").stdout == "v\n"


def test_any_json_value_is_a_value() -> None:
    assert read_json(b'{"value": {"a": [1]}}') == RecordLine(None, b'{"a":[1]}')


@pytest.mark.parametrize(
    "value",
    ['{"price":1.10,"total":12345678901234567.89}', "[1e400,-0.0,2E3]", '{"cut":"\\ud83d"}', "12345678901234567890"],
)
def test_a_json_value_stays_as_it_was_spelled(value: str) -> None:
    found = read_json(f'{{"value": {value}}}'.encode())
    assert found == RecordLine(None, value.encode())


@pytest.mark.parametrize(
    "line",
    ['{"value": ' + "[" * 500_000, '{"value": "1", "headers": {"\\ud83d": "1"}}', '{"value": "\\ud83d"}'],
    ids=["nested", "header", "value"],
)
def test_json_that_no_record_can_have_is_refused(line: str) -> None:
    with pytest.raises(LineError):
        read_json(line.encode())


def test_an_empty_separator_is_wrong_usage() -> None:
    done = CliRunner().invoke(cli.app, ["topic", "produce", "t", "-b", "a:1", "-f", "keyed", "--separator", ""])
    assert done.exit_code == USAGE


def test_aborted_transactions_are_left_out_until_asked_for() -> None:
    from sprawl.records.reading.batches import StoredBatches

    def batch(text: bytes, base: int, *, producer: int = NO_PRODUCER_ID, control: bool = False) -> bytes:
        record = Record(0, 1, b"\x00\x00\x00\x00" if control else None, text)
        epoch, sequence = (0, 0) if producer >= 0 else (-1, -1)
        return bytes(
            build_batch(
                [record],
                base_offset=base,
                producer_id=producer,
                producer_epoch=epoch,
                base_sequence=sequence,
                transactional=producer >= 0,
                control=control,
            )
        )

    log = (
        batch(b"kept", 0)
        + batch(b"gone", 1, producer=5)
        + batch(b"other", 2, producer=6)
        + batch(b"\x00" * 6, 3, producer=5, control=True)
        + batch(b"later", 4, producer=5)
    )
    data = PartitionData(records=log, aborted_transactions=[AbortedTransaction(producer_id=5, first_offset=1)])

    def read(*, committed: bool) -> list[bytes]:
        return [
            bytes(record.value or b"")
            for record in StoredBatches(
                data.records, aborted=data.aborted_transactions if committed else None
            ).records()
        ]

    assert read(committed=True) == [b"kept", b"other", b"later"]
    assert read(committed=False) == [b"kept", b"gone", b"other", b"later"]
