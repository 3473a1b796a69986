"""Lookups that span the cloud tier and the local disk."""

from unittest.mock import AsyncMock, Mock

import pytest

from sprawl.broker.partitions.unified_log import UnifiedLog
from sprawl.storage.files.large_batches import TimestampMatch


@pytest.mark.parametrize(("local_timestamp", "offset"), [(999, 4), (1000, 4), (1001, 14)])
async def test_max_timestamp_lookup_returns_the_first_such_record_of_either_tier(local_timestamp, offset):
    local = Mock(log_start_offset=0, local_start_offset=10)
    local.reader.max_timestamp_offset = AsyncMock(return_value=TimestampMatch(14, local_timestamp, 0))
    remote = Mock(newest=AsyncMock(return_value=TimestampMatch(4, 1000, 0)))

    match = await UnifiedLog(local, remote).max_timestamp_offset()

    assert match.offset == offset
