"""The generated rows and their codec behave as the declared ones. `compat_tests/compiled` runs these tests compiled."""

from __future__ import annotations

import copy
import pickle
import struct
import tracemalloc
from contextlib import suppress
from functools import partial
from random import Random

import pytest

from sprawl_protocol import field_io
from sprawl_protocol import messages as m
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.layout import UnsupportedField, interpret_build
from sprawl_protocol.rows import classes, declared
from sprawl_protocol.rows.base import CompiledRow
from tools.fuzz.arbitrary_messages import message
from tools.fuzz.mutation import changed
from tools.fuzz.targets.rows import VERSIONS, agreed_message, both_codecs

each_version = pytest.mark.parametrize(("cls", "version"), VERSIONS)
each_row = pytest.mark.parametrize("row", CompiledRow.__subclasses__())


def produce_request(*batches):
    rows = [m.PartitionProduceData(index=index, records=batch) for index, batch in enumerate(batches)]
    return m.ProduceRequest(topic_data=[m.TopicProduceData(name="t", partition_data=rows)])


def result_or(refusal, function, *arguments):
    try:
        return function(*arguments)
    except refusal as error:
        return str(error)


def test_only_a_compiled_build_uses_the_generated_rows():
    assert m.PartitionData is (classes if field_io.IS_COMPILED else declared).PartitionData
    assert isinstance(m.ProduceRequest.parser(12), partial) is field_io.IS_COMPILED


@each_version
def test_codecs_agree_on_whole_and_damaged_messages(cls, version):
    rng = Random(version)
    for _ in range(4):
        made = message(rng, cls, version)
        body = interpret_build(made, version)
        assert agreed_message(cls, version, body) == made
        for _ in range(5):
            with suppress(ProtocolError):
                agreed_message(cls, version, changed(rng, body))


@each_version
def test_codecs_agree_on_fields_that_a_version_does_not_support(cls, version):
    rng = Random(version)
    for other in (cls.MIN_VERSION, 11, 12, cls.MAX_VERSION):
        made = message(rng, cls, other)
        builders = (*both_codecs(cls, version, "build"), lambda made: [interpret_build(made, version)])
        results = [result_or(UnsupportedField, build, made) for build in builders]
        assert len({result if isinstance(result, str) else b"".join(result) for result in results}) == 1


@pytest.mark.parametrize(
    ("tags", "refusal"),
    [
        ("02 0500 0500", "must be in ascending order"),
        ("02 0600 0500", "must be in ascending order"),
        ("01 0002 0100", "exceeds its declared size by"),
        ("01 0001 0261", "exceeds its declared size by"),
        ("01 0509 00", "invalid length 9"),
        ("7f 0500", "invalid length 127"),
        ("01 ffffffff10 00", "longer than 32 bits"),
        ("01 808080808000 00", "longer than 32 bits"),
        ("00 00", "after the message"),
        ("", "ends too early"),
    ],
)
def test_malformed_tagged_fields_raise_protocol_error(tags, refusal):
    with pytest.raises(ProtocolError, match=refusal):
        agreed_message(m.FetchRequest, 17, m.FetchRequest().encode(17)[:-1] + bytes.fromhex(tags))


def test_strings_have_a_limit_and_need_not_be_utf8():
    body = m.FetchRequest(rack_id="x" * 32767).encode(17)
    with pytest.raises(ProtocolError, match="32769 bytes after its invalid UTF-8 is replaced"):
        agreed_message(m.FetchRequest, 17, body.replace(b"x", b"\xff", 1))
    with pytest.raises(ProtocolError, match="32768"):
        agreed_message(m.FetchRequest, 17, body.replace(b"\x80\x80\x02x", b"\x81\x80\x02xx"))
    body = m.FetchRequest(rack_id="x" * 32765).encode(17)
    assert agreed_message(m.FetchRequest, 17, body.replace(b"x", b"\xff", 1)).rack_id == "\ufffd" + "x" * 32764


