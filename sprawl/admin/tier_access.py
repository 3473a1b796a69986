"""Gives a command direct access to a bucket: opens the store, runs the work, and maps failures to exit codes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from sprawl.admin.errors import fail, fail_by
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.real import RealRuntime
from sprawl.operations.errors import (
    DENIED,
    NOT_FOUND,
    REFUSED,
    UNHEALTHY,
    UNREACHABLE,
    USAGE,
    ClusterRefusedError,
)
from sprawl.tiers.backup.backup import BadBackup, FutureBackup, NoCluster
from sprawl.tiers.objects.errors import (
    AccessDenied,
    Corrupt,
    NoSuchBucket,
    NotFound,
    StoreError,
    StoreUnavailable,
    WrongCredentials,
)
from sprawl.tiers.objects.opening import open_store_here
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.urls import BadUrl, DirectoryAt, parse_url, typed_url
from sprawl_protocol.errors import ApiError

_EXITS: Final = (
    ((AccessDenied, WrongCredentials), DENIED),
    ((NoSuchBucket, NotFound), NOT_FOUND),
    ((StoreUnavailable,), UNREACHABLE),
    ((Corrupt,), UNHEALTHY),
)


def in_store[T](place: str, work: Callable[[ObjectStore, Runtime], Awaitable[T]]) -> T:
    """Runs `work` on the store at `place`, a URL or a directory. Exits with a message if it fails."""
    url = typed_url(place)

    async def whole() -> T:
        runtime = RealRuntime()
        location = parse_url(url)
        if isinstance(location, DirectoryAt) and not runtime.files.exists(location.path):
            raise NoCluster(f"{location.path} does not exist, so it has no cluster.json. Check the path and the mount")
        store = await open_store_here(url, runtime)
        try:
            return await work(store, runtime)
        finally:
            await store.close()

    try:
        return asyncio.run(whole())
    except BadUrl as problem:
        fail(str(problem), USAGE)
    except FutureBackup as problem:
        fail(str(problem), REFUSED)
    except BadBackup as problem:
        fail(str(problem), NOT_FOUND if isinstance(problem, NoCluster) else UNHEALTHY)
    except ClusterRefusedError as problem:
        fail_by(problem)
    except StoreError as problem:
        fail(str(problem), exit_code_of(problem))
    except (OSError, ApiError) as problem:
        fail(str(problem), REFUSED)


def exit_code_of(problem: StoreError) -> int:
    return next((code for kinds, code in _EXITS if isinstance(problem, kinds)), REFUSED)
