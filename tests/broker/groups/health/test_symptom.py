"""The delay alerts, whatever its cause. Facts of the journal come before guesses."""

from __future__ import annotations

import pytest

from sprawl.base.contract.client_facts import ClientFact, ClientFactKind, ClientName, CountedFact, FetchPosition
from sprawl.base.contract.diagnosis import DoctorCheck, Level
from sprawl.base.contract.unread import KeySample, UnreadFacts
from sprawl.base.contract.verdicts import MemberChangeKind, VerdictKind
from sprawl.base.reporting.client_counters import MAX_CLIENTS, MAX_FACTS, ClientCounters
from sprawl.broker.groups.health.client_index import ClientIndex
from sprawl.broker.groups.health.facts import GroupFacts, PartitionLag
from sprawl.broker.groups.health.judge import GroupJudge
from tests.broker.groups.health.application import CLIENT, DAY, HOUR, MINUTE, Application
from tests.node.alerts.staged import holding, verdict_of
from tools.docs.alerts import RULES


def service(*rates: float, minutes: float = 5, speed: float = 1000, **more: bool) -> Application:
    app = Application(*rates or [1], **more)
    app.join(speed)
    app.run(minutes * MINUTE)
    return app


def fact(kind: ClientFactKind, count: int = 20, ago: float = 1, **fields: str) -> CountedFact:
    return CountedFact(ClientFact(kind, CLIENT, **fields), count, ago + 100, ago)


def causes(app: Application) -> list[VerdictKind]:
    return [cause.kind for cause in app.verdict.causes]


def pause(app: Application, seconds: float) -> None:
    app.members[0].speed = 0
    app.run(seconds)
    app.members[0].speed = 1000
    app.run(2 * MINUTE)


@pytest.mark.parametrize(
    "kind", sorted(set(VerdictKind) - {VerdictKind.WELL, VerdictKind.IDLE, VerdictKind.PAUSED_BY_OPERATOR})
)
def test_each_warning_raises_one_alert(kind: VerdictKind) -> None:
    of_groups = [name for name, rule in RULES.items() if rule.kind.check is DoctorCheck.LAG]
    assert sum(len(holding(name, {"health.warnings()": [verdict_of(kind)]})) for name in of_groups) == 1


@pytest.mark.parametrize(
    ("minutes", "killed", "more"),
    [(5, True, {}), (70, False, {}), (5, False, {"has_own_limit": True}), (5, True, {"uses_manual_assignment": True})],
)
def test_a_dead_service_warns_at_its_limit_also_at_a_new_coordinator(minutes: int, killed: bool, more: dict) -> None:
    app = service(minutes=minutes, **more)
    app.leave(app.members[0], killed=killed)
    app.run(10 * MINUTE)
    app.change_coordinator()
    app.run(5 * MINUTE)
    assert not app.warnings
    assert (app.run(10).kind, app.verdict.level) == (VerdictKind.STOPPED, Level.WARNING)


@pytest.mark.parametrize("moves", [False, True])
def test_a_short_life_or_a_move_is_no_dead_service(moves: bool) -> None:
    app = service(minutes=70 if moves else 5)
    app.leave(app.members[0])
    if moves:
        app.subscription = "orders.v2"
        app.join(0)
    app.run(MINUTE)
    app.change_coordinator()
    assert app.run(HOUR).last_departure.kind is MemberChangeKind.LEFT
    assert {verdict.level for _, verdict in app.troubles} == (set() if moves else {Level.ADVICE})


@pytest.mark.parametrize(
    ("entry", "level"),
    [(fact(ClientFactKind.COMMIT_REFUSED), Level.OK), (fact(ClientFactKind.DENIED, topic="orders"), Level.WARNING)],
)
def test_only_a_denial_of_the_former_topic_casts_doubt_on_a_move(entry: CountedFact, level: Level) -> None:
    app = service(minutes=70)
    app.leave(app.members[0])
    app.subscription = "orders.v2"
    app.join(0)
    app.run(HOUR)
    app.counters = [entry]
    assert app.run(MINUTE).level is level


