"""Gives the safest next step for offline partitions, and for damaged partitions with a single replica.

Partitions with the same cause (`offline_causes.py`) share a finding. Its command never affects a partition that has a
safer way out, and a step that loses more is only mentioned in the text.
"""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from sprawl.base.contract.diagnosis import DoctorCheck, Finding, Level, ProblemId, brokers_named
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.replica_status import ReportOutcome
from sprawl.base.reporting.logs import HIDDEN
from sprawl.cluster.metadata.image import TIER_TOPIC
from sprawl.operations.doctor.brokers import bring_back
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.kinds import MAX_NAMED, ProblemKind, listed, partitions_counted, partitions_of
from sprawl.operations.doctor.offline_causes import (
    OfflineCause,
    OfflineReason,
    offline_reason,
    repair_reason,
    status_of,
)
from sprawl.operations.doctor.outages import TIERED
from sprawl.operations.layout import Placed

LEADERLESS: Final = ProblemKind(
    "leaderless",
    DoctorCheck.OFFLINE,
    Level.CRITICAL,
    "operations.md#under-replicated-or-offline-partitions",
    "Partitions are offline: {names}",
)
DAMAGED: Final = ProblemKind(
    "damaged", DoctorCheck.DAMAGE, Level.CRITICAL, "operations.md#a-replica-is-damaged", "Partition {names} is damaged"
)
_NEED_ELECTION: Final = (OfflineCause.DISK_LOST, OfflineCause.ALL_DISKS_LOST)
_PER_TOPIC: Final = (*_NEED_ELECTION, OfflineCause.ALL_BROKERS_UNREGISTERED)
"""Causes whose commands name a topic."""
_STILL_COLLECTING: Final = (OfflineCause.REPAIR_RUNNING, OfflineCause.REPAIR_NEEDS_REPLICAS)
"""A failed repair is not among these, because it may be waiting for an accepted loss in `__sprawl_tier`."""
_ACCEPT_LOSS: Final = (
    "stop broker {}, and put the files back if you have a copy. Otherwise run this command on its host to review the "
    "loss, repeat it with --yes, and start the broker"
)
_NO_COMPLETE_REPLICA: Final = "the disk of the last in-sync replica was replaced, or its broker unregistered"

_Groups = Mapping[OfflineReason, Sequence[Placed]]


@dataclass(frozen=True, slots=True)
class _WayOut:
    evidence: str
    step: str
    command: str | None = None
    caused_by: tuple[ProblemId, ...] = ()


def check_leaders(facts: Facts) -> Iterator[Finding]:
    offline = _grouped((offline_reason(facts, place), place) for place in facts.placed if place.leader < 0)
    single = _grouped(
        (repair_reason(facts, place, place.leader), place) for place in facts.damaged if len(place.replicas) == 1
    )
    collecting = {reason.damaged for reason in (*offline, *single) if reason.cause in _STILL_COLLECTING}
    may_elect_all = all(
        reason.cause in _NEED_ELECTION and all(place.topic != TIER_TOPIC for place in places)
        for reason, places in offline.items()
    )

    for reason, places in offline.items():
        for part, is_rest in _by_command(reason, places, may_elect_all=may_elect_all):
            way_out = _way_out(facts, reason, part, is_collecting=reason.damaged in collecting)
            if is_rest:
                way_out = _for_further_topics(way_out, may_elect_all=may_elect_all)
            evidence = f"clients cannot use {partitions_counted(part)}: {way_out.evidence}"
            yield _finding(LEADERLESS, reason, part, evidence, way_out)

    for reason, places in single.items():
        way_out = _way_out(facts, reason, places, is_collecting=reason.damaged in collecting)
        evidence = f"clients cannot produce, and can only read up to the damage: {way_out.evidence}"
        finding = _finding(DAMAGED, reason, places, evidence, way_out)
        yield (
            finding if len(places) == 1 else with_fields(finding, headline=f"Partitions are damaged: {finding.subject}")
        )


def _grouped(reasons: Iterable[tuple[OfflineReason, Placed]]) -> _Groups:
    groups = defaultdict[OfflineReason, list[Placed]](list)
    for reason, place in reasons:
        groups[reason].append(place)
    return groups


