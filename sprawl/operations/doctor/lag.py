"""Detects lagging groups by their lag diagnoses or, without those, by the size of their lag."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import Final

from sprawl.base.contract.alerts import alert_subject
from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    Subject,
)
from sprawl.base.contract.verdicts import VerdictKind
from sprawl.broker.groups.one_off_ids import has_one_off_id
from sprawl.operations.doctor.alerts import alerts_of
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.kinds import (
    ProblemKind,
)

_PAGE: Final = "how-to/consumer-behind.md#diagnoses"
FAR_BEHIND: Final = ProblemKind("far-behind", DoctorCheck.LAG, Level.WARNING, _PAGE, "Group {names} is lagging")
DESERTED: Final = ProblemKind(
    "deserted", DoctorCheck.LAG, Level.ADVICE, _PAGE, "Groups without members have a backlog: {names}"
)
OMITTED_GROUPS: Final = ProblemKind(
    "omitted-groups",
    DoctorCheck.LAG,
    Level.ADVICE,
    "how-to/consumer-behind.md#one-off-groups",
    "Some empty groups were not checked",
)
MAX_LAG: Final = 100_000
"""Records. A larger lag is worth a warning if the group has no verdict, as in a cluster without HTTP."""


def check_verdicts(facts: Facts) -> Iterator[Finding]:
    """Reports the lag diagnoses that are not OK. One whose alert is silenced is only advice.

    The suggested action of an OK diagnosis is also advice, if no other group reads its topic, which a single
    coordinator cannot determine.
    """
    read = {verdict.topic for verdict in facts.verdicts if verdict.kind is not VerdictKind.IDLE}
    silenced = {alert.subject for alert in alerts_of(facts, DoctorCheck.LAG) if alert.silenced_until is not None}
    for verdict in facts.verdicts:
        is_unread = verdict.level is Level.OK and verdict.step is not None and verdict.topic not in read
        if verdict.level is not Level.OK or is_unread:
            subject = Subject.group(verdict.group, verdict.topic)
            level = Level.ADVICE if is_unread or alert_subject(subject) in silenced else verdict.level
            kind = ProblemKind(verdict.kind, DoctorCheck.LAG, level, _PAGE)
            yield kind.about([subject], verdict.cause, verdict.step, verdict.command, headline=verdict.headline)


def check_lags(facts: Facts, limit: int | None) -> Iterator[Finding]:
    """Finds large lags. Without a `limit`, leaves out the groups that have a verdict."""
    maximum = MAX_LAG if limit is None else limit
    judged = {verdict.group for verdict in facts.verdicts} if limit is None else set()
    behind = {group: lag for group, lag in sorted(facts.lags.items()) if lag > maximum and group not in judged}
    if deserted := sorted((group for group in behind if group in facts.deserted), key=has_one_off_id):
        cause = f"the lag is more than {maximum:,} records, and no consumer is running"
        step = "check whether each group is still needed: if so, start its consumers, and otherwise delete it"
        command = f"sprawl-admin group describe {shlex.quote(deserted[0])}"
        yield DESERTED.about(list(map(Subject.group, deserted)), cause, step, command)
    if facts.omitted_groups:
        cause = (
            f"the lag of {facts.omitted_groups:,} one-off groups without members was not read, because they are so many"
        )
        yield OMITTED_GROUPS.about([], cause, "check all groups", f"sprawl-admin cluster doctor --max-lag {MAX_LAG}")
    for group, lag in behind.items():
        if group not in facts.deserted:
            cause = f"the lag is {lag:,} records, above the limit of {maximum:,}"
            command = f"sprawl-admin group describe {shlex.quote(group)} --members"
            yield FAR_BEHIND.about([Subject.group(group)], cause, "find the slow member", command)
