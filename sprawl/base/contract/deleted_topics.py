"""Deleted topics whose records are still kept."""

from __future__ import annotations

from typing import Annotated, Final
from uuid import UUID

from msgspec import UNSET, Struct

from sprawl.base.contract.calls import CONTROLLER, NodeCall, NoQuery
from sprawl.base.contract.fields import Omittable, OnlyPlan, Spec
from sprawl.base.contract.topics import OneTopic, TopicId

DELETED_TOPICS: Final = "/v1/deleted-topics"


class FormerTopic(Struct):
    name: str
    id: TopicId
    partitions: int
    deleted: Annotated[int, "Time of the deletion: milliseconds since 1970."]


class KeptTopic(FormerTopic, kw_only=True):
    left_ms: Annotated[int, "Time left to undelete the topic, unless a disk fills up first."]
    disk_bytes: Annotated[int, "Size of all replicas on the brokers that responded."]
    tier_bytes: Annotated[int, "Size of the segments in the cloud tier, without the journal of a diskless topic."]
    copies: Annotated[
        Omittable[list[list[int]]],
        "Replica sets that hold the topic's records. Undeleting requires one online broker from each set.",
    ] = UNSET
    problem: Annotated[str, "Reason why the topic cannot be undeleted now; empty if it can."]


class UndeleteOptions(Struct, omit_defaults=True):
    name: Annotated[str, "Default: the former name.", Spec(1, 249)] = ""
    replace: Annotated[
        bool, "If true, first delete an existing topic with the same name. That topic can be undeleted later."
    ] = False
    plan: OnlyPlan = False
    drop_protection: Annotated[bool, "Proceeds even if the new name has weaker masks or ACLs."] = False


class UndeletedTopic(FormerTopic):
    warnings: Annotated[list[str], "Remaining manual steps."]
    replaced: Annotated[Omittable[UUID], "ID of the existing topic that was deleted to free the name."] = UNSET


class KeptTopics(Struct):
    topics: list[KeptTopic]
    silent: list[int]


class UndeleteQuery(OneTopic):
    new_name: str | None = None
    plan: bool = False
    replace: bool | None = None
    drop_protection: Omittable[bool] = UNSET


class KeptLogsQuery(Struct):
    offset: int
    """The broker responds once it has applied the metadata up to this offset."""
    topic_id: UUID | None
    """None: all topics."""


class KeptLog(Struct, frozen=True):
    """Describes a log of a deleted topic. Nodes also store it beside the log."""

    topic_id: UUID
    partition: int
    last_epoch: int
    end_offset: int
    size_bytes: int

    @property
    def end(self) -> tuple[int, int]:
        """Returns a sort key that is greater for a log with newer records."""
        return self.last_epoch, self.end_offset


_CHANNEL: Final = "deleted-topics"
LIST_DELETED: Final = NodeCall[NoQuery, KeptTopics]("deleted-topics", answered_by=CONTROLLER, channel=_CHANNEL)
UNDELETE_TOPIC: Final = NodeCall[UndeleteQuery, UndeletedTopic](
    "undelete-topic", answered_by=CONTROLLER, channel=_CHANNEL
)
PURGE_TOPIC: Final = NodeCall[OneTopic, None]("purge-topic", answered_by=CONTROLLER, channel=_CHANNEL)
KEPT_LOGS: Final = NodeCall[KeptLogsQuery, list[KeptLog]]("kept-logs", seconds=6, channel="kept-logs")