def _by_command(
    reason: OfflineReason, places: Sequence[Placed], *, may_elect_all: bool
) -> Iterator[tuple[Sequence[Placed], bool]]:
    """Yields the partitions of each finding, and True if it stands for the topics beyond the first few."""
    if reason.cause not in _PER_TOPIC:
        yield places, False
        return

    by_topic = defaultdict[str, list[Placed]](list)
    for place in sorted(places, key=lambda place: not place.internal):  # other topics may depend on internal ones
        by_topic[place.topic].append(place)
    topics = list(by_topic.values())
    if may_elect_all and len(topics) > MAX_NAMED:  # alone, because a second election could replace a damaged winner
        yield places, True
        return
    yield from ((of_topic, False) for of_topic in topics[:MAX_NAMED])
    if rest := [place for of_topic in topics[MAX_NAMED:] for place in of_topic]:
        yield rest, True


def _for_further_topics(way_out: _WayOut, *, may_elect_all: bool) -> _WayOut:
    if may_elect_all:
        step = "elect the most complete replica of every offline partition, which loses the records that it lacks"
        return _WayOut(way_out.evidence, step, "sprawl-admin partition elect --unclean")
    return _WayOut(way_out.evidence, "resolve the other offline partitions first, and run the doctor again")


def _finding(
    kind: ProblemKind, reason: OfflineReason, places: Sequence[Placed], evidence: str, way_out: _WayOut
) -> Finding:
    finding = kind.about(partitions_of(places), evidence, way_out.step, way_out.command, caused_by=way_out.caused_by)
    return with_fields(finding, reason=reason.cause.value)


def _way_out(facts: Facts, reason: OfflineReason, places: Sequence[Placed], *, is_collecting: bool) -> _WayOut:
    """Returns the advice for a cause. `is_collecting` is True if any repair on the damaged broker is unfinished."""
    named = brokers_named(reason.brokers)
    if reason.damaged is not None:
        return _repair_way_out(facts, reason, reason.damaged, places, is_collecting=is_collecting)

    match reason.cause:
        case OfflineCause.NO_CONTROLLER:
            caused_by = bring_back(facts, reason.brokers).caused_by
            step = "restore the controller first, and run the doctor again"
            return _WayOut("no leader can be elected without a controller", step, caused_by=caused_by)
        case OfflineCause.NO_DISKLESS_BROKER:
            evidence = "no active broker has diskless.storage.system.enable=true. The records are safe in the bucket"
            if reason.brokers:
                return _restore_brokers(facts, reason.brokers, places, evidence)
            return _WayOut(evidence, "restart a broker with diskless.storage.system.enable=true")
        case OfflineCause.BROKER_DOWN | OfflineCause.BROKER_HUNG | OfflineCause.BROKER_STOPPING:
            evidence = f"only {named} can lead without losing records. {_if_lost(reason.brokers)}"
            return _restore_brokers(facts, reason.brokers, places, evidence)
        case OfflineCause.CANNOT_OPEN:
            evidence = f"the replica on {named} cannot be opened ({_open_error(facts, reason.brokers, places)})"
            step = "fix this error. The broker retries every 5 seconds, and loses nothing"
            return _WayOut(evidence, step + _last_resort(places))
        case OfflineCause.SURVIVOR_UNAVAILABLE:
            evidence = f"{_NO_COMPLETE_REPLICA}, and {named} may have the most records. {_if_lost(reason.brokers)}"
            return _restore_brokers(facts, reason.brokers, places, evidence)
        case OfflineCause.DISK_LOST | OfflineCause.ALL_DISKS_LOST:
            return _unclean_election(facts, places, has_survivor=reason.cause is OfflineCause.DISK_LOST)
        case OfflineCause.ALL_BROKERS_UNREGISTERED:
            return _reassignment(facts, reason, places)
    return _WayOut(
        f"the cause is unknown, because a complete replica on {named} appears to be usable",
        f"run the doctor again. If this persists, read the logs of the controller and of {named}",
    )


def _if_lost(brokers: Sequence[int]) -> str:
    return f"If a broker is lost permanently, run `sprawl-admin broker unregister {brokers[0]}`, and then the doctor"


