"""Verifies links: when an operator asks, before each step of a move, and again and again for alerts.

The active controller does this. Each node compares the groups that it coordinates.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from sprawl.links.changes import link_settings, linked_topic, mirrors_of, promoted_topics
from sprawl.links.facts import MirrorGap, gaps_of
from sprawl.links.secrets import LinkSecrets
from sprawl.links.settings import LinkSettings
from sprawl.links.source import SourceCluster
from sprawl.links.verify.findings import (
    FindingKind,
    LinkFinding,
    LinkVerification,
    NodeFindings,
    RecordRange,
    by_weight,
)
from sprawl.links.verify.inventory import SourceInventory
from sprawl.links.verify.records import RecordComparison
from sprawl.quorum.controller import Controller
from sprawl.quorum.image import ConfigKind, MetadataImage
from sprawl.quorum.mirrors import MirrorState
from sprawl.quorum.quorum import MetadataQuorum
from sprawl.routing.topic_client import BrokerRequests
from sprawl.runtime import Runtime
from sprawl.runtime.tasks import cancel_all
from sprawl.wire.client import ClientError
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

_EVERY: Final = 20.0
"""Seconds between two inventories of a link that no operator looks at."""
_RECENT: Final = 2.0
"""Age up to which an inventory answers `link describe`."""
_REST_FACTOR: Final = 20
"""Both times grow to this multiple of an inventory's duration, because a source may have thousands of topics."""
_MANY: Final = 100
"""Number of topics and groups from which they grow. An inventory of a few is slow only if the source is."""
_LONGEST_REST: Final = 300.0
_DESCRIBE_SECONDS: Final = 3.0
_RECORD_SECONDS: Final = 4.0


@dataclass(frozen=True, slots=True)
class _LinkState:
    """The facts that an operator's steps change."""

    settings: Mapping[str, str]
    mirrors: Mapping[str, str]
    promoted: list[str]
    gaps: list[MirrorGap]

    @classmethod
    def of(cls, image: MetadataImage, link: str) -> _LinkState:
        """Raises `ApiError` if there is no such link."""
        promoted = [
            name for name in promoted_topics(image, link) if linked_topic(image, name).state is MirrorState.PROMOTED
        ]
        return cls(link_settings(image, link), mirrors_of(image, link), promoted, gaps_of(image, link))


@dataclass(slots=True)
class _VerifiedLink:
    latest: LinkVerification | None = None
    state: _LinkState | None = None
    """The state in which the latest inventory began."""
    ended_at: float = 0.0
    rest: float = 0.0
    first_seen: dict[tuple[FindingKind, str], float] = field(default_factory=dict)
    differing: set[RecordRange] = field(default_factory=set)
    """Records that have differed. Each inventory compares them again."""
    task: asyncio.Task[None] | None = None


