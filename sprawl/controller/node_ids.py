"""Reserves node ids for a machine that joins the cluster.

Machines get blocks of a hundred: 101 and up, 201 and up. So a machine that gets more cores has ids for more nodes. The
metadata notes the last reserved id as it notes deleted topics, so that machines which join together get different ids.
"""

from __future__ import annotations

import math
from typing import Final

from sprawl.metadata.image import ConfigKind, MetadataImage
from sprawl.metadata.records import ConfigRecord
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.primitives import INT32_MAX

_BLOCK: Final = 100
_KIND: Final = ConfigKind.BROKER_LOGGER
_RESOURCE: Final = "node ids"
_LAST: Final = "last.reserved"


def first_of_block(node_id: int) -> int:
    return max(0, node_id - 1) // _BLOCK * _BLOCK + 1


def reserve(image: MetadataImage, count: int) -> tuple[int, ConfigRecord]:
    """Returns the first of `count` unused ids, and the record that reserves them. Raises `ApiError`."""
    highest = max([int(image.config(_KIND, _RESOURCE).get(_LAST, 0)), *image.brokers])
    first = first_of_block(highest) + _BLOCK
    last = first - 1 + math.ceil(max(1, count) / _BLOCK) * _BLOCK
    if last >= INT32_MAX:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"No {count} node ids are left above {highest}: set --node-id.")
    return first, ConfigRecord(resource_type=_KIND, resource_name=_RESOURCE, name=_LAST, value=str(last))