def _restore_brokers(facts: Facts, brokers: Sequence[int], places: Sequence[Placed], evidence: str) -> _WayOut:
    """Returns the step that makes the replicas on these brokers available, which loses nothing."""
    if away := [broker for broker in brokers if broker in facts.away]:
        recovery = bring_back(facts, away)
        starts = {broker: facts.starts.get(broker, "") for broker in away if broker not in facts.hung}
        for broker, start in starts.items():
            if start and HIDDEN not in start:
                step = f"{recovery.step}. On the host of broker {broker}, run"
                return _WayOut(evidence, step, start, recovery.caused_by)
        return _WayOut(evidence, recovery.step, caused_by=recovery.caused_by)

    if stopping := [broker for broker in brokers if facts.replicas.outcome(broker) is ReportOutcome.SHUTTING_DOWN]:
        return _WayOut(evidence, f"start {brokers_named(stopping)} again once its shutdown has finished")
    if silent := [broker for broker in brokers if facts.replicas.outcome(broker) is ReportOutcome.SILENT]:
        return _WayOut(evidence, f"investigate {brokers_named(silent)}, which does not respond to other brokers")
    if unregistered := [broker for broker in brokers if broker not in facts.active]:
        return _WayOut(evidence, f"start {brokers_named(unregistered)} with its data directory")
    step = f"make the replica on {brokers_named(brokers)} readable ({_open_error(facts, brokers, places)})"
    return _WayOut(evidence, step + _last_resort(places))


def _last_resort(places: Sequence[Placed]) -> str:
    """Mentions the election that skips a replica that never opens, unless the partition waits for a repair."""
    if any(place.last_known_elr or len(place.replicas) == 1 for place in places):
        return ""
    return ". As a last resort, an unclean election skips this replica, and loses the records that only it has"


def _open_error(facts: Facts, brokers: Sequence[int], places: Sequence[Placed]) -> str:
    statuses = (status_of(facts, place, broker) for broker in brokers for place in places)
    errors = (status.open_error for status in statuses if status is not None and status.open_error)
    return next(errors, f"see the log of {brokers_named(brokers)}")


# -- without a complete replica -------------------------------------------------------------------------------------


def _unclean_election(facts: Facts, places: Sequence[Placed], *, has_survivor: bool) -> _WayOut:
    topic = places[0].topic
    evidence = _NO_COMPLETE_REPLICA
    if topic == TIER_TOPIC and not has_survivor:
        evidence += f". No replica of {TIER_TOPIC} has records, so an election would lose the list of uploaded segments"
        return _WayOut(evidence, "restore the cluster from its bucket, as docs/tiers.md describes")

    is_tiered = facts.settings.get(topic, {}).get(TIERED)
    if has_survivor:
        step = "elect the most complete replica, which loses any records written since it left the ISR"
        step += ", except those in the cloud tier" * (is_tiered == "true")
    else:
        evidence += ". No other replica has records"
        step = {
            "true": "elect an empty replica, which keeps the records in the cloud tier, and loses all later ones",
            "false": "elect an empty replica, which loses all records",
        }.get(is_tiered or "", "elect an empty replica, which loses all records that are not in the cloud tier")

    replicas = {broker for place in places for broker in place.replicas}
    if is_tiered == "true" and any(place.topic == TIER_TOPIC and place.leader < 0 for place in facts.placed):
        evidence += f". The election needs {TIER_TOPIC}, so restore that topic first"
    if unregistered := replicas.difference(facts.active):
        step = f"start {brokers_named(unregistered)} if its disk is intact. Otherwise {step}"
    return _WayOut(evidence, step, _elect(places))


def _elect(places: Sequence[Placed]) -> str:
    """Returns the command for exactly these partitions of one topic, such as `0-3,7`."""
    indexes = sorted(place.partition for place in places)
    runs = ([index for _, index in run] for _, run in groupby(enumerate(indexes), key=lambda pair: pair[1] - pair[0]))
    ranges = ",".join(str(run[0]) if len(run) == 1 else f"{run[0]}-{run[-1]}" for run in runs)
    return f"sprawl-admin partition elect {places[0].topic} {ranges} --unclean"


