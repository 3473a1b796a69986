"""Troubles are named within five minutes, and healthy applications raise no warning."""

from __future__ import annotations

import re
from dataclasses import replace
from math import pi, sin
from random import Random
from types import SimpleNamespace

import pytest

from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Level,
)
from sprawl.base.contract.pauses import GroupPause
from sprawl.base.contract.unread import KeySample, NextRecord, OpenTransaction, ReaderReset
from sprawl.base.contract.verdicts import SuspectOffsets, Verdict, VerdictKind
from sprawl.broker.groups.health.facts import (
    GroupFacts,
    MemberFacts,
    MemberJoined,
    MemberLeft,
    OffsetsFetched,
    OffsetsReset,
    PartitionLag,
)
from sprawl.broker.groups.health.judge import GroupJudge
from sprawl.operations.doctor.lag import check_verdicts
from tests.broker.groups.health.application import DAY, HOUR, MINUTE, Application
from tests.node.alerts.staged import holding, verdict_of
from tools.docs.alerts import RULES


def daily(now: float) -> float:
    return 10 + 9 * sin(2 * pi * now / DAY)


def running(*rates, members: int = 1, speed: float = 1000.0, **more) -> Application:
    app = Application(*rates, **more)
    for _ in range(members):
        app.join(speed)
    return app


def names(verdict: Verdict, *evidence: object) -> bool:
    """Returns True if the cause has these figures and names, in whatever sentence."""
    return all(re.search(rf"\b{re.escape(str(value))}(?!\w)", verdict.cause) for value in evidence)


def only_cause(app: Application, kind: VerdictKind, since: float = 0.0) -> Verdict:
    """Returns the latest verdict, if this cause was shown within five minutes, and all warnings were of its kind."""
    assert {verdict.kind for _, verdict in app.warnings} <= {kind}
    assert min(at for at, verdict in app.troubles if verdict.kind is kind) - since <= 5 * MINUTE
    assert [cause.kind for cause in app.verdict.causes] == [kind]
    assert app.verdict.level is (Level.WARNING if app.verdict.behind_seconds > app.limit else Level.ADVICE)
    of_groups = [name for name, rule in RULES.items() if rule.kind.check is DoctorCheck.LAG]
    assert sum(len(holding(name, {"health.warnings()": [verdict_of(kind)]})) for name in of_groups) == 1
    return app.verdict


# Troubles


@pytest.mark.parametrize("killed", [False, True])
@pytest.mark.parametrize("moves", [False, True], ids=["one coordinator", "two"])
def test_a_consumer_that_crashes_at_one_record_is_shown_the_suspect_records(killed: bool, moves: bool) -> None:
    app = Application(10)
    app.logs[0].readable = 200
    for start in range(20):
        member = app.join()
        app.run(20)
        app.leave(member, killed=killed)
        app.run(20)
        if moves and start == 1:
            app.change_coordinator()
    verdict = only_cause(app, VerdictKind.CRASH_LOOP)
    assert names(verdict, 18 if moves else 19, 200, "orders-0")
    assert verdict.command == "sprawl-admin topic consume orders --partition 0 --from 200 --count 500"
    assert (verdict.causes[0].is_guess, verdict.causes[0].offsets) == (True, (SuspectOffsets(0, 200, 699),))
    app.logs[0].readable = float("inf")
    app.join()
    assert app.run(20).kind is VerdictKind.WELL


@pytest.mark.parametrize(("fetches", "kind"), [(5, VerdictKind.CRASH_LOOP), (0, VerdictKind.IDLE)])
def test_a_consumer_with_assign_that_crashes_differs_from_a_tool_that_polls_offsets(fetches: int, kind) -> None:
    app = Application(10, uses_manual_assignment=True)
    app.logs[0].told = {"starts": fetches}
    for connection in range(8):
        app.events.append(OffsetsFetched(app.now, connection))
        app.run(30)
    assert app.verdict.kind is kind


@pytest.mark.parametrize("members", [1, 6])
@pytest.mark.parametrize("moves", [False, True], ids=["one coordinator", "two"])
def test_a_member_that_no_longer_reads_one_partition_is_named(members: int, moves: bool) -> None:
    app = running(*[2] * 6, members=members)
    app.logs[4].readable = 20
    app.run(2 * MINUTE)
    if moves:
        app.change_coordinator()
    app.run(3 * MINUTE)
    verdict = only_cause(app, VerdictKind.STALLED_PARTITION)
    owner = 1 if members == 1 else 5
    assert names(verdict, "orders-4", 20, "5 minutes", f"m{owner}", f"10.0.0.{owner}")
    assert verdict.command == "sprawl-admin group cure billing rejoin --topic orders --partition 4"


