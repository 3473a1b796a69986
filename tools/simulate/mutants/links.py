"""Bugs of links between two clusters."""

from __future__ import annotations

from typing import Final

from tools.simulate.mutants.worlds import NEVER_DESERTED
from tools.simulate.planting import Mutant

_FETCHER: Final = "sprawl.features.links.fetcher:MirrorFetcher"
_FORWARDER: Final = "sprawl.features.links.writes.forwarder:WriteForwarder"
_ANSWER_CONFIRMED: Final = "sprawl.features.links.writes.mirror_writes:MirrorWrites.answer_confirmed"
_UNCHECKED_END: Final = Mutant(
    "",
    "sprawl.features.links.homes.promoting_leader:PromotingLeader._check_end",
    "if broker is not None and",
    "if 1 or",
)
"""Removes the second guard against records that only the source has."""
_LOSES_RECORDS: Final = {"unclean": True, "low_epochs": False, "workloads": ()}
_FOLLOWS: Final = {"workloads": ()}
_MOVES: Final = {"workloads": (), "seconds": 5, "consumers": "", "round_trip": 0.0}
_AMBUSHED: Final = {**_MOVES, "seconds": 0, "partitions": 1, "latency": 0.003, "pauses": [0.05]}
MUTANTS: Final = (
    Mutant(
        "epoch-not-raised",
        "sprawl.features.links.follower:LinkFollower._locate_some",
        "> self.mirrors[key].partition.leader_epoch",
        "> 2**31",
        story="link",
        world={"low_epochs": True, "workloads": ()},
    ),
    Mutant(
        "truncation-in-the-old-epoch",
        f"{_FETCHER}._truncate",
        "await self._events.new_epoch(partition)",
        "pass",
        story="link",
        world=_LOSES_RECORDS,
    ),
    Mutant(
        "last-fetched-epoch-not-sent",
        f"{_FETCHER}._check_changes",
        "mirror.last_fetched_epoch, -1",
        "-1, -1",
        story="link",
        world=_LOSES_RECORDS,
    ),
    Mutant(
        "offsets-copied-without-a-limit",
        "sprawl.features.links.group_offsets:offsets_to_copy",
        "committed if committed.offset <= end else",
        "committed if True else",
        story="link",
        world={**_FOLLOWS, "unclean": False, "seconds": 60},
    ),
    Mutant(
        "held-records-appended-before-the-last-read",
        "sprawl.features.links.homes.promoting_leader:PromotingLeader.prepare",
        "last = await self._catch_up(key, mirror)",
        "last = partition.high_watermark",
        also=_UNCHECKED_END,
        story="move",
        world={**_MOVES, "ambush": "distant_source"},
    ),
    Mutant(
        "home-changed-before-the-replicas-have-everything",
        "sprawl.features.links.homes.promoting_leader:PromotingLeader._catch_up",
        "while partition.high_watermark < end",
        "while partition.log.log_end_offset < end",
        also=_UNCHECKED_END,
        story="move",
        world={**_AMBUSHED, "ambush": "lagging_follower"},
    ),
    Mutant(
        "unanswered-request-forgotten",
        "sprawl.features.links.homes.promoting_leader:PromotingLeader.prepare",
        "await self._forwarder.answered(partition)",
        "pass",
        story="move",
        world={**_MOVES, "ambush": "slow_source"},
        also=Mutant(
            "",
            _ANSWER_CONFIRMED,
            "not replica.leads_in(self.confirmed[0].leader_epoch)",
            "False",
            also=Mutant(
                "",
                f"{_FORWARDER}.latest_answered",
                "while newest in queue.in_flight",
                "while False",
                also=_UNCHECKED_END,
            ),
        ),
    ),
    Mutant(
        "passed-on-write-answered-without-a-lease",
        _ANSWER_CONFIRMED,
        "elif replica.has_leader_lease",
        "elif True",
        story="move",
        world={**_AMBUSHED, "ambush": "isolated_leader"},
        also=Mutant(
            "", f"{_FORWARDER}._ready_streams", "writes.partition.replica.has_leader_lease", "True", also=NEVER_DESERTED
        ),
    ),
    Mutant(
        "producers-unknown-after-the-way-back",
        "sprawl.features.links.writes.way_back:WriteBackPlanner.plan",
        "header.producer_id >= 0 and offset != self._refused_at",
        "False",
        story="move",
        world=_MOVES,
    ),
    Mutant(
        "offsets-of-transactions-sent-back",
        "sprawl.features.links.group_offsets:offsets_to_send",
        "if commits_in_transactions(here)",
        "if False",
        story="move",
        world={**_MOVES, "consumers": "transactions"},
    ),
    Mutant(
        "share-group-not-copied",
        "sprawl.features.links.group_follower:GroupFollower._commit_here",
        "reset_share_offsets(name, starts)",
        "reset_share_offsets(name, {})",
        story="move",
        world={**_MOVES, "consumers": "share", "partitions": 1, "pauses": [1.0]},
    ),
    Mutant(
        "ids-from-0",
        "sprawl.features.links.changes:create_link",
        "if image.next_producer_id < RANGE",
        "if False",
        story="move",
        world=_MOVES,
    ),
    Mutant(
        "group-with-members-overwritten",
        "sprawl.features.links.group_offsets:offsets_to_copy",
        "if here.had_members or reads_here",
        "if False",
        story="link",
        world=_FOLLOWS,
    ),
    Mutant(
        "marker-missing-after-failover",
        "sprawl.features.links.homes.open_transactions:_abort",
        "if not markers",
        "if True",
        story="link",
        world=_FOLLOWS,
    ),
    Mutant(
        "gap-without-an-event",
        f"{_FETCHER}._record_gap",
        "if not 0 < begin < offset:",
        "if True:",
        story="link",
        world=_FOLLOWS,
    ),
    Mutant(
        "start-not-followed",
        f"{_FETCHER}._follow_starts",
        "partition.log.start.advance(reached)",
        "pass",
        story="link",
        world=_FOLLOWS,
    ),
)
