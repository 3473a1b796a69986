"""The table of flow control mechanisms: how to turn each off, when it is active or idle, and whom it may slow down."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from math import inf
from typing import Final
from unittest.mock import patch

from sprawl.base.wire import scheduler
from sprawl.broker.pending.read_scheduler import ReadScheduler
from sprawl.broker.quotas import long_requests
from sprawl.broker.quotas.fair_slots import FairSlots
from sprawl.node.services import Services
from sprawl.storage.files.volume import Volume, _Slice, _Waiter
from tools.simulate.flow import traffic
from tools.simulate.flow.broker_state import open_requests, relay_queues, request_memory
from tools.simulate.flow.comparison import ClientRole

_UNLIMITED: Final = 1 << 30
_SMALL_BUDGET_BYTES: Final = 2 << 20
_EXEMPT_SHARE: Final = 0.75
"""The share that the manual promises to imports under the window. The other mechanisms are held to the same."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowMechanism:
    name: str
    draw_traffic: traffic.DrawTraffic
    """Draws the clients and the hardware that trigger the mechanism."""
    traffic_seconds: float = 4.0
    on_settings: Mapping[str, str] = field(default_factory=dict)
    off_settings: Mapping[str, str] = field(default_factory=dict)
    off_patch: Callable[[], AbstractContextManager[object]] = nullcontext
    """Turns off a mechanism that has no setting."""
    is_active: Callable[[Services], bool]
    """Returns True if the mechanism is delaying work on a broker, or has counted such a delay."""
    is_idle: Callable[[Services], bool]
    """Returns True if its queues are empty and its budgets are fully available."""
    exempt: Mapping[ClientRole, float] = field(default_factory=dict)
    """The clients that it is meant to slow down, and the share of their throughput that they keep."""
    weight: int = 1
    """Relative number of the worlds that compare it."""

    @property
    def compared_event(self) -> str:
        return f"{self.name} compared"

    @property
    def active_event(self) -> str:
        return f"{self.name} active"


def _is_pacer_idle(broker: Services) -> bool:
    """Returns True once the last slot that the pacer assigned has passed. It has no queue or timer to inspect."""
    return broker.listeners.flow.pacer._last_slot <= broker.runtime.clock.monotonic()


def _is_memory_active(broker: Services) -> bool:
    requests = request_memory(broker)
    return requests.exhausted or requests.contended or broker.listeners.answers.is_low


def _is_memory_idle(broker: Services) -> bool:
    """Returns True if the request budget holds exactly the open requests, which include the followers' fetches."""
    requests = request_memory(broker)
    open_bytes = sum(request.size for request in open_requests(broker))
    return requests.taken == open_bytes and not requests.contended and broker.listeners.answers.is_idle


def _are_relays_idle(broker: Services) -> bool:
    return all(queue.is_idle for queue in relay_queues(broker))


def _memory_settings(budget_bytes: int) -> dict[str, str]:
    return dict.fromkeys(("queued.max.request.bytes", "socket.request.max.bytes", "fetch.max.bytes"), str(budget_bytes))


async def _read_immediately(scheduler: ReadScheduler) -> None:
    return


def _start_immediately(volume: Volume, waiter: _Waiter) -> None:
    """Starts background I/O without waiting, in an unlimited slice that the volume does not track."""
    waiter.start(_Slice(started_at=0.0, remaining_bytes=_UNLIMITED, deadline=None))


def _unlimited_slots(total: int, per_user: int) -> FairSlots[object]:
    return FairSlots(_UNLIMITED, _UNLIMITED)


MECHANISMS: Final = {
    mechanism.name: mechanism
    for mechanism in (
        FlowMechanism(
            name="window",
            draw_traffic=traffic.imports,
            traffic_seconds=5.0,
            off_settings={"sprawl.produce.window.enable": "false"},
            is_active=lambda broker: broker.listeners.flow.window.delayed_requests > 0,
            is_idle=lambda broker: broker.listeners.flow.window.is_idle,
            exempt={ClientRole.IMPORT: _EXEMPT_SHARE},
            weight=6,
        ),
        FlowMechanism(
            name="turns",
            draw_traffic=traffic.librdkafka_flood,
            traffic_seconds=3.0,
            off_patch=lambda: patch.object(scheduler, "TURN_SECONDS", inf),
            is_active=lambda broker: broker.listeners.flow.scheduler.queued > 0,
            is_idle=lambda broker: broker.listeners.flow.scheduler.is_open,
            exempt={ClientRole.FLOOD: _EXEMPT_SHARE},
        ),
        FlowMechanism(
            name="pacing",
            draw_traffic=traffic.java_flood,
            traffic_seconds=3.0,
            off_settings={"sprawl.produce.pacing.enable": "false"},
            is_active=lambda broker: not _is_pacer_idle(broker),
            is_idle=_is_pacer_idle,
        ),
        FlowMechanism(
            name="read-scheduler",
            draw_traffic=traffic.backfills,
            off_patch=lambda: patch.object(ReadScheduler, "acquire", _read_immediately),
            is_active=lambda broker: bool(broker.records.read_scheduler._readers),
            is_idle=lambda broker: broker.records.read_scheduler.is_idle,
            exempt={ClientRole.BACKFILL: _EXEMPT_SHARE},
        ),
        FlowMechanism(
            name="volume",
            draw_traffic=traffic.wal_rotations,
            off_patch=lambda: patch.object(Volume, "_enqueue", _start_immediately),
            is_active=lambda broker: bool(broker.logs.volume._urgent or broker.logs.volume._ordinary),
            is_idle=lambda broker: broker.logs.volume.is_idle,
        ),
        FlowMechanism(
            name="memory",
            draw_traffic=traffic.bulk_transfers,
            on_settings=_memory_settings(_SMALL_BUDGET_BYTES),
            off_settings=_memory_settings(_UNLIMITED),
            is_active=_is_memory_active,
            is_idle=_is_memory_idle,
            exempt={ClientRole.IMPORT: _EXEMPT_SHARE, ClientRole.BACKFILL: _EXEMPT_SHARE},
        ),
        FlowMechanism(
            name="long-requests",
            draw_traffic=traffic.searches,
            off_patch=lambda: patch.object(long_requests, "FairSlots", _unlimited_slots),
            is_active=lambda broker: any(slots.queued for slots in broker.long_requests.slots.values()),
            is_idle=lambda broker: broker.long_requests.is_idle,
            exempt={ClientRole.BULK_SEARCH: _EXEMPT_SHARE},
        ),
        FlowMechanism(
            name="relay",
            draw_traffic=traffic.bulk_transfers,
            on_settings={"sprawl.routing": "any"},
            off_settings={"sprawl.routing": "direct"},
            is_active=lambda broker: not _are_relays_idle(broker),
            is_idle=_are_relays_idle,
            # Imports to different leaders share the produce window of the broker that relays them.
            exempt={ClientRole.IMPORT: _EXEMPT_SHARE},
        ),
    )
}
