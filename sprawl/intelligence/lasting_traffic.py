"""Decides whether a cluster has enough traffic to start the forecaster, whose process takes 75 MB or more."""

from __future__ import annotations

from typing import Final

from sprawl.cluster.metadata.image import MetadataImage
from sprawl.intelligence.hotspots.hotspot_texts import BUSY_MINUTES
from sprawl.intelligence.load.report import MINUTE_MS, LoadReport, parse
from sprawl_protocol.batches import headers
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import records_of

_DAY_MINUTES: Final = 1440


class SustainedTraffic:
    """Detects sustained traffic: user topics had traffic in at least `BUSY_MINUTES` minutes of the last day."""

    def __init__(self) -> None:
        self._minutes: set[int] = set()

    @property
    def busy_minutes(self) -> int:
        return len(self._minutes)

    @property
    def is_sustained(self) -> bool:
        return self.busy_minutes >= BUSY_MINUTES

    def take(self, batches: bytes | bytearray, now_ms: int, image: MetadataImage) -> None:
        """Consumes record batches of load reports, until the traffic counts as sustained."""
        oldest = now_ms // MINUTE_MS - _DAY_MINUTES
        for position, header in headers(batches):
            if self.is_sustained:
                return
            if header.is_control or header.max_timestamp // MINUTE_MS < oldest:
                continue
            try:
                reports = [parse(bytes(record.value or b"")) for record in records_of(batches, position)]
            except ProtocolError, ValueError:
                continue  # `ClusterLoad` logs the same batch
            self._minutes.update(report.minute for report in reports if _has_clients(report, image))
            self._minutes = {minute for minute in self._minutes if minute >= oldest}


def _has_clients(report: LoadReport, image: MetadataImage) -> bool:
    busy = (report.topics[number] for number in set(report.topic[report.load.any(axis=0)].tolist()))
    return any(topic in image.topics_by_id and not image.topics_by_id[topic].internal for topic in busy)
