"""One direction of a TCP connection, which delivers each segment once and in order, or breaks.

Packet loss and partitions appear as delays, because TCP retransmits. After `Fabric.give_up` seconds of silence, the
sender gets a timeout.
"""

from __future__ import annotations

import errno
import os
from collections import deque
from enum import Enum
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from tools.simulated_runtime.connections import SimulatedTransport
    from tools.simulated_runtime.fabric import Fabric


class Mark(Enum):
    """A control segment, which carries no data."""

    OPEN = "open"
    FIN = "fin"
    RST = "rst"


Segment = bytes | Mark

_FIRST_RETRY: Final = 0.2
_LONGEST_RETRY: Final = 2.0
_BOTTLENECK_SEGMENT_BYTES: Final = 16 * 1024
_PACKET_BYTES: Final = 1400


class Pipe:
    __slots__ = (
        "_arriving",
        "_back",
        "_fabric",
        "_is_in_bottleneck",
        "_last",
        "_link",
        "_missing_packets",
        "_queue",
        "_retry",
        "_silent_since",
        "_sink",
        "_source",
        "in_flight",
    )

    def __init__(self, fabric: Fabric, source: SimulatedTransport, sink: SimulatedTransport) -> None:
        self.in_flight = 0
        self._fabric = fabric
        self._source = source
        self._sink = sink
        self._link = fabric.links.between(source.node.name, sink.node.name)
        self._back = fabric.links.between(sink.node.name, source.node.name)
        self._queue: deque[tuple[float, Segment]] = deque()
        self._last = 0.0
        self._missing_packets = 0
        self._is_in_bottleneck = False
        self._arriving = False
        self._retry = _FIRST_RETRY
        self._silent_since: float | None = None

    def send(self, segment: Segment) -> None:
        scheduler = self._fabric.scheduler
        size = 0 if segment.__class__ is Mark else len(segment)  # type: ignore[arg-type]
        arrival = scheduler.now + self._link.delay(size, scheduler.rng)
        if arrival > self._last:
            self._last = arrival
        self.in_flight += size
        self._queue.append((self._last, segment))
        if not self._arriving:
            self._arriving = True
            scheduler.at(self._last, self._arrive)

    def clear(self) -> None:
        """Drops all segments under way, because the sender lost power or the connection is broken."""
        self._queue.clear()
        self.in_flight = 0

    def _arrive(self, _: None) -> None:
        scheduler = self._fabric.scheduler
        queue = self._queue
        if not queue:
            self._arriving = False
            return
        link = self._link
        lost = link.tcp_loss > 0.0 and scheduler.rng.random() < link.tcp_loss
        if link.packet_loss > 0.0 and not self._is_in_bottleneck:
            lost = lost or self._loses_packets(queue[0][1])
        if link.tcp_rejected:
            self._arriving = False
            self.clear()
            self._source.reset()
            return
        if lost or link.tcp_blocked or not self._sink.node.up or self._is_too_large(queue[0][1]):
            self._retransmit()
            return
        if link.bottleneck is not None and not self._is_in_bottleneck:
            self._is_in_bottleneck = True
            scheduler.at(link.bottleneck.pass_through(self._next_bottleneck_segment(), scheduler.now), self._arrive)
            return
        while queue and queue[0][0] <= scheduler.now and not self._is_too_large(queue[0][1]):
            segment = queue.popleft()[1]
            if segment.__class__ is Mark:
                self._sink.receive_mark(segment)
            else:
                self.in_flight -= len(segment)  # type: ignore[arg-type]
                self._sink.receive(segment)  # type: ignore[arg-type]
            if self._is_in_bottleneck:
                self._is_in_bottleneck = False
                break
        if self._back.tcp_blocked and self._source.connected:
            self._await_ack()
        else:
            self._silent_since = None
            self._retry = _FIRST_RETRY
        if queue:
            scheduler.at(max(queue[0][0], scheduler.now), self._arrive)
        else:
            self._arriving = False

    def _loses_packets(self, segment: Segment) -> bool:
        """Sends the packets of a segment that have not arrived yet. Returns True if some are still missing."""
        packets = self._missing_packets or 1 + (0 if isinstance(segment, Mark) else len(segment) // _PACKET_BYTES)
        rng = self._fabric.scheduler.rng
        self._missing_packets = sum(rng.random() < self._link.packet_loss for _ in range(packets))
        return self._missing_packets > 0

    def _next_bottleneck_segment(self) -> int:
        """Combines the bytes that pass the bottleneck next into one segment, and returns its size."""
        queue, now, data = self._queue, self._fabric.scheduler.now, b""
        while (
            queue
            and queue[0][0] <= now
            and len(data) < _BOTTLENECK_SEGMENT_BYTES
            and isinstance(first := queue[0][1], bytes)
        ):
            data += first
            queue.popleft()
        queue.extendleft(
            (now, part) for part in (data[_BOTTLENECK_SEGMENT_BYTES:], data[:_BOTTLENECK_SEGMENT_BYTES]) if part
        )
        return min(len(data), _BOTTLENECK_SEGMENT_BYTES)

    def _is_too_large(self, segment: Segment) -> bool:
        largest = self._link.largest_segment
        return largest is not None and not isinstance(segment, Mark) and len(segment) > largest

    def _retransmit(self) -> None:
        if self._abort_if_timed_out():
            self._arriving = False
            return
        scheduler = self._fabric.scheduler
        scheduler.after(self._retry * (0.75 + scheduler.rng.random() / 2), self._arrive)
        self._retry = min(self._retry * 2, _LONGEST_RETRY)

    def _await_ack(self) -> None:
        """Starts the sender's timeout for a segment that has arrived, but whose acknowledgement is blocked."""
        if self._silent_since is None:
            self._silent_since = self._fabric.scheduler.now
            self._fabric.scheduler.after(_LONGEST_RETRY, self._check_for_ack)

    def _check_for_ack(self, _: None) -> None:
        if self._silent_since is None or not self._source.connected:
            return
        if not self._back.tcp_blocked:
            self._silent_since = None
        elif not self._abort_if_timed_out():
            self._fabric.scheduler.after(_LONGEST_RETRY, self._check_for_ack)

    def _abort_if_timed_out(self) -> bool:
        now = self._fabric.scheduler.now
        if self._silent_since is None:
            self._silent_since = now
        if now - self._silent_since < self._fabric.give_up:
            return False
        self.clear()
        self._source.break_off(TimeoutError(errno.ETIMEDOUT, os.strerror(errno.ETIMEDOUT)))
        return True
