"""Detects a missing controller, lagging voters, and skew of the controller's clock."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from typing import Final

from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    Subject,
    brokers_named,
)
from sprawl.base.runtime.durations import duration_text
from sprawl.node.alerts.brokers import controller_stalled
from sprawl.operations.doctor.alerts import alerts_of, level_of
from sprawl.operations.doctor.brokers import Recovery, bring_back
from sprawl.operations.doctor.facts import NO_CONTROLLER, Facts
from sprawl.operations.doctor.kinds import (
    ProblemKind,
)

NO_MAJORITY: Final = ProblemKind(
    "no-majority",
    DoctorCheck.CONTROLLER,
    Level.CRITICAL,
    "operations.md#a-majority-of-the-voters-is-lost",
    "Metadata quorum has no majority",
)
VOTERS_BEHIND: Final = ProblemKind(
    "voters-behind",
    DoctorCheck.CONTROLLER,
    Level.CRITICAL,
    "alerts.md#sprawlquorumatrisk",
    "Metadata quorum is missing {title}",
)
FEW_VOTERS: Final = ProblemKind(
    "few-voters",
    DoctorCheck.CONTROLLER,
    Level.WARNING,
    "alerts.md#sprawlquorumatrisk",
    "Metadata quorum has too few voters",
)
STALLED: Final = ProblemKind(
    "controller-stalled",
    DoctorCheck.CONTROLLER,
    Level.CRITICAL,
    "alerts.md#sprawlcontrollerstalled",
    "Controller {names} has stalled",
)
CLOCK_SKEW: Final = ProblemKind(
    "clock-skew", DoctorCheck.CLOCKS, Level.WARNING, "operations.md#a-clock-is-wrong", "Clock differs on {title}"
)
_SKEW_MS: Final = 5_000


def check_quorum(facts: Facts) -> Iterator[Finding]:
    if facts.controller is None:
        return
    voters = [Subject.broker(voter.node) for voter in facts.voters]
    if facts.controller == NO_CONTROLLER:
        yield _no_controller(facts, voters)
        return
    for alert in alerts_of(facts, DoctorCheck.CONTROLLER):
        if alert.kind == controller_stalled.kind.name:
            yield STALLED.about(alert.subjects, alert.cause, alert.step, alert.command, level=level_of(alert))
    late = [Subject.broker(node) for node in facts.late_voters]
    current = len(voters) - len(late)
    spare = current - (len(voters) // 2 + 1)
    step, caused_by = (
        bring_back(facts, facts.late_voters) if late else Recovery("start voters until a majority is online")
    )
    if spare < 0:
        cause = f"only {current} of {len(voters)} voters are up to date"
        yield NO_MAJORITY.about(late, cause, step, caused_by=caused_by)
    elif late:
        failures = f"{spare + 1} more voters fail" if spare else "one more voter fails"
        cause = f"{current} of {len(voters)} voters are up to date. If {failures}, the cluster cannot elect leaders"
        level = Level.WARNING if spare else Level.CRITICAL
        yield VOTERS_BEHIND.about(late, cause, step, level=level, caused_by=caused_by)
    if len(voters) < 3 <= len(facts.active):
        cause = f"only {len(voters)} of {len(facts.active)} brokers are voters, but fault tolerance needs 3"
        step = "wait a minute for the cluster to add voters. If it does not, inspect the quorum"
        yield FEW_VOTERS.about(voters, cause, step, "sprawl-admin quorum describe")


def _no_controller(facts: Facts, voters: Sequence[Subject]) -> Finding:
    cause = "there is no controller, so no leader can be elected, and metadata cannot change"
    if len(voters) == 1 and not facts.away_voters:
        step = (
            f"start broker {voters[0].name}. If it is running, check its disk (or its object store, if the broker has "
            "no disk)"
        )
        return NO_MAJORITY.about(voters, cause, step)
    if facts.lacks_majority:
        cause += f". A majority of the voters does not respond: {brokers_named(facts.away_voters)}"
    if (viewer := facts.vantage.broker) is not None and len(facts.active) + len(facts.fenced) > 1:
        cause += f". This is the view of broker {viewer}; if only that broker is isolated, the others still serve"
    recovery = shlex.join(["sprawl", "recover-quorum", *_recovery_options(facts)])
    step = (
        "start voters until a majority is online, each with its data directory, or repair the network between them. "
        "If their addresses have changed, update sprawl.seeds. Only if the voters' disks are lost permanently, stop "
        f"the surviving brokers, and review the plan of `{recovery}` on the surviving host"
    )
    return NO_MAJORITY.about(voters, cause, step)


def _recovery_options(facts: Facts) -> list[str]:
    """Returns the data directory and secret file of a responding host, or a placeholder if none reports them."""
    for broker, disks in facts.disks.items():
        if disks:
            options = ["--data-dir", disks[0].path.removesuffix(f"/node-{broker}")]
            secret_file = facts.secret_files.get(broker)
            return [*options, "--secret-file", secret_file] if secret_file else options
    return ["--data-dir", "DATA_DIR"]


def check_clock(facts: Facts) -> Iterator[Finding]:
    if facts.controller is not None and facts.skew_ms is not None and abs(facts.skew_ms) > _SKEW_MS:
        way = "ahead of" if facts.skew_ms > 0 else "behind"
        cause = f"the controller's clock is {duration_text(abs(facts.skew_ms) / 1000)} {way} this host's"
        step = f"synchronize the clocks of broker {facts.controller} and this host with NTP"
        yield CLOCK_SKEW.about([Subject.broker(facts.controller)], cause, step)
