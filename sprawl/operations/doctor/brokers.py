"""Detects brokers that are offline or unresponsive, and the action that restores them."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    ProblemId,
    Subject,
    brokers_named,
)
from sprawl.operations.doctor.disks import DISK_SLOW, slow_disk_alerts
from sprawl.operations.doctor.facts import NO_CONTROLLER, Facts
from sprawl.operations.doctor.kinds import (
    ProblemKind,
)
from sprawl.operations.doctor.network import network_causes

BROKER_DOWN: Final = ProblemKind(
    "broker-down", DoctorCheck.BROKERS, Level.CRITICAL, "operations.md#a-broker-is-down", "Broker {names} is offline"
)
BROKER_SILENT: Final = ProblemKind(
    "broker-silent",
    DoctorCheck.BROKERS,
    Level.CRITICAL,
    "operations.md#a-broker-hangs",
    "Broker {names} is not responding",
)
BROKER_UNTRUSTED: Final = ProblemKind(
    "broker-untrusted",
    DoctorCheck.BROKERS,
    Level.WARNING,
    "security.md#certificates",
    "Certificate is not trusted on {title}",
)
_INVESTIGATE: Final = "investigate"


def check_brokers(facts: Facts) -> Iterator[Finding]:
    for broker, reason in facts.refused_certificates.items():
        cause = f"clients with this command's TLS settings reject the certificate ({reason})"
        step = "give the broker a valid certificate for its advertised address, from a CA that clients trust"
        yield BROKER_UNTRUSTED.about([Subject.broker(broker)], cause, step)
    for broker in (*facts.silent, *facts.fenced):
        if broker in facts.cut_off:
            continue  # `network.py` reports it
        subjects = [Subject.broker(broker)]
        start = f"start broker {broker} with its data directory. If it is running"
        if broker in facts.stopped:
            cause = f"the broker has stopped: it does not respond, and its port is closed. {_waiting(facts, broker)}"
            yield BROKER_DOWN.about(subjects, cause, f"{start}, check its address and network")
        elif broker in facts.silent:
            session = "" if facts.controller == NO_CONTROLLER else ", but its session has not expired yet"
            step = f"{_INVESTIGATE} broker {broker}: restart it if it hangs, or repair its network"
            yield BROKER_SILENT.about(
                subjects, f"the broker does not respond{session}. {_waiting(facts, broker)}", step
            )
        elif broker in facts.hung:
            cause = (
                "the broker is fenced, but does not refuse connections, so it is hung, still starting, or unreachable"
            )
            step = f"{_INVESTIGATE} broker {broker}: read its log, and check its host and network"
            yield BROKER_SILENT.about(subjects, cause, f"{step}. Restart it if it hangs")
        else:
            cause = "the broker is registered, but fenced: it has stopped, or cannot reach the controller"
            cause += f". {_if_gone(facts, broker)}"
            step = f"{start}, read its log"
            command = facts.starts.get(broker) or None
            if command is not None:
                step += ". On its host, run"
            yield BROKER_DOWN.about(subjects, cause, step, command)


def _if_gone(facts: Facts, broker: int) -> str:
    if any(broker in place.replicas for place in facts.placed):
        return "If it stays offline, its replicas are rebuilt on other brokers after sprawl.rebuild.grace.ms"
    return f"It has no replicas. If it is lost permanently, remove it with `sprawl-admin broker unregister {broker}`"


def _waiting(facts: Facts, broker: int) -> str:
    led = sum(place.leader == broker for place in facts.placed)
    if not led:
        return "It leads no partitions, so clients are not affected"
    subject = "a partition" if led == 1 else f"{led} partitions"
    waiting = f"Clients cannot produce to or consume from {subject} until it responds"
    if facts.controller is None:
        return f"{waiting}, or until a controller elects another leader"
    if facts.lacks_majority or facts.controller == NO_CONTROLLER:
        return f"{waiting}: no other leader can be elected without a controller"
    return f"{waiting}, or until the failover in a few seconds"


class Recovery(NamedTuple):
    """The next step for a problem, and the findings that explain the problem."""

    step: str
    caused_by: tuple[ProblemId, ...] = ()


def bring_back(facts: Facts, missing: Collection[int]) -> Recovery:
    """Returns the step for missing brokers. A start does not help a broker whose process still runs."""
    cut_off = (facts.cut_off | facts.impaired).intersection(missing)
    running = {*facts.hung, *facts.silent}.intersection(missing).difference(facts.stopped, cut_off)
    slow = slow_disk_alerts(facts).keys() & (set(missing) - facts.away)
    down = set(missing) - running - slow - cut_off
    steps = (
        ("start", down),
        (_INVESTIGATE, running),
        ("check the slow disk of", slow),
        ("repair the network of", cut_off),
    )
    step = ", and ".join(f"{verb} {brokers_named(brokers)}" for verb, brokers in steps if brokers)
    causes = BROKER_DOWN.of_brokers(down) + BROKER_SILENT.of_brokers(running) + DISK_SLOW.of_brokers(slow)
    return Recovery(step, causes + network_causes(facts, cut_off) if down <= facts.away else ())
