"""The broker's side of KIP-631: registration, heartbeats and controlled shutdown.

The controller assigns the broker epoch, which is part of all requests to the controller and to leaders. If the
controller does not recognize the epoch, the broker registers again. The caller owns the task that runs `run`.

A broker that was paused or cut off may have been replaced without noticing, so its leadership is a lease
(`has_session_lease`). The lease starts when a heartbeat is sent, and becomes valid once the controller has accepted
that heartbeat and the broker has applied every loss of leadership. It expires before the controller can move any
leadership (`HeartbeatTimes`), and ends when the broker requests that (`leave`). After a pause, the lease has expired
even if responses are waiting in the sockets.

Silence or a refused connection never renews the lease. Without a lease, each partition confirms its leadership with its
ISR (`sprawl/broker/partitions/leader_proof.py`).
"""

from __future__ import annotations

import asyncio
import logging
import math
from asyncio.tasks import sleep
from contextlib import suppress
from typing import Final, Protocol

from sprawl.base.runtime import Clock
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.wire.client import ClientError
from sprawl.cluster.controller.brokers import BrokerRegistration
from sprawl.cluster.controller.cluster_control import HeartbeatTimes
from sprawl.cluster.controller.controller_client import ControllerClient
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    BrokerHeartbeatRequest,
    BrokerHeartbeatResponse,
    BrokerListener,
    BrokerRegistrationRequest,
    BrokerRegistrationResponse,
    Feature,
)

log = logging.getLogger("sprawl.quorum.lifecycle")

CHANNEL: Final = "heartbeats"
_ANSWER_SECONDS: Final = 1.0
"""Seconds to wait for a heartbeat response. A slower controller may have a successor."""
_PAUSE: Final = 0.01
"""Minimum seconds between a response and the next heartbeat."""
_FINAL: Final = frozenset(
    {ErrorCode.INCONSISTENT_CLUSTER_ID, ErrorCode.UNSUPPORTED_VERSION, ErrorCode.INVALID_REGISTRATION}
)
"""Errors that are not retriable."""
_UNKNOWN_HERE: Final = frozenset({ErrorCode.STALE_BROKER_EPOCH, ErrorCode.BROKER_ID_NOT_REGISTERED})


class OwnPartitions(Protocol):
    """The partitions on this broker. They take new roles a little later than the image says."""

    @property
    def applied_offset(self) -> int:
        """The metadata offset up to which they have their roles."""

    async def settled(self, offset: int) -> None:
        """Waits for `applied_offset`."""

    def leadership_confirmed(self) -> None:
        """Called each time the controller has confirmed this broker's leaderships."""


