"""Quotas of clients, and their use."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import UNSET, Struct

from sprawl.base.contract.calls import NodeCall, NoQuery
from sprawl.base.contract.fields import Omittable, Spec

_Limit = Annotated[float | None, "The quota, as a rate per second. Null if this quota is not set."]
_Entity = Annotated[Omittable[str], "`*` stands for all others."]


class ListedQuota(Struct):
    name: Annotated[str, "The clients it is for, such as `user=alice,client-id=app`."]
    producer_byte_rate: _Limit
    consumer_byte_rate: _Limit
    request_percentage: _Limit
    controller_mutation_rate: _Limit
    connection_creation_rate: _Limit


class ChangedLimits(Struct):
    producer_byte_rate: Omittable[_Limit] = UNSET
    consumer_byte_rate: Omittable[_Limit] = UNSET
    request_percentage: Omittable[_Limit] = UNSET
    controller_mutation_rate: Omittable[_Limit] = UNSET
    connection_creation_rate: Omittable[_Limit] = UNSET


QUOTA_LIMITS: Final = ChangedLimits.__struct_fields__
"""Kafka's names of the limits."""


class LimitedClients(Struct, rename="kebab"):
    user: _Entity = UNSET
    client_id: _Entity = UNSET
    ip: _Entity = UNSET


class QuotaDetails(ListedQuota, kw_only=True):
    entity: Annotated[LimitedClients, "The parts of `name`, which may contain commas and equals signs themselves."]


class QuotaAlteration(Struct):
    entity: LimitedClients
    limits: ChangedLimits


class NodeQuotaUse(Struct):
    node: Annotated[int, "Broker that the client is connected to. Each broker enforces quotas independently."]
    quota: Annotated[str, Spec(choices=QUOTA_LIMITS)]
    user: Annotated[str | None, "Null if the quota applies to all users."]
    client_id: Annotated[str | None, "Null if the quota applies to all clients of the user."]
    limit: Annotated[float, "Per second."]
    used: Annotated[float, "Rate per second, over the recent quota windows."]
    throttle_seconds: Annotated[float, "Total throttle time of the client since the broker started."]
    throttled_for: Annotated[float, "Seconds for which the client has exceeded the quota; 0 if it is within the quota."]


QUOTA_USE: Final = NodeCall[NoQuery, list[NodeQuotaUse]]("quota-use")
