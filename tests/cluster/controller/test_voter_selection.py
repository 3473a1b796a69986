"""Voter selection: quorum size, replacement of lost voters, and spread across hosts and racks."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from uuid import UUID

from sprawl.cluster.controller.voter_changes import next_voters, wanted_size
from sprawl.cluster.metadata.addresses import HOST_LABEL
from sprawl.cluster.metadata.image import BrokerImage, ListenerImage
from sprawl.cluster.metadata.voters import ReplicaKey, Voters

ME = ReplicaKey(1, UUID(int=1))


def broker(
    number: int, *, fenced: bool = False, directory: int | None = None, shutting_down: bool = False
) -> BrokerImage:
    return BrokerImage(
        id=number,
        listeners=(ListenerImage("PLAINTEXT", f"n{number}", 9092, 0),),
        rack=None,
        epoch=number,
        fenced=fenced,
        incarnation=UUID(int=100 + number),
        directories=(UUID(int=directory or number),),
        shutting_down=shutting_down,
    )


def voters(*numbers: int) -> Voters:
    return Voters.of(ReplicaKey(each, UUID(int=each)) for each in numbers)


def advised(now: Voters, brokers: Collection[BrokerImage], *gone: int, limit: int = 5) -> list[int] | None:
    wanted = next_voters(
        now,
        brokers,
        ME,
        caught_up=lambda key: True,
        gone=lambda node_id: node_id in gone,
        limit=limit,
    )
    return None if wanted is None else sorted(wanted.ids)


def test_number_of_voters_follows_number_of_brokers() -> None:
    assert [wanted_size(brokers, 5) for brokers in range(1, 8)] == [1, 1, 3, 3, 5, 5, 5]
    assert wanted_size(9, 3) == 3


def test_voters_are_added_one_at_a_time() -> None:
    nodes = [broker(1), broker(2), broker(3)]
    assert advised(voters(1), nodes) == [1, 2]
    assert advised(voters(1, 2), nodes) == [1, 2, 3]
    assert advised(voters(1, 2, 3), nodes) is None


def test_three_node_quorum_keeps_one_offline_voter() -> None:
    assert advised(voters(1, 2, 3), [broker(1), broker(2), broker(3, fenced=True)], 3) is None


def test_three_node_quorum_keeps_two_offline_voters() -> None:
    assert advised(voters(1, 2, 3), [broker(1), broker(2, fenced=True), broker(3, fenced=True)], 2, 3) is None


def test_lost_voter_is_replaced_by_an_observer() -> None:
    nodes = [broker(1), broker(2), broker(3, fenced=True), broker(4)]
    assert advised(voters(1, 2, 3), nodes, 3) == [1, 2, 3, 4]
    assert advised(voters(1, 2, 3, 4), nodes, 3) == [1, 2, 4]


def test_stopping_voter_is_replaced_by_an_observer() -> None:
    nodes = [broker(1), broker(2), broker(3, shutting_down=True), broker(4)]
    assert advised(voters(1, 2, 3), nodes) == [1, 2, 3, 4]
    assert advised(voters(1, 2, 3, 4), nodes) == [1, 2, 4]
    assert advised(voters(1, 2, 4), [*nodes[:1], broker(2, shutting_down=True), *nodes[2:]]) is None, "none is left"


def test_stopping_leader_adds_a_replacement_but_does_not_remove_itself() -> None:
    nodes = [broker(1, shutting_down=True), broker(2), broker(3), broker(4)]
    assert advised(voters(1, 2, 3), nodes) == [1, 2, 3, 4]
    assert advised(voters(1, 2, 3, 4), nodes) is None


def test_a_leader_that_stops_removes_its_stopped_predecessor() -> None:
    nodes = [broker(1, shutting_down=True), broker(2, shutting_down=True, fenced=True), broker(3), broker(4)]
    assert advised(voters(1, 2, 3, 4), nodes) == [1, 3, 4], "3 and 4 are no majority of four"


def test_stopped_voter_stays_while_an_unregistered_one_would_be_needed_for_a_majority() -> None:
    nodes = [broker(1), broker(2, shutting_down=True, fenced=True)]
    assert advised(voters(1, 2, 3), nodes) is None
    assert advised(voters(1, 2, 3), nodes, 3) == [1, 2]


def test_stopping_sole_voter_is_replaced_by_the_other_node() -> None:
    nodes = [broker(1, shutting_down=True), broker(2)]
    assert advised(voters(1), nodes) == [1, 2]
    assert advised(voters(1, 2), nodes) == [2]


def test_five_voter_quorum_keeps_a_restarting_voter() -> None:
    nodes = [*map(broker, range(1, 5)), broker(5, fenced=True, shutting_down=True)]
    assert advised(voters(1, 2, 3, 4, 5), nodes) is None


def test_five_voter_quorum_shrinks_to_three_after_losing_two() -> None:
    nodes = [broker(1), broker(2), broker(3), broker(4, fenced=True), broker(5, fenced=True)]
    assert advised(voters(1, 2, 3, 4, 5), nodes, 4, 5) == [1, 2, 3, 5]
    assert advised(voters(1, 2, 3, 5), nodes, 4, 5) == [1, 2, 3]
    assert advised(voters(1, 2, 3), nodes, 4, 5) is None


def test_voter_with_a_new_directory_id_is_removed_and_added_again() -> None:
    nodes = [broker(1), broker(2), broker(3, directory=33)]
    assert advised(voters(1, 2, 3), nodes) == [1, 2]
    assert advised(voters(1, 2), nodes) == [1, 2, 3]


def test_removing_one_of_three_nodes_shrinks_the_quorum_to_one_voter() -> None:
    nodes = [broker(1), broker(2)]
    assert advised(voters(1, 2, 3), nodes, 3) == [1, 2]
    assert advised(voters(1, 2), nodes, 3) == [1]


def test_a_second_voter_that_an_operator_has_added_stays_until_it_stops() -> None:
    def after(second: BrokerImage) -> Voters | None:
        added = voters(2).keys
        return next_voters(
            voters(1, 2), [broker(1), second], ME, caught_up=lambda _: True, gone=lambda _: False, limit=5, keep=added
        )

    assert after(broker(2)) is None
    assert after(broker(2, shutting_down=True)) == voters(1)


def on(machine: str, node: BrokerImage, rack: str | None = None) -> BrokerImage:
    return replace(node, rack=rack, listeners=(*node.listeners, ListenerImage(HOST_LABEL, machine, 0, 0)))


def three_machines(*special: BrokerImage) -> list[BrokerImage]:
    """Nodes 1 to 3 are on machine a, 4 to 6 on b, 7 to 9 on c."""
    nodes = {number: broker(number) for number in range(1, 10)} | {node.id: node for node in special}
    return [on("abc"[(number - 1) // 3], node) for number, node in nodes.items()]


def changes(now: Voters, brokers: Collection[BrokerImage], limit: int = 3) -> list[list[int]]:
    steps: list[list[int]] = []
    while (ids := advised(now, brokers, limit=limit)) is not None:
        steps.append(ids)
        assert len(steps) < 20, "the voters never come to rest"
        now = voters(*ids)
    return steps


def test_voters_move_to_other_machines_one_at_a_time() -> None:
    assert changes(voters(1, 2, 3), three_machines()) == [[1, 2, 3, 4], [1, 2, 4], [1, 2, 4, 7], [1, 4, 7]]


def test_first_voters_are_taken_from_different_machines() -> None:
    assert changes(voters(1), three_machines()) == [[1, 4], [1, 4, 7]]


def test_five_voters_leave_a_majority_after_the_loss_of_any_machine() -> None:
    assert changes(voters(1, 2, 3, 4, 7), three_machines(), limit=5)[-1] == [1, 2, 4, 5, 7]


def test_voter_placement_prefers_rack_diversity_over_host_diversity() -> None:
    nodes = [on(f"m{number}", broker(number), rack) for number, rack in enumerate("xxxyyz", 1)]
    assert changes(voters(1, 2, 3), nodes)[-1] == [1, 4, 6]


def test_voters_of_one_rack_move_to_different_machines() -> None:
    places = [("a", "x"), ("a", "x"), ("b", "y"), ("b", "y"), ("c", "x")]
    nodes = [on(machine, broker(number), rack) for number, (machine, rack) in enumerate(places, 1)]
    assert changes(voters(1, 2, 3), nodes)[-1] == [1, 3, 5]


def test_voters_are_not_rebalanced_while_one_is_offline() -> None:
    assert changes(voters(1, 2, 3), three_machines(broker(3, fenced=True))) == []


def test_replacement_voter_that_fails_early_is_removed_again() -> None:
    assert advised(voters(1, 2, 3, 4), three_machines(broker(4, fenced=True)), limit=3) == [1, 2, 3]


def test_stopping_voter_is_not_replaced_on_its_own_host() -> None:
    assert changes(voters(1, 4, 7), three_machines(broker(7, shutting_down=True))) == [[1, 2, 4, 7], [1, 2, 4]]


def test_a_lost_voter_is_replaced_on_its_own_machine() -> None:
    assert advised(voters(1, 4, 7), three_machines(broker(7, fenced=True)), 7, limit=3) == [1, 4, 7, 8]
