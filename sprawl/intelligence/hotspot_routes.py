"""HTTP routes that list hotspots. The controller identifies them, and their leaders sample keys and clients.

Keys are user data. They appear only in `HotKey.key`, and only in the form in which the caller could read them from the
topic.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.hotspot_labels import is_hot_now
from sprawl.base.contract.hotspots import (
    HOT_SAMPLES,
    HOTSPOTS,
    ClusterHotspots,
    HotKey,
    Hotspot,
    LoadMeasure,
    PartitionSample,
    SampledKey,
    SamplesQuery,
)
from sprawl.base.contract.loads import LoadCause
from sprawl.base.security.access import Operation, topic
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.key_sample import key_text
from sprawl.intelligence.hotspots.hotspot_causes import MAX_LISTED, explain
from sprawl.intelligence.hotspots.hotspot_texts import diagnosis_of
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route
from sprawl.records.schemas.compiled import Decoded
from sprawl.records.schemas.exact_json import write_json
from sprawl.records.schemas.framing import RecordPart
from sprawl_protocol.errors import ApiError
from sprawl_protocol.records import Record

_MAX_SAMPLED: Final = 5
_MIN_SHARE: Final = 0.1
_DECODED_CHARACTERS: Final = 300


class HotspotRoutes(HttpRoutes):
    @route("GET", "/v1/hotspots")
    async def list_hotspots(self, call: ApiCall) -> ClusterHotspots:
        """Overloaded brokers and current or predicted hot partitions, with their causes and fixes."""
        response = await self._cluster.calls.ask_controller(HOTSPOTS, NoQuery(), call.caller)
        by_leader: defaultdict[int, list[Hotspot]] = defaultdict(list)
        for hotspot in response.hotspots:
            if not is_hot_now(hotspot):
                hotspot.no_cause = "not hot yet"
            elif hotspot.leader < 0:
                hotspot.no_cause = "the partition is offline"
            elif sum(map(len, by_leader.values())) >= _MAX_SAMPLED:
                hotspot.no_cause = f"only the first {_MAX_SAMPLED} are sampled"
            else:
                by_leader[hotspot.leader].append(hotspot)
        causes = {broker.node: broker.attribution.causes for broker in response.brokers if broker.attribution}
        await asyncio.gather(
            *(self._add_causes(call, leader, led, causes.get(leader, ())) for leader, led in by_leader.items())
        )
        for hotspot in response.hotspots:
            hotspot.diagnosis = diagnosis_of(hotspot, self._cluster.runtime.clock.wall_ms())
        return response

    async def _add_causes(
        self, call: ApiCall, leader: int, hotspots: Sequence[Hotspot], leader_causes: Sequence[LoadCause]
    ) -> None:
        query = SamplesQuery([(hotspot.topic, hotspot.partition) for hotspot in hotspots])
        try:
            samples = await self._cluster.calls.ask_node(leader, HOT_SAMPLES, query)
        except ApiError, ClientError:
            for hotspot in hotspots:
                hotspot.no_cause = f"broker {leader} did not respond"
            return
        for hotspot, sample in zip(hotspots, samples, strict=True):
            known_topic = self._cluster.services.image().topics.get(hotspot.topic)
            if sample is None or known_topic is None:
                hotspot.no_cause = f"broker {leader} cannot read the partition now"
            else:
                keys = await self._keys(call, hotspot, sample)
                services = self._cluster.services
                is_compacted = services.settings.topic(services.image(), hotspot.topic).compacts
                partitions = len(known_topic.partitions)
                hotspot.cause = explain(hotspot, sample, keys, leader_causes, partitions, is_compacted=is_compacted)

    async def _keys(self, call: ApiCall, hotspot: Hotspot, sample: PartitionSample) -> list[HotKey]:
        def share(key: SampledKey) -> float:
            return key.bytes_share if hotspot.course.measure is LoadMeasure.BYTES else key.records_share

        top_keys = sorted(sample.keys, key=share, reverse=True)[:MAX_LISTED]
        frequent = [key for key in top_keys if share(key) >= _MIN_SHARE]
        return [HotKey(await self._visible_key(call, hotspot.topic, key), round(share(key), 2)) for key in frequent]

    async def _visible_key(self, call: ApiCall, name: str, key: SampledKey) -> str | None:
        """Returns the key, or None unless the caller may see all of it.

        Raises `ApiError` if the ACLs may be outdated.
        """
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