@pytest.mark.parametrize("silent_from", range(0, 60, 10))
def test_a_leader_that_was_silent_makes_no_other_partition_hot(silent_from: int) -> None:
    app = Application(1, 1, 1)
    for speed in (0.5, 1000, 1000):
        app.join(speed)
    app.run(5 * MINUTE + silent_from)
    app.silent_partitions = {2}
    app.run(30)
    app.silent_partitions = set()
    app.run(5 * MINUTE)
    assert {verdict.kind for _, verdict in app.troubles} == {VerdictKind.SLOW_MEMBER}


@pytest.mark.parametrize("minutes", [0.2, 5])
def test_a_consumer_that_hangs_has_not_left_in_order_although_its_library_fetches(minutes: float) -> None:
    app = service(minutes=minutes)
    app.fetch_offset = lambda log: log.end
    app.members[0].speed = 0
    app.run(5 * MINUTE)
    app.leave(app.members[0])
    assert app.run(16 * MINUTE).level is Level.WARNING
    assert app.verdict.last_departure.kind is MemberChangeKind.STOPPED_POLLING


@pytest.mark.parametrize(("limit", "level"), [(15 * MINUTE, Level.WARNING), (None, Level.OK)])
def test_a_delay_without_a_cause_warns_unless_the_limit_is_off(limit: float | None, level: Level) -> None:
    app = service(speed=0, minutes=20)
    app.limit = limit
    app.members[0].speed = 1
    assert (app.run(10 * MINUTE).level, causes(app)) == (level, [])


def test_a_recurring_job_is_well_until_it_misses_a_run() -> None:
    app = service()
    for _ in range(4):
        app.leave(app.members[0])
        app.run(HOUR)
        app.change_coordinator()
        app.run(HOUR)
        app.join(50)
        app.run(5 * MINUTE)
    assert not app.warnings
    app.leave(app.members[0])
    assert app.run(3 * HOUR).level is Level.WARNING


@pytest.mark.parametrize("has_own_limit", [False, True])
def test_only_a_second_recovery_raises_the_limit_and_never_an_own_one(has_own_limit: bool) -> None:
    app = service(has_own_limit=has_own_limit)
    pause(app, HOUR)
    assert app.verdict.limit_seconds == app.limit
    pause(app, HOUR)
    assert app.verdict.limit_seconds == pytest.approx(app.limit if has_own_limit else 1.25 * HOUR, rel=0.01)


def test_outages_with_a_fault_do_not_raise_the_limit() -> None:
    app = service()
    app.counters = [fact(ClientFactKind.DENIED)]
    for _ in range(2):
        pause(app, HOUR)
    assert app.verdict.limit_seconds == app.limit


@pytest.mark.parametrize("unread", [None, UnreadFacts(900)])
def test_a_new_coordinator_that_lacks_the_age_of_a_record_sees_no_recovery(unread: UnreadFacts | None) -> None:
    app = service()
    app.leave(app.members[0], killed=True)
    app.run(10 * MINUTE)
    judge = GroupJudge("billing", app.history)
    lags = {"orders": [PartitionLag("billing", "orders", 0, 300, 600, 0.0, 0, 900, unread=unread)]}
    (verdict,) = judge.judge(GroupFacts(app.now, int(app.now * 1000), lags)).verdicts
    assert (verdict.kind, judge.history.topics) == (VerdictKind.UNKNOWN, app.history.topics)


def test_an_orderly_leave_right_after_the_end_of_an_old_session_is_the_last_departure() -> None:
    app = service()
    app.leave(app.members[0], killed=True)
    app.leave(app.join())
    assert app.run(HOUR).last_departure.kind is MemberChangeKind.LEFT


def test_a_replay_gets_the_whole_limit() -> None:
    app = service(minutes=60, speed=3)
    app.logs[0].position = 0
    assert app.run(13 * MINUTE).level is Level.OK
    assert (app.run(MINUTE).kind, app.verdict.level) == (VerdictKind.CATCHING_UP, Level.WARNING)


def test_the_history_of_a_group_that_keeps_up_is_not_written_again() -> None:
    app = service(minutes=70)
    before = app.history
    app.change_coordinator()
    app.run(HOUR)
    assert app.history == before


