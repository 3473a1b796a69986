"""Connects gossip to the metadata quorum: starts gossip, and reports dead processes to the active controller.

Gossip only provides hints. The controller probes each suspected broker over TCP:

- If the broker responds, it is alive.
- If the connection is refused, its process has exited.
- If it is silent, it may be busy, paused or partitioned. It keeps its partitions until its session expires, even if it
  has closed connections or announced that it is leaving.

The controller fences a dead process once it has also missed its heartbeats (cluster/controller/cluster_control.py).

A broker without seeds starts gossip when the metadata image lists another broker. Until then it has no UDP socket or
timer, and does not import the gossip modules. If the UDP port is unavailable, the broker runs without gossip, logs the
consequences, and retries.
"""

from __future__ import annotations

import asyncio
import logging
import math
from asyncio.tasks import sleep
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from sprawl.base.contract.gossip import GossipFinding
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.durations import duration_text
from sprawl.base.runtime.own_past import MAX_CLOCK_SKEW_MS
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.wire.client import ClientError, NotListeningError
from sprawl.base.wire.peers import PeerConnections
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.gossip.digest import Digest
from sprawl.cluster.gossip.lifeguard import SwimSettings
from sprawl.cluster.gossip.members import GossipMember, MemberChange, MemberEvent, State
from sprawl.cluster.metadata.addresses import peer_address
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.messages import ApiVersionsRequest, ApiVersionsResponse

if TYPE_CHECKING:
    from sprawl.cluster.gossip.gossip import Gossip
    from sprawl.cluster.gossip.pushpull import IncomingPushPull

log = logging.getLogger(__name__)

SETTINGS: Final = SwimSettings(probe_interval=0.5, probe_timeout=0.2)
"""Twice as fast as Lifeguard's usual settings; docs/inside/gossip.md has the cost."""
DIGEST_SECONDS: Final = 5.0
_REMEMBER_SECONDS: Final = 3600.0
_COMPARE_SECONDS: Final = 2.0
_FIRST_NEWS_PAUSE: Final = 0.2
"""Short, because a broker that starts with a wrong clock must detect that before producers send timestamps."""
_NEWS_SECONDS: Final = 30.0
"""Seconds after which a node trusts its clock if the other nodes run, but do not report their time. A stopped node
counts as running until its session expires."""
_ASK_TIMEOUT: Final = 0.5
"""Timeout of the controller's request to a suspected node."""
_FINDINGS: Final = 100
_ASK_AGAIN: Final = 0.5
_BIND_AGAIN: Final = 5.0
"""Seconds between two attempts to get the UDP port."""
_CHANNEL: Final = "are you there"
_WELL: Final = frozenset({MemberChange.JOINED, MemberChange.CLEARED, MemberChange.CHANGED})

Address = tuple[str, int]


class _Over(Exception):
    """Gossip has been stopped."""


