"""Writes the archive of `sprawl-admin debug bundle`: files without secrets, and a list of what is missing.

`BundleContents` reads the files from the cluster. `DebugBundle` truncates any file that exceeds its limit, which bounds
the size of the archive.
"""

from __future__ import annotations

import asyncio
import io
import json
import platform
import zipfile
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Final
from uuid import UUID

import msgspec

from sprawl import __version__
from sprawl.admin.http_api import address_at, read_page
from sprawl.admin.session import Session, Target
from sprawl.base.contract.brokers import BrokerRow
from sprawl.base.contract.diagnosis import Finding
from sprawl.base.contract.events import ListedEvent
from sprawl.base.reporting.logs import redacted, without_secrets
from sprawl.operations.cluster.events import events
from sprawl.operations.cluster.quorum import describe_quorum
from sprawl.operations.configs import describe_settings, topic_settings
from sprawl.operations.disks import disks_of
from sprawl.operations.doctor.checks import diagnose
from sprawl.operations.doctor.examination import facts_of
from sprawl.operations.errors import ClusterRefusedError, NoAnswerError
from sprawl.operations.groups.group_lags import group_lags
from sprawl.operations.layout import layout
from sprawl.operations.listings import describe_cluster, list_brokers
from sprawl_protocol.api import ApiKey

ERRORS: Final = "errors.txt"
MAX_BYTES_OF_FILE: Final = 8 * 1024 * 1024
MAX_BYTES: Final = 64 * 1024 * 1024
"""Limit of the sum of all files, before they are compressed."""


class DebugBundle:
    def __init__(self, folder: str, *, max_bytes_of_file: int = MAX_BYTES_OF_FILE, max_bytes: int = MAX_BYTES) -> None:
        """Creates an empty bundle. `folder` is the top-level directory of the archive."""
        self._folder = folder
        self._max_bytes_of_file = max_bytes_of_file
        self._left = max_bytes
        self._files: dict[str, bytes] = {}
        self.missing: dict[str, str] = {}
        """Reasons, by name of the file."""

    @property
    def names(self) -> list[str]:
        return sorted(self._files)

    def add(self, name: str, value: object) -> None:
        """Adds a text, or any other value as JSON."""
        if isinstance(value, str):
            text = redacted(value)
        else:
            text = (
                json.dumps(without_secrets(msgspec.to_builtins(value, enc_hook=str)), indent=1, ensure_ascii=False)
                + "\n"
            )
        data = text.encode("utf-8", "replace")
        maximum = min(self._max_bytes_of_file, self._left)
        if len(data) > maximum:
            self.miss(name, f"truncated to {maximum} of {len(data)} bytes")
            data = data[:maximum]
        self._left -= len(data)
        self._files[name] = data

    def miss(self, name: str, reason: str) -> None:
        self.missing[name] = redacted(reason)

    def packed(self) -> bytes:
        """Returns the archive as ZIP. It always has a list of what is missing."""
        listed = "".join(f"{name}: {' '.join(why.split())}\n" for name, why in sorted(self.missing.items()))
        files = {**self._files, ERRORS: (listed or "nothing is missing\n").encode("utf-8", "replace")}
        packed = io.BytesIO()
        with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as archive:
            for name, data in sorted(files.items()):
                archive.writestr(f"{self._folder}/{name}", data)
        return packed.getvalue()


_PAGES: Final = {
    "node.json": "/v1/node",
    "ready.json": "/v1/status/ready",
    "alerts.json": "/v1/alerts",
    "metrics.txt": "/metrics",
    "log.txt": "/v1/node/log",
}
"""Pages of each node's HTTP server, by the name of their file."""
_ATTEMPTS: Final = 3
_PAUSE: Final = 1.0
_EVENTS: Final = 1000
_TOPIC_SETTINGS: Final = ("cleanup.policy", "min.insync.replicas", "retention.bytes", "retention.ms", "segment.bytes")


class _BundledPartition(msgspec.Struct):
    id: int
    leader: int
    epoch: int
    replicas: tuple[int, ...]
    in_sync: tuple[int, ...]


class _BundledTopic(msgspec.Struct):
    name: str
    id: UUID
    settings: Mapping[str, str]
    partitions: list[_BundledPartition] = []


class _BundledApi(msgspec.Struct):
    api: str
    lowest: int
    highest: int


