"""Reports each broker's load, and drops in traffic. A broker's own alert decides whether it is overloaded."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    Subject,
)
from sprawl.operations.cluster.loads import load_sentence
from sprawl.operations.doctor.alerts import alerts_of, level_of
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.kinds import (
    MAX_NAMED,
    ProblemKind,
    passed,
    topics_of,
    unchecked,
)
from sprawl.operations.doctor.network import network_causes

OVERLOADED: Final = ProblemKind(
    "overloaded", DoctorCheck.LOAD, Level.WARNING, "alerts.md#sprawlnodeoverloaded", "Broker {names} is overloaded"
)
TRAFFIC_DROPPED: Final = ProblemKind(
    "traffic-dropped",
    DoctorCheck.LOAD,
    Level.ADVICE,
    "monitoring.md#traffic-has-dropped",
    "Traffic has dropped: {names}",
)


def check_traffic(facts: Facts) -> Iterator[Finding]:
    """Merges advice-level drops, because one producer may feed many topics. A warning comes as an alert."""
    if drops := [drop for drop in facts.traffic_drops if drop.level is Level.ADVICE]:
        cause = "; ".join(drop.cause for drop in drops[:MAX_NAMED])
        yield TRAFFIC_DROPPED.about(topics_of(drop.topic for drop in drops), cause, drops[0].step)


def check_loads(facts: Facts) -> Iterator[Finding]:
    alerts = {alert.node: alert for alert in alerts_of(facts, DoctorCheck.LOAD)}
    for load in facts.loads:
        node = load.node
        subjects = [Subject.broker(node)]
        if node in facts.silent or node not in facts.active:
            continue  # the broker check reports it
        if load.unknown:
            causes = network_causes(facts, {node})
            step = "repair the network, and check again" if causes else f"check again, or upgrade broker {node}"
            yield unchecked(DoctorCheck.LOAD).about(subjects, load.unknown, step, caused_by=causes)
        elif (alert := alerts.get(node)) is not None:
            cause = alert.cause if load.attribution else load_sentence(load)
            yield OVERLOADED.about(subjects, cause, alert.step or alert.text, alert.command, level=level_of(alert))
        else:
            yield passed(DoctorCheck.LOAD).about(subjects, load_sentence(load))