def test_a_group_without_commits_is_judged_by_its_fetches() -> None:
    app = Application(1, retention=HOUR)
    app.commit_every = DAY
    app.join()
    for _ in range(2):
        app.fetch_offset = None
        app.change_coordinator()
        app.run(20)
        app.fetch_offset = lambda log: log.position
        app.run(2 * HOUR)
    assert (app.verdict.kind, app.verdict.by_fetches, app.troubles, app.losses) == (VerdictKind.WELL, True, [], [])
    app.members[0].speed = 0
    assert app.run(16 * MINUTE).level is Level.WARNING


@pytest.mark.parametrize(
    ("entry", "kind"),
    [
        (fact(ClientFactKind.THROTTLED), VerdictKind.THROTTLED),
        (fact(ClientFactKind.RELEASED), VerdictKind.RETRYING),
        (fact(ClientFactKind.FENCED), VerdictKind.FENCED),
        (fact(ClientFactKind.COMMIT_REFUSED), VerdictKind.COMMITS_REFUSED),
        (fact(ClientFactKind.DENIED, topic="orders"), VerdictKind.DENIED),
        (fact(ClientFactKind.DENIED, topic="other"), VerdictKind.TOO_SLOW),
        (fact(ClientFactKind.DENIED, ago=HOUR), VerdictKind.TOO_SLOW),
    ],
)
def test_a_fact_replaces_the_blame_on_consumers(entry: CountedFact, kind: VerdictKind) -> None:
    app = service(speed=0.5)
    app.counters = [entry]
    assert (app.run(10).level, causes(app)) == (Level.ADVICE, [kind])


@pytest.mark.parametrize(("count", "level"), [(1, Level.ADVICE), (50, Level.WARNING)])
def test_a_share_group_that_drops_records_is_not_well(count: int, level: Level) -> None:
    app = service(is_share=True)
    app.counters = [fact(ClientFactKind.DROPPED, count)]
    assert (app.run(10).level, causes(app)) == (level, [VerdictKind.RECORDS_DROPPED])


def test_a_process_that_outlives_its_sessions_is_no_crash_loop() -> None:
    app = service()
    for _ in range(9):
        app.leave(app.members[0], killed=True)
        app.join(0, connection=1)
        app.run(20)
    assert causes(app) == [VerdictKind.SESSION_EXPIRED]


@pytest.mark.parametrize(("fetched", "level"), [(100, Level.OK), (99, Level.WARNING)])
def test_a_consumer_may_commit_the_offset_of_its_last_record(fetched: int, level: Level) -> None:
    app = Application(lambda now: now <= 100)
    app.logs[0].readable = 99
    app.fetch_offset = lambda _: fetched
    app.join()
    assert app.run(20 * MINUTE).level is level


def test_two_troubles_are_both_shown() -> None:
    app = Application(4, 0.5, 0.5)
    for _ in range(3):
        app.join(2)
    app.logs[0].keys = KeySample("tenant-7", 1.0)
    app.logs[2].readable = 30
    app.run(5 * MINUTE)
    assert causes(app) == [VerdictKind.STALLED_PARTITION, VerdictKind.HOT_KEY]


def test_the_journal_is_bounded_and_one_client_displaces_no_other() -> None:
    counters = ClientCounters(float)
    for number in range(2 * MAX_CLIENTS):
        counters.observe(ClientFact(ClientFactKind.THROTTLED, ClientName(str(number), "host")))
    for number in range(1000):
        counters.observe(ClientFact(ClientFactKind.DENIED, CLIENT, topic=str(number)))
    assert len(counters.facts()) == MAX_CLIENTS - 1 + MAX_FACTS


def test_strangers_and_dead_sessions_do_not_count() -> None:
    index, stranger = ClientIndex(), ClientName("stranger", CLIENT.host)
    for client, offset, idle in ((stranger, 1, 0), (CLIENT, 2, 500), (CLIENT, 3, 5), (CLIENT, 4, 0)):
        index.add_position(FetchPosition(client, "orders", 0, offset, idle))
    index.add_fact(CountedFact(ClientFact(ClientFactKind.DENIED, stranger, "billing"), 1, 0, 0))
    assert index.positions(["orders"], [CLIENT])["orders", 0].offset == 3
    assert index.counters("billing", [CLIENT]) == []
