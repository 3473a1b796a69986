"""HTTP routes that list hotspots. The controller identifies them, and their leaders sample keys and clients.

Keys are user data. They appear only in `HotKey.key`, and only in the form in which the caller could read them from the
topic.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from sprawl.admin.http.declarations import ApiCall, HttpRoutes, route
from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.hotspots import (
    HOT_SAMPLES,
    HOTSPOTS,
    ClusterHotspots,
    HotClient,
    HotKey,
    Hotspot,
    HotspotCause,
    LoadMeasure,
    PartitionSample,
    SampledClient,
    SampledKey,
    SamplesQuery,
)
from sprawl.base.schemas.compiled import Decoded
from sprawl.base.schemas.exact_json import write_json
from sprawl.base.schemas.framing import RecordPart
from sprawl.base.security.access import Operation, topic
from sprawl.base.wire.client import ClientError
from sprawl.broker.reading.key_sample import key_text
from sprawl.intelligence.hotspots.hotspot_texts import advice, diagnosis_of
from sprawl_protocol.errors import ApiError
from sprawl_protocol.records import Record

_SAMPLED: Final = 5
_NAMED: Final = 3
_MIN_SHARE: Final = 0.1
_MOSTLY_READ: Final = 1.5
"""Reads for each write from which the reads make the traffic. One group that keeps up only follows the writes."""
_DECODED_CHARACTERS: Final = 300


class HotspotRoutes(HttpRoutes):
    @route("GET", "/v1/hotspots")
    async def list_hotspots(self, call: ApiCall) -> ClusterHotspots:
        """Partitions that are hot or will be within half an hour, their causes, and the record of earlier warnings."""
        answer = await self._cluster.calls.ask_controller(HOTSPOTS, NoQuery(), call.caller)
        by_leader: defaultdict[int, list[Hotspot]] = defaultdict(list)
        for hotspot in answer.hotspots:
            if hotspot.rise.chance is not None and hotspot.topic_share is None:
                hotspot.no_cause = "not hot yet"
            elif hotspot.leader < 0:
                hotspot.no_cause = "no leader"
            elif sum(map(len, by_leader.values())) >= _SAMPLED:
                hotspot.no_cause = f"only the first {_SAMPLED} are sampled"
            else:
                by_leader[hotspot.leader].append(hotspot)
        await asyncio.gather(*(self._add_causes(call, leader, led) for leader, led in by_leader.items()))
        for hotspot in answer.hotspots:
            hotspot.diagnosis = diagnosis_of(hotspot, self._cluster.runtime.clock.wall_ms())
        return answer

    async def _add_causes(self, call: ApiCall, leader: int, hotspots: Sequence[Hotspot]) -> None:
        query = SamplesQuery([(hotspot.topic, hotspot.partition) for hotspot in hotspots])
        try:
            samples = await self._cluster.calls.ask_node(leader, HOT_SAMPLES, query)
        except (ApiError, ClientError):
            for hotspot in hotspots:
                hotspot.no_cause = f"node {leader} does not answer, or is older than 0.6.0"
            return
        for hotspot, sample in zip(hotspots, samples, strict=True):
            if sample is None:
                hotspot.no_cause = f"node {leader} cannot read the partition now"
            else:
                hotspot.cause = await self._cause(call, hotspot, sample)

    async def _cause(self, call: ApiCall, hotspot: Hotspot, sample: PartitionSample) -> HotspotCause:
        by_bytes = hotspot.course.measure is LoadMeasure.BYTES

        def amount(client: SampledClient) -> int:
            return client.bytes if by_bytes else client.batches

        def share(key: SampledKey) -> float:
            return key.bytes_share if by_bytes else key.records_share

        clients = []
        for total in (sample.written, sample.read):
            side = [client for client in sample.clients if client.writes == total.writes and amount(client)]
            for client in sorted(side, key=amount, reverse=True)[:_NAMED]:
                part = round(amount(client) / amount(total), 2)
                clients.append(HotClient(client.client_id, client.principal, client.host, client.writes, part))
        written, read = amount(sample.written), amount(sample.read)
        frequent = [key for key in sorted(sample.keys, key=share, reverse=True)[:_NAMED] if share(key) >= _MIN_SHARE]
        cause = HotspotCause(
            seconds=round(sample.seconds, 1),
            written=round(written / sample.seconds, 1),
            read=round(read / sample.seconds, 1),
            made_by="reads" if read > _MOSTLY_READ * written else "writes" if written else None,
            keys=[HotKey(await self._visible(call, hotspot.topic, key), round(share(key), 2)) for key in frequent],
            clients=clients,
            advice="",
        )
        cause.advice = advice(hotspot, cause)
        return cause

    async def _visible(self, call: ApiCall, name: str, key: SampledKey) -> str | None:
        """Returns None unless the caller may see the whole key. Raises `ApiError` if the rights may be outdated."""
        readers, caller = self._cluster.readers, call.caller
        if not self._cluster.authorizer.authorize(caller, Operation.READ, topic(name), quiet=True):
            return None
        self._cluster.services.metadata.old_rights.check(caller)
        reader = readers.of(caller, name, readers.quota(caller, 0.0))
        record = Record(0, -1, key.key, None, list(key.headers or ()))
        if reader.mask is not None and (key.headers is None or await reader.run(lambda: reader.hides_key_of(record))):
            return None
        (content,) = await reader.contents([record], lambda contents: contents.get(RecordPart.KEY))
        return write_json(content.value)[:_DECODED_CHARACTERS] if isinstance(content, Decoded) else key_text(key.key)