class BundleContents:
    """Collects the contents of a debug bundle from all nodes that can be reached.

    Each file is read independently, so that a dead node, a missing permission or a slow response costs only the files
    concerned. The Kafka protocol gives metadata and settings. The HTTP server of each node gives its metrics, alerts
    and log.
    """

    def __init__(self, session: Session, where: Target, bundle: DebugBundle, seconds: float) -> None:
        """Starts the overall timeout of `seconds`. Files that are incomplete by then count as missing."""
        self._session = session
        self._where = where
        self._bundle = bundle
        self._seconds = seconds
        self._deadline = asyncio.get_running_loop().time() + seconds

    async def collect(self) -> None:
        """Fills the bundle. Raises nothing that a cluster can cause."""
        session = self._session
        self._bundle.add("versions.json", {"sprawl-admin": __version__, "python": platform.python_version()})
        brokers = await self._file("brokers.json", lambda: list_brokers(session)) or []
        await asyncio.gather(
            self._file("cluster.json", lambda: describe_cluster(session)),
            self._file("quorum.json", lambda: describe_quorum(session)),
            self._file("topics.json", self._topics),
            *(self._node(broker) for broker in brokers),
        )
        await asyncio.gather(
            self._file("groups.json", partial(self._persistently, lambda: group_lags(session))),
            self._file("doctor.json", partial(self._persistently, self._findings)),
            self._file("events.json", partial(self._persistently, self._events)),
        )

    async def _persistently[T](self, read: Callable[[], Awaitable[T]]) -> T:
        """Reads up to three times. A broker that hangs gets fenced meanwhile, and others take over."""
        for _ in range(_ATTEMPTS - 1):
            try:
                return await read()
            except NoAnswerError:
                await sleep(_PAUSE)
        return await read()

    async def _file[T](self, name: str, read: Callable[[], Awaitable[T]]) -> T | None:
        """Adds what `read` returns to the bundle. Returns None if it fails."""
        try:
            async with asyncio.timeout_at(self._deadline):
                found = await read()
        except TimeoutError:
            self._bundle.miss(name, f"not complete within {self._seconds:.0f} s")
            return None
        except ClusterRefusedError as problem:
            self._bundle.miss(name, str(problem))
            return None
        self._bundle.add(name, found)
        return found

    async def _node(self, broker: BrokerRow) -> None:
        number, session = broker.id, self._session
        folder = f"nodes/{number}"
        if not broker.is_active:
            self._bundle.miss(f"{folder}/", f"broker {number} is not active: nothing was read from it")
            return
        if await self._file(f"{folder}/apis.json", lambda: _apis(session, number)) is None:
            self._bundle.miss(f"{folder}/", f"broker {number} did not respond, so its remaining files were skipped")
            return
        settings = partial(describe_settings, session, "broker", str(number), everything=True)
        await self._file(f"{folder}/settings.json", settings)
        await self._file(f"{folder}/disks.json", lambda: disks_of(session, number))
        try:
            async with asyncio.timeout_at(self._deadline):
                address = await self._http_address(number)
        except (TimeoutError, ClusterRefusedError) as problem:
            for name in _PAGES:
                self._bundle.miss(f"{folder}/{name}", str(problem) or f"not complete within {self._seconds:.0f} s")
            return
        for name, path in _PAGES.items():
            await self._file(f"{folder}/{name}", partial(self._page, address, name, path))

    async def _http_address(self, broker: int) -> str:
        """Returns the address of the broker's HTTP server. Raises `ClusterRefusedError`."""
        address = await address_at(self._session, broker)
        if address is None:
            raise ClusterRefusedError(f"broker {broker} has no HTTP listener: start it with --http HOST:PORT")
        found = (await self._page(address, "node.json", _PAGES["node.json"]))["id"]
        if found != broker:
            raise ClusterRefusedError(
                f"{address} connects to broker {found} instead: run this command on the host of broker {broker}"
            )
        return address

    async def _page(self, address: str, name: str, path: str) -> Any:
        now = asyncio.get_running_loop().time
        left = max(0.1, min(self._where.timeout, self._deadline - now()))
        data = await asyncio.to_thread(
            read_page, self._where, address, path, seconds=left, max_bytes=MAX_BYTES_OF_FILE, now=now
        )
        text = data.decode("utf-8", "replace")
        if name == "metrics.txt":
            return text
        try:
            found = json.loads(text)
        except ValueError:
            raise ClusterRefusedError(f"{address}{path}: the response is not JSON, or is too large") from None
        return "\n".join([*found, ""]) if name == "log.txt" else found

    async def _topics(self) -> list[_BundledTopic]:
        placed = await layout(self._session)
        ids = {place.topic: place.topic_id for place in placed}
        settings = await topic_settings(self._session, set(ids), _TOPIC_SETTINGS)
        topics = {name: _BundledTopic(name, topic_id, settings.get(name, {})) for name, topic_id in ids.items()}
        for place in placed:
            row = _BundledPartition(place.partition, place.leader, place.leader_epoch, place.replicas, place.in_sync)
            topics[place.topic].partitions.append(row)
        return list(topics.values())

    async def _events(self) -> list[ListedEvent]:
        return [each async for each in events(self._session, last=_EVENTS, follow=False, kinds=())]

    async def _findings(self) -> list[Finding]:
        return diagnose(await facts_of(self._session))


async def _apis(session: Session, broker: int) -> list[_BundledApi]:
    """Returns the versions of each API that the broker serves."""
    names = {int(key): key.name for key in ApiKey}
    served = sorted((await session.versions(broker)).items())
    return [_BundledApi(names.get(key, str(key)), versions.lowest, versions.highest) for key, versions in served]
