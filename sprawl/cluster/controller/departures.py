"""Decides on hosts that leave permanently, as pods do when a StatefulSet scales down. It does no I/O.

    registered --begin--> departing, with weight 0 --empty and stopped--> unregistered
                          departing --started again--> registered, and gets its share in steps

A broker that stops before it is empty remains departing until its replicas have been rebuilt elsewhere.
"""

from __future__ import annotations

from typing import Final

from sprawl.base.contract.diagnosis import counted
from sprawl.cluster.controller.brokers import RAMP, RAMP_STEP_PERCENT, WEIGHT, broker_setting_record, weight_of
from sprawl.cluster.controller.stops import ReplicaCensus, hosts_of
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.metadata_map import MetadataMap
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl_protocol.errors import ApiError, ErrorCode

_DEPARTING: Final = MetadataMap("departing brokers", key_type=int, value_type=str)
_MIN_VOTERS: Final = 3
"""A quorum of three voters never shrinks (`voter_changes.py`)."""


def departing(image: MetadataImage) -> dict[int, str]:
    """Returns the incarnation in which each departing broker asked to leave."""
    return _DEPARTING.read(image)


def begin(image: MetadataImage, broker: int, census: ReplicaCensus, voters: int) -> list[MetadataRecord]:
    """Drains the host of a broker. `census` may be older than `image`. Raises `ApiError` if too few brokers stay."""
    hosts = hosts_of(image)
    if broker not in hosts:
        raise ApiError(ErrorCode.BROKER_ID_NOT_REGISTERED, f"broker {broker} is not registered")
    host = hosts[broker]
    staying = hosts.keys() - host - departing(image).keys()
    remaining_hosts = len({hosts[other] for other in staying})
    if remaining_hosts < (minimum := _MIN_VOTERS if voters >= _MIN_VOTERS else 1):
        reason = f"the quorum needs {minimum} hosts, but only {remaining_hosts} would remain: add hosts"
        raise ApiError(ErrorCode.POLICY_VIOLATION, reason)
    eligible_brokers = sum(weight_of(image, other) > 0 for other in staying)
    if eligible_brokers < (replication_factor := max(census.max_replication_factor[member] for member in host)):
        reason = (
            f"a topic has {counted(replication_factor, 'replica')}, but only {eligible_brokers} brokers would remain: "
            "add brokers, or lower its replication factor"
        )
        raise ApiError(ErrorCode.POLICY_VIOLATION, reason)
    records: list[MetadataRecord] = []
    for member in sorted(host):
        records += [
            _DEPARTING.put(member, str(image.brokers[member].incarnation)),
            broker_setting_record(member, WEIGHT, "0"),
        ]
    return records


def has_begun(image: MetadataImage, host: frozenset[int]) -> bool:
    recorded = departing(image)
    return all(
        recorded.get(member) == str(image.brokers[member].incarnation) and weight_of(image, member) == 0
        for member in host
    )


def departed(image: MetadataImage, census: ReplicaCensus) -> list[int]:
    """Returns the brokers to unregister. `census` may be older than `image`."""
    return [
        broker.id
        for broker_id, incarnation in departing(image).items()
        if (broker := image.brokers.get(broker_id)) is not None
        if broker.fenced and str(broker.incarnation) == incarnation and not census.replica_counts[broker.id]
    ]


def end(image: MetadataImage) -> list[MetadataRecord]:
    """Ends the departures of brokers that are unregistered, or have started again."""
    records: list[MetadataRecord] = []
    for broker_id, incarnation in departing(image).items():
        broker = image.brokers.get(broker_id)
        if broker is None or str(broker.incarnation) != incarnation:
            ramp = None if broker is None else str(RAMP_STEP_PERCENT)
            records += [
                _DEPARTING.put(broker_id, None),
                broker_setting_record(broker_id, WEIGHT, None),
                broker_setting_record(broker_id, RAMP, ramp),
            ]
    return records