@pytest.mark.parametrize("given", [[1], []], ids=["to the other service", "to no member"])
def test_a_partition_without_a_subscriber_gets_no_cure(given) -> None:
    app = running(2, 2, members=2)
    other = app.members[1]
    other.facts = replace(other.facts, subscribed=frozenset({"mails"}))
    other.speed, other.partitions = 0, given
    app.run(20 * MINUTE)
    verdict = only_cause(app, VerdictKind.STALLED_PARTITION)
    assert names(verdict, "orders-1")
    assert (verdict.cures, verdict.command) == ((), "sprawl-admin group describe billing --members")


def test_a_member_with_other_topics_does_not_explain_the_stall_of_a_subscriber() -> None:
    app = running(2, 2, members=3)
    for member, topic in zip(app.members, ("orders", "orders", "mails"), strict=True):
        member.facts = replace(member.facts, subscribed=frozenset({topic}))
    app.logs[1].readable = 20
    app.run(5 * MINUTE)
    assert [cure.partition for cure in only_cause(app, VerdictKind.STALLED_PARTITION).cures] == [1]


def test_commits_that_go_back_into_the_same_records_are_named_until_the_group_catches_up() -> None:
    app = running(2, speed=3)
    for _ in range(20):
        app.logs[0].position = 0
        app.run(MINUTE)
    assert names(only_cause(app, VerdictKind.RETRYING), "orders-0")
    assert app.run(3 * MINUTE).kind is VerdictKind.CATCHING_UP


@pytest.mark.parametrize(("speed", "back"), [(100, 10_000), (1.5, 20)], ids=["a cache reloads", "commits out of order"])
def test_rewinds_of_a_group_that_gets_on_are_no_cause(speed, back) -> None:
    app = running(2, speed=speed)
    for _ in range(20):
        app.logs[0].position = max(app.logs[0].position - back, 0)
        app.run(MINUTE)
    assert VerdictKind.RETRYING not in {verdict.kind for _, verdict in app.troubles}


