"""Deleted topics whose records are still kept."""

from __future__ import annotations

from typing import Annotated, Final
from uuid import UUID

from msgspec import UNSET, Struct

from sprawl.contract.fields import Omittable, OnlyPlan, Spec

DELETED_TOPICS: Final = "/v1/deleted-topics"


class FormerTopic(Struct):
    name: str
    id: Annotated[UUID, "Topic id, a UUID."]
    partitions: int
    deleted: Annotated[int, "Time of the deletion: milliseconds since 1970."]


class KeptTopic(FormerTopic, kw_only=True):
    left_ms: Annotated[int, "Time for which the records are kept, unless a disk gets full."]
    disk_bytes: Annotated[int, "Size of all replicas on the nodes that answered."]
    tier_bytes: Annotated[int, "Size of the segments in the cloud tier, without the journal of a diskless topic."]
    copies: Annotated[Omittable[list[list[int]]], "Lists of brokers. An undeletion needs one broker of each list."] = (
        UNSET
    )
    problem: Annotated[str, "The reason why the topic cannot be undeleted now; empty if it can."]


class UndeleteOptions(Struct, omit_defaults=True):
    name: Annotated[str, "Default: the former name.", Spec(1, 249)] = ""
    replace: Annotated[bool, "Deletes a topic that has the name, and keeps it among the deleted ones."] = False
    plan: OnlyPlan = False


class UndeletedTopic(FormerTopic):
    warnings: Annotated[list[str], "What is left to do."]
    replaced: Annotated[Omittable[UUID], "Id of the topic that is deleted in exchange."] = UNSET