@pytest.mark.parametrize(
    ("bits", "request_with"),
    [
        (8, lambda number: m.FetchRequest(isolation_level=number)),
        (16, lambda number: m.ProduceRequest(acks=number)),
        (32, lambda number: m.FetchRequest(topics=[m.FetchTopic(partitions=[m.FetchPartition(partition=number)])])),
        (64, lambda number: m.FetchRequest(topics=[m.FetchTopic(partitions=[m.FetchPartition(fetch_offset=number)])])),
    ],
)
def test_integer_overflow_raises_instead_of_wrapping(bits, request_with):
    cls, limit = type(request_with(0)), 1 << bits - 1
    for build in both_codecs(cls, 12, "build"):
        for number in (-limit, -113, limit - 1):  # mypyc signals errors with -113
            assert agreed_message(cls, 12, b"".join(build(request_with(number)))) == request_with(number)
        for number in (-limit - 1, limit, 1 << 70):
            with pytest.raises(struct.error):
                build(request_with(number))


def test_codecs_enforce_the_same_allocation_limit():
    maximum = 14_562
    for parse in both_codecs(m.ProduceRequest, 9, "parse"):
        assert len(parse(produce_request(*[None] * maximum).encode(9), 0, 0).topic_data[0].partition_data) == maximum
        with pytest.raises(ProtocolError, match="times its size"):
            parse(produce_request(*[None] * (maximum + 1)).encode(9), 0, 0)


@pytest.mark.parametrize("version", [3, 12])
def test_small_records_are_bytes_and_large_ones_are_views(version):
    rng = Random(version)
    request = produce_request(*[rng.randbytes(rng.choice((8191, 8192, rng.randrange(300)))) for _ in range(400)])
    frame = bytearray(b"header" + request.encode(version) + b"tail")
    for parse in both_codecs(m.ProduceRequest, version, "parse"):
        parsed = parse(memoryview(frame), 6, 4)
        assert parsed == request
        for row in parsed.topic_data[0].partition_data:
            if len(row.records) < 8192:
                assert type(row.records) is bytes
            else:
                assert row.records.obj is frame and not row.records.readonly


def test_a_large_frame_is_not_copied():
    frame = memoryview(produce_request(*[bytes(100_000)] * 5).encode(12))
    for parse in both_codecs(m.ProduceRequest, 12, "parse"):
        tracemalloc.start()
        parse(frame, 0, 0)
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
        assert peak < 100_000


def test_large_record_buffers_of_any_type_are_not_copied():
    part_of_a_file = range(5000)  # it has only a length, too
    large = [bytes(2048), bytearray(2048), memoryview(bytes(2048)), part_of_a_file]
    for build in both_codecs(m.ProduceRequest, 12, "build"):
        assert list(map(id, build(produce_request(*large))[1::2])) == list(map(id, large))
        assert build(produce_request(bytearray(b"a"), memoryview(b"b"))) == [produce_request(b"a", b"b").encode(12)]


def test_topic_id_cache_is_bounded():
    for number in range(5000):
        assert field_io.uuid_of(number.to_bytes(16)).int == number
    assert len(field_io._uuids) <= 4096


@each_row
def test_a_generated_row_has_the_declared_defaults_and_its_own_lists(row):
    first, second = row(), row()
    assert repr(first) == repr(getattr(declared, row.__name__)()).replace(", encoded=b''", "")
    assert not any(getattr(first, field.name) is getattr(second, field.name) for field in row.FIELDS if field.factory)


@each_row
def test_a_generated_row_is_copied_and_compared_by_value(row):
    rng = Random(1)
    for version in (12, 18) * 5:
        made = message(rng, row, version)
        assert made == copy.copy(made) == copy.deepcopy(made) == pickle.loads(pickle.dumps(made))
        assert made != object()
        for field in row.FIELDS:
            value = getattr(made, field.name)
            assert (row(**{field.name: value}) != row()) == (value != field.make_default())
