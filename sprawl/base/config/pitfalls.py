"""Detects valid settings that are unlikely to do what was intended. Startup and `config check` warn about them."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from sprawl.base.config.access import principals_in
from sprawl.base.config.broker import BrokerConfig

_SECOND_PRINCIPAL: Final = re.compile(r"[,\s](User|Group):")


def pitfalls(config: BrokerConfig) -> Iterator[str]:
    if config.num_partitions > config.sprawl_topic_partitions_max:
        yield (
            f"num.partitions={config.num_partitions} is above "
            f"sprawl.topic.partitions.max={config.sprawl_topic_partitions_max}: a new topic is rejected unless its "
            "request specifies fewer partitions"
        )
    if 0 < config.default_replication_factor < config.sprawl_topic_replicas_min:
        yield (
            f"default.replication.factor={config.default_replication_factor} is below "
            f"sprawl.topic.replicas.min={config.sprawl_topic_replicas_min}: a new topic is rejected unless its "
            "request specifies more "
            f"replicas{'' if config.names_replicas else ', or the cluster has enough hosts'}"
        )
    for principal in sorted(principals_in(config.super_users)):
        if _SECOND_PRINCIPAL.search(principal):
            yield f"super.users treats {principal!r} as a single name: separate principals with semicolons"
