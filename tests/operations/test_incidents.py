"""Findings with one cause become one incident."""

from __future__ import annotations

from dataclasses import replace

import msgspec
import pytest

from sprawl.base.contract.alerts import ALERTS
from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Incident,
    Level,
    ProblemId,
    Subject,
)
from sprawl.base.contract.events import ClusterEvent
from sprawl.base.contract.verdicts import VerdictKind
from sprawl.operations.disks import Disk
from sprawl.operations.doctor.checks import diagnose
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.incidents import incidents_of
from sprawl.operations.doctor.kinds import ProblemKind
from tests.node.alerts.staged import alert_of, verdict_of
from tests.operations.incident_facts import facts


def incidents(found: Facts, *events: tuple[str, int, int]) -> list[Incident]:
    given = [ClusterEvent(kind=kind, broker=broker, time=time) for kind, broker, time in events]
    return incidents_of(diagnose(found, max_lag=100), given)


def test_a_dead_broker_is_one_incident() -> None:
    found = facts((3,), {"orders": (1, (1, 2, 3), (1, 2)), "single": (-1, (3,), (3,))})
    incident, advice = incidents(found, ("fenced", 3, 5), ("unfenced", 3, 6), ("fenced", 3, 70), ("fenced", 3, 80))
    assert (incident.title, incident.level, incident.since) == ("broker 3", Level.CRITICAL, 70)
    assert [finding.kind for finding in incident.explained] == ["leaderless", "out-of-sync", "voters-behind"]
    assert (advice.check, advice.subject) == ("settings", "single")


def test_problems_with_other_causes_stay_incidents_of_their_own() -> None:
    slow = facts((), {"orders": (1, (1, 2, 3), (1, 2))})
    [incident] = incidents(slow)
    assert (incident.check, incident.effects, incident.since) == ("under-replicated", (), None)


def test_wording_never_says_to_start_a_hung_broker() -> None:
    hung = replace(facts((2,), {"orders": (1, (1, 2, 3), (1, 3)), "single": (-1, (2,), (2,))}), hung=(2,))
    steps = [finding.remedy for finding in diagnose(hung) if finding.level is Level.CRITICAL]
    assert len(steps) == 4
    assert all(step.startswith("investigate broker 2") for step in steps)
    incident, _ = incidents(hung)
    assert (incident.docs, len(incident.effects)) == ("docs/operations.md#a-broker-hangs", 3)


def test_a_hung_and_a_stopped_broker_explain_a_finding_together_and_show_it_once() -> None:
    both = replace(facts((2, 3), {"orders": (1, (1, 2, 3), (1,))}), hung=(2,))
    [thin] = [finding for finding in diagnose(both) if finding.check == "under-replicated"]
    assert thin.caused_by == (ProblemId("broker-down", "3"), ProblemId("broker-silent", "2"))
    assert sum(incident.explained.count(thin) for incident in incidents(both)) == 1
    assert [incident.title for incident in incidents(both)] == ["broker 2", "broker 3"]


THIN = {"orders": (1, (1, 2, 3), (1, 2))}
LOST = [alert_of("SprawlBrokerLost", Subject.broker(3)), alert_of("SprawlPartitionsUnderReplicated")]
SLOW = replace(facts((), THIN), alerts=[alert_of("SprawlDiskSlow", Subject.broker(3))])
CASES = {
    "dead broker": (
        replace(facts((3,), THIN), alerts=LOST),
        {"broker-down": {"out-of-sync", "voters-behind", "SprawlBrokerLost", "SprawlPartitionsUnderReplicated"}},
    ),
    "silent machine": (
        replace(
            facts((), THIN), silent=(3,), machines={1: "a", 2: "b", 3: "c"}, unknown={DoctorCheck.LAG: "no answer"}
        ),
        {"broker-silent": {"out-of-sync", "place-away", "place-needed", "unchecked", "voters-behind"}},
    ),
    "full disk": (
        replace(
            facts((), THIN), disks={3: (Disk("/d", 100, 0, False, ()),)}, alerts=[alert_of("SprawlDiskFull", node=3)]
        ),
        {"disk-full": {"out-of-sync", "SprawlDiskFull"}},
    ),
    "slow disk, and a full one elsewhere": (
        replace(SLOW, alerts=[*SLOW.alerts, alert_of("SprawlDiskFull", node=2)]),
        {"disk-slow": {"out-of-sync", "SprawlDiskSlow"}, "SprawlDiskFull": set()},
    ),
    "stuck group": (
        replace(
            facts((), {}),
            verdicts=[verdict_of(VerdictKind.CRASH_LOOP)],
            alerts=[alert_of("SprawlConsumerStuck", Subject.group("billing", "orders"))],
        ),
        {"crash-loop": {"SprawlConsumerStuck"}},
    ),
}


def outline(known: Facts) -> list[tuple]:
    return [
        (incident.id, incident.level, [finding.id for finding in incident.explained]) for incident in incidents(known)
    ]


@pytest.mark.parametrize(("known", "expected"), CASES.values(), ids=CASES)
def test_findings_go_below_the_finding_that_explains_them(known, expected) -> None:
    assert {root.kind: {effect.kind for effect in effects} for root, _, effects in outline(known)} == expected


@pytest.mark.parametrize("words", ["x", "start broker 2", "does not respond: start broker 3; and check again"])
@pytest.mark.parametrize("case", CASES)
def test_rewording_every_cause_and_step_changes_no_incident(case, words, monkeypatch) -> None:
    known, _ = CASES[case]
    before, about = outline(known), ProblemKind.about

    def reworded(kind, subjects, cause, step=None, *command, **fields):
        return about(kind, subjects, words, words, *command, **fields)

    monkeypatch.setattr(ProblemKind, "about", reworded)
    alerts = [msgspec.structs.replace(alert, cause=words, step=words, text=words) for alert in known.alerts]
    verdicts = [msgspec.structs.replace(verdict, cause=words, step=words) for verdict in known.verdicts]
    known = replace(known, alerts=alerts, verdicts=verdicts)
    assert {(finding.cause, finding.step) for finding in diagnose(known)} == {(words, words)}
    assert outline(known) == before


def test_alerts_of_an_older_node_show_their_text_and_still_explain_findings() -> None:
    older = {"node": 1, "severity": "warning", "for_seconds": 1.0, "value": 1, "text": "a cause: a step"}
    answer = [
        {**older, "name": "SprawlDiskSlow", "subject": "broker 3"},
        {**older, "name": "SprawlLinkStopped", "subject": "orders"},
    ]
    disk, link = incidents(replace(SLOW, alerts=ALERTS.parse_answer(answer)))
    assert [finding.kind for finding in disk.explained] == ["out-of-sync", "SprawlDiskSlow"]
    assert (disk.cause, link.subject, link.docs) == (older["text"], "orders", "docs/alerts.md#sprawllinkstopped")
    assert older["text"] in link.cause
