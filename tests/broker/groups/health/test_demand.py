"""A group wants the consumers that its traffic needs, and no more where they cannot help."""

from __future__ import annotations

from dataclasses import replace

import pytest

from sprawl.base.contract.unread import KeySample
from tests.broker.groups.health.application import HOUR, MINUTE, Application


def scaled(app: Application, minutes: int, speed=lambda members: 10.0) -> list[int]:
    """Follows the figure as an autoscaler does. Returns the members in each minute."""
    sizes = []
    wanted = len(app.members) or 1
    for _ in range(minutes):
        while len(app.members) < wanted:
            app.join()
        while len(app.members) > wanted:
            app.leave(app.members[-1])
        for member in app.members:
            member.speed = speed(wanted)
        sizes.append(wanted)
        wanted = app.run(MINUTE).consumers_wanted or wanted
    return sizes


@pytest.mark.parametrize("commit_every", [10, 300])
def test_a_group_that_was_never_busy_has_no_figure(commit_every):
    app = Application(5, 5)
    app.commit_every = commit_every
    app.join()
    assert app.run(20 * MINUTE).consumers_wanted is None


@pytest.mark.parametrize("is_share", [False, True])
def test_the_figure_follows_the_traffic_up_and_down(is_share):
    app = Application(*[lambda now: 2.5 if now < HOUR else 1] * 12, is_share=is_share)
    sizes = scaled(app, 70)
    assert 4 < max(sizes[:6]) <= 7
    assert (set(sizes[30:60]), sizes[-1], app.warnings) == ({4}, 2, [])


def test_a_member_gets_only_as_many_partitions_as_it_can_read():
    assert set(scaled(Application(*[6] * 6), 40)[10:]) == {6}


@pytest.mark.parametrize(("is_share", "exceeds"), [(False, False), (True, True)])
def test_only_a_share_group_wants_more_members_than_partitions(is_share, exceeds):
    app = Application(30, 30, is_share=is_share)
    app.join(10)
    assert (app.run(5 * MINUTE).consumers_wanted > 2) is exceeds


def test_workers_over_http_get_no_figure():
    app = Application(30, is_share=True)
    member = app.join(10)
    member.facts = replace(member.facts, client="http")
    assert app.run(5 * MINUTE).consumers_wanted is None


def test_a_hot_key_wants_no_more_members():
    app = Application(50, *[0.2] * 11)
    app.logs[0].keys = KeySample("tenant-7", 0.9)
    app.join(), app.join()
    assert max(scaled(app, 30)) == 2


def test_a_steady_delay_wants_no_more_members():
    app = Application(*[lambda now: 0.5 + now / HOUR] * 3)
    app.join()
    for _ in range(180):
        for log in app.logs:
            log.readable = log.ends[max(len(log.ends) - 18, 0)]
        assert app.run(10).consumers_wanted is None


def test_a_slight_overload_is_no_steady_delay():
    assert max(scaled(Application(5.2, 5.2), 40)) == 2


def test_one_slow_member_wants_no_more_members():
    app = Application(*[2] * 12)
    app.join(2), app.join(), app.join()
    assert app.run(20 * MINUTE).consumers_wanted is None


@pytest.mark.parametrize("stuck", [1, 12])
def test_stuck_partitions_want_no_more_members(stuck):
    app = Application(*[1] * 12)
    assert scaled(app, 30)[-1] == 2
    for log in app.logs[:stuck]:
        log.readable = log.end + 25
    assert set(scaled(app, 30)) == {2}


def test_members_that_wait_for_one_database_stop_growing():
    sizes = scaled(Application(*[0.5] * 30), 40, speed=lambda members: 10 / members)
    assert 1 < sizes[10] == sizes[-1] <= 3


def test_the_pace_survives_a_new_coordinator():
    app = Application(*[2.5] * 12)
    scaled(app, 30)
    app.change_coordinator()
    assert app.run(2 * MINUTE).consumers_wanted == 4


def test_the_figure_neither_vanishes_nor_falls_while_a_failover_hides_the_traffic():
    outage = range(30 * MINUTE, 32 * MINUTE)
    app = Application(*[lambda now: 0 if now in outage else 6] * 6)
    assert scaled(app, 30)[-1] == 6
    app.change_coordinator()
    assert {app.run(10).consumers_wanted for _ in range(60)} == {6}


def test_the_figure_falls_only_after_silent_leaders_have_answered_for_a_while():
    app = Application(*[lambda now: 6 if now < 30 * MINUTE else 0] * 6)
    scaled(app, 30)
    app.unanswered = 2
    app.run(10)
    app.unanswered = 0
    assert {app.run(10).consumers_wanted for _ in range(15)} == {6}
    assert app.run(3 * MINUTE).consumers_wanted == 1


def test_the_members_that_have_found_a_new_coordinator_are_not_the_figure():
    app = Application(*[6] * 6)
    scaled(app, 30)
    app.change_coordinator()
    for member in app.members[1:]:
        app.leave(member, killed=True)
    assert {app.run(10).consumers_wanted for _ in range(30)} == {6}


def test_an_old_pace_counts_for_more(monkeypatch):
    monkeypatch.setattr("sprawl.broker.groups.health.demand._PACE_DOUBLING_MS", HOUR * 1000)
    app = Application(*[2.5] * 12)
    assert scaled(app, 20)[-1] >= 3
    assert scaled(app, 60, speed=lambda _: 100.0)[-1] == 2