class LinkVerifier:
    def __init__(
        self,
        quorum: MetadataQuorum,
        controller: Controller,
        runtime: Runtime,
        secrets: LinkSecrets,
        nodes: BrokerRequests,
        ask_node: Callable[[str, int], Awaitable[NodeFindings]],
    ) -> None:
        self._quorum = quorum
        self._controller = controller
        self._runtime = runtime
        self._secrets = secrets
        self._nodes = nodes
        self._ask_node = ask_node
        self._links = defaultdict[str, _VerifiedLink](_VerifiedLink)

    async def run(self) -> None:
        """Repeats the inventories until it is cancelled."""
        try:
            while True:
                await sleep(_EVERY)
                names = set(self._quorum.image.configured(ConfigKind.LINK)) if self._quorum.in_charge else set()
                await self._forget(self._links.keys() - names)
                for name in sorted(names):
                    link = self._links[name]
                    if self._runtime.clock.monotonic() >= link.ended_at + link.rest:
                        self._begin(name)
        finally:
            await self._forget(list(self._links))

    async def _forget(self, names: Collection[str]) -> None:
        await cancel_all([task for name in names if (task := self._links.pop(name).task) is not None])

    def alerts(self) -> dict[str, list[LinkFinding]]:
        """Returns the lasting findings of each link for which an operator must act. Only the controller has some."""
        names = self._quorum.image.configured(ConfigKind.LINK) if self._quorum.in_charge else ()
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
        link = self._links[name]
        if link.state != state or self._runtime.clock.monotonic() - link.ended_at > max(_RECENT, link.rest / 4):
            await asyncio.wait([self._begin(name)], timeout=_DESCRIBE_SECONDS)
        return LinkVerification(link.latest.findings) if link.latest is not None and link.state == state else None

    def _begin(self, name: str) -> asyncio.Task[None]:
        link = self._links[name]
        if link.task is None or link.task.done():
            link.task = asyncio.create_task(self._repeat(name), name=f"verify link {name}")
        return link.task

    async def _repeat(self, name: str) -> None:
        try:
            await self.verify(name, last_records=False)
        except ApiError as problem:
            log.debug("link %s not verified: %s", name, problem)  # it was deleted, or `link describe` has the reason
        except Exception:
            log.exception("link %s not verified; this is a bug", name)

    async def verify(self, name: str, only: Collection[str] = (), *, last_records: bool = True) -> LinkVerification:
        """Takes an inventory now. `only`: the topics to compare; empty: all. Raises `ApiError`.

        `last_records` also compares the last batch of each partition, as far as a few seconds allow."""
        clock = self._runtime.clock
        began = clock.monotonic()
        state = await self._state(name)
        link = self._links[name]
        async with self._source(name) as source:
            ground = self._controller.ground()
            inventory = SourceInventory(ground, name, source, self._nodes, partial(self._ask_node, name))
            result = await inventory.take(only)
            result.mirrors = sorted(state.mirrors)
            result.promoted = state.promoted
            last = [RecordRange(at.topic, at.partition, at.end - 1, at.end) for at in result.unread if last_records]
            places = {(at.topic, at.partition): at for at in result.unread}
            again = [at for at in link.differing if _is_within(at, places.get((at.topic, at.partition)))]
            ranges = list(dict.fromkeys([*again, *inventory.suspects, *last]))
            compared = await self._compare(name, source, ranges)
        if compared.unread:
            text = f"the last batches of {len(compared.unread):,} partitions were not read in the first seconds"
            compared.findings.append(LinkFinding(FindingKind.NOTE, "records", text, "only --quick leaves them out"))
        result.findings = by_weight([*result.findings, *compared.findings])
        if not only:
            link.latest = result
            link.state = state
            link.ended_at = clock.monotonic()
            is_large = result.topics + result.groups >= _MANY
            link.rest = min(_REST_FACTOR * (link.ended_at - began), _LONGEST_REST) if is_large else 0.0
            keys = [(finding.kind, finding.subject) for finding in result.findings]
            link.first_seen = {key: link.first_seen.get(key, link.ended_at) for key in keys}
        return result

    async def compare(self, name: str, ranges: Sequence[RecordRange]) -> LinkVerification:
        """Compares records for a few seconds. The result has the rest as `unread`. Raises `ApiError`."""
        async with self._source(name) as source:
            return await self._compare(name, source, ranges)

    async def _compare(self, name: str, source: SourceCluster, ranges: Sequence[RecordRange]) -> LinkVerification:
        comparison = RecordComparison(self._controller.ground(), source, self._nodes, self._runtime.clock)
        try:
            await comparison.run(ranges, _RECORD_SECONDS)
        except ClientError as problem:
            return LinkVerification(
                [LinkFinding(FindingKind.UNCHECKED, "records", f"not compared: {problem}", "try again")]
            )
        link = self._links[name]
        link.differing = link.differing - {*ranges} | {*comparison.differing}
        return LinkVerification(comparison.findings, list(comparison.unread), comparison.equal)

    @asynccontextmanager
    async def _source(self, name: str) -> AsyncIterator[SourceCluster]:
        """Raises `ApiError`."""
        settings = LinkSettings.of(self._secrets.open(link_settings(self._quorum.image, name)))
        source = SourceCluster(name, settings, self._runtime, lambda: self._quorum.image)
        try:
            yield source
        finally:
            await source.close()

    async def _state(self, name: str) -> _LinkState:
        """Raises `ApiError`."""
        return await self._runtime.in_thread(partial(_LinkState.of, self._quorum.image, name))


def _is_within(record: RecordRange, whole: RecordRange | None) -> bool:
    return whole is not None and whole.start <= record.start < whole.end