@pytest.mark.parametrize(("limit", "reason"), [(10, ""), (60, ""), (290, "consumer poll timeout has expired.")])
def test_members_that_exceed_their_poll_interval_are_no_crash_loop(limit: int, reason: str) -> None:
    app = Application(3)
    for _ in range(900 // (limit + 10)):
        member = app.join(0, limit, connection=7)
        app.run(limit)
        app.leave(member, reason)
        app.run(10)
    verdict = only_cause(app, VerdictKind.SLOW_POLL)
    assert "max.poll.records" in verdict.step


@pytest.mark.parametrize(("share", "kind"), [(0.95, VerdictKind.HOT_KEY), (0.02, VerdictKind.HOT_PARTITION)])
def test_one_partition_with_most_records_is_not_cured_by_consumers(share: float, kind: VerdictKind) -> None:
    app = running(8.5, 0.5, 0.5, 0.5, members=4, speed=4)
    app.logs[0].keys = KeySample("tenant-7", share)
    app.run(6 * MINUTE)
    verdict = only_cause(app, kind, since=0 if kind is VerdictKind.HOT_KEY else MINUTE)
    assert (verdict.consumers_wanted is None, "Consumers needed" in verdict.cause) == (False, False)
    if kind is VerdictKind.HOT_KEY:
        assert names(verdict, "81%")
        assert (verdict.key, "tenant-7" in verdict.cause) == ("tenant-7", False)


@pytest.mark.parametrize(
    ("hot_rate", "kinds"),
    [
        (57, [VerdictKind.TOO_FEW_CONSUMERS, VerdictKind.HOT_KEY]),
        (100, [VerdictKind.HOT_KEY, VerdictKind.TOO_FEW_CONSUMERS]),
        (20, [VerdictKind.TOO_FEW_CONSUMERS]),
    ],
)
def test_slow_consumer_with_a_hot_key_gets_all_causes_by_effect(hot_rate: float, kinds: list[VerdictKind]) -> None:
    app = running(hot_rate, *[7] * 5, speed=30)
    app.logs[0].keys = KeySample("tenant-42", 0.88)
    assert [cause.kind for cause in app.run(10 * MINUTE).causes] == kinds
    assert app.verdict.consumers_wanted > 1
    for _, verdict in app.troubles:
        assert "will not help" not in verdict.step
        if verdict.consumers_wanted and any(cause.kind is VerdictKind.TOO_FEW_CONSUMERS for cause in verdict.causes):
            assert f"scale to {verdict.consumers_wanted} consumers" in verdict.step


@pytest.mark.long
@pytest.mark.parametrize("partitions", [5, 6, 12])
@pytest.mark.parametrize("hot_rate", [7, 25, 57])
def test_following_the_advice_drains_the_lag(partitions: int, hot_rate: float) -> None:
    app = running(hot_rate, *[7] * (partitions - 1), speed=26)
    app.logs[0].keys = KeySample("tenant-42", 1 - 7 / hot_rate)
    assert app.run(10 * MINUTE).causes
    for _ in range(3):
        step = app.verdict.step or ""
        for _ in range(int(match[1]) - len(app.members) if (match := re.search(r"scale to (\d+)", step)) else 0):
            app.join(26)
        if match := re.search(r"over at least (\d+) partitions", step):
            for log in app.logs[: int(match[1])]:
                log.rate = lambda _, parts=int(match[1]): 7 + (hot_rate - 7) / parts
        app.run(10 * MINUTE)
    backlog = sum(int(log.end) - log.committed for log in app.logs)
    assert app.run(20 * MINUTE).causes == ()
    assert sum(int(log.end) - log.committed for log in app.logs) <= 0.9 * backlog


def test_a_group_behind_an_open_transaction_is_told_its_id_and_end() -> None:
    app = running(10)
    app.run(MINUTE)
    log = app.logs[0]
    log.readable = log.committed
    for age in range(0, 300, 10):
        transaction = OpenTransaction(7, "etl", "loader on 10.0.0.9", age, 900)
        log.told = {"stable": log.committed, "open_producer": 7, "transaction": transaction}
        app.run(10)
    verdict = only_cause(app, VerdictKind.OPEN_TRANSACTION, MINUTE)
    assert names(verdict, "loader", "10.0.0.9", "5 minutes", "10 minutes")
    assert (verdict.transactional_id, verdict.command) == ("etl", "sprawl-admin txn describe etl")


@pytest.mark.parametrize(
    ("members", "more", "kind"),
    [
        (2, {}, VerdictKind.TOO_FEW_CONSUMERS),
        (6, {}, VerdictKind.TOO_SLOW),
        (6, {"is_share": True}, VerdictKind.TOO_FEW_CONSUMERS),
        (2, {"uses_manual_assignment": True}, VerdictKind.TOO_SLOW),
    ],
)
def test_more_consumers_are_advised_only_if_partitions_are_left(members: int, more: dict, kind: VerdictKind) -> None:
    app = running(*[10] * 6, members=members, speed=7, **more)
    app.run(HOUR)
    only_cause(app, kind, since=MINUTE)
    assert len(app.warnings) == (HOUR - app.warnings[0][0]) / 10 + 1, "the warning does not come and go"


@pytest.mark.parametrize(("speed", "suffice"), [(2, False), (7, True)])
def test_advice_says_if_a_consumer_for_each_partition_is_too_few(speed: float, suffice: bool) -> None:
    step = running(5, 5, 5, speed=speed).run(20 * MINUTE).step
    assert (step.startswith("scale to 3 consumers"), "faster" not in step) == (True, suffice)


@pytest.mark.parametrize("stuck", [1, 3])
def test_a_crash_loop_suspects_no_later_record_and_no_system_that_works(stuck: int) -> None:
    healthy = Application(1, 1, 1)
    healthy.join()
    keeping_up = healthy.run(40)
    assert keeping_up.kind is VerdictKind.WELL

    app = Application(1, 1, 1)
    for log in app.logs[:stuck]:
        log.readable = 15
    for _ in range(10):
        member = app.join()
        app.run(20)
        app.leave(member)
        assert app.run(20).cause != keeping_up.cause
    assert ("is down" in only_cause(app, VerdictKind.CRASH_LOOP).cause) is (stuck == 3)
    assert len({verdict.causes[0].offsets for _, verdict in app.troubles if verdict.causes[0].is_guess}) == 1


@pytest.mark.parametrize("moves", [False, True])
def test_an_idle_group_is_told_of_its_limit_but_not_of_a_distant_loss(moves: bool) -> None:
    app = running(1, retention=7 * DAY)
    app.run(MINUTE)
    app.leave(app.members[0])
    if moves:
        app.subscription = "refunds"
        app.join(0)
    assert "limit" not in app.run(5 * MINUTE).cause
    verdict = app.run(15 * MINUTE)
    assert names(verdict, "exceeds the limit", "other topics" if moves else "sprawl.max.delay.ms")
    assert (app.warnings, "soonest" in verdict.cause, verdict.loses_in_seconds is None) == ([], False, moves)
    for others, levels in (([], [Level.ADVICE]), ([running(1).run(MINUTE)], [] if moves else [Level.ADVICE])):
        findings = check_verdicts(SimpleNamespace(alerts=(), verdicts=[verdict, *others]))
        assert [finding.level for finding in findings] == levels


def test_one_slow_member_is_named() -> None:
    app = running(*[10] * 6, members=3)
    app.members[1].speed = 10
    app.run(10 * MINUTE)
    assert names(only_cause(app, VerdictKind.SLOW_MEMBER, since=MINUTE), "m2")


@pytest.mark.long
def test_a_group_whose_consumer_is_gone_is_warned_before_its_loss_and_told_afterwards() -> None:
    app = running(1, retention=10 * HOUR)
    app.run(10 * MINUTE)
    app.leave(app.members[0])
    idle = app.run(HOUR)
    assert (idle.kind, idle.loses_in_seconds) == (VerdictKind.IDLE, 11 * HOUR - app.now)
    soon = app.run(8 * HOUR - 10 * MINUTE)
    assert soon.kind is VerdictKind.ABOUT_TO_LOSE
    assert names(soon, "orders-0", "2 hours")
    assert soon.command == "sprawl-admin group cure billing keep --topic orders --yes"
    assert not app.losses
    assert app.run(2 * HOUR).kind is VerdictKind.LOST
    assert [(loss.partition, loss.first, loss.last) for loss in app.losses] == [(0, 600, 3599)]
    assert app.run(DAY + HOUR).level is Level.OK, "the group is abandoned by now"


def test_a_slow_consumer_is_told_when_retention_overtakes_it() -> None:
    app = running(10, speed=5, retention=2 * HOUR)
    foreseen = app.run(HOUR).loses_in_seconds
    while app.logs[0].position - 50 > app.logs[0].start and app.now < DAY:
        app.run(10)
    assert foreseen == pytest.approx(app.now - HOUR, rel=0.1)
    assert VerdictKind.ABOUT_TO_LOSE in {verdict.kind for _, verdict in app.warnings}


@pytest.mark.parametrize(("client", "is_own"), [("app", True), ("another", False)])
def test_a_jump_to_the_end_is_reported_once(client: str, is_own: bool) -> None:
    app = running(10, speed=4)
    app.run(5 * MINUTE)
    log = app.logs[0]
    log.position, app.members[0].speed = log.end, 1000
    log.told = {"resets": (ReaderReset(client, 1200, 3000),)}
    verdict = app.run(MINUTE)
    assert [(loss.partition, loss.first, loss.last) for loss in app.losses] == [(0, 1200, 2999)] * is_own
    assert verdict.kind is (VerdictKind.SKIPPED if is_own else VerdictKind.WELL)
    assert app.run(HOUR).kind is VerdictKind.WELL


def test_a_group_is_not_well_while_a_leader_does_not_answer() -> None:
    app = running(1)
    app.unanswered = 2
    assert app.run(MINUTE).level is Level.UNKNOWN


# Healthy applications


@pytest.mark.long
def test_a_nightly_job_is_idle_and_then_catches_up() -> None:
    app = Application(daily, daily, retention=2 * DAY)
    assert app.run(23 * HOUR).kind is VerdictKind.IDLE
    member = app.join(speed=1000)
    verdict, began = app.run(5 * MINUTE), app.now
    assert verdict.kind is VerdictKind.CATCHING_UP
    while app.run(10).kind is not VerdictKind.WELL:
        pass
    assert verdict.done_in_seconds == pytest.approx(app.now - began, rel=0.05)
    app.leave(member)
    assert app.run(HOUR).kind is VerdictKind.IDLE
    assert app.warnings[0][0] == pytest.approx(23 * HOUR + app.limit, abs=30), "its first night has no rhythm yet"
    assert {verdict.kind for _, verdict in app.warnings} == {VerdictKind.CATCHING_UP}


@pytest.mark.parametrize("speed", [1000, 14, 0], ids=["keeping up", "catching up", "paused"])
@pytest.mark.parametrize("killed", [False, True])
def test_rolling_deployments_are_no_trouble(speed: float, killed: bool) -> None:
    app = Application(*[5] * 6)
    app.limit = app.limit if speed == 1000 else DAY
    app.run(HOUR)
    for _ in range(3):
        app.join(speed)
    for _ in range(8):
        app.run(20 * MINUTE)
        for old in list(app.members):
            old.speed = 0
            app.run(40 if killed else 0)
            app.leave(old, killed=killed)
            app.run(20)
            app.join(speed)
            app.run(30)
    assert not app.warnings
    assert VerdictKind.CRASH_LOOP not in {verdict.kind for _, verdict in app.troubles}


def test_a_job_that_has_just_begun_is_not_paused() -> None:
    app = Application(5)
    app.run(HOUR)
    app.join(speed=0)
    assert app.run(30).level is Level.OK


def test_a_pause_within_the_limit_is_only_advice() -> None:
    app = running(daily, daily, daily, members=2, retention=7 * DAY)
    app.limit = 4 * HOUR
    app.run(HOUR)
    for member in app.members:
        member.speed = 0
    verdict = app.run(3 * HOUR)
    assert (verdict.kind, verdict.level) == (VerdictKind.PAUSED, Level.ADVICE)
    for member in app.members:
        member.speed = 100
    backlog = sum(int(log.end) - log.committed for log in app.logs)
    assert app.run(20 * MINUTE).causes == ()
    assert sum(int(log.end) - log.committed for log in app.logs) <= 0.9 * backlog
    assert not app.warnings


@pytest.mark.long
@pytest.mark.parametrize("commit_every", [10, MINUTE, 10 * MINUTE])
@pytest.mark.parametrize("more", [{}, {"uses_manual_assignment": True}], ids=["subscribe", "assign"])
def test_a_day_of_uneven_traffic_raises_no_warning(commit_every: int, more: dict) -> None:
    rng = Random(1)

    def quiet(_: float) -> float:
        return 0.1 * (rng.random() < 0.01)

    def bursts(now: float) -> float:
        return 150 if now % HOUR < MINUTE else 1

    app = running(daily, quiet, bursts, members=2, speed=60, retention=6 * HOUR, **more)
    app.commit_every = commit_every
    app.run(DAY)
    assert not app.warnings


def test_a_consumer_that_delays_records_on_purpose_fits_no_cause() -> None:
    app = running(daily)
    log = app.logs[0]
    for _ in range(8 * HOUR // 10):
        log.readable = log.ends[max(len(log.ends) - 60, 0)]
        app.run(10)
    assert (app.verdict.kind, app.warnings) == (VerdictKind.UNKNOWN, [])


def test_markers_and_aborted_records_are_nothing_to_wait_for() -> None:
    app = running(5, lambda now: 1 * (now < 60))
    app.logs[1].readable = 45
    app.logs[1].told = {"next_record": NextRecord(50, None, 46)}
    assert app.run(HOUR).kind is VerdictKind.WELL
    assert not app.warnings


def test_a_task_of_kafka_streams_may_restore_its_state() -> None:
    app = running(5, 5, is_streams=True)
    app.logs[1].readable = 0
    assert "may still be starting" in app.run(14 * MINUTE).cause
    assert not app.warnings


def test_a_static_member_that_restarts_is_only_advice() -> None:
    app = running(5, 5, members=2)
    app.run(10 * MINUTE)
    app.members[1].speed = 0
    app.members[1].facts = replace(app.members[1].facts, is_silent=True)
    verdict = app.run(4 * MINUTE)
    assert (verdict.kind, verdict.level, verdict.command) == (VerdictKind.STALLED_PARTITION, Level.ADVICE, None)
    assert not app.warnings


@pytest.mark.parametrize(("days", "retention"), [(30, 7 * DAY), (30, None), (3, HOUR)])
def test_a_group_that_was_abandoned_long_ago_raises_nothing(days: int, retention: float | None) -> None:
    app = Application(1, retention=retention)
    app.logs[0].committed_at = -days * DAY
    app.run(2 * HOUR)
    app.change_coordinator()
    app.warnings.clear()
    app.losses.clear()
    verdict = app.run(HOUR)
    assert (verdict.kind, verdict.command) == (VerdictKind.IDLE, "sprawl-admin group delete billing --topic orders")
    assert (app.warnings, app.losses) == ([], [])


@pytest.mark.parametrize("killed", [True, False])
def test_a_group_that_restarts_before_its_first_commit_is_named(killed):
    judge, verdicts = GroupJudge("billing"), []
    lags = {"orders": [PartitionLag("billing", "orders", 0, None, 10, None, 0, 10)]}
    for start in range(4):
        now, member = 40.0 * start, MemberFacts(f"m{start}", "app", "/10.0.0.1", 300.0)
        joined = [MemberJoined(now, start, member)]
        verdicts += judge.judge(GroupFacts(now, 0, lags, [member], frozenset({"orders"}), events=joined)).verdicts
        left = [] if killed else [MemberLeft(now + 20, start, member.id)]
        judge.judge(GroupFacts(now + 20, 0, {}, events=left))
    assert [verdict.kind for verdict in verdicts] == [VerdictKind.UNKNOWN] * 3 + [VerdictKind.CRASH_LOOP]
    assert verdicts[-1].level is Level.ADVICE


def test_a_pause_and_its_backlog_raise_no_warning_and_no_demand():
    app = Application(100, 100)
    app.join(speed=150)
    wanted = app.run(10 * MINUTE).consumers_wanted
    app.pause = GroupPause("User:ada", "the database is down", 0, 7_200_000)
    paused = app.run(60 * MINUTE)
    assert (paused.kind, paused.consumers_wanted, wanted) == (VerdictKind.PAUSED_BY_OPERATOR, 2, 2)
    assert "User:ada until 1970-01-01 02:00:00 UTC (the database is down)" in paused.cause
    app.pause = None
    app.members[0].speed = 3000
    assert app.run(10 * MINUTE).kind is VerdictKind.WELL
    assert app.warnings == []


def test_retention_still_warns_in_a_pause():
    app = Application(100, retention=60 * MINUTE)
    app.join()
    app.run(5 * MINUTE)
    app.pause = GroupPause("User:ada", "", 0, None)
    assert "paused by User:ada" in app.run(55 * MINUTE).cause
    assert {verdict.kind for _, verdict in app.warnings} == {VerdictKind.ABOUT_TO_LOSE}


@pytest.mark.parametrize("delay", [0, 10], ids=["in the same poll", "the event comes first"])
def test_offsets_that_a_reset_skips_are_not_progress(delay: int) -> None:
    app = running(40, speed=2)
    app.run(10 * MINUTE)
    app.events.append(OffsetsReset(app.now))
    app.run(delay)
    app.logs[0].position = app.logs[0].end
    assert VerdictKind.CATCHING_UP not in {app.run(10).kind for _ in range(20)}


@pytest.mark.parametrize(("speed", "last_text"), [(20, "is catching up"), (10.3, "barely faster than producers write")])
def test_falling_lag_never_has_an_unknown_reason(speed: float, last_text: str) -> None:
    app = Application(10)
    app.limit = DAY
    app.run(HOUR)
    app.join(speed)
    causes = [app.run(10).cause for _ in range(60)]
    assert [cause for cause in causes[3:] if "unknown reason" in cause] == []
    assert last_text in causes[-1]


@pytest.mark.parametrize("healthy_seconds", [0, 600, 620, 640])
def test_wording_while_the_cause_of_new_lag_is_being_measured(healthy_seconds: int) -> None:
    app = running(55, 0, 0)
    app.logs[0].keys = KeySample("hot", 1.0)
    if healthy_seconds:
        app.run(healthy_seconds)
    app.members[0].speed = 10
    verdicts = [app.run(10) for _ in range(30)]
    early = [verdict.cause for verdict in verdicts if verdict.kind is VerdictKind.UNKNOWN]
    assert early
    assert [cause for cause in early if "still being measured" not in cause or "Consumers needed" in cause] == []
    assert verdicts[-1].kind is VerdictKind.HOT_KEY
