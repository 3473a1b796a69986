"""Runs the SWIM protocol on the network, with the sockets, timers and tasks around `Swim`.

It provides the members, their load and membership events, all of which are hints that no decision may rely on alone.
Datagrams use the same port number as the broker's TCP listener, which passes incoming push-pulls to `accept`. Every
task belongs to the task group in `_run`, and ends with `stop`.

    gossip = Gossip(runtime, me, cluster_id, secrets, host, port)
    gossip.set_seeds([("10.0.0.1", 9092)])
    await gossip.start()
    ...
    await gossip.stop()                        # announces that this broker is leaving
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from asyncio.tasks import sleep
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Final

from sprawl.base.config.listeners import address, host_to_bind
from sprawl.base.reporting.logs import LogLimiter
from sprawl.base.runtime import Datagram, Runtime
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.cluster.gossip import digest as digests
from sprawl.cluster.gossip.digest import Digest
from sprawl.cluster.gossip.envelope import Envelope, PacketRefused, Reason
from sprawl.cluster.gossip.lifeguard import SwimSettings
from sprawl.cluster.gossip.members import GossipMember, MemberChange, MemberEvent, Peer, State, life_at
from sprawl.cluster.gossip.packets import check, decode, encode
from sprawl.cluster.gossip.pushpull import Addresses, Exchanges, IncomingPushPull, TlsTo
from sprawl.cluster.gossip.swim import Swim
from sprawl_protocol.errors import ProtocolError

log = logging.getLogger(__name__)

Address = tuple[str, int]

_MAX_SLEEP_SECONDS: Final = 0.2
"""The longest sleep while responses are pending. A local stall is detected only if it outlasts the sleep."""
_LEAVE_INTERVALS: Final = 4
"""Gossip intervals for which a leaving node still announces that it leaves."""
_JOIN_RETRY_SECONDS: Final = 1.0
_SEED_RETRY_SECONDS: Final = 60.0
"""Seconds between attempts to reach a missing seed, which may belong to the other half of a split cluster."""
_BENIGN_REASONS: Final = frozenset({Reason.REPLAYED, Reason.TOO_OLD, Reason.OTHER_LIFE, Reason.EARLIER_LIFE})
"""Reasons for rejected packets that the network and restarts cause in normal operation."""


class Gossip:
    def __init__(
        self,
        runtime: Runtime,
        me: GossipMember,
        cluster_id: str,
        secrets: ClusterSecrets,
        host: str,
        port: int,
        settings: SwimSettings | None = None,
        tls_to: TlsTo | None = None,
        on_event: Callable[[MemberEvent], None] = lambda _: None,
    ) -> None:
        """Prepares gossip for the member `me`, bound to `host` and `port` and advertised at the addresses in `me`.

        `me` needs no life, because each `start` creates one. Raises `ValueError` if `me` does not fit into a packet.
        `on_event` is called on the event loop, and must not block.
        """
        check(me)

        self._runtime = runtime
        self._cluster_id = cluster_id
        self._secrets = secrets
        self._host = host
        self._port = port
        self._me = me
        self._settings = settings or SwimSettings()
        self._tls_to = tls_to or _plain_text
        self._rng = runtime.rng

        self._addresses = Addresses()
        self._log_limiter = LogLimiter()
        self._wake = asyncio.Event()
        self._leave_sent = asyncio.Event()
        """Set when this node has left and has nothing more to send."""
        self._timer_deadline = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._task: asyncio.Task[None] | None = None
        self._swim: Swim
        self._envelope: Envelope
        self._exchanges: Exchanges | None = None
        self._datagram: Datagram
        self._seeds: list[Address] = []
        self._on_event = on_event
        self._decoded: dict[bytes, Digest] = {}
        """The current digests by their encoding, because several features read them every second."""
        self.refused: Counter[Reason] = Counter()
        """The number of rejected packets since startup, by reason."""

    # -- lifecycle --------------------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Binds the UDP port and starts to gossip. Raises `OSError`."""
        self._datagram = await self._runtime.network.datagram(host_to_bind(self._host), self._port)

        clock = self._runtime.clock
        life = life_at(clock.wall_ms(), int.from_bytes(self._runtime.token_bytes(8), "big"))
        me = replace(self._me, life=life, incarnation=0)
        self._swim = Swim(me, self._settings, self._rng, clock.monotonic())
        self._envelope = Envelope(self._secrets, self._cluster_id, me.node_id, life)

        self._leave_sent.clear()
        self._task = asyncio.create_task(self._run(), name="gossip")

    async def stop(self, *, leave: bool = True) -> None:
        """Stops all tasks. With `leave`, it first announces that this broker is leaving."""
        task = self._task
        self._task = None
        if task is None:
            return

        if leave and not task.done():
            self._swim.leave(self._now())
            self._wake.set()
            await wait_for_event(self._leave_sent, _LEAVE_INTERVALS * self._settings.gossip_interval)

        task.cancel()
        await asyncio.wait([task])
        self._close()
        if not task.cancelled():
            task.exception()  # already logged

    async def ended(self) -> None:
        """Returns once gossip has stopped. Raises the exception of a failed task, which has already been logged."""
        if self._task is not None:
            await asyncio.wait([task := self._task])
            if not task.cancelled():
                task.result()

    def set_seeds(self, seeds: Iterable[Address]) -> None:
        """Sets the addresses of the brokers to join. Those not reached yet are retried indefinitely."""
        self._seeds = list(dict.fromkeys(seeds))

    def accept(self, client_host: str) -> IncomingPushPull | None:
        """Accepts a push-pull from another broker. Returns None while gossip is not running."""
        return None if self._exchanges is None else self._exchanges.accept(client_host)

    async def _run(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                exchanges = Exchanges(
                    self._runtime,
                    group,
                    self._swim,
                    self._cluster_id,
                    self._secrets,
                    self._log_limiter,
                    self._wake.set,
                    self._tls_to,
                )
                self._exchanges = exchanges
                group.create_task(self._receive(exchanges), name="gossip packets")
                group.create_task(self._tick(exchanges), name="gossip timers")
                group.create_task(self._join_seeds(exchanges), name="gossip seeds")
        except Exception:
            log.exception("gossip: task failed; the broker has no membership information until gossip restarts")
            raise
        finally:
            self._close()

    def _close(self) -> None:
        self._datagram.close()
        self._exchanges = None

    # -- membership -------------------------------------------------------------------------------------------------

    def members(self) -> list[tuple[GossipMember, State]]:
        """Returns all known members, starting with this broker."""
        return self._swim.members()

    def known(self, node_id: int) -> tuple[GossipMember, State] | None:
        return self._swim.known(node_id)

    def digests(self) -> dict[int, Digest]:
        """Returns the latest digest of each live member, by node ID."""
        previous, self._decoded = self._decoded, {}
        by_node = {}
        for digest in self._swim.digests():
            with contextlib.suppress(ProtocolError):  # written by a later version
                decoded = previous.get(digest.content) or digests.decode(digest.content)
                by_node[digest.node_id] = self._decoded[digest.content] = decoded
        return by_node

    def clocks(self) -> dict[int, int]:
        """Returns the offset of each peer's wall clock from this broker's monotonic clock, in milliseconds."""
        clocks = {}
        for digest, received_at in self._swim.digests_of_others():
            with contextlib.suppress(ProtocolError):  # written by a later version
                wall_ms = digests.decode(digest.content).wall_ms
                if wall_ms is not None:
                    clocks[digest.node_id] = wall_ms - int(received_at * 1000)
        return clocks

    def set_digest(self, digest: Digest, urgent: bool = False) -> None:
        self._swim.set_digest(digests.encode(digest), self._now(), urgent=urgent)
        if urgent:
            self._wake.set()

    # -- packets ----------------------------------------------------------------------------------------------------

    async def _receive(self, exchanges: Exchanges) -> None:
        while True:
            packet, (host, port) = await self._datagram.receive()
            try:
                opened = self._envelope.open(packet)
                message = decode(opened.message)
            except PacketRefused as rejection:
                self._reject(rejection.reason, host, port, rejection.sender)
                continue
            except ProtocolError as error:
                log.debug("gossip: %s", error)
                self._reject(Reason.NO_MESSAGE, host, port, opened.sender)
                continue

            self._swim.receive(message, Peer(opened.sender, opened.life, host, port), self._now())
            entry = self._swim.known(opened.sender)
            if entry is not None and entry[0].life == opened.life:
                self._addresses.learn(entry[0].host, host)

            await self._flush(exchanges)
            self._postpone_timer()

    def _reject(self, reason: Reason, host: str, port: int, sender: int | None) -> None:
        self.refused[reason] += 1
        count = self._log_limiter.due(reason, self._now())
        if count:
            level = logging.DEBUG if reason in _BENIGN_REASONS else logging.WARNING
            sender_text = f" (broker {sender})" if sender is not None else ""
            source = address(host, port)
            log.log(level, "gossip: rejected %d packets, last from %s%s: %s", count, source, sender_text, reason.value)

    async def _flush(self, exchanges: Exchanges) -> None:
        """Sends pending messages, starts pending exchanges and reports events."""
        swim = self._swim
        self._envelope.begin_life(swim.me.life)
        for peer in swim.take_syncs():
            exchanges.begin(peer.host, peer.port, peer.node_id)
        for peer in swim.take_tcp_checks():
            exchanges.check_tcp(peer.host, peer.port, peer.node_id)
        for event in swim.take_events():
            self._report_event(event)

        for peer, message in swim.take_messages():
            ip = self._addresses.of(peer.host)
            if ip is None:
                exchanges.resolve(peer.host, peer.port, self._addresses)
                continue
            packet = self._envelope.seal(encode(message), peer)
            with contextlib.suppress(ValueError):  # an address family that this socket does not support
                await self._datagram.send(packet, ip, peer.port)

        if swim.next_due < self._timer_deadline:
            self._wake.set()
        if swim.left and swim.next_due == math.inf:
            self._leave_sent.set()

    def _report_event(self, event: MemberEvent) -> None:
        member = event.member
        if event.what in (MemberChange.SUSPECTED, MemberChange.DIED, MemberChange.LEFT):
            self._addresses.forget(member.host)

        if event.what is MemberChange.CONFLICT:
            if self._log_limiter.due((MemberChange.CONFLICT, member.directory_id), self._now()):
                log.error(
                    "gossip: node.id %d is also used by the broker at %s; change the ID on one of the two brokers",
                    member.node_id,
                    address(member.host, member.gossip_port),
                )
        else:
            log.info("gossip: %s (%s) %s", member, address(member.host, member.gossip_port), event.what.value)

        self._on_event(event)

    # -- time -------------------------------------------------------------------------------------------------------

    async def _tick(self, exchanges: Exchanges) -> None:
        while True:
            self._set_timer(self._now(), self._swim.next_due)
            try:
                await self._wake.wait()
            finally:
                self._stop_timer()
            self._wake.clear()

            now = self._now()
            self._swim.lag(now - self._timer_deadline)
            self._swim.tick(now)
            await self._flush(exchanges)

    def _set_timer(self, now: float, next_due: float) -> None:
        self._stop_timer()
        self._timer_deadline = min(next_due, now + _MAX_SLEEP_SECONDS) if self._swim.awaits_responses else next_due
        if self._timer_deadline < math.inf:
            self._timer = asyncio.get_running_loop().call_at(self._timer_deadline, self._on_timer)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _postpone_timer(self) -> None:
        """Postpones the timer once a probe is acknowledged, so that `_tick` does not wake unnecessarily."""
        now = self._now()
        if self._timer is not None and now < self._timer_deadline < self._swim.next_due:
            self._set_timer(now, self._swim.next_due)

    def _on_timer(self) -> None:
        """Wakes `_tick` if a SWIM timer is due. Otherwise, sets the timer for the next one, which is the usual case."""
        self._timer = None
        now = self._now()
        next_due = self._swim.next_due
        if now < next_due:
            self._swim.lag(now - self._timer_deadline)
            self._set_timer(now, next_due)
        else:
            self._wake.set()

    async def _join_seeds(self, exchanges: Exchanges) -> None:
        """Joins the cluster, and rejoins it whenever this broker is alone or a seed is missing."""
        own_addresses: set[Address] = set()
        while True:
            present = {(member.host, member.gossip_port) for member, state in self.members() if state.present}
            alone = len(present) == 1
            missing = [seed for seed in self._seeds if seed not in present and seed not in own_addresses]
            if missing:
                for host, port in missing if alone else [self._rng.choice(missing)]:
                    if not await exchanges.join(host, port):
                        own_addresses.add((host, port))
                await self._flush(exchanges)

            delay = _JOIN_RETRY_SECONDS if alone else _SEED_RETRY_SECONDS
            await sleep(delay * (0.5 + self._rng.random()))

    def _now(self) -> float:
        return self._runtime.clock.monotonic()


async def _plain_text(_host: str, _port: int) -> None:
    return None
