"""Safety and liveness of the Raft state machine."""

from __future__ import annotations

import pytest

from sprawl.cluster.metadata.voters import Voters
from sprawl.cluster.raft.raft import Role
from tests.cluster.raft.raft_world import World, key


def test_one_voter_leads_at_once_and_commits_alone() -> None:
    world = World(1)
    assert world.leaders() == [1]
    world.sync(1)
    assert world.replicas[1].raft.high_watermark == 1


@pytest.mark.parametrize("nodes", [2, 3, 5])
def test_voters_elect_one_leader_and_follow_it(nodes: int) -> None:
    world = World(nodes)
    world.settle(5)
    (leader,) = world.leaders()
    assert {world.replicas[node].raft.leader_id for node in world.up} == {leader}
    world.propose(leader)
    world.settle(1)
    assert {world.replicas[node].raft.high_watermark for node in world.up} == {2}


def test_a_dead_leader_is_replaced_within_two_fetch_timeouts() -> None:
    world = World(3)
    world.settle(5)
    old = world.leader()
    world.crash(old)
    world.settle(2.5)
    assert world.leader() != old


def test_followers_that_time_out_together_do_not_split_the_vote() -> None:
    world = World(3)
    world.settle(5)
    epoch = world.replicas[world.leader()].raft.epoch
    world.crash(world.leader())
    world.now += 2
    for node in world.up:
        world.replicas[node].raft.tick(world.now)
        world.carry_out(node)
    while world.network:
        world.deliver(0)
    assert world.replicas[world.leader()].raft.epoch == epoch + 1


def test_a_leader_that_resigned_lets_slow_successors_stand_first() -> None:
    world = World(3)
    world.settle(5)
    raft = world.replicas[world.leader()].raft
    raft.resign("another voter reaches more hosts", world.now)
    raft.tick(world.now + 1.4)  # the second successor begins after 0.5 s, and may need a new connection
    assert raft.role is Role.UNATTACHED
    raft.tick(world.now + 2)
    assert raft.role is Role.PROSPECTIVE


def test_isolated_voter_returns_without_forcing_election() -> None:
    """Without pre-votes it would return in a much higher epoch, and the leader would have to step down."""
    world = World(3)
    world.settle(5)
    leader = world.leader()
    away = next(node for node in world.up if node != leader)
    world.cut = {(away, other) for other in world.up} | {(other, away) for other in world.up}
    epoch = world.replicas[leader].raft.epoch
    world.settle(20)
    assert world.replicas[away].raft.epoch == epoch
    world.cut = set()
    world.settle(3)
    assert (world.leader(), world.replicas[leader].raft.epoch) == (leader, epoch)
    assert world.replicas[away].raft.role is Role.FOLLOWER


def test_a_leader_without_a_majority_steps_down() -> None:
    world = World(3)
    world.settle(5)
    leader = world.leader()
    world.cut = {(leader, other) for other in world.up} | {(other, leader) for other in world.up}
    world.settle(3)
    assert world.replicas[leader].raft.role is not Role.LEADER


def test_record_is_not_committed_without_a_majority() -> None:
    world = World(3)
    world.settle(5)
    leader = world.leader()
    before = world.replicas[leader].raft.high_watermark
    world.cut = {(leader, other) for other in world.up} | {(other, leader) for other in world.up}
    world.propose(leader)
    world.sync(leader)
    assert world.replicas[leader].raft.high_watermark == before


def test_deposed_leader_truncates_uncommitted_records() -> None:
    world = World(3)
    world.settle(5)
    old = world.leader()
    world.cut = {(old, other) for other in world.up} | {(other, old) for other in world.up}
    world.propose(old)
    world.sync(old)
    world.settle(5)
    world.cut = set()
    world.settle(5)
    assert world.replicas[old].log.epochs == world.replicas[world.leader()].log.epochs


def test_observer_replicates_but_never_becomes_leader() -> None:
    world = World(4, voters=3)
    world.settle(5)
    observer = world.replicas[4].raft
    assert observer.high_watermark == len(world.committed) == 1
    for node in (1, 2, 3):
        world.crash(node)
    world.settle(20)
    assert observer.role is not Role.LEADER


def test_a_vote_is_remembered_over_a_crash() -> None:
    world = World(3)
    world.now += 2
    world.tick(1)
    while world.network:
        world.deliver(0)
    kept = world.replicas[2].kept
    world.crash(2)
    world.restart(2)
    assert world.replicas[2].raft.state.voted_id == kept.voted_id


