"""The voters of the metadata quorum, their majorities, and the vote that each one persists.

A voter is identified by its node ID and directory ID. The same node with a new disk is a different voter (KIP-853),
because its votes were on the old disk.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, replace
from typing import Final, NamedTuple
from uuid import UUID

from sprawl.base.runtime import SmallState
from sprawl_protocol.messages import (
    KRaftVersionFeature,
    Listener,
    VotersRecord,
    VotersRecordVoter,
)

STALL_SECONDS: Final = 10
"""The commit delay from which a controller counts as stalled.

A commit takes milliseconds, and a leader without a majority steps down within five seconds.
"""
KRAFT_VERSION: Final = 1
"""Version of the quorum's protocol: voters have directory ids and are in the log (KIP-853)."""
LISTENER: Final = "PEER"
"""The listener name of a voter's address in `VotersRecord`."""
KEY: Final = "quorum"
NOBODY: Final = -1


@dataclass(frozen=True, slots=True, order=True)
class ReplicaKey:
    """A replica of the metadata log."""

    node_id: int
    directory_id: UUID

    def __str__(self) -> str:
        return f"broker {self.node_id} (directory {self.directory_id})"


class Address(NamedTuple):
    host: str
    port: int


class Voters:
    """An unchanging set of voters."""

    __slots__ = ("_addresses", "keys")

    def __init__(self, voters: Mapping[ReplicaKey, Address | None]) -> None:
        assert len({key.node_id for key in voters}) == len(voters), "a node is a voter once"
        self._addresses = dict(voters)
        self.keys = frozenset(voters)

    def __contains__(self, key: ReplicaKey) -> bool:
        return key in self.keys

    def __len__(self) -> int:
        return len(self.keys)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Voters) and self._addresses == other._addresses

    def __hash__(self) -> int:
        return hash(self.keys)

    def __str__(self) -> str:
        return ", ".join(str(key) for key in sorted(self.keys)) or "nobody"

    @property
    def majority(self) -> int:
        return len(self.keys) // 2 + 1

    @property
    def ids(self) -> list[int]:
        return sorted(key.node_id for key in self.keys)

    def key_of(self, node_id: int) -> ReplicaKey | None:
        return next((key for key in self.keys if key.node_id == node_id), None)

    def address_of(self, node_id: int) -> Address | None:
        key = self.key_of(node_id)
        return None if key is None else self._addresses[key]

    def with_voter(self, key: ReplicaKey, address: Address | None) -> Voters:
        return Voters({**self._addresses, key: address})

    def without(self, key: ReplicaKey) -> Voters:
        return Voters({voter: address for voter, address in self._addresses.items() if voter != key})

    def to_record(self) -> VotersRecord:
        return VotersRecord(
            voters=[
                VotersRecordVoter(
                    voter_id=key.node_id,
                    voter_directory_id=key.directory_id,
                    endpoints=[]
                    if (address := self._addresses[key]) is None
                    else [Listener(name=LISTENER, host=address.host, port=address.port)],
                    k_raft_version_feature=KRaftVersionFeature(
                        min_supported_version=0, max_supported_version=KRAFT_VERSION
                    ),
                )
                for key in sorted(self.keys)
            ]
        )

    @classmethod
    def of_record(cls, record: VotersRecord) -> Voters:
        return cls(
            {
                ReplicaKey(voter.voter_id, voter.voter_directory_id): (
                    Address(voter.endpoints[0].host, voter.endpoints[0].port) if voter.endpoints else None
                )
                for voter in record.voters
            }
        )

    @classmethod
    def of(cls, keys: Iterable[ReplicaKey]) -> Voters:
        return cls(dict.fromkeys(keys))


@dataclass(frozen=True, slots=True)
class QuorumState:
    """Stores a voter's epoch and vote (KIP-595's quorum state).

    They are durable before the node acts on them. A voter that forgot its vote could vote twice in one epoch, and two
    leaders could commit different records.
    """

    epoch: int = 0
    leader_id: int = NOBODY
    voted_id: int = NOBODY
    voted_directory_id: str = ""
    begun: bool = False
    """True if this broker's log has ever held a committed record, so that an empty log indicates data loss."""
    others_vote: bool = False
    """True if there are other voters, from which a lost log can be fetched."""
    log_lost: bool = False
    """True while a damaged log is fetched again. The broker has lost records that it acknowledged, so it neither votes
    nor stands for election until it has caught up with the leader (`raft.py`).
    """

    def voting_for(self, voter_id: int, directory_id: str, epoch: int) -> QuorumState:
        """Returns the state after the first vote of an epoch, or a repeat of it. Any other vote is a caller's bug."""
        is_first_vote = epoch > self.epoch or (epoch == self.epoch and self.voted_id == NOBODY)
        is_same_vote = (epoch, voter_id, directory_id) == (self.epoch, self.voted_id, self.voted_directory_id)
        assert is_first_vote or is_same_vote, f"a second vote in epoch {epoch}"
        return replace(self, epoch=epoch, leader_id=NOBODY, voted_id=voter_id, voted_directory_id=directory_id)

    def led_by(self, leader_id: int, epoch: int) -> QuorumState:
        assert epoch >= self.epoch, f"epoch {epoch} is behind {self.epoch}"
        return replace(self, epoch=epoch, leader_id=leader_id)


def load_quorum_state(state: SmallState) -> QuorumState:
    stored = state.get(KEY)
    return QuorumState() if stored is None else QuorumState(**stored)


def store_quorum_state(state: SmallState, quorum: QuorumState) -> None:
    """Stores the quorum state, which is durable after `state.until_stored`. Raises `OSError`."""
    state[KEY] = asdict(quorum)