class BrokerLifecycle:
    def __init__(
        self,
        registration: BrokerRegistration,
        controller: ControllerClient,
        quorum: MetadataQuorum,
        clock: Clock,
        times: HeartbeatTimes,
        partitions: OwnPartitions,
    ) -> None:
        self._registration = registration
        self._controller = controller
        self._quorum = quorum
        self._clock = clock
        self._times = times
        self._partitions = partitions
        self._confirmed = -math.inf
        """Time at which the last accepted heartbeat was sent by a broker that knew its leaderships."""
        self._answered: float | None = None
        """Time at which the controller last accepted a heartbeat."""
        self._heard = asyncio.Event()
        """Set, and then replaced, when the next heartbeat is accepted."""
        self._leaving = False
        self._may_leave = asyncio.Event()
        self._beat = asyncio.Event()
        self.epoch = -1
        """Broker epoch of the present registration."""
        self._last_request = BrokerHeartbeatRequest()
        """The last heartbeat, and the values from which it was built. While nothing changes, the next one is the
        same."""
        self._last_state: tuple[int, int, bool] | None = None

    async def register(self) -> None:
        """Registers the broker, and waits until its own image has the registration. Raises `ApiError`.

        If another broker is registered with this ID, it retries for as long as fencing a dead broker would take.
        """
        deadline = self._clock.monotonic() + 1.5 * self._times.session
        while True:
            error, why = await self._register_once()
            if error is ErrorCode.NONE:
                break
            if error in _FINAL or (
                error is ErrorCode.DUPLICATE_BROKER_REGISTRATION and self._clock.monotonic() > deadline
            ):
                raise ApiError(error, _REASONS.get(error, why).format(id=self._registration.id))
            log.info("broker not registered yet, retrying: %s", why)
            await sleep(self._times.interval)
        await self._quorum.until(lambda image: self._in(image) is not None)

    @property
    def active(self) -> bool:
        return self._active_in(self._quorum.image)

    @property
    def has_session_lease(self) -> bool:
        """True if no other broker can lead this broker's partitions yet."""
        if len(self._quorum.image.brokers) == 1:
            return True
        return self._clock.monotonic() - self._confirmed <= self._times.lease

    @property
    def seconds_without_controller(self) -> float | None:
        """Returns the time since the controller accepted a heartbeat; None before the first one."""
        return None if self._answered is None else self._clock.monotonic() - self._answered

    async def until_session_lease(self) -> None:
        while not self.has_session_lease:
            await self._heard.wait()

    def _in(self, image: MetadataImage) -> BrokerImage | None:
        broker = image.brokers.get(self._registration.id)
        return broker if broker is not None and broker.epoch == self.epoch else None

    def _active_in(self, image: MetadataImage) -> bool:
        broker = self._in(image)
        return broker is not None and broker.active

    async def _register_once(self) -> tuple[ErrorCode, str]:
        try:
            answer = await self._controller.ask(
                _registration_request(self._registration),
                expect=BrokerRegistrationResponse,
                timeout=5.0,
                channel=CHANNEL,
            )
        except ApiError as refusal:
            return refusal.code, refusal.message
        except ClientError as problem:
            return ErrorCode.REQUEST_TIMED_OUT, str(problem)
        error = ErrorCode(answer.error_code)
        if error is ErrorCode.NONE:
            self.epoch = answer.broker_epoch
        return error, error.name

    async def run(self) -> None:
        """Sends heartbeats until it is cancelled.

        Raises `ApiError` if the controller permanently rejects the broker.
        """
        while True:
            told, next_due = self._partitions.applied_offset, self._clock.monotonic() + self._times.interval
            up_to_date = await self._heartbeat(told)
            with suppress(TimeoutError):
                async with asyncio.timeout(max(next_due - self._clock.monotonic(), _PAUSE)):
                    await (self._until_asked() if up_to_date else self._partitions.settled(told + 1))

    async def _until_asked(self) -> None:
        await self._beat.wait()
        self._beat.clear()

    async def _heartbeat(self, metadata_offset: int) -> bool:
        """Sends one heartbeat. Returns False if the controller reports that the broker's metadata is not caught up."""
        state = (self.epoch, metadata_offset, self._leaving)
        if state != self._last_state:
            self._last_state = state
            self._last_request = BrokerHeartbeatRequest(
                broker_id=self._registration.id,
                broker_epoch=self.epoch,
                current_metadata_offset=metadata_offset,
                want_fence=False,
                want_shut_down=self._leaving,
            )
        request = self._last_request
        sent = self._clock.monotonic()
        timeout = min(max(_ANSWER_SECONDS, 2 * self._times.interval), self._times.session / 2)
        try:
            answer = await self._controller.ask(
                request, expect=BrokerHeartbeatResponse, timeout=timeout, channel=CHANNEL
            )
        except (ApiError, ClientError) as problem:
            log.debug("the controller did not respond to a heartbeat, retrying: %s", problem)
            return True
        error = ErrorCode(answer.error_code)
        if error is ErrorCode.NONE:
            self._answered = self._clock.monotonic()
        if error in _UNKNOWN_HERE and not self._leaving:
            log.warning(
                "the broker is not registered with the controller in epoch %d (%s); registering again",
                self.epoch,
                error.name,
            )
            await self.register()
        elif error is not ErrorCode.NONE:
            log.info("heartbeat rejected by the controller, retrying: %s", error.name)
        elif answer.is_caught_up and not answer.is_fenced and request.want_shut_down == self._leaving:
            self._confirm(sent)
        if answer.should_shut_down:
            self._may_leave.set()
        return answer.is_caught_up or error is not ErrorCode.NONE

    def _confirm(self, at: float) -> None:
        self._confirmed = max(self._confirmed, at)
        heard, self._heard = self._heard, asyncio.Event()
        heard.set()
        self._partitions.leadership_confirmed()

    async def until_active(self) -> None:
        await self._quorum.until(self._active_in)

    async def leave(self, timeout: float) -> None:
        """Hands over the partitions that this broker leads, within `timeout` seconds."""
        if not self.active:
            return
        self._leaving = True
        self._confirmed = -math.inf
        self._beat.set()
        if not await wait_for_event(self._may_leave, timeout):
            log.warning("controlled shutdown not finished within %.1f s; stopping anyway", timeout)


_REASONS: Final = {
    ErrorCode.DUPLICATE_BROKER_REGISTRATION: (
        "Another active broker in this cluster has the ID {id}. Set a different node.id, or stop the other broker."
    ),
    ErrorCode.INVALID_REGISTRATION: (
        "Broker {id} cannot join: the existing broker has sprawl.diskless.node=true, which requires a single-broker "
        "cluster. In a larger cluster, each broker needs a persistent data directory."
    ),
}


def _registration_request(registration: BrokerRegistration) -> BrokerRegistrationRequest:
    return BrokerRegistrationRequest(
        broker_id=registration.id,
        cluster_id=registration.cluster_id,
        incarnation_id=registration.incarnation,
        listeners=[
            BrokerListener(
                name=listener.name, host=listener.host, port=listener.port, security_protocol=listener.security_protocol
            )
            for listener in registration.listeners
        ],
        features=[
            Feature(name=name, min_supported_version=minimum, max_supported_version=greatest)
            for name, (minimum, greatest) in registration.features.items()
        ],
        rack=registration.rack,
        log_dirs=list(registration.directories),
    )
