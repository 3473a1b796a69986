"""An object store on any backend, which adds retries, deadlines, limits and multipart uploads.

It retries a request with jittered backoff until its deadline, and limits in-flight requests and buffered parts. A
conditional put may succeed although its response is lost, so that the retry fails because the object exists. Each put
therefore stores a random token in the object, by which the store recognizes its own write.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import AsyncIterable, Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from crc32c import crc32c as checksum

from sprawl.base.contract.stores import StoreDescription
from sprawl.base.runtime import Buffer, Runtime
from sprawl.base.runtime.pauses import backoff_delay
from sprawl.base.runtime.tasks import for_each_concurrently
from sprawl.tiers.objects.contract import (
    MIB,
    Backend,
    Condition,
    Content,
    HasPlace,
    ObjectInfo,
    OldVersion,
    Page,
    Policy,
    PriceClass,
    RequestCounts,
    StoreObservations,
    Upload,
    VersionPage,
    check_key,
    check_prefix,
)
from sprawl.tiers.objects.errors import (
    Corrupt,
    NotFound,
    PreconditionFailed,
    StoreError,
    StoreUnavailable,
    Unsupported,
    wrong_checksum,
)
from sprawl.tiers.objects.uploading import send_parts, take

log = logging.getLogger(__name__)

_WARN_AFTER: Final = 5.0
"""Seconds for which a request must have failed before it is logged. The deadline would be too late for an operator."""
_WARN_AGAIN: Final = 60.0
_CLEAN_UP_WHEN_CANCELLED: Final = 1.0
"""Seconds for which a cancelled upload may still remove its parts. A node that stops waits for it."""
DELETED_AT_ONCE: Final = 1000
"""S3's limit for one request."""


