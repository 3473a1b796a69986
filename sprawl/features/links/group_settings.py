"""Copies group settings (KIP-848, KIP-932, KIP-1071). It runs on the active controller.

A group gets every setting that it has at the source. Share and streams groups also get the source's defaults where they
differ from this cluster's. A value that an operator sets locally stays until the source's value changes.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from functools import partial
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import attribute, canonical, text_of
from sprawl.base.config.groups import GROUP_DEFINITIONS
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.cluster.controller.config_changes import ConfigChange, ConfigOperation, ConfigTarget, alter
from sprawl.cluster.controller.config_descriptions import ConfigSource
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.topic_changes import DecisionContext
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.cluster.metadata.own_settings import group_settings
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.features.links.source import SourceCluster, keep_polling, settings_requests
from sprawl.features.links.source_groups import SHARE, STREAMS, list_groups
from sprawl.features.links.topic_settings import SourceSettings, read_settings
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    ConsumerGroupHeartbeatRequest,
    ListConfigResourcesRequest,
    ListConfigResourcesResponse,
)

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 5.0
_LISTS_GROUPS: Final = 1
"""First version of ListConfigResources that lists groups, also those that have settings and do not exist yet."""


async def read_group_settings(source: SourceCluster, context: DecisionContext) -> dict[str, dict[str, str] | ErrorCode]:
    """Returns the values that each group needs here, or the source's error. Raises `ApiError`, `ClientError`."""
    if await source.version_of(ConsumerGroupHeartbeatRequest) < 0:
        return {}  # group settings were introduced together with that request
    kinds = {name: group.kind for name, group in (await list_groups(source)).items()}
    names = {name for name, kind in kinds.items() if kind in (SHARE, STREAMS)}
    names |= kinds.keys() & set(context.image.configured(ConfigKind.GROUP))
    listed = None
    if await source.version_of(ListConfigResourcesRequest) >= _LISTS_GROUPS:
        request = ListConfigResourcesRequest(resource_types=[ConfigKind.GROUP])
        listed = await source.ask(request, ListConfigResourcesResponse)
    if listed is None or listed.error_code:
        names |= {name for name, kind in kinds.items() if kind == "consumer"}
    else:
        names |= {resource.resource_name for resource in listed.config_resources}
    groups: dict[str, dict[str, str] | ErrorCode] = {}
    for describing in settings_requests(sorted(filter(source.settings.follows_group, names)), None, ConfigKind.GROUP):
        for name, settings in (await source.read(describing, read_settings)).items():
            groups[name] = (
                settings
                if isinstance(settings, ErrorCode)
                else _required_settings(settings, kinds.get(name), context.broker)
            )
    return groups


def _required_settings(settings: SourceSettings, kind: str | None, broker: BrokerConfig) -> dict[str, str]:
    needed = {name: setting.value for name, setting in settings.items() if setting.origin == ConfigSource.GROUP}
    for name, setting in settings.items() if kind in (SHARE, STREAMS) else ():
        definition = GROUP_DEFINITIONS.get(name)
        if definition is not None and name.startswith(f"{kind}.") and not definition.internal:
            inherited = getattr(broker, attribute(f"group.{name}"), definition.default)
            if inherited is not None and _parsed_value(name, setting.value) != inherited:
                needed[name] = setting.value
    return canonical(GROUP_DEFINITIONS, needed)


def _parsed_value(name: str, value: str) -> object:
    try:
        return GROUP_DEFINITIONS[name].parse(value)
    except ValueError:
        return value


def follow_group_settings(
    context: DecisionContext, group: str, needed: Mapping[str, str], before: Mapping[str, str] | None
) -> list[MetadataRecord]:
    """Returns the records that copy a group's settings, omitting values that this cluster rejects.

    `before` has the required values at the previous poll.
    """
    present = group_settings(context.image, group).values
    changes = [
        ConfigChange(name, ConfigOperation.SET, value)
        for name, value in needed.items()
        if name not in present or (before is not None and before.get(name) != value)
    ]
    changes += [
        ConfigChange(name, ConfigOperation.DELETE, None)
        for name, value in (before or {}).items()
        if name not in needed and text_of(present.get(name)) == value
    ]
    change = partial(alter, context.image, context.broker, ConfigTarget(ConfigKind.GROUP, group))
    try:
        return change(changes) if changes else []
    except ApiError:
        accepted: list[ConfigChange] = []
    for candidate in changes:
        try:
            change([*accepted, candidate])
            accepted.append(candidate)
        except ApiError as refusal:
            log.debug("group %s: %s not copied; `link verify` lists it: %s", group, candidate.name, refusal)
    return change(accepted) if accepted else []


class GroupSettingsFollower:
    def __init__(self, link: str, source: SourceCluster, controller: Controller) -> None:
        self._link = link
        self._source = source
        self._controller = controller
        self._before: dict[str, Mapping[str, str]] = {}
        self.problem = ""

    async def run(self) -> None:
        """Copies until it is cancelled."""
        await keep_polling(self, _POLL_SECONDS, f"link {self._link}: cannot copy group settings")

    async def poll(self) -> None:
        """Copies the source's group settings to this cluster. Raises `ApiError`, `ClientError`."""
        groups = await read_group_settings(self._source, self._controller.context())
        async for group in cooperatively(list(groups), 16):
            needed = groups[group]
            if not isinstance(needed, ErrorCode):
                decide = partial(follow_group_settings, group=group, needed=needed, before=self._before.get(group))
                await self._controller.commit(decide)
                self._before[group] = needed
        self._before = {group: needed for group, needed in self._before.items() if group in groups}
