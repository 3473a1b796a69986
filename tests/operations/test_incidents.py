"""Findings with one cause become one incident."""

from __future__ import annotations

from dataclasses import replace
from uuid import UUID

from sprawl.operations.doctor import Facts, Level, VoterLag, diagnose
from sprawl.operations.incidents import Incident, incidents_of
from sprawl.operations.layout import Placed


def facts(fenced: tuple[int, ...], partitions: dict[str, tuple[int, tuple[int, ...], tuple[int, ...]]]) -> Facts:
    """`partitions`: leader, replicas and in-sync replicas by topic."""
    return Facts(
        active=tuple({1, 2, 3} - set(fenced)),
        fenced=fenced,
        placed=tuple(
            Placed(name, UUID(int=1), 0, leader, 1, replicas, in_sync, internal=False)
            for name, (leader, replicas, in_sync) in partitions.items()
        ),
        controller=1,
        voters=tuple(VoterLag(node, 99_000 if node in fenced else 0) for node in (1, 2, 3)),
        skew_ms=0,
        disks={},
        lags={},
        settings={},
    )


def incidents(found: Facts, *events: tuple[str, int, int]) -> list[Incident]:
    given = [{"kind": kind, "broker": broker, "time": time} for kind, broker, time in events]
    return incidents_of(diagnose(found, most_lag=100), given)


def test_a_dead_broker_is_one_incident() -> None:
    found = facts((3,), {"orders": (1, (1, 2, 3), (1, 2)), "single": (-1, (3,), (3,))})
    incident, advice = incidents(found, ("fenced", 3, 5), ("unfenced", 3, 6), ("fenced", 3, 70), ("fenced", 3, 80))
    assert (incident.cause.title, incident.cause.level, incident.since_ms) == ("broker 3", Level.CRITICAL, 70)
    assert [each.rpartition(" (")[2] for each in incident.effects] == ["single-0)", "orders-0)", "broker 3)"]
    assert (advice.cause.check, advice.cause.subject) == ("settings", "single")


def test_problems_with_other_causes_stay_incidents_of_their_own() -> None:
    slow = facts((), {"orders": (1, (1, 2, 3), (1, 2))})
    [incident] = incidents(slow)
    assert (incident.cause.check, incident.effects, incident.since_ms) == ("under-replicated", (), None)


def test_no_step_for_a_hung_broker_is_to_start_it() -> None:
    hung = replace(facts((2,), {"orders": (1, (1, 2, 3), (1, 3)), "single": (-1, (2,), (2,))}), hung=(2,))
    steps = [finding.remedy for finding in diagnose(hung) if finding.level is Level.CRITICAL]
    assert len(steps) == 4
    assert all(step.startswith("see why there is no answer from broker 2") for step in steps)
    incident, _ = incidents(hung)
    assert (incident.cause.docs, len(incident.effects)) == ("docs/operations.md#a-node-hangs", 3)


def test_a_hung_and_a_stopped_broker_get_their_own_steps() -> None:
    both = replace(facts((2, 3), {"orders": (1, (1, 2, 3), (1,))}), hung=(2,))
    [thin] = [finding for finding in diagnose(both) if finding.check == "under-replicated"]
    assert thin.remedy == "start broker 3, and see why there is no answer from broker 2"
    assert [incident.cause.title for incident in incidents(both)] == ["broker 2", "broker 3"]
