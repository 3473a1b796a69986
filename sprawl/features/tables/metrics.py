"""Metrics of the Iceberg tables that a broker writes."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from sprawl.base.reporting.metrics import Registry, Rows

if TYPE_CHECKING:
    from sprawl.features.tables.feature import TablesFeature
    from sprawl.features.tables.writer.table_writer import WriterProgress


def measure_tables(registry: Registry, tables: TablesFeature) -> None:
    def counted(read: Callable[[WriterProgress], int]) -> Callable[[], float]:
        return lambda: 0 if (service := tables.service) is None else read(service.progress)

    def lags(part: int) -> Rows:
        service = tables.service
        return [] if service is None else [((topic,), each[part]) for topic, each in service.lags().items()]

    for name, text, read in (
        ("sprawl_table_rows_total", "Records written into tables.", counted(lambda done: done.rows)),
        ("sprawl_table_invalid_total", "Records in tables of invalid records.", counted(lambda done: done.invalid)),
        ("sprawl_table_files_total", "Data files written into tables.", counted(lambda done: done.files)),
        ("sprawl_table_commits_total", "Commits to tables.", counted(lambda done: done.commits)),
    ):
        registry.counter(name, text, read)
    lag, target = "Lag of the topic's table in seconds.", "Target lag of the topic's table in seconds."
    registry.table("sprawl_table_lag_seconds", lag, ("topic",), lambda: lags(0))
    registry.table("sprawl_table_target_seconds", target, ("topic",), lambda: lags(1))

    def rests() -> Rows:
        service = tables.service
        writers = {} if service is None else service.writers
        return [((topic, name), count) for topic, each in writers.items() for name, count in each.rest.items()]

    rest = "Values stored in the `rest` column because of a type mismatch, for the 100 most affected fields."
    registry.table("sprawl_table_rest_values", rest, ("topic", "field"), rests)

    def doubtful_rows() -> Rows:
        writers = {} if tables.service is None else tables.service.writers
        return [((topic,), writer.source_changes.doubtful_rows) for topic, writer in writers.items()]

    doubtful = "Rows of an upsert table that a changed key or a truncate event may have left outdated."
    registry.table("sprawl_table_doubtful_rows", doubtful, ("topic",), doubtful_rows)
