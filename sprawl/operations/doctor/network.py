"""Detects impaired links between running brokers, and brokers that clients at the doctor's location cannot reach."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from sprawl.base.contract.diagnosis import DoctorCheck, Finding, Level, ProblemId, Subject, brokers_named
from sprawl.base.contract.network import NetworkLinkState, NetworkProblem
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.kinds import ProblemKind

_PAGE: Final = "cluster.md#bad-networks"
NETWORK_IMPAIRED: Final = ProblemKind(
    "network-impaired", DoctorCheck.BROKERS, Level.WARNING, _PAGE, "Network of {title} is impaired"
)
NETWORK_PROBATION: Final = ProblemKind(
    "network-probation", DoctorCheck.BROKERS, Level.WARNING, _PAGE, "Broker {names} is demoted after network trouble"
)
PROBATION_STEP: Final = (
    "wait: the broker rejoins by itself 30 s after its links have recovered, or within 5 min after a relapse"
)
BROKER_ISOLATED: Final = ProblemKind(
    "broker-isolated", DoctorCheck.BROKERS, Level.CRITICAL, _PAGE, "Broker {names} cannot reach the controller"
)
ADDRESS_UNREACHABLE: Final = ProblemKind(
    "address-unreachable", DoctorCheck.BROKERS, Level.WARNING, _PAGE, "Clients at this location cannot reach {title}"
)
OUTSIDE_CLIENT_NETWORK: Final = replace(ADDRESS_UNREACHABLE, check=DoctorCheck.SETTINGS, level=Level.ADVICE)
"""For a command that reaches no advertised address, as behind a forwarded port, where clients probably do not run."""
OTHER_VIEW: Final = ProblemKind(
    "other-view", DoctorCheck.CONTROLLER, Level.ADVICE, _PAGE, "This report shows the view of {title}"
)


def check_network(facts: Facts) -> Iterator[Finding]:
    for problem in () if facts.network is None else facts.network.problems():
        yield _impaired_link(facts, problem)
    for broker in sorted(on_probation(facts)):
        cause = "its links stalled repeatedly and have recovered, but other replicas still lead its partitions"
        yield NETWORK_PROBATION.about([Subject.broker(broker)], cause, PROBATION_STEP)
    for broker in sorted(facts.vantage.serving_fenced - facts.impaired):
        cause = "the broker is running and responds to this command, but it is fenced, because no heartbeat arrives"
        step = f"repair the network between broker {broker} and the other brokers. Its log shows what fails"
        yield BROKER_ISOLATED.about([Subject.broker(broker)], cause, step)
    yield from _unreachable_addresses(facts)

    if facts.vantage.passed_over and facts.vantage.broker is not None:
        cause = f"the broker at {facts.vantage.passed_over} reaches no controller, so its metadata may be stale"
        yield OTHER_VIEW.about([Subject.broker(facts.vantage.broker)], cause)


def on_probation(facts: Facts) -> set[int]:
    """Returns the active brokers that are still demoted, although none of their links is impaired."""
    return set() if facts.network is None else set(facts.network.demoted).intersection(facts.active) - facts.impaired


def network_causes(facts: Facts, brokers: set[int]) -> tuple[ProblemId, ...]:
    """Refers to the findings that explain why these running brokers are missing or silent."""
    problems = () if facts.network is None else facts.network.problems()
    impaired = (_impaired_link(facts, problem).id for problem in problems if not brokers.isdisjoint(problem.ends))
    return (*impaired, *BROKER_ISOLATED.of_brokers(brokers & facts.vantage.serving_fenced - facts.impaired))


def _impaired_link(facts: Facts, problem: NetworkProblem) -> Finding:
    cause = problem.cause
    if fenced := problem.ends.intersection(facts.fenced):
        cause += f". Without heartbeats, the controller has fenced {brokers_named(fenced)}"
    return NETWORK_IMPAIRED.about(
        [Subject.broker(broker) for broker in problem.brokers],
        cause,
        problem.step,
        "sprawl-admin broker network",
        headline=problem.headline,
        level=Level.CRITICAL if problem.state is NetworkLinkState.DOWN else None,
    )


def _unreachable_addresses(facts: Facts) -> Iterator[Finding]:
    unreachable = facts.vantage.unreachable_addresses
    if not unreachable:
        return
    addresses = ", ".join(address for _, address in sorted(unreachable.items()))
    cause = (
        f"the advertised address does not respond from here ({addresses}), although the cluster reaches it, so clients "
        "at this location cannot use the partitions that it leads"
    )
    step = "if clients run here, check the network, firewalls and DNS on the way to it, or correct advertised.listeners"
    kind = OUTSIDE_CLIENT_NETWORK if unreachable.keys() >= set(facts.active) - facts.away else ADDRESS_UNREACHABLE
    yield kind.about([Subject.broker(broker) for broker in sorted(unreachable)], cause, step)