class ObjectStore:
    """An object store whose calls finish within a deadline or raise an error of `errors.py`.

    No call returns bytes with a wrong checksum.
    """

    def __init__(
        self,
        backend: Backend,
        runtime: Runtime,
        policy: Policy | None = None,
        requests: RequestCounts | None = None,
        observations: StoreObservations | None = None,
    ) -> None:
        self.policy = policy or Policy()
        self.requests = requests or RequestCounts()
        self._observations = observations or StoreObservations()
        self.retries = 0
        self._backend = backend
        self._runtime = runtime
        self.clock = runtime.clock
        self.in_thread = runtime.in_thread
        """For readers that parse large objects."""
        minimum, maximum = self.policy.attempt, self.policy.attempt * self.policy.timeout_factor
        self._for_puts, self._for_reads = AdaptiveTimeout(minimum, maximum), AdaptiveTimeout(minimum, maximum)
        self._requests = asyncio.Semaphore(self.policy.requests_at_once)
        self._parts = asyncio.Semaphore(self.policy.parts_in_memory)
        self._warned = -_WARN_AGAIN

    @property
    def url(self) -> str:
        return self._backend.url

    def channel(self, policy: Policy) -> ObjectStore:
        """Returns a store with limits of its own, so that its requests wait for no others. Close only the original."""
        return ObjectStore(self._backend, self._runtime, policy, self.requests, self._observations)

    @property
    def description(self) -> StoreDescription:
        """The result of the probe and of the latest `describe`. Before these, all properties are unknown."""
        return self._observations.description

    async def describe(self) -> StoreDescription:
        """Reads the bucket's settings again, because an operator can change them at any time. Writes nothing."""
        settings = await self._try("reading the bucket's settings", self._backend.describe, price=PriceClass.READ)
        probed = self.description
        self._observations.description = replace(
            settings, conditional_writes=probed.conditional_writes, listing_order=probed.listing_order
        )
        return self.description

    def record_probe(self, *, conditional_writes: bool | None, listing_order: str | None) -> None:
        self._observations.description = replace(
            self.description, conditional_writes=conditional_writes, listing_order=listing_order
        )

    async def put(
        self,
        key: str,
        data: Buffer,
        *,
        crc32c: int | None = None,
        if_absent: bool = False,
        if_match: str | None = None,
    ) -> ObjectInfo:
        """Writes an object, with retries.

        Raises `Corrupt` if `crc32c` does not match `data`, and `PreconditionFailed` if the condition does not hold.
        """
        check_key(key)
        condition = Condition(if_absent, if_match)
        actual = checksum(data) if len(data) < MIB else await self._runtime.in_thread(lambda: checksum(data))
        if crc32c is not None and crc32c != actual:
            raise self._damaged_source(key, crc32c, actual)
        mark, much = self._new_mark(), len(data) >= MIB
        return await self._try(
            f"putting {key}",
            lambda: self._backend.put(key, data, actual, condition, mark),
            settle=lambda: self._marked(key, mark),
            timeout_factor=self.policy.timeout_factor if much else 1.0,
            learnt=self._for_puts if much else None,
        )

    async def put_stream(
        self,
        key: str,
        source: AsyncIterable[Buffer],
        *,
        crc32c: int | None = None,
        if_absent: bool = False,
        if_match: str | None = None,
        always_in_parts: bool = False,
    ) -> ObjectInfo:
        """Puts the bytes of `source` in parts. The object appears when all of it is there; a failure leaves nothing.

        An object that fits into one part is put in one request, unless `always_in_parts`.
        """
        check_key(key)
        condition = Condition(if_absent, if_match)
        pieces = take(source, self.policy.part_bytes)
        try:
            async with self._parts:
                first = await anext(pieces, b"")
                if len(first) < self.policy.part_bytes and not always_in_parts:
                    return await self.put(key, first, crc32c=crc32c, if_absent=if_absent, if_match=if_match)
            mark = self._new_mark()
            begun = 0

            def begin() -> Awaitable[Upload]:
                nonlocal begun
                begun += 1
                return self._backend.begin_upload(key, mark, condition)

            upload = await self._try(f"beginning {key}", begin)
            try:
                parts, actual = await send_parts(
                    self._backend,
                    upload,
                    first,
                    pieces,
                    self._parts,
                    lambda what, send: self._try(
                        what, send, timeout_factor=self.policy.timeout_factor, learnt=self._for_puts
                    ),
                    self._runtime,
                )
                if crc32c is not None and crc32c != actual:
                    raise self._damaged_source(key, crc32c, actual)
                info = await self._try(
                    f"completing {key}",
                    lambda: self._backend.complete_upload(upload, parts, actual, condition, mark),
                    settle=lambda: self._marked(key, mark),
                    timeout_factor=self.policy.timeout_factor,
                )
            except BaseException as error:
                cancelled = isinstance(error, asyncio.CancelledError)
                await self._give_up(upload, _CLEAN_UP_WHEN_CANCELLED if cancelled else self.policy.attempt)
                if isinstance(error, NotFound):
                    raise StoreUnavailable(
                        f"the upload of {key} to {self.url} was deleted before it was complete", "Upload it again"
                    ) from error
                raise
            if begun > 1:
                await self._give_up_others(key)
        finally:
            await pieces.aclose()
        if info.crc32c not in (None, actual):
            raise Corrupt(f"{self.url} stored different data for {key} than the broker sent", "Upload the object again")
        return info

    async def _give_up_others(self, key: str) -> None:
        """Aborts uploads started by an earlier attempt whose response was lost. The object itself is complete."""
        try:
            await self.abort_uploads(key)
        except StoreError as problem:
            log.warning("parts of another upload of %s may be left in %s: %s", key, self.url, problem)

    async def get(
        self,
        key: str,
        start: int = 0,
        size: int | None = None,
        *,
        crc32c: int | None = None,
        etag: str | None = None,
    ) -> Content:
        """Returns the whole object, or a range of it, in memory: read large objects range by range.

        Checks the bytes against `crc32c` if it is given; a whole object against the store's checksum otherwise.
        """
        check_key(key)
        if start < 0 or (size is not None and size < 0):
            raise ValueError(f"invalid range: {size} bytes from {start}")
        if size == 0:
            return b""

        async def attempt() -> Content:
            data, info = await self._backend.get(key, start, size, etag)
            left = max(0, info.size - start)
            expected = left if size is None else min(size, left)
            if len(data) != expected:
                raise StoreUnavailable(
                    f"received {len(data)} bytes of {key} instead of {expected}", outcome_unknown=False
                )
            wanted = crc32c
            if wanted is None and len(data) == info.size:
                wanted = info.crc32c
            if wanted is not None and checksum(data) != wanted:
                raise wrong_checksum(key, self.url, checksum(data), wanted)
            return data

        much = size is None or size >= MIB
        return await self._try(
            f"reading {key}", attempt, learnt=self._for_reads if much else None, price=PriceClass.READ
        )

    async def head(self, key: str) -> ObjectInfo:
        check_key(key)
        return await self._try(f"looking up {key}", lambda: self._backend.head(key), price=PriceClass.READ)

    async def list(self, prefix: str = "", *, after: str | None = None, limit: int = 1000) -> Page:
        check_prefix(prefix)
        if not 1 <= limit <= 1000:
            raise ValueError(f"a page has 1 to 1000 objects, not {limit}")
        return await self._try(f"listing {prefix or 'all objects'}", lambda: self._backend.list(prefix, after, limit))

    async def delete(self, key: str) -> None:
        check_key(key)
        await self._try(f"deleting {key}", lambda: self._backend.delete(key), price=PriceClass.FREE)

    async def delete_many(self, keys: Sequence[str]) -> None:
        for key in keys:
            check_key(key)
        for at in range(0, len(keys), DELETED_AT_ONCE):
            some = keys[at : at + DELETED_AT_ONCE]
            try:
                await self._try(
                    f"deleting {len(some)} objects", partial(self._backend.delete_many, some), price=PriceClass.FREE
                )
            except Unsupported:  # each deletion has its own retries, and other work keeps half of the requests
                await for_each_concurrently(some, self.delete, (self.policy.requests_at_once + 1) // 2)

    async def old_versions(self, prefix: str, after: str | None = None) -> VersionPage:
        check_prefix(prefix)
        return await self._try(f"listing old versions of {prefix}", lambda: self._backend.old_versions(prefix, after))

    async def get_version(self, version: OldVersion, start: int, size: int) -> Content:
        """Returns a range of an old version. The store has no checksum for a range, so the caller must check it."""
        size = min(size, version.size - start)
        if size <= 0:
            return b""

        async def attempt() -> Content:
            data = await self._backend.get_version(version, start, size)
            if len(data) != size:
                raise StoreUnavailable(f"received {len(data)} bytes of {version.key} instead of {size}")
            return data

        return await self._try(f"reading an old version of {version.key}", attempt, price=PriceClass.READ)

    async def delete_version(self, version: OldVersion) -> None:
        await self._try(
            f"deleting an old version of {version.key}",
            lambda: self._backend.delete_version(version),
            price=PriceClass.FREE,
        )

    async def uploads(self, prefix: str = "") -> Sequence[Upload]:
        check_prefix(prefix)
        return await self._try("listing unfinished uploads", lambda: self._backend.uploads(prefix))

    async def abort_upload(self, upload: Upload) -> None:
        await self._try(
            f"aborting the upload of {upload.key}", lambda: self._backend.abort_upload(upload), price=PriceClass.FREE
        )

    async def abort_uploads(self, key: str) -> None:
        for upload in await self.uploads(key):
            await self.abort_upload(upload)

    async def place(self) -> tuple[str, str] | None:
        """Returns endpoint and region of S3; None for other stores. Raises `StoreError`."""
        return await self._backend.place() if isinstance(self._backend, HasPlace) else None

    async def close(self) -> None:
        await self._backend.close()

    async def _try[R](
        self,
        what: str,
        attempt: Callable[[], Awaitable[R]],
        settle: Callable[[], Awaitable[R | None]] | None = None,
        timeout_factor: float = 1.0,
        learnt: AdaptiveTimeout | None = None,
        price: PriceClass = PriceClass.WRITE,
    ) -> R:
        """Retries a request with jittered backoff until the policy's deadline.

        `settle` finds the result of an earlier attempt that succeeded although its response was lost. HTTP clients and
        proxies may have made that attempt on their own. `learnt` is the adaptive timeout of each attempt.
        """
        policy, clock = self.policy, self.clock
        deadline = max(policy.deadline * timeout_factor, 0.0 if learnt is None else 2 * learnt.seconds)
        end = clock.monotonic() + deadline
        tries = damaged = 0
        lost_answer = False
        error: StoreError | None = None
        while True:
            given = policy.attempt * timeout_factor if learnt is None else learnt.seconds
            try:
                async with asyncio.timeout(end - clock.monotonic()):
                    await self._requests.acquire()
                try:
                    if price is PriceClass.READ:
                        self.requests.reads += 1
                    elif price is PriceClass.WRITE:
                        self.requests.writes += 1
                    return await self._attempt(attempt, min(given, end - clock.monotonic()), learnt)
                finally:
                    self._requests.release()
            except StoreUnavailable as unavailable:
                error = unavailable
                lost_answer = lost_answer or unavailable.outcome_unknown
            except TimeoutError:
                error = error or StoreUnavailable("it did not respond in time")  # an earlier error has more detail
                lost_answer = True
            except Corrupt as corrupt:
                damaged += 1
                if damaged >= policy.damaged_tries:
                    raise
                error = corrupt
            except PreconditionFailed, NotFound:
                done = None if settle is None else await self._try(what, settle, price=PriceClass.READ)
                if done is None:
                    raise
                return done
            tries += 1
            pause = self._runtime.rng.random() * backoff_delay(tries, policy.min_pause, policy.max_pause)
            if clock.monotonic() + pause >= end:
                if isinstance(error, Corrupt):
                    raise error
                raise StoreUnavailable(
                    f"{what} in {self.url} failed {tries} times in {deadline:g} s; the last error: {error.what}",
                    error.do
                    or "Check that the store is running and that the broker can reach it; the broker retries later",
                    outcome_unknown=lost_answer,
                ) from error
            self.retries += 1
            self._warn(what, error, deadline - (end - clock.monotonic()))
            await sleep(pause)

    async def _attempt[R](
        self, attempt: Callable[[], Awaitable[R]], seconds: float, learnt: AdaptiveTimeout | None
    ) -> R:
        """Runs one attempt, and updates the adaptive timeout. Raises `TimeoutError`, and the errors of `attempt`."""
        began = self.clock.monotonic()
        try:
            async with asyncio.timeout(seconds):
                result = await attempt()
        except TimeoutError:
            if learnt is not None:
                learnt.missed(seconds)
            raise
        if learnt is not None:
            learnt.kept(self.clock.monotonic() - began)
        return result

    def _warn(self, what: str, error: StoreError, seconds: float) -> None:
        now = self.clock.monotonic()
        if seconds >= _WARN_AFTER and now - self._warned >= _WARN_AGAIN:
            self._warned = now
            log.warning("%s has been failing for %d s; retrying: %s", what, seconds, error)

    async def _marked(self, key: str, mark: str) -> ObjectInfo | None:
        try:
            info = await self._backend.head(key)
        except NotFound:
            return None
        return info if info.mark == mark else None

    async def _give_up(self, upload: Upload, seconds: float) -> None:
        """Aborts an upload, best effort. A leftover appears in `uploads`, and the tier aborts it later."""
        with suppress(StoreError, TimeoutError):
            async with asyncio.timeout(seconds):
                await self.abort_upload(upload)

    def _new_mark(self) -> str:
        return self._runtime.token_bytes(16).hex()

    def _damaged_source(self, key: str, wanted: int, actual: int) -> Corrupt:
        return Corrupt(
            f"checksum mismatch: the bytes to upload as {key} have the CRC-32C {actual:08x}, but {wanted:08x} was "
            "expected",
            "They were damaged on this host, so nothing was uploaded. Check the host's disk and memory",
        )


class AdaptiveTimeout:
    """An adaptive timeout for large requests.

    A short timeout detects a hung store, but would resend the same bytes forever over a slow connection, so the timeout
    grows after each failure.
    """

    def __init__(self, minimum: float, maximum: float) -> None:
        self.seconds = minimum
        self._minimum = minimum
        self._maximum = maximum

    def missed(self, given: float) -> None:
        """Records that an attempt timed out after `given` seconds. Concurrent timeouts count as one."""
        self.seconds = max(self.seconds, min(self._maximum, 2 * given))

    def kept(self, taken: float) -> None:
        if taken < self.seconds / 4:
            self.seconds = max(self._minimum, self.seconds / 2)
