"""Determines a hotspot's causes: those of its leader's load that involve its clients, plus hot keys and skew."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from sprawl.base.contract.diagnosis import Level, counted
from sprawl.base.contract.hotspots import HotClient, HotKey, Hotspot, HotspotCause, LoadMeasure, PartitionSample
from sprawl.base.contract.loads import LoadCause, LoadCauseKind
from sprawl.base.reporting.consumer_traffic import catch_up_bytes
from sprawl.base.reporting.load_causes import fix_text, partitions_needed
from sprawl.intelligence.hotspots.hotspot_loads import harm

MAX_LISTED: Final = 3
"""Maximum number of keys, of producers and of consumers that are listed for a hotspot."""
_HOT_KEY_SHARE: Final = 0.5
_SUBKEYS_PER_PARTITION: Final = 4
"""Subkeys are hashed, so there must be more of them than partitions to spread over."""
_PRODUCER_CAUSES: Final = frozenset({LoadCauseKind.HEAVY_PRODUCER, LoadCauseKind.SMALL_BATCHES})


def explain(
    hotspot: Hotspot,
    sample: PartitionSample,
    keys: list[HotKey],
    leader_causes: Sequence[LoadCause],
    partitions: int,
    *,
    is_compacted: bool,
) -> HotspotCause:
    """Derives a hotspot's causes and fixes from a traffic sample.

    `keys` are the sample's top keys as the caller may see them, and `partitions` is the size of the topic.
    """
    writers = {client.client_id for client in sample.clients if client.writes}
    backlogs: Counter[str] = Counter()
    for reader in (client for client in sample.clients if not client.writes):
        backlogs[reader.client_id] += round(catch_up_bytes(reader.bytes, sample.written.bytes))
    backlog_share = backlogs.total() / max(sample.written.bytes + sample.read.bytes, 1)

    def concerns_partition(cause: LoadCause) -> bool:
        if cause.kind is LoadCauseKind.CATCH_UP_READER:
            return any(backlogs[client] for client in cause.client_ids)
        if cause.kind in _PRODUCER_CAUSES:
            return not writers.isdisjoint(cause.client_ids)
        return cause.kind is not LoadCauseKind.OVERSIZED_PARTITION  # `_skew_causes` replaces it

    causes = list(filter(concerns_partition, leader_causes)) if hotspot.fills_leader else []
    blamed = next((cause.kind for cause in causes if cause.client_ids), None)
    is_made_by_reads = backlog_share >= 0.5 if blamed is None else blamed is LoadCauseKind.CATCH_UP_READER
    if harm(hotspot) is not Level.OK and sample.written.bytes and not is_made_by_reads:
        causes += _skew_causes(hotspot, keys, leader_causes, partitions, is_compacted=is_compacted)
    causes.sort(key=lambda cause: (cause.kind is LoadCauseKind.CAPACITY, -(cause.share or 0.0)))
    by_bytes = hotspot.course.measure is LoadMeasure.BYTES
    written, read = (total.bytes if by_bytes else total.batches for total in (sample.written, sample.read))
    return HotspotCause(
        seconds=round(sample.seconds, 1),
        written=round(written / sample.seconds, 1),
        read=round(read / sample.seconds, 1),
        made_by="reads" if is_made_by_reads else "writes" if written else None,
        keys=keys,
        clients=list(_top_clients(sample, by_bytes=by_bytes)),
        advice="; ".join(map(fix_text, causes)) or _default_advice(hotspot, sample),
        causes=causes,
    )


def _top_clients(sample: PartitionSample, *, by_bytes: bool) -> Iterator[HotClient]:
    for total in (sample.written, sample.read):
        amounts: Counter[tuple[str, str, str]] = Counter()
        for client in (client for client in sample.clients if client.writes == total.writes):
            amounts[client.client_id, client.principal, client.host] += client.bytes if by_bytes else client.batches
        for name, amount in (+amounts).most_common(MAX_LISTED):
            yield HotClient(*name, total.writes, round(amount / (total.bytes if by_bytes else total.batches), 2))


def _skew_causes(
    hotspot: Hotspot, keys: Sequence[HotKey], leader_causes: Sequence[LoadCause], partitions: int, *, is_compacted: bool
) -> Iterator[LoadCause]:
    """Yields the reason why the partition's records are not spread. Texts omit the key, which is user data."""
    share = hotspot.load_share
    needed = partitions_needed((share or 0.0) * min(hotspot.leader_load or 0.0, 1.2))
    if keys and keys[0].share >= _HOT_KEY_SHARE:
        subkeys = _SUBKEYS_PER_PARTITION * needed
        needs_partitions = partitions < needed
        growth, command = _more_partitions(hotspot.topic, needed, is_compacted=is_compacted)
        yield LoadCause(
            kind=LoadCauseKind.HOT_KEY,
            share=None if share is None else round(share * keys[0].share, 2),
            cause=f"One key has {keys[0].share:.0%} of the writes to {hotspot.name}. "
            "Reassigning or adding partitions does not help with a single hot key",
            step=f"split the key into {subkeys} subkeys in the producers"
            + (f", and {growth}" if needs_partitions else "")
            + ", so that several brokers can share the load",
            command=command if needs_partitions else None,
            value=subkeys,
        )
    elif hotspot.topic_share is not None:
        yield LoadCause(
            kind=LoadCauseKind.UNEVEN_PARTITIONER,
            share=None if share is None else round(max(share - share / hotspot.topic_share / partitions, 0.0), 2),
            cause=f"Partition {hotspot.name} has {hotspot.topic_share:.0%} of its topic's traffic, but no dominant key",
            step=f"make the producers' partitioner use all {counted(partitions, 'partition')} evenly",
            value=partitions,
        )
    elif (share or 0.0) > 0.5 and any(cause.kind is LoadCauseKind.OVERSIZED_PARTITION for cause in leader_causes):
        growth, command = _more_partitions(hotspot.topic, needed * partitions, is_compacted=is_compacted)
        yield LoadCause(
            kind=LoadCauseKind.OVERSIZED_PARTITION,
            share=round(share or 0.0, 2),
            cause=f"Partition {hotspot.name} alone would saturate any broker, and has no dominant key",
            step=growth,
            command=command,
            value=needed * partitions,
        )


def _more_partitions(topic: str, count: int, *, is_compacted: bool) -> tuple[str, str | None]:
    """Returns a step and its command. A compacted topic must not grow, because deleted keys could return."""
    if is_compacted:
        return f"copy the compacted topic {topic} to a new topic with {counted(count, 'partition')}", None
    return (
        f"increase {topic} to {counted(count, 'partition')}",
        f"sprawl-admin topic alter {topic} --partitions {count}",
    )


def _default_advice(hotspot: Hotspot, sample: PartitionSample) -> str:
    if harm(hotspot) is Level.OK:
        return "no action is needed"
    if not sample.clients:
        return f"retry in 30 s, because no client was active during the {sample.seconds:.0f} s sample"
    return f"check whether a move would relieve broker {hotspot.leader} (`sprawl-admin balancer plan`)"
