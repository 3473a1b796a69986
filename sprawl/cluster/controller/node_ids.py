"""Reserves node IDs for a host that joins the cluster.

Each host gets a block of a hundred, starting at 101, 201 and so on, so that it has IDs for more brokers if it gets more
cores. The last reserved ID is stored in the metadata, so hosts that join concurrently get different blocks.
"""

from __future__ import annotations

import math
from typing import Final

from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.metadata_map import MetadataMap
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.primitives import INT32_MAX

_BLOCK_SIZE: Final = 100
_NODE_IDS: Final = MetadataMap("node ids", key_type=str, value_type=int)
_LAST_RESERVED_KEY: Final = "last.reserved"


def first_of_block(node_id: int) -> int:
    return max(0, node_id - 1) // _BLOCK_SIZE * _BLOCK_SIZE + 1


def reserve(image: MetadataImage, count: int) -> tuple[int, MetadataRecord]:
    """Returns the first of `count` unused ids, and the record that reserves them. Raises `ApiError`."""
    highest = max([_NODE_IDS.get(image, _LAST_RESERVED_KEY) or 0, *image.brokers])
    first = first_of_block(highest) + _BLOCK_SIZE
    last = first - 1 + math.ceil(max(1, count) / _BLOCK_SIZE) * _BLOCK_SIZE
    if last >= INT32_MAX:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Cannot allocate {count} node IDs above {highest}: set --node-id.")
    return first, _NODE_IDS.put(_LAST_RESERVED_KEY, last)
