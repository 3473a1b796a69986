"""Shows and changes settings of topics, brokers and groups over HTTP."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

from sprawl.api.declarations import ApiCall, HttpOperation, HttpRoutes
from sprawl.api.shapes import array, boolean, nullable, obj, settings, text
from sprawl.operations.configs import alter_settings, settings_of

_SOURCES: Final = {
    1: "topic",
    2: "broker",
    3: "cluster",
    4: "file",
    5: "default",
    6: "logger",
    8: "group",
}
"""Kafka's numbers for the sources of a value."""

CONFIG = obj(
    {
        "name": text("Kafka's name of the setting."),
        "value": nullable("string", "null: sensitive, or not set."),
        "source": text("Source of the value.", enum=[*_SOURCES.values(), "unknown"]),
        "read_only": boolean(),
        "sensitive": boolean(),
    }
)
CHANGES = settings("New values by name; null restores the default. Other settings stay.", minProperties=1)


class ConfigRoutes(HttpRoutes):
    def operations(self) -> list[HttpOperation]:
        """Returns two operations for each kind of resource, which is the name of the parameter in their path."""
        routes = []
        for kind in ("topic", "broker", "group"):
            path, what = f"/v1/{kind}s/{{{kind}}}/configs", kind.capitalize()
            summary = f"All settings of a {kind}, including defaults."
            read = HttpOperation("GET", path, f"describe{what}Configs", summary, self._describe, array(CONFIG))
            change = HttpOperation("PATCH", path, f"alter{what}Configs", f"Change settings of a {kind}.", self._alter)
            routes += [replace(read, problems=(404,)), replace(change, body=CHANGES, problems=(404, 422))]
        return routes

    async def _describe(self, call: ApiCall) -> list[dict[str, Any]]:
        ((kind, name),) = call.path.items()
        return [
            {
                "name": setting.name,
                "value": None if setting.is_sensitive else setting.value,
                "source": _SOURCES.get(setting.config_source, "unknown"),
                "read_only": setting.read_only,
                "sensitive": setting.is_sensitive,
            }
            for setting in await settings_of(self._cluster.of(call.caller), kind, str(name))
        ]

    async def _alter(self, call: ApiCall) -> None:
        ((kind, name),) = call.path.items()
        # Also those of a stopped broker, which take effect with its next start.
        await alter_settings(self._cluster.of(call.caller), kind, str(name), call.body, only_check=False, anywhere=True)