@pytest.mark.long
@pytest.mark.parametrize("seed", range(150))
def test_voters_agree_on_one_log_under_random_faults(seed: int) -> None:
    """`World` checks after every event; here events come as they like. One log at a time may be lost for good, and one
    replica stays away in the end."""
    voters = 3 if seed % 2 else 5
    world = World(voters + 1, seed, voters)
    rng = world.rng
    for _ in range(1500):
        node = rng.choice(list(world.replicas))
        match rng.choices(
            [
                "time",
                "deliver",
                "lose",
                "tick",
                "fetch",
                "sync",
                "propose",
                "crash",
                "restart",
                "cut",
                "heal",
                "lose log",
                "ask_around",
                "voters",
            ],
            [8, 20, 1, 8, 20, 10, 6, 0.6, 3, 0.7, 1, 0.6, 4, 3],
        )[0]:
            case "time":
                world.now += rng.random() / 3
            case "deliver" if world.network:
                world.deliver(rng.randrange(len(world.network)))
            case "lose" if world.network:
                world.deliver(rng.randrange(len(world.network)), lose=True)
            case "restart" if node in world.down:
                world.restart(node)
            case "cut":
                world.cut.add((node, rng.choice(list(world.replicas))))
            case "heal":
                world.cut.clear()
            case "crash" if node not in world.down and len(world.down) < 2:
                world.crash(node)
            case "lose log" if not any(each.kept.log_lost for each in world.replicas.values()):
                world.crash(node)
                world.lose_log(node)
            case "voters" if world.replicas[node].raft.role is Role.LEADER:
                before, changed = world.replicas[node].log.voters, key(rng.choice(list(world.replicas)))
                after = before.without(changed) if changed in before else before.with_voter(changed, None)
                if len(after) >= 3:
                    world.change_voters(node, after)
            case "tick" | "fetch" | "sync" | "propose" | "ask_around" as what if node not in world.down:
                getattr(world, what)(node)
    world.cut.clear()
    for node in list(world.down):
        world.restart(node)
    lost = [node for node, each in world.replicas.items() if each.kept.log_lost]
    world.crash((lost or world.up)[0])
    before = len(world.committed)
    world.settle(8)
    world.propose(world.leader())
    world.settle(2)
    assert len(world.committed) > before, "once all is well there is a leader, and it commits"


def test_voter_that_lost_its_log_cannot_elect_leader_without_committed_records() -> None:
    """A record is committed on the leader and one voter; that voter loses its log, the leader is away."""
    world = World(3)
    world.settle(5)
    leader = world.leader()
    forgetful, behind = (node for node in world.up if node != leader)
    world.crash(behind)
    world.propose(leader)
    world.settle(1)
    committed = list(world.committed)
    assert len(committed) > world.replicas[behind].log.end_offset
    world.crash(leader)
    world.crash(forgetful)
    world.lose_log(forgetful)
    world.restart(behind)
    world.settle(20)
    assert world.leaders() == [], "the two do not have the record, and cannot know it"
    world.restart(leader)
    world.settle(10)
    assert world.committed[: len(committed)] == committed
    assert world.leader() == leader, "nobody else has it"
    assert not world.replicas[forgetful].kept.log_lost
    world.crash(leader)
    world.settle(10)
    assert world.leaders(), "who has everything again votes again"


def test_voter_that_lost_its_log_does_not_lead_from_an_old_voter_set() -> None:
    """The log it fetches begins when it was the only voter."""
    world = World(3)
    world.settle(5)
    founder = next(node for node in world.up if node != world.leader())
    world.crash(founder)
    world.lose_log(founder)
    world.replicas[founder].log.founders = Voters.of([key(founder)])
    world.cut = {(founder, other) for other in world.up} | {(other, founder) for other in world.up}
    world.settle(10)
    assert founder not in world.leaders()


def test_voter_with_a_full_disk_votes_but_is_not_a_candidate() -> None:
    world = World(3)
    world.settle(5)
    old = world.leader()
    full, other = (node for node in world.up if node != old)
    world.replicas[full].log.writable = False
    world.crash(old)
    world.settle(5)
    assert world.leader() == other
    assert world.replicas[full].raft.leader_id == other


def test_voter_with_full_disk_starts_no_election_until_it_has_space() -> None:
    world = World(3)
    world.settle(5)
    old = world.leader()
    left = [node for node in world.up if node != old]
    for node in left:
        world.replicas[node].log.writable = False
    epoch = world.replicas[left[0]].raft.epoch
    world.crash(old)
    world.settle(10)
    assert world.leaders() == []
    assert {world.replicas[node].raft.epoch for node in left} == {epoch}
    world.replicas[left[1]].log.writable = True
    world.settle(3)
    assert world.leader() == left[1]


