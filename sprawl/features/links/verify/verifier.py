"""Verifies links on request, before each migration step, and periodically for alerts.

It runs on the active controller, except that each broker compares the groups that it coordinates.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from sprawl.base.client.topic_client import BrokerRequests
from sprawl.base.contract.link_calls import MirrorGap
from sprawl.base.contract.link_findings import (
    FindingKind,
    LinkFinding,
    LinkVerification,
    NodeFindings,
    RecordRange,
    by_weight,
)
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import InThread
from sprawl.base.runtime.tasks import cancel_all
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage
from sprawl.cluster.metadata.link_settings import LinkSettings, link_settings, stored_link
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.features.links.changes import mirrors_of, promoted_topics
from sprawl.features.links.facts import gaps_of
from sprawl.features.links.secrets import LinkSecrets
from sprawl.features.links.source import SourceCluster
from sprawl.features.links.verify.inventory import SourceInventory
from sprawl.features.links.verify.proof import RecordProof
from sprawl.features.links.verify.results import accepted_of, all_compared_ms, with_acceptance
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 20.0
"""Seconds between periodic inventories of a link."""
_MAX_AGE_SECONDS: Final = 2.0
"""Maximum age of an inventory that `link describe` reuses."""
_BACKOFF_FACTOR: Final = 20
"""The interval and the maximum age grow to this multiple of an inventory's duration, for sources with many topics."""
_LARGE_INVENTORY: Final = 100
"""The number of topics and groups from which that backoff applies. A small inventory is slow only if the source is."""
_MAX_BACKOFF_SECONDS: Final = 300.0
_DESCRIBE_SECONDS: Final = 3.0


@dataclass(frozen=True, slots=True)
class _LinkState:
    """The parts of a link's metadata that an operator's commands change."""

    settings: LinkSettings
    mirrors: Mapping[str, str]
    promoted: list[str]
    gaps: list[MirrorGap]
    accepted: set[str]

    @classmethod
    def of(cls, image: MetadataImage, link: str) -> _LinkState:
        """Reads a link's state from the metadata. Raises `ApiError` if there is no such link."""
        topics = mirrors_of(image, link), promoted_topics(image, link)
        return cls(link_settings(image, link), *topics, gaps_of(image, link), accepted_of(image, link))


@dataclass(slots=True)
class _VerifiedLink:
    records: RecordProof
    latest: LinkVerification | None = None
    state: _LinkState | None = None
    """The state in which the latest inventory began."""
    ended_at: float = 0.0
    rest: float = 0.0
    first_seen: dict[tuple[FindingKind, str], float] = field(default_factory=dict)
    task: asyncio.Task[None] | None = None


