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
from collections import Counter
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

log = logging.getLogger(__name__)

CHANNEL: Final = "heartbeats"
_RESPONSE_TIMEOUT: Final = 1.0
"""Seconds to wait for a heartbeat response. A slower controller may have a successor."""
_MIN_HEARTBEAT_GAP: Final = 0.01
"""Minimum seconds between a response and the next heartbeat."""
_FATAL_ERRORS: Final = frozenset(
    {ErrorCode.INCONSISTENT_CLUSTER_ID, ErrorCode.UNSUPPORTED_VERSION, ErrorCode.INVALID_REGISTRATION}
)
"""Errors that are not retriable."""
_UNREGISTERED_ERRORS: Final = frozenset({ErrorCode.STALE_BROKER_EPOCH, ErrorCode.BROKER_ID_NOT_REGISTERED})


class OwnPartitions(Protocol):
    """The partitions on this broker, which apply leadership changes shortly after the image does."""

    @property
    def applied_offset(self) -> int:
        """The metadata offset up to which the partitions have applied leadership changes."""

    @property
    def has_unreported_damage(self) -> bool:
        """True if the controller may still elect a damaged replica of this broker."""

    async def settled(self, offset: int) -> None:
        """Waits until `applied_offset` has reached `offset`."""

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
        self._lease_started_at = -math.inf
        """Send time of the last heartbeat that the controller accepted as caught up."""
        self._last_accepted_at: float | None = None
        """Time at which the controller last accepted a heartbeat."""
        self._lease_renewed = asyncio.Event()
        """Set, and then replaced, when the next heartbeat is accepted."""
        self._is_starting = True
        """True until the broker is unfenced for the first time."""
        self._is_shutting_down = False
        self._shutdown_approved = asyncio.Event()
        self._heartbeat_requested = asyncio.Event()
        self.epoch = -1
        """Broker epoch of the present registration."""
        self._last_request = BrokerHeartbeatRequest()
        """The last heartbeat request, which is reused while `_last_state` is unchanged."""
        self._last_state: tuple[int, int, bool, bool] | None = None

    async def register(self) -> None:
        """Registers the broker, and waits until its own image has the registration. Raises `ApiError`.

        If another broker is registered with this ID, it retries for as long as fencing a dead broker would take. It
        counts each controller's rejections instead of the time, because an election restarts that broker's session,
        and a pause of the controller extends it.
        """
        max_rejections = 1 + 1.5 * self._times.session / self._times.interval
        rejections_by_epoch = Counter[int]()
        while True:
            error, reason = await self._register_once()
            if error is ErrorCode.NONE:
                break
            if error is ErrorCode.DUPLICATE_BROKER_REGISTRATION:
                rejections_by_epoch[self._quorum.epoch] += 1
            if error in _FATAL_ERRORS or rejections_by_epoch[self._quorum.epoch] > max_rejections:
                raise ApiError(error, _REGISTRATION_ERROR_MESSAGES.get(error, reason).format(id=self._registration.id))
            log.info("broker not registered yet, retrying: %s", reason)
            await sleep(self._times.interval)
        await self._quorum.until(lambda image: self._registration_in(image) is not None)

    @property
    def active(self) -> bool:
        return self._active_in(self._quorum.image)

    @property
    def has_session_lease(self) -> bool:
        """True if no other broker can lead this broker's partitions yet."""
        if len(self._quorum.image.brokers) == 1:
            return True
        return self._clock.monotonic() - self._lease_started_at <= self._times.lease

    @property
    def seconds_without_controller(self) -> float | None:
        """Returns the time since the controller accepted a heartbeat; None before the first one."""
        return None if self._last_accepted_at is None else self._clock.monotonic() - self._last_accepted_at

    async def until_session_lease(self) -> None:
        while not self.has_session_lease:
            await self._lease_renewed.wait()

    def _registration_in(self, image: MetadataImage) -> BrokerImage | None:
        broker = image.brokers.get(self._registration.id)
        return broker if broker is not None and broker.epoch == self.epoch else None

    def _active_in(self, image: MetadataImage) -> bool:
        broker = self._registration_in(image)
        return broker is not None and broker.active

    async def _register_once(self) -> tuple[ErrorCode, str]:
        try:
            response = await self._controller.ask(
                _registration_request(self._registration),
                expect=BrokerRegistrationResponse,
                timeout=5.0,
                channel=CHANNEL,
            )
        except ApiError as rejection:
            return rejection.code, rejection.message
        except ClientError as problem:
            return ErrorCode.REQUEST_TIMED_OUT, str(problem)
        error = ErrorCode(response.error_code)
        if error is ErrorCode.NONE:
            self.epoch = response.broker_epoch
        return error, error.name

    async def run(self) -> None:
        """Sends heartbeats until it is cancelled.

        Raises `ApiError` if the controller permanently rejects the broker.
        """
        while True:
            reported_offset, next_due = self._partitions.applied_offset, self._clock.monotonic() + self._times.interval
            up_to_date = await self._heartbeat(reported_offset)
            with suppress(TimeoutError):
                async with asyncio.timeout(max(next_due - self._clock.monotonic(), _MIN_HEARTBEAT_GAP)):
                    if up_to_date:
                        await self._until_heartbeat_requested()
                    else:
                        await self._partitions.settled(reported_offset + 1)

    async def _until_heartbeat_requested(self) -> None:
        await self._heartbeat_requested.wait()
        self._heartbeat_requested.clear()

    async def _heartbeat(self, metadata_offset: int) -> bool:
        """Sends one heartbeat. Returns False if the next one should follow as soon as the metadata changes.

        A starting broker stays fenced until it has reported its damaged replicas. An unclean election would otherwise
        give up records for a replica that cannot lead.
        """
        wants_fence = self._is_starting and self._partitions.has_unreported_damage
        state = (self.epoch, metadata_offset, wants_fence, self._is_shutting_down)
        if state != self._last_state:
            self._last_state = state
            self._last_request = BrokerHeartbeatRequest(
                broker_id=self._registration.id,
                broker_epoch=self.epoch,
                current_metadata_offset=metadata_offset,
                want_fence=wants_fence,
                want_shut_down=self._is_shutting_down,
            )
        request = self._last_request
        sent = self._clock.monotonic()
        timeout = min(max(_RESPONSE_TIMEOUT, 2 * self._times.interval), self._times.session / 2)
        try:
            response = await self._controller.ask(
                request, expect=BrokerHeartbeatResponse, timeout=timeout, channel=CHANNEL
            )
        except (ApiError, ClientError) as problem:
            log.debug("the controller did not respond to a heartbeat, retrying: %s", problem)
            return True
        error = ErrorCode(response.error_code)
        if error is ErrorCode.NONE:
            self._last_accepted_at = self._clock.monotonic()
            self._is_starting &= response.is_fenced
        if error in _UNREGISTERED_ERRORS and not self._is_shutting_down:
            log.warning(
                "the broker is not registered with the controller in epoch %d (%s); registering again",
                self.epoch,
                error.name,
            )
            await self.register()
        elif error is not ErrorCode.NONE:
            log.info("heartbeat rejected by the controller, retrying: %s", error.name)
        elif response.is_caught_up and not response.is_fenced and request.want_shut_down == self._is_shutting_down:
            self._renew_lease(sent)
        if response.should_shut_down:
            self._shutdown_approved.set()
        return (response.is_caught_up and not wants_fence) or error is not ErrorCode.NONE

    def _renew_lease(self, sent_at: float) -> None:
        self._lease_started_at = max(self._lease_started_at, sent_at)
        renewed, self._lease_renewed = self._lease_renewed, asyncio.Event()
        renewed.set()
        self._partitions.leadership_confirmed()

    async def until_active(self) -> None:
        await self._quorum.until(self._active_in)

    async def leave(self, timeout: float) -> None:
        """Hands over the partitions that this broker leads, within `timeout` seconds."""
        if not self.active:
            return
        self._is_shutting_down = True
        self._lease_started_at = -math.inf
        self._heartbeat_requested.set()
        if not await wait_for_event(self._shutdown_approved, timeout):
            log.warning("controlled shutdown not finished within %.1f s; stopping anyway", timeout)


_REGISTRATION_ERROR_MESSAGES: Final = {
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
