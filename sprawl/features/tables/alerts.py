"""Alerts about Iceberg tables."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from sprawl.base.config.tables import SNAPSHOT_ADVICE
from sprawl.base.contract.diagnosis import Level, Subject
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.runtime.durations import duration_text
from sprawl.node.alerts.rule import AlertKind, Conditions

if TYPE_CHECKING:
    from sprawl.features.tables.feature import TablesFeature

_LATE_TABLE_FACTOR: Final = 10
"""Records may wait for their table this many times longer than its target."""


@AlertKind(
    "SprawlTableLate",
    Level.WARNING,
    headline="Table of topic {name} is lagging",
    after=60,
    expr=f"sprawl_table_lag_seconds > {_LATE_TABLE_FACTOR} * sprawl_table_target_seconds",
    summary="Records of $topic have waited $value s to be written to its table. See the log of $instance.",
)
def table_late(feature: TablesFeature) -> Conditions:
    """New records of a topic are not reaching its [table](how-to/tables.md). Producers and consumers are not
    affected, and the records are written later. Retention and compaction wait for them, so the topic grows. The log
    of the broker that leads the topic's first partition shows the reason.
    Usually the object store or the schema registry is not responding.

    ```sh
    sprawl-admin group describe sprawl-table-orders  # the table's lag
    ```

    If the broker lacks CPU time, write the table on another host. Set `sprawl.table.mode=off` on the topic, and run
    `sprawl-admin table run orders --to s3://bucket/prefix` there.
    """
    tables = feature.service
    for topic, (seconds, target) in () if tables is None else tables.lags().items():
        if seconds > _LATE_TABLE_FACTOR * target:
            cause = f"records of {topic} have waited for {duration_text(seconds)} to be written"
            yield ActiveCondition(
                Subject.topic(topic), seconds, cause, f"find the reason in the log of broker {feature.node_id}"
            )


@AlertKind("SprawlTableStopped", Level.WARNING, headline="Table of topic {name} is no longer updated")
def table_stopped(feature: TablesFeature) -> Conditions:
    """A [table](how-to/tables.md) cannot continue by itself. Retention and compaction wait for it, so the topic grows.

    - **After an unclean election, a recovery or a restore**, the table may contain rows whose records the topic has
      lost. To delete those rows and resume writing, run `sprawl-admin topic accept-loss` for the topic.
    - **If the table was written with other settings**, restore them, or
      [rebuild the table](how-to/tables.md#rebuild-a-table).
    """
    for topic, stop in () if feature.service is None else feature.service.stopped.items():
        yield ActiveCondition(Subject.topic(topic), 1, stop.cause, stop.step, stop.command)


@AlertKind(
    "SprawlTableRowsDoubtful",
    Level.WARNING,
    headline="Table of topic {name} may have outdated rows",
    expr="sprawl_table_doubtful_rows > 0",
    summary="$value rows in the table of $topic may be outdated. See `sprawl-admin topic describe $topic`.",
)
def table_rows_doubtful(feature: TablesFeature) -> Conditions:
    """An [upsert table](how-to/cdc.md#changes-to-the-source-table) may have rows that its source has changed or
    deleted. Either the fields of the topic's keys have changed, so that new events miss the older rows, a truncate
    event could not be applied, or an update has omitted a large value that the table lacks. `latest()` fails meanwhile.

    - **Take a snapshot into a new topic**, and use that topic's table. The alert also resolves once the affected rows
      are deleted or truncated.
    - **If the topic's JSON keys are meant to have different fields**, set `sprawl.key.format=json` on the topic, which
      resolves the alert.
    """
    for topic, writer in () if feature.service is None else feature.service.writers.items():
        changes = writer.source_changes
        if changes.doubtful_rows:
            yield ActiveCondition(
                Subject.topic(topic), changes.doubtful_rows, "; ".join(changes.problems()), SNAPSHOT_ADVICE
            )


@AlertKind("SprawlFormerTableKept", Level.WARNING, headline="Table {name} of the former cluster is unused")
def former_table_kept(feature: TablesFeature) -> Conditions:
    """A table dates from before a recovery or a restore, and belongs to no current topic. It may have records that
    the cluster has lost, so it is never deleted automatically. Save what you need, then delete its folder and the
    folder of the same name in `invalid`. The alert resolves within five minutes. To keep the table, silence the
    alert."""
    for name, location in feature.former.items():
        cause = f"a table of the former cluster is kept in {location}"
        yield ActiveCondition(Subject.topic(name), 1, cause, "save what you need, then delete that folder")
