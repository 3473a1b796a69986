"""Bugs of the metadata quorum."""

from __future__ import annotations

from typing import Final

from tools.simulate.faults import FaultKind
from tools.simulate.mutants.worlds import FAILOVERS, SMALL
from tools.simulate.planting import Mutant

_RAFT: Final = "sprawl.cluster.raft.raft:Raft"
_MANY_PROPOSALS: Final = {**SMALL, "workloads": ("records", "recreated")}
"""Creates and deletes topics, so that the quorum leader always has something to commit, even while isolated."""
_QUORUM: Final = {**FAILOVERS, "workloads": ("records", "recreated"), "partitions": 1}

_FAILING_WRITES: Final = {**_QUORUM, "rhythm": (2, 3)}

MUTANTS: Final = (
    Mutant(
        "applied-before-it-is-encoded",
        "sprawl.cluster.raft.proposals:Proposals._enqueue",
        "encoded = encode_proposal(records, controls)",
        "before = self.proposed; self.proposed = image_after(before, records, controls, offset=0, epoch=0); "
        "encoded = encode_proposal(records, controls); self.proposed = before",
        kinds=(FaultKind.UNENCODABLE,),
        world=_FAILING_WRITES,
    ),
    Mutant(
        "controller-stays-after-a-failed-write",
        "sprawl.cluster.raft.quorum:MetadataQuorum.append_failed",
        "self._resign_after(error)",
        "pass",
        kinds=(FaultKind.FAILING_WRITE,),
        world=_FAILING_WRITES,
    ),
    Mutant(
        "vote-not-kept",
        "sprawl.cluster.raft.replica:QuorumReplica._persist",
        "store_quorum_state(self._state, state)",
        "pass",
        kinds=(FaultKind.RIVALS,),
        world={**_QUORUM, "rhythm": (1, 3)},
    ),
    Mutant(
        "two-votes-in-an-epoch",
        f"{_RAFT}.vote_requested",
        "voted = self.state.voted_id != NOBODY",
        "self.state = QuorumState(self.state.epoch, begun=self.state.begun); voted = False",
        kinds=(FaultKind.RIVALS,),
        world={**_QUORUM, "rhythm": (1, 3), "latency": 0.03, "jitter": 0.001},
    ),
    Mutant(
        "vote-for-a-shorter-log",
        f"{_RAFT}.vote_requested",
        "up_to_date = (last_epoch, end_offset) >= (self._log.last_epoch, self._log.end_offset)",
        "up_to_date = True",
        kinds=(FaultKind.RIVALS,),
        world={**_QUORUM, "rhythm": (1, 4), "seconds": 40},
    ),
    Mutant(
        "committed-by-a-minority",
        "sprawl.cluster.raft.raft:QuorumFetching.majority_offset",
        "offsets[voters.majority - 1]",
        "offsets[0]",
        kinds=(FaultKind.ISOLATION, FaultKind.SPLIT),
        world=_MANY_PROPOSALS,
    ),
    Mutant(
        "a-removed-voter-does-not-stand",
        f"{_RAFT}.tick",
        "case _ if not (self.is_voter or self._must_campaign):",
        "case _ if not self.is_voter:",
        kinds=(FaultKind.VOTERS,),
        world={**_QUORUM, "nodes": 4},
    ),
    Mutant(
        "elected-by-a-minority",
        f"{_RAFT}._tally_votes",
        "if granted >= voters.majority:",
        "if granted:",
        kinds=(FaultKind.RIVALS,),
        world={**_QUORUM, "rhythm": (1, 3)},
    ),
    Mutant(
        "metadata-fetched-before-it-is-durable",
        "sprawl.cluster.raft.following:Follower._append",
        "await self._with_decisions_suspended(self._sync())",
        "pass",
        also=Mutant(
            "",
            "sprawl.cluster.raft.following:Follower._build_request",
            "replica.log.durable_offset >= end_offset",
            "True",
        ),
        kinds=(FaultKind.SLOW_DISK,),
        world={**_QUORUM, "rhythm": (4, 1)},
    ),
    Mutant(
        "snapshot-sent-unverified",
        "sprawl.cluster.raft.serving:QuorumService.fetch_snapshot",
        "verify=partition.position == 0",
        "verify=False",
        beside=Mutant(  # every snapshot is damaged, unless it replaces a damaged one
            "",
            "sprawl.cluster.raft.metadata_log:MetadataLog._write_snapshot",
            "files.write_atomic(path, data)",
            "files.write_atomic(path, data if self.needs_snapshot else data[:-1])",
        ),
        kinds=(FaultKind.WIPE,),
        world={**_QUORUM, "rhythm": (8, 2)},
    ),
    Mutant(
        "a-single-voter-will-do",
        "sprawl.cluster.controller.voter_changes:next_voters",
        "size = max(supported_size, min(_MIN_VOTERS, wanted_size(len(registered), limit)))",
        "size = supported_size",
        kinds=(FaultKind.CRASH,),
        world={**_QUORUM, "rhythm": (8, 10)},
    ),
)
