"""HTTP routes that describe a topic's table."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from sprawl.base.config.tables import SNAPSHOT_ADVICE, TableLayout
from sprawl.base.config.topics import TopicConfig
from sprawl.base.contract.formats import ResolvedFormat, TopicFormats
from sprawl.base.contract.topics import (
    RestField,
    TableOfTopic,
)
from sprawl.features.tables.feature import TablesFeature
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route
from sprawl.operations.http.problems import Problem
from sprawl.operations.records.topic_formats import topic_formats
from sprawl.tiers.objects.errors import StoreError

if TYPE_CHECKING:
    from sprawl.features.tables.iceberg.table_metadata import TableVersion

_QUOTA_SECONDS: Final = 1.0


class TableRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/table", problems=(404,))
    async def get_topic_table(self, call: ApiCall, topic: str) -> TableOfTopic:
        """The Apache Iceberg table of the topic, and a query that reads it."""
        services = self._cluster.services
        self._cluster.visible.one(call.caller, topic)  # raises a problem if the caller may not see the topic
        config = services.settings.topic(services.image(), topic)
        tables = services.feature(TablesFeature).service
        if config.sprawl_table_mode == "off" or tables is None:
            return TableOfTopic(config.sprawl_table_mode)
        try:
            table = await tables.table(topic)
            version = None if table is None else await table.rows.newest()
        except StoreError as problem:
            raise Problem(503, str(problem)) from None
        if table is None or version is None:
            return TableOfTopic(config.sprawl_table_mode)
        quoted = table.rows.location.replace("'", "''")
        return TableOfTopic(
            mode=config.sprawl_table_mode,
            location=table.rows.location,
            rows=version.live_rows,
            files=int(version.summary.get("total-data-files", 0)),
            query=f"SELECT kafka.offset, * EXCLUDE (kafka) FROM iceberg_scan('{quoted}') "  # noqa: S608 - to copy
            "ORDER BY kafka.timestamp DESC LIMIT 20;",
            rest=[RestField(name, count) for name, count in version.rest.items()],
            problems=[f"{problem}: {SNAPSHOT_ADVICE}" for problem in _problems(version, config)],
            formats=await self._formats(call, topic, config),
        )

    async def _formats(self, call: ApiCall, topic: str, config: TopicConfig) -> TopicFormats:
        readers = self._cluster.readers
        if not readers.sees_all(call.caller, topic):
            unknown = ResolvedFormat(None, "you may not read all fields of the topic's records")
            return TopicFormats(unknown, unknown)
        reader = readers.of(call.caller, topic, readers.quota(call.caller, _QUOTA_SECONDS))
        return await topic_formats(self._cluster.of(call.caller), reader, config)


def _problems(version: TableVersion, config: TopicConfig) -> Iterator[str]:
    yield from version.source_changes.with_key_settings(config.key_settings).problems()
    if version.layout is TableLayout.CURRENT_ROWS and (lost := version.missed_offsets + version.skipped_offsets):
        yield f"records left the topic before they reached the table (up to {lost:,})"