def _reassignment(facts: Facts, reason: OfflineReason, places: Sequence[Placed]) -> _WayOut:
    named = brokers_named(reason.brokers)
    first = places[0]
    evidence = f"all replicas were on the unregistered {named}"
    step = f"start {named} again, with the former disk or an empty one"
    targets = sorted(set(facts.active) - facts.away)[: len(first.replicas)]
    if not targets:
        return _WayOut(evidence, step)
    return _WayOut(
        evidence,
        f"{step}. Otherwise assign each partition to other brokers, and run the doctor again for the election",
        f"sprawl-admin partition move {first.topic} {first.partition} --to {','.join(map(str, targets))} --yes",
    )


# -- with a damaged replica -------------------------------------------------------------------------------------------


def _repair_way_out(
    facts: Facts, reason: OfflineReason, broker: int, places: Sequence[Placed], *, is_collecting: bool
) -> _WayOut:
    is_single = all(len(place.replicas) == 1 for place in places)
    evidence = f"the {'only' if is_single else 'last in-sync'} replica, on broker {broker}, is damaged"
    accept_loss = _accept_loss_command(facts, places[0], broker)
    match reason.cause:
        case OfflineCause.REPAIR_RUNNING:
            evidence += ". The broker is collecting records from the other replicas and the cloud tier"
            return _WayOut(evidence, "wait, and run the doctor again. The partition recovers if no record is missing")
        case OfflineCause.REPAIR_FAILED:
            statuses = (status_of(facts, place, broker) for place in places)
            error = next(status.repair_error for status in statuses if status is not None)
            return _WayOut(
                f"{evidence}, and its repair has failed ({error})", "fix this error; the broker then retries"
            )
        case OfflineCause.REPAIR_NEEDS_REPLICAS:
            evidence += (
                f", and {brokers_named(reason.brokers)} may have the missing records. As a last resort, stop broker "
                f"{broker} and run `{accept_loss}`, which loses them"
            )
            return _restore_brokers(facts, reason.brokers, places, evidence)
        case OfflineCause.RECORDS_LOST:
            evidence += f". No usable copy has {listed([_lost_offsets(facts, place, broker) for place in places])}"
            if reason.brokers != (broker,):
                evidence += f". The unregistered {brokers_named(reason.brokers)} was not asked: start it if you can"
            if is_collecting:
                step = f"finish the other repairs on broker {broker} first, because accept-loss covers its whole disk"
                return _WayOut(evidence, step)
            return _WayOut(evidence, _ACCEPT_LOSS.format(broker), accept_loss)

    if is_single:
        return _WayOut(evidence, _ACCEPT_LOSS.format(broker), accept_loss)
    evidence += ". The state of its repair is unknown, because no broker reports it over HTTP"
    if away := sorted(facts.away & {replica for place in places for replica in place.replicas}):
        return _restore_brokers(facts, away, places, f"{evidence}. {_if_lost(away)}")
    step = f"wait until the log of broker {broker} lists offsets that no copy has. Then {_ACCEPT_LOSS.format(broker)}"
    return _WayOut(evidence, step, accept_loss)


def _lost_offsets(facts: Facts, place: Placed, broker: int) -> str:
    status = status_of(facts, place, broker)
    assert status is not None and status.loss is not None, "the cause was derived from this loss"
    ranges = [str(start) if end == start + 1 else f"{start} to {end - 1}" for start, end in status.loss.lost]
    end = status.loss.uncertain_from
    if not ranges and end is None:
        return f"the damaged records of {place.name}"
    if not ranges:
        return f"any records of {place.name} from offset {end} onward"
    noun = "offset" if sum(stop - start for start, stop in status.loss.lost) == 1 else "offsets"
    return f"{noun} {listed(ranges)} of {place.name}" + ("" if end is None else f" (and any from offset {end})")


def _accept_loss_command(facts: Facts, place: Placed, broker: int) -> str:
    """Returns the command with the partition's data directory, or with a placeholder if the broker reports none."""
    directories = (
        disk.path
        for disk in facts.disks.get(broker, ())
        if any((held.topic, held.partition) == (place.topic, place.partition) for held in disk.held)
    )
    return f"sprawl accept-loss --data-dir {shlex.quote(next(directories, 'LOG_DIR'))}"
