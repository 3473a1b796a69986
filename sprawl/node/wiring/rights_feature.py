"""Determines whether this broker's ACLs are current (`broker/routing/old_rights.py`).

They are current for three seconds after either of these was true:

- The broker had all metadata that the controller had committed.
- No other broker had newer metadata, and the unresponsive voters were too few to commit any. A voter whose host refuses
  the connection counts as stopped, so a cluster without a controller keeps serving.

A healthy cluster sends no requests for this.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Coroutine, Mapping
from typing import Any, Final

from sprawl.base.wire.client import ClientError, NotListeningError
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl.node.wiring.records_feature import RecordsFeature
from sprawl_protocol.messages import ApiVersionsRequest, ApiVersionsResponse

log = logging.getLogger(__name__)

_CURRENT_SECONDS: Final = 3.0
_ASK_AFTER_SECONDS: Final = 1.4
"""Longer than two idle metadata fetches."""
_ANSWER_SECONDS: Final = 1.0
_STEP_SECONDS: Final = 0.4
_GREETING: Final = ApiVersionsRequest(client_software_name="sprawl", client_software_version="1")


class RightsFeature(NodeFeature):
    def __init__(self, node: NodeParts, metadata: MetadataFeature, records: RecordsFeature) -> None:
        self._node = node
        self._old_rights = metadata.old_rights
        self._partitions = records.partitions
        self._expiry: asyncio.TimerHandle | None = None

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {"age of the ACLs": self._watch()} if self._node.config.has_authorizer else {}

    async def stop(self) -> None:
        if self._expiry is not None:
            self._expiry.cancel()

    async def _watch(self) -> None:
        quorum, loop = self._node.quorum, asyncio.get_running_loop()
        await quorum.until(lambda image: len(image.brokers) > 1)
        current_at = loop.time()
        while True:
            self._renew(current_at + _CURRENT_SECONDS - loop.time())
            await sleep(_STEP_SECONDS)
            now, current_at = loop.time(), max(current_at, quorum.image_current_at)
            if now - quorum.image_current_at > _ASK_AFTER_SECONDS and await self._has_newest_metadata():
                current_at = now

    def _renew(self, seconds: float) -> None:
        if seconds <= 0:
            return
        if self._expiry is not None:
            self._expiry.cancel()
        self._expiry = asyncio.get_running_loop().call_later(seconds, self._expire)
        if self._old_rights.ends is not None:
            self._old_rights.end()
            log.info("the broker's ACLs are current again, and it serves new records")

    def _expire(self) -> None:
        self._old_rights.begin(self._partitions)
        log.warning(
            "the broker has had no current metadata for %g s, so its ACLs may be stale and it serves no newer "
            "records: repair its connection to the controller",
            _CURRENT_SECONDS,
        )

    async def _has_newest_metadata(self) -> bool:
        quorum = self._node.quorum
        others = sorted({*quorum.voters.ids, *quorum.image.brokers} - {quorum.node_id})
        offsets = dict(zip(others, await asyncio.gather(*map(self._metadata_offset, others)), strict=True))
        silent_voters = sum(offset is None and node in quorum.voters.ids for node, offset in offsets.items())
        is_behind = any(offset is not None and offset > quorum.image.offset for offset in offsets.values())
        return not is_behind and silent_voters < quorum.voters.majority

    async def _metadata_offset(self, node: int) -> int | None:
        """Returns a broker's metadata offset, -1 if it is stopped, or None if it does not respond.

        All releases report the offset in ApiVersions.
        """
        try:
            answer = await self._node.peers.request(
                node, _GREETING, expect=ApiVersionsResponse, timeout=_ANSWER_SECONDS, channel="rights"
            )
        except NotListeningError:
            return -1
        except ClientError:
            return None
        return None if answer.error_code else answer.finalized_features_epoch