def only_between(world: World, *nodes: int) -> set[tuple[int, int]]:
    """Returns the links to cut so that `nodes` hear only each other, and the others hear none."""
    return {(a, b) for a in world.replicas for b in world.replicas if not {a, b} <= set(nodes)}


def test_voter_with_an_uncommitted_removal_can_still_be_a_candidate() -> None:
    """The record is on the leader and on the voter that it removes when the leader's disk is lost. The other two still
    need that voter, whose log is longer than theirs (Raft thesis, 4.2.2)."""
    world = World(4)
    world.settle(5)
    leader = world.leader()
    removed, *others = (node for node in world.up if node != leader)
    world.cut = only_between(world, leader, removed)
    world.change_voters(leader, world.voters.without(key(removed)))
    world.fetch(removed)
    world.crash(leader)
    world.cut = set()
    world.settle(10)
    assert world.leader() in others, "the removed voter led for as long as it was needed"
    assert world.replicas[world.leader()].log.voters == world.voters.without(key(removed))


def test_restarted_leader_with_an_uncommitted_self_removal_becomes_a_candidate() -> None:
    world = World(4)
    world.settle(5)
    leader = world.leader()
    informed, *others = (node for node in world.up if node != leader)
    world.cut = only_between(world, leader, informed)
    world.change_voters(leader, world.voters.without(key(leader)))
    world.sync(leader)
    world.fetch(informed)
    world.crash(leader)
    world.crash(informed)
    world.cut = set()
    world.restart(leader)
    world.settle(10)
    assert world.leader() in others


def test_new_voter_votes_before_replicating_its_own_addition() -> None:
    world = World(4, voters=3)
    world.settle(5)
    leader = world.leader()
    informed = next(node for node in (1, 2, 3) if node != leader)
    world.cut = only_between(world, leader, informed)
    world.change_voters(leader, world.voters.with_voter(key(4), None))
    world.fetch(informed)
    world.crash(leader)
    world.cut = set()
    world.settle(10)
    assert world.leader() == informed, "it needs three of four votes"


def test_an_observer_stands_for_election_when_a_voter_needs_its_vote_and_has_a_shorter_log() -> None:
    """A leader added it and was cut off with that record; the next leader knew nothing of it, told only the observer of
    its epoch, and is gone. The first needs the observer's vote, the third voter the first's."""
    world = World(4, voters=3)
    world.settle(5)
    first = world.leader()
    world.cut = only_between(world, *(node for node in world.up if node != first))
    world.change_voters(first, world.voters.with_voter(key(4), None))
    world.sync(first)
    while not (newer := set(world.leaders()) - {first}):
        world.settle(0.05)
    (second,) = newer
    (third,) = {1, 2, 3} - {first, second}
    world.cut = only_between(world, second, 4)
    world.settle(0.5)
    world.crash(second)
    world.cut = set()
    world.settle(10)
    assert world.leader() in (first, third)


def test_slow_replicas_keep_their_leader() -> None:
    world = World(3)
    world.settle(5)
    leader, epoch = world.leader(), world.replicas[world.leader()].raft.epoch
    world.run_slowly(120)
    assert (world.leader(), world.replicas[leader].raft.epoch) == (leader, epoch)


def test_dead_leader_is_replaced_soon_after_replicas_were_slow() -> None:
    world = World(3)
    world.settle(5)
    world.run_slowly(30)
    world.settle(70)
    old = world.leader()
    world.crash(old)
    world.settle(2.5)
    assert world.leader() != old


def test_leader_of_slow_replicas_keeps_its_role_but_loses_its_lease() -> None:
    world = World(3)
    world.settle(5)
    world.run_slowly(30)
    world.settle(1)
    raft = world.replicas[world.leader()].raft
    assert raft.has_leader_lease(world.now)
    raft.tick(world.now + 2)
    assert (raft.role, raft.has_leader_lease(world.now + 2)) == (Role.LEADER, False)


@pytest.mark.parametrize("other_can_lead", [True, False])
def test_voter_with_a_slow_disk_votes_immediately_but_delays_its_candidacy(other_can_lead: bool) -> None:
    world = World(3)
    world.settle(5)
    old = world.leader()
    slow, other = (node for node in world.up if node != old)
    world.replicas[slow].raft.has_slow_disk = True
    world.replicas[other].log.writable = other_can_lead
    world.crash(old)
    world.settle(4)
    assert world.leaders() == ([other] if other_can_lead else [])
    world.settle(4)
    assert world.leader() == (other if other_can_lead else slow)
