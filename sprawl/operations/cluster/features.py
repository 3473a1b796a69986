"""Lists the cluster's finalized features, and changes their levels (KIP-584).

A level can only be raised after all brokers are upgraded, because older brokers do not support it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from sprawl.base.contract.brokers import FeatureLevel, LevelChange
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import NOT_FOUND, ClusterRefusedError, must_succeed
from sprawl_protocol.messages import (
    ApiVersionsRequest,
    ApiVersionsResponse,
    FeatureUpdateKey,
    UpdateFeaturesRequest,
    UpdateFeaturesResponse,
)

_UPGRADE: Final = 1
_DOWNGRADE: Final = 2


async def list_features(cluster: ClusterQueries) -> list[FeatureLevel]:
    """Returns the level of each feature, and the levels that all brokers support."""
    ranges: dict[str, tuple[int, int]] = {}
    levels: dict[str, int] = {}
    request = ApiVersionsRequest(client_software_name="sprawl-admin", client_software_version="1")
    for broker in await cluster.brokers():
        answer = await cluster.ask(request, ApiVersionsResponse, broker)
        levels = {feature.name: feature.max_version_level for feature in answer.finalized_features}
        for feature in answer.supported_features:
            minimum, maximum = ranges.get(feature.name, (feature.min_version, feature.max_version))
            ranges[feature.name] = max(minimum, feature.min_version), min(maximum, feature.max_version)
    return [
        FeatureLevel(name, levels.get(name, 0), minimum, maximum) for name, (minimum, maximum) in sorted(ranges.items())
    ]


async def set_levels(cluster: ClusterQueries, wanted: Mapping[str, int], *, execute: bool) -> list[LevelChange]:
    """Sets feature levels, and returns the changes. If none is given, each feature gets its highest level."""
    known = {feature.name: feature for feature in await list_features(cluster)}
    for name in wanted:
        if name not in known:
            raise ClusterRefusedError(f"unknown feature {name}; available: {', '.join(known)}", NOT_FOUND)
    targets = wanted or {name: feature.highest for name, feature in known.items()}
    plan = [
        LevelChange(name, known[name].level, level) for name, level in targets.items() if level != known[name].level
    ]
    if not execute or not plan:
        return plan
    updates = [
        FeatureUpdateKey(
            feature=change.name,
            max_version_level=change.target,
            upgrade_type=_UPGRADE if change.target > change.level else _DOWNGRADE,
        )
        for change in plan
    ]
    request = UpdateFeaturesRequest(timeout_ms=cluster.timeout_ms, feature_updates=updates)
    answer = await cluster.ask(request, UpdateFeaturesResponse)
    for part in (answer, *answer.results):
        must_succeed("features", part)
    return plan
