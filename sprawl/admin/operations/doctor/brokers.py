"""Finds brokers that are away, and the step that brings them back."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from sprawl.admin.operations.doctor.disks import DISK_SLOW, slow_disk_alerts
from sprawl.admin.operations.doctor.facts import NO_CONTROLLER, Facts
from sprawl.admin.operations.doctor.kinds import (
    ProblemKind,
)
from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    ProblemId,
    Subject,
    brokers_named,
)
from sprawl.base.reporting.logs import HIDDEN

BROKER_DOWN: Final = ProblemKind("broker-down", DoctorCheck.BROKERS, Level.CRITICAL, "operations.md#a-node-died")
BROKER_SILENT: Final = ProblemKind("broker-silent", DoctorCheck.BROKERS, Level.CRITICAL, "operations.md#a-node-hangs")
BROKER_UNTRUSTED: Final = ProblemKind(
    "broker-untrusted", DoctorCheck.BROKERS, Level.WARNING, "security.md#certificates"
)
_WAKE: Final = "see why there is no answer from"


def check_brokers(facts: Facts) -> Iterator[Finding]:
    for broker, reason in facts.refused_certificates.items():
        cause = f"clients with the settings of this command refuse its certificate ({reason})"
        step = "give the broker a valid certificate for its advertised address, from an authority that clients trust"
        yield BROKER_UNTRUSTED.about([Subject.broker(broker)], cause, step)
    for broker in (*facts.silent, *facts.fenced):
        subjects = [Subject.broker(broker)]
        start = f"start broker {broker} with its data directory; if it runs"
        if broker in facts.stopped:
            cause = f"does not answer, and its port is closed: it has stopped. {_waiting(facts, broker)}"
            yield BROKER_DOWN.about(subjects, cause, f"{start}, check its address and network")
        elif broker in facts.silent:
            session = "" if facts.controller == NO_CONTROLLER else ", but has not lost its session yet"
            step = f"{_WAKE} broker {broker}: end its process if it hangs and start it again, or repair its network"
            yield BROKER_SILENT.about(subjects, f"does not answer{session}. {_waiting(facts, broker)}", step)
        elif broker in facts.hung:
            cause = "does not answer the controller, but its port is not closed: it hangs, starts, or is cut off"
            step = f"{_WAKE} broker {broker}: read its log, and check its machine and network"
            yield BROKER_SILENT.about(subjects, cause, f"{step}. If its process hangs, end it and start it again")
        else:
            cause = "registered, but not active: it has stopped, or cannot reach the controller"
            cause += f". {_if_gone(facts, broker)}"
            step = f"{start}, read its log"
            command = facts.starts.get(broker) or None
            if command is not None and HIDDEN in command:  # nodes up to 0.4.0 leave no variable for a secret
                step += f". Its command was `{command}`, with a secret in place of each {HIDDEN}"
                command = None
            elif command is not None:
                step += ". On its machine, run"
            yield BROKER_DOWN.about(subjects, cause, step, command)


def _if_gone(facts: Facts, broker: int) -> str:
    if any(broker in place.replicas for place in facts.placed):
        return "If it stays away, spare nodes get its replicas after sprawl.rebuild.grace.ms"
    return f"It has no replicas: if it is gone for good, `sprawl-admin broker unregister {broker}` removes it"


def _waiting(facts: Facts, broker: int) -> str:
    led = sum(place.leader == broker for place in facts.placed)
    if not led:
        return "It leads no partitions, so clients need not wait"
    subject = "a partition" if led == 1 else f"{led} partitions"
    waiting = f"Clients cannot write or read {subject} until it answers"
    if facts.controller is None:
        return f"{waiting}, or until a controller elects another leader"
    if facts.lacks_majority or facts.controller == NO_CONTROLLER:
        return f"{waiting}: no other leader can be elected without a controller"
    return f"{waiting}, or until another broker leads in some seconds"


class Recovery(NamedTuple):
    """The next step for a problem, and the findings that explain the problem."""

    step: str
    caused_by: tuple[ProblemId, ...] = ()


def bring_back(facts: Facts, missing: Collection[int]) -> Recovery:
    """Returns the step for missing brokers. A start does not help a broker whose process still runs."""
    running = {*facts.hung, *facts.silent}.intersection(missing).difference(facts.stopped)
    slow = slow_disk_alerts(facts).keys() & (set(missing) - facts.away)
    down = set(missing) - running - slow
    steps = (("start", down), (_WAKE, running), ("see the slow disk of", slow))
    step = ", and ".join(f"{verb} {brokers_named(brokers)}" for verb, brokers in steps if brokers)
    causes = BROKER_DOWN.of_brokers(down) + BROKER_SILENT.of_brokers(running) + DISK_SLOW.of_brokers(slow)
    return Recovery(step, causes if down <= facts.away else ())