class LinkVerifier:
    def __init__(
        self,
        quorum: MetadataQuorum,
        controller: Controller,
        runtime: Runtime,
        secrets: LinkSecrets,
        nodes: BrokerRequests,
        ask_node: Callable[[str, int, Sequence[RecordRange]], Awaitable[NodeFindings]],
        in_thread: InThread,
    ) -> None:
        self._in_thread = in_thread
        self._quorum = quorum
        self._controller = controller
        self._runtime = runtime
        self._secrets = secrets
        self._nodes = nodes
        self._ask_node = ask_node
        self._links: dict[str, _VerifiedLink] = {}

    async def run(self) -> None:
        """Repeats the inventories until it is cancelled."""
        try:
            while True:
                await sleep(_POLL_SECONDS)
                names = (
                    set(self._quorum.image.configured(ConfigKind.LINK)) if self._quorum.is_active_controller else set()
                )
                await self._forget(self._links.keys() - names)
                for name in sorted(names):
                    link = self._link(name)
                    if self._runtime.clock.monotonic() >= link.ended_at + link.rest:
                        self._start_inventory(name)
        finally:
            await self._forget(list(self._links))

    async def _forget(self, names: Collection[str]) -> None:
        await cancel_all([task for name in names if (task := self._links.pop(name).task) is not None])

    def alerts(self) -> dict[str, list[LinkFinding]]:
        """Returns each link's persistent issues that need an operator. Empty except on the controller."""
        names = self._quorum.image.configured(ConfigKind.LINK) if self._quorum.is_active_controller else ()
        return {
            name: [
                finding
                for finding in link.latest.findings
                if link.ended_at - link.first_seen[finding.kind, finding.subject] >= finding.weight.alerts_after
            ]
            for name, link in self._links.items()
            if name in names and link.latest is not None
        }

    async def recent(self, name: str) -> LinkVerification | None:
        """Returns a recent inventory, or None if none is ready in time. Raises `ApiError`."""
        state = await self._state(name)
        link = self._link(name)
        if link.state != state or self._runtime.clock.monotonic() - link.ended_at > max(
            _MAX_AGE_SECONDS, link.rest / 4
        ):
            await asyncio.wait([self._start_inventory(name)], timeout=_DESCRIBE_SECONDS)
        if link.latest is None or link.state != state:
            return None
        findings = by_weight([*link.latest.findings, *link.records.differences()])
        return LinkVerification(findings, all_compared_ms=all_compared_ms(self._quorum.proposed, name))

    def _start_inventory(self, name: str) -> asyncio.Task[None]:
        link = self._link(name)
        if link.task is None or link.task.done():
            link.task = asyncio.create_task(self._verify_in_background(name), name=f"verify link {name}")
        return link.task

    async def _verify_in_background(self, name: str) -> None:
        try:
            await self.verify(name, by_operator=False)
        except ApiError as problem:
            log.debug("cannot verify link %s: %s", name, problem)  # it was deleted, or `link describe` has the reason
        except Exception:
            log.exception("link %s not verified; this is a bug", name)

    async def verify(self, name: str, only: Collection[str] = (), *, by_operator: bool = True) -> LinkVerification:
        """Takes an inventory now. `only`: the topics to compare; empty: all. Raises `ApiError`.

        For an operator, it also compares the last batch of each partition, as far as a few seconds allow, and prepares
        the comparison of all records."""
        clock = self._runtime.clock
        began = clock.monotonic()
        state = await self._state(name)
        link = self._link(name)
        async with self._source(name) as source:
            context = self._controller.context()
            inventory = SourceInventory(context, name, source, self._nodes, partial(self._ask_node, name))
            result = await inventory.take(only)
            last = [RecordRange(at.topic, at.partition, at.end - 1, at.end) for at in result.unread if by_operator]
            result.findings += await link.records.sample(source, inventory.bounds, inventory.suspects, last)
        result.findings += [finding for finding in link.records.differences() if not only or finding.topics[0] in only]
        result.findings = by_weight(with_acceptance(finding, state.accepted) for finding in result.findings)
        result.mirrors = sorted(state.mirrors)
        result.promoted = sorted(state.promoted)
        if by_operator:
            await link.records.prepare(result, is_whole=not only)
        result.all_compared_ms = all_compared_ms(self._quorum.proposed, name)
        if not only:
            link.latest = result
            link.state = state
            link.ended_at = clock.monotonic()
            is_large = result.topics + result.groups >= _LARGE_INVENTORY
            link.rest = min(_BACKOFF_FACTOR * (link.ended_at - began), _MAX_BACKOFF_SECONDS) if is_large else 0.0
            keys = [(finding.kind, finding.subject) for finding in result.findings]
            link.first_seen = {key: link.first_seen.get(key, link.ended_at) for key in keys}
        return result

    async def compare(self, name: str, ranges: Sequence[RecordRange]) -> LinkVerification:
        """Compares records for a few seconds. The result has the rest as `unread`. Raises `ApiError`."""
        async with self._source(name) as source:
            return await self._link(name).records.compare(source, ranges)

    def _link(self, name: str) -> _VerifiedLink:
        if name not in self._links:
            self._links[name] = _VerifiedLink(RecordProof(name, self._controller, self._nodes, self._runtime.clock))
        return self._links[name]

    @asynccontextmanager
    async def _source(self, name: str) -> AsyncIterator[SourceCluster]:
        """Opens a temporary client for a link's source. Raises `ApiError`."""
        settings = LinkSettings.of(self._secrets.open(stored_link(self._quorum.image, name)))
        source = SourceCluster(name, settings, self._runtime, lambda: self._quorum.image, self._in_thread)
        try:
            yield source
        finally:
            await source.close()

    async def _state(self, name: str) -> _LinkState:
        """Reads a link's state in a thread. Raises `ApiError`."""
        state: _LinkState = await self._in_thread(partial(_LinkState.of, self._quorum.image, name))
        return state
