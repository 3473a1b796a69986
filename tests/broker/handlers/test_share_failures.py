"""A share partition reports a failed read or acknowledgement, and neither skips nor reorders records."""

import asyncio

import pytest
from crc32c import crc32c

from sprawl.base.contract.queues import ReceiptsQuery, ReceivedRecords
from sprawl.base.security.access import AllowAll, ResourceType
from sprawl.broker.share.partition_state import SharePartitionKey
from sprawl.broker.share.receipt_handler import ReceiptHandler
from sprawl_protocol.batches import CRC_FROM, with_records
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import Record, build_batch, read_header
from tests.api_errors import raises_code
from tests.broker.groups.fakes import on_virtual_time, settle
from tests.broker.handlers.key_order import offsets, ordered, produce
from tests.broker.handlers.sharing import ACCEPT, Member, shared
from tests.broker.partitions.building import image
from tests.broker.share.states import TOPIC

KEY = SharePartitionKey("g", TOPIC, 0)
BATCH_ORDER = {"share.key.order.mode": "batch"}


class DeniesTopics(AllowAll):
    def authorize(self, requester, operation, resource, *, quiet=False):
        return resource.type is not ResourceType.TOPIC


async def append_corrupt_batch(partition, content):
    intact = build_batch([Record(0, 1_000, b"a", b"v")])
    corrupt = memoryview(with_records(intact, read_header(intact), [content], 1))
    await partition.append(corrupt, read_header(corrupt), all_replicas=True).wait()


async def accept_receipts(member, *accepted, authorizer=None):
    """Returns the error codes by offset."""
    handler = ReceiptHandler(
        member.node.partitions, authorizer or AllowAll(), member.node.handlers.prepare_acknowledgements
    )
    records = ReceivedRecords(TOPIC, 0, member.member_id, [(offset, ACCEPT) for offset in accepted])
    (errors,) = await handler.acknowledge(member.context, ReceiptsQuery("g", [records]))
    return {error.offset: error.code for error in errors}


@on_virtual_time
async def test_receipt_is_rejected_without_read_access_to_the_topic(tmp_path):
    async with shared(tmp_path) as node:
        await produce(node.led, "a")
        member = Member(node)
        await member.fetch()
        assert await accept_receipts(member, 0, authorizer=DeniesTopics()) == {0: ErrorCode.TOPIC_AUTHORIZATION_FAILED}
        assert node.partitions.locked_records() == 1


@on_virtual_time
async def test_stale_receipt_does_not_fail_the_others(tmp_path):
    async with shared(tmp_path) as node:
        await produce(node.led, "a", "b", "c")
        member = Member(node)
        await member.fetch()
        assert await accept_receipts(member, 1) == {}
        assert await accept_receipts(member, 0, 1, 2) == {1: ErrorCode.INVALID_RECORD_STATE}
        assert node.partitions.get(KEY).records.start_offset == 3


@on_virtual_time
async def test_only_the_receipt_that_violates_key_order_is_rejected(tmp_path):
    async with shared(tmp_path, **BATCH_ORDER) as node:
        await produce(node.led, "a", "a", "b")
        member = Member(node)
        assert offsets(await member.fetch()) == [0, 1, 2]
        assert list(await accept_receipts(member, 1, 2)) == [1]


@on_virtual_time
async def test_failed_write_also_rejects_the_queued_acknowledgement_of_the_same_key(tmp_path):
    async with shared(tmp_path, **BATCH_ORDER) as node:
        await produce(node.led, "a", "a")
        member = Member(node)
        assert offsets(await member.fetch()) == [0, 1]
        node.states.log.gate = asyncio.Event()
        node.states.log.refuses = [ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, "write failed")]
        first = asyncio.create_task(accept_receipts(member, 0))
        await settle()
        second = asyncio.create_task(accept_receipts(member, 1))
        await settle()
        node.states.log.gate.set()

        assert await first == {0: ErrorCode.UNKNOWN_SERVER_ERROR}
        assert await second == {1: ErrorCode.UNKNOWN_SERVER_ERROR}
        assert await accept_receipts(member, 0, 1) == {}, "the member still holds both locks"


@pytest.mark.parametrize("event", ["new leader epoch", "uncertain leadership", "offset reset"])
@on_virtual_time
async def test_outdated_share_partition_rejects_requests(tmp_path, event):
    async with shared(tmp_path) as node:
        share = node.partitions.get(KEY)
        await share.loaded()
        if event == "new leader epoch":
            node.led.lead(image(node.led.leader_epoch + 1, (1,), (1,)))
        elif event == "uncertain leadership":
            node.partitions.doubt_began(TOPIC, 0)
        else:
            node.partitions.reload("g")
        with raises_code(ErrorCode.NOT_LEADER_OR_FOLLOWER):
            await share.loaded()


@pytest.mark.parametrize("content", [b"\x7e\x00", b""], ids=["truncated record", "missing record"])
@on_virtual_time
async def test_ordered_fetch_reports_a_corrupt_batch_instead_of_skipping_it(tmp_path, content):
    async with ordered(tmp_path) as node:
        await append_corrupt_batch(node.led, content)
        await produce(node.led, "a")

        (result,) = (await Member(node).raw_fetch()).responses[0].partitions
        assert result.error_code == ErrorCode.CORRUPT_MESSAGE
        assert not result.acquired_records


@on_virtual_time
async def test_corrupt_batch_found_by_read_ahead_is_reported_by_the_next_fetch(tmp_path, monkeypatch):
    monkeypatch.setattr("sprawl.broker.share.key_order.CROWDED", 4)
    monkeypatch.setattr("sprawl.broker.share.queue_reading._PIECE_BYTES", 1)
    async with ordered(tmp_path) as node:
        await produce(node.led, *["hot"] * 8)
        await append_corrupt_batch(node.led, b"\x7e\x00")
        member = Member(node)
        assert offsets(await member.fetch()) == [0]
        await settle()

        (result,) = (await member.raw_fetch()).responses[0].partitions
        assert result.error_code == ErrorCode.CORRUPT_MESSAGE


@on_virtual_time
async def test_ordered_fetch_reports_a_corrupt_batch_that_is_decompressed_in_pieces(tmp_path):
    batch = memoryview(bytearray(build_batch([Record(0, 1_000, b"a", bytes(200_000))], compression=Codec.GZIP)))
    batch[-8] ^= 1  # the gzip checksum, which is verified last
    batch[CRC_FROM - 4 : CRC_FROM] = crc32c(batch[CRC_FROM:]).to_bytes(4)
    async with ordered(tmp_path) as node:
        await node.led.append(batch, read_header(batch), all_replicas=True).wait()
        (result,) = (await Member(node).raw_fetch()).responses[0].partitions
        assert result.error_code == ErrorCode.CORRUPT_MESSAGE
