"""Brokers and the peer-to-peer layer: gossip states, voters, and DHT shares. Drains, resumes and removes brokers."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.admin.times import local
from sprawl.admin.tui.cells import Cell, GaugeBar, Styled, Tone, byte_rate_cell, marked
from sprawl.admin.tui.listing import Row, header
from sprawl.admin.tui.view import Change, ClusterAccess, Jump, Note, Plan, View, ViewContent, selected
from sprawl.admin.tui.views.loads import LoadView, load_gauge
from sprawl.admin.tui.views.partitions import PartitionsView
from sprawl.admin.tui.views.topics import ConfigsView
from sprawl.base.contract.brokers import BrokerRow, BrokerStatus
from sprawl.base.contract.diagnosis import Level, counted
from sprawl.base.contract.gossip import PeerStatus
from sprawl.base.contract.loads import LoadRow
from sprawl.base.contract.network import NetworkLinkState
from sprawl.operations.cluster.brokers import drain, resume, unregister
from sprawl.operations.cluster.quorum import describe_quorum
from sprawl.operations.listings import broker_state
from sprawl.operations.machines import known_machines
from sprawl.operations.plans.cluster import (
    drain_cancellation_plan,
    drain_plan,
    unregistration_plan,
)

_STATES: Final = {
    BrokerStatus.ACTIVE: marked(Level.OK, "online"),
    BrokerStatus.SILENT: marked(Level.CRITICAL, "silent"),
    BrokerStatus.FENCED: marked(Level.CRITICAL, "offline"),
}
_GOSSIP_TONES: Final = {"dead": Tone.BAD, "left": Tone.WARNING, "suspect": Tone.WARNING, "alive": Tone.PLAIN}
"""The worst state comes first."""


@dataclass(frozen=True, slots=True)
class _BrokerFacts:
    row: BrokerRow
    peer: PeerStatus | None
    load: LoadRow | None

    @property
    def gossip(self) -> Cell:
        """Returns the worst state that any peer reports, and how many agree."""
        states = {} if self.peer is None else self.peer.gossip
        worst = next((state for state in _GOSSIP_TONES if state in states), None)
        if worst is None:
            return None
        return Styled(f"{worst} {len(states[worst])}/{sum(map(len, states.values()))}", _GOSSIP_TONES[worst])

    @property
    def p99(self) -> Cell:
        latency = None if self.load is None else self.load.produce_p99_ms
        return None if latency is None else Styled(f"{latency:,.0f} ms", order=latency)


async def _brokers(access: ClusterAccess) -> list[_BrokerFacts]:
    survey, session = access.survey, access.session
    liveness, placed, peers, loads = await asyncio.gather(
        survey.liveness(session),
        access.layout(),
        survey.peers.peek(session),
        survey.loads.peek(session),
    )
    leaders = Counter(partition.leader for partition in placed)
    replicas = Counter(replica for partition in placed for replica in partition.replicas)
    peer_of, load_of = {peer.id: peer for peer in peers or ()}, {load.node: load for load in loads or ()}
    facts = []
    for broker in liveness.brokers:
        node_id = broker.broker_id
        duties = node_id == liveness.controller, leaders[node_id], replicas[node_id]
        state = broker_state(broker, liveness.silent)
        row = BrokerRow(node_id, broker.host, broker.port, broker.rack, state, *duties)
        facts.append(_BrokerFacts(row, peer_of.get(node_id), load_of.get(node_id)))
    return facts


def _online_summary(brokers: Sequence[_BrokerFacts]) -> Styled:
    online = sum(broker.row.is_active for broker in brokers)
    text = f"{online} of {len(brokers)} online"
    if online == len(brokers):
        return marked(Level.OK, text)
    return marked(
        Level.CRITICAL, text if any(broker.row.controller for broker in brokers) else f"{text}, no controller"
    )


class BrokersView(View):
    name = "brokers"
    command = "broker list"
    has_detail = True
    columns = header(
        "ID>", "ADDRESS", "STATE", "ROLE", "LEADERS>", "REPLICAS>", "(LOAD~)", "(P99>)", "(IN>)", "(GOSSIP)", "(RACK)"
    )

    def companions(self) -> Sequence[View]:
        return GossipStatesView(), DhtView(), NetworkView()

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        brokers, rows = await _brokers(access), []
        for broker in brokers:
            row, peer, load = broker.row, broker.peer, broker.load
            role = "controller" if row.controller else "" if peer is None else "voter" if peer.voter else "observer"
            identity = str(row.id), f"{row.host}:{row.port}", _STATES[row.state], role, row.leaders, row.replicas
            work = load_gauge(load), broker.p99, byte_rate_cell(load.bytes_per_second if load else None)
            rows.append(Row(str(row.id), (*identity, *work, broker.gossip, row.rack), source=row))
        return ViewContent(tuple(rows), summary=_online_summary(brokers))

    def open(self, row: Row) -> View:
        return PartitionsView(broker=int(row.key))

    def jumps(self) -> Sequence[Jump]:
        return (
            Jump("c", "configs", lambda row, _: ConfigsView("broker", selected(row).key)),
            Jump("l", "load", lambda row, _: LoadView()),
        )

    def changes(self) -> Sequence[Change]:
        return Change("D", "drain", _drain), Change("R", "resume", _resume), Change("X", "unregister", _unregister)


class BrokersPanel(View):
    name = "brokers panel"
    title = "Brokers"
    command = "broker list"
    urgency = 1
    columns = header("ID", "STATE", "(LOAD~)", "LEADERS>", "(P99>)", "(GOSSIP)", "(HOST)")

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        brokers, rows = await _brokers(access), []
        for broker in sorted(brokers, key=lambda broker: broker.row.is_active):
            row = broker.row
            name = Styled(f"{row.id}{'*' * row.controller}", order=row.id)
            cells = name, _STATES[row.state], load_gauge(broker.load), row.leaders, broker.p99, broker.gossip, row.host
            rows.append(Row(str(row.id), cells))
        return ViewContent(tuple(rows), summary=_online_summary(brokers), legend=(Styled("* controller", Tone.FAINT),))

    def open(self, row: Row) -> View:
        return PartitionsView(broker=int(row.key))


class GossipStatesView(View):
    """Lists, for each broker, which of its peers report it as alive, suspect or dead."""

    name = "gossip"
    command = "broker gossip"
    interval = 3.0
    empty = "A single broker has no peers to gossip with."
    columns = header("ID>", "ALIVE", "SUSPECT", "DEAD", "(LEFT)", "(LAST CHANGE)")

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        peers = await access.survey.peers.get(access.session)
        if len(peers) < 2:
            return ViewContent()
        findings = await access.survey.gossip.peek(access.session)
        changes = {finding.node: f"{finding.finding} {local(finding.time)}" for finding in findings or ()}
        rows = []
        for peer in peers:
            observers = (_observers(peer.gossip, state) for state in ("alive", "suspect", "dead", "left"))
            rows.append(Row(str(peer.id), (str(peer.id), *observers, changes.get(peer.id))))
        return ViewContent(tuple(rows), summary=Styled("peers that report each state", Tone.FAINT))


def _observers(states: Mapping[str, Sequence[int]], state: str) -> Cell:
    if state not in states:
        return None
    return Styled(",".join(map(str, states[state])), Tone.GOOD if state == "alive" else _GOSSIP_TONES[state])


class NetworkView(View):
    """Lists the impaired network links between running brokers."""

    name = "network"
    command = "broker network"
    interval = 3.0
    empty = "No impaired link is reported."
    columns = header("FROM>", "TO>", "STATE", "(STALLED/MIN>)", "SINCE", "(HOSTS)")

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        health, rows = await access.survey.network.get(access.session), []
        for link in health.links:
            state = marked(Level.CRITICAL if link.state is NetworkLinkState.DOWN else Level.WARNING, link.state)
            stalled = Styled(f"{link.stalled_seconds:.0f} s", order=link.stalled_seconds)
            hosts = f"{link.source_host} to {link.target_host}"
            cells = str(link.source), str(link.target), state, stalled, local(link.since), hosts
            rows.append(Row(f"{link.source}-{link.target}", cells))
        notes = (Note("Incomplete", health.caveat, Tone.WARNING),) if health.caveat else ()
        return ViewContent(tuple(rows), notes, summary=Styled(f"view of broker {health.node}", Tone.FAINT))


class DhtView(View):
    """Compares what each broker holds with its fair share according to the DHT."""

    name = "dht"
    title = "DHT"
    command = "broker list"
    interval = 3.0
    columns = header("ID>", "REPLICAS>", "~", "LEADERS>", "(~)", "(WEIGHT>)")

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        peers = await access.survey.peers.get(access.session)
        replicas = _shares([(peer.replicas, peer.dht_replicas) for peer in peers], Tone.PRIMARY)
        leaders = _shares([(peer.leaders, peer.dht_leaders) for peer in peers], Tone.SECONDARY)
        summary = Styled("actual / fair share", Tone.FAINT)
        if (await access.survey.liveness(access.session)).has_lost_quorum:  # the frozen metadata lists former leaders
            leaders = [(f"? / {peer.dht_leaders:,.0f}", None) for peer in peers]
            summary = marked(Level.UNKNOWN, "leaders unknown without a quorum")
        rows = (
            Row(str(peer.id), (str(peer.id), *held, *led, f"{peer.weight:g}"))
            for peer, held, led in zip(peers, replicas, leaders, strict=True)
        )
        return ViewContent(tuple(rows), summary=summary, legend=(Styled("┃ fair share", Tone.FAINT),))


def _shares(counts: Sequence[tuple[int, float]], tone: Tone) -> list[tuple[Cell, Cell]]:
    scale = 1.2 * max(map(max, counts), default=0) or 1
    return [
        (Styled(f"{actual:,} / {share:,.0f}", order=actual), GaugeBar(actual / scale, "", tone, share / scale))
        for actual, share in counts
    ]


class RingView(View):
    """Draws the leaders and replicas of each broker by rack and host. Works with any Kafka cluster."""

    name = "ring"
    command = "broker list"
    interval = 5.0
    has_detail = True
    columns = header("(RACK)", "(HOST)", "BROKER>", "STATE", "LEADERS>", "~", "REPLICAS>", "~")

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        listed = [broker.row for broker in await _brokers(access)]
        hosts = await known_machines(access.session, listed)
        max_leaders = max((broker.leaders for broker in listed), default=0) or 1
        max_replicas = max((broker.replicas for broker in listed), default=0) or 1
        rows = []
        for broker in sorted(listed, key=lambda row: (row.rack or "", hosts.get(row.id, ""), row.id)):
            identity = broker.rack, hosts.get(broker.id), str(broker.id), _STATES[broker.state]
            leaders = broker.leaders, GaugeBar(broker.leaders / max_leaders, tone=Tone.SECONDARY)
            rows.append(
                Row(str(broker.id), (*identity, *leaders, broker.replicas, GaugeBar(broker.replicas / max_replicas)))
            )
        online = max(1, sum(broker.is_active for broker in listed))
        led, held = sum(broker.leaders for broker in listed), sum(broker.replicas for broker in listed)
        average = f"{led / online:,.0f} leaders and {held / online:,.0f} replicas per online broker"
        return ViewContent(tuple(rows), (Note("Average", average),))

    def open(self, row: Row) -> View:
        return PartitionsView(broker=int(row.key))


class QuorumView(View):
    name = "quorum"
    command = "quorum describe"
    columns = header("NODE>", "ROLE", "END>", "LAG>", "ADDRESS", "(DIRECTORY)")

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        quorum, rows = await describe_quorum(access.session), []
        for member in quorum.replicas:
            role = Styled(member.role, Tone.GOOD if member.role == "leader" else Tone.PLAIN)
            rows.append(
                Row(
                    str(member.node), (str(member.node), role, member.end, member.lag, member.address, member.directory)
                )
            )
        voters = sum(member.role != "observer" for member in quorum.replicas)
        tolerated = (voters - 1) // 2
        notes = (
            Note("Epoch", f"{quorum.epoch}, high watermark {quorum.committed:,}"),
            Note(
                "Voters",
                f"{voters}, tolerating {counted(tolerated, 'failure')}",
                Tone.PLAIN if tolerated else Tone.WARNING,
            ),
        )
        return ViewContent(tuple(rows), notes)


async def _drain(access: ClusterAccess, row: Row, _: str) -> Plan:
    """Plans to drain a broker. Raises `ClusterRefusedError` if the other brokers cannot take its replicas."""
    broker: BrokerRow = row.source
    return Plan(
        f"Drain broker {broker.id}?",
        await drain_plan(access.session, [broker.id]),
        f"broker drain {broker.id} --no-wait",
        lambda access: drain(access.session, [broker.id], None),
        f"Started to drain broker {broker.id}.",
    )


async def _resume(access: ClusterAccess, row: Row, _: str) -> Plan:
    broker = int(row.key)
    return Plan(
        f"Resume broker {broker}?",
        await drain_cancellation_plan(access.session, [broker]),
        f"broker resume {broker}",
        lambda access: resume(access.session, [broker]),
        f"Resumed broker {broker}.",
    )


async def _unregister(access: ClusterAccess, row: Row, _: str) -> Plan:
    """Plans to unregister a broker. Raises `ClusterRefusedError` if the broker is online."""
    broker = int(row.key)
    affected = await unregister(access.session, [broker], execute=False)
    return Plan(
        f"Remove broker {broker} from the cluster?",
        unregistration_plan(affected),
        f"broker unregister {broker} --yes",
        lambda access: unregister(access.session, [broker], execute=True),
        f"Removed broker {broker}.",
    )
