"""Metrics of cluster links."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from sprawl.base.reporting.metrics import Registry, Rows

if TYPE_CHECKING:
    from sprawl.features.links.feature import LinksFeature
    from sprawl.features.links.service import LinkService


def measure_links(registry: Registry, links: LinksFeature) -> None:
    def rows(read: Callable[[LinkService], Mapping[str, float]]) -> Callable[[], Rows]:
        return lambda: (
            [] if (service := links.service) is None else [((key,), value) for key, value in read(service).items()]
        )

    for name, text, label, read in (
        (
            "sprawl_link_lag_seconds",
            "Lag of a link in seconds, either to this cluster or to the former source of a promoted topic.",
            "link",
            rows(lambda service: service.lags()),
        ),
        (
            "sprawl_link_lag_records",
            "Lag of a link in records, in either direction, for partitions led by this broker. Absent while unknown.",
            "link",
            rows(lambda service: service.missing_records()),
        ),
        (
            "sprawl_link_copied_bytes",
            "Bytes that this broker has copied from another cluster since its start.",
            "link",
            rows(lambda service: service.copied_bytes()),
        ),
        (
            "sprawl_link_stopped",
            "1 if the topic has stopped mirroring, or is stale. Reported by the controller.",
            "topic",
            rows(lambda service: dict.fromkeys(service.stopped(), 1.0)),
        ),
    ):
        registry.table(name, text, (label,), read)
    registry.table(
        "sprawl_link_left_behind",
        "1 if new records of a promoted partition no longer reach its former source.",
        ("topic", "partition"),
        lambda: (
            [] if (service := links.service) is None else [((topic, str(at)), 1) for topic, at in service.left_behind()]
        ),
    )
    registry.table(
        "sprawl_link_findings",
        "Persistent `link verify` issues that need an operator. Reported by the controller.",
        ("link",),
        lambda: [((link,), len(findings)) for link, findings in links.lasting_findings().items()],
    )
