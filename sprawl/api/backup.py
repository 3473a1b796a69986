"""Tells over HTTP how much a restore from the bucket would lose."""

from __future__ import annotations

from typing import Any

from sprawl.api.declarations import ApiCall, HttpRoutes, route
from sprawl.api.shapes import array, nullable, obj, plain, text

BACKUP = obj(
    {
        "enabled": plain("boolean", "False if the cluster has no cloud tier, and so no backup."),
        "age_seconds": nullable("number", "Age of the oldest record that the bucket lacks; null: unknown."),
        "unknown": nullable("string", "Reason why the age is null."),
        "oldest": nullable("string", "The partition that has this record, or `metadata and offsets`."),
        "target_seconds": nullable("number", "`sprawl.tier.backup.age.ms`; null: no limit."),
        "overdue": plain("boolean", "True if the bucket lacks a record of more than twice that age."),
        "topics_without_backup": array(text(), "Topics without a cloud tier, or whose uploads are off or delayed."),
    }
)


class BackupRoutes(HttpRoutes):
    @route("GET", "/v1/backup", BACKUP)
    async def describe_backup(self, call: ApiCall) -> dict[str, Any]:
        """Age of the backup in the bucket, and the topics that it leaves out."""
        cluster = self._cluster.of(call.caller)
        backup = await cluster.backup()
        call.silent.update(cluster.missed)
        return backup
