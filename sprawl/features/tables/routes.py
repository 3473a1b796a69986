"""HTTP routes that describe a topic's table."""

from __future__ import annotations

from sprawl.admin.http.declarations import ApiCall, HttpRoutes, route
from sprawl.admin.http.problems import Problem
from sprawl.base.contract.topics import (
    RestField,
    TableOfTopic,
)
from sprawl.base.objects.errors import StoreError
from sprawl.features.tables.feature import TablesFeature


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
        )