class Membership:
    def __init__(
        self,
        runtime: Runtime,
        me: GossipMember,
        cluster_id: str,
        secrets: ClusterSecrets,
        bind: Address,
        seeds: Sequence[Address],
        quorum: MetadataQuorum,
        controller: Controller,
        peers: PeerConnections,
        load: Callable[[], Awaitable[Digest]],
        remember_clock: Callable[[], None] = lambda: None,
        report_due: asyncio.Event | None = None,
    ) -> None:
        """Subscribes to metadata and controller changes.

        `remember_clock` is called at startup, hourly, and when the clock jumps or is corrected, so that a jump is also
        detected after a crash or a power failure. Setting `report_due` requests an immediate digest.
        """
        self._runtime = runtime
        self._me = me
        self._cluster_id = cluster_id
        self._secrets = secrets
        self._bind = bind
        self._seeds = list(seeds)
        self._quorum = quorum
        self._controller = controller
        self._peers = peers
        self._load = load
        self._remember_clock = remember_clock
        self._report_due = report_due or asyncio.Event()
        self._was_in_doubt = False
        self._remember_at = -math.inf
        self._gossip: Gossip | None = None
        self.findings: deque[GossipFinding] = deque(maxlen=_FINDINGS)
        """The latest changes that this node has noticed."""
        self._wanted = asyncio.Event()
        self._doubts = asyncio.Event()
        self._asking: set[int] = set()
        self._found_dead: dict[int, bool] = {}
        """Nodes that did not answer the last request, and whether that proved their process dead."""
        if self._seeds:
            self._wanted.set()
        self._image_changed(None, quorum.image)
        quorum.subscribe(self._image_changed)
        quorum.on_leadership(lambda _: self._doubts.set())
        controller.brokers.on_hang_up = self._doubts.set

    async def run(self) -> None:
        """Gossips until the node stops. Never returns, because no failure of gossip may stop the node."""
        await self._wanted.wait()
        while await self._gossip_until_failure():
            await sleep(_BIND_AGAIN)
        await asyncio.Event().wait()

    async def _gossip_until_failure(self) -> bool:
        """Returns False if gossip was stopped."""
        gossip = await self._begun()
        has_failed = False
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._tell_load(gossip), name="load")
                group.create_task(self._settle_doubts(gossip, group), name="doubts")
                await gossip.ended()
                raise _Over
        except* _Over:
            pass
        except* Exception:
            log.exception("gossip failed, restarting it in %g s; this is a bug", _BIND_AGAIN)
            has_failed = True
        self._gossip = None
        await gossip.stop(leave=False)
        task = asyncio.current_task()
        if task is not None and task.cancelling():
            raise asyncio.CancelledError  # cancelled while the group ended, which then raised its own error
        return has_failed

    async def stop(self) -> None:
        """Tells the other members that this node leaves."""
        if self._gossip is not None:
            await self._gossip.stop()

    def push_pull(self, client_host: str) -> IncomingPushPull | None:
        """Answers a push-pull that another node starts. Returns None while this node does not gossip."""
        return None if self._gossip is None else self._gossip.accept(client_host)

    def members(self) -> list[tuple[GossipMember, State]]:
        """Returns all remembered members, this node first; empty while it does not gossip."""
        return [] if self._gossip is None else self._gossip.members()

    def state_of(self, node_id: int) -> State | None:
        known = None if self._gossip is None else self._gossip.known(node_id)
        return None if known is None else known[1]

    def versions(self) -> dict[int, str]:
        """Returns the version of Sprawl that each known node runs, or ran last."""
        members = [self._me, *(member for member, _ in self.members())]
        return {member.node_id: member.version for member in members if member.version}

    def digests(self) -> dict[int, Digest]:
        """Returns the known load of each present node, by node id."""
        return {} if self._gossip is None else self._gossip.digests()

    # -- gossip -----------------------------------------------------------------------------------------------------

    async def _begun(self) -> Gossip:
        """Starts to gossip as soon as the UDP port is available."""
        host, port = self._bind
        warned = False
        while True:
            try:
                self._gossip = await self._start_gossip()
            except (OSError, ValueError) as problem:
                log.log(
                    logging.DEBUG if warned else logging.WARNING,
                    "UDP port %d of %s is not available, so gossip is disabled: %s; retrying every %g s. Until then, "
                    "broker failures are only detected by missed heartbeats, which is slower, and brokers do not "
                    "exchange load reports",
                    port,
                    host,
                    problem,
                    _BIND_AGAIN,
                )
                warned = True
                await sleep(_BIND_AGAIN)
                continue
            if warned:
                log.info("UDP port %d of %s is available again; gossip is enabled", port, host)
            return self._gossip

    async def _start_gossip(self) -> Gossip:
        """Starts gossip with the known addresses as seeds. Raises `OSError`, `ValueError`."""
        from sprawl.cluster.gossip.gossip import Gossip  # not needed by a single node

        gossip = Gossip(
            self._runtime,
            self._me,
            self._cluster_id,
            self._secrets,
            *self._bind,
            SETTINGS,
            self._peers.tls_to,
            self._happened,
        )
        gossip.set_seeds(self._addresses(self._quorum.image))
        await gossip.start()
        return gossip

    def _image_changed(self, before: MetadataImage | None, after: MetadataImage) -> None:
        if before is not None and before.brokers is after.brokers:
            return
        if after.brokers.keys() - {self._me.node_id}:
            self._wanted.set()
        if self._gossip is not None:
            self._gossip.set_seeds(self._addresses(after))
            self._doubts.set()

    def _addresses(self, image: MetadataImage) -> list[Address]:
        addresses = [peer_address(broker) for broker in image.brokers.values() if broker.id != self._me.node_id]
        return self._seeds + [(at.host, at.port) for at in addresses if at is not None]

    async def _tell_load(self, gossip: Gossip) -> None:
        while True:
            urgent = self._report_due.is_set()
            self._report_due.clear()
            gossip.set_digest(replace(await self._load(), wall_ms=self._runtime.clock.wall_ms()), urgent)
            await wait_for_event(self._report_due, DIGEST_SECONDS)

    # -- clocks -----------------------------------------------------------------------------------------------------

    async def compare_clocks(self) -> None:
        """Compares the clocks of the nodes until this node stops. Tells the controller which ones are wrong."""
        clock = self._runtime.clock
        while not self._wanted.is_set():
            self._compare_clock(())
            await wait_for_event(self._wanted, _COMPARE_SECONDS)
        began = checked_at = clock.monotonic()
        offset = clock.offset_ms
        paused, pause = -math.inf, _FIRST_NEWS_PAUSE
        known: dict[int, int] = {}
        while True:
            await sleep(pause)
            now = clock.monotonic()
            before, offset = offset, clock.offset_ms
            if now - checked_at > 3 * _COMPARE_SECONDS or abs(offset - before) > MAX_CLOCK_SKEW_MS:
                paused = now  # The process or host was paused, and stale reports make other clocks look wrong.
            checked_at = now
            if self._gossip is not None:
                known.update(self._gossip.clocks())
            # Stopped nodes count, too: alone, a node with a wrong clock would trust it, and delete all records.
            offsets = {node_id: known[node_id] for node_id in known.keys() & self._quorum.image.brokers.keys()}
            if not offsets:
                began = now if self._others_are_down() else began
                if now - began < _NEWS_SECONDS + self._controller.brokers.session:
                    continue
            majority, pause = self._compare_clock(offsets.values()), _COMPARE_SECONDS
            if now - paused > DIGEST_SECONDS + _COMPARE_SECONDS:
                offsets[self._me.node_id] = offset
                self._controller.brokers.wrong_clocks = frozenset(
                    node_id
                    for node_id, offset in offsets.items()
                    if majority is not None and abs(offset - majority) > MAX_CLOCK_SKEW_MS
                )

    def _compare_clock(self, others: Collection[int]) -> int | None:
        clock, before = self._runtime.clock, self._was_in_doubt
        majority, self._was_in_doubt = clock.compare(others), clock.in_doubt
        if self._was_in_doubt != before or clock.monotonic() >= self._remember_at:
            self._remember_at = clock.monotonic() + _REMEMBER_SECONDS
            self._remember_clock()
            if not before and clock.past is not None and clock.past.untrusted_jump_ms:
                log.warning(
                    "the clock has advanced by %s since the broker last checked it. If the clock is wrong, correct "
                    "it within %s, or time-based retention may delete records early",
                    duration_text(clock.past.untrusted_jump_ms / 1000),
                    duration_text(clock.past.distrust_seconds),
                )
        return majority

    def _others_are_down(self) -> bool:
        """Returns False for nodes that run but do not report their time, because UDP does not reach them."""
        others = [broker for broker in self._quorum.image.brokers.values() if broker.id != self._me.node_id]
        return bool(others) and (self._quorum.leader_id < 0 or all(broker.fenced for broker in others))

    # -- hints for the controller -----------------------------------------------------------------------------------

    def _happened(self, event: MemberEvent) -> None:
        if event.what is not MemberChange.FORGOTTEN:
            member, now_ms = event.member, self._runtime.clock.agreed_ms()
            life = f"{member.life}" if event.what is MemberChange.JOINED else f"{member.life}.{member.incarnation}"
            self.findings.append(GossipFinding(now_ms, member.node_id, event.what.value, [self._me.node_id], life))
        if event.what in _WELL:
            self._controller.brokers.heartbeats.mark_alive(event.member.node_id)
        self._doubts.set()

    async def _settle_doubts(self, gossip: Gossip, group: asyncio.TaskGroup) -> None:
        """Probes suspected brokers until they respond or are fenced, while this broker is the controller."""
        while True:
            await self._doubts.wait()
            self._doubts.clear()
            while self._quorum.leading and (doubted := self._doubted(gossip)):
                self._found_dead = {node_id: dead for node_id, dead in self._found_dead.items() if node_id in doubted}
                for node_id in doubted:
                    if node_id not in self._asking:
                        self._asking.add(node_id)
                        group.create_task(self._ask(gossip, node_id), name=f"ask broker {node_id}")
                await wait_for_event(self._doubts, _ASK_AGAIN)
                self._doubts.clear()

    def _doubted(self, gossip: Gossip) -> list[int]:
        """Returns the suspected brokers that are not fenced yet."""
        return [
            broker.id
            for broker in self._quorum.image.brokers.values()
            if not broker.fenced and self._doubts_life_of(gossip, broker.id)
        ]

    async def _ask(self, gossip: Gossip, node_id: int) -> None:
        try:
            await self._peers.request(
                node_id, ApiVersionsRequest(), expect=ApiVersionsResponse, timeout=_ASK_TIMEOUT, channel=_CHANNEL
            )
        except ClientError as problem:
            if self._doubts_life_of(gossip, node_id):
                self._judge(node_id, problem)
        else:
            self._controller.brokers.heartbeats.mark_alive(node_id)
        finally:
            self._asking.discard(node_id)

    def _judge(self, node_id: int, problem: ClientError) -> None:
        dead = isinstance(problem, NotListeningError)
        if dead:
            self._controller.brokers.heartbeats.mark_dead(node_id)
        if self._found_dead.get(node_id) is not dead:
            self._found_dead[node_id] = dead
            verdict = (
                "its process has exited"
                if dead
                else "not responding, but keeps its partitions until its session expires"
            )
            log.info("broker %d: %s (%s)", node_id, verdict, problem)

    def _doubts_life_of(self, gossip: Gossip, node_id: int) -> bool:
        known = gossip.known(node_id)
        suspected = known is not None and known[1] is not State.ALIVE
        return suspected or node_id in self._controller.brokers.heartbeats.hung_up
