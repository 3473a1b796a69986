"""Reports what becomes unavailable if a host or a rack fails."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    Subject,
    SubjectType,
    brokers_named,
)
from sprawl.base.contract.loads import FORWARDING_FIX, ForwardedTraffic
from sprawl.operations.doctor.brokers import Recovery, bring_back
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.kinds import (
    ProblemKind,
    listed,
    partitions_counted,
    partitions_of,
    passed,
    subject_text,
)
from sprawl.operations.doctor.outages import Outage, Outages
from sprawl.operations.doctor.settings import GROW_COMMAND, INTERNAL_GROWTH, growing_topics

_SAFE_REPLICAS: Final = 3
PLACE_AWAY: Final = ProblemKind(
    "place-away",
    DoctorCheck.MACHINES,
    Level.WARNING,
    "operations.md#a-broker-is-down",
    "All brokers of {names} are offline",
)
PLACE_NEEDED: Final = ProblemKind(
    "place-needed",
    DoctorCheck.MACHINES,
    Level.WARNING,
    "operations.md#a-host-or-rack-is-a-single-point-of-failure",
    "Cluster cannot tolerate the failure of {names}",
)
STILL_FORWARDING: Final = ProblemKind(
    "still-forwarding",
    DoctorCheck.MACHINES,
    Level.CRITICAL,
    "leader-moves.md#producers-that-stay",
    "Producers still depend on {names}",
)
_PASSED: Final = passed(DoctorCheck.MACHINES)


def check_machines(facts: Facts) -> Iterator[Finding]:
    if not facts.machines or DoctorCheck.MACHINES in facts.unknown:
        return
    machines, racks = _members(facts.machines), _members(facts.racks)
    if len(machines) == 1:
        yield _PASSED.about(
            [Subject(SubjectType.MACHINE, min(machines))], "no fault tolerance, because all brokers run on this host"
        )
        return
    by_design, at_present = _outages(facts, only_in_sync=False), _outages(facts, only_in_sync=True)
    needed_for_now: list[Subject] = []
    for kind, places in ((SubjectType.MACHINE, machines), (SubjectType.RACK, racks)):
        for name, brokers in sorted(places.items()):
            place = Subject(kind, name)
            if brokers <= facts.away:
                step, caused_by = bring_back(facts, brokers)
                cause = "its brokers are cut off" if brokers <= facts.cut_off else "none of its brokers responds"
                yield PLACE_AWAY.about([place], cause, step, caused_by=caused_by)
            elif outage := by_design.without(brokers):
                level = Level.ADVICE if brokers == facts.machines.keys() else Level.WARNING
                step = _spreading(facts, outage, kind, len(places))
                yield PLACE_NEEDED.about([place], _effect_of_failure(outage), step, level=level)
            elif at_present.without(brokers | facts.away, set(facts.late_voters)):
                needed_for_now.append(place)
            else:
                yield _PASSED.about([place], _effect_of_failure(outage))
    if needed_for_now:
        cause = "stopping it now would cause an outage, because other replicas or voters are unavailable"
        step, caused_by = _catch_up(facts)
        yield PLACE_NEEDED.about(needed_for_now, cause, step, caused_by=caused_by)


def judge_stop(facts: Facts, place: Subject, brokers: frozenset[int]) -> Finding:
    """Tells whether these brokers may stop now. The facts of the check `machines` must be known."""
    outage = _outages(facts, only_in_sync=True).without(brokers | facts.away, set(facts.late_voters))
    if not outage:
        return _PASSED.about([place], _effect_of_failure(outage))
    step, caused_by = _catch_up(facts)
    if lasting := _outages(facts, only_in_sync=False).without(brokers):
        step, caused_by = Recovery(_spreading(facts, lasting, SubjectType.MACHINE, len(_members(facts.machines))))
    return PLACE_NEEDED.about([place], _effect_of_failure(outage), step, level=Level.CRITICAL, caused_by=caused_by)


def judge_forwarding(place: Subject, forwarding: Mapping[int, ForwardedTraffic]) -> Finding:
    cause = "; ".join(f"broker {broker} leads nothing, but {traffic}" for broker, traffic in forwarding.items())
    return STILL_FORWARDING.about([place], cause, FORWARDING_FIX)


def _members(places: Mapping[int, str]) -> dict[str, frozenset[int]]:
    return {name: frozenset(broker for broker in places if places[broker] == name) for name in set(places.values())}


def _outages(facts: Facts, *, only_in_sync: bool) -> Outages:
    voters = [voter.node for voter in facts.voters]
    return Outages(facts.placed, facts.settings, facts.machines.keys(), voters, only_in_sync=only_in_sync)


def _effect_of_failure(outage: Outage) -> str:
    effects = []
    if outage.controller:
        effects.append("the voters lose their majority, so no leaders are elected and no topics are created")
    for effect, placed in (("no replica remains of", outage.offline), ("acks=all is rejected in", outage.read_only)):
        if placed:
            effects.append(f"{effect} {partitions_counted(placed)} ({subject_text(partitions_of(placed))})")
    return f"if it fails, {'; '.join(effects) or 'the cluster stays available'}"


def _spreading(facts: Facts, outage: Outage, kind: str, places: int) -> str:
    """Returns the fix that lets the cluster survive the loss of a host or rack. `places` is their number."""
    steps = [f"add {kind}s until there are three: voters and replicas then spread automatically"] if places < 3 else []
    growing = growing_topics(facts)
    stopped = [place for place in (*outage.offline, *outage.read_only) if place.topic not in growing]
    narrow = {place.topic for place in stopped if len(place.replicas) <= facts.min_in_sync(place)}
    strict = {place.topic for place in stopped if _SAFE_REPLICAS <= len(place.replicas) <= facts.min_in_sync(place)}
    if names := sorted(strict):
        steps.append(f"set min.insync.replicas below the number of replicas for {listed(names)}")
    narrow -= strict
    if names := sorted(narrow - facts.internal_topics):
        steps.append(f"give {listed(names)} three replicas (`{GROW_COMMAND}`)")
    if names := sorted(narrow & facts.internal_topics):
        steps.append(f"leave {listed(names)} unchanged: {INTERNAL_GROWTH}")
    if steps:
        return "; ".join(steps)
    wait = "wait while the cluster spreads voters and replicas; if none move, see the manual for the causes"
    if empty := set(facts.active).difference(*(place.replicas for place in facts.placed)):
        return f"there are no replicas on {brokers_named(empty)}: after a drain, run `broker resume`. Otherwise {wait}"
    return wait


def _catch_up(facts: Facts) -> Recovery:
    if facts.away:
        return bring_back(facts, facts.away)
    return Recovery("wait until all replicas and voters have caught up")
