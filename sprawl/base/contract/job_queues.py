"""Job queues: a topic and a share group of one name, with a delay topic and a dead-letter topic."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated

from msgspec import Struct, field

from sprawl.base.contract.fields import INT16, INT32, Spec


class NewQueue(Struct):
    name: Annotated[str, "Name of the topic and of the share group.", Spec(1, 243)]
    partitions: Annotated[int, "Default: 1, which any number of workers can share.", Spec(1, INT32)] = -1
    replicas: Annotated[int, "Default: the cluster's setting.", Spec(1, INT16)] = -1
    settings: Annotated[Mapping[str, str], "Group settings that replace the queue's defaults."] = field(
        default={}, name="configs"
    )


class JobQueue(Struct):
    name: Annotated[str, "Name of the topic and of the share group."]
    partitions: int
    delay_topic: str
    dead_letter_topic: str


class PurgedQueue(Struct):
    jobs: Annotated[int, "Number of deleted jobs that were due and unfinished. Delayed jobs are not counted."]
