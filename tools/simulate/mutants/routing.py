"""Bugs of the relay, each with the scene that reveals it."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from tools.simulate.pairs import scenes
from tools.simulate.planting import Mutant

_RELAY: Final = "sprawl.broker.any_node.relay:_Relay"
_PRODUCE: Final = "sprawl.broker.any_node.produce:AnyNodeProduce"
_RECEIVING: Final = "sprawl.base.wire.connection:Connection.buffer_updated"
_RIGHTS: Final = "sprawl.node.wiring.rights_feature:RightsFeature"
_UNCHECKED_TEXT: Final = Mutant(
    "",
    "sprawl_protocol.text:decode_string",
    "> MAX_TEXT_BYTES",
    "< 0",
    also=Mutant("", "sprawl_protocol.text:check_text", "size > max_bytes", "False"),
)
"""Relays oversized strings, as brokers of 0.6.0 do."""
_BY_SCENE: Final[dict[scenes.Scene, list[Mutant]]] = {
    scenes.odd_requests: [
        Mutant(
            "odd-name-ends-writer",
            f"{_RELAY}._frames_of",
            "return _dropped(relayed, _invalid_request())",
            "raise",
            beside=_UNCHECKED_TEXT,
        ),
        Mutant(
            "odd-name-ends-relay",
            "sprawl.base.wire.pipeline:Pipeline._start_next",
            "connection.state.relay_resolver is None",
            "True",
            beside=_UNCHECKED_TEXT,
        ),
        Mutant("largest-request-ends-relay", _RECEIVING, "self._reader.max_frame = _MAX_RELAYED_FRAME", "pass"),
    ],
    scenes.backlog: [
        Mutant("slow-transfer-times-out", f"{_RELAY}._watch", "client.received_bytes == received_before", "True"),
        Mutant(
            "pieces-delay-news",
            "sprawl.broker.any_node.leader_sessions:LeaderSession._load_piece",
            "pieces.ask",
            "news.ask",
        ),
        Mutant(
            "leader-ignores-window",
            "sprawl.broker.pending.pending_fetch:PendingFetch.read_slowly",
            "self.context.has_window and read.size",
            "False",
        ),
    ],
    scenes.slow_readers: [
        Mutant(
            "piece-without-reservation",
            "sprawl.broker.any_node.pieces:PieceReservation.reserve",
            "(self._turn, self._records)",
            "()",
        ),
    ],
    scenes.pausing_consumers: [
        Mutant(
            "response-leaves-without-pieces",
            "sprawl.broker.any_node.fetch:AnyNodeFetch._allowance",
            "left > _SHORTEST_WAIT",
            "False",
        ),
    ],
    scenes.bulk_load: [
        Mutant("bulk-delays-small-records", f"{_PRODUCE}._send", "batches[0].line.is_bulk", "False"),
        Mutant("no-receipts", _RECEIVING, "self.send([_RELAY_RECEIPT])", "pass"),
    ],
    scenes.lost_leader: [
        Mutant("batch-waits-for-leader", f"{_PRODUCE}._may_wait", "min(seconds, answer.seconds)", "answer.seconds"),
        Mutant("silence-goes-unnoticed", f"{_RELAY}._silence_limit", "return _SILENT_SECONDS", "return 3600.0"),
    ],
    scenes.revoked_right: [
        Mutant("old-rights-serve", f"{_RIGHTS}._expire", "self._old_rights.begin(self._partitions)", "pass"),
        Mutant(
            "silence-renews-rights", f"{_RIGHTS}._metadata_offset", "except NotListeningError", "except ClientError"
        ),
    ],
    scenes.no_controller: [
        Mutant("rights-need-controller", f"{_RIGHTS}._metadata_offset", "return -1", "return None"),
    ],
    scenes.named_brokers: [
        Mutant(
            "java-sees-one-broker", "sprawl.broker.routing.endpoints:Endpoints.routes", "shown | reachable", "shown"
        ),
    ],
}
MUTANTS: Final = tuple(
    replace(mutant, story="routing", world={"workloads": (), "scenes": [scene.__name__], "harsh": True})
    for scene, mutants in _BY_SCENE.items()
    for mutant in mutants
)
