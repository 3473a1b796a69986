"""Shows and changes settings of topics, brokers and groups over HTTP."""

from __future__ import annotations

from typing import Annotated

from sprawl.base.contract.configs import SETTING_SOURCES, SettingDetails
from sprawl.base.contract.fields import Spec
from sprawl.operations.configs import alter_settings, check_dead_letter_topic, settings_of
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, PathNumber, route
from sprawl.operations.http.problems import Problem
from sprawl.operations.topics.retention_changes import record_losses

Changes = Annotated[
    dict[str, str | None], "New values by name; null restores the default. Other settings are unchanged.", Spec(1)
]
_DeleteRecords = Annotated[
    bool, "If true, apply a change that deletes existing records. Otherwise, status 409 reports their number."
]


class ConfigRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/configs", problems=(404,))
    async def describe_topic_configs(self, call: ApiCall, topic: str) -> list[SettingDetails]:
        """All settings of a topic, including defaults."""
        return await self._describe(call, "topic", topic)

    @route("PATCH", "/v1/topics/{topic}/configs", problems=(404, 409, 422))
    async def alter_topic_configs(
        self, call: ApiCall, topic: str, body: Changes, delete_records: _DeleteRecords = False
    ) -> None:
        """Change settings of a topic."""
        await self._alter(call, "topic", topic, body, delete_records=delete_records)

    @route("GET", "/v1/brokers/{broker}/configs", problems=(404,))
    async def describe_broker_configs(self, call: ApiCall, broker: PathNumber) -> list[SettingDetails]:
        """All settings of a broker, including defaults."""
        return await self._describe(call, "broker", str(broker))

    @route("PATCH", "/v1/brokers/{broker}/configs", problems=(404, 409, 422))
    async def alter_broker_configs(
        self, call: ApiCall, broker: PathNumber, body: Changes, delete_records: _DeleteRecords = False
    ) -> None:
        """Change settings of a broker."""
        await self._alter(call, "broker", str(broker), body, delete_records=delete_records)

    @route("PATCH", "/v1/cluster/configs", problems=(409, 422))
    async def alter_cluster_configs(self, call: ApiCall, body: Changes, delete_records: _DeleteRecords = False) -> None:
        """Change settings of all brokers. A broker's own value takes precedence."""
        await self._alter(call, "broker", "", body, delete_records=delete_records)

    @route("GET", "/v1/groups/{group}/configs", problems=(404,))
    async def describe_group_configs(self, call: ApiCall, group: str) -> list[SettingDetails]:
        """All settings of a group, including defaults."""
        return await self._describe(call, "group", group)

    @route("PATCH", "/v1/groups/{group}/configs", problems=(404, 409, 422))
    async def alter_group_configs(self, call: ApiCall, group: str, body: Changes) -> None:
        """Change settings of a group."""
        await self._alter(call, "group", group, body, delete_records=False)

    async def _describe(self, call: ApiCall, kind: str, name: str) -> list[SettingDetails]:
        return [
            SettingDetails(
                name=setting.name,
                value=None if setting.is_sensitive else setting.value,
                source=SETTING_SOURCES.get(setting.config_source, "unknown"),
                read_only=setting.read_only,
                sensitive=setting.is_sensitive,
            )
            for setting in await settings_of(self._cluster.of(call.caller), kind, name)
        ]

    async def _alter(self, call: ApiCall, kind: str, name: str, changes: Changes, *, delete_records: bool) -> None:
        cluster = self._cluster.of(call.caller)
        await check_dead_letter_topic(cluster, kind, changes)
        losses = [] if delete_records else await record_losses(cluster, kind, name, changes)
        # This also works for a stopped broker, whose settings take effect at its next start.
        await alter_settings(cluster, kind, name, changes, only_check=bool(losses), anywhere=True)
        if losses:
            raise Problem(
                409, f"Nothing was changed, because {'; '.join(losses)}. To confirm, add delete_records=true."
            )
