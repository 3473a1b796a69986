"""Alerts about Iceberg tables."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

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
    after=60,
    expr=f"sprawl_table_lag_seconds > {_LATE_TABLE_FACTOR} * sprawl_table_target_seconds",
    summary="records of $topic have been waiting for $value s to be in its table: see the log of $instance",
)
def table_late(feature: TablesFeature) -> Conditions:
    """New records of a topic do not get into its [table](how-to/tables.md). Producers and consumers are not
    affected, and the records are written later. The log of the node that leads the topic's first partition has the
    reason: mostly the store or the schema registry does not answer.

    ```sh
    sprawl-admin group describe sprawl-table-orders  # how far the table is
    ```

    - **The node has too little CPU time**: write the table on another machine. Set `sprawl.table.mode=off` on the
      topic, and run `sprawl-admin table run orders --to s3://bucket/prefix` there.
    - **After an unclean election, a recovery or a restore**, the table stops if it has records that the topic lost. To
      delete their rows and continue, set `unclean.leader.election.enable=true` on the topic.
    """
    tables = feature.service
    for topic, (seconds, target) in () if tables is None else tables.lags().items():
        if seconds > _LATE_TABLE_FACTOR * target:
            cause = f"records of {topic} have waited for {duration_text(seconds)} to be in its table"
            yield ActiveCondition(Subject.topic(topic), seconds, cause, "see the node's log")


@AlertKind("SprawlFormerTableKept", Level.WARNING)
def former_table_kept(feature: TablesFeature) -> Conditions:
    """A table is from before a recovery or a restore, and belongs to no topic of the cluster. It may have records that
    the cluster has lost, so nothing deletes it. Save what you need. Then delete its folder, and the folder of the same
    name in `invalid`. The alert ends within five minutes. Silence it if you want to keep the table."""
    for name, location in feature.former.items():
        cause = f"a table of the former cluster is kept in {location}"
        yield ActiveCondition(Subject.topic(name), 1, cause, "save what you need, then delete that folder")
